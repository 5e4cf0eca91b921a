//! What the fuzz targets check. Each module has a function `check`, which takes any bytes and panics at a fault.

// A release build of ringkv lacks the entry points.
#![cfg(any(fuzzing, debug_assertions))]
#![allow(clippy::unwrap_used, clippy::missing_panics_doc, reason = "a panic is how a target reports a fault")]

pub mod disk;
pub mod json;
mod lua_calls;
pub mod rdb;
pub mod redis_conf;
pub mod resp;
pub mod script;
pub mod search;
mod value;

/// The parts of `bytes` between the occurrences of `mark`.
fn split<'a>(bytes: &'a [u8], mark: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
    let mut rest = Some(bytes);
    std::iter::from_fn(move || {
        let bytes = rest?;
        let end = bytes.windows(mark.len()).position(|window| window == mark);
        rest = end.map(|end| &bytes[end + mark.len()..]);
        Some(&bytes[..end.unwrap_or(bytes.len())])
    })
}
