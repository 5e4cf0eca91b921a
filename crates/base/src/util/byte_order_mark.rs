//! The invisible character with which some editors begin a file.

/// The mark in UTF-8.
pub const UTF_8: &[u8] = "\u{feff}".as_bytes();

/// The text without a mark at its start.
#[must_use]
pub fn strip(text: &[u8]) -> &[u8] {
    text.strip_prefix(UTF_8).unwrap_or(text)
}

/// What to say of a text that is refused, if it begins with a mark.
#[must_use]
pub fn complaint(text: &[u8]) -> Option<&'static str> {
    match text {
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => {
            Some("begins with the byte order mark (BOM) of UTF-16; write it in UTF-8 without one")
        }
        _ => text
            .starts_with(UTF_8)
            .then_some("begins with a byte order mark (BOM, U+FEFF); write it in UTF-8 without one"),
    }
}
