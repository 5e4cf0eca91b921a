//! Samples reads for the background read repair, and keeps their keys until they are compared.
//!
//! The sampled keys wait in a short list; when it is full, further ones are dropped. Sampling reads no counter that threads
//! would share: it spreads the slot and the millisecond of the read evenly.

use std::collections::VecDeque;

use bytes::Bytes;
use parking_lot::Mutex;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use tokio::sync::Notify;

/// Keys that wait at most.
const WAITING_MAX: usize = 64;

/// A longer key is not compared.
const KEY_BYTES_MAX: usize = 64 << 10;

/// [`draw`] returns numbers below this.
const DRAW_RANGE: u64 = 1 << 32;

/// Samples reads, and has the list of keys to compare.
#[derive(Debug)]
pub(in crate::coordinator) struct ReadSampler {
    /// A read is sampled if [`draw`] returns less than this.
    threshold: u64,
    waiting: Mutex<VecDeque<(Slot, Bytes)>>,
    /// Tells the task that there are keys to compare.
    added: Notify,
}

impl ReadSampler {
    /// Samples this share of the reads.
    pub(in crate::coordinator) fn new(chance: f64) -> Self {
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "from 0 to 2^32")]
        #[expect(clippy::cast_precision_loss, reason = "a power of two is exact")]
        let threshold = (chance.clamp(0.0, 1.0) * DRAW_RANGE as f64) as u64;
        Self { threshold, waiting: Mutex::default(), added: Notify::new() }
    }

    /// Whether a read belongs to the sample.
    #[inline]
    pub(super) fn is_drawn(&self, slot: Slot, now: UnixMs) -> bool {
        draw(slot, now) < self.threshold
    }

    /// Has a key compared, if there is room for it.
    #[cold]
    pub(super) fn add(&self, slot: Slot, key: &[u8]) {
        let mut waiting = self.waiting.lock();
        let is_known = || waiting.iter().any(|(_, other)| other == key);
        if key.len() > KEY_BYTES_MAX || waiting.len() >= WAITING_MAX || is_known() {
            return;
        }
        waiting.push_back((slot, Bytes::copy_from_slice(key)));
        drop(waiting);
        self.added.notify_one();
    }

    /// Waits for keys to compare, and takes at most `count`.
    pub(super) async fn next_keys(&self, count: usize) -> Vec<(Slot, Bytes)> {
        loop {
            let taken: Vec<_> = {
                let mut waiting = self.waiting.lock();
                let count = count.min(waiting.len());
                waiting.drain(..count).collect()
            };
            if !taken.is_empty() {
                return taken;
            }
            self.added.notified().await;
        }
    }
}

/// A number below [`DRAW_RANGE`]: even over the milliseconds of a slot, and over the slots of a millisecond.
#[inline]
fn draw(slot: Slot, now: UnixMs) -> u64 {
    const GOLDEN_RATIO: u64 = 0x9E37_79B9_7F4A_7C15;
    (now.0 ^ u64::from(slot.number()) << 40).wrapping_mul(GOLDEN_RATIO) >> 32
}

#[cfg(test)]
mod tests {
    use super::*;

    fn share_drawn(chance: f64, reads: &[(Slot, UnixMs)]) -> f64 {
        let sampler = ReadSampler::new(chance);
        let count = |reads: usize| f64::from(u32::try_from(reads).unwrap());
        count(reads.iter().filter(|(slot, now)| sampler.is_drawn(*slot, *now)).count()) / count(reads.len())
    }

    #[test]
    fn reads_are_sampled_evenly_over_slots_and_over_time() {
        let now = UnixMs(1_700_000_000_123);
        let slots: Vec<_> = Slot::all().map(|slot| (slot, now)).collect();
        let times: Vec<_> = (0..100_000).map(|ms| (Slot::FIRST, UnixMs(now.0 + ms))).collect();
        for (chance, margin) in [(0.0, 0.0), (0.01, 0.002), (0.5, 0.01), (1.0, 0.0)] {
            for reads in [&slots, &times] {
                let drawn = share_drawn(chance, reads);
                assert!((drawn - chance).abs() <= margin, "{drawn} for {chance} of {} reads", reads.len());
            }
        }
    }

    #[test]
    fn waiting_keys_are_bounded_and_each_waits_once() {
        let sampler = ReadSampler::new(1.0);
        for number in 0..2 * WAITING_MAX {
            for _ in 0..2 {
                let key = number.to_string();
                sampler.add(Slot::of_key(key.as_bytes()), key.as_bytes());
            }
        }
        assert_eq!(sampler.waiting.lock().len(), WAITING_MAX);
    }
}
