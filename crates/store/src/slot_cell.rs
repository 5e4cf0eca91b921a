//! The lock of a slot, and how its holder learns that another thread waits for it.

use std::ops::Deref;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use ringkv_base::ring::Slot;

use super::listing::totals::Totals;
use super::records::slot_table::SlotTable;

/// An ordinary holder is done sooner, so ordinary contention does not reach [`AWAITED`].
const SILENT_WAIT: Duration = Duration::from_micros(200);

/// The addresses of the cells that threads wait for: at most one for each thread. A cell's own cache line has no room for this.
static AWAITED: Mutex<Vec<usize>> = Mutex::new(Vec::new());

/// A slot behind its lock, in a cache line of its own.
#[derive(Default)]
#[repr(align(64))]
pub(super) struct SlotCell(Mutex<SlotTable>);

/// A slot that is locked, and can only be read.
pub(super) struct LockedTable<'a>(MutexGuard<'a, SlotTable>);

const _: () =
    assert!(size_of::<SlotCell>() == 64, "a slot that takes two cache lines costs every request one more miss");

impl SlotCell {
    /// The address to prefetch.
    pub(super) fn address(&self) -> *const u8 {
        std::ptr::from_ref(self).cast()
    }

    #[inline]
    pub(super) fn lock(&self) -> LockedTable<'_> {
        LockedTable(self.0.try_lock().unwrap_or_else(|| self.wait_for_lock()))
    }

    pub(super) fn try_lock(&self) -> Option<LockedTable<'_>> {
        self.0.try_lock().map(LockedTable)
    }

    pub(super) fn try_lock_for(&self, time: Duration) -> Option<LockedTable<'_>> {
        self.0.try_lock_for(time).map(LockedTable)
    }

    #[cold]
    #[inline(never)]
    fn wait_for_lock(&self) -> MutexGuard<'_, SlotTable> {
        self.0.try_lock_for(SILENT_WAIT).unwrap_or_else(|| {
            let address = self.address().addr();
            AWAITED.lock().push(address);
            let table = self.0.lock();
            let mut awaited = AWAITED.lock();
            let position = awaited.iter().position(|&other| other == address).expect("this thread has added it");
            awaited.swap_remove(position);
            table
        })
    }
}

impl<'a> LockedTable<'a> {
    /// Allows changes of this table, which is that of `slot`. Nothing else does, so the totals miss no change.
    #[inline]
    pub(super) fn into_mutable(self, slot: Slot, totals: &Totals) -> MutexGuard<'a, SlotTable> {
        totals.note_change(slot);
        self.0
    }
}

impl Deref for LockedTable<'_> {
    type Target = SlotTable;

    #[inline]
    fn deref(&self) -> &SlotTable {
        &self.0
    }
}

/// The slots that threads wait for, given all cells of a store.
pub(super) fn awaited_slots(cells: &[SlotCell]) -> Vec<Slot> {
    let slot_at = |address: &usize| {
        let index = address.checked_sub(cells.as_ptr().addr())? / size_of::<SlotCell>();
        Slot::new(index.try_into().ok()?)
    };
    AWAITED.lock().iter().filter_map(slot_at).collect()
}
