//! Decides what becomes of one key, by applying the rule to the whole key or to each of its members.

use std::borrow::Cow;
use std::fmt;

use ringkv_base::time::UnixMs;
use ringkv_base::value::{Kind, Value};

use super::members::{Member, Members};
use super::rule::{self, State, Step};
use crate::transfer::fingerprint::Fingerprints;

/// A key that exists.
pub(super) type Content = State<Value>;

/// What holds for all keys of an undo.
pub(super) struct Judge {
    pub(super) fingerprints: Fingerprints,
    /// The end of the mistake.
    pub(super) until: UnixMs,
    /// If there are any, only these members are compared and written.
    pub(super) fields: Vec<Vec<u8>>,
    /// Whether old values are written beside the present ones, so that nothing may be merged or overwritten.
    pub(super) writes_copies: bool,
}

/// What is to be done with a key.
#[derive(Default)]
pub(super) struct Decision {
    pub(super) write: Option<Write>,
    /// Why the key is not as it should be even after that write.
    pub(super) remainder: Option<Remainder>,
    /// Whether it needs no write because it was deleted later, or has expired.
    pub(super) is_gone: bool,
}

pub(super) enum Write {
    Put(Content),
    Delete,
    /// Edits of single members, which leave all others to their writers.
    Members {
        type_name: &'static str,
        edits: Vec<Edit>,
        /// The key's present expiry, and the one that it should have.
        expiries: [Option<UnixMs>; 2],
    },
}

/// The change of one member, if it still has the state that was found.
pub(super) struct Edit {
    pub(super) name: Vec<u8>,
    pub(super) found: Option<Member<'static>>,
    pub(super) wanted: Option<Member<'static>>,
}

/// Why a key could not be mended.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Remainder {
    WrittenLater,
    MembersWrittenLater,
    EmptiedLater,
    NameInUse,
    KeepsChanging,
    TooLarge,
}

impl fmt::Display for Remainder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::WrittenLater => "written again later, and left alone",
            Self::MembersWrittenLater => "with members that were written again later, and are left alone",
            Self::EmptiedLater => "emptied or deleted later, without the lost elements",
            Self::NameInUse => "not copied, since another value has the new name",
            Self::KeepsChanging => "written too often to be mended",
            Self::TooLarge => "larger than max_value_bytes",
        })
    }
}

impl Judge {
    /// What stands for a key when states are compared. With fields, only collections count, and not their expiries.
    pub(super) fn print(&self, content: &Content) -> Option<State<u64>> {
        let value = content.value.as_ref();
        if self.fields.is_empty() {
            return Some(State { value: self.fingerprints.of_replicated(value), expires_at: content.expires_at });
        }
        let members = Members::open(value)?;
        let chosen = self.fields.iter().map(|name| members.get(name).map(|it| (it.value, it.expires_at)));
        let value = self.fingerprints.of_parts((members.type_name(), chosen.collect::<Vec<_>>()));
        Some(State { value, expires_at: None })
    }

    /// Decides about a key that has changed between `before` and `after`.
    pub(super) fn decide(&self, [before, after, live]: [Option<&Content>; 3], now: UnixMs) -> Decision {
        let Some(live) = live else { return self.decide_missing(before, after, now) };
        let kind = live.value.as_ref().kind();
        let has_one_kind = before.into_iter().chain(after).all(|content| content.value.as_ref().kind() == kind);
        if has_one_kind
            && !self.writes_copies
            && let Some(members) = Members::open(live.value.as_ref())
        {
            return self.decide_members([before, after], (live, &members), now);
        } else if !self.fields.is_empty() && !self.writes_copies {
            return Decision::left(Remainder::WrittenLater);
        }
        let print = |content: &Content| State {
            value: self.fingerprints.of_replicated(content.value.as_ref()),
            expires_at: content.expires_at,
        };
        let live_print = print(live);
        match rule::undo(before.map(print), after.map(print), Some(&live_print), now) {
            Step::Put(State { value, expires_at }) => {
                // If only the expiry is wrong, a stream keeps the present times of its consumers.
                let source = if value == live_print.value { live } else { before.unwrap_or(live) };
                Decision::of(Write::Put(State { value: source.value.clone(), expires_at }))
            }
            Step::Delete => Decision::of(Write::Delete),
            Step::Right => Decision::default(),
            Step::Gone => Decision::gone(),
            Step::Conflict if self.writes_copies => Decision::left(Remainder::NameInUse),
            Step::Conflict => Decision::left(Remainder::WrittenLater),
        }
    }

    /// Decides about a key that the cluster lacks.
    fn decide_missing(&self, before: Option<&Content>, after: Option<&Content>, now: UnixMs) -> Decision {
        let may_create = self.fields.is_empty() || self.writes_copies;
        match rule::undo(before.cloned(), after.cloned(), None, now) {
            Step::Put(content) if may_create => Decision::of(Write::Put(content)),
            Step::Right => Decision::default(),
            // Workers may have emptied what the mistake had left of a queue.
            _ if before
                .zip(after)
                .is_some_and(|(old, new)| old.exists_at(now) && self.may_have_lost_elements(old, new)) =>
            {
                Decision::left(Remainder::EmptiedLater)
            }
            _ => Decision::gone(),
        }
    }

    fn may_have_lost_elements(&self, before: &Content, after: &Content) -> bool {
        match (Members::open(before.value.as_ref()), Members::open(after.value.as_ref())) {
            (Some(old), Some(new)) => {
                self.changed_names(Some(&old), Some(&new)).iter().any(|name| new.get(name).is_none())
            }
            _ => matches!(before.value.as_ref().kind(), Kind::List | Kind::Stream),
        }
    }

    /// Decides member by member about a collection.
    fn decide_members(
        &self,
        [before, after]: [Option<&Content>; 2],
        (live, members): (&Content, &Members<'_>),
        now: UnixMs,
    ) -> Decision {
        let mut has_conflict = false;
        let mut expires_at = live.expires_at;
        match (before, after) {
            (Some(before), None) if !before.exists_at(now) => return Decision::gone(),
            (Some(before), Some(after)) if self.fields.is_empty() => {
                let wanted = rule::expiry(before.expires_at, after.expires_at, live.expires_at);
                if wanted.is_none_or(|time| time > now) {
                    expires_at = wanted;
                } else if self.print(live) == self.print(after) {
                    return Decision::of(Write::Delete);
                } else {
                    // The key would have expired, but others have written to it since.
                    has_conflict = true;
                }
            }
            _ => {}
        }

        let [before, after] = [before, after].map(|content| Members::open(content?.value.as_ref()));
        let mut edits = Vec::new();
        for name in self.changed_names(before.as_ref(), after.as_ref()) {
            let found = members.get(name);
            let wanted =
                match rule::undo(member(before.as_ref(), name), member(after.as_ref(), name), found.as_ref(), now) {
                    Step::Put(member) => Some(member),
                    Step::Delete => None,
                    Step::Right | Step::Gone => continue,
                    Step::Conflict => {
                        has_conflict = true;
                        continue;
                    }
                };
            edits.push(Edit { name: name.to_vec(), found: found.map(owned), wanted: wanted.map(owned) });
        }

        let is_written = !edits.is_empty() || expires_at != live.expires_at;
        let write = Write::Members { type_name: members.type_name(), edits, expiries: [live.expires_at, expires_at] };
        let remainder = has_conflict.then_some(Remainder::MembersWrittenLater);
        Decision { write: is_written.then_some(write), remainder, is_gone: false }
    }

    /// The chosen members that the mistake has added, changed or removed.
    pub(super) fn changed_names<'a>(
        &'a self,
        before: Option<&'a Members<'_>>,
        after: Option<&'a Members<'_>>,
    ) -> Vec<&'a [u8]> {
        let mut names: Vec<&[u8]> = self.fields.iter().map(Vec::as_slice).collect();
        if names.is_empty() {
            names = before.map(Members::names).unwrap_or_default();
            names.extend(after.into_iter().flat_map(Members::names).filter(|name| member(before, name).is_none()));
        }
        names.retain(|name| rule::has_changed(member(before, name).as_ref(), member(after, name).as_ref(), self.until));
        names
    }
}

impl Decision {
    fn of(write: Write) -> Self {
        Self { write: Some(write), ..Self::default() }
    }

    fn left(remainder: Remainder) -> Self {
        Self { remainder: Some(remainder), ..Self::default() }
    }

    fn gone() -> Self {
        Self { is_gone: true, ..Self::default() }
    }
}

fn member<'a>(members: Option<&'a Members<'_>>, name: &[u8]) -> Option<Member<'a>> {
    members?.get(name)
}

fn owned(State { value, expires_at }: Member<'_>) -> Member<'static> {
    State { value: Cow::Owned(value.into_owned()), expires_at }
}
