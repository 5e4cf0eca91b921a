//! The limits and defaults of a configuration that other code needs as well as the rows of the settings.

use std::ops::RangeInclusive;

/// The most nodes of a cluster.
pub const NODES_MAX: usize = 1024;
/// The most bytes of a node's id or a cluster's name, which are sent in messages.
pub const NAME_BYTES_MAX: usize = 64;
/// The most bytes of a cluster's secret or a password.
pub const SECRET_BYTES_MAX: usize = 1024;
/// The most connections to the HTTP port.
pub const HTTP_CONNECTIONS_MAX: usize = 256;
/// The most HTTP requests that run commands at a time.
pub const HTTP_SESSIONS_MAX: usize = 64;

/// `virtual_nodes`: 4096 for each of [`NODES_MAX`] nodes still make a ring in seconds.
pub const VIRTUAL_NODES: NumericSetting = NumericSetting::new("virtual_nodes", 1, 4096);
/// `request_timeout_ms`: below 10 ms an ordinary pause of a machine looks like a dead node.
pub const REQUEST_TIMEOUT_MS: NumericSetting = NumericSetting::new("request_timeout_ms", 10, 600_000);
/// `max_clock_drift_ms`: up to a day.
pub const MAX_CLOCK_DRIFT_MS: NumericSetting = NumericSetting::new("max_clock_drift_ms", 1, 86_400_000);
/// `sync_timeout_ms`: up to a day; 0 warns once.
pub const SYNC_TIMEOUT_MS: NumericSetting = NumericSetting::new("sync_timeout_ms", 0, 86_400_000);
/// `hint_ttl_ms`: from longer than any request takes up to a day.
pub const HINT_TTL_MS: NumericSetting = NumericSetting::new("hint_ttl_ms", 1000, 86_400_000);
/// `transaction_keys_max` of `[server]`: as many as a replica keeps promises for; 0 stands for as many as can be carried out.
pub const TRANSACTION_KEYS_MAX: NumericSetting = NumericSetting::new("transaction_keys_max", 0, 1_000_000);
/// `transaction_bytes_max` of `[server]`: a commit record is no longer than any other string.
pub(super) const TRANSACTION_BYTES_MAX: NumericSetting =
    NumericSetting::new("transaction_bytes_max", 1 << 20, 512 << 20);
/// Its default.
pub const TRANSACTION_BYTES_DEFAULT: usize = 512 << 20;
/// `script_time_limit_ms` of `[server]`: up to an hour, which 0 stands for, too. The default is Redis' `busy-reply-threshold`.
pub const SCRIPT_TIME_LIMIT_MS: NumericSetting = NumericSetting::new("script_time_limit_ms", 0, 3_600_000);
/// Its default.
pub const SCRIPT_TIME_LIMIT_MS_DEFAULT: u64 = 5000;
/// The default of `script_memory_bytes_max`.
pub const SCRIPT_MEMORY_BYTES_DEFAULT: usize = 256 << 20;
/// The default of `value_cache_bytes_max`: room for two of the largest collections.
pub const VALUE_CACHE_BYTES_DEFAULT: usize = 1 << 30;
/// `tls_port` of `[server]` and `[[nodes]]`; 0 is none.
pub(super) const TLS_PORT: NumericSetting = NumericSetting::new("tls_port", 0, 65_535);
/// `sentinel_port` of `[server]` and `[[nodes]]`; 0 is none.
pub(super) const SENTINEL_PORT: NumericSetting = NumericSetting::new("sentinel_port", 0, 65_535);
/// How many connections the Sentinel port takes at a time, as a Redis Sentinel does by default.
pub const SENTINEL_CONNECTIONS_MAX: usize = 10_000;

/// A number that the operator may set.
#[derive(Clone, Debug)]
pub struct NumericSetting {
    /// Its key in the file.
    pub key: &'static str,
    /// The smallest legal value.
    pub min: u64,
    /// The largest legal value.
    pub max: u64,
    /// What the largest value stands for, where it depends on the configuration.
    max_meaning: Option<&'static str>,
}

impl NumericSetting {
    const fn new(key: &'static str, min: u64, max: u64) -> Self {
        Self { key, min, max, max_meaning: None }
    }

    /// A number of nodes: from 1 to `max`, which is `max_meaning`.
    pub(super) fn node_count(key: &'static str, max: u16, max_meaning: &'static str) -> Self {
        Self { key, min: 1, max: max.into(), max_meaning: Some(max_meaning) }
    }

    /// All legal values.
    #[must_use]
    pub fn range(&self) -> RangeInclusive<u64> {
        self.min..=self.max
    }

    /// Parses a value of it.
    ///
    /// # Errors
    /// What to write instead.
    pub fn parse(&self, text: &str) -> Result<u64, String> {
        text.parse().ok().filter(|value| self.range().contains(value)).ok_or_else(|| self.advice())
    }

    /// What to write for it.
    pub(super) fn advice(&self) -> String {
        let Self { min, max, .. } = self;
        let range = if min == max { format!("{min}") } else { format!("a whole number from {min} to {max}") };
        match self.max_meaning {
            Some(meaning) => format!("write {range} ({max} is {meaning}) instead"),
            None => format!("write {range} instead"),
        }
    }
}
