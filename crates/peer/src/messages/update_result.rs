//! How an update has ended. That is said beside its reply, since a script may reply with any error.

use bytes::Bytes;
use ringkv_base::codec::reply;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::version::Hlc;
use smallvec::SmallVec;

use super::wire::{ParseError, bulk_number, parse_number, wrong_argument};

const DONE: &[u8] = b"DONE";
/// Stands before the number of a fence, in the same word.
const FENCED: &str = "FENCED ";
const UNKNOWN: &[u8] = b"UNKNOWN";
const REASONS: [(Reason, &[u8]); 6] = [
    (Reason::Unavailable, b"UNAVAILABLE"),
    (Reason::Contended, b"CONTENDED"),
    (Reason::TooLarge, b"LARGE"),
    (Reason::TooMuchAtOnce, b"DIVIDE"),
    (Reason::UnknownScript, b"NOSCRIPT"),
    (Reason::Refused, b"REFUSED"),
];

/// The slots of the keys that an update has changed, in ascending order.
pub type ChangedSlots = SmallVec<[Slot; 4]>;

/// The end of an update.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum UpdateResult<B = Bytes> {
    /// It was carried out.
    Done {
        /// The client's reply as RESP, which may be an error of the command or script.
        reply: B,
        /// What it has changed.
        changed_slots: ChangedSlots,
        /// Whether all that the reply rests on is known to be on W disks, so that it need not wait for a sync. This
        /// does not travel, since a proposer sends only such results.
        is_durable: bool,
    },
    /// It has had no effect, and never will have one.
    NotDone {
        /// Why, and so where it may be tried again.
        reason: Reason,
        /// The text of the error for the client.
        message: B,
    },
    /// It may have taken effect, or may still do so.
    Unknown {
        /// The text of the error for the client.
        message: B,
    },
}

/// Why an update was not done.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reason {
    /// Its proposer lacks a quorum, is paused or has given way. Another one may carry it out.
    Unavailable,
    /// The updates of this node are in its way, and that node may carry it out.
    InUseAt(NodeNumber),
    /// Other writes were in its way all the time. Another proposer would meet the same ones.
    Contended,
    /// Its keys have different replicas, and their values are too large for that. Only nodes of 0.6.0 say so, and it
    /// counts as [`Self::Refused`].
    TooLarge,
    /// It is a series whose members may succeed in smaller ones.
    TooMuchAtOnce,
    /// It names a script by its digest, and its proposer lacks the text.
    UnknownScript,
    /// Its id is not above this fence. It may be sent again with a later one.
    Fenced(Hlc),
    /// No proposer can carry it out.
    Refused,
}

impl UpdateResult {
    /// The result of an update whose reply has to wait for this node's disk.
    pub fn done(reply: Bytes, changed_slots: ChangedSlots) -> Self {
        Self::Done { reply, changed_slots, is_durable: false }
    }

    /// The result of an update that has changed nothing. Its reply has to wait for this node's disk.
    pub fn unchanged(reply: impl Into<Bytes>) -> Self {
        Self::done(reply.into(), ChangedSlots::new())
    }
}

impl<B> UpdateResult<B> {
    /// Whether the update was carried out.
    pub fn is_done(&self) -> bool {
        matches!(self, Self::Done { .. })
    }

    /// Whether it was carried out, and its reply need not wait for a sync.
    pub fn is_durable(&self) -> bool {
        matches!(self, Self::Done { is_durable: true, .. })
    }

    /// The reply, or the text of the error.
    pub fn bytes(&self) -> &B {
        let (Self::Done { reply: bytes, .. } | Self::NotDone { message: bytes, .. } | Self::Unknown { message: bytes }) =
            self;
        bytes
    }

    /// The same result with other bytes.
    pub fn with_bytes<C>(&self, bytes: C) -> UpdateResult<C> {
        match self {
            Self::Done { changed_slots, is_durable, .. } => {
                UpdateResult::Done { reply: bytes, changed_slots: changed_slots.clone(), is_durable: *is_durable }
            }
            Self::NotDone { reason, .. } => UpdateResult::NotDone { reason: *reason, message: bytes },
            Self::Unknown { .. } => UpdateResult::Unknown { message: bytes },
        }
    }

    /// Appends two words: how it has ended, and the changed slots with two bytes each.
    pub(super) fn encode_head(&self, out: &mut Vec<u8>) {
        match self {
            Self::Done { .. } => reply::bulk(out, DONE),
            Self::Unknown { .. } => reply::bulk(out, UNKNOWN),
            Self::NotDone { reason: Reason::Fenced(fence), .. } => {
                reply::bulk(out, format!("{FENCED}{}", fence.0).as_bytes());
            }
            Self::NotDone { reason: Reason::InUseAt(node), .. } => bulk_number(node.0.into(), out),
            Self::NotDone { reason, .. } => {
                reply::bulk(out, REASONS.iter().find(|(known, _)| known == reason).map_or(&[], |(_, word)| word));
            }
        }
        let slots = if let Self::Done { changed_slots, .. } = self { &changed_slots[..] } else { &[] };
        reply::bulk_header(out, slots.len() * size_of::<u16>());
        out.extend(slots.iter().flat_map(|slot| slot.number().to_be_bytes()));
        reply::line_end(out);
    }

    /// Reads these two words.
    pub(super) fn parse(end: &[u8], slots: &[u8], bytes: B) -> Result<Self, ParseError> {
        match end {
            DONE => {
                let (numbers, rest) = slots.as_chunks();
                let parsed = numbers.iter().map(|&number| Slot::new(u16::from_be_bytes(number))).collect::<Option<_>>();
                let changed_slots = parsed.filter(|_| rest.is_empty()).ok_or_else(|| wrong_argument("slots", slots))?;
                Ok(Self::Done { reply: bytes, changed_slots, is_durable: true })
            }
            UNKNOWN => Ok(Self::Unknown { message: bytes }),
            _ => {
                let named = REASONS.iter().find(|(_, word)| *word == end).map(|(reason, _)| *reason);
                let fenced = || Some(Reason::Fenced(Hlc(parse_number(end.strip_prefix(FENCED.as_bytes())?)?)));
                let reason = named
                    .or_else(fenced)
                    .or_else(|| Some(Reason::InUseAt(NodeNumber(parse_number(end)?.try_into().ok()?))));
                Ok(Self::NotDone {
                    reason: reason.ok_or_else(|| wrong_argument("end of an update", end))?,
                    message: bytes,
                })
            }
        }
    }
}
