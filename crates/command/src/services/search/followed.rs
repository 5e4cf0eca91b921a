//! An index of this node, as its follower and its searches share it.

use std::sync::Arc;

use parking_lot::Mutex;
use ringkv_base::time::UnixMs;
use ringkv_search::{Definition, Index};
use tokio::sync::{Notify, OwnedRwLockReadGuard, RwLock, oneshot};
use tokio::time::Instant;

use super::definitions::Defined;
use super::messages::Failure;

/// A search that waits for a refresh.
pub(super) type Waiter = oneshot::Sender<Result<Refreshed, Failure>>;

pub(super) struct Followed {
    pub(super) definition: Arc<Definition>,
    /// When the definition was made.
    pub(super) defined_at: UnixMs,
    /// When this node last searched the index or changed a document in it.
    pub(super) used_at: Mutex<Instant>,
    /// Only the follower writes. The inner lock is asynchronous, since a long search or a large batch holds it on another thread.
    /// The follower may leave it to long searches, and put a copy in its place.
    pub(super) index: Mutex<Arc<RwLock<Index>>>,
    /// The searches that wait for the next refresh to begin; `None` once the index has no follower.
    waiters: Mutex<Option<Vec<Waiter>>>,
    pub(super) has_waiters: Notify,
    pub(super) state: Mutex<State>,
    /// The index from before FT.ALTER, which serves the searches of its fields until this one is built.
    pub(super) former: Mutex<Option<Arc<Self>>>,
}

/// What the follower reports.
#[derive(Clone, Copy, Default)]
pub(super) struct State {
    /// Whether a refresh has been complete, and otherwise how much of this node's keys it has gone through.
    pub(super) is_built: bool,
    pub(super) percent: u8,
    /// Whether the last refresh has failed.
    pub(super) has_failed: bool,
    /// Whether it was dropped for lack of memory, and has not been built since.
    pub(super) is_out_of_memory: bool,
    pub(super) open_keys: usize,
    pub(super) memory: usize,
    /// That of the copies which were left to long searches.
    pub(super) former_memory: usize,
}

/// The end of a complete refresh.
#[derive(Clone)]
pub(super) struct Refreshed {
    /// The index as the refresh has left it, with only whole transactions. It stays so until all its searches have
    /// dropped this.
    pub(super) index: Arc<OwnedRwLockReadGuard<Index>>,
    /// The epoch whose shards the index has.
    pub(super) epoch: u64,
    /// Whether a source has had other definitions than this node.
    pub(super) has_other_definitions: bool,
}

impl Followed {
    pub(super) fn new(Defined { definition, version, .. }: Defined) -> Self {
        Self {
            index: Arc::new(RwLock::new(Index::new(Arc::clone(&definition)))).into(),
            definition,
            defined_at: version.hlc().wall(),
            used_at: Mutex::new(Instant::now()),
            waiters: Mutex::new(Some(Vec::new())),
            has_waiters: Notify::new(),
            state: Mutex::default(),
            former: Mutex::default(),
        }
    }

    /// Keeps a temporary index for its time from now on.
    pub(super) fn note_use(&self) {
        if self.definition.idle_max.is_some() {
            *self.used_at.lock() = Instant::now();
        }
    }

    /// The index as it is now, which may be with a part of a transaction. A search needs [`Self::refresh`].
    pub(super) async fn read(&self) -> OwnedRwLockReadGuard<Index> {
        let index = Arc::clone(&self.index.lock());
        index.read_owned().await
    }

    /// Waits for a refresh that begins after this call. All searches that wait share it.
    pub(super) async fn refresh(&self) -> Result<Refreshed, Failure> {
        let (waiter, refreshed) = oneshot::channel();
        self.waiters.lock().as_mut().ok_or(Failure::Outdated)?.push(waiter);
        self.has_waiters.notify_one();
        refreshed.await.unwrap_or(Err(Failure::Outdated))
    }

    /// Returns once a search waits for a refresh.
    pub(super) async fn until_awaited(&self) {
        while self.waiters.lock().as_ref().is_none_or(Vec::is_empty) {
            self.has_waiters.notified().await;
        }
    }

    pub(super) fn take_waiters(&self) -> Vec<Waiter> {
        self.waiters.lock().as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Ends the waits for a refresh, now and from now on.
    pub(super) fn close(&self) {
        *self.waiters.lock() = None;
    }

    /// The index that can serve while one with this definition is built: this one, or the one that serves in its place.
    pub(super) fn former_for(self: &Arc<Self>, definition: &Definition) -> Option<Arc<Self>> {
        /// A smaller index is built before anybody notices.
        const BYTES_MIN: usize = 1 << 20;
        let built = if self.percent().is_none() { Some(Arc::clone(self)) } else { self.former.lock().clone() };
        built.filter(|built| definition.extends(&built.definition) && built.state.lock().memory >= BYTES_MIN)
    }

    /// How far it is built, unless it is.
    pub(super) fn percent(&self) -> Option<u8> {
        let state = *self.state.lock();
        (!state.is_built).then_some(state.percent)
    }
}
