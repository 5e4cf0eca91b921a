//! The results of updates that have failed at this node.

use bytes::Bytes;
use ringkv_base::ring::NodeNumber;
use ringkv_base::version::Hlc;
use ringkv_peer::{Reason, UpdateResult};

use super::Action;
use super::RequestId;
use crate::coordinator::{QuorumError, TransactionError};
use crate::replica::Replica;

/// Why an update has given up because of other writes.
pub(in crate::coordinator::update) const CONTENDED: &str = "other writes of the key were in the way all the time";

/// The error of an update that was shut out and has not been carried out since.
pub(in crate::coordinator::update) const INTERRUPTED: &str =
    "NOQUORUM the request was interrupted and could not be repeated; it has had no effect";

/// The error of an update that SCRIPT KILL has ended.
pub const KILLED: &str = "ERR Script killed by user with SCRIPT KILL...";

/// The error of an update whose node has reached too few replicas to list the keys.
pub(in crate::coordinator::update) const CANNOT_LIST: &str =
    "NOQUORUM too few replicas have answered to list the keys; the request has had no effect";

/// The result of an update for which this proposer cannot list the keys.
pub(in crate::coordinator::update) fn cannot_list() -> UpdateResult {
    UpdateResult::NotDone { reason: Reason::Unavailable, message: CANNOT_LIST.into() }
}

/// The result of an update that has met this error, for this reason unless its outcome is unknown.
pub(in crate::coordinator::update) fn failed(error: &QuorumError, reason: Reason) -> UpdateResult {
    let message = error.to_string().into();
    match error {
        QuorumError::Indeterminate { .. } => UpdateResult::Unknown { message },
        _ => UpdateResult::NotDone { reason, message },
    }
}

/// The result of an update whose keys cannot be updated at once. Those of each member of a series may.
pub(in crate::coordinator::update) fn refused(error: &TransactionError, action: &Action) -> UpdateResult {
    let reason = if matches!(action, Action::Series(_)) { Reason::TooMuchAtOnce } else { Reason::Refused };
    UpdateResult::NotDone { reason, message: error.to_string().into() }
}

/// The result of an update that no proposer can carry out.
pub(in crate::coordinator::update) fn refused_with(message: impl Into<Bytes>) -> UpdateResult {
    UpdateResult::NotDone { reason: Reason::Refused, message: message.into() }
}

/// The result of an update whose id is not above this fence.
pub(in crate::coordinator::update) fn fenced(fence: Hlc) -> UpdateResult {
    UpdateResult::NotDone { reason: Reason::Fenced(fence), message: INTERRUPTED.into() }
}

/// The result of an update that is to go to `proposer`, to which its keys are assigned.
pub(in crate::coordinator::update) fn assigned_to(proposer: NodeNumber) -> UpdateResult {
    failed(&QuorumError::Reverted { acks: 0, needed: 2, reason: Some(CONTENDED.to_owned()) }, Reason::InUseAt(proposer))
}

/// The result of a series that has to be divided.
pub(in crate::coordinator::update) fn too_much_at_once() -> UpdateResult {
    let message = "ERR not done: these commands cannot be carried out together".into();
    UpdateResult::NotDone { reason: Reason::TooMuchAtOnce, message }
}

/// Notes that this node has the result of its request `id`. If that is a reply, no decision will ask for it.
#[inline]
pub(in crate::coordinator::update) fn note_answer(replica: &Replica, id: Option<RequestId>, result: &UpdateResult) {
    if let (Some(id), UpdateResult::Done { reply, .. }) = (id, result) {
        replica.store.ledger.note_answer(id.version, reply);
    }
}
