//! Payloads of DUMP and RESTORE: a type, a value, the format's version in two bytes, and a checksum in eight. Those of
//! FUNCTION DUMP have the records of libraries in place of the type and the value.

use super::decode::{self, Decoded};
use super::format::{RdbVersion, opcode, value_type};
use super::input::Input;
use super::{RdbError, StreamFormat, crc64, encode, module, output};
use crate::value::ValueRef;

/// Room for the type, a length, the version and the checksum.
const FRAME_BYTES: usize = 16;

/// The payload of a value, in the oldest version that holds all of it, so that as many servers as possible restore it.
#[must_use]
pub fn dump(value: ValueRef<'_>) -> Vec<u8> {
    dump_as(value, encode::oldest_version(value), StreamFormat::Old)
}

/// The payload of as much of a value as `version` holds.
#[must_use]
pub fn dump_as(value: ValueRef<'_>, version: RdbVersion, streams: StreamFormat) -> Vec<u8> {
    let mut out = Vec::with_capacity(value.byte_len() + FRAME_BYTES);
    out.push(0);
    out[0] = encode::value(&mut out, value, version, streams);
    with_footer(out, version)
}

/// The payload of FUNCTION DUMP for libraries with these texts.
#[must_use]
pub fn dump_libraries<'a>(sources: impl IntoIterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut out = Vec::new();
    for source in sources {
        out.push(opcode::FUNCTIONS);
        output::string(&mut out, source);
    }
    with_footer(out, RdbVersion::Redis7)
}

/// The texts of the libraries in a payload of FUNCTION DUMP of any version.
///
/// # Errors
/// [`RdbError::Checksum`] if the checksum is missing or wrong, and [`RdbError::UnknownType`] for a record that is no library.
pub fn libraries_in(payload: &[u8]) -> Result<Vec<Vec<u8>>, RdbError> {
    let (mut records, mut sources) = (without_footer(payload)?.0, Vec::new());
    while let Some(&record_type) = records.split_off_first() {
        if record_type != opcode::FUNCTIONS {
            return Err(RdbError::UnknownType(record_type));
        }
        sources.push(Input::new(&mut records).string()?);
    }
    Ok(sources)
}

/// What stands before the footer, and the version.
fn without_footer(payload: &[u8]) -> Result<(&[u8], u16), RdbError> {
    let (checked, checksum) = payload.split_last_chunk().ok_or(RdbError::Checksum)?;
    let (content, version) = checked.split_last_chunk().ok_or(RdbError::Checksum)?;
    if crc64::update(0, checked) != u64::from_le_bytes(*checksum) {
        return Err(RdbError::Checksum);
    }
    Ok((content, u16::from_le_bytes(*version)))
}

fn with_footer(mut out: Vec<u8>, version: RdbVersion) -> Vec<u8> {
    out.extend_from_slice(&(version as u16).to_le_bytes());
    let checksum = crc64::update(0, &out);
    out.extend_from_slice(&checksum.to_le_bytes());
    out
}

/// A payload whose checksum is right.
#[derive(Clone, Copy, Debug)]
pub struct Payload<'a> {
    pub(super) value_type: u8,
    pub(super) body: &'a [u8],
    pub(super) version: u16,
}

impl<'a> Payload<'a> {
    /// Checks the frame of a payload of any version.
    ///
    /// # Errors
    /// [`RdbError::Checksum`] if the checksum is missing or wrong, and [`RdbError::Truncated`] if there is no value.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, RdbError> {
        let (object, version) = without_footer(bytes)?;
        let (&value_type, body) = object.split_first().ok_or(RdbError::Truncated)?;
        Ok(Self { value_type, body, version })
    }

    /// Whether the servers of `version` restore it. Redis and Valkey share the versions up to that of Redis 7.0.
    #[must_use]
    pub fn is_read_by(self, version: RdbVersion) -> bool {
        self.version == version as u16 || self.version <= (version as u16).min(RdbVersion::Redis7 as u16)
    }

    /// Whether these bytes begin as the payload of a JSON document does.
    #[must_use]
    pub fn is_of_document(bytes: &[u8]) -> bool {
        let Some((&value_type::MODULE, mut body)) = bytes.split_first() else { return false };
        Input::new(&mut body).length().is_ok_and(module::is_document)
    }

    /// The value. As in Redis, bytes behind it are ignored.
    ///
    /// # Errors
    /// If the value is malformed or of an unknown type.
    pub fn decode(mut self) -> Result<Decoded, RdbError> {
        decode::value(&mut Input::new(&mut self.body), self.value_type, self.version)
    }
}
