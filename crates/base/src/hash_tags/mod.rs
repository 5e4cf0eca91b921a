//! Rules that give names a hash tag by their prefixes, so that the keys of an application have the same replicas.
//!
//! The tag goes into the hidden prefix of the [key](crate::database). So the slot stays a function of the bytes of a key, and the store,
//! the peers and the disk know nothing of rules. `docs/internals/hash-tags.md` says how rules change.

mod libraries;
mod rules;

use bytes::Bytes;

use crate::database::{Database, name_of};

pub use libraries::Library;
pub use rules::TAG_BYTES_MAX;
pub use rules::{HashTags, RuleChange};

/// The rules in force, and those from which keys are still being moved.
#[derive(Debug, Default)]
pub struct Tagging {
    /// The rules in force.
    pub rules: HashTags,
    /// How often they have changed.
    pub changes: u32,
    /// The rules before, until all keys have moved.
    pub former: Option<HashTags>,
}

impl Tagging {
    /// That of a cluster which has never had rules.
    #[must_use]
    pub fn none() -> &'static Self {
        static NONE: Tagging = Tagging { rules: HashTags::NONE, changes: 0, former: None };
        &NONE
    }

    /// Whether there are rules, or have ever been.
    #[must_use]
    pub fn is_used(&self) -> bool {
        self.changes > 0 || !self.rules.is_empty()
    }

    /// Whether the value of a name may still have its former key.
    #[must_use]
    pub fn is_moving(&self, name: &[u8]) -> bool {
        self.former.as_ref().is_some_and(|former| former.tag_of(name) != self.rules.tag_of(name))
    }

    /// The former key of the same name, while that may have the value.
    #[must_use]
    pub fn former_key(&self, key: &[u8]) -> Option<Bytes> {
        Some(self.former.as_ref().filter(|_| self.is_moving(name_of(key)))?.key_of(Database::of(key), name_of(key)))
    }
}

#[cfg(test)]
mod tests;
