//! The hash of Lua's strings, which `string_lookup.h` puts in place of Lua's own.
//!
//! Lua keeps each string once, so it looks up every new one in a table. Its own hash reads 32 bytes of a string at most, and
//! strings that agree in these take quadratic time. This one reads all bytes.

use xxhash_rust::xxh3::xxh3_64;

/// A string up to this length has the same hash as in Redis, so `pairs` visits such keys in the same order. That hash takes
/// one byte at a time, which is too slow for long strings.
const COMPATIBLE_BYTES_MAX: usize = 256;

#[expect(clippy::cast_possible_truncation, reason = "Lua keeps 32 bits of a hash")]
fn hash(string: &[u8]) -> u32 {
    if string.len() > COMPATIBLE_BYTES_MAX {
        return xxh3_64(string) as u32;
    }
    let mix = |hash: u32, &byte: &u8| hash ^ (hash << 5).wrapping_add(hash >> 2).wrapping_add(byte.into());
    string.iter().rfold(string.len() as u32, mix)
}

/// # Safety
/// `bytes` points to `length` readable bytes. It may be null if there are none.
#[unsafe(no_mangle)]
unsafe extern "C" fn ringkv_lua_string_hash(bytes: *const u8, length: usize) -> u32 {
    if length == 0 {
        return hash(&[]);
    }
    // SAFETY: The caller guarantees it.
    hash(unsafe { std::slice::from_raw_parts(bytes, length) })
}
