//! Writes an RDB file key by key.

use std::io::{self, Write};

use super::encode::ValueEncoder;
use super::format::{RdbVersion, opcode};
use super::index::IndexDefinition;
use super::payload::FOOTER_BYTES;
use super::{StoredPayload, StreamFormat, crc64, encode, increment, output};
use crate::database::{Database, name_of};
use crate::time::UnixMs;
use crate::value::ValueRef;
use crate::value::pieces::PIECE_BYTES;

/// The largest buffer that is kept from one key to the next.
const KEPT_BYTES_MAX: usize = 4 * PIECE_BYTES;

/// The writer of a file that Redis and Valkey load. They refuse a file that has a key twice.
pub struct Writer<W> {
    sink: W,
    /// The version whose record types are used.
    version: RdbVersion,
    streams: StreamFormat,
    checksum: u64,
    database: Option<u64>,
    /// The buffer in which a key is encoded.
    record: Vec<u8>,
}

/// A key whose value [`Writer::copy_piece`] copies from a payload of ringkv while that arrives.
pub struct PayloadCopy {
    /// The key as it is stored, with the prefix of its database.
    key: Vec<u8>,
    expires_at: Option<UnixMs>,
    /// How many bytes of the payload have arrived.
    position: usize,
    /// Where the value ends in the payload. It begins behind the type.
    value_end: usize,
}

impl PayloadCopy {
    /// The copy for a stored `key` whose payload has this length. An empty payload writes no key.
    #[must_use]
    pub fn new(key: &[u8], expires_at: Option<UnixMs>, payload_len: usize) -> Self {
        let value_end = payload_len.saturating_sub(FOOTER_BYTES);
        Self { key: key.to_vec(), expires_at, position: 0, value_end }
    }
}

impl<W: Write> Writer<W> {
    /// Writes the header of a file that loses nothing to `sink`, which should be buffered.
    ///
    /// The header is written before the values are known. It names [`RdbVersion::Redis7`], so that most servers load the file.
    /// A hash with expiring fields gets the record type of Redis 7.4 all the same. Redis reads that in a file of any version, and a
    /// server that does not know the type refuses the file.
    ///
    /// # Errors
    /// Those of the sink.
    pub fn new(sink: W, now: UnixMs) -> io::Result<Self> {
        Ok(Self { version: RdbVersion::Redis74, ..Self::with_version(sink, RdbVersion::Redis7, now)? })
    }

    /// As [`Self::new`], for a file of this version, which leaves out what that has no place for.
    ///
    /// # Errors
    /// Those of the sink.
    pub fn with_version(sink: W, version: RdbVersion, now: UnixMs) -> io::Result<Self> {
        let mut header = match version {
            RdbVersion::Valkey9 => format!("VALKEY{:03}", version as u16).into_bytes(),
            _ => format!("REDIS{:04}", version as u16).into_bytes(),
        };
        for (name, value) in [("ringkv-ver", env!("CARGO_PKG_VERSION")), ("ctime", &(now.0 / 1000).to_string())] {
            header.push(opcode::AUXILIARY);
            output::string(&mut header, name.as_bytes());
            output::string(&mut header, value.as_bytes());
        }
        let mut writer =
            Self { sink, version, streams: StreamFormat::Old, checksum: 0, database: None, record: Vec::new() };
        writer.write(&header)?;
        Ok(writer)
    }

    /// The same writer with this format of streams in place of the old one.
    #[must_use]
    pub fn with_streams(self, streams: StreamFormat) -> Self {
        Self { streams, ..self }
    }

    /// The version that says what the file has a place for.
    pub fn version(&self) -> RdbVersion {
        self.version
    }

    /// Writes the text of a library of functions, which Redis reads from [`RdbVersion::Redis7`] on.
    ///
    /// # Errors
    /// Those of the sink.
    pub fn library(&mut self, source: &[u8]) -> io::Result<()> {
        let mut record = vec![opcode::FUNCTIONS];
        output::string(&mut record, source);
        self.write(&record)
    }

    /// Writes the definition of a search index, which only ringkv reads.
    ///
    /// # Errors
    /// Those of the sink.
    pub fn index(&mut self, index: &IndexDefinition) -> io::Result<()> {
        self.field(Vec::new(), super::index::FIELD, &index.encode())
    }

    /// Makes the file an increment, which only [`Reader::of_increment`](super::Reader::of_increment) reads.
    ///
    /// # Errors
    /// If writing to the sink fails.
    pub fn increment_header(&mut self, header: &[u8]) -> io::Result<()> {
        self.field(Vec::new(), increment::HEADER, header)
    }

    /// Says in an increment that a key does not exist.
    ///
    /// # Errors
    /// If writing to the sink fails.
    pub fn deletion(&mut self, database: u64, key: &[u8]) -> io::Result<()> {
        let mut record = Vec::new();
        self.select(&mut record, database);
        self.field(record, increment::DELETION, key)
    }

    /// Writes an auxiliary field behind what `record` has.
    fn field(&mut self, mut record: Vec<u8>, name: &[u8], value: &[u8]) -> io::Result<()> {
        record.push(opcode::AUXILIARY);
        output::string(&mut record, name);
        output::string(&mut record, value);
        self.write(&record)
    }

    fn select(&mut self, record: &mut Vec<u8>, database: u64) {
        if self.database.replace(database) != Some(database) {
            record.push(opcode::SELECT);
            output::length(record, database);
        }
    }

    /// Writes a key.
    ///
    /// # Errors
    /// Those of the sink.
    pub fn entry(
        &mut self,
        database: u64,
        key: &[u8],
        expires_at: Option<UnixMs>,
        value: ValueRef<'_>,
    ) -> io::Result<()> {
        let mut encoder = self.write_record(|writer, record| {
            writer.append_key(record, (database, key), expires_at, encode::record_type(value, writer.version));
            ValueEncoder::begin(record, value, writer.version, writer.streams)
        })?;
        while !self.write_record(|_, record| encoder.append(record, PIECE_BYTES, value))? {}
        Ok(())
    }

    /// Whether [`Self::copy_entry`] gives the file the same value as decoding the payload would.
    pub fn can_copy(&self, payload: &StoredPayload<'_>) -> bool {
        payload.is_read_by(self.version) && (self.streams == StreamFormat::Old || !payload.depends_on_stream_format())
    }

    /// Writes a key whose value is copied from a payload.
    ///
    /// # Errors
    /// Those of the sink and of the payload's file.
    pub fn copy_entry(
        &mut self,
        database: u64,
        key: &[u8],
        expires_at: Option<UnixMs>,
        payload: &StoredPayload<'_>,
    ) -> io::Result<()> {
        self.write_record(|writer, record| writer.append_key(record, (database, key), expires_at, payload.value_type))?;
        payload.for_each_piece(|piece| self.write(piece))
    }

    /// Writes what the next `piece` of a payload has of the key. The file has to be one of [`Self::new`], which takes
    /// the value of every payload of ringkv as it is.
    ///
    /// # Errors
    /// Those of the sink.
    pub fn copy_piece(&mut self, copy: &mut PayloadCopy, piece: &[u8]) -> io::Result<()> {
        let mut content = &piece[..piece.len().min(copy.value_end.saturating_sub(copy.position))];
        if copy.position == 0
            && let Some(&value_type) = content.split_off_first()
        {
            let database = Database::of(&copy.key).number().into();
            self.write_record(|writer, record| {
                writer.append_key(record, (database, name_of(&copy.key)), copy.expires_at, value_type);
            })?;
        }
        copy.position += piece.len();
        self.write(content)
    }

    fn append_key(
        &mut self,
        record: &mut Vec<u8>,
        (database, key): (u64, &[u8]),
        expiry: Option<UnixMs>,
        value_type: u8,
    ) {
        self.select(record, database);
        if let Some(UnixMs(time)) = expiry {
            record.push(opcode::EXPIRY_MS);
            record.extend_from_slice(&time.to_le_bytes());
        }
        record.push(value_type);
        output::string(record, key);
    }

    /// Writes what `fill` appends to an empty buffer.
    fn write_record<T>(&mut self, fill: impl FnOnce(&mut Self, &mut Vec<u8>) -> T) -> io::Result<T> {
        let mut record = std::mem::take(&mut self.record);
        record.clear();
        let result = fill(self, &mut record);
        self.write(&record)?;
        if record.capacity() <= KEPT_BYTES_MAX {
            self.record = record;
        }
        Ok(result)
    }

    /// Writes the end of the file, without which no reader accepts it, and returns the flushed sink.
    ///
    /// # Errors
    /// Those of the sink.
    pub fn finish(mut self) -> io::Result<W> {
        self.write(&[opcode::END])?;
        self.sink.write_all(&self.checksum.to_le_bytes())?;
        self.sink.flush()?;
        Ok(self.sink)
    }

    /// The sink, to take from it what was written so far.
    pub fn sink_mut(&mut self) -> &mut W {
        &mut self.sink
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.checksum = crc64::update(self.checksum, bytes);
        self.sink.write_all(bytes)
    }
}
