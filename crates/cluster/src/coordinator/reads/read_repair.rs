//! Background read repair: with R = 1 a read does not notice that its replica is behind, so a sample of the keys is
//! compared.
//!
//! A read is answered first, and sampled afterwards. One task reads the sampled keys
//! from all reachable replicas, with the rules of a read whose quorums are all of
//! them: the newest record is on each before that read ends. Its outcome is ignored.

use std::sync::atomic::Ordering;
use std::time::Duration;

use ringkv_base::codec::LARGE_BULK_BYTES;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::util::task::BoxedFuture;
use ringkv_peer::{ReadValue, Summary};

use super::read::{Disagreement, ReadProgress};
use super::speculative_retry::SpeculativeRetry;
use crate::coordinator::batch::Batch;
use crate::coordinator::batch::operation_state::OperationState;
use crate::coordinator::writes::write_group::Waiters;
use crate::coordinator::{ConsistentHashingKvStore, Outcome};

/// Keys that are compared at a time if their values are small.
const AT_ONCE: usize = 16;
/// After larger values than this together, keys are compared one at a time.
const SMALL_BYTES: usize = 1 << 20;
/// The shortest pause between two comparisons. So a node compares 1,000 keys a second at most, however much its clients read.
const PAUSE: Duration = Duration::from_millis(16);
/// Bytes of values that are compared per second.
const BYTES_PER_SECOND: u64 = 16 << 20;
/// How many keys to compare next, and how long to wait before, after values of so many bytes.
fn pace(bytes: usize) -> (usize, Duration) {
    let paced = Duration::from_micros((bytes as u64).saturating_mul(1_000_000) / BYTES_PER_SECOND);
    (if bytes > SMALL_BYTES { 1 } else { AT_ONCE }, paced.max(PAUSE))
}

impl ConsistentHashingKvStore {
    /// Counts how replicas differ, as far as a read has found, and samples the read.
    pub(in crate::coordinator) fn record_read(&self, progress: &ReadProgress, slot: Slot, key: &[u8], now: UnixMs) {
        let Disagreement { stale, repaired } = progress.disagreement();
        if stale > 0 {
            self.replica.convergence.stale_reads.fetch_add(stale, Ordering::Relaxed);
            self.replica.convergence.repairs_by_read.fetch_add(repaired, Ordering::Relaxed);
        }
        if progress.reads_one() && !progress.is_brief {
            self.sample_for_repair(slot, key, now);
        }
    }

    /// Samples a read of one replica that was answered, if the present quorums call for read repair.
    #[inline]
    pub(in crate::coordinator) fn sample_for_repair(&self, slot: Slot, key: &[u8], now: UnixMs) {
        if self.read_sampler.is_drawn(slot, now) && self.quorum().read == 1 && self.quorum().replicas > 1 {
            self.read_sampler.add(slot, key);
        }
    }

    /// Compares and repairs the sampled keys, until the future is dropped.
    pub fn run_read_repair(&self) -> BoxedFuture<'_> {
        Box::pin(async move {
            let mut at_once = AT_ONCE;
            loop {
                let mut keys = self.read_sampler.next_keys(at_once).await;
                let Some(permit) = self.replica.topology.try_permit() else { continue };
                keys.retain(|(slot, key)| !self.has_large_value(*slot, key));
                let comparisons =
                    keys.into_iter().filter_map(|(slot, key)| OperationState::comparison(self, slot, key)).collect();
                let batch = Batch::start(self, self.quorum(), comparisons, self.replica.wall.now());
                let outcomes = batch.wait(&mut SpeculativeRetry::default(), &mut Waiters::none()).await;
                drop(permit);
                let pause;
                (at_once, pause) = pace(outcomes.iter().map(value_bytes).sum());
                tokio::time::sleep(pause).await;
            }
        })
    }

    /// Whether this node has a large or unloaded value of `key`. That is left to anti-entropy, which limits its rate.
    fn has_large_value(&self, slot: Slot, key: &[u8]) -> bool {
        self.replica.store.read(slot, key, self.replica.wall.now(), |lookup| {
            lookup.live().is_some_and(|record| {
                record.unloaded().is_some()
                    || record.value_bytes() >= LARGE_BULK_BYTES
                    || record.value().and_then(Summary::of).is_some()
            })
        })
    }
}

fn value_bytes(outcome: &Outcome) -> usize {
    match outcome {
        Outcome::Read(Some(found)) => {
            found.value.as_ref().filter(|value| value.summary().is_none()).map_or(0, ReadValue::byte_len)
        }
        Outcome::Read(None) | Outcome::Written(_) | Outcome::Failed(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_values_are_compared_one_at_a_time_and_slower() {
        assert_eq!(pace(0), (AT_ONCE, PAUSE));
        assert_eq!(pace(1 << 20), (AT_ONCE, Duration::from_micros(62_500)));
        assert_eq!(pace(32 << 20), (1, Duration::from_secs(2)));
    }
}
