//! The requests by which a replica that is behind on a large value gets what it lacks (`node/repair/large_values`). They are
//! one command, `RBACKLOG`. The replies are bulk strings, in the notation of `ringkv_base::binary`:
//!
//! ```text
//! changes  = newest:version is_large:u8 has_deltas:u8 (base:version version expiry delta:bytes)...
//! snapshot = version expiry is_string:u8 length:u64
//! expiry   = 0:u8 | 1:u8 milliseconds:u64
//! ```

use bytes::{Buf, BufMut, Bytes};
use ringkv_base::binary::{put_bytes, put_version, take_all, take_bytes, take_flag, take_version, version_bytes};
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;

use super::wire::{ParseError, encode_words, number_of, parse_slot, parse_version, wrong_arguments};

const NAME: &[u8] = b"RBACKLOG";
const SNAPSHOT: &[u8] = b"SNAPSHOT";
const CHUNK: &[u8] = b"CHUNK";
const BEHIND: &[u8] = b"BEHIND";

/// One of these requests.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum BacklogRequest<'a> {
    /// Asks for the deltas that lead to the newest record: `RBACKLOG PEEK|READ|HELD key versions`.
    Changes {
        /// The key.
        key: &'a [u8],
        /// The versions in which the sender has its value.
        known: Vec<Version>,
        /// How the record is looked up.
        access: RecordAccess,
    },
    /// Has the receiver keep the present value of a key for the sender, and all deltas from then on: `RBACKLOG SNAPSHOT key`.
    Snapshot(&'a [u8]),
    /// Asks for a chunk of that value: `RBACKLOG CHUNK key version number received`.
    Chunk {
        /// The key.
        key: &'a [u8],
        /// The version of the snapshot.
        version: Version,
        /// The number of the chunk, from 0.
        number: usize,
        /// How many chunks the sender has. It may ask for any other one again.
        received: usize,
    },
    /// Says that the sender is behind on a value of this slot, for one `request_timeout`: `RBACKLOG BEHIND slot`.
    Behind(Slot),
}

/// How [`BacklogRequest::Changes`] looks up its record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RecordAccess {
    /// It does not count as read, so the sender must not store it. The reply may have only the first deltas.
    Peek,
    /// As by `RGET key WHOLE`, whose reply is sent unless deltas can stand for it.
    Read,
    /// The same for `RGET key HELD`.
    ReadHeld,
}

impl RecordAccess {
    const ALL: [Self; 3] = [Self::Peek, Self::Read, Self::ReadHeld];

    fn word(self) -> &'static [u8] {
        match self {
            Self::Peek => b"PEEK",
            Self::Read => b"READ",
            Self::ReadHeld => b"HELD",
        }
    }
}

impl<'a> BacklogRequest<'a> {
    /// Appends the request as an array of bulk strings to `out`.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Changes { key, known, access } => {
                let known: Vec<u8> = known.iter().copied().flat_map(version_bytes).collect();
                encode_words(&[NAME, access.word()], &[key, &known], out);
            }
            Self::Snapshot(key) => encode_words(&[NAME, SNAPSHOT], &[key], out),
            Self::Chunk { key, version, number, received } => {
                let [number, received] = [number, received].map(usize::to_string);
                encode_words(&[NAME, CHUNK], &[key, &version.to_text(), number.as_bytes(), received.as_bytes()], out);
            }
            Self::Behind(slot) => encode_words(&[NAME, BEHIND], &[slot.number().to_string().as_bytes()], out),
        }
    }

    /// Reads the arguments behind the command's name.
    pub(super) fn parse(args: &[&'a [u8]]) -> Result<Self, ParseError> {
        let wrong = || wrong_arguments(NAME);
        match *args {
            [SNAPSHOT, key] => Ok(Self::Snapshot(key)),
            [CHUNK, key, version, number, received] => Ok(Self::Chunk {
                key,
                version: parse_version(version)?,
                number: number_of("number of a chunk", number)?,
                received: number_of("number of chunks", received)?,
            }),
            [BEHIND, slot] => parse_slot(slot).map(Self::Behind),
            [word, key, known] => Ok(Self::Changes {
                key,
                known: take_all(known, take_version).ok_or_else(wrong)?,
                access: RecordAccess::ALL.into_iter().find(|access| access.word() == word).ok_or_else(wrong)?,
            }),
            _ => Err(wrong()),
        }
    }
}

/// What turns the value of one version of a key into that of a later one. That holds whether or not its write takes effect.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VersionDelta {
    /// The version of the value to which it applies.
    pub base: Version,
    /// The version of the resulting value.
    pub version: Version,
    /// When the resulting value expires; `None` for never.
    pub expires_at: Option<UnixMs>,
    /// Empty if the value stays as it is.
    pub bytes: Bytes,
}

/// The reply to [`BacklogRequest::Changes`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ValueChanges {
    /// The version of the newest record.
    pub newest: Version,
    /// Whether that has a large value.
    pub is_large: bool,
    /// The deltas from a known version on, oldest first; `None` if they do not reach back so far.
    pub deltas: Option<Vec<VersionDelta>>,
}

impl ValueChanges {
    /// Whether its deltas lead all the way to the newest record.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.deltas.as_ref().is_some_and(|deltas| deltas.last().is_none_or(|last| last.version == self.newest))
    }

    /// The binary string that is sent as the reply.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        put_version(self.newest, &mut out);
        out.push(self.is_large.into());
        out.push(self.deltas.is_some().into());
        for delta in self.deltas.iter().flatten() {
            put_version(delta.base, &mut out);
            put_version(delta.version, &mut out);
            put_expiry(delta.expires_at, &mut out);
            put_bytes(&delta.bytes, &mut out);
        }
        out.into()
    }

    /// `None` if the bytes are malformed.
    pub fn decode(bytes: &Bytes) -> Option<Self> {
        let input = &mut &bytes[..];
        let newest = take_version(input)?;
        let is_large = take_flag(input)?;
        let has_deltas = take_flag(input)?;
        let deltas = take_all(input, |input| {
            Some(VersionDelta {
                base: take_version(input)?,
                version: take_version(input)?,
                expires_at: take_expiry(input).ok()?,
                bytes: bytes.slice_ref(take_bytes(input)?),
            })
        })?;
        let is_chain = deltas.is_sorted_by(|earlier, later| earlier.version == later.base);
        is_chain.then_some(Self { newest, is_large, deltas: has_deltas.then_some(deltas) })
    }
}

/// The reply to [`BacklogRequest::Snapshot`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotHeader {
    /// The version of the value that the chunks hold.
    pub version: Version,
    /// When the value expires; `None` for never.
    pub expires_at: Option<UnixMs>,
    /// Whether the value is a string rather than an encoded collection.
    pub is_string: bool,
    /// The length of all its chunks.
    pub bytes: usize,
}

impl SnapshotHeader {
    /// The binary string that is sent as the reply.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        put_version(self.version, &mut out);
        put_expiry(self.expires_at, &mut out);
        out.push(self.is_string.into());
        out.put_u64(self.bytes as u64);
        out.into()
    }

    /// `None` if the bytes are malformed.
    #[must_use]
    pub fn decode(mut input: &[u8]) -> Option<Self> {
        Some(Self {
            version: take_version(&mut input)?,
            expires_at: take_expiry(&mut input).ok()?,
            is_string: take_flag(&mut input)?,
            bytes: input.try_get_u64().ok()?.try_into().ok()?,
        })
    }
}

fn put_expiry(expires_at: Option<UnixMs>, out: &mut Vec<u8>) {
    out.push(expires_at.is_some().into());
    if let Some(time) = expires_at {
        out.put_u64(time.0);
    }
}

fn take_expiry(input: &mut &[u8]) -> Result<Option<UnixMs>, bytes::TryGetError> {
    Ok(if input.try_get_u8()? == 0 { None } else { Some(UnixMs(input.try_get_u64()?)) })
}
