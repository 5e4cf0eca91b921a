//! Renewals: a proposer tells all nodes that it is still at work, on a large transaction or on a long queue of updates.
//!
//! The updates that wait at it do not time out meanwhile. They would be sent again, and make the queue longer.

use std::sync::Arc;
use std::time::Duration;

use ringkv_base::ring::NodeNumber;
use ringkv_base::timeouts::RENEWALS_PER_TIMEOUT;
use ringkv_base::version::Version;
use ringkv_peer::TransactionRequest;
use tokio::time::sleep;

use crate::coordinator::ConsistentHashingKvStore;

/// Renews the large transaction under `ballot`, until the future is dropped.
pub(in crate::coordinator::update) async fn keep_renewing(coordinator: Arc<ConsistentHashingKvStore>, ballot: Version) {
    loop {
        sleep(coordinator.replica.config.request_timeout() / RENEWALS_PER_TIMEOUT).await;
        renew(&coordinator, ballot);
    }
}

/// Sends a renewal if an update that is not stuck has `waited` so long that those behind it may run out of time.
pub(in crate::coordinator::update) fn report_progress(coordinator: &ConsistentHashingKvStore, waited: Duration) {
    let replica = &coordinator.replica;
    let request_timeout = replica.config.request_timeout();
    let interval = request_timeout / RENEWALS_PER_TIMEOUT;
    if waited >= request_timeout
        && replica.progress.last_renewal(replica.number).is_none_or(|at| at.elapsed() >= interval)
    {
        renew(coordinator, replica.next_id());
    }
}

fn renew(coordinator: &ConsistentHashingKvStore, ballot: Version) {
    let replica = &coordinator.replica;
    replica.renew_transaction(ballot, replica.wall.now());
    let nodes: Vec<NodeNumber> = replica.topology.numbers().collect();
    coordinator.tell_participants(&nodes, TransactionRequest::Renew { ballot });
}
