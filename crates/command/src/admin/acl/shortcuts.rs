//! The common requests of a user with limited permissions, decided in advance.
//!
//! Most users have some commands, and all keys or those with one prefix. Most requests have one key. For these the check
//! is a lookup and a comparison. Whatever is not allowed here gets the full check.

use ringkv_base::codec::Request;

use crate::catalog::spec::{CommandId, CommandSpec, Flags, KeySearch, KeySpec};
use crate::catalog::table;

use super::selector::Selector;

/// More than there are commands, so that an index needs no check.
const COMMANDS_MAX: usize = 512;
const WORD_BYTES: usize = size_of::<u64>();

/// The decision on one command that is known in advance.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Allowed {
    Unknown,
    Always,
    WithPrefix,
}

/// The requests that a selector is known to allow.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Shortcuts {
    by_command: [Allowed; COMMANDS_MAX],
    prefix: Vec<u8>,
    /// The prefix as bits of a word, and which bits these are. A longer one has values that no word matches.
    word: u64,
    mask: u64,
}

impl Shortcuts {
    pub(super) fn of(selector: &Selector) -> Self {
        let prefix = selector.first_prefix().to_vec();
        let mut by_command = [Allowed::Unknown; COMMANDS_MAX];
        for spec in table::everything().filter(|spec| selector.commands.allows(spec.id, None)) {
            by_command[spec.id as usize] = match only_key(spec) {
                _ if spec.is_internal() || spec.flags.contains(Flags::PUBSUB) => Allowed::Unknown,
                _ if selector.all_keys => Allowed::Always,
                Some(key) if selector.allows_prefix(&prefix, key.access) => Allowed::WithPrefix,
                _ => Allowed::Unknown,
            };
        }
        let (word, mask) = match prefix.len() {
            ..=WORD_BYTES => {
                prefix.iter().rfold((0, 0), |(word, mask), &byte| (word << 8 | u64::from(byte), mask << 8 | 0xff))
            }
            _ => (1, 0),
        };
        Self { by_command, prefix, word, mask }
    }

    /// Whether a request in database 0 with the right number of arguments is known to be allowed.
    #[inline]
    pub(super) fn allow(&self, id: CommandId, request: &Request<'_>) -> bool {
        let allowed = self.by_command[id as usize];
        if allowed != Allowed::WithPrefix {
            return allowed == Allowed::Always;
        }
        let key = request.arg(1);
        key.first_chunk().is_some_and(|&word| u64::from_le_bytes(word) & self.mask == self.word)
            || key.starts_with(&self.prefix)
    }
}

/// The description of a command's key, if its first argument is the only one.
fn only_key(spec: &CommandSpec) -> Option<KeySpec> {
    spec.keys.filter(|key| matches!(key, KeySpec { search: KeySearch::Fixed, first: 1, last: 1, then: None, .. }))
}
