//! Keeps the messages of updates in the order of their writes when their keys change proposers.
//!
//! A proposer's watermark passes a write only when the messages of that write have arrived. So the next proposer waits for that
//! watermark before it publishes. Keys whose updates publish are assigned (`update/forwarding/assigner.rs`), so no others are looked at.

use std::slice;

use bytes::Bytes;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::util::phases::{self, Phase};
use ringkv_base::version::Version;
use tokio::time::{Instant, sleep};

use crate::replica::Replica;

/// The longest wait and the time between two looks, as fractions of `request_timeout`.
const PATIENCE_DIVISOR: u32 = 4;
const CHECK_DIVISOR: u32 = 1000;

fn is_open(replica: &Replica, version: Version) -> bool {
    let writer = version.node();
    writer != replica.number
        && version != Version::default()
        && replica.topology.member(writer).is_some()
        && replica.is_linked(writer)
        && !replica.store.ledger_view().is_closed(version)
}

/// Whether another proposer may still be publishing the messages of this version of a key.
pub(in crate::coordinator::update) fn may_overtake(replica: &Replica, key: &Bytes, base: Version) -> bool {
    is_open(replica, base)
        && replica.assignments.find(slice::from_ref(key), Instant::now()).is_some()
        && !is_on(Mutation::NewProposerOvertakesMessages)
}

/// Returns when the messages of such versions have arrived, or are overdue.
pub(in crate::coordinator::update) async fn wait_for_messages(replica: &Replica, bases: Vec<Version>) {
    let request_timeout = replica.config.request_timeout();
    let deadline = Instant::now() + request_timeout / PATIENCE_DIVISOR;
    while bases.iter().any(|&base| is_open(replica, base)) && Instant::now() < deadline {
        sleep(request_timeout / CHECK_DIVISOR).await;
        phases::spent(Phase::Peer);
    }
}
