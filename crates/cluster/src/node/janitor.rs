//! Regular clean-up: frees the bookkeeping of committed records, expired records, and old clock measurements.

use std::sync::Arc;
use std::time::Duration;

use ringkv_base::util::task::BoxedFuture;
use ringkv_store::ExpiryCursor;
use tokio::time::{Instant, MissedTickBehavior};

use super::Node;
use crate::replica::Replica;

/// How often the janitor runs.
const ROUND: Duration = Duration::from_millis(500);
/// Records, or slots without any, that one step checks for expiry.
const EXPIRY_RECORDS: usize = 256;
/// Steps per round that find little: a million records are checked in about five seconds.
const EXPIRY_STEPS: usize = 400;
/// For each record that has expired, the next step may check so many, without being counted. So the sweep goes on, and keeps up
/// with the writers, while more than one record in so many has expired.
const RECORDS_PER_EXPIRED: usize = 16;
/// The most records of one step: about half a millisecond.
const EXPIRY_RECORDS_MAX: usize = 2048;

/// Runs until it is dropped.
pub fn run(local: Arc<Node>) -> BoxedFuture<'static> {
    Box::pin(async move {
        let replica = &local.replica;
        let mut rounds = tokio::time::interval(ROUND);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut from = ExpiryCursor::FIRST;
        loop {
            rounds.tick().await;
            replica.compare_clocks();
            local.persistence.watch_disk(ROUND);
            replica.store.sweep(replica.wall.now());
            replica.expire_promise_pauses(replica.wall.now());
            replica.refresh_skipped_keys();
            replica.settle_abandoned(replica.wall.now());

            replica.sweep_lagging_keys(replica.wall.now());
            local.large_values.sweep(local.memory.ledger_room(), local.membership.state().change_began());
            replica.value_cache.sweep(replica.wall.now());
            let captured = replica.store.observers().set_capture_room(local.memory.capture_room());
            replica.value_cache.shrink_to(local.memory.cache_room().saturating_sub(captured));
            replica.assignments.sweep(replica.config.request_timeout(), Instant::now());
            replica.store.observers().end_recent_changes(replica.config.request_timeout(), Instant::now());
            from = expire(replica, from).await;
        }
    })
}

/// Frees expired records from `from` on, up to the last slot or until the next round is due. Returns where to continue.
async fn expire(replica: &Replica, mut from: ExpiryCursor) -> ExpiryCursor {
    let deadline = Instant::now() + ROUND;
    let mut steps_left = EXPIRY_STEPS;
    let mut budget = EXPIRY_RECORDS;
    while steps_left > 0 && Instant::now() < deadline {
        let expired_before = replica.store.expired_keys();
        let Some(next) = replica.store.sweep_expired(from, budget, replica.wall.now()) else {
            return ExpiryCursor::FIRST;
        };
        from = next;
        budget = next_budget(replica.store.expired_keys() - expired_before);
        if budget == EXPIRY_RECORDS {
            steps_left -= 1;
        }
        tokio::task::yield_now().await;
    }
    from
}

/// How many records a step may check after one that has found so many expired.
fn next_budget(expired: u64) -> usize {
    let earned = usize::try_from(expired).unwrap_or(usize::MAX).saturating_mul(RECORDS_PER_EXPIRED);
    earned.clamp(EXPIRY_RECORDS, EXPIRY_RECORDS_MAX)
}
