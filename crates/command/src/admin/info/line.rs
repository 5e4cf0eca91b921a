//! Values in INFO: escaping, and the parts of an address.

use std::fmt::Write as _;

/// Escapes `text` so that it has neither line breaks nor colons. Colons, control characters, and each `%` that could be
/// mistaken for the start of an escape are written as in a URL (`%3A`).
pub(super) fn escape(text: String) -> String {
    let is_plain = |character: char| !character.is_control() && character != ':' && character != '%';
    if text.chars().all(is_plain) {
        return text;
    }
    let mut plain = String::with_capacity(text.len() + 8);
    for (at, character) in text.char_indices() {
        let begins_code =
            || text.as_bytes()[at + 1..].iter().take(2).filter(|byte| byte.is_ascii_hexdigit()).count() == 2;
        if is_plain(character) || (character == '%' && !begins_code()) {
            plain.push(character);
        } else {
            for byte in character.encode_utf8(&mut [0; 4]).bytes() {
                let _ = write!(plain, "%{byte:02X}");
            }
        }
    }
    plain
}

/// Host and port of an address, an IPv6 host without its brackets.
pub(super) fn host_and_port(address: &str) -> (&str, &str) {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    (host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host), port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_no_colon_and_no_line_end_and_can_be_read_back() {
        for (text, expected) in [
            ("keys=1,expires=0", "keys=1,expires=0"),
            ("96.57%", "96.57%"),
            ("/srv/a:b/x.toml", "/srv/a%3Ab/x.toml"),
            ("::1", "%3A%3A1"),
            ("a\r\nrole:slave", "a%0D%0Arole%3Aslave"),
            ("100%3A", "100%253A"),
            ("%zz\u{85}", "%zz%C2%85"),
        ] {
            assert_eq!(escape(text.to_owned()), expected);
        }
    }

    #[test]
    fn addresses_are_split_at_the_port() {
        assert_eq!(host_and_port("10.0.0.1:7002"), ("10.0.0.1", "7002"));
        assert_eq!(host_and_port("[::1]:7002"), ("::1", "7002"));
    }
}
