//! The version of Redis that a node reports in INFO, HELLO, scripts and Sentinel.
//!
//! Some client libraries choose their commands by that number, or refuse a feature if it is too low. So the setting
//! `redis_version` lets an operator choose it. It changes no other reply.

use std::fmt;
use std::str::FromStr;
use std::sync::atomic::{AtomicU32, Ordering};

/// The [`RedisVersion::number`] in force. It belongs to the process, since the Lua engine knows no node.
static REPORTED: AtomicU32 = AtomicU32::new(RedisVersion::V8_8.number());

/// A release of Redis.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RedisVersion {
    major: u8,
    minor: u8,
    patch: u8,
}

impl RedisVersion {
    /// The default: the release whose replies ringkv gives.
    const V8_8: Self = Self { major: 8, minor: 8, patch: 0 };

    /// What `7.2` stands for: the number that Valkey reports.
    const V7_2: Self = Self { major: 7, minor: 2, patch: 4 };

    /// The version that this process reports.
    #[must_use]
    pub fn reported() -> Self {
        let [_, major, minor, patch] = REPORTED.load(Ordering::Relaxed).to_be_bytes();
        Self { major, minor, patch }
    }

    /// Makes this process report this version from now on.
    pub fn report(self) {
        REPORTED.store(self.number(), Ordering::Relaxed);
    }

    /// The version with all three parts, such as `7.4.0`.
    #[must_use]
    pub fn full_text(self) -> String {
        format!("{}.{}.{}", self.major, self.minor, self.patch)
    }

    /// The version with one byte for each part, as in `redis.REDIS_VERSION_NUM`.
    #[must_use]
    pub const fn number(self) -> u32 {
        u32::from_be_bytes([0, self.major, self.minor, self.patch])
    }

    /// The version that `MAJOR.MINOR` stands for.
    fn of_series(major: u8, minor: u8) -> Self {
        match (major, minor) {
            (7, 2) => Self::V7_2,
            _ => Self { major, minor, patch: 0 },
        }
    }
}

impl Default for RedisVersion {
    fn default() -> Self {
        Self::V8_8
    }
}

impl FromStr for RedisVersion {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parts: Result<Vec<u8>, _> = text.split('.').map(str::parse).collect();
        match parts.as_deref() {
            Ok(&[major, minor]) => Ok(Self::of_series(major, minor)),
            Ok(&[major, minor, patch]) => Ok(Self { major, minor, patch }),
            _ => Err("write a version such as 7.4 or 8.0.2, with parts from 0 to 255"),
        }
    }
}

/// The shortest text that reads back as this version. `ringkv set` sends it to all nodes, and those of 0.6.0 take only
/// `7.2` and `7.4`.
impl fmt::Display for RedisVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::of_series(self.major, self.minor) {
            write!(f, "{}.{}", self.major, self.minor)
        } else {
            f.write_str(&self.full_text())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_is_reported_in_full_and_stored_in_its_shortest_form() {
        for (text, reported, stored, number) in [
            ("7.2", "7.2.4", "7.2", 0x0007_0204),
            ("7.2.4", "7.2.4", "7.2", 0x0007_0204),
            ("7.2.0", "7.2.0", "7.2.0", 0x0007_0200),
            ("7.4", "7.4.0", "7.4", 0x0007_0400),
            ("7.4.0", "7.4.0", "7.4", 0x0007_0400),
            ("8.10.255", "8.10.255", "8.10.255", 0x0008_0aff),
        ] {
            let version: RedisVersion = text.parse().unwrap();
            assert_eq!(version.full_text(), reported);
            assert_eq!(version.to_string(), stored);
            assert_eq!(version.number(), number);
        }
    }

    #[test]
    fn other_texts_are_refused() {
        for text in ["", "8", "8.", ".8", "8.0.0.1", "8.256", "8.-1", "v8.0", "8.0-rc1", "8.0 "] {
            assert!(text.parse::<RedisVersion>().is_err(), "{text}");
        }
    }
}
