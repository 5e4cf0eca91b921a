//! The setting `redis_version`. Like the limits of the encodings, it belongs to the process, since plain functions make the replies.

use std::sync::atomic::{AtomicBool, Ordering};

static IS_7_4: AtomicBool = AtomicBool::new(false);

/// Sets the release for all later replies.
pub fn set_7_4(is_7_4: bool) {
    IS_7_4.store(is_7_4, Ordering::Relaxed);
}

/// Whether replies have the form of Redis 7.4, where that differs from 7.0.
#[inline]
#[must_use]
pub fn is_7_4() -> bool {
    IS_7_4.load(Ordering::Relaxed)
}

/// The version in INFO, HELLO and scripts. Some clients choose their commands by it.
#[must_use]
pub fn version_text() -> &'static str {
    if is_7_4() { "7.4.0" } else { "7.2.4" }
}

/// The same with one byte for each part.
#[must_use]
pub fn version_number() -> i64 {
    if is_7_4() { 0x0007_0400 } else { 0x0007_0204 }
}
