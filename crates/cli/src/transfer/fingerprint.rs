//! Tells whether two states of a key are the same, without keeping their values.

use std::hash::{BuildHasher, Hash as _, Hasher, RandomState};
use std::num::NonZeroU64;

use ringkv_base::rdb::{self, Entry};
use ringkv_base::time::UnixMs;
use ringkv_base::value::stream::StreamId;
use ringkv_base::value::{Hash, Set, Stream, ValueRef};

/// Stands for a value with its expiry, or is `None` for a key that does not exist.
pub(super) type Fingerprint = Option<NonZeroU64>;

/// Makes fingerprints that can be compared with each other. Its secret is random, so no client can choose values that collide.
#[derive(Default)]
pub(super) struct Fingerprints(RandomState);

impl Fingerprints {
    /// That of an entry, without what has expired at `now`.
    pub(super) fn of(&self, entry: &Entry, now: UnixMs) -> Fingerprint {
        let value = entry.content.value.clone().filter(|_| entry.expires_at.is_none_or(|time| time > now))?;
        let content = self.of_value(value.without_expired_fields(now)?.as_ref());
        Some(NonZeroU64::MIN | self.0.hash_one((content, entry.expires_at)))
    }

    /// That of a large value, from those of its earlier parts and of the next one.
    pub(super) fn join(&self, earlier: Fingerprint, next: Fingerprint) -> Fingerprint {
        earlier.map_or(next, |earlier| Some(NonZeroU64::MIN | self.0.hash_one((earlier, next))))
    }

    /// A number that stands for some parts of a value.
    pub(super) fn of_parts(&self, parts: impl std::hash::Hash) -> u64 {
        self.0.hash_one(parts)
    }

    /// A number that stands for a key.
    pub(super) fn of_name(&self, database: u64, name: &[u8]) -> u64 {
        self.0.hash_one((database, name))
    }

    /// A number that stands for a value at any server. A stream's times of delivery and its idle consumers do not count, since
    /// Redis does not pass all of them on to a replica.
    pub(super) fn of_replicated(&self, value: ValueRef<'_>) -> u64 {
        let Ok(stream) = Stream::open(Some(value)) else { return self.of_value(value) };
        let mut hasher = self.0.build_hasher();
        let parts = |id: StreamId| (id.ms, id.sequence);
        (stream.len(), parts(stream.last_id())).hash(&mut hasher);
        for entry in stream.at(0..stream.len()) {
            (parts(entry.id), entry.fields().collect::<Vec<_>>()).hash(&mut hasher);
        }
        for (name, group, progress) in stream.groups() {
            (name, parts(progress.last_delivered)).hash(&mut hasher);
            for pending in stream.pending(group, StreamId::ALL) {
                (parts(pending.id), stream.consumer_name(pending.consumer)).hash(&mut hasher);
            }
        }
        hasher.finish()
    }

    /// The order of the elements of a hash or a set depends on how it is stored, so it does not count.
    fn of_value(&self, value: ValueRef<'_>) -> u64 {
        if let Some(string) = value.as_string() {
            self.0.hash_one(("string", string.to_bytes()))
        } else if let Ok(hash) = Hash::open(Some(value)) {
            let fields = hash.iter().map(|(field, value)| self.0.hash_one(("hash", field, value, hash.expiry(field))));
            fields.fold(0, u64::wrapping_add)
        } else if let Ok(set) = Set::open(Some(value)) {
            set.iter().map(|member| self.0.hash_one(("set", member))).fold(0, u64::wrapping_add)
        } else {
            self.0.hash_one(rdb::dump(value))
        }
    }
}
