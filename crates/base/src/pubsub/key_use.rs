//! What CLIENT TRACKING is told about a key: its state after a change, and what a client's command has done with it.

use std::num::NonZeroU64;

use bitflags::bitflags;
use bytes::{Buf, BufMut, Bytes};

use crate::value::wire::{Reader, put_bytes};
use crate::version::{Hlc, Version};

/// A version of a key, and the fingerprint of a value unless that is too large.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct KeyState {
    /// The version of the write that left the key in this state.
    pub version: Version,
    /// The fingerprint of the value, if one was computed.
    pub content: Option<NonZeroU64>,
}

impl KeyState {
    /// Clock, writer and fingerprint (0 for none), each as a big-endian 64-bit number.
    pub fn encode(self) -> Vec<u8> {
        let numbers = [self.version.hlc().0, self.version.writer_id(), self.content.map_or(0, NonZeroU64::get)];
        numbers.map(u64::to_be_bytes).concat()
    }

    /// Reads one from the front of `bytes`.
    pub fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let mut next = || bytes.try_get_u64().ok();
        Some(Self { version: Version::of_writer(Hlc(next()?), next()?), content: NonZeroU64::new(next()?) })
    }
}

bitflags! {
    /// What commands have done with a key, in this order.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct Accesses: u8 {
        /// It was read before it was changed.
        const READ_EARLIER = 1;
        /// It was changed.
        const CHANGED = 1 << 1;
        /// It was read, and not changed afterwards.
        const READ_LAST = 1 << 2;
    }
}

/// What a command, a script or a transaction has done with a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyUse {
    /// The key that was read or changed.
    pub key: Bytes,
    /// The ways in which the key was used.
    pub accesses: Accesses,
    /// A version that the change supersedes. Its own version is drawn after it was computed.
    pub supersedes: Version,
    /// The fingerprint of what the change has left.
    pub content: Option<NonZeroU64>,
}

impl KeyUse {
    /// Appends its binary form, for a message to another node.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_bytes(out, &self.key);
        out.put_u8(self.accesses.bits());
        out.extend(KeyState { version: self.supersedes, content: self.content }.encode());
    }

    /// Reads any number of them; `None` if the bytes are malformed.
    #[must_use]
    pub fn decode_all(bytes: &[u8]) -> Option<Vec<Self>> {
        let (mut reader, mut uses) = (Reader(bytes), Vec::new());
        while !reader.0.is_empty() {
            let key = Bytes::copy_from_slice(reader.bytes().ok()?);
            let accesses = Accesses::from_bits(reader.0.try_get_u8().ok()?)?;
            let KeyState { version: supersedes, content } = KeyState::decode(&mut reader.0)?;
            uses.push(Self { key, accesses, supersedes, content });
        }
        Some(uses)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// These bytes travel between nodes, so they never change.
    #[test]
    fn a_use_has_its_bytes() {
        let (supersedes, content) = (Version::of_writer(Hlc(1), 2), NonZeroU64::new(3));
        let (used, mut bytes) =
            (KeyUse { key: "k".into(), accesses: Accesses::CHANGED, supersedes, content }, Vec::new());
        used.encode(&mut bytes);
        assert_eq!(bytes, b"\x01k\x02\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03");
        assert_eq!(KeyUse::decode_all(&bytes), Some(vec![used]));
        assert!((1..bytes.len()).all(|end| KeyUse::decode_all(&bytes[..end]).is_none()));
    }
}
