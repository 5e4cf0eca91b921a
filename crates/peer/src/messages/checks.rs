//! The request by which a node that has read its own copies asks another replica whether that holds the same versions.
//!
//! `RCHECK KEYS entries [id]` has all keys in one binary argument. That is not the first one, which a session hashes as a key.
//! The reply is one binary string that names only the differences, so
//! it is mostly empty. A difference without a state stands for a replica that does not count for the key.
//!
//! The replies on a link keep their order, so this one may wait behind acks that wait for the disk. If the request has
//! an id, the replica then also sends an *early answer* on its own link: `RCHECK EARLY differences id`.
//!
//! `RCHECK SINCE entries count` also asks which of the keys are young, by a count that the replica has given out. Its
//! reply is a *dated answer*.
//!
//! ```text
//! dated      = count:u64 young:u32 position:u32... difference...
//! entry      = version flags:u8 key:bytes          flags = is-live + 2 is-no-use + 4 is-read-twice
//! difference = position:u32 has-state:u8 [state]
//! state      = version is-live:u8
//! ```

use bytes::{Buf, BufMut};
use ringkv_base::binary::{
    put_bytes, put_count, put_version, take_all, take_bytes, take_count, take_flag, take_version,
};
use ringkv_base::codec::reply;
use ringkv_base::version::{Base, Version};

use super::wire::{ParseError, bulk_number, bulk_version, number_of, parse_version, wrong_arguments};

/// A request about a check.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CheckRequest<'a> {
    /// Asks whether keys have the versions that the sender has read.
    Keys {
        /// The encoded [`CheckedKey`]s.
        entries: &'a [u8],
        /// Names the check in an early answer. Without an id there is none.
        id: Option<Version>,
    },
    /// Asks the same, and which of the keys have changed since the receiver has given out a count.
    Since {
        /// The encoded [`CheckedKey`]s.
        entries: &'a [u8],
        /// That of an earlier [`DatedAnswer`], or 0.
        count: u64,
    },
    /// Answers a check ahead of its reply.
    EarlyAnswer {
        /// The encoded [`Difference`]s. A key whose latest change is not synced is among them.
        differences: &'a [u8],
        /// The id of the check.
        id: Version,
    },
}

impl<'a> CheckRequest<'a> {
    pub(super) fn parse(args: &[&'a [u8]]) -> Result<Self, ParseError> {
        match *args {
            [b"KEYS", entries] => Ok(Self::Keys { entries, id: None }),
            [b"KEYS", entries, id] => Ok(Self::Keys { entries, id: Some(parse_version(id)?) }),
            [b"SINCE", entries, count] => Ok(Self::Since { entries, count: number_of("count", count)? }),
            [b"EARLY", differences, id] => Ok(Self::EarlyAnswer { differences, id: parse_version(id)? }),
            _ => Err(wrong_arguments(b"RCHECK")),
        }
    }

    pub(super) fn encode(self, out: &mut Vec<u8>) {
        let (header, argument, id): (&[u8], _, _) = match self {
            Self::Keys { entries, id: None } => (b"*3\r\n$6\r\nRCHECK\r\n$4\r\nKEYS\r\n", entries, None),
            Self::Keys { entries, id } => (b"*4\r\n$6\r\nRCHECK\r\n$4\r\nKEYS\r\n", entries, id),
            Self::Since { entries, .. } => (b"*4\r\n$6\r\nRCHECK\r\n$5\r\nSINCE\r\n", entries, None),
            Self::EarlyAnswer { differences, id } => (b"*4\r\n$6\r\nRCHECK\r\n$5\r\nEARLY\r\n", differences, Some(id)),
        };
        out.extend_from_slice(header);
        reply::bulk(out, argument);
        if let Some(id) = id {
            bulk_version(id, out);
        } else if let Self::Since { count, .. } = self {
            bulk_number(count, out);
        }
    }
}

/// A key, and what its reader holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CheckedKey<'a> {
    /// The key that was read.
    pub key: &'a [u8],
    /// The version of the reader's copy, and whether that has a value.
    pub state: Base,
    /// Whether eviction counts the read.
    pub is_use: bool,
    /// Whether the replica looks at the key again after all others, to show that they were so at one moment.
    pub is_read_twice: bool,
}

/// A key that the other replica has not confirmed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Difference {
    /// Its position in the request.
    pub position: usize,
    /// What the other replica holds instead; `None` if it has reported no state that can be compared.
    pub shown: Option<Base>,
}

/// The reply to [`CheckRequest::Since`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DatedAnswer {
    /// The count for later requests.
    pub count: u64,
    /// The positions of the keys that may have changed since the count in the request.
    pub young: Vec<usize>,
    /// The keys that the replica has not confirmed.
    pub differences: Vec<Difference>,
}

impl DatedAnswer {
    /// The bytes of the reply.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_u64(self.count);
        put_count(self.young.len(), &mut out);
        self.young.iter().for_each(|&position| put_count(position, &mut out));
        self.differences.iter().for_each(|difference| difference.encode(&mut out));
        out
    }

    /// `None` if the reply is malformed.
    #[must_use]
    pub fn decode(mut reply: &[u8]) -> Option<Self> {
        let count = reply.try_get_u64().ok()?;
        let young = (0..take_count(&mut reply)?).map(|_| take_count(&mut reply)).collect::<Option<_>>()?;
        Some(Self { count, young, differences: Difference::decode_all(reply)? })
    }
}

impl<'a> CheckedKey<'a> {
    /// Appends it as one entry of a request.
    #[inline]
    pub fn encode(self, out: &mut Vec<u8>) {
        put_version(self.state.version, out);
        out.push(u8::from(self.state.is_live) | u8::from(!self.is_use) << 1 | u8::from(self.is_read_twice) << 2);
        put_bytes(self.key, out);
    }

    /// `None` if the entries are malformed.
    #[must_use]
    pub fn decode_all(entries: &'a [u8]) -> Option<Vec<Self>> {
        take_all(entries, |input| {
            let (version, flags) = (take_version(input)?, *input.split_off_first()?);
            Some(Self {
                state: Base { version, is_live: flags & 1 != 0 },
                is_use: flags & 2 == 0,
                is_read_twice: flags & 4 != 0,
                key: take_bytes(input)?,
            })
        })
    }
}

impl Difference {
    /// Appends it as one entry of a reply.
    pub fn encode(self, out: &mut Vec<u8>) {
        put_count(self.position, out);
        out.push(self.shown.is_some().into());
        if let Some(state) = self.shown {
            put_state(state, out);
        }
    }

    /// `None` if the reply is malformed.
    #[must_use]
    pub fn decode_all(reply: &[u8]) -> Option<Vec<Self>> {
        take_all(reply, |input| {
            let position = take_count(input)?;
            Some(Self { position, shown: if take_flag(input)? { Some(take_state(input)?) } else { None } })
        })
    }
}

#[inline]
pub(super) fn put_state(state: Base, out: &mut Vec<u8>) {
    put_version(state.version, out);
    out.push(state.is_live.into());
}

#[inline]
pub(super) fn take_state(input: &mut &[u8]) -> Option<Base> {
    Some(Base { version: take_version(input)?, is_live: take_flag(input)? })
}
