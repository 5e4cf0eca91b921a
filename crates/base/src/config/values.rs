//! Parsers of values that are written the same in cluster.toml and on the command line. Errors say what to write.

use super::NAME_BYTES_MAX;
use super::{address, parse_bytes};

/// Parses an amount of memory, such as `4gb`.
///
/// # Errors
/// If it is no number with one of the units of Redis.
pub fn parse_memory(text: &str) -> Result<u64, String> {
    parse_bytes(text)
        .ok_or_else(|| "write a whole number of bytes, k, kb, m, mb, g or gb instead, such as \"4gb\"".to_owned())
}

/// Parses `move_rate`, in bytes per second.
///
/// # Errors
/// If it is no amount of memory, or too small.
pub fn parse_move_rate(text: &str) -> Result<u64, String> {
    let advice = "write the bytes per second instead, at least 1kb, such as \"32mb\"";
    parse_bytes(text).filter(|&rate| rate >= 1 << 10).ok_or_else(|| advice.to_owned())
}

/// Parses the address of the HTTP port, in which port 0 stands for a free one.
///
/// # Errors
/// If it is not `host:port`.
pub fn parse_http_address(text: &str) -> Result<String, String> {
    let checked = text.strip_suffix(":0").map_or_else(|| text.to_owned(), |host| format!("{host}:1"));
    match address::invalid_reason(&checked) {
        None => Ok(text.to_owned()),
        Some(why) => Err(format!("it {why}; write `host:port` instead, such as \"127.0.0.1:8001\"")),
    }
}

/// Checks the name of a node that joins, or of a zone.
///
/// # Errors
/// What to write instead.
pub fn check_name(name: &str) -> Result<(), String> {
    let separates = |c: char| c.is_whitespace() || c.is_control() || c == ',';
    match name.contains(separates) || !(1..=NAME_BYTES_MAX).contains(&name.len()) {
        true => Err(format!("a name has 1 to {NAME_BYTES_MAX} bytes without spaces, commas and control characters")),
        false => Ok(()),
    }
}

/// Checks an address at which other nodes are to reach one.
///
/// # Errors
/// Why they cannot.
pub fn check_announced(text: &str) -> Result<(), String> {
    let reason = address::invalid_reason(text).or_else(|| address::is_wildcard(text).then_some("is a wildcard"));
    reason.map_or(Ok(()), |reason| {
        Err(format!("the address {text} {reason}; write the host and port that others connect to"))
    })
}

/// Parses the permissions of a file.
///
/// # Errors
/// What to write instead.
pub fn parse_permissions(text: &str) -> Result<u32, &'static str> {
    u32::from_str_radix(text, 8)
        .ok()
        .filter(|&mode| mode <= 0o777)
        .ok_or("write an octal number up to 777, such as 770")
}
