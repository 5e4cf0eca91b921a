//! What a node has in each slot, so that a catch-up asks for no list that would be empty.

use bytes::Bytes;
use ringkv_base::ring::{SLOT_COUNT, Slot};

use super::reply::PeerReply;

/// What a node would reply to `RDISK KEYS` for a slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SlotContent {
    /// It is in sync, and has neither values nor tombstones.
    Empty,
    /// It is syncing, and has nothing to show.
    Syncing,
    /// It refuses to show the slot for now.
    Withheld,
    /// It has records to list.
    Records,
}

/// The reply to `RDISK SLOTS`: a bulk string with one letter for each slot.
#[derive(Debug)]
pub struct SlotOverview(Bytes);

impl SlotOverview {
    /// Calls `content_of` once for each slot, in order.
    pub fn new(content_of: impl Fn(Slot) -> SlotContent) -> Self {
        let letter = |slot| match content_of(slot) {
            SlotContent::Empty => b'e',
            SlotContent::Syncing => b's',
            SlotContent::Withheld => b'w',
            SlotContent::Records => b'r',
        };
        Self(Slot::all().map(letter).collect())
    }

    /// A slot with an unknown letter has to be listed.
    #[inline]
    pub fn content_of(&self, slot: Slot) -> SlotContent {
        match self.0[slot.as_usize()] {
            b'e' => SlotContent::Empty,
            b's' => SlotContent::Syncing,
            b'w' => SlotContent::Withheld,
            _ => SlotContent::Records,
        }
    }

    /// Encodes it as a text with one letter per slot.
    pub fn into_reply(self) -> PeerReply {
        PeerReply::Text(self.0)
    }

    /// Reads a peer's reply; `None` unless it is a text with one byte per slot.
    pub fn from_reply(reply: PeerReply) -> Option<Self> {
        match reply {
            PeerReply::Text(letters) if letters.len() == usize::from(SLOT_COUNT) => Some(Self(letters)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overview_keeps_its_bytes_and_survives_a_round_trip() {
        let contents = [SlotContent::Empty, SlotContent::Syncing, SlotContent::Withheld, SlotContent::Records];
        let content_of = |slot: Slot| contents[slot.as_usize() % contents.len()];
        let reply = SlotOverview::new(content_of).into_reply();
        assert_eq!(reply, PeerReply::Text("eswr".repeat(4096).into()));
        let overview = SlotOverview::from_reply(reply).unwrap();
        assert!(Slot::all().all(|slot| overview.content_of(slot) == content_of(slot)));
    }

    #[test]
    fn a_reply_that_leaves_out_slots_is_no_overview() {
        assert!(SlotOverview::from_reply(PeerReply::Text("e".into())).is_none());
    }
}
