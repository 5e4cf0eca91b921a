//! Names and amounts as text that is safe in a terminal and in a log.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::hash::BuildHasher as _;

use foldhash::fast::FixedState;

use super::ratio;
use crate::database::{Database, name_of};

/// A longer name is cut.
const NAME_BYTES_MAX: usize = 96;
/// So much of a key is kept. That leaves room for its prefix, and shows whether its name is cut.
pub const KEPT_BYTES_MAX: usize = NAME_BYTES_MAX + 22;

/// As much of a key or a name as is needed to show it.
#[inline]
#[must_use]
pub fn kept(name: &[u8]) -> &[u8] {
    &name[..name.len().min(KEPT_BYTES_MAX)]
}

/// No longer than [`kept`], and shown alike. It ends with a hash if it is cut, so that keys with the same beginning still differ.
#[must_use]
pub fn shortened(key: &[u8]) -> Cow<'_, [u8]> {
    if key.len() <= KEPT_BYTES_MAX {
        return key.into();
    }
    let hash = FixedState::default().hash_one(key).to_le_bytes();
    [&key[..KEPT_BYTES_MAX - hash.len()], &hash].concat().into()
}

/// A name from a client. Characters that are not printable, and bytes that are no UTF-8, are escaped.
#[must_use]
pub fn name(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes[..bytes.len().min(NAME_BYTES_MAX)].utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '"' | '\'' => text.push(character),
                _ => text.extend(character.escape_debug()),
            }
        }
        let _ = write!(text, "{}", chunk.invalid().escape_ascii());
    }
    if bytes.len() > NAME_BYTES_MAX {
        text.push_str("...");
    }
    text
}

/// The name of a key, with its database unless that is the first.
#[must_use]
pub fn key(key: &[u8]) -> String {
    match Database::of(key) {
        Database::DEFAULT => name(name_of(key)),
        database => format!("{} (db {})", name(name_of(key)), database.number()),
    }
}

/// What a name has in common with others of its kind: its first two parts, up to the first digit or the first part that has one.
pub(super) fn prefix(name: &[u8]) -> &[u8] {
    let is_general = |part: &&[u8]| part.ends_with(b":") && !part.iter().any(u8::is_ascii_digit);
    let parts = kept(name).split_inclusive(|&byte| byte == b':').take(2).take_while(is_general);
    match parts.map(<[u8]>::len).sum() {
        0 => kept(name).split(u8::is_ascii_digit).next().unwrap_or_default(),
        len => &name[..len],
    }
}

/// Formats a time in `us`, `ms` or `s`, depending on its length.
#[must_use]
pub fn duration(micros: u64) -> String {
    with_unit(micros, &[(1, "us"), (1000, "ms"), (1_000_000, "s")])
}

/// Formats a size in `B`, `KiB`, `MiB` or `GiB`, depending on its magnitude.
#[must_use]
pub fn bytes(bytes: u64) -> String {
    with_unit(bytes, &[(1, "B"), (1 << 10, "KiB"), (1 << 20, "MiB"), (1 << 30, "GiB")])
}

/// A number with one decimal if it is small.
#[must_use]
pub fn number(value: f64) -> String {
    let text = format!("{value:.*}", usize::from(value < 10.0));
    text.trim_end_matches(".0").to_owned()
}

fn with_unit(amount: u64, units: &[(u64, &str)]) -> String {
    let (size, unit) = units.iter().rfind(|(size, _)| amount >= *size).unwrap_or(&units[0]);
    format!("{} {unit}", number(ratio(amount, *size)))
}
