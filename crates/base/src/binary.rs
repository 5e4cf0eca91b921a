//! Versions and byte strings in the binary arguments of messages between nodes. Numbers are big-endian.
//!
//! ```text
//! version = clock:u64 writer:u64
//! bytes   = length:u32 byte...
//! ```

use bytes::Buf;

use crate::version::{Hlc, Version};

/// The length of a version. Encoded versions sort as the versions do.
pub(crate) const VERSION_BYTES: usize = 16;

/// Encodes a version so that the bytes sort as the versions do.
#[inline]
#[must_use]
pub fn version_bytes(version: Version) -> [u8; VERSION_BYTES] {
    (u128::from(version.hlc().0) << u64::BITS | u128::from(version.writer_id())).to_be_bytes()
}

/// Appends the 16 bytes of a version.
#[inline]
pub fn put_version(version: Version, out: &mut Vec<u8>) {
    out.extend_from_slice(&version_bytes(version));
}

/// Consumes a version; `None` if `input` is too short.
#[inline]
pub fn take_version(input: &mut &[u8]) -> Option<Version> {
    Some(Version::of_writer(Hlc(input.try_get_u64().ok()?), input.try_get_u64().ok()?))
}

/// Appends a count as a 32-bit number.
///
/// # Panics
/// If `count` exceeds `u32::MAX`.
#[inline]
pub fn put_count(count: usize, out: &mut Vec<u8>) {
    out.extend_from_slice(&u32::try_from(count).expect("no argument has 4 GiB").to_be_bytes());
}

/// Consumes a 32-bit count; `None` if `input` is too short.
#[inline]
pub fn take_count(input: &mut &[u8]) -> Option<usize> {
    Some(input.try_get_u32().ok()? as usize)
}

/// Appends a byte string, preceded by its 32-bit length.
#[inline]
pub fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_count(bytes.len(), out);
    out.extend_from_slice(bytes);
}

/// Consumes a length-prefixed byte string; `None` if `input` is too short.
#[inline]
pub fn take_bytes<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = take_count(input)?;
    input.split_off(..length)
}

/// Consumes one byte, which means true unless it is 0; `None` if `input` is empty.
#[inline]
pub fn take_flag(input: &mut &[u8]) -> Option<bool> {
    Some(*input.split_off_first()? != 0)
}

/// Reads items until nothing is left; `None` if one is malformed.
pub fn take_all<'a, T>(mut input: &'a [u8], take: impl Fn(&mut &'a [u8]) -> Option<T>) -> Option<Vec<T>> {
    let mut items = Vec::new();
    while !input.is_empty() {
        items.push(take(&mut input)?);
    }
    Some(items)
}
