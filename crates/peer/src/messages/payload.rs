//! Values in messages between nodes: strings, collections, deltas, references and summaries.
//!
//! A value is one bulk string, and the word of its expiry says how to read it: a letter in front names any format but
//! that of strings, as in `c-` or `d1700000000000`. So messages about strings have the bytes that they always had.

use bytes::Bytes;
use ringkv_base::binary::{put_version, take_version};
use ringkv_base::codec::reply;
use ringkv_base::record::Record;
use ringkv_base::time::UnixMs;
use ringkv_base::value::{Kind, StringRef, Value, ValueInfo, ValueRef};
use ringkv_base::version::Version;

use super::wire::{NO_EXPIRY, ParseError, bulk_expiry, parse_expiry_or_none, parse_number};

/// From this size on a tree is sent only to a node that asks for all of it, and a string is left out of a brief read.
const SUMMARIZED_BYTES_MIN: usize = 4 << 10;

/// How the bytes of a value in a message are to be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Format {
    /// They are a string.
    String,
    /// They are a collection, as [`ValueRef::encode`] writes it.
    Collection,
    /// They are the difference to the update's base; none if the value stays as it is.
    Delta,
    /// They are the [`Summary`] of a large value.
    Summary,
    /// They are a [`Reference`] to the value of another key.
    Reference,
}

const LETTERS: [(Format, u8); 4] =
    [(Format::Collection, b'c'), (Format::Delta, b'd'), (Format::Summary, b's'), (Format::Reference, b'r')];

impl Format {
    /// The format of a whole value.
    #[must_use]
    pub fn of(value: ValueRef<'_>) -> Self {
        if value.as_string().is_some() { Self::String } else { Self::Collection }
    }

    /// Whether the receiver can use the bytes only together with a value that it has.
    #[must_use]
    pub fn needs_stored_value(self) -> bool {
        matches!(self, Self::Delta | Self::Reference)
    }

    /// The word that states this format and an expiry.
    pub(crate) fn word(self, expires_at: Option<UnixMs>) -> Vec<u8> {
        let letter = LETTERS.iter().find(|(format, _)| *format == self).map(|(_, letter)| *letter);
        let mut number = itoa::Buffer::new();
        [letter.as_slice(), expires_at.map_or(NO_EXPIRY, |at| number.format(at.0).as_bytes())].concat()
    }

    /// Appends [`Self::word`] as a bulk string.
    pub(crate) fn bulk_word(self, expires_at: Option<UnixMs>, out: &mut Vec<u8>) {
        match self {
            Self::String => bulk_expiry(expires_at, out),
            _ => reply::bulk(out, &self.word(expires_at)),
        }
    }

    /// Reads what [`Self::word`] has written.
    pub(crate) fn parse_word(word: &[u8]) -> Result<(Self, Option<UnixMs>), ParseError> {
        match LETTERS.iter().find(|(_, letter)| word.first() == Some(letter)) {
            Some(&(format, _)) => Ok((format, parse_expiry_or_none(&word[1..])?)),
            None => Ok((Self::String, parse_expiry_or_none(word)?)),
        }
    }
}

/// A value as it stands in a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Payload<B = Bytes> {
    /// How to read the bytes.
    pub format: Format,
    /// The bytes.
    pub bytes: B,
}

/// A [`Payload`] that borrows its bytes.
pub type PayloadRef<'a> = Payload<&'a [u8]>;

/// A record as it is sent, with a value of any kind.
pub type WireRecord<'a> = Record<'a, Option<PayloadRef<'a>>>;

impl Payload {
    /// A whole value. This takes time in proportion to its size if it is a tree.
    #[must_use]
    pub fn of(value: &Value) -> Self {
        match value {
            Value::String(bytes) => Self { format: Format::String, bytes: bytes.clone() },
            Value::Flat(bytes) => Self { format: Format::Collection, bytes: bytes.clone() },
            Value::Tree(_) | Value::Packed(_) => {
                let mut bytes = Vec::with_capacity(value.as_ref().byte_len());
                value.as_ref().encode(&mut bytes);
                Self { format: Format::of(value.as_ref()), bytes: bytes.into() }
            }
        }
    }

    /// The same with borrowed bytes.
    #[must_use]
    pub fn as_ref(&self) -> PayloadRef<'_> {
        Payload { format: self.format, bytes: &self.bytes }
    }

    /// What stands for it in a request whose last arguments are added separately.
    #[must_use]
    pub fn placeholder(&self) -> PayloadRef<'static> {
        Payload { format: self.format, bytes: b"" }
    }
}

impl<'a> PayloadRef<'a> {
    /// A string.
    #[must_use]
    pub const fn string(bytes: &'a [u8]) -> Self {
        Self { format: Format::String, bytes }
    }

    /// Calls `send` with a value, or with its summary if it has one.
    #[inline]
    pub fn with_brief<T>(value: ValueRef<'_>, send: impl FnOnce(PayloadRef<'_>) -> T) -> T {
        match value {
            ValueRef::String(bytes) => send(Payload::string(bytes)),
            ValueRef::Flat(bytes) => send(Payload { format: Format::Collection, bytes }),
            ValueRef::Packed(packed) => send(Payload::of(&packed.unpack()).as_ref()),
            ValueRef::Tree(_) => send(ReadValue::Whole(value.to_value()).to_brief().as_ref()),
        }
    }

    /// Appends the word of format and expiry, and the value unless this is a tombstone.
    pub(crate) fn encode(value: Option<Self>, expires_at: Option<UnixMs>, out: &mut Vec<u8>) {
        value.map_or(Format::String, |value| value.format).bulk_word(expires_at, out);
        if let Some(value) = value {
            reply::bulk(out, value.bytes);
        }
    }

    /// Reads what [`Self::encode`] has written.
    pub(crate) fn parse(word: &[u8], value: Option<&'a [u8]>) -> Result<(Option<Self>, Option<UnixMs>), ParseError> {
        let (format, expires_at) = Format::parse_word(word)?;
        Ok((value.map(|bytes| Self { format, bytes }), expires_at))
    }
}

/// Says that a new value is the one that another key has in some version, as after RENAME or COPY.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Reference<'a> {
    /// The other key.
    pub key: &'a [u8],
    /// The version of its record.
    pub version: Version,
}

impl<'a> Reference<'a> {
    /// The reference as it is sent: the version, and then the key.
    #[must_use]
    pub fn to_payload(self) -> Payload {
        let mut bytes = Vec::new();
        put_version(self.version, &mut bytes);
        bytes.extend_from_slice(self.key);
        Payload { format: Format::Reference, bytes: bytes.into() }
    }

    /// Reads a payload; `None` if it is no reference.
    #[must_use]
    pub fn parse(Payload { format, mut bytes }: PayloadRef<'a>) -> Option<Self> {
        if format != Format::Reference {
            return None;
        }
        let version = take_version(&mut bytes)?;
        Some(Self { key: bytes, version })
    }
}

/// What a read tells of a value that is too large to be sent unasked: `hash 81920`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Summary {
    /// What kind of value it is.
    pub kind: Kind,
    /// Its size.
    pub bytes: usize,
}

impl From<ValueInfo> for Summary {
    fn from(ValueInfo { kind, bytes, .. }: ValueInfo) -> Self {
        Self { kind, bytes }
    }
}

impl Summary {
    /// The summary of a value; `None` if the value itself is sent.
    #[must_use]
    pub fn of(value: ValueRef<'_>) -> Option<Self> {
        let is_large =
            matches!(value, ValueRef::Tree(_)) && !value.is_paged() && value.byte_len() >= SUMMARIZED_BYTES_MIN;
        is_large.then(|| Self { kind: value.kind(), bytes: value.byte_len() })
    }

    /// The summary of a string that a brief read leaves out; `None` for any other value.
    #[must_use]
    pub fn of_string(value: ValueRef<'_>) -> Option<Self> {
        let bytes = value.as_string()?.len();
        (bytes >= SUMMARIZED_BYTES_MIN).then_some(Self { kind: Kind::String, bytes })
    }

    /// What a read gets in place of a value that is on disk; `None` if that has to be loaded. A coordinator can ask again for a
    /// string of any length, but it takes each collection that was left out for a large one.
    #[must_use]
    pub fn of_unloaded(ValueInfo { kind, bytes, is_tree }: ValueInfo, is_brief: bool) -> Option<Self> {
        (is_tree && bytes >= SUMMARIZED_BYTES_MIN || is_brief && kind == Kind::String).then_some(Self { kind, bytes })
    }

    /// The summary as it is sent.
    #[must_use]
    pub fn to_payload(self) -> Payload {
        Payload { format: Format::Summary, bytes: format!("{} {}", self.kind.name(), self.bytes).into() }
    }

    fn parse(text: &[u8]) -> Option<Self> {
        let (name, bytes) = std::str::from_utf8(text).ok()?.split_once(' ')?;
        Some(Self { kind: Kind::named(name)?, bytes: usize::try_from(parse_number(bytes.as_bytes())?).ok()? })
    }
}

/// The value that a read has found.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReadValue {
    /// All of it.
    Whole(Value),
    /// A large value, which has stayed at its replica.
    Summary(Summary),
}

impl<T: Into<Value>> From<T> for ReadValue {
    fn from(value: T) -> Self {
        Self::Whole(value.into())
    }
}

impl ReadValue {
    /// Reads a value from a reply; `None` if no node sends these bytes.
    #[inline]
    pub(crate) fn decode(format: Format, bytes: Bytes) -> Option<Self> {
        match format {
            Format::String => Some(bytes.into()),
            Format::Collection => Value::decode_collection(bytes).ok().map(Self::Whole),
            Format::Summary => Summary::parse(&bytes).map(Self::Summary),
            Format::Delta | Format::Reference => None,
        }
    }

    /// The value, unless only its summary is known.
    #[must_use]
    pub fn whole(&self) -> Option<&Value> {
        if let Self::Whole(value) = self { Some(value) } else { None }
    }

    /// The value, if it is a string.
    #[must_use]
    pub fn string(&self) -> Option<StringRef<'_>> {
        self.whole()?.as_ref().as_string()
    }

    /// The kind of the value.
    #[must_use]
    pub fn kind(&self) -> Kind {
        match self {
            Self::Whole(value) => value.as_ref().kind(),
            Self::Summary(summary) => summary.kind,
        }
    }

    /// The size of the value, wherever it is.
    #[must_use]
    pub fn byte_len(&self) -> usize {
        match self {
            Self::Whole(value) => value.as_ref().byte_len(),
            Self::Summary(summary) => summary.bytes,
        }
    }

    /// Its summary, if that is what nodes send of it.
    #[must_use]
    pub fn summary(&self) -> Option<Summary> {
        match self {
            Self::Whole(value) => Summary::of(value.as_ref()),
            Self::Summary(summary) => Some(*summary),
        }
    }

    /// The value, or its summary if it has one.
    #[must_use]
    pub fn to_brief(&self) -> Payload {
        match self {
            Self::Whole(value) => Summary::of(value.as_ref()).map_or_else(|| Payload::of(value), Summary::to_payload),
            Self::Summary(summary) => summary.to_payload(),
        }
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::ring::NodeNumber;
    use ringkv_base::version::{Hlc, Incarnation};

    use super::*;

    #[test]
    fn a_reference_is_a_version_and_a_key() {
        let reference = Reference { key: b"key", version: Version::new(Hlc(9), NodeNumber(2), Incarnation::new(7)) };
        let payload = reference.to_payload();
        assert_eq!(payload.bytes, &b"\0\0\0\0\0\0\0\x09\0\x02\0\0\0\0\0\x07key"[..]);
        assert_eq!(payload.format.word(None), b"r-");
        let parse = |format, bytes| Reference::parse(Payload { format, bytes });
        assert_eq!(parse(Format::Reference, &payload.bytes), Some(reference));
        assert_eq!(parse(Format::Reference, &payload.bytes[..15]), None);
        assert_eq!(parse(Format::String, &payload.bytes), None);
    }
}
