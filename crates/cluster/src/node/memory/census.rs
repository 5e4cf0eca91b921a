//! The memory of the keys of a node without a limit.
//!
//! Its store does not count that, which would cost every write some time. Samples do not serve either, since they miss one long
//! queue among many small keys. So the slots that have changed are measured in turn, and are estimated until their turn comes.

use ringkv_base::ring::{SLOT_COUNT, Slot};
use ringkv_store::LocalKvStore;

/// A larger key counts as so much in the mean by which new keys are estimated.
const TYPICAL_BYTES_MAX: usize = 1 << 20;

/// The most work of one step.
#[derive(Clone, Copy)]
pub(super) struct Effort {
    slots: u16,
    records: usize,
}

impl Effort {
    /// For a client that asks.
    const ON_REQUEST: Self = Self { slots: SLOT_COUNT, records: 16_384 };
    /// Ten times a second.
    pub(super) const IN_BACKGROUND: Self = Self { slots: 1024, records: 8192 };
}

/// What is known of the memory of each slot.
pub(super) struct Census {
    slots: Vec<SlotSize>,
    /// The sum of their bytes.
    bytes: usize,
    next_slot: Slot,
    /// If that slot is measured in part: its next page, and its size before that page.
    begun: Option<(u32, SlotSize)>,
    /// The digest of the store when all slots were last measured in one step, during which it did not change.
    measured_digest: Option<u64>,
}

#[derive(Clone, Copy, Default)]
struct SlotSize {
    keys: usize,
    bytes: usize,
    /// The digest at which it was measured; `None` for an estimate.
    digest: Option<u64>,
}

impl SlotSize {
    /// The estimate for another number of keys.
    fn with_keys(self, keys: usize, typical_bytes: usize) -> Self {
        let bytes = match keys.checked_sub(self.keys) {
            Some(0) => return self,
            Some(added) => self.bytes + added * typical_bytes,
            None => self.bytes / self.keys * keys,
        };
        Self { keys, bytes, digest: None }
    }
}

impl Census {
    pub(super) fn new() -> Self {
        let slots = vec![SlotSize::default(); SLOT_COUNT.into()];
        Self { slots, bytes: 0, next_slot: Slot::FIRST, begun: None, measured_digest: None }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Brings all slots up to date: exactly if few keys have changed, and otherwise by their numbers of keys.
    pub(super) fn update(&mut self, store: &LocalKvStore) {
        let digest = store.content_digest();
        if self.measured_digest == Some(digest) {
            return;
        }
        let Some(typical_bytes) = self.measure(store, Effort::ON_REQUEST) else {
            self.measured_digest = (store.content_digest() == digest).then_some(digest);
            return;
        };
        for slot in Slot::all() {
            let (keys, _) = store.keys_and_digest(slot);
            self.set(slot, self.slots[slot.as_usize()].with_keys(keys, typical_bytes));
        }
    }

    /// Measures the next slots that have changed. If they have too many records, it returns the mean size of the keys that it has seen.
    pub(super) fn measure(&mut self, store: &LocalKvStore, effort: Effort) -> Option<usize> {
        let (mut records, mut seen_keys, mut seen_bytes) = (0, 0, 0);
        // A slot that was begun may have changed since, so it is visited again.
        for _ in 0..effort.slots + u16::from(self.begun.is_some()) {
            let (slot, (keys, digest)) = (self.next_slot, store.keys_and_digest(self.next_slot));
            let unmeasured = SlotSize { digest: Some(digest), ..SlotSize::default() };
            if keys == 0 {
                self.begun = None;
                self.set(slot, unmeasured);
            } else if self.slots[slot.as_usize()].digest != Some(digest) {
                self.begun.get_or_insert((0, unmeasured));
            }
            while let Some((page, mut size)) = self.begun {
                if records >= effort.records {
                    return Some(seen_bytes / usize::max(seen_keys, 1));
                }
                let next_page = store.measure_page(slot, page, |bytes| {
                    records += 1;
                    size.keys += usize::from(bytes > 0);
                    size.bytes += bytes;
                    seen_keys += usize::from(bytes > 0);
                    seen_bytes += bytes.min(TYPICAL_BYTES_MAX);
                });
                self.begun = next_page.map(|page| (page, size));
                if next_page.is_none() {
                    self.set(slot, size);
                }
            }
            self.next_slot = Slot::new(slot.number() + 1).unwrap_or(Slot::FIRST);
        }
        None
    }

    fn set(&mut self, slot: Slot, size: SlotSize) {
        let before = std::mem::replace(&mut self.slots[slot.as_usize()], size);
        self.bytes = self.bytes - before.bytes + size.bytes;
        // The store may return to the state that has that digest, as when a key is set and deleted.
        if size.bytes != before.bytes {
            self.measured_digest = None;
        }
    }
}
