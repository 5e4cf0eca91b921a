//! A hash of what a key holds, which is the same at all nodes.

use std::num::NonZeroU64;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Tree, ValueRef};
use crate::time::UnixMs;

/// Larger values have no fingerprint, so that making one takes a few microseconds at most.
const BYTES_MAX: usize = 64 << 10;
const ENTRIES_MAX: usize = 512;

/// The fingerprint of a value with its expiry, or of an absent one; `None` if the value is too large.
pub fn fingerprint(value: Option<ValueRef<'_>>, expires_at: Option<UnixMs>) -> Option<NonZeroU64> {
    let Some(value) = value else { return Some(NonZeroU64::MIN) };
    let add = |hash, bytes: &[u8]| xxh3_64_with_seed(bytes, hash);
    let head = add(expires_at.map_or(0, |time| time.0), &[super::wire::tag_of(value.kind())]);
    NonZeroU64::new(match value {
        _ if value.byte_len() > BYTES_MAX => return None,
        ValueRef::Packed(packed) => return fingerprint(Some(packed.unpack().as_ref()), expires_at),
        ValueRef::String(bytes) | ValueRef::Flat(bytes) => add(head, bytes),
        ValueRef::Tree(value) if value.trees.iter().map(Tree::len).sum::<usize>() > ENTRIES_MAX => return None,
        ValueRef::Tree(value) => value
            .trees
            .iter()
            .fold(head, |hash, tree| tree.iter().fold(add(hash, &[]), |hash, (key, value)| add(add(hash, key), value))),
    })
}
