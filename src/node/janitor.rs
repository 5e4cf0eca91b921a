//! Regular clean-up: frees the bookkeeping of committed records, expired records, and old clock measurements.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::MissedTickBehavior;

use super::Node;
use crate::replica::Replica;
use crate::ring::Slot;

/// How often the janitor runs.
const ROUND: Duration = Duration::from_millis(500);
/// Records, or slots without any, that one step checks for expiry.
const EXPIRY_RECORDS: usize = 256;
/// Steps per round: a million records are checked in about five seconds.
const EXPIRY_STEPS: usize = 400;

/// Runs until it is dropped.
pub async fn run(local: Arc<Node>) {
    let replica = &local.replica;
    let mut rounds = tokio::time::interval(ROUND);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut from = Slot::FIRST;
    loop {
        rounds.tick().await;
        replica.compare_clocks();
        local.persistence.watch_disk(ROUND);
        replica.store.sweep(replica.wall.now());
        replica.expire_promise_pauses(replica.wall.now());
        replica.refresh_skipped_keys();
        replica.settle_abandoned(replica.wall.now());

        replica.sweep_lagging_keys(replica.wall.now());
        replica.value_cache.sweep(replica.wall.now());
        replica.key_proposers.sweep(replica.wall.now());
        from = expire(replica, from).await;
    }
}

/// Frees expired records, beginning with slot `from`, at most once around. Returns where to continue.
async fn expire(replica: &Replica, mut from: Slot) -> Slot {
    for _ in 0..EXPIRY_STEPS {
        let next = replica.store.sweep_expired(from, EXPIRY_RECORDS, replica.wall.now());
        let wrapped = next <= from;
        from = next;
        if wrapped {
            break;
        }
        tokio::task::yield_now().await;
    }
    from
}
