//! The sizes at which values change their representation, under the names and with the defaults of Redis' settings.
//!
//! They belong to the process. Nodes need not agree on them: a replica takes a value as its proposer has made it.

use std::sync::atomic::{AtomicI64, Ordering};

/// The largest collection, which leaves room for its encoding within the longest value between nodes.
pub const COLLECTION_BYTES_MAX: usize = 500_000_000;

/// One setting.
#[derive(Debug)]
pub struct Limit {
    /// Its name, and the one that it had before Redis 7.0.
    pub names: &'static [&'static str],
    /// Its lowest legal value.
    pub min: i64,
    value: AtomicI64,
}

impl Limit {
    const fn new(names: &'static [&'static str], default: i64) -> Self {
        Self { names, min: 0, value: AtomicI64::new(default) }
    }

    /// The value that was set.
    pub fn value(&self) -> i64 {
        self.value.load(Ordering::Relaxed)
    }

    /// Sets the value for all later writes.
    pub fn set(&self, value: i64) {
        self.value.store(value, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> usize {
        usize::try_from(self.value()).unwrap_or(usize::MAX)
    }
}

pub(super) static HASH_ENTRIES: Limit = Limit::new(&["hash-max-listpack-entries", "hash-max-ziplist-entries"], 512);
pub(super) static HASH_STRING: Limit = Limit::new(&["hash-max-listpack-value", "hash-max-ziplist-value"], 64);
pub(super) static SET_INTEGERS: Limit = Limit::new(&["set-max-intset-entries"], 512);
pub(super) static SORTED_SET_ENTRIES: Limit =
    Limit::new(&["zset-max-listpack-entries", "zset-max-ziplist-entries"], 128);
pub(super) static SORTED_SET_STRING: Limit = Limit::new(&["zset-max-listpack-value", "zset-max-ziplist-value"], 64);
pub(crate) static STREAM_BLOCK_ENTRIES: Limit = Limit::new(&["stream-node-max-entries"], 100);
pub(super) static STREAM_BLOCK_BYTES: Limit = Limit::new(&["stream-node-max-bytes"], 4096);
pub(crate) static SPARSE_HYPERLOGLOG_BYTES: Limit = Limit::new(&["hll-sparse-max-bytes"], 3000);
// These change nothing here.
static SET_ENTRIES: Limit = Limit::new(&["set-max-listpack-entries"], 128);
static SET_STRING: Limit = Limit::new(&["set-max-listpack-value"], 64);
static LIST_NODE: Limit =
    Limit { min: i32::MIN as i64, ..Limit::new(&["list-max-listpack-size", "list-max-ziplist-size"], -2) };
static LIST_COMPRESSION: Limit = Limit::new(&["list-compress-depth"], 0);

/// All settings, once for each of their names.
pub fn all() -> impl Iterator<Item = (&'static str, &'static Limit)> {
    let limits = [
        &HASH_ENTRIES,
        &HASH_STRING,
        &SET_INTEGERS,
        &SORTED_SET_ENTRIES,
        &SORTED_SET_STRING,
        &STREAM_BLOCK_ENTRIES,
        &STREAM_BLOCK_BYTES,
        &SPARSE_HYPERLOGLOG_BYTES,
        &SET_ENTRIES,
        &SET_STRING,
        &LIST_NODE,
        &LIST_COMPRESSION,
    ];
    limits.into_iter().flat_map(|limit| limit.names.iter().map(move |&name| (name, limit)))
}

/// The size below which a command of so many bytes cannot make a collection too large. Only then may it change the
/// collection in place, since that cannot be taken back.
#[must_use]
pub fn in_place_bytes_max(command_bytes: usize) -> usize {
    (COLLECTION_BYTES_MAX / 2).saturating_sub(2 * command_bytes)
}
