//! Tells the server's own error codes from other first words of errors, which may be any text of a script or a client.

use std::collections::BTreeMap;

/// Stands for the first words that are not shown, or for which there was no room.
pub const OTHER_CODE: &str = "OTHER";

/// The codes of the server's own errors.
const SERVER_CODES: [&str; 27] = [
    "BUSY",
    "BUSYGROUP",
    "BUSYKEY",
    "CLUSTERDOWN",
    "CROSSSLOT",
    "DENIED",
    "ERR",
    "EXECABORT",
    "INDETERMINATE",
    "INVALIDOBJ",
    "LOADING",
    "MASTERDOWN",
    "MISCONF",
    "NOAUTH",
    "NOCAPTURE",
    "NOGROUP",
    "NOPERM",
    "NOPROTO",
    "NOQUORUM",
    "NOSCRIPT",
    "NOTBUSY",
    "OOM",
    OTHER_CODE,
    "TRYAGAIN",
    "UNBLOCKED",
    "WRONGPASS",
    "WRONGTYPE",
];

/// Whether `word` is one of the server's own error codes, such as `WRONGTYPE`.
#[must_use]
pub fn is_server_code(word: &str) -> bool {
    SERVER_CODES.contains(&word)
}

/// Counts all words but the server's own codes as [`OTHER_CODE`].
pub fn hide_other_words(counts: &mut BTreeMap<String, u64>) {
    for (word, count) in std::mem::take(counts) {
        *counts.entry(if is_server_code(&word) { word } else { OTHER_CODE.to_owned() }).or_default() += count;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_error_in_the_manual_has_a_code_of_the_server() {
        let rows = include_str!("../../../../docs/errors.md").lines().filter_map(|line| line.strip_prefix("| `"));
        let words = rows.filter_map(|row| row.split([' ', '`']).next());
        let codes: Vec<_> = words.filter(|word| word.bytes().all(|byte| byte.is_ascii_uppercase())).collect();
        assert!(!codes.is_empty() && codes.iter().all(|code| is_server_code(code)), "{codes:?}");
    }
}
