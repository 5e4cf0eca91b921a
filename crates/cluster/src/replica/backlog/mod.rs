//! The *backlog*: what a replica knows of large values beside its records, so that one that is behind needs only what has changed.
//!
//! It has the recent deltas, also those that this replica has refused, and the *staged* values, which it has fetched or
//! computed and not stored. Both say only which value belongs to a version, which is true whether or not that version takes
//! effect. So no client sees them, they may be dropped at any time, and they reach the store by the rules of any other copy.

mod behind;
mod deltas;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::value::{DecodeError, Value, delta};
use ringkv_base::version::Version;
use ringkv_peer::VersionDelta;
use ringkv_store::{LocalKvStore, StoredRecord};
use tokio::time::Instant;

pub(crate) use behind::BehindReplicas;
use deltas::DeltaLog;

/// How many deltas are applied for a request that names a version. More are left to a repair.
const DERIVED_DELTAS_MAX: usize = 1024;
/// How many bytes that may cost a thread that serves clients.
const QUICK_BYTES_MAX: usize = 256 << 10;

/// The backlog of one node.
#[derive(Default)]
pub struct Backlog {
    deltas: Mutex<DeltaLog>,
    staged: Mutex<BTreeMap<Bytes, Staged>>,
    /// The keys on which this replica is so far behind that it takes no part in their updates.
    withdrawn: Mutex<BTreeSet<Bytes>>,
    has_withdrawn: AtomicBool,
}

/// A record that is too large to be written into a reply under the lock of its slot.
#[derive(Clone, Debug)]
pub struct LargeRecord {
    /// Its version.
    pub version: Version,
    /// When it expires.
    pub expires_at: Option<UnixMs>,
    /// Its value.
    pub value: Value,
}

struct Staged {
    latest: LargeRecord,
    /// What that was made from. The deltas go on from here if its write is reverted.
    base: Option<LargeRecord>,
    since: Instant,
}

/// A value, and the deltas that make a later version of it.
pub struct Derivation {
    start: LargeRecord,
    deltas: Vec<VersionDelta>,
}

/// Keeps this replica out of the updates of a key while it exists.
pub(crate) struct Withdrawal<'a> {
    backlog: &'a Backlog,
    key: &'a [u8],
}

impl Backlog {
    /// The memory of its deltas.
    pub fn bytes(&self) -> usize {
        self.deltas.lock().bytes()
    }

    /// Keeps a delta of a value that has so many bytes, if that is known.
    pub(crate) fn keep(&self, store: &LocalKvStore, key: &[u8], delta: VersionDelta, value_bytes: Option<usize>) {
        let base = store.record_at(Slot::of_key(key), key, delta.base).map(StoredRecord::into_unloaded);
        self.deltas.lock().insert(key, delta, value_bytes, base);
    }

    /// The deltas from one of the `known` versions toward `target`, up to the one with which they have `bytes_max`.
    pub(crate) fn deltas(
        &self,
        key: &[u8],
        known: &[Version],
        target: Version,
        bytes_max: usize,
    ) -> Option<Vec<VersionDelta>> {
        let mut bytes = 0;
        let fits = |delta: &&VersionDelta| {
            let has_room = bytes < bytes_max;
            bytes += size_of::<VersionDelta>() + delta.bytes.len();
            has_room
        };
        Some(self.deltas.lock().chain(key, known, target, usize::MAX)?.take_while(fits).cloned().collect())
    }

    /// The record for a peer to copy, whose later deltas are kept from now on. It is the base of the newest one if possible,
    /// since a copy is useless if its write is reverted.
    pub(crate) fn pin(&self, store: &LocalKvStore, key: &Bytes, now: UnixMs) -> Option<LargeRecord> {
        let newest = stored(store, key, now)?;
        let mut deltas = self.deltas.lock();
        let base =
            deltas.last_base(key).filter(|base| deltas.chain(key, &[base.version()], newest.version, 1).is_some());
        let record = base.as_ref().and_then(LargeRecord::of).unwrap_or(newest);
        deltas.pin(key, record.version);
        Some(record)
    }

    /// The versions of a key whose values this node has in the store or in the backlog.
    pub(crate) fn held(&self, store: &LocalKvStore, key: &[u8], now: UnixMs) -> Vec<LargeRecord> {
        let mut held = Vec::from_iter(stored(store, key, now));
        held.extend(self.deltas.lock().last_base(key).as_ref().and_then(LargeRecord::of));
        if let Some(Staged { latest, base, .. }) = self.staged.lock().get(key) {
            held.extend(base.iter().chain([latest]).cloned());
        }
        held
    }

    /// How this node can compute a version of a key by itself, if it can.
    #[cold]
    pub fn derivation(&self, store: &LocalKvStore, key: &[u8], version: Version, now: UnixMs) -> Option<Derivation> {
        if self.has_withdrawn_from(key) {
            return None;
        }
        let held = self.held(store, key, now);
        let known: Vec<Version> = held.iter().map(|record| record.version).collect();
        let deltas = self.deltas.lock().chain(key, &known, version, DERIVED_DELTAS_MAX)?.cloned().collect();
        Derivation::new(held, deltas, version)
    }

    /// Computes a version of a key, if this node can do so by itself and quickly.
    pub(crate) fn derive(
        &self,
        store: &LocalKvStore,
        key: &[u8],
        version: Version,
        now: UnixMs,
    ) -> Option<LargeRecord> {
        self.apply(key, self.derivation(store, key, version, now).filter(Derivation::is_quick)?)
    }

    /// Applies deltas, and stages the result. `None` if one of them does not fit.
    pub fn apply(&self, key: &[u8], Derivation { start, deltas }: Derivation) -> Option<LargeRecord> {
        let mut latest = start;
        let mut base = None;
        for delta in &deltas {
            let next = latest.after(delta).inspect_err(|error| tracing::warn!(%error, "a delta does not fit its base"));
            base = Some(std::mem::replace(&mut latest, next.ok()?));
        }
        if base.is_some() {
            self.stage(key, latest.clone(), base);
        }
        Some(latest)
    }

    /// Keeps a value that is not stored, and the one that it was made from.
    pub(crate) fn stage(&self, key: &[u8], latest: LargeRecord, base: Option<LargeRecord>) {
        self.staged.lock().insert(Bytes::copy_from_slice(key), Staged { latest, base, since: Instant::now() });
    }

    /// Has this replica promise nothing for a key, since it could not accept the write. One caller at a time does so for a key.
    pub(crate) fn withdraw_from<'a>(&'a self, key: &'a [u8]) -> Withdrawal<'a> {
        let mut withdrawn = self.withdrawn.lock();
        withdrawn.insert(Bytes::copy_from_slice(key));
        self.has_withdrawn.store(true, Ordering::Relaxed);
        Withdrawal { backlog: self, key }
    }

    #[inline]
    pub(crate) fn has_withdrawn_from(&self, key: &[u8]) -> bool {
        self.has_withdrawn.load(Ordering::Relaxed) && self.withdrawn.lock().contains(key)
    }

    /// Drops the deltas from before `oldest` and beyond `bytes_max`, except those of each pinned key above its version.
    pub(crate) fn sweep_deltas<'k>(
        &self,
        pins: impl Iterator<Item = (&'k Bytes, Version)>,
        bytes_max: usize,
        oldest: UnixMs,
    ) {
        self.deltas.lock().sweep(pins, bytes_max, oldest);
    }

    /// Drops the staged values that the store has reached, and those that are older than `lifetime`. The same
    /// goes for bases that take memory of their own.
    pub(crate) fn sweep_values(&self, store: &LocalKvStore, lifetime: Duration, now: UnixMs) {
        self.deltas.lock().sweep_bases(|key| store.peek(Slot::of_key(key), key, now));
        self.staged.lock().retain(|key, Staged { latest, since, .. }| {
            let slot = Slot::of_key(key);
            let is_reached = store.version_of(slot, key) > Some(latest.version)
                || store.record_at(slot, key, latest.version).is_some_and(|record| !record.is_tombstone());
            self.has_withdrawn_from(key) || !is_reached && since.elapsed() < lifetime
        });
    }
}

impl LargeRecord {
    /// `None` for a tombstone.
    fn of(record: &StoredRecord) -> Option<Self> {
        Some(Self { version: record.version(), expires_at: record.expires_at(), value: record.to_value()? })
    }

    fn after(&self, delta: &VersionDelta) -> Result<Self, DecodeError> {
        let value =
            if delta.bytes.is_empty() { self.value.clone() } else { delta::apply(self.value.as_ref(), &delta.bytes)? };
        Ok(Self { version: delta.version, expires_at: delta.expires_at, value })
    }
}

impl Derivation {
    /// A chain of deltas toward `target`, with the one of the `held` values at which it begins.
    pub(crate) fn new(held: Vec<LargeRecord>, deltas: Vec<VersionDelta>, target: Version) -> Option<Self> {
        let first = deltas.first().map_or(target, |delta| delta.base);
        let start = held.into_iter().find(|record| record.version == first || is_on(Mutation::BacklogSkipsGap))?;
        Some(Self { start, deltas })
    }

    /// A stored value, which needs no delta.
    #[must_use]
    pub fn of_record(record: &StoredRecord) -> Option<Self> {
        Some(Self { start: LargeRecord::of(record)?, deltas: Vec::new() })
    }

    /// About how many bytes of the value a delta copies.
    pub fn copied_bytes(&self, delta: &[u8]) -> usize {
        if delta.is_empty() { 0 } else { delta::copied_bytes(self.start.value.as_ref(), delta) }
    }

    /// Whether a thread that serves clients may apply it.
    pub fn is_quick(&self) -> bool {
        let bytes: usize = self.deltas.iter().map(|delta| delta.bytes.len() + self.copied_bytes(&delta.bytes)).sum();
        self.deltas.len() <= DERIVED_DELTAS_MAX && bytes <= QUICK_BYTES_MAX
    }
}

impl Drop for Withdrawal<'_> {
    fn drop(&mut self) {
        let mut withdrawn = self.backlog.withdrawn.lock();
        withdrawn.remove(self.key);
        self.backlog.has_withdrawn.store(!withdrawn.is_empty(), Ordering::Relaxed);
    }
}

fn stored(store: &LocalKvStore, key: &[u8], now: UnixMs) -> Option<LargeRecord> {
    LargeRecord::of(&store.peek(Slot::of_key(key), key, now)?)
}
