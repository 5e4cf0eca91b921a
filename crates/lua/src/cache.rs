//! The texts of scripts that a node knows by their SHA1, for SCRIPT LOAD and EVALSHA.
//!
//! Redis keeps every script of SCRIPT LOAD for ever; a client that makes a new text for each call fills its memory. Here the oldest
//! texts make room for new ones, and a client whose script is gone gets NOSCRIPT and sends it again, as after a restart.
//!
//! A text of EVAL never takes the place of one of SCRIPT LOAD: an application that loads its scripts once may not expect NOSCRIPT.

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;
use foldhash::fast::RandomState;
use parking_lot::RwLock;
use ringkv_base::memory::cache::CacheMemory;
use ringkv_base::memory::working::WorkingMemory;

use super::ScriptDigest;

/// What a text takes beside its own bytes.
const ENTRY_BYTES: usize = 128;

/// Scripts by their SHA1. Shared by all sessions of a node.
#[derive(Debug)]
pub struct ScriptCache {
    scripts: RwLock<Kinds>,
}

/// A text that was both loaded and evaluated counts as loaded.
#[derive(Debug)]
struct Kinds {
    loaded: Scripts,
    evaluated: Scripts,
}

#[derive(Debug, Default)]
struct Scripts {
    sources: HashMap<ScriptDigest, Bytes, RandomState>,
    /// The oldest first.
    order: VecDeque<ScriptDigest>,
    /// Those of the texts, with [`ENTRY_BYTES`] for each.
    bytes: usize,
    memory: CacheMemory,
}

impl ScriptCache {
    /// An empty cache that counts toward this memory, which also limits it.
    #[must_use]
    pub fn new(memory: &WorkingMemory) -> Self {
        let scripts = || Scripts { memory: CacheMemory::new(memory), ..Scripts::default() };
        Self { scripts: RwLock::new(Kinds { loaded: scripts(), evaluated: scripts() }) }
    }

    /// Keeps a text of SCRIPT LOAD and returns its SHA1. A text that alone is too large is not kept.
    pub fn insert(&self, source: &[u8]) -> ScriptDigest {
        let digest = ScriptDigest::of(source);
        let mut scripts = self.scripts.write();
        scripts.evaluated.remove(digest);
        scripts.loaded.insert(digest, source);
        digest
    }

    /// The same for a text of EVAL.
    pub fn insert_evaluated(&self, source: &[u8]) -> ScriptDigest {
        let digest = ScriptDigest::of(source);
        if !self.contains(digest) {
            self.scripts.write().evaluated.insert(digest, source);
        }
        digest
    }

    /// The text with this SHA1.
    #[must_use]
    pub fn get(&self, digest: ScriptDigest) -> Option<Bytes> {
        self.scripts.read().get(digest).cloned()
    }

    /// Whether there is a text with this SHA1.
    #[must_use]
    pub fn contains(&self, digest: ScriptDigest) -> bool {
        self.scripts.read().get(digest).is_some()
    }

    /// Forgets all texts.
    pub fn clear(&self) {
        let Kinds { loaded, evaluated } = &mut *self.scripts.write();
        loaded.clear();
        evaluated.clear();
    }

    /// How many texts there are, and how many bytes they take.
    #[must_use]
    pub fn size(&self) -> (usize, usize) {
        let Kinds { loaded, evaluated } = &*self.scripts.read();
        (loaded.sources.len() + evaluated.sources.len(), loaded.bytes + evaluated.bytes)
    }
}

impl Kinds {
    fn get(&self, digest: ScriptDigest) -> Option<&Bytes> {
        self.loaded.sources.get(&digest).or_else(|| self.evaluated.sources.get(&digest))
    }
}

impl Scripts {
    fn insert(&mut self, digest: ScriptDigest, source: &[u8]) {
        if self.sources.contains_key(&digest) {
            return;
        }
        let bytes = source.len() + ENTRY_BYTES;
        self.memory.count(self.bytes + bytes);
        if bytes <= self.memory.bytes_max() {
            // Its own allocation: a slice would keep the whole buffer that the client's request was read into.
            self.sources.insert(digest, Bytes::copy_from_slice(source));
            self.order.push_back(digest);
            self.bytes += bytes;
            self.remove_oldest();
        }
        self.memory.count(self.bytes);
    }

    fn clear(&mut self) {
        *self = Self { memory: std::mem::take(&mut self.memory), ..Self::default() };
        self.memory.count(0);
    }

    /// Its place in `order` stays, and counts as [`ENTRY_BYTES`] until it is the oldest.
    fn remove(&mut self, digest: ScriptDigest) {
        if let Some(source) = self.sources.remove(&digest) {
            self.bytes -= source.len();
            self.memory.count(self.bytes);
        }
    }

    fn remove_oldest(&mut self) {
        while self.bytes > self.memory.bytes_max() {
            let Some(oldest) = self.order.pop_front() else { return };
            self.remove(oldest);
            self.bytes -= ENTRY_BYTES;
        }
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::memory::working::Room;

    use super::*;

    fn with_limit(cache_bytes_max: usize) -> ScriptCache {
        let memory = WorkingMemory::default();
        memory.limit_by(move || Room { cache_bytes_max, ..Room::UNLIMITED });
        ScriptCache::new(&memory)
    }

    #[test]
    fn a_script_is_found_by_its_sha1() {
        let cache = ScriptCache::new(&WorkingMemory::default());
        let digest = cache.insert(b"return 1");
        assert_eq!(digest.to_string(), "e0e1f9fabfc9d4800c877a703b823ac0578ff8db");
        assert_eq!(cache.get(digest).as_deref(), Some(&b"return 1"[..]));
        assert_eq!(ScriptDigest::parse(b"E0E1F9FABFC9D4800C877A703B823AC0578FF8DB"), Some(digest));
        cache.clear();
        assert!(!cache.contains(digest));
        assert_eq!(cache.size(), (0, 0));
    }

    #[test]
    fn the_same_text_is_kept_once() {
        let cache = ScriptCache::new(&WorkingMemory::default());
        cache.insert(b"return 1");
        let size = cache.size();
        cache.insert(b"return 1");
        assert_eq!(cache.size(), size);
    }

    #[test]
    fn the_oldest_texts_make_room() {
        let cache = with_limit(3 * (ENTRY_BYTES + 10));
        let digests: Vec<_> = (0..5).map(|number| cache.insert(format!("return {number:03}").as_bytes())).collect();
        let known: Vec<bool> = digests.iter().map(|digest| cache.contains(*digest)).collect();
        assert_eq!(known, [false, false, true, true, true]);
        assert_eq!(cache.size(), (3, 3 * (ENTRY_BYTES + 10)));
    }

    #[test]
    fn texts_of_eval_drive_out_no_loaded_one() {
        let cache = with_limit(3 * (ENTRY_BYTES + 10));
        let loaded = cache.insert(b"return 'a'");
        let loaded_later = cache.insert_evaluated(b"return 'b'");
        cache.insert(b"return 'b'");
        let evaluated: Vec<_> =
            (0..5).map(|number| cache.insert_evaluated(format!("return {number:03}").as_bytes())).collect();
        let known = [loaded, loaded_later, evaluated[1], evaluated[2]].map(|digest| cache.contains(digest));
        assert_eq!(known, [true, true, false, true]);
        assert_eq!(cache.size(), (5, 5 * (ENTRY_BYTES + 10)));
    }

    #[test]
    fn a_text_above_the_limit_drives_out_no_other() {
        let cache = with_limit(1000);
        let small = cache.insert(b"return 1");
        let large = cache.insert(&[b' '; 1000]);
        assert!(cache.contains(small));
        assert!(!cache.contains(large));
    }
}
