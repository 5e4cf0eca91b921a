//! Work on all records of a slot, in such a way that requests do not wait for it.

use ringkv_base::ring::Slot;
use ringkv_base::version::Hlc;
use ringkv_store::{DroppedRecords, GcPolicy, GcResult};
use tokio::task::yield_now;

use crate::replica::Replica;

/// Up to this many flushed records are freed within the request.
const FREED_INLINE_MAX: usize = 1000;

/// Frees dropped records; many of them on another thread.
pub(crate) fn free(dropped: DroppedRecords) {
    if dropped.records() > FREED_INLINE_MAX && tokio::runtime::Handle::try_current().is_ok() {
        drop(ringkv_base::util::task::spawn_blocking(move || drop(dropped)));
    }
}

/// Deletes the tombstones that `policy` allows to go.
pub(crate) async fn gc_tombstones(replica: &Replica, slot: Slot, policy: GcPolicy) -> GcResult {
    let mut result = GcResult::default();
    for_each_page(|from| replica.store.gc_tombstones((slot, from), policy, replica.wall.now(), &mut result)).await;
    result
}

/// The sum of the records before `since` that cannot be reverted.
pub(crate) async fn sum_before(replica: &Replica, slot: Slot, since: Hlc) -> u64 {
    let mut total = 0_u64;
    let add_page = |from| {
        let (sum, next) = replica.store.sum_before((slot, from), since);
        total = total.wrapping_add(sum);
        next
    };
    for_each_page(add_page).await;
    total
}

/// `visit` gets the position of a page, and returns that of the next one.
async fn for_each_page(mut visit: impl FnMut(u32) -> Option<u32>) {
    let mut from = 0;
    while let Some(next) = visit(from) {
        from = next;
        yield_now().await;
    }
}
