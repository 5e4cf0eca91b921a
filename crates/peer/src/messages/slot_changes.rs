//! The request by which WAIT compares a busy slot key by key: `RSUMS SINCE question`. The reply is one binary string, or `+SYNCING`.
//!
//! ```text
//! question = slot:u16 has-position:u8 [position:u64] room:u32 key:bytes*
//! answer   = flush-marker:version position:u64 rest:u64 count:u32 states{count} further-key:bytes*
//! states   = earlier:state has-present:u8 [present:state]
//! state    = version is-live:u8
//! ```

use bytes::{Buf, BufMut, Bytes};
use ringkv_base::binary::{
    put_bytes, put_count, put_version, take_all, take_bytes, take_count, take_flag, take_version,
};
use ringkv_base::ring::Slot;
use ringkv_base::version::{Base, Version};

use super::checks::{put_state, take_state};

/// Asks a replica how a slot was at a position of its log of changes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SlotQuestion<'a> {
    /// The slot that is compared.
    pub slot: Slot,
    /// The position from the first answer. Without one, it is the present.
    pub since: Option<u64>,
    /// How much the further keys of the answer may take, by [`SlotQuestion::bytes_of`].
    pub room: usize,
    /// The keys that are compared one by one. None is named twice.
    pub keys: Vec<&'a [u8]>,
}

/// How a slot was at the position of a [`SlotQuestion`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SlotAnswer {
    /// The newest flush that the replica knows of.
    pub flush_marker: Version,
    /// The present position.
    pub position: u64,
    /// The digest of all keys but those of the question.
    pub rest: u64,
    /// One for each key of the question.
    pub states: Vec<KeyStates>,
    /// Other keys that have changed since, in the order of their first changes.
    pub further_keys: Vec<Bytes>,
}

/// What a key held at the position, and what it holds now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyStates {
    /// What it held at the position in the log of changes.
    pub earlier: Base,
    /// It cannot be reverted any more. `None` if it belongs to a transaction that is not decided.
    pub present: Option<Base>,
}

impl<'a> SlotQuestion<'a> {
    /// What a key adds to a question and its answer.
    #[must_use]
    pub fn bytes_of(key: &[u8]) -> usize {
        key.len() + size_of::<KeyStates>()
    }

    /// The binary argument of `RSUMS SINCE`.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_u16(self.slot.number());
        out.push(self.since.is_some().into());
        if let Some(position) = self.since {
            out.put_u64(position);
        }
        put_count(self.room, &mut out);
        for key in &self.keys {
            put_bytes(key, &mut out);
        }
        out
    }

    /// `None` if it is malformed.
    pub fn decode(mut input: &'a [u8]) -> Option<Self> {
        let slot = Slot::new(input.try_get_u16().ok()?)?;
        let since = if take_flag(&mut input)? { Some(input.try_get_u64().ok()?) } else { None };
        let room = take_count(&mut input)?;
        Some(Self { slot, since, room, keys: take_all(input, take_bytes)? })
    }
}

impl SlotAnswer {
    /// The binary string that answers `RSUMS SINCE`.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        put_version(self.flush_marker, &mut out);
        out.put_u64(self.position);
        out.put_u64(self.rest);
        put_count(self.states.len(), &mut out);
        for states in &self.states {
            put_state(states.earlier, &mut out);
            out.push(states.present.is_some().into());
            if let Some(present) = states.present {
                put_state(present, &mut out);
            }
        }
        for key in &self.further_keys {
            put_bytes(key, &mut out);
        }
        out.into()
    }

    /// `None` if it is malformed.
    #[must_use]
    pub fn decode(mut input: &[u8]) -> Option<Self> {
        let flush_marker = take_version(&mut input)?;
        let position = input.try_get_u64().ok()?;
        let rest = input.try_get_u64().ok()?;
        let states = (0..take_count(&mut input)?).map(|_| take_states(&mut input)).collect::<Option<_>>()?;
        let further_keys = take_all(input, |input| take_bytes(input).map(Bytes::copy_from_slice))?;
        Some(Self { flush_marker, position, rest, states, further_keys })
    }
}

fn take_states(input: &mut &[u8]) -> Option<KeyStates> {
    let earlier = take_state(input)?;
    Some(KeyStates { earlier, present: if take_flag(input)? { Some(take_state(input)?) } else { None } })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PeerRequest;
    use crate::messages::golden::SLOT_CHANGES;
    use crate::messages::golden_tests::{assert_golden, assert_golden_requests};

    #[test]
    fn a_question_keeps_its_bytes() {
        let question = SlotQuestion { slot: Slot::new(1).unwrap(), since: Some(2), room: 3, keys: vec![b"k"] };
        let bytes = question.encode();
        assert_golden_requests(SLOT_CHANGES, "request:", vec![("since", PeerRequest::SlotChanges(&bytes))]);
        assert_eq!(SlotQuestion::decode(&bytes), Some(question));
        assert_eq!(SlotQuestion::decode(&bytes[..bytes.len() - 1]), None);
    }

    #[test]
    fn an_answer_keeps_its_bytes() {
        let states = KeyStates { earlier: Base::default(), present: Some(Base { is_live: true, ..Base::default() }) };
        let answer = SlotAnswer {
            position: 1,
            rest: 2,
            states: vec![states],
            further_keys: vec!["k".into()],
            ..SlotAnswer::default()
        };
        let write = |answer: &SlotAnswer, out: &mut Vec<u8>| out.extend_from_slice(&answer.encode());
        let read = |bytes: &[u8]| SlotAnswer::decode(bytes).unwrap();
        assert_golden(SLOT_CHANGES, "answer:", &[("one", answer)], write, read);
    }
}
