//! The deadline of a request: the one limit for its rereads, its decisions, its further proposers and its repetitions.
//!
//! It is set when the first attempt has ended. That attempt may have waited for work that was queued before it, or may have run
//! a slow script, and most requests need no second one.

use std::time::Duration;

use bytes::Bytes;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::time::UnixMs;
use ringkv_base::timeouts::{DEADLINE_TIMEOUTS, EXTENDED_TIMEOUTS_MAX, ROUND_TRIPS_PER_TIMEOUT, STARVED_TIMEOUTS};
use ringkv_base::version::Hlc;
use tokio::time::Instant;

use super::ConsistentHashingKvStore;
use crate::replica::Replica;

/// The moment after which a request begins no further attempt.
#[derive(Clone, Copy, Default)]
pub struct Deadline {
    set_at: Option<Instant>,
    /// The last sign of progress that has counted for it.
    last_progress: Option<Instant>,
}

impl Deadline {
    /// Sets it, unless it is set. Returns when that was.
    pub(super) fn set(&mut self) -> Instant {
        *self.set_at.get_or_insert_with(Instant::now)
    }

    /// Since when the request has been failing, if it is *starved*: no single failure of a node explains so long a time.
    pub(super) fn starved_since(self, replica: &Replica) -> Option<Hlc> {
        let limit = replica.config.request_timeout() * STARVED_TIMEOUTS;
        let failing_for = Some(self.set_at?.elapsed()).filter(|&time| time >= limit)?;
        let elapsed_ms = failing_for.as_millis().try_into().unwrap_or(u64::MAX);
        Some(Hlc::first_of(UnixMs(replica.next_id().hlc().wall().0.saturating_sub(elapsed_ms))))
    }

    /// Whether the request for these keys has to give up. Sets the deadline, unless it is set.
    ///
    /// While all keys have their quorums, each request can succeed, and may be waiting for any work by way of others. Otherwise it may
    /// be stuck, and only work on its own keys counts.
    pub fn has_passed<'k>(
        &mut self,
        coordinator: &ConsistentHashingKvStore,
        keys: impl IntoIterator<Item = &'k Bytes>,
    ) -> bool {
        let replica = &coordinator.replica;
        let progress = match coordinator.blocked_by_dead_nodes() {
            _ if is_on(Mutation::DeadlineIgnoresProgress) => None,
            Some(_) if !is_on(Mutation::AnyProgressExtendsDeadline) => replica.progress_on(&mut keys.into_iter()),
            _ => replica.progress.last(),
        };
        self.last_progress = self.last_progress.max(progress);
        let timeout = replica.config.request_timeout().max(coordinator.longest_round_trip() * ROUND_TRIPS_PER_TIMEOUT);
        Instant::now() >= ends_at(self.set(), self.last_progress, timeout)
    }
}

/// The time begins anew with each sign of progress, up to a limit.
fn ends_at(set_at: Instant, last_progress: Option<Instant>, request_timeout: Duration) -> Instant {
    let extended = last_progress.map_or(set_at, |at| at.max(set_at)) + request_timeout * DEADLINE_TIMEOUTS;
    extended.min(set_at + request_timeout * EXTENDED_TIMEOUTS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_later_progress_extends_it_and_not_without_end() {
        let (start, second) = (Instant::now(), Duration::from_secs(1));
        let set_at = start + 5 * second;
        let seconds = |progress: Option<u32>| {
            (ends_at(set_at, progress.map(|seconds| start + seconds * second), second) - set_at).as_secs()
        };
        assert_eq!([None, Some(0), Some(8), Some(1000)].map(seconds), [10, 10, 13, 120]);
    }
}
