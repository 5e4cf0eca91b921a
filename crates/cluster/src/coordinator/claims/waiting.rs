//! The claims that this node knows, for the requests that have to wait for them.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use ringkv_base::ring::NodeNumber;
use ringkv_base::version::Version;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::table::ClaimTable;

/// The claims of all nodes, this one included.
#[derive(Default)]
pub struct Claims {
    /// So that nothing is locked while there is none.
    has_any: AtomicBool,
    table: Mutex<ClaimTable>,
    ended: Notify,
}

impl Claims {
    /// Whether a request for these keys has to wait. Only one that has waited or claimed before has an `age`.
    #[inline]
    pub(in crate::coordinator) fn hold_up<'k>(
        &self,
        mut keys: impl Iterator<Item = &'k [u8]>,
        age: Option<Version>,
    ) -> bool {
        self.has_any.load(Ordering::Relaxed) && self.find(&mut keys, age).is_some()
    }

    /// If such a request has to wait: a future that ends when that may have changed.
    pub(in crate::coordinator) fn next_change<'a>(
        &'a self,
        keys: &mut dyn Iterator<Item = &[u8]>,
        age: Version,
    ) -> Option<impl Future<Output = ()> + use<'a>> {
        let ended = self.ended.notified();
        let (_, expires_at) = self.find(keys, Some(age))?;
        Some(async move { _ = timeout_at(expires_at, ended).await })
    }

    /// Ends the claims of a node whose connection has ended, so that nobody waits for one that has died.
    pub fn end_all_of(&self, node: NodeNumber) {
        self.end(|table| table.end_all_of(node));
    }

    pub(super) fn end(&self, end: impl FnOnce(&mut ClaimTable)) {
        self.change(end);
        self.ended.notify_waiters();
    }

    pub(super) fn change<T>(&self, change: impl FnOnce(&mut ClaimTable) -> T) -> T {
        let mut table = self.table.lock();
        table.expire(Instant::now());
        let result = change(&mut table);
        self.has_any.store(!table.is_empty(), Ordering::Relaxed);
        result
    }

    /// The age and the expiry of the oldest claim for which such a request has to wait.
    #[cold]
    pub(in crate::coordinator) fn find(
        &self,
        keys: &mut dyn Iterator<Item = &[u8]>,
        age: Option<Version>,
    ) -> Option<(Version, Instant)> {
        self.has_any.load(Ordering::Relaxed).then(|| self.change(|table| table.older_than(age)).find(keys))?
    }
}
