//! The values that have expired or were evicted here, until their events are published.
//!
//! With several replicas such a removal is *doubtful*: this copy may have been behind. It becomes certain when an update
//! builds on it, or when enough replicas confirm it (`coordinator/cluster/publish/removals.rs`). To answer such questions, every
//! replica remembers its removals for some seconds.

use std::collections::HashMap;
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
}

/// What is remembered of a removal.
#[derive(Clone, Copy, Default)]
pub struct RecentRemoval {
    /// When the value expired; `None` if it was evicted.
    expired_at: Option<UnixMs>,
    /// Whether it was a hash whose last field has expired.
    is_emptied: bool,
    /// Whether this node has published its event.
    pub is_published: bool,
}

impl RecentRemoval {
    /// Whether a write with this version was made before the value expired.
    #[must_use]
    pub fn is_preceded_by(self, write: Version) -> bool {
        self.expired_at.is_some_and(|at| write.hlc().wall() < at)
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
        self.removals.lock().certain.push((Bytes::copy_from_slice(key), Version::default(), event));
        self.has_removed.notify_one();
    }

    /// Notes the removal of one copy of a value, which has expired at the given time, or else was evicted.
    pub(super) fn add_doubtful(&self, key: &[u8], version: Version, (event, expired_at): (KeyEvent, Option<UnixMs>)) {
        let (mut removals, is_emptied) = (self.removals.lock(), event == KeyEvent::FIELDS_EXPIRED);
        removals.remember(id_of(key, version), RecentRemoval { expired_at, is_emptied, is_published: false });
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

    /// Notes that the event of a removal is published now. False if it has been already.
    pub fn mark_published(&self, key: &[u8], version: Version) -> bool {
        if version == Version::default() {
            return true;
        }
        let mut removals = self.removals.lock();
        removals.find(id_of(key, version)).is_none_or(|removal| !std::mem::replace(&mut removal.is_published, true))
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
