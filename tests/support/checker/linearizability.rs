//! Searches for an order in which the requests could have taken effect one at a time.
//!
//! Each request has to take effect between its start and its reply (Wing & Gong, "Testing and Verifying Concurrent Objects",
//! 1993), and dead ends are remembered (Lowe, "Testing for Linearizability", 2017). A write of unknown outcome may take effect at
//! any time after its start, or never; one that was reverted never does.

use std::collections::HashSet;
use std::hash::BuildHasher;

use foldhash::quality::FixedState;

use super::{Violation, appended_values, list, observed};
use crate::support::history::{Action, ClientRequest, RequestResult};

/// The search gives up at this many dead ends, which take some hundred megabytes, rather than take all memory.
const DEAD_ENDS_MAX: usize = 1 << 21;

/// Checks that there is an order of all requests, each between its start and its reply, in which every read returns the latest
/// write. `calls` are of one key that began without a value.
pub(crate) fn is_linearizable(calls: &[ClientRequest]) -> Result<(), Violation> {
    let steps = SearchSteps::of(calls);
    let explains = |allow_unseen| {
        let mut search = Search { steps: &steps, allows_unseen: allow_unseen, dead_ends: HashSet::new() };
        search.can_finish(&mut SearchState { applied: vec![false; steps.0.len()], value: None, is_unseen: false })
    };
    // Writes that no client saw are hardly ever needed, and without them the search is far shorter.
    let has_appends = calls.iter().any(|call| matches!(call.action, Action::Append(_)));
    if explains(false) || has_appends && explains(true) {
        return Ok(());
    }
    Err(format!("no order of these calls explains what was read:\n{}", list(calls)))
}

/// One request as the search sees it.
struct SearchStep {
    invoked: u64,
    /// `u64::MAX` where it is unknown whether, and when, the request took effect.
    returned: u64,
    kind: StepKind,
    /// Whether its outcome is unknown and no client saw its value.
    is_unseen: bool,
}

#[derive(Clone, PartialEq, Eq)]
enum StepKind {
    Write(Option<String>),
    Read(Option<String>),
    Swap {
        seen: Option<String>,
        value: Option<String>,
    },
    /// `length` is that in the reply, if any.
    Append {
        value: String,
        length: Option<usize>,
    },
}

impl StepKind {
    /// Whether it can take effect next on a key that holds this value.
    fn fits(&self, held: Option<&String>) -> bool {
        match self {
            Self::Write(_) | Self::Append { length: None, .. } => true,
            Self::Append { value, length: Some(length) } => held.map_or(0, String::len) + value.len() + 1 == *length,
            Self::Read(seen) | Self::Swap { seen, .. } => seen.as_ref() == held,
        }
    }
}

impl SearchStep {
    /// Whether only the length in an append's reply can reveal it.
    fn is_hidden(&self) -> bool {
        self.is_unseen && self.kind != StepKind::Write(None)
    }
}

struct SearchSteps(Vec<SearchStep>);

/// The values that some client saw.
fn observed_values(calls: &[ClientRequest]) -> HashSet<Option<&str>> {
    let each = calls.iter().filter_map(observed).flat_map(|seen| match seen {
        None => vec![None],
        Some(values) => appended_values(values).map(Some).collect(),
    });
    each.collect()
}

impl SearchSteps {
    fn of(calls: &[ClientRequest]) -> Self {
        let seen_values = observed_values(calls);
        let step = |call: &ClientRequest| {
            let (effect, returned) = match (&call.action, &call.result) {
                (Action::Write(value), RequestResult::Acknowledged) => (StepKind::Write(value.clone()), call.returned),
                (Action::Write(value) | Action::Swap(value), RequestResult::Unknown) => {
                    (StepKind::Write(value.clone()), u64::MAX)
                }
                (Action::Read, RequestResult::Returned(value)) => (StepKind::Read(value.clone()), call.returned),
                (Action::Append(value), RequestResult::Unknown) => {
                    (StepKind::Append { value: value.clone(), length: None }, u64::MAX)
                }
                (Action::Append(value), RequestResult::Returned(length)) => {
                    let length = length.as_ref().and_then(|length| length.trim_start_matches(':').parse().ok());
                    (StepKind::Append { value: value.clone(), length }, call.returned)
                }
                (Action::Swap(value), RequestResult::Returned(seen)) => {
                    (StepKind::Swap { seen: seen.clone(), value: value.clone() }, call.returned)
                }
                _ => return None,
            };
            let is_unseen = match &effect {
                StepKind::Write(value) => {
                    call.result == RequestResult::Unknown && !seen_values.contains(&value.as_deref())
                }
                StepKind::Append { value, .. } => {
                    call.result == RequestResult::Unknown && !seen_values.contains(&Some(value.as_str()))
                }
                StepKind::Read(_) | StepKind::Swap { .. } => false,
            };
            Some(SearchStep { invoked: call.invoked, returned, kind: effect, is_unseen })
        };
        let mut steps: Vec<SearchStep> = calls.iter().filter_map(step).collect();
        steps.sort_by_key(|step| step.invoked);
        Self(steps)
    }
}

/// Which requests have taken effect, and what the key holds then.
struct SearchState {
    applied: Vec<bool>,
    value: Option<String>,
    /// Whether the last step is hidden.
    is_unseen: bool,
}

struct Search<'a> {
    steps: &'a SearchSteps,
    /// Whether writes that no client saw may have taken effect.
    allows_unseen: bool,
    dead_ends: HashSet<(Vec<bool>, u64, bool)>,
}

impl Search<'_> {
    fn can_finish(&mut self, position: &mut SearchState) -> bool {
        let left = |at: &usize| !position.applied[*at];
        let steps = &self.steps.0;
        // The next step must have started before the earliest reply that is still to come.
        let horizon = (0..steps.len()).filter(left).map(|at| steps[at].returned).min();
        if horizon.is_none_or(|horizon| horizon == u64::MAX) {
            return true;
        }
        let next: Vec<usize> = (0..steps.len()).filter(left).filter(|&at| Some(steps[at].invoked) < horizon).collect();
        // A read that fits can be taken at once: that never rules out an order.
        let fitting = next.iter().copied().find(|&at| steps[at].kind == StepKind::Read(position.value.clone()));
        if let Some(read) = fitting.filter(|_| !position.is_unseen) {
            return self.try_step(position, read);
        }
        // Values may be long. If two had the same hash, an order could be missed, but no wrong one accepted.
        let value = FixedState::default().hash_one(&position.value);
        if !self.dead_ends.insert((position.applied.clone(), value, position.is_unseen)) {
            return false;
        }
        assert!(self.dead_ends.len() < DEAD_ENDS_MAX, "too many ways to try them all: the seed needs fewer clients");
        let candidates = self.candidates(&next, position);
        candidates.into_iter().any(|at| self.try_step(position, at))
    }

    /// Which of `next` to try: all that fit, except for most that no client saw. Only the length in an append's reply can reveal
    /// those, and no read comes in between. So they are tried only just before such an append, and of several with the same
    /// length only one. Deletes of unknown outcome are interchangeable once they have started, so only the first is tried.
    fn candidates(&self, next: &[usize], position: &SearchState) -> Vec<usize> {
        let tells = |step: &SearchStep| matches!(step.kind, StepKind::Append { length: Some(_), .. });
        let may_be_unseen = next.iter().any(|&at| tells(&self.steps.0[at]));
        let (mut candidates, mut shapes) = (Vec::new(), HashSet::new());
        for &at in next {
            let step = &self.steps.0[at];
            let is_wanted = match (step.is_unseen, &step.kind) {
                (true, _) if !self.allows_unseen => false,
                // Even an unseen delete is tried before any step: a read of a value that was appended to nothing reveals it.
                (_, StepKind::Write(None)) if step.returned == u64::MAX => {
                    !position.is_unseen && shapes.insert((true, None))
                }
                (true, StepKind::Write(value)) => {
                    may_be_unseen && shapes.insert((true, value.as_ref().map(String::len)))
                }
                (true, StepKind::Append { value, .. }) => may_be_unseen && shapes.insert((false, Some(value.len()))),
                (_, StepKind::Read(_)) => false,
                _ => !position.is_unseen || tells(step),
            };
            if is_wanted && step.kind.fits(position.value.as_ref()) {
                candidates.push(at);
            }
        }
        candidates
    }

    /// Whether the last step has changed the value `before` for good, although a step that is left has seen it. Without this,
    /// the search would notice that only after it has tried all orders of the steps in between.
    fn has_lost(&self, before: &str, position: &SearchState) -> bool {
        let left =
            || self.steps.0.iter().zip(&position.applied).filter(|(_, applied)| !**applied).map(|(step, _)| &step.kind);
        let leads_to = |held: &str, seen: &str| {
            seen.strip_prefix(held).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        };
        let misses_it = |step: &StepKind| {
            matches!(step, StepKind::Read(Some(seen)) | StepKind::Swap { seen: Some(seen), .. }
                if leads_to(before, seen) && !position.value.as_ref().is_some_and(|held| leads_to(held, seen)))
        };
        let may_restore_it = |step: &StepKind| match step {
            StepKind::Write(value) | StepKind::Swap { value, .. } => {
                value.as_ref().is_some_and(|value| leads_to(before, value))
            }
            StepKind::Append { value, .. } => before.ends_with(value),
            StepKind::Read(_) => false,
        };
        position.value.as_deref() != Some(before) && left().any(misses_it) && !left().any(may_restore_it)
    }

    fn try_step(&mut self, position: &mut SearchState, at: usize) -> bool {
        let before = position.value.clone();
        match &self.steps.0[at].kind {
            StepKind::Write(value) | StepKind::Swap { value, .. } => position.value.clone_from(value),
            StepKind::Append { value, .. } => {
                let held = position.value.get_or_insert_default();
                held.push('.');
                held.push_str(value);
            }
            StepKind::Read(_) => {}
        }
        let was_unseen = std::mem::replace(&mut position.is_unseen, self.steps.0[at].is_hidden());
        position.applied[at] = true;
        let goes_on =
            !before.as_ref().is_some_and(|before| self.has_lost(before, position)) && self.can_finish(position);
        position.applied[at] = false;
        position.is_unseen = was_unseen;
        position.value = before;
        goes_on
    }
}
