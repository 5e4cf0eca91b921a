//! `RTURN`, by which nodes take turns to change the tables that they share: see `coordinator/cluster/turns.rs`.

use ringkv_base::version::{Hlc, Version};

use crate::messages::wire::{ParseError, begin_request, bulk_number, bulk_version, number_of, parse_version};

/// A step of a turn: `RTURN ASK|KEEP|END id`, or `RTURN PROMISE id time`. The reply is `OK` if the receiver grants that
/// turn, and null if it does not.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TurnRequest {
    /// Tells the turn from all others.
    pub id: Version,
    /// What the receiver is to do.
    pub step: TurnStep,
}

/// What a node does with a turn.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TurnStep {
    /// It queues the turn, unless it has done so before.
    Ask,
    /// It promises that later turns get later times. If it has promised this time or a later one, it replies with that.
    Promise(Hlc),
    /// It renews the turn, but does not bring back one that has lapsed.
    Keep,
    /// It forgets the turn.
    End,
}

impl TurnRequest {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let (word, time): (&[u8], _) = match self.step {
            TurnStep::Ask => (b"ASK", None),
            TurnStep::Promise(time) => (b"PROMISE", Some(time)),
            TurnStep::Keep => (b"KEEP", None),
            TurnStep::End => (b"END", None),
        };
        begin_request(&[b"RTURN", word], 1 + usize::from(time.is_some()), out);
        bulk_version(self.id, out);
        if let Some(time) = time {
            bulk_number(time.0, out);
        }
    }

    pub(super) fn parse(word: &[u8], id: &[u8], rest: &[&[u8]]) -> Result<Self, ParseError> {
        let step = match (word, rest) {
            (b"ASK", []) => TurnStep::Ask,
            (b"PROMISE", [time]) => TurnStep::Promise(Hlc(number_of("time", time)?)),
            (b"KEEP", []) => TurnStep::Keep,
            (b"END", []) => TurnStep::End,
            _ => return Err(ParseError::WrongArguments("RTURN")),
        };
        Ok(Self { id: parse_version(id)?, step })
    }
}
