//! The keys, libraries and indexes that a copy has visited. SCAN may repeat keys, and several nodes hold each one.

use std::collections::HashSet;

use ring::digest::{Context, SHA256};
use ringkv_base::rdb::Item;
use ringkv_lua::Library;

#[derive(Default)]
pub(super) struct Seen {
    /// A digest of each key.
    keys: HashSet<[u8; 16]>,
    libraries: HashSet<String>,
    indexes: HashSet<Vec<u8>>,
}

impl Seen {
    pub(super) fn is_new_item(&mut self, item: &Item) -> bool {
        match item {
            Item::Library(source) => self.is_new_library(source),
            Item::Index(index) => self.indexes.insert(index.name.clone()),
            Item::Entry(entry) => self.is_new(entry.database, &entry.key),
            Item::Part(entry) => !self.has(entry.database, &entry.key),
            Item::Unsupported(_) => true,
        }
    }

    /// Whether this is the first visit of a library. Redis refuses a file that has one twice.
    pub(super) fn is_new_library(&mut self, source: &[u8]) -> bool {
        Library::name_in(source).map_or(true, |name| self.libraries.insert(name))
    }

    /// Whether this is the first visit of a key.
    pub(super) fn is_new(&mut self, database: u64, key: &[u8]) -> bool {
        self.keys.insert(digest_of(database, key))
    }

    /// Whether a key has been visited.
    pub(super) fn has(&self, database: u64, key: &[u8]) -> bool {
        self.keys.contains(&digest_of(database, key))
    }
}

fn digest_of(database: u64, key: &[u8]) -> [u8; 16] {
    let mut digest = Context::new(&SHA256);
    digest.update(&database.to_le_bytes());
    digest.update(key);
    *digest.finish().as_ref().first_chunk().expect("it has 32 bytes")
}
