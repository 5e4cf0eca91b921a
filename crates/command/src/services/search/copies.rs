//! How a follower changes an index that long searches hold: it leaves that index to them, and goes on with a copy.

use std::sync::{Arc, Weak};
use std::time::Duration;

use ringkv_base::memory::working::Need;
use ringkv_base::util::lanes::Lane;
use ringkv_base::util::task::{self, off_thread};
use ringkv_cluster::replica::{Charge, Replica};
use ringkv_search::Index;
use tokio::sync::{OwnedRwLockWriteGuard, RwLock};
use tokio::time::timeout;

use super::followed::Followed;

/// A change waits so long for searches, and as long again as a copy of the index would take, before it makes one.
const COPY_DELAY_MIN: Duration = Duration::from_millis(20);
const COPIED_BYTES_PER_MICROSECOND: usize = 500;
/// While long searches hold so many earlier copies, a change has to wait.
const FORMER_COPIES_MAX: usize = 2;

/// The copies of an index that were left to long searches, with their memory.
#[derive(Default)]
pub(super) struct FormerCopies(Vec<(Weak<RwLock<Index>>, Charge)>);

impl FormerCopies {
    /// Locks the index for a change. It waits for long searches only as long as a copy would take, and then changes such a copy.
    /// Otherwise all later searches would wait behind it, as they do if there is no room for a copy.
    pub(super) async fn lock_or_copy(
        &mut self,
        followed: &Followed,
        replica: &Replica,
    ) -> OwnedRwLockWriteGuard<Index> {
        let shared = Arc::clone(&followed.index.lock());
        let memory = followed.state.lock().memory;
        let patience = COPY_DELAY_MIN + Duration::from_micros((memory / COPIED_BYTES_PER_MICROSECOND) as u64);
        let mut charge = replica.working_memory.empty_reservation();
        loop {
            if let Ok(index) = timeout(patience, Arc::clone(&shared).write_owned()).await {
                return index;
            }
            self.forget_unused(followed);
            if self.0.len() < FORMER_COPIES_MAX && charge.try_grow(Need { bytes: memory, growth: 0 }, false) {
                break;
            }
        }
        followed.state.lock().former_memory += charge.bytes();
        self.0.push((Arc::downgrade(&shared), charge));
        let former = shared.read_owned().await;
        let copy = Arc::new(RwLock::new(off_thread(Lane::Indexes, move || Index::clone(&former)).await));
        let former = std::mem::replace(&mut *followed.index.lock(), Arc::clone(&copy));
        task::spawn_blocking(move || drop(former));
        copy.write_owned().await
    }

    pub(super) fn forget_unused(&mut self, followed: &Followed) {
        self.0.retain(|(index, _)| index.strong_count() > 0);
        followed.state.lock().former_memory = self.0.iter().map(|(_, charge)| charge.bytes()).sum();
    }
}
