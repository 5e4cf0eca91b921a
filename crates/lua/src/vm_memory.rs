//! The memory of all Lua VMs of the process, for INFO. Each belongs to a thread, so it reports its size after each run.

use std::sync::atomic::{AtomicUsize, Ordering};

static TOTAL: AtomicUsize = AtomicUsize::new(0);

/// The sum of what the VMs held after their last runs.
pub fn vm_bytes() -> usize {
    TOTAL.load(Ordering::Relaxed)
}

/// One VM's part of that sum.
#[derive(Default)]
pub(super) struct VmMemory(usize);

impl VmMemory {
    pub(super) fn set(&mut self, bytes: usize) {
        TOTAL.fetch_add(bytes.wrapping_sub(std::mem::replace(&mut self.0, bytes)), Ordering::Relaxed);
    }
}

impl Drop for VmMemory {
    fn drop(&mut self) {
        self.set(0);
    }
}
