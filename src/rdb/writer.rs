//! Writes an RDB file from payloads of DUMP, whose values it copies without decoding them.

use std::io::{self, Write};

use super::format::{VERSION, opcode, value_type};
use super::{Payload, crc64, output};
use crate::time::UnixMs;
use crate::value::Kind;

/// The writer of a file that Redis 7.0 and later and Valkey load. They refuse a file that has a key twice.
pub struct Writer<W> {
    sink: W,
    checksum: u64,
    database: Option<u64>,
}

impl<W: Write> Writer<W> {
    /// Writes the header to `sink`, which should be buffered.
    ///
    /// # Errors
    /// Those of the sink.
    pub fn new(sink: W, now: UnixMs) -> io::Result<Self> {
        let mut header = format!("REDIS{VERSION:04}").into_bytes();
        for (name, value) in [("ringkv-ver", env!("CARGO_PKG_VERSION")), ("ctime", &(now.0 / 1000).to_string())] {
            header.push(opcode::AUXILIARY);
            output::string(&mut header, name.as_bytes());
            output::string(&mut header, value.as_bytes());
        }
        let mut writer = Self { sink, checksum: 0, database: None };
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
            value_type::STREAM_2 => Kind::Stream,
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
        head.push(payload.value_type);
        output::string(&mut head, key);
        self.write(&head)?;
        self.write(payload.body)?;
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
