//! The values that have expired or were evicted here, until their events are published.
//!
//! With several replicas such a removal is *doubtful*: this copy may have been behind. It becomes certain when an update
//! builds on it, or when enough replicas confirm it (`coordinator/cluster/publish/removals.rs`). To answer such questions, every
//! replica remembers its removals for some seconds.
//!
//! A removal is *open* until some node has published its event, or it is known to have none. Replies about its key wait
//! for that.

use std::collections::{BTreeSet, HashMap};
use std::hash::Hasher;

use bytes::Bytes;
use fnv::FnvHasher;
use ringkv_base::pubsub::KeyEvent;
use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;

use super::Observers;

/// Removals that are remembered in one period. One more begins the next period early.
const PERIOD_REMOVALS_MAX: usize = 1 << 19;

/// The key, the version that it has lost, and how. It is smaller than the record that it replaces.
type Removal = (Bytes, Version, KeyEvent);

#[derive(Default)]
pub(super) struct Removals {
    certain: Vec<Removal>,
    doubtful: Vec<Removal>,
    /// The removals of this period and of the one before, by [`id_of`].
    recent: [HashMap<u64, RecentRemoval>; 2],
    /// The open removals, each as the [`hash_of`] its key and the version that it has lost.
    open: BTreeSet<(u64, Version)>,
    /// The keys with open removals for which a reply has waited since [`Observers::take_awaited`].
    awaited: BTreeSet<Bytes>,
}

/// What is remembered of a removal.
#[derive(Clone, Copy, Default)]
pub struct RecentRemoval {
    /// When the value expired; `None` if it was evicted.
    expired_at: Option<UnixMs>,
    /// Whether it was a hash whose last field has expired.
    is_emptied: bool,
    /// Whether this node has published its event, or was told that another one has.
    pub is_published: bool,
}

impl RecentRemoval {
    /// Whether a write with this version was made before the value expired.
    #[must_use]
    pub fn is_preceded_by(self, write: Version) -> bool {
        self.expired_at.is_some_and(|at| write.hlc().wall() < at)
    }

    /// Whether the value expired before `time`.
    #[must_use]
    pub fn has_expired_before(self, time: UnixMs) -> bool {
        self.expired_at.is_some_and(|at| at < time)
    }
}

impl Removals {
    fn find(&mut self, id: u64) -> Option<&mut RecentRemoval> {
        self.recent.iter_mut().find_map(|period| period.get_mut(&id))
    }

    fn remember(&mut self, id: u64, removal: RecentRemoval) {
        if self.recent[0].len() >= PERIOD_REMOVALS_MAX {
            self.begin_period();
        }
        self.recent[0].insert(id, removal);
    }

    fn begin_period(&mut self) {
        self.recent[1] = std::mem::take(&mut self.recent[0]);
    }
}

impl Observers {
    /// Notes the removal of a key that has no other replica.
    pub(super) fn add_certain(&self, key: &[u8], event: KeyEvent) {
        let mut removals = self.removals.lock();
        removals.open.insert((hash_of(key), Version::default()));
        removals.certain.push((Bytes::copy_from_slice(key), Version::default(), event));
        self.has_removed.notify_one();
    }

    /// Notes the removal of one copy of a value, which has expired at the given time, or else was evicted.
    pub(super) fn add_doubtful(&self, key: &[u8], version: Version, (event, expired_at): (KeyEvent, Option<UnixMs>)) {
        let (mut removals, is_emptied) = (self.removals.lock(), event == KeyEvent::FIELDS_EXPIRED);
        let id = id_of(key, version);
        if removals.find(id).is_some_and(|removal| removal.is_published) {
            return;
        }
        removals.remember(id, RecentRemoval { expired_at, is_emptied, is_published: false });
        removals.open.insert((hash_of(key), version));
        removals.doubtful.push((Bytes::copy_from_slice(key), version, event));
        self.has_doubtful.notify_one();
    }

    /// Notes that the update under `ballot` has found `base` to be the key's newest version. If that had expired, the
    /// event is certain, and can leave before those of the update.
    #[inline]
    pub(crate) fn note_base(&self, key: &[u8], base: Version, ballot: Version) {
        if self.keeps_removals() {
            self.confirm_expiry(key, base, ballot);
        }
    }

    #[cold]
    fn confirm_expiry(&self, key: &[u8], version: Version, ballot: Version) {
        let mut removals = self.removals.lock();
        let is_confirmed = |removal: &RecentRemoval| removal.expired_at.is_some() && !removal.is_preceded_by(ballot);
        if let Some(removal) = removals.find(id_of(key, version)).filter(|it| !it.is_published && is_confirmed(it)) {
            let event = if removal.is_emptied { KeyEvent::FIELDS_EXPIRED } else { KeyEvent::EXPIRED };
            removals.certain.push((Bytes::copy_from_slice(key), version, event));
            self.has_removed.notify_one();
        }
    }

    /// Takes the removals that are certain.
    pub fn take_removed(&self) -> Vec<Removal> {
        std::mem::take(&mut self.removals.lock().certain)
    }

    /// Takes the removals that other replicas have to confirm.
    pub fn take_doubtful(&self) -> Vec<Removal> {
        std::mem::take(&mut self.removals.lock().doubtful)
    }

    /// What is remembered of the removal of a version.
    pub fn recent_removal(&self, key: &[u8], version: Version) -> Option<RecentRemoval> {
        self.removals.lock().find(id_of(key, version)).copied()
    }

    /// Notes that the event of a removal is published, even if this copy still has the value. False if that was known.
    pub fn mark_published(&self, key: &[u8], version: Version) -> bool {
        if version == Version::default() {
            return true;
        }
        let mut removals = self.removals.lock();
        let id = id_of(key, version);
        if let Some(removal) = removals.find(id) {
            return !std::mem::replace(&mut removal.is_published, true);
        }
        removals.remember(id, RecentRemoval { is_published: true, ..RecentRemoval::default() });
        true
    }

    /// Whether the removal of this version is open.
    pub fn is_removal_open(&self, key: &[u8], version: Version) -> bool {
        self.removals.lock().open.contains(&(hash_of(key), version))
    }

    /// Notes that the event of a removal has left, or that this node will not see to one.
    pub fn close_removal(&self, key: &[u8], version: Version) {
        self.removals.lock().open.remove(&(hash_of(key), version));
    }

    /// Whether the key has an open removal. If so, it counts as awaited.
    pub fn await_removal(&self, key: &[u8]) -> bool {
        let mut removals = self.removals.lock();
        let hash = hash_of(key);
        let is_open = removals.open.range((hash, Version::default())..).next().is_some_and(|open| open.0 == hash);
        if is_open {
            removals.awaited.insert(Bytes::copy_from_slice(key));
            self.has_doubtful.notify_one();
        }
        is_open
    }

    /// Takes the keys whose removals hold up replies.
    pub fn take_awaited(&self) -> BTreeSet<Bytes> {
        std::mem::take(&mut self.removals.lock().awaited)
    }

    /// Forgets the removals from before the last call.
    pub fn forget_old_removals(&self) {
        self.removals.lock().begin_period();
    }
}

fn id_of(key: &[u8], version: Version) -> u64 {
    let mut hasher = FnvHasher::with_key(version.hash64());
    hasher.write(key);
    hasher.finish()
}

fn hash_of(key: &[u8]) -> u64 {
    id_of(key, Version::default())
}
