//! The request by which a node that has read its own copies asks another replica whether that holds the same versions.
//!
//! `RCHECK KEYS entries` has all keys in one binary argument. That is not the first one, which a session hashes as a key.
//! The reply is one binary string that names only the differences, so
//! it is mostly empty. A difference without a state stands for a replica that does not count for the key.
//!
//! ```text
//! entry      = state key:bytes
//! difference = position:u32 has-state:u8 [state]
//! state      = version is-live:u8
//! ```

use crate::binary::{put_bytes, put_count, put_version, take_all, take_bytes, take_count, take_flag, take_version};
use crate::version::Base;

/// A key, and what its reader holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct CheckedKey<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) state: Base,
}

/// A key that the other replica has not confirmed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Difference {
    /// Its position in the request.
    pub(crate) position: usize,
    pub(crate) shown: Option<Base>,
}

impl<'a> CheckedKey<'a> {
    #[inline]
    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        put_state(self.state, out);
        put_bytes(self.key, out);
    }

    /// `None` if the entries are malformed.
    pub(crate) fn decode_all(entries: &'a [u8]) -> Option<Vec<Self>> {
        take_all(entries, |input| Some(Self { state: take_state(input)?, key: take_bytes(input)? }))
    }
}

impl Difference {
    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        put_count(self.position, out);
        out.push(self.shown.is_some().into());
        if let Some(state) = self.shown {
            put_state(state, out);
        }
    }

    /// `None` if the reply is malformed.
    pub(crate) fn decode_all(reply: &[u8]) -> Option<Vec<Self>> {
        take_all(reply, |input| {
            let position = take_count(input)?;
            Some(Self { position, shown: if take_flag(input)? { Some(take_state(input)?) } else { None } })
        })
    }
}

#[inline]
fn put_state(state: Base, out: &mut Vec<u8>) {
    put_version(state.version, out);
    out.push(state.is_live.into());
}

#[inline]
fn take_state(input: &mut &[u8]) -> Option<Base> {
    Some(Base { version: take_version(input)?, is_live: take_flag(input)? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::PeerRequest;
    use crate::version::{Hlc, Version};

    const STATE: &[u8] = b"\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x07\x01";

    fn state() -> Base {
        Base { version: Version::of_writer(Hlc(5), 7), is_live: true }
    }

    #[test]
    fn a_request_keeps_its_bytes_and_a_part_of_one_is_refused() {
        let key = CheckedKey { key: b"k", state: state() };
        let (mut entries, mut request) = (Vec::new(), Vec::new());
        key.encode(&mut entries);
        PeerRequest::Check(&entries).encode(&mut request);

        assert_eq!(request, [b"*3\r\n$6\r\nRCHECK\r\n$4\r\nKEYS\r\n$22\r\n", STATE, b"\0\0\0\x01k\r\n"].concat());
        assert_eq!(CheckedKey::decode_all(&entries), Some(vec![key]));
        assert!((1..entries.len()).all(|end| CheckedKey::decode_all(&entries[..end]).is_none()));
    }

    #[test]
    fn a_reply_keeps_its_bytes() {
        let differences = [Difference { position: 1, shown: None }, Difference { position: 2, shown: Some(state()) }];
        let mut reply = Vec::new();
        for difference in differences {
            difference.encode(&mut reply);
        }

        assert_eq!(reply, [b"\0\0\0\x01\0\0\0\0\x02\x01", STATE].concat());
        assert_eq!(Difference::decode_all(&reply), Some(differences.into()));
    }
}
