//! Databases 0 to 255, as a prefix of their keys.
//!
//! Clients use *names*; the store, the peers and the disk see only *keys*, and know nothing of databases. In database 0
//! the key is the name, as it was before there were others. In any other it is a prefix of eight bytes and the name. A
//! name in database 0 that looks like such a key gets a prefix, too, so no name reaches into another database.
//!
//! The prefix ends with its own CRC16, which brings the checksum back to 0, and has no brace. So a key has the slot of
//! its name in every database.
//!
//! A name to which a [rule](crate::hash_tags) gives a hash tag has a longer prefix: that of database 0, the tag in braces, and the
//! number of its database. No other key has a brace behind that prefix.
//!
//! Two further databases are *hidden*. No client can select them, so every listing of keys passes over them.

use std::ops::Deref;

use bytes::Bytes;

use crate::ring::{SLOT_COUNT, Slot, crc16, crc16_preimage};

/// What every prefix begins with; no text in UTF-8 does. The code of the database and the checksum follow.
const MAGIC: [u8; 4] = [0xff, 0xc0, 0xdb, 0xfe];
const PREFIX_BYTES: usize = 8;
/// A code is a byte for a group of databases, and a byte for the place in that group.
const GROUP_SIZE: u8 = 16;
/// The distance between the bytes of two groups. It is the smallest with which no checksum has an opening brace.
const GROUP_STEP: u8 = 3;
/// The code of [`Database::INTERNAL`], which follows those of the first group.
const INTERNAL_CODE: [u8; 2] = [1, GROUP_SIZE];

/// What the prefix of a key with a [`Tag`] begins with, and its length.
const TAGGED: [u8; PREFIX_BYTES + 1] = *b"\xff\xc0\xdb\xfe\x01\x00\x1a\x79{";
const TAGGED_PREFIX_BYTES: usize = TAGGED.len() + 4;

/// The prefix of [`Database::UPLOADS`]: that of database 0, and a zero byte, which leaves the checksum at 0. In no
/// release does a client's key begin like that, so the stored keys of earlier releases stay where they are.
const UPLOAD_PREFIX: [u8; PREFIX_BYTES + 1] = *b"\xff\xc0\xdb\xfe\x01\x00\x1a\x79\x00";

/// What stands before a name in its key.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub struct Prefix {
    bytes: [u8; TAGGED_PREFIX_BYTES],
    len: u8,
}

impl Prefix {
    #[inline]
    fn of(parts: &[&[u8]]) -> Self {
        let mut prefix = Self::default();
        for &byte in parts.iter().copied().flatten() {
            prefix.bytes[usize::from(prefix.len)] = byte;
            prefix.len += 1;
        }
        prefix
    }
}

impl Deref for Prefix {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.bytes[..self.len.into()]
    }
}

/// The hash tag in the prefix of a key: two bytes that have the slot of the tag for which they stand.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Tag([u8; 2]);

impl Tag {
    pub(crate) fn of(slot: Slot) -> Self {
        let mut candidates = (slot.number()..=u16::MAX).step_by(SLOT_COUNT.into()).map(crc16_preimage);
        Self(candidates.find(|bytes| !bytes.contains(&b'}')).expect("each slot has such bytes"))
    }

    pub(crate) fn slot(self) -> Slot {
        Slot::of_key(&self.0)
    }
}

/// One of the databases that SELECT chooses from.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Database(u16);

impl Database {
    /// How many databases there can be. The flush marker of a database has one byte for its number on disk.
    pub const COUNT: u16 = 256;
    /// How many of them are basic. A node offers these by default.
    pub const BASIC_COUNT: u16 = 16;
    /// The database of a connection that has selected none.
    pub const DEFAULT: Self = Self(0);
    /// The hidden database of the commit records, which nodes keep for themselves.
    pub const INTERNAL: Self = Self(Self::COUNT);
    /// The hidden database of the large values that clients are writing part by part: see [`upload_key`].
    pub const UPLOADS: Self = Self(Self::COUNT + 1);

    /// The database with this number, if there is one.
    #[must_use]
    pub fn new(number: u16) -> Option<Self> {
        (number < Self::COUNT).then_some(Self(number))
    }

    /// Every database, in order.
    pub fn all() -> impl Iterator<Item = Self> {
        (0..Self::COUNT).map(Self)
    }

    /// Whether it is beyond the 16 databases that a node offers by default.
    #[must_use]
    pub fn is_extended(self) -> bool {
        (Self::BASIC_COUNT..Self::COUNT).contains(&self.0)
    }

    /// Whether no client can select it. Its keys are in no report, event or backup.
    #[must_use]
    #[inline]
    pub fn is_hidden(self) -> bool {
        self.0 >= Self::COUNT
    }

    /// The database of a key.
    #[must_use]
    #[inline]
    pub fn of(key: &[u8]) -> Self {
        split(key).map_or(Self::DEFAULT, |(database, _)| database)
    }

    /// Its number.
    #[must_use]
    pub fn number(self) -> u16 {
        self.0
    }

    /// The key that `name` has in this database, unless a rule gives it a hash tag.
    #[must_use]
    pub fn qualify(self, name: &[u8]) -> Bytes {
        [&*self.prefix_for(name, None), name].concat().into()
    }

    /// What stands before `name` in its key. The keys of hidden databases get no tag.
    #[inline]
    pub(crate) fn prefix_for(self, name: &[u8], tag: Option<Tag>) -> Prefix {
        match (tag, u8::try_from(self.0)) {
            (Some(Tag(tag)), Ok(number)) => Prefix::of(&[&TAGGED, &tag, &[b'}', number]]),
            _ if self == Self::UPLOADS => Prefix::of(&[&UPLOAD_PREFIX]),
            _ if self != Self::DEFAULT || has_prefix(name) => Prefix::of(&[&self.prefix()]),
            _ => Prefix::default(),
        }
    }

    fn prefix(self) -> [u8; PREFIX_BYTES] {
        let mut prefix = [0; PREFIX_BYTES];
        let (head, checksum) = prefix.split_at_mut(MAGIC.len() + 2);
        head[..MAGIC.len()].copy_from_slice(&MAGIC);
        head[MAGIC.len()..].copy_from_slice(&self.code());
        checksum.copy_from_slice(&crc16(head).to_be_bytes());
        prefix
    }

    fn code(self) -> [u8; 2] {
        u8::try_from(self.0).map_or(INTERNAL_CODE, |number| [1 + number / GROUP_SIZE * GROUP_STEP, number % GROUP_SIZE])
    }

    /// The only database that may have this code.
    fn of_code(code @ [group, place]: [u8; 2]) -> Option<Self> {
        if code == INTERNAL_CODE {
            return Some(Self::INTERNAL);
        }
        Self::new(u16::from(group / GROUP_STEP) * u16::from(GROUP_SIZE) + u16::from(place))
    }
}

/// The hidden key that collects the parts of a value for `key`, in the upload with this `id`.
///
/// It has the slot of `key`, and so the same replicas, which can move the value without sending it. It also contains
/// `key`, so a client reaches only the uploads of keys that it may write.
#[must_use]
pub fn upload_key(key: &[u8], id: i64) -> Bytes {
    let Tag(tag) = Tag::of(Slot::of_key(key));
    Database::UPLOADS.qualify(&[b"{", &tag[..], b"}", &id.to_be_bytes(), key].concat())
}

/// The name of a key, as clients of its database know it.
#[must_use]
#[inline]
pub fn name_of(key: &[u8]) -> &[u8] {
    split(key).map_or(key, |(_, name)| name)
}

/// Whether these bytes begin with the prefix of a database.
#[must_use]
#[inline]
pub fn has_prefix(bytes: &[u8]) -> bool {
    split(bytes).is_some()
}

/// Whether a name with a prefix may be among these bytes. Long ones are not searched.
#[must_use]
#[inline]
pub fn may_contain_prefix(bytes: &[u8]) -> bool {
    const SEARCHED_BYTES_MAX: usize = 128 << 10;
    bytes.len() > SEARCHED_BYTES_MAX || memchr::memchr(MAGIC[0], bytes).is_some()
}

#[inline]
fn split(key: &[u8]) -> Option<(Database, &[u8])> {
    if key.first() == Some(&MAGIC[0]) { split_prefix(key) } else { None }
}

#[cold]
fn split_prefix(key: &[u8]) -> Option<(Database, &[u8])> {
    if let Some([_, _, b'}', number, name @ ..]) = key.strip_prefix(&TAGGED) {
        return Some((Database((*number).into()), name));
    }
    if let Some(name) = key.strip_prefix(&UPLOAD_PREFIX) {
        return Some((Database::UPLOADS, name));
    }
    let (prefix, name) = key.split_first_chunk::<PREFIX_BYTES>()?;
    let database = Database::of_code([prefix[MAGIC.len()], prefix[MAGIC.len() + 1]])?;
    (*prefix == database.prefix()).then_some((database, name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::Slot;

    #[test]
    fn a_key_tells_its_database_and_has_the_slot_of_its_name() {
        let imitations = Database::all().map(|database| Bytes::from([&database.prefix()[..], b"k"].concat()));
        for name in ["", "k", "{tag}k", "a}b", "{}k"].map(Bytes::from).into_iter().chain(imitations) {
            for database in Database::all().chain([Database::INTERNAL, Database::UPLOADS]) {
                let key = database.qualify(&name);
                assert_eq!((Database::of(&key), name_of(&key)), (database, &name[..]));
                assert_eq!(Slot::of_key(&key), Slot::of_key(&name));
            }
        }
    }

    #[test]
    fn a_key_with_a_tag_has_the_slot_of_that() {
        assert_eq!(TAGGED[..PREFIX_BYTES], Database::DEFAULT.prefix());
        for (slot, database) in Slot::all().zip((0..Database::COUNT).map(Database).cycle()) {
            let key = [&*database.prefix_for(b"{}k", Some(Tag::of(slot))), b"{}k"].concat();
            assert_eq!((Slot::of_key(&key), Tag::of(slot).slot()), (slot, slot));
            assert_eq!((Database::of(&key), name_of(&key)), (database, &b"{}k"[..]));
            assert_eq!(name_of(&Database::DEFAULT.qualify(&key)), key, "no name reaches it");
        }
    }

    #[test]
    fn the_key_of_an_upload_is_hidden_and_has_the_slot_of_its_key() {
        let tagged = [&*Database(3).prefix_for(b"k", Some(Tag::of(Slot::FIRST))), b"k"].concat();
        for key in [&b""[..], b"queue", b"{tag}:queue", b"open{brace", b"{}empty", &tagged] {
            let hidden = upload_key(key, 7);
            assert!(Database::of(&hidden).is_hidden());
            assert_eq!(Slot::of_key(&hidden), Slot::of_key(key));
            assert_ne!(hidden, upload_key(key, 8));
            assert_eq!(name_of(&Database::DEFAULT.qualify(&hidden)), hidden, "no name reaches it");
        }
    }

    #[test]
    fn prefixes_never_change() {
        assert_eq!(Database::UPLOADS.qualify(b"k"), [&Database::DEFAULT.prefix()[..], b"\0k"].concat());
        assert_eq!(
            Database(3).prefix_for(b"k", Some(Tag::of(Slot::of_key(b"mail"))))[PREFIX_BYTES..],
            *b"{\xa4\x85}\x03"
        );
        for (database, head) in [
            (Database(1), b"\xff\xc0\xdb\xfe\x01\x01"),
            (Database(15), b"\xff\xc0\xdb\xfe\x01\x0f"),
            (Database::INTERNAL, b"\xff\xc0\xdb\xfe\x01\x10"),
            (Database(16), b"\xff\xc0\xdb\xfe\x04\x00"),
            (Database(255), b"\xff\xc0\xdb\xfe\x2e\x0f"),
        ] {
            assert!(database.prefix().starts_with(head), "{database:?}");
        }
    }

    #[test]
    fn a_name_of_the_default_database_is_its_key() {
        assert_eq!(Database::DEFAULT.qualify(b"\xffname"), b"\xffname"[..]);
    }
}
