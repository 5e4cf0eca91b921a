//! Addresses: `host:port`, where a host is a name, an IPv4 address or an IPv6 address in brackets.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::characters::is_invisible;

/// The name that stands for both loopback addresses of a machine.
const LOCALHOST: &str = "localhost";

/// Why `address` is invalid; `None` if it is valid.
pub(super) fn invalid_reason(address: &str) -> Option<&'static str> {
    if address.contains("://") {
        return Some("is a URL");
    }
    if address.contains(is_invisible) {
        return Some("has a space or an invisible character in it");
    }
    let Some((host, port)) = address.rsplit_once(':') else { return Some("has no port") };
    match port.parse::<u16>() {
        _ if port.contains(['/', '@']) => Some("has something behind its port"),
        _ if !port.bytes().all(|byte| byte.is_ascii_digit()) => Some("has a port that is no number"),
        Ok(0) | Err(_) => Some("has a port outside of 1 to 65535"),
        Ok(_) => invalid_host_reason(host),
    }
}

/// Whether the host in `address` stands for all addresses of a machine: a node can be bound to it, not reached at it.
pub(super) fn is_wildcard(address: &str) -> bool {
    matches!(address.rsplit_once(':'), Some(("0.0.0.0" | "[::]", _)))
}

/// The canonical form of `address`, which must be valid, and after it the other addresses that it stands for:
/// `localhost` has two addresses, and a node binds both.
pub(super) fn canonical_forms(address: &str) -> Vec<String> {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    let port = port.trim_start_matches('0');
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    let ip = host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>().map(|ip| ip.to_canonical());
    let host = match ip {
        Ok(IpAddr::V6(ip)) => format!("[{ip}]"),
        Ok(IpAddr::V4(ip)) => ip.to_string(),
        Err(_) => host,
    };
    let more: &[&str] = if host == LOCALHOST { &["127.0.0.1", "[::1]"] } else { &[] };
    [host.as_str()].iter().chain(more).map(|host| format!("{host}:{port}")).collect()
}

/// Whether a node that binds `wildcard` receives what is sent to `address` on its own machine. Then `address` cannot
/// belong to another node: this one would connect to itself.
pub(super) fn covers(wildcard: &str, address: &str) -> bool {
    let own = canonical_forms(address);
    let Some((all, port)) = wildcard.rsplit_once(':') else { return false };
    let is_loopback = |host: &str| match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(IpAddr::V4(ip)) => ip.is_loopback(),
        Ok(IpAddr::V6(ip)) => ip.is_loopback() && all == "[::]",
        Err(_) => host == LOCALHOST,
    };
    is_wildcard(wildcard)
        && own[0].rsplit_once(':').is_some_and(|(host, at)| at == port.trim_start_matches('0') && is_loopback(host))
}

fn invalid_host_reason(host: &str) -> Option<&'static str> {
    if host.is_empty() {
        return Some("has no host");
    }
    match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(inner) if inner.parse::<Ipv6Addr>().is_ok() => None,
        Some(_) => Some("has no IPv6 address between its brackets"),
        None if host.parse::<Ipv6Addr>().is_ok() => Some("has an IPv6 address without brackets around it"),
        None if host.contains(':') => Some("has more than one port"),
        None if has_large_octet(host) && host.parse::<Ipv4Addr>().is_err() => {
            Some("has an IPv4 address with a part above 255")
        }
        None if host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte)) => None,
        None => Some("has a host with characters other than letters, digits, `.`, `-` and `_`"),
    }
}

/// Whether `host` is four numbers, one of them too large for a part of an address.
fn has_large_octet(host: &str) -> bool {
    let parts: Vec<Option<u32>> = host.split('.').map(|part| part.parse().ok()).collect();
    parts.len() == 4 && parts.iter().all(Option::is_some) && parts.iter().flatten().any(|&part| part > 255)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_both_kinds_of_ip_addresses_are_hosts() {
        for address in ["localhost:1", "node-1.db_net.example:6379", "10.0.0.1:65535", "[::1]:7001", "[fe80::1]:80"] {
            assert_eq!(invalid_reason(address), None, "{address}");
        }
    }

    #[test]
    fn each_reason_names_what_is_wrong() {
        for (address, part) in [
            ("localhost", "no port"),
            ("", "no port"),
            ("localhost:", "outside of 1"),
            ("localhost:http", "no number"),
            ("localhost:+1", "no number"),
            ("localhost:0", "outside of 1"),
            ("localhost:65536", "outside of 1"),
            (":6379", "no host"),
            ("::1:6379", "without brackets"),
            ("[::g]:6379", "between its brackets"),
            ("my host:6379", "a space"),
            ("10.0.0.1:7001\u{a0}", "invisible"),
            ("käse:6379", "characters other"),
            ("redis://10.0.0.1:7001", "a URL"),
            ("10.0.0.1:7001/0", "behind its port"),
            ("10.0.0.1:7001@17001", "behind its port"),
            ("10.0.0.1:7001:7002", "more than one port"),
            ("10.0.0.256:7001", "above 255"),
        ] {
            assert!(
                invalid_reason(address).is_some_and(|why| why.contains(part)),
                "{address}: {:?}",
                invalid_reason(address)
            );
        }
    }

    #[test]
    fn an_address_is_known_in_every_spelling() {
        for (one, other) in [
            ("DB.example.:7001", "db.example:07001"),
            ("[FE80:0::1]:1", "[fe80::1]:1"),
            ("[::ffff:10.0.0.1]:1", "10.0.0.1:1"),
        ] {
            assert_eq!(canonical_forms(one), canonical_forms(other));
        }
        assert_eq!(canonical_forms("LocalHost:1"), ["localhost:1", "127.0.0.1:1", "[::1]:1"]);
    }

    #[test]
    fn a_wildcard_takes_the_loopback_addresses_of_its_port() {
        for address in ["127.0.0.1:1", "localhost:1"] {
            assert!(covers("0.0.0.0:1", address) && covers("[::]:1", address), "{address}");
        }
        assert!(covers("[::]:1", "[::1]:1") && !covers("0.0.0.0:1", "[::1]:1"));
        for address in ["127.0.0.1:2", "10.0.0.1:1", "db:1"] {
            assert!(!covers("0.0.0.0:1", address), "{address}");
        }
        assert!(!covers("127.0.0.1:1", "127.0.0.1:1"));
    }

    #[test]
    fn wildcards_are_told_from_addresses() {
        assert!(is_wildcard("0.0.0.0:1") && is_wildcard("[::]:1"));
        assert!(!is_wildcard("10.0.0.0:1") && !is_wildcard("[::1]:1"));
    }
}
