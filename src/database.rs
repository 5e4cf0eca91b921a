//! Databases 0 to 15, as a prefix of their keys.
//!
//! Clients use *names*; the store, the peers and the disk see only *keys*, and know nothing of databases. In database 0
//! the key is the name, as it was before there were others. In any other it is a prefix of eight bytes and the name. A
//! name in database 0 that looks like such a key gets a prefix, too, so no name reaches into another database.
//!
//! The prefix ends with its own CRC16, which brings the checksum back to 0, and has no brace. So a key has the slot of
//! its name in every database.

use bytes::Bytes;

use crate::ring::crc16;

/// What every prefix begins with; no text in UTF-8 does. The number of the database and the checksum follow.
const MAGIC: [u8; 5] = [0xff, 0xc0, 0xdb, 0xfe, 0x01];
const PREFIX_BYTES: usize = 8;

/// One of the databases that SELECT chooses from.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Database(u8);

impl Database {
    /// How many databases there can be.
    pub const COUNT: u8 = 16;
    /// The database of a connection that has selected none.
    pub const DEFAULT: Self = Self(0);
    /// The keys that nodes keep for themselves. No client can select it.
    pub const INTERNAL: Self = Self(Self::COUNT);
    /// How many numbers there are, including that of [`Self::INTERNAL`].
    pub const NUMBERS: usize = Self::COUNT as usize + 1;

    /// The database with this number, if there is one.
    #[must_use]
    pub fn new(number: u8) -> Option<Self> {
        (number < Self::COUNT).then_some(Self(number))
    }

    /// Every database, in order.
    pub fn all() -> impl Iterator<Item = Self> {
        (0..Self::COUNT).map(Self)
    }

    /// The database of a key.
    #[must_use]
    #[inline]
    pub fn of(key: &[u8]) -> Self {
        split(key).map_or(Self::DEFAULT, |(database, _)| database)
    }

    /// Its number.
    #[must_use]
    pub fn number(self) -> u8 {
        self.0
    }

    /// The key that `name` has in this database.
    #[must_use]
    pub fn qualify(self, name: &[u8]) -> Bytes {
        [self.prefix_for(name).as_slice().as_flattened(), name].concat().into()
    }

    /// What stands before `name` in its key, if anything.
    #[must_use]
    pub fn prefix_for(self, name: &[u8]) -> Option<[u8; PREFIX_BYTES]> {
        (self != Self::DEFAULT || has_prefix(name)).then(|| self.prefix())
    }

    fn prefix(self) -> [u8; PREFIX_BYTES] {
        let mut prefix = [self.0; PREFIX_BYTES];
        let (head, checksum) = prefix.split_at_mut(MAGIC.len() + 1);
        head[..MAGIC.len()].copy_from_slice(&MAGIC);
        checksum.copy_from_slice(&crc16(head).to_be_bytes());
        prefix
    }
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
    let (prefix, name) = key.split_first_chunk::<PREFIX_BYTES>()?;
    let database = Database(prefix[MAGIC.len()]);
    (database <= Database::INTERNAL && *prefix == database.prefix()).then_some((database, name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::Slot;

    #[test]
    fn a_key_tells_its_database_and_has_the_slot_of_its_name() {
        let imitations = Database::all().map(|database| Bytes::from([&database.prefix()[..], b"k"].concat()));
        for name in ["", "k", "{tag}k", "a}b", "{}k"].map(Bytes::from).into_iter().chain(imitations) {
            for database in Database::all() {
                let key = database.qualify(&name);
                assert_eq!((Database::of(&key), name_of(&key)), (database, &name[..]));
                assert_eq!(Slot::of_key(&key), Slot::of_key(&name));
            }
        }
    }

    #[test]
    fn a_name_of_the_default_database_is_its_key() {
        assert_eq!(Database::DEFAULT.qualify(b"\xffname"), b"\xffname"[..]);
    }
}
