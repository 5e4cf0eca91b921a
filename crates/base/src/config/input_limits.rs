//! How many bytes of requests a node keeps for its clients before it has served them.

use std::fmt;
use std::str::FromStr;

use super::parse_bytes;

/// The smallest `client_query_buffer_limit`, as in Redis. It is also the limit of a client that has not authenticated.
pub const QUERY_BUFFER_BYTES_MIN: u64 = 1 << 20;

/// Parses `client_query_buffer_limit`. The errors are those of CONFIG SET in Redis.
pub(super) fn parse_query_buffer_limit(text: &str) -> Result<u64, String> {
    let bytes = parse_bytes(text).ok_or("argument must be a memory value")?;
    match (QUERY_BUFFER_BYTES_MIN..=i64::MAX.cast_unsigned()).contains(&bytes) {
        true => Ok(bytes),
        false => Err(format!("argument must be between {QUERY_BUFFER_BYTES_MIN} and {} inclusive", i64::MAX)),
    }
}

/// The setting `maxmemory_clients`. Zero is no limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MaxmemoryClients {
    /// So many bytes.
    Bytes(u64),
    /// This share of `maxmemory`.
    Percent(u8),
}

impl MaxmemoryClients {
    /// The limit of a node with this `maxmemory`, if there is one.
    #[must_use]
    pub fn bytes(self, maxmemory: u64) -> Option<u64> {
        let bytes = match self {
            Self::Bytes(bytes) => bytes,
            Self::Percent(percent) => maxmemory / 100 * u64::from(percent),
        };
        (bytes > 0).then_some(bytes)
    }
}

impl FromStr for MaxmemoryClients {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.strip_suffix('%').map(str::parse) {
            Some(Ok(percent @ ..=100)) => Ok(Self::Percent(percent)),
            Some(Ok(_)) => Err("percentage argument must be less or equal to 100".to_owned()),
            _ => parse_bytes(text)
                .map(Self::Bytes)
                .ok_or_else(|| "argument must be a memory or percent value".to_owned()),
        }
    }
}

impl fmt::Display for MaxmemoryClients {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bytes(bytes) => write!(formatter, "{bytes}"),
            Self::Percent(percent) => write!(formatter, "{percent}%"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentage_is_a_limit_only_beside_maxmemory() {
        let limit = |text: &str, maxmemory| text.parse::<MaxmemoryClients>().unwrap().bytes(maxmemory);
        assert_eq!(
            [limit("5%", 2000), limit("5%", 0), limit("1kb", 0), limit("0", 2000)],
            [Some(100), None, Some(1024), None]
        );
    }
}
