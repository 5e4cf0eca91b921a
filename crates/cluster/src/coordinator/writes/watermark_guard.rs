//! The guard that keeps the watermark below a batch.

use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;

use super::in_flight_writes::BatchId;
use crate::coordinator::ConsistentHashingKvStore;

/// Keeps the watermark below a batch while one of its writes may be reverted. A batch that is dropped reverts nothing
/// any more, so its guard may go.
pub(in crate::coordinator) struct WatermarkGuard<'a> {
    coordinator: &'a ConsistentHashingKvStore,
    batch: BatchId,
    /// When the batch was sent. The clock is not read again for the watermark, which commits what is below it whatever
    /// the time.
    now: UnixMs,
}

impl<'a> WatermarkGuard<'a> {
    pub(in crate::coordinator) fn new(coordinator: &'a ConsistentHashingKvStore, batch: BatchId, now: UnixMs) -> Self {
        Self { coordinator, batch, now }
    }

    /// Draws a version between two batches, so that it is above every write that this node has sent before, and guards it.
    pub(in crate::coordinator) fn with_new_version(coordinator: &'a ConsistentHashingKvStore) -> (Version, Self) {
        let (mut in_flight, now) = (coordinator.stamp_lock.lock(), coordinator.replica.wall.now());
        let version = coordinator.replica.next_id_at(now);
        (version, Self::new(coordinator, in_flight.begin(version.hlc(), version.hlc()), now))
    }
}

impl Drop for WatermarkGuard<'_> {
    fn drop(&mut self) {
        let watermark = self.coordinator.stamp_lock.lock().finish(&self.batch);
        self.coordinator.replica.publish_watermark(watermark, self.now);
    }
}
