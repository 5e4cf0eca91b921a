//! The guard that keeps the watermark below a batch.

use super::in_flight_writes::BatchId;
use crate::coordinator::ConsistentHashingKvStore;
use crate::time::UnixMs;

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
}

impl Drop for WatermarkGuard<'_> {
    fn drop(&mut self) {
        let watermark = self.coordinator.stamp_lock.lock().finish(&self.batch);
        self.coordinator.replica.publish_watermark(watermark, self.now);
    }
}
