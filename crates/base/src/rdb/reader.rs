//! Reads an RDB file key by key, with one value or one part of a value in memory at a time.

use std::io::{self, Read};

use super::decode::{self, Decoded};
use super::format::{FIRST_VALKEY_VERSION, FIRST_VERSION_WITH_CHECKSUM, opcode};
use super::index::{self, IndexDefinition};
use super::input::{Input, parse};
use super::parts::{self, EarlierParts, Parts};
use super::{RdbError, Unsupported, crc64, increment, module, skip};
use crate::time::UnixMs;
use crate::value::Value;

type VisitItem<'a> = &'a mut dyn FnMut(Item) -> Result<(), RdbError>;

/// A key with all that a file says about it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// The number of its database.
    pub database: u64,
    /// Its name.
    pub key: Vec<u8>,
    /// When it expires, which may be in the past.
    pub expires_at: Option<UnixMs>,
    /// Its value, or one part of that.
    pub content: Decoded,
    /// The parts of the value that have come before this one.
    pub earlier: EarlierParts,
    /// Whether further parts follow.
    pub has_more: bool,
}

impl Entry {
    /// A key with its whole value.
    #[must_use]
    pub fn new(database: u64, key: Vec<u8>, expires_at: Option<UnixMs>, content: Decoded) -> Self {
        Self { database, key, expires_at, content, earlier: EarlierParts::default(), has_more: false }
    }

    /// Whether it has all of its value.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.earlier.count == 0 && !self.has_more
    }

    /// When the key ceases to exist. A hash does so with its last field, of which a part does not know.
    #[must_use]
    pub fn ends_at(&self) -> Option<UnixMs> {
        match &self.content.value {
            Some(value) if self.is_whole() => value.as_ref().ends_at(self.expires_at),
            _ => self.expires_at,
        }
    }

    /// The same key with a part of its value that is not the last.
    #[must_use]
    pub fn with_part(&self, part: Value, earlier: EarlierParts) -> Self {
        let content = Decoded { value: Some(part), unsupported: Vec::new() };
        Self { earlier, has_more: true, ..Self::new(self.database, self.key.clone(), self.expires_at, content) }
    }
}

/// What a file holds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Item {
    /// A key.
    Entry(Entry),
    /// A key with a part of its large value. Further parts follow, and the last is an [`Item::Entry`].
    Part(Entry),
    /// The text of a library of FUNCTION LOAD.
    Library(Vec<u8>),
    /// A search index of ringkv.
    Index(IndexDefinition),
    /// A record beside the keys that ringkv cannot keep.
    Unsupported(Unsupported),
}

impl From<Entry> for Item {
    fn from(entry: Entry) -> Self {
        if entry.has_more { Self::Part(entry) } else { Self::Entry(entry) }
    }
}

/// A source that counts and sums its bytes.
struct Checksummed<R> {
    source: R,
    position: u64,
    checksum: u64,
}

impl<R: Read> Read for Checksummed<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.source.read(buffer)?;
        self.position += len as u64;
        self.checksum = crc64::update(self.checksum, &buffer[..len]);
        Ok(len)
    }
}

/// The reader of a file. It takes no byte beyond the file's end from its source, which should be buffered.
pub struct Reader<R> {
    source: Checksummed<R>,
    version: u16,
    database: u64,
    replication_database: u64,
    is_base_of_log: bool,
    /// `None` unless an increment is expected.
    increment_header: Option<Vec<u8>>,
}

impl<R: Read> Reader<R> {
    /// Reads the header, which may name any version.
    ///
    /// # Errors
    /// If the source fails or holds no RDB file.
    pub fn new(source: R) -> Result<Self, RdbError> {
        let mut source = Checksummed { source, position: 0, checksum: 0 };
        let header = Input::new(&mut source).array::<9>()?;
        let digits = header.strip_prefix(b"REDIS").or_else(|| header.strip_prefix(b"VALKEY"));
        let version = digits.and_then(parse).ok_or(RdbError::NotRdb)?;
        Ok(Self {
            source,
            version,
            database: 0,
            replication_database: 0,
            is_base_of_log: false,
            increment_header: None,
        })
    }

    /// As [`Self::new`], for an increment of a continuous backup. A deleted key is an entry without a value.
    ///
    /// # Errors
    /// If the source fails or holds no RDB file.
    pub fn of_increment(source: R) -> Result<Self, RdbError> {
        Ok(Self { increment_header: Some(Vec::new()), ..Self::new(source)? })
    }

    /// The header of an increment, once an item or the end has been read.
    pub fn increment_header(&self) -> &[u8] {
        self.increment_header.as_deref().unwrap_or_default()
    }

    /// How many bytes were read.
    pub fn position(&self) -> u64 {
        self.source.position
    }

    /// The database that is selected in the replication stream which follows this file.
    pub fn replication_database(&self) -> u64 {
        self.replication_database
    }

    /// Whether Redis wrote this file as the first part of an append-only file, as far as it has been read.
    pub fn is_base_of_log(&self) -> bool {
        self.is_base_of_log
    }

    /// The next item, or `None` at the end. Only then has the checksum been verified.
    ///
    /// # Errors
    /// If the source fails, or the file is damaged or holds a record of an unknown type.
    pub fn next_item(&mut self) -> Result<Option<Item>, RdbError> {
        self.read_item(None)
    }

    /// As [`Self::next_item`], but `visit` first gets each [`Item::Part`] of a large value.
    ///
    /// # Errors
    /// The outer error is that of `visit`.
    pub fn next_item_in_parts<E>(
        &mut self,
        visit: impl FnMut(Item) -> Result<(), E>,
    ) -> Result<Result<Option<Item>, RdbError>, E> {
        parts::visiting(visit, |visit| self.read_item(Some(visit)))
    }

    fn read_item(&mut self, visit: Option<VisitItem<'_>>) -> Result<Option<Item>, RdbError> {
        let input = &mut Input::new(&mut self.source);
        let (mut expires_at, mut metadata) = (None, None);
        let unsupported = loop {
            match input.byte()? {
                opcode::END => return self.verify_checksum().map(|()| None),
                opcode::SELECT => self.database = input.length()?,
                opcode::EXPIRY_MS => expires_at = Some(UnixMs(input.time()?)),
                opcode::EXPIRY_SECONDS => {
                    expires_at = Some(UnixMs(u64::from(u32::from_le_bytes(input.array()?)) * 1000));
                }
                opcode::FREQUENCY => drop(input.byte()?),
                opcode::IDLE_TIME => input.skip_lengths(1)?,
                opcode::DATABASE_SIZES => input.skip_lengths(2)?,
                opcode::SLOT_SIZES => input.skip_lengths(3)?,
                opcode::AUXILIARY => match (input.string()?.as_slice(), input.string()?) {
                    (b"repl-stream-db", number) => self.replication_database = parse(&number).unwrap_or(0),
                    (b"aof-base" | b"aof-preamble", flag) => self.is_base_of_log = flag == b"1",
                    (b"keydb-subexpire-when", _) => break Unsupported::FieldExpiries,
                    (increment::HEADER, header) => *self.increment_header.as_mut().ok_or(RdbError::Increment)? = header,
                    (increment::DELETION, key) if self.increment_header.is_some() => {
                        return Ok(Some(Item::Entry(Entry::new(self.database, key, None, Decoded::default()))));
                    }
                    (index::FIELD, bytes) => {
                        let index =
                            IndexDefinition::decode(&bytes).ok_or(RdbError::Invalid("the definition of an index"))?;
                        return Ok(Some(Item::Index(index)));
                    }
                    _ => {}
                },
                opcode::FUNCTIONS => return Ok(Some(Item::Library(input.string()?))),
                opcode::MODULE_DATA => break Unsupported::ModuleData(module::name_of(skip::module(input)?)),
                opcode::VALKEY_SLOT_IMPORT if self.version >= FIRST_VALKEY_VERSION => {
                    break skip::slot_migration(input)?;
                }
                opcode::KEY_METADATA => metadata = Some(skip::key_metadata(input)?),
                value_type => {
                    let mut entry = Entry::new(self.database, input.string()?, expires_at, Decoded::default());
                    let mut visit_part = visit.map(|visit| {
                        let entry = &entry;
                        move |part, earlier| visit(Item::Part(entry.with_part(part, earlier)))
                    });
                    let mut parts = visit_part.as_mut().map(|visit| Parts::new(visit)).unwrap_or_default();
                    let content = decode::value(input, value_type, self.version, &mut parts)?;
                    entry.earlier = parts.earlier;
                    entry.content = content;
                    entry.content.unsupported.extend(metadata);
                    return Ok(Some(Item::Entry(entry)));
                }
            }
        };
        Ok(Some(Item::Unsupported(unsupported)))
    }

    fn verify_checksum(&mut self) -> Result<(), RdbError> {
        if self.version < FIRST_VERSION_WITH_CHECKSUM {
            return Ok(());
        }
        let computed = self.source.checksum;
        let stated = u64::from_le_bytes(Input::new(&mut self.source).array()?);
        // A server with `rdbchecksum no` writes zero.
        if stated == computed || stated == 0 { Ok(()) } else { Err(RdbError::Checksum) }
    }
}
