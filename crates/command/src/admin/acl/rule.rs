//! What all rules of ACL SETUSER share: how words become rules, and what can be wrong with one.

use ringkv_base::config::AclPubsubDefault;

/// Stands between rules in files and between nodes. No rule that ringkv writes contains it.
pub(super) const SEPARATOR: u8 = b'\t';

/// The reason why a rule is refused. Clients match on these texts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum RuleError {
    #[error("Syntax error")]
    Syntax,
    #[error("Unknown command or category name in ACL")]
    UnknownName,
    #[error("Allowing first-arg of a subcommand is not supported")]
    ArgumentOfSubcommand,
    #[error(
        "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any effect. Try \
         'resetkeys' to start with an empty list of patterns"
    )]
    AfterAllKeys,
    #[error(
        "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not have any effect. Try \
         'resetchannels' to start with an empty list of channels"
    )]
    AfterAllChannels,
    #[error("The password you are trying to remove from the user does not exist")]
    NoSuchPassword,
    #[error("The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters")]
    InvalidHash,
    #[error(
        "A user cannot be limited to some databases; write 'alldbs', and allow SELECT with some arguments, as by '+select|1'"
    )]
    Databases,
}

/// The origin of a rule.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RuleSource {
    /// A person, so an unknown command is a mistake. What it creates or resets has these channels.
    Operator(AclPubsubDefault),
    /// A node, whose release may know more commands. Its rules always name the channels.
    Node,
}

/// Whether `text` can be a name or a pattern: it has no white space and no null byte.
pub(super) fn is_word(text: &[u8]) -> bool {
    !text.iter().any(|byte| matches!(byte, 0 | b'\t'..=b'\r' | b' '))
}

/// Makes one rule of the words of each selector in parentheses. The error is the word whose parenthesis stays open.
pub(super) fn join_selectors<'a>(mut words: impl Iterator<Item = &'a [u8]>) -> Result<Vec<Vec<u8>>, &'a [u8]> {
    let mut rules = Vec::new();
    while let Some(first) = words.next() {
        let mut rule = first.to_vec();
        while rule.starts_with(b"(") && !rule.ends_with(b")") {
            rule.push(b' ');
            rule.extend_from_slice(words.next().ok_or(first)?);
        }
        rules.push(rule);
    }
    Ok(rules)
}

/// `bytes` in lower-case hexadecimal digits.
pub(super) fn hex(bytes: &[u8]) -> Vec<u8> {
    bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]).map(|digit| b"0123456789abcdef"[usize::from(digit)]).collect()
}
