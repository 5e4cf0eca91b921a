//! The lock of a slot, and how its holder learns that another thread waits for it.

use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use ringkv_base::ring::Slot;

use super::records::slot_table::SlotTable;

/// An ordinary holder is done sooner, so ordinary contention does not reach [`AWAITED`].
const SILENT_WAIT: Duration = Duration::from_micros(200);

/// The addresses of the cells that threads wait for: at most one for each thread. A cell's own cache line has no room for this.
static AWAITED: Mutex<Vec<usize>> = Mutex::new(Vec::new());

/// A slot behind its lock, in a cache line of its own.
#[derive(Default)]
#[repr(align(64))]
pub(super) struct SlotCell(pub(super) Mutex<SlotTable>);

const _: () =
    assert!(size_of::<SlotCell>() == 64, "a slot that takes two cache lines costs every request one more miss");

impl SlotCell {
    /// The address to prefetch.
    pub(super) fn address(&self) -> *const u8 {
        std::ptr::from_ref(self).cast()
    }

    #[inline]
    pub(super) fn lock(&self) -> MutexGuard<'_, SlotTable> {
        self.0.try_lock().unwrap_or_else(|| self.wait_for_lock())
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

/// The slots that threads wait for, given all cells of a store.
pub(super) fn awaited_slots(cells: &[SlotCell]) -> Vec<Slot> {
    let slot_at = |address: &usize| {
        let index = address.checked_sub(cells.as_ptr().addr())? / size_of::<SlotCell>();
        Slot::new(index.try_into().ok()?)
    };
    AWAITED.lock().iter().filter_map(slot_at).collect()
}
