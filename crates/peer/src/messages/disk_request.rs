//! The requests that nodes with disks need of their peers. They are one command, `RDISK`, and are sent to all peers,
//! whether they have a directory or not.

use bytes::Bytes;
use ringkv_base::codec::reply;
use ringkv_base::ring::Slot;
use ringkv_base::topology::ClusterId;
use ringkv_base::version::{Hlc, Incarnation, LogPosition};

use super::wire::{ParseError, bulk_number, parse_number, parse_position, parse_slot, wrong_argument, wrong_arguments};

const NAME: &[u8] = b"RDISK";
const REPORT: &[u8] = b"REPORT";
const SYNC: &[u8] = b"SYNC";
const SLOTS: &[u8] = b"SLOTS";
const KEYS: &[u8] = b"KEYS";
/// The first element of a [`DiskReport`].
pub(super) const DISK: &[u8] = b"DISK";

/// One request about what a node holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskRequest {
    /// Asks for a [`DiskReport`]: `RDISK REPORT`.
    Report,
    /// The same, and the receiver begins to sync its log. It replies at once: `RDISK SYNC`.
    Sync,
    /// A node that catches up asks which slots have anything to list: `RDISK SLOTS`. `slot_overview.rs` has the reply.
    Slots,
    /// A node that catches up lists a slot as by `RKEYS`, but a receiver that is syncing shows what it holds, too:
    /// `RDISK KEYS slot position since merged`. The reply is [`PeerReply::Held`](crate::PeerReply::Held), or `+SYNCING`
    /// if the receiver is syncing and has nothing to show.
    Keys {
        /// The slot.
        slot: Slot,
        /// Where the page begins.
        from: u32,
        /// Records before this time are summed up instead of listed.
        since: Hlc,
        /// The process of the receiver that has shown the slot already, while it was syncing; 0 if none has.
        merged: Incarnation,
    },
}

impl DiskRequest {
    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        match self {
            Self::Report => encode(&[NAME, REPORT], &[], out),
            Self::Sync => encode(&[NAME, SYNC], &[], out),
            Self::Slots => encode(&[NAME, SLOTS], &[], out),
            Self::Keys { slot, from, since, merged } => {
                encode(&[NAME, KEYS], &[slot.number().into(), from.into(), since.0, merged.get()], out);
            }
        }
    }

    /// Reads the arguments behind the command's name.
    pub(crate) fn parse(args: &[&[u8]]) -> Result<Self, ParseError> {
        match *args {
            [REPORT] => Ok(Self::Report),
            [SYNC] => Ok(Self::Sync),
            [SLOTS] => Ok(Self::Slots),
            [KEYS, slot, from, since, merged] => Ok(Self::Keys {
                slot: parse_slot(slot)?,
                from: parse_position(from)?,
                since: parse_number(since).map(Hlc).ok_or_else(|| wrong_argument("clock reading", since))?,
                merged: parse_number(merged)
                    .map(Incarnation::new)
                    .ok_or_else(|| wrong_argument("start number", merged))?,
            }),
            _ => Err(wrong_arguments(NAME)),
        }
    }
}

/// Whether a node's changes reach a disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum LogState {
    /// It has no log.
    #[default]
    Off,
    /// Its log works.
    On,
    /// Its log has failed or is slow.
    Unwell,
}

impl LogState {
    fn word(self) -> &'static [u8] {
        match self {
            Self::Off => b"off",
            Self::On => b"on",
            Self::Unwell => b"unwell",
        }
    }
}

/// What a node says about its disk and memory: an array of `DISK` and these fields. Later releases may add more.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskReport {
    /// Whether it has a log.
    pub log: LogState,
    /// The position of its memory; the default while it is syncing.
    pub current: LogPosition,
    /// The position up to which its log is durable. Without a log, `current`: any older files are outdated.
    pub durable: LogPosition,
    /// The largest `durable` that the requesting node has ever reported to it.
    pub yours: LogPosition,
    /// Whether it has reached `maxmemory` and cannot make room.
    pub is_full: bool,
    /// The id of its cluster. The field is left out if it knows none.
    pub cluster_id: Option<ClusterId>,
}

impl DiskReport {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let positions = [self.current, self.durable, self.yours];
        let numbers = positions.map(|position| [position.incarnation.get(), position.sequence]);
        let id = self.cluster_id.map(ClusterId::get);
        encode(
            &[DISK, self.log.word()],
            &[numbers.as_flattened(), &[self.is_full.into()], id.as_slice()].concat(),
            out,
        );
    }

    /// Reads the elements behind [`DISK`].
    pub(crate) fn parse(parts: &[Bytes]) -> Option<Self> {
        let (word, numbers) = parts.split_first()?;
        let log = [LogState::Off, LogState::On, LogState::Unwell].into_iter().find(|state| word == state.word())?;
        let number = |at: usize| parse_number(numbers.get(at)?);
        let position = |at| Some(LogPosition { incarnation: Incarnation::new(number(at)?), sequence: number(at + 1)? });
        Some(Self {
            log,
            current: position(0)?,
            durable: position(2)?,
            yours: position(4)?,
            is_full: number(6)? != 0,
            cluster_id: number(7).and_then(ClusterId::new),
        })
    }
}

fn encode(words: &[&[u8]], numbers: &[u64], out: &mut Vec<u8>) {
    reply::array(out, words.len() + numbers.len());
    for word in words {
        reply::bulk(out, word);
    }
    for &number in numbers {
        bulk_number(number, out);
    }
}
