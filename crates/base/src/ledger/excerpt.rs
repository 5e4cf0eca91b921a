//! What a node asks a replica's ledger, and what it is shown.
//!
//! ```text
//! query   = key:bytes since:version base:version count:u32 (id:version is_plain_write:u8)...
//! excerpt = forgotten:u64 next:u32 standings:bytes entry:bytes...
//! ```

use bytes::{Buf, BufMut, Bytes};

use super::entry::Entry;
use crate::binary::{put_bytes, put_count, put_version, take_all, take_bytes, take_count, take_flag, take_version};
use crate::version::{Hlc, Version};

/// A request whose client's node does not know whether it has taken effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Doubt {
    /// The id of the request. That of a plain write is its version.
    pub id: Version,
    /// Whether it is a plain write, and not an update.
    pub is_plain_write: bool,
}

/// Asks for the entries of one key.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LedgerQuery<'a> {
    /// The key.
    pub key: &'a [u8],
    /// Entries with lower ballots are left out.
    pub since: Version,
    /// The version on which the asking attempt builds.
    pub base: Version,
    /// The requests that this attempt decides. The replica fences them.
    pub doubts: Vec<Doubt>,
}

/// Whether a replica's answer to one query counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Standing {
    /// The replica is syncing, or has not promised the ballot of the attempt.
    Uncounted,
    /// It counts, but has a newer record than the base, and has never had the base.
    PassedBase,
    /// The answer counts without restriction.
    Counted,
}

/// Some entries of one ledger.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Excerpt {
    /// Entries up to this time may be missing.
    pub forgotten: Hlc,
    /// In a page of the whole ledger: where the next one begins, or 0 after the last.
    pub next: usize,
    /// One for each query.
    pub standings: Vec<Standing>,
    /// Encoded entries, all of them well-formed.
    pub entries: Vec<Bytes>,
}

impl<'a> LedgerQuery<'a> {
    /// Appends the query in the format that `take` reads.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_bytes(self.key, out);
        put_version(self.since, out);
        put_version(self.base, out);
        put_count(self.doubts.len(), out);
        for doubt in &self.doubts {
            put_version(doubt.id, out);
            out.push(doubt.is_plain_write.into());
        }
    }

    /// Consumes one encoded query; `None` if `input` is too short.
    pub fn take(input: &mut &'a [u8]) -> Option<Self> {
        let key = take_bytes(input)?;
        let mut query = Self { key, since: take_version(input)?, base: take_version(input)?, doubts: Vec::new() };
        for _ in 0..take_count(input)? {
            query.doubts.push(Doubt { id: take_version(input)?, is_plain_write: take_flag(input)? });
        }
        Some(query)
    }
}

impl Excerpt {
    /// The bytes that are sent to the asking node.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        out.put_u64(self.forgotten.0);
        put_count(self.next, &mut out);
        put_count(self.standings.len(), &mut out);
        out.extend(self.standings.iter().map(|&standing| standing as u8));
        for entry in &self.entries {
            put_bytes(entry, &mut out);
        }
        out.into()
    }

    /// `None` if the bytes are malformed.
    pub fn decode(bytes: &Bytes) -> Option<Self> {
        const STANDINGS: [Standing; 3] = [Standing::Uncounted, Standing::PassedBase, Standing::Counted];
        let input = &mut &bytes[..];
        let standing = |&number: &u8| STANDINGS.get(usize::from(number)).copied();
        Some(Self {
            forgotten: Hlc(input.try_get_u64().ok()?),
            next: take_count(input)?,
            standings: take_bytes(input)?.iter().map(standing).collect::<Option<_>>()?,
            entries: take_all(input, |input| {
                let entry = take_bytes(input)?;
                Entry::decode(entry).map(|_| bytes.slice_ref(entry))
            })?,
        })
    }
}
