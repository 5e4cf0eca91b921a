//! One entry of a ledger, and the bytes in which it travels and is kept.
//!
//! ```text
//! entry   = is_mark:u8 ballot:version count:u32 key... count:u32 receipt... messages
//! key     = name:bytes base:version is_written:u8 verdict:bytes
//! verdict = [since:version winner:version...]
//! receipt = id:version reply:bytes
//! ```

use smallvec::{SmallVec, smallvec};

use crate::binary::{
    VERSION_BYTES, put_bytes, put_count, put_version, take_bytes, take_count, take_flag, take_version, version_bytes,
};
use crate::version::Version;

/// Writes that were attempted together, and take effect all or not at all. Or a mark.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Entry<'a> {
    /// Whether it only says that W replicas have held the plain write whose version is `ballot`.
    pub is_mark: bool,
    /// The version that identifies the attempt, or for a mark the plain write.
    pub ballot: Version,
    /// The write of the first key carries the entry, and its revert withdraws it.
    pub keys: SmallVec<[KeyUse<'a>; 2]>,
    /// The requests that the attempt has carried out, with their replies.
    pub receipts: SmallVec<[Receipt<'a>; 2]>,
    /// The encoded messages that the requests publish.
    pub messages: &'a [u8],
}

/// What an attempt has done with one key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyUse<'a> {
    /// The key that was read or written.
    pub name: &'a [u8],
    /// The version that it has read.
    pub base: Version,
    /// False if the attempt has only read the key.
    pub is_written: bool,
    /// Which earlier attempts on the key are known to have taken effect.
    pub verdict: Verdict<'a>,
}

/// A request that an attempt has carried out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Receipt<'a> {
    /// Identifies the request across its attempts.
    pub id: Version,
    /// Empty if it was too long to be stored, or is no longer needed.
    pub reply: &'a [u8],
}

/// Which earlier attempts of a key have taken effect, from some version on. Mostly it is empty, and says nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Verdict<'a>(pub &'a [u8]);

impl Verdict<'_> {
    /// The bytes of the verdict that, from `since` on, only these ascending ballots have taken effect.
    pub fn encode(since: Version, winners: impl Iterator<Item = Version>) -> Vec<u8> {
        std::iter::once(since).chain(winners).flat_map(version_bytes).collect()
    }

    /// Whether it says that the attempt under `ballot` has had no effect.
    pub(crate) fn excludes(self, ballot: Version) -> bool {
        let ballot = version_bytes(ballot);
        let versions = self.0.as_chunks::<VERSION_BYTES>().0;
        versions
            .split_first()
            .is_some_and(|(since, winners)| ballot >= *since && winners.binary_search(&ballot).is_err())
    }
}

impl<'a> KeyUse<'a> {
    /// A write without a verdict.
    #[must_use]
    pub fn written(name: &'a [u8], base: Version) -> Self {
        Self { name, base, is_written: true, verdict: Verdict::default() }
    }
}

impl<'a> Entry<'a> {
    /// An entry that says that W replicas have held the plain write of `key` with this version.
    #[must_use]
    pub fn mark(key: &'a [u8], version: Version) -> Self {
        let key = KeyUse { is_written: false, ..KeyUse::written(key, version) };
        Self { is_mark: true, ballot: version, keys: smallvec![key], ..Self::default() }
    }

    /// Appends the entry in the format in which it is sent and stored.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.is_mark.into());
        put_version(self.ballot, out);
        put_count(self.keys.len(), out);
        for key in &self.keys {
            put_bytes(key.name, out);
            put_version(key.base, out);
            out.push(key.is_written.into());
            put_bytes(key.verdict.0, out);
        }
        put_count(self.receipts.len(), out);
        for receipt in &self.receipts {
            put_version(receipt.id, out);
            put_bytes(receipt.reply, out);
        }
        out.extend_from_slice(self.messages);
    }

    /// The same entry, whose requests can no longer be answered.
    #[cold]
    #[must_use]
    pub fn without_replies(&self) -> Self {
        let receipts = self.receipts.iter().map(|receipt| Receipt { id: receipt.id, reply: &[] }).collect();
        Self { receipts, messages: &[], ..self.clone() }
    }

    /// Encodes the entry into a new buffer.
    #[must_use]
    pub fn to_vec(&self) -> Vec<u8> {
        const SHORT_ITEM_BYTES: usize = 64;
        let mut out = Vec::with_capacity((1 + self.keys.len() + self.receipts.len()) * SHORT_ITEM_BYTES);
        self.encode(&mut out);
        out
    }

    /// `None` if the bytes are malformed.
    #[inline]
    #[must_use]
    pub fn decode(mut bytes: &'a [u8]) -> Option<Self> {
        let input = &mut bytes;
        let mut entry = Self { is_mark: take_flag(input)?, ballot: take_version(input)?, ..Self::default() };
        let key_count = take_count(input)?;
        // The count has come from another node, so only the bytes that are there justify memory.
        entry.keys.reserve(key_count.min(input.len() / VERSION_BYTES));
        for _ in 0..key_count {
            entry.keys.push(KeyUse {
                name: take_bytes(input)?,
                base: take_version(input)?,
                is_written: take_flag(input)?,
                verdict: Verdict(take_bytes(input)?),
            });
        }
        for _ in 0..take_count(input)? {
            entry.receipts.push(Receipt { id: take_version(input)?, reply: take_bytes(input)? });
        }
        entry.messages = bytes;
        (!entry.keys.is_empty()).then_some(entry)
    }
}
