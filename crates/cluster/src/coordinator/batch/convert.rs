//! Converts the replies of replicas for the state machines.

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::value::ValueInfo;
use ringkv_peer::{LinkFault, PeerReply, ReadRecord, ReadValue};
use ringkv_store::Lookup;

use crate::coordinator::ReplacedRecord;
use crate::coordinator::reads::read::{ReadReply, WriteBackReply};
use crate::coordinator::update::two_rounds::prepare::PrepareReply;
use crate::coordinator::writes::write::WriteReply;

pub(super) fn write_reply(reply: Result<PeerReply, LinkFault>) -> WriteReply {
    match reply {
        Ok(PeerReply::Ok) => WriteReply::Acked(ReplacedRecord::default()),
        Ok(PeerReply::Prior { version, live }) => WriteReply::Acked(ReplacedRecord { version, live }),
        Ok(PeerReply::Stale(_)) if is_on(Mutation::StaleIsAck) => WriteReply::Acked(ReplacedRecord::default()),
        Ok(PeerReply::Stale(newer)) => WriteReply::Stale(newer),
        Ok(PeerReply::StaleSyncing(newer)) => WriteReply::StaleSyncing(newer),
        Ok(PeerReply::Promised(ballot)) => WriteReply::Conflict(ballot),
        Ok(other) => WriteReply::Uncounted(refusal_reason(&other)),
        Err(fault) if !fault.was_sent() => WriteReply::Unsent,
        Err(fault) => WriteReply::Lost(fault.to_string()),
    }
}

pub(super) fn revert_reply(reply: Result<PeerReply, LinkFault>) -> Result<(), String> {
    match reply {
        Ok(PeerReply::Ok) => Ok(()),
        Ok(other) => Err(refusal_reason(&other)),
        Err(fault) => Err(fault.to_string()),
    }
}

pub(super) fn read_reply(reply: Result<PeerReply, LinkFault>) -> ReadReply {
    match reply {
        Ok(PeerReply::Missing) => ReadReply::Missing,
        Ok(PeerReply::Unsure(version)) => ReadReply::Unsure(version),
        Ok(PeerReply::Record(record)) => ReadReply::Found(record),
        Ok(PeerReply::Unstable(_)) => ReadReply::Undecided,
        Ok(PeerReply::Promised(version)) => ReadReply::Accepted(version),
        Ok(other) => ReadReply::Uncounted(refusal_reason(&other)),
        Err(fault) => ReadReply::Uncounted(fault.to_string()),
    }
}

pub(super) fn prepare_reply(reply: Result<PeerReply, LinkFault>) -> PrepareReply {
    match reply {
        Ok(PeerReply::Promised(ballot)) => PrepareReply::Conflict(ballot),
        Ok(PeerReply::Unstable(version)) => PrepareReply::Unstable(version),
        Ok(PeerReply::Ok) => PrepareReply::GrantedKnown,
        Ok(PeerReply::Stale(fence)) => PrepareReply::Fenced(fence.hlc()),
        other => match read_reply(other) {
            ReadReply::Missing => PrepareReply::Granted(None),
            ReadReply::Found(found) => PrepareReply::Granted(Some(found)),
            ReadReply::Unsure(_) | ReadReply::Undecided | ReadReply::Accepted(_) | ReadReply::Uncounted(_) => {
                PrepareReply::Uncounted
            }
        },
    }
}

pub(super) fn write_back_reply(reply: Result<PeerReply, LinkFault>) -> WriteBackReply {
    match reply {
        Ok(PeerReply::Ok) => WriteBackReply::Held,
        // The update that the replica has promised, or that refreshes the key, will write a newer record.
        Ok(PeerReply::Stale(_) | PeerReply::Promised(_)) => WriteBackReply::Newer,
        Ok(PeerReply::Unstable(_)) => WriteBackReply::Undecided,
        Ok(other) => WriteBackReply::Uncounted(refusal_reason(&other)),
        Err(fault) => WriteBackReply::Uncounted(fault.to_string()),
    }
}

/// Why a reply does not count.
pub(in crate::coordinator) fn refusal_reason(reply: &PeerReply) -> String {
    match reply {
        PeerReply::Syncing => "a replica is syncing or cannot write to its disk".to_owned(),
        PeerReply::NotReverted => "a replica could not take the write back any more".to_owned(),
        PeerReply::Promised(_) => "an update is under way".to_owned(),
        PeerReply::Aborted => "a replica had taken the write back before".to_owned(),
        PeerReply::Drift(text) | PeerReply::Refused(text) => text.clone(),
        PeerReply::Ok
        | PeerReply::WriteReplies(_)
        | PeerReply::StepReplies(_)
        | PeerReply::Prior { .. }
        | PeerReply::Stale(_)
        | PeerReply::StaleSyncing(_)
        | PeerReply::Unstable(_)
        | PeerReply::Missing
        | PeerReply::Unsure(_)
        | PeerReply::Record(_)
        | PeerReply::ReadResults(_)
        | PeerReply::Keys { .. }
        | PeerReply::Held { .. }
        | PeerReply::Disk(_)
        | PeerReply::Digests { .. }
        | PeerReply::Subscribers(_)
        | PeerReply::Scan(_)
        | PeerReply::Intents(_)
        | PeerReply::Text(_)
        | PeerReply::Integer(_) => "a replica answered something else than was asked".to_owned(),
    }
}

/// The record that a lookup has found. A large value is shared, any other copied. One that is on disk is read only if
/// nothing is to stand `in_its_place`.
#[inline]
pub(in crate::coordinator) fn copy_record(
    lookup: Lookup<'_>,
    in_its_place: impl FnOnce(ValueInfo) -> Option<ReadValue>,
) -> Option<ReadRecord> {
    match lookup {
        Lookup::Missing => None,
        Lookup::Tombstone { version } => Some(ReadRecord { version, expires_at: None, value: None }),
        Lookup::Live(record) => Some(ReadRecord {
            version: record.version(),
            expires_at: record.expires_at(),
            value: match record.unloaded().and_then(|stub| in_its_place(stub.info())) {
                None => record.to_value().map(ReadValue::Whole),
                other => other,
            },
        }),
    }
}
