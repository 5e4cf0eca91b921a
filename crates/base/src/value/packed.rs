//! Small collections as a record keeps them, where the form that commands work on would waste memory.
//!
//! A set of integers has texts for members, and a hash with an expiry has two trees of at least 1 KB each. A record
//! *packs* these, and whoever opens the value unpacks it, except to add or remove an integer, or to read one field.
//! Packed bytes never leave the process.
//!
//! ```text
//! packed = tag  unpacked_size:u16le  body_size:u16le  body
//! body   = gaps                             of a set
//!        | last_expiry:u64le  encoding      of a hash; the time is 0 if some field does not expire
//! ```

use std::sync::Arc;

use super::flat::{self, Flat};
use super::integers::{self, Gaps};
use super::limits::SET_INTEGERS;
use super::storage::{Storage, Trees};
use super::tree::{Entry, TreeBuilder};
use super::wire::{self, Reader};
use super::{DecodeError, Kind, TreeValue, Value, ValueRef};
use crate::time::UnixMs;

/// In a tag: the collection is packed. No flat collection has this bit.
const PACKED: u8 = 0x20;
const SET: u8 = PACKED | wire::tag_of(Kind::Set);
const HASH: u8 = PACKED | wire::tag_of(Kind::Hash);
const HEADER: usize = 5;
const OWN_ENCODING: &str = "this process has encoded the hash";

/// A borrowed collection in packed form.
#[derive(Clone, Copy, Debug)]
pub struct Packed<'a>(pub(super) &'a [u8]);

impl<'a> ValueRef<'a> {
    /// The packed form of the value, if it has one that takes less memory.
    #[inline]
    #[must_use]
    pub fn pack(self) -> Option<Vec<u8>> {
        match self {
            Self::Flat(bytes) if bytes[0] == Flat::empty(Kind::Set)[0] => pack_set(bytes),
            Self::Tree(hash) if hash.has_field_expiries() => pack_hash(hash),
            Self::String(_) | Self::Flat(_) | Self::Tree(_) | Self::Packed(_) => None,
        }
    }

    /// Borrows a flat collection, or a packed one with the bytes that follow it.
    #[inline]
    #[must_use]
    pub fn split_collection(bytes: &'a [u8]) -> (Self, &'a [u8]) {
        if let [tag, _, _, low, high, ..] = *bytes
            && tag & PACKED != 0
            && let Some((packed, rest)) = bytes.split_at_checked(HEADER + usize::from(u16::from_le_bytes([low, high])))
        {
            return (Self::Packed(Packed(packed)), rest);
        }
        (Self::Flat(bytes), &[])
    }
}

impl<'a> Packed<'a> {
    /// The value that was packed.
    #[must_use]
    pub fn unpack(self) -> Value {
        match self.to_storage() {
            Storage::Flat(flat) => Value::Flat(flat.into_bytes().into()),
            Storage::Trees(trees) => trees.into_value(),
        }
    }

    pub(super) fn to_storage(self) -> Storage<'static> {
        if let Some(gaps) = self.gaps() {
            return Storage::Flat(gaps.to_flat(self.byte_len()));
        }
        let hash = read_hash(self.hash_reader()).expect(OWN_ENCODING);
        Storage::Trees(Trees::Owned(Arc::new(hash)))
    }

    /// The entries of a hash in their order, each with the index of its tree.
    pub(super) fn hash_entries(self) -> impl Iterator<Item = (usize, Entry<'a>)> {
        let mut reader = self.hash_reader();
        let trees = reader.number().expect(OWN_ENCODING);
        let mut begun_trees = 0;
        let mut entries_left = 0;
        std::iter::from_fn(move || {
            while entries_left == 0 && begun_trees < trees {
                entries_left = reader.number().expect(OWN_ENCODING);
                begun_trees += 1;
            }
            entries_left = usize::checked_sub(entries_left, 1)?;
            let mut bytes = || reader.bytes().expect(OWN_ENCODING);
            Some((begun_trees - 1, (bytes(), bytes())))
        })
    }

    /// The encoding of a hash, behind its tag.
    fn hash_reader(self) -> Reader<'a> {
        Reader(&self.0[HEADER + size_of::<u64>() + 1..])
    }

    pub(super) fn kind(self) -> Kind {
        if self.0[0] == SET { Kind::Set } else { Kind::Hash }
    }

    /// [`ValueRef::byte_len`] of the value that was packed.
    pub(super) fn byte_len(self) -> usize {
        u16::from_le_bytes([self.0[1], self.0[2]]).into()
    }

    pub(super) fn memory_len(self) -> usize {
        self.0.len()
    }

    /// The members, if it is a set.
    pub(super) fn gaps(self) -> Option<Gaps<'a>> {
        (self.kind() == Kind::Set).then(|| Gaps(&self.0[HEADER..]))
    }

    /// The packed set with `member` added if that `is_new`, or else removed. `None` if the result has to take another form.
    pub(super) fn with_toggled(self, member: &[u8], is_new: bool) -> Option<Vec<u8>> {
        let (gaps, number, entry_bytes) = (self.gaps()?, integers::parse(member)?, 1 + member.len());
        let byte_len = if is_new { self.byte_len() + entry_bytes } else { self.byte_len() - entry_bytes };
        if is_new && (gaps.len() >= SET_INTEGERS.get() || !flat::has_room_when_compact(byte_len)) {
            return None;
        }
        let write = |out: &mut Vec<u8>| {
            gaps.write_toggled(number, out);
            Some(())
        };
        with_header(SET, byte_len, write).filter(|packed| packed.len() < byte_len)
    }

    /// When no field is left, if it is a hash all of whose fields expire.
    pub(super) fn last_expiry(self) -> Option<UnixMs> {
        let time = u64::from_le_bytes(*self.0[HEADER..].first_chunk()?);
        (self.kind() == Kind::Hash && time > 0).then_some(UnixMs(time))
    }
}

fn pack_set(flat: &[u8]) -> Option<Vec<u8>> {
    let packed = with_header(SET, flat.len(), |out| Gaps::write(&Flat::open(flat), out))?;
    (packed.len() < flat.len()).then_some(packed)
}

fn pack_hash(hash: &Arc<TreeValue>) -> Option<Vec<u8>> {
    let value = ValueRef::Tree(hash);
    let fields = hash.trees[0].len();
    if fields > flat::SMALL_HASH_FIELDS || value.byte_len() > flat::SMALL_HASH_BYTES {
        return None;
    }
    with_header(HASH, value.byte_len(), |out| {
        out.extend(hash.field_times()?.last.map_or(0, |time| time.0).to_le_bytes());
        value.encode(out);
        Some(())
    })
}

fn with_header(tag: u8, byte_len: usize, write_body: impl FnOnce(&mut Vec<u8>) -> Option<()>) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(2 * byte_len);
    out.extend([tag; HEADER]);
    write_body(&mut out)?;
    let sizes = [u16::try_from(byte_len).ok()?, u16::try_from(out.len() - HEADER).ok()?];
    out[1..HEADER].copy_from_slice(sizes.map(u16::to_le_bytes).as_flattened());
    Some(out)
}

/// Decodes the trees of a hash without checking their entries.
fn read_hash(mut reader: Reader<'_>) -> Result<TreeValue, DecodeError> {
    let mut hash = TreeValue::new(Kind::Hash, reader.number()?);
    for tree in &mut hash.trees {
        let mut builder = TreeBuilder::default();
        for _ in 0..reader.number()? {
            builder.push((reader.bytes()?, reader.bytes()?));
        }
        *tree = builder.finish();
    }
    Ok(hash)
}
