//! Payloads of DUMP and RESTORE: a type, a value, the format's version in two bytes, and a checksum in eight. Those of
//! FUNCTION DUMP have the records of libraries in place of the type and the value.

use super::decode::{self, Decoded};
use super::encode::ValueEncoder;
use super::format::{RdbVersion, opcode, value_type};
use super::input::Input;
use super::parts::{self, EarlierParts, Parts};
use super::{RdbError, StreamFormat, crc64, encode, module, output};
use crate::value::pieces::PIECE_BYTES;
use crate::value::{Kind, Stream, Value, ValueRef};

/// Room for the type, a length, the version and the checksum.
const FRAME_BYTES: usize = 16;
/// The version and the checksum.
pub(super) const FOOTER_BYTES: usize = 10;

/// The payload of a value, in the oldest version that holds all of it, so that as many servers as possible restore it.
#[must_use]
pub fn dump(value: ValueRef<'_>) -> Vec<u8> {
    dump_as(value, encode::oldest_version(value), StreamFormat::Old)
}

/// The reply to DUMP. Its streams have the format of Redis 8.8, whereas those in files and backups have the old one.
#[must_use]
pub fn dump_for_client(value: ValueRef<'_>) -> Vec<u8> {
    dump_as(value, encode::oldest_version(value), StreamFormat::New)
}

/// The payload of as much of a value as `version` holds.
#[must_use]
pub fn dump_as(value: ValueRef<'_>, version: RdbVersion, streams: StreamFormat) -> Vec<u8> {
    let mut out = Vec::with_capacity(value.byte_len() + FRAME_BYTES);
    out.push(encode::record_type(value, version));
    ValueEncoder::begin(&mut out, value, version, streams).append(&mut out, usize::MAX, value);
    with_footer(out, version)
}

/// The bytes of [`dump`], piece by piece.
#[derive(Clone, Debug)]
pub struct PayloadEncoder {
    value: Value,
    version: RdbVersion,
    /// The first bytes, until they are appended.
    head: Vec<u8>,
    body: ValueEncoder,
    checksum: u64,
    len: usize,
}

impl PayloadEncoder {
    /// Begins to encode a value. This takes a pass over it, which finds the length of the payload.
    #[must_use]
    pub fn new(value: Value, streams: StreamFormat) -> Self {
        let version = encode::oldest_version(value.as_ref());
        let mut head = vec![encode::record_type(value.as_ref(), version)];
        let body = ValueEncoder::begin(&mut head, value.as_ref(), version, streams);
        let mut len = head.len() + FOOTER_BYTES;
        let mut trial = body.clone();
        let mut piece = Vec::new();
        let mut is_complete = false;
        while !is_complete {
            piece.clear();
            is_complete = trial.append(&mut piece, PIECE_BYTES, value.as_ref());
            len += piece.len();
        }
        Self { value, version, head, body, checksum: 0, len }
    }

    /// About the most memory that [`Self::new`] takes for a value, in constant time.
    #[must_use]
    pub fn memory_for(value: ValueRef<'_>) -> usize {
        match Stream::open(Some(value)) {
            Ok(stream) => stream.byte_len_of_groups(),
            Err(_) if value.kind() == Kind::Json => 2 * value.byte_len(),
            Err(_) => 0,
        }
    }

    /// The length of the whole payload.
    #[must_use]
    pub fn payload_len(&self) -> usize {
        self.len
    }

    /// The memory that it holds beside the value, which is much only for a document or for the groups of a stream.
    #[must_use]
    pub fn memory_len(&self) -> usize {
        self.body.memory_len()
    }

    /// Appends what follows until `out` has about `end` bytes. Returns whether the payload is complete, which ends its use.
    pub fn append(&mut self, out: &mut Vec<u8>, end: usize) -> bool {
        let start = out.len();
        out.append(&mut self.head);
        let is_complete = self.body.append(out, end, self.value.as_ref());
        if is_complete {
            out.extend_from_slice(&(self.version as u16).to_le_bytes());
        }
        self.checksum = crc64::update(self.checksum, &out[start..]);
        if is_complete {
            out.extend_from_slice(&self.checksum.to_le_bytes());
        }
        is_complete
    }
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

    /// Whether the servers of `version` restore it.
    #[must_use]
    pub fn is_read_by(self, version: RdbVersion) -> bool {
        version.reads(self.version)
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
        decode::value(&mut Input::new(&mut self.body), self.value_type, self.version, &mut Parts::default())
    }

    /// As [`Self::decode`], but `visit` gets all parts of a large value except the last, which is returned.
    ///
    /// # Errors
    /// The outer error is that of `visit`.
    pub fn decode_in_parts<E>(
        mut self,
        mut visit: impl FnMut(Value, EarlierParts) -> Result<(), E>,
    ) -> Result<Result<(Decoded, EarlierParts), RdbError>, E> {
        parts::visiting(
            |(part, earlier)| visit(part, earlier),
            |visit| {
                let mut visit = |part, earlier| visit((part, earlier));
                let mut parts = Parts::new(&mut visit);
                let last = decode::value(&mut Input::new(&mut self.body), self.value_type, self.version, &mut parts)?;
                Ok((last, parts.earlier))
            },
        )
    }
}
