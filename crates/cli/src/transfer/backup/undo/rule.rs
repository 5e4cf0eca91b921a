//! The one rule of an undo, for a key as for one of its members.
//!
//! It compares three states: *before* the mistake, *after* it, and the *live* one. What differs between the first two
//! is put back, unless the live state shows a later write. A value and its expiry are judged apart, so that a renewed
//! expiry is neither a mistake nor a later write.

use ringkv_base::time::UnixMs;

/// A value that exists.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct State<T> {
    pub(super) value: T,
    pub(super) expires_at: Option<UnixMs>,
}

/// What becomes of a key or a member that the mistake has changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step<T> {
    Put(State<T>),
    Delete,
    /// It is as it should be.
    Right,
    /// It was deleted later, or would have expired by now.
    Gone,
    /// It was written again later, perhaps on the basis of the mistake.
    Conflict,
}

impl<T> State<T> {
    pub(super) fn exists_at(&self, time: UnixMs) -> bool {
        self.expires_at.is_none_or(|expires_at| expires_at > time)
    }
}

/// Whether something has happened up to the time `until`, other than a renewal or a due expiry.
pub(super) fn has_changed<T: PartialEq>(before: Option<&State<T>>, after: Option<&State<T>>, until: UnixMs) -> bool {
    match (before, after) {
        (Some(before), Some(after)) => before.value != after.value || !lasts(before.expires_at, after.expires_at),
        (Some(before), None) => before.exists_at(until),
        (None, after) => after.is_some(),
    }
}

/// Whether an expiry has stayed or was renewed.
fn lasts(before: Option<UnixMs>, after: Option<UnixMs>) -> bool {
    before.is_some() == after.is_some() && before <= after
}

/// The expiry after the undo. One that was set later stays, and so does a renewal.
pub(super) fn expiry(before: Option<UnixMs>, after: Option<UnixMs>, live: Option<UnixMs>) -> Option<UnixMs> {
    if live != after || lasts(before, after) { live } else { before }
}

/// Decides about something that [has changed](has_changed).
pub(super) fn undo<T: PartialEq>(
    before: Option<State<T>>,
    after: Option<State<T>>,
    live: Option<&State<T>>,
    now: UnixMs,
) -> Step<T> {
    let Some(live) = live else {
        let was_deleted_later = after.is_some_and(|after| after.exists_at(now));
        return match before {
            Some(before) if before.exists_at(now) && !was_deleted_later => Step::Put(before),
            Some(_) => Step::Gone,
            None => Step::Right,
        };
    };
    let is_mistaken = after.as_ref().is_some_and(|after| after.value == live.value);
    let Some(before) = before else { return if is_mistaken { Step::Delete } else { Step::Conflict } };
    if !is_mistaken && before.value != live.value {
        return if after.is_some() || before.exists_at(now) { Step::Conflict } else { Step::Gone };
    }
    let expires_at =
        after.map_or(live.expires_at, |after| expiry(before.expires_at, after.expires_at, live.expires_at));
    match (State { value: before.value, expires_at }) {
        wanted if wanted == *live => Step::Right,
        wanted if wanted.exists_at(now) => Step::Put(wanted),
        _ => Step::Delete,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNTIL: UnixMs = UnixMs(20);
    const NOW: UnixMs = UnixMs(50);

    /// Reads `-` for a missing value, or a letter and perhaps its expiry.
    fn state(text: &str) -> Option<State<char>> {
        let value = text.chars().next().filter(|sign| *sign != '-')?;
        Some(State { value, expires_at: text[1..].parse().ok().map(UnixMs) })
    }

    fn put(text: &str) -> Step<char> {
        Step::Put(state(text).unwrap())
    }

    #[test]
    fn a_renewal_and_a_due_expiry_are_no_changes() {
        for (before, after, expected) in [
            ("a90", "a99", false),
            ("a15", "-", false),
            ("a", "a", false),
            ("a90", "b99", true),
            ("a90", "a30", true),
            ("a90", "a", true),
            ("a", "a90", true),
            ("a90", "-", true),
            ("-", "a", true),
        ] {
            assert_eq!(has_changed(state(before).as_ref(), state(after).as_ref(), UNTIL), expected, "{before} {after}");
        }
    }

    #[test]
    fn the_mistake_is_undone_and_what_came_later_stays() {
        for (before, after, live, expected) in [
            ("a", "b", "b", put("a")),
            ("a", "-", "-", put("a")),
            ("-", "b", "b", Step::Delete),
            ("a", "b", "a", Step::Right),
            ("a", "b", "c", Step::Conflict),
            ("a", "-", "c", Step::Conflict),
            ("-", "b", "c", Step::Conflict),
            ("a", "b", "-", Step::Gone),
            // A session that is in use has outlived both expiries.
            ("a30", "b40", "b99", put("a99")),
            ("a30", "b", "b99", put("a99")),
            ("a60", "b70", "b70", put("a70")),
            // The mistake has changed the expiry.
            ("a90", "b", "b", put("a90")),
            ("a30", "b", "b", Step::Delete),
            ("a", "a90", "a90", put("a")),
            ("a", "a30", "-", put("a")),
            ("a30", "-", "-", Step::Gone),
            ("a30", "-", "c", Step::Gone),
        ] {
            let step = undo(state(before), state(after), state(live).as_ref(), NOW);
            assert_eq!(step, expected, "{before} {after} {live}");
            if let Step::Put(wanted) = step {
                assert_eq!(undo(state(before), state(after), Some(&wanted), NOW), Step::Right);
            }
        }
    }
}
