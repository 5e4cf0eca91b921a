//! Writes an RDB file from payloads of DUMP, whose values it copies without decoding them if the file's version has
//! their record type.

use std::io::{self, Write};

use super::format::{RdbVersion, opcode, value_type};
use super::{Payload, crc64, encode, output};
use crate::time::UnixMs;
use crate::value::Kind;

/// The writer of a file that Redis and Valkey load. They refuse a file that has a key twice.
pub struct Writer<W> {
    sink: W,
    version: RdbVersion,
    checksum: u64,
    database: Option<u64>,
}

impl<W: Write> Writer<W> {
    /// Writes the header to `sink`, which should be buffered.
    ///
    /// # Errors
    /// Those of the sink.
    pub fn new(sink: W, now: UnixMs) -> io::Result<Self> {
        Self::with_version(sink, RdbVersion::Redis7, now)
    }

    /// As [`Self::new`], for a file of this version, which leaves out what that has no place for.
    ///
    /// # Errors
    /// Those of the sink.
    pub fn with_version(sink: W, version: RdbVersion, now: UnixMs) -> io::Result<Self> {
        let mut header = format!("REDIS{:04}", version as u16).into_bytes();
        for (name, value) in [("ringkv-ver", env!("CARGO_PKG_VERSION")), ("ctime", &(now.0 / 1000).to_string())] {
            header.push(opcode::AUXILIARY);
            output::string(&mut header, name.as_bytes());
            output::string(&mut header, value.as_bytes());
        }
        let mut writer = Self { sink, version, checksum: 0, database: None };
        writer.write(&header)?;
        Ok(writer)
    }

    /// Writes a key, and returns the kind of its value.
    ///
    /// # Errors
    /// Those of the sink, and `InvalidData` for an encoding that [`dump`](super::dump) does not write.
    pub fn entry(
        &mut self,
        database: u64,
        key: &[u8],
        expires_at: Option<UnixMs>,
        payload: Payload<'_>,
    ) -> io::Result<Kind> {
        let kind = match payload.value_type {
            value_type::STRING => Kind::String,
            value_type::HASH => Kind::Hash,
            value_type::LIST => Kind::List,
            value_type::SET => Kind::Set,
            value_type::SORTED_SET => Kind::SortedSet,
            value_type::STREAM_1 | value_type::STREAM_2 => Kind::Stream,
            other => {
                let reason = format!("this release does not write record type {other}");
                return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
            }
        };
        let mut head = Vec::new();
        if self.database.replace(database) != Some(database) {
            head.push(opcode::SELECT);
            output::length(&mut head, database);
        }
        if let Some(UnixMs(time)) = expires_at {
            head.push(opcode::EXPIRY_MS);
            head.extend_from_slice(&time.to_le_bytes());
        }
        let mut converted = Vec::new();
        if payload.value_type == value_type::STREAM_2 && self.version == RdbVersion::Redis5 {
            let decoded = payload.decode().map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
            encode::value(&mut converted, decoded.value.ok_or(io::ErrorKind::InvalidData)?.as_ref(), self.version);
        }
        let (&value_type, body) = converted.split_first().unwrap_or((&payload.value_type, payload.body));
        head.push(value_type);
        output::string(&mut head, key);
        self.write(&head)?;
        self.write(body)?;
        Ok(kind)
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
