//! Keeps the pages of other sites from using a visitor's browser to reach a node.

use std::net::IpAddr;

use hyper::header::{HOST, ORIGIN};
use hyper::http::uri::Authority;
use hyper::{HeaderMap, StatusCode};

use super::response::HttpError;

/// Refuses what a browser sends on behalf of another origin. Other clients send neither of these headers.
pub(super) fn check_origin(headers: &HeaderMap) -> Result<(), HttpError> {
    let is_own = match (headers.get("sec-fetch-site"), headers.get(ORIGIN)) {
        // The browser's own judgement also holds behind a proxy that changes `Host`.
        (Some(site), _) => site == "same-origin" || site == "none",
        (None, Some(origin)) => {
            let origin = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
            origin
                .zip(headers.get(HOST))
                .is_some_and(|((_, origin), host)| host.as_bytes().eq_ignore_ascii_case(origin.as_bytes()))
        }
        (None, None) => true,
    };
    is_own
        .then_some(())
        .ok_or_else(|| HttpError::new(StatusCode::FORBIDDEN, "requests from the pages of other sites are refused"))
}

/// Refuses a domain that is not among `own_addresses`. Its owner can point it at this node (DNS rebinding), and browsers
/// then take the node for a part of that site. IP addresses and names without a dot cannot be registered.
pub(super) fn check_host(headers: &HeaderMap, own_addresses: &[&str]) -> Result<(), HttpError> {
    const REFUSAL: &str = "a node without a password does not answer under this host name; use its IP address or a \
                           name from its configuration, or set a password";
    let Some(header) = headers.get(HOST) else { return Ok(()) };
    let authority =
        Authority::try_from(header.as_bytes()).map_err(|_| HttpError::bad_request("invalid Host header"))?;
    let host = authority.host();
    let is_own = !host.contains('.')
        || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || own_addresses.iter().filter_map(|own| own.rsplit_once(':')).any(|(own, _)| own.eq_ignore_ascii_case(host));
    is_own.then_some(()).ok_or_else(|| HttpError::new(StatusCode::FORBIDDEN, REFUSAL))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&str, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    #[test]
    fn only_the_same_origin_is_served() {
        for (header, is_served) in [
            (("accept", "*/*"), true),
            (("origin", "http://localhost:8001"), true),
            (("origin", "http://localhost:3000"), false),
            (("origin", "null"), false),
            (("sec-fetch-site", "same-origin"), true),
            (("sec-fetch-site", "same-site"), false),
            (("sec-fetch-site", "cross-site"), false),
        ] {
            assert_eq!(check_origin(&headers(&[("host", "localhost:8001"), header])).is_ok(), is_served, "{header:?}");
        }
    }

    #[test]
    fn only_names_that_no_stranger_controls_are_served() {
        let is_served = |host| check_host(&headers(&[("host", host)]), &["db.example:7001"]).is_ok();
        for host in ["localhost:8001", "127.0.0.1", "[::1]:8001", "node-1:80", "DB.example:8001"] {
            assert!(is_served(host), "{host}");
        }
        for host in ["other.example", "127.0.0.1.example:8001", "db.example.other.example", "a b"] {
            assert!(!is_served(host), "{host}");
        }
    }
}
