//! The sizes at which values change their representation, with the defaults of Redis' settings.
//!
//! They belong to the process. Nodes need not agree on them: a replica takes a value as its proposer has made it.

use std::sync::atomic::{AtomicI64, Ordering};

/// The largest collection, which leaves room for its encoding within the longest value between nodes.
pub const COLLECTION_BYTES_MAX: usize = 500_000_000;

/// One setting.
#[derive(Debug)]
pub struct Limit {
    /// Its value until one is set.
    pub(crate) default: i64,
    value: AtomicI64,
}

impl Limit {
    const fn new(default: i64) -> Self {
        Self { default, value: AtomicI64::new(default) }
    }

    /// The value that was set.
    pub fn value(&self) -> i64 {
        self.value.load(Ordering::Relaxed)
    }

    /// Sets the value for all later writes.
    pub fn set(&self, value: i64) {
        self.value.store(value, Ordering::Relaxed);
    }

    /// The value as a size; `usize::MAX` if it is negative.
    pub fn get(&self) -> usize {
        usize::try_from(self.value()).unwrap_or(usize::MAX)
    }
}

/// `hash-max-listpack-entries`: the most fields of a compact hash.
pub static HASH_ENTRIES: Limit = Limit::new(512);
/// `hash-max-listpack-value`: the longest field or value of a compact hash, in bytes.
pub static HASH_STRING: Limit = Limit::new(64);
/// `set-max-intset-entries`: the most members of a set that is stored as integers.
pub static SET_INTEGERS: Limit = Limit::new(512);
/// `set-max-listpack-entries`: the most members of a compact set.
pub static SET_ENTRIES: Limit = Limit::new(128);
/// `set-max-listpack-value`: the longest member of a compact set, in bytes.
pub static SET_STRING: Limit = Limit::new(64);
/// `zset-max-listpack-entries`: the most members of a compact sorted set.
pub static SORTED_SET_ENTRIES: Limit = Limit::new(128);
/// `zset-max-listpack-value`: the longest member of a compact sorted set, in bytes.
pub static SORTED_SET_STRING: Limit = Limit::new(64);
/// `stream-node-max-entries`: the most entries in one block of a stream; 0 means the built-in maximum.
pub static STREAM_BLOCK_ENTRIES: Limit = Limit::new(100);
/// `stream-node-max-bytes`: the size at which a block of a stream is full; 0 means the built-in maximum.
pub static STREAM_BLOCK_BYTES: Limit = Limit::new(4096);
/// `hll-sparse-max-bytes`: the size above which a sparse `HyperLogLog` becomes dense.
pub static SPARSE_HYPERLOGLOG_BYTES: Limit = Limit::new(3000);

/// The size below which a command of so many bytes cannot make a collection too large. Only then may it change the
/// collection in place, since that cannot be taken back.
#[must_use]
pub fn in_place_bytes_max(command_bytes: usize) -> usize {
    (COLLECTION_BYTES_MAX / 2).saturating_sub(2 * command_bytes)
}
