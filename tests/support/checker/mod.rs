//! Checks the replies that clients got for one key against what was promised.

mod linearizability;
pub(crate) mod one_redis;
pub(crate) mod serializability;
mod tests;

use std::collections::HashMap;

use crate::support::history::{Action, ClientRequest, FINAL_READER, RequestResult};

pub(crate) use linearizability::is_linearizable;

/// How a history breaks a promise: the requests that show it, as text.
pub(crate) type Violation = String;

/// The requests of each key.
pub(crate) fn by_key(calls: &[ClientRequest]) -> Vec<Vec<ClientRequest>> {
    let mut keys: HashMap<&str, Vec<ClientRequest>> = HashMap::new();
    for call in calls {
        keys.entry(&call.key).or_default().push(call.clone());
    }
    let mut keys: Vec<_> = keys.into_values().collect();
    keys.sort_by(|a, b| a[0].key.cmp(&b[0].key));
    keys
}

/// No read returns a value whose write was reverted, whether before or after that reply, or one that was never written.
pub(crate) fn no_reverted_reads(calls: &[ClientRequest]) -> Result<(), Violation> {
    let written: HashMap<&str, &ClientRequest> = calls.iter().filter_map(|call| Some((call.value()??, call))).collect();
    for read in calls {
        let Some(values) = observed(read) else { continue };
        for value in values.iter().flat_map(|values| appended_values(values)) {
            match written.get(value) {
                None => return Err(format!("nobody wrote what was read:\n{read}")),
                Some(write) if write.key != read.key => return Err(format!("another key's value:\n{write}\n{read}")),
                Some(write) if write.result == RequestResult::Reverted => {
                    return Err(format!("a value was read that was taken back:\n{write}\n{read}"));
                }
                Some(write) if write.invoked > read.returned => {
                    return Err(format!("a value was read before it was written:\n{write}\n{read}"));
                }
                Some(_) => {}
            }
        }
    }
    Ok(())
}

/// Each read returns the last acknowledged write, or one that was in flight or is of unknown outcome. `calls` are of one key that
/// began without a value.
pub(crate) fn reads_are_current(calls: &[ClientRequest]) -> Result<(), Violation> {
    selected_reads_are_current(calls, |_| true)
}

/// The same, but only for reads after the last fault. In particular, a key whose last write was a delete stays deleted.
pub(crate) fn final_reads_are_current(calls: &[ClientRequest]) -> Result<(), Violation> {
    selected_reads_are_current(calls, |read| read.client == FINAL_READER)
}

fn selected_reads_are_current(
    calls: &[ClientRequest],
    is_selected: impl Fn(&ClientRequest) -> bool,
) -> Result<(), Violation> {
    for read in calls.iter().filter(|call| is_selected(call)) {
        let Some(seen) = observed(read) else { continue };
        // The last part of a value shows which write was the latest.
        let seen = seen.map(|values| appended_values(values).next_back().unwrap_or_default());
        // The latest start of a write that was acknowledged before this read started. Writes with a reply before that are
        // superseded.
        let acknowledged = calls.iter().filter(|call| call.has_written() && call.returned < read.invoked);
        let superseded_before = acknowledged.map(|call| call.invoked).max();
        let allows = |write: &&ClientRequest| {
            let may_match = write.value() == Some(seen) && write.invoked < read.returned;
            let is_current = || write.has_written() && superseded_before.is_none_or(|at| write.returned > at);
            may_match && (write.result == RequestResult::Unknown || is_current())
        };
        let is_initial = seen.is_none() && superseded_before.is_none();
        if !is_initial && !calls.iter().any(|call| allows(&call)) {
            return Err(format!("neither the last acknowledged write nor one in flight:\n{read}\n{}", list(calls)));
        }
    }
    Ok(())
}

/// Each swap returns the last acknowledged write, or one in flight or of unknown outcome, and no two return the same value: each
/// has seen all that took effect before. `calls` are of one key that began without a value.
pub(crate) fn swaps_are_atomic(calls: &[ClientRequest]) -> Result<(), Violation> {
    let is_swap = |call: &ClientRequest| matches!(call.action, Action::Swap(_));
    selected_reads_are_current(calls, is_swap)?;
    let mut replaced: HashMap<&str, &ClientRequest> = HashMap::new();
    for swap in calls.iter().filter(|call| is_swap(call)) {
        if let Some(Some(value)) = observed(swap)
            && let Some(other) = replaced.insert(value, swap)
        {
            return Err(format!("one value was replaced twice:\n{other}\n{swap}\n{}", list(calls)));
        }
    }
    Ok(())
}

/// The value of the key in a reply, with all its parts, if the reply has it; `Some(None)` if there was none.
#[allow(clippy::option_option, reason = "whether something is told, and whether that is a value, are two questions")]
fn observed(call: &ClientRequest) -> Option<Option<&str>> {
    match (&call.action, &call.result) {
        (Action::Read | Action::Swap(_), RequestResult::Returned(value)) => Some(value.as_deref()),
        _ => None,
    }
}

/// The parts of a value that was built by appends, in order.
fn appended_values(values: &str) -> impl DoubleEndedIterator<Item = &str> {
    values.split('.').filter(|value| !value.is_empty())
}

fn list(calls: &[ClientRequest]) -> String {
    let mut calls = calls.to_vec();
    calls.sort_by_key(|call| call.invoked);
    calls.iter().map(ClientRequest::to_string).collect::<Vec<_>>().join("\n")
}
