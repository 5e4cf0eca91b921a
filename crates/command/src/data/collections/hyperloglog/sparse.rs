//! The sparse encoding: runs of equal registers. Lengths and ranks are stored less one.
//!
//! | bits | run |
//! |---|---|
//! | `00llllll` | up to 64 zeros |
//! | `01llllll llllllll` | up to 16,384 zeros |
//! | `1rrrrrll` | up to 4 registers of a rank up to 32 |

use std::ops::Range;

use smallvec::SmallVec;

use super::registers::{Corrupt, Registers};

const RANK_MAX: u8 = 32;
const NONZERO_RUN_MAX: usize = 4;
const SHORT_ZERO_RUN_MAX: usize = 64;
/// How many runs around a change are tried for joining. With this number the bytes equal those of Redis.
const JOIN_STEPS: usize = 5;

/// The encoding of up to three runs.
type EncodedRuns = SmallVec<[u8; 8]>;

#[derive(Clone, Copy)]
struct Run {
    rank: u8,
    len: usize,
}

impl Run {
    /// The run that begins at byte `at`, and where it ends.
    fn read(bytes: &[u8], at: usize) -> Option<(Self, usize)> {
        let (rank, len, width) = match *bytes.get(at..)? {
            [byte @ 0x80..=0xff, ..] => (((byte >> 2) & 0x1f) + 1, u16::from(byte & 3), 1),
            [byte @ 0..0x40, ..] => (0, u16::from(byte), 1),
            [high, low, ..] => (0, u16::from_be_bytes([high & 0x3f, low]), 2),
            _ => return None,
        };
        Some((Self { rank, len: usize::from(len) + 1 }, at + width))
    }

    fn encode(self) -> EncodedRuns {
        let [low, high, ..] = self.len.saturating_sub(1).to_le_bytes();
        match self {
            Self { len: 0, .. } => EncodedRuns::new(),
            Self { rank: 0, len: ..=SHORT_ZERO_RUN_MAX } => EncodedRuns::from_slice(&[low]),
            Self { rank: 0, .. } => EncodedRuns::from_slice(&[0x40 | high, low]),
            Self { rank, .. } => EncodedRuns::from_slice(&[0x80 | ((rank - 1) << 2) | low]),
        }
    }
}

/// Where a register is in a sparse value.
pub(super) struct Position {
    run: Run,
    /// How many registers of the run come before it.
    offset: usize,
    /// The bytes of the run.
    bytes: Range<usize>,
    /// The first byte of the run before, or of this one if it is the first.
    previous: usize,
}

impl Position {
    /// Finds a register among the runs that begin at byte `start`.
    pub(super) fn find(value: &[u8], start: usize, index: usize) -> Result<Self, Corrupt> {
        let (mut previous, mut at, mut offset) = (start, start, index);
        loop {
            let (run, end) = Run::read(value, at).ok_or(Corrupt)?;
            if offset < run.len {
                return Ok(Self { run, offset, bytes: at..end, previous });
            }
            (previous, at, offset) = (at, end, offset - run.len);
        }
    }

    /// What the register holds.
    pub(super) fn rank(&self) -> u8 {
        self.run.rank
    }

    /// Writes the register. False, and nothing changes, if the encoding has no such rank or the value would grow beyond
    /// `bytes_max`.
    pub(super) fn set(self, value: &mut Vec<u8>, rank: u8, bytes_max: usize) -> bool {
        if rank > RANK_MAX {
            return false;
        }
        let before = Run { len: self.offset, ..self.run };
        let after = Run { len: self.run.len - self.offset - 1, ..self.run };
        let runs: EncodedRuns = [before, Run { rank, len: 1 }, after].into_iter().flat_map(Run::encode).collect();
        if value.len() - self.bytes.len() + runs.len() > bytes_max.max(value.len()) {
            return false;
        }
        value.splice(self.bytes, runs);
        join_runs(value, self.previous);
        true
    }
}

/// Joins neighbours of the same rank among the first runs from byte `at`.
fn join_runs(value: &mut Vec<u8>, mut at: usize) {
    for _ in 0..JOIN_STEPS {
        let Some((run, middle)) = Run::read(value, at) else { return };
        let Some((next, end)) = Run::read(value, middle) else { return };
        let joined = Run { len: run.len + next.len, ..run };
        if run.rank > 0 && run.rank == next.rank && joined.len <= NONZERO_RUN_MAX {
            value.splice(at..end, joined.encode());
        } else {
            at = middle;
        }
    }
}

/// Raises each of `registers` to the one in `body`.
pub(super) fn merge_into(body: &[u8], registers: &mut Registers) -> Result<(), Corrupt> {
    let (mut at, mut index) = (0, 0);
    while at < body.len() {
        let (run, end) = Run::read(body, at).ok_or(Corrupt)?;
        let covered = registers.get_mut(index..index + run.len).ok_or(Corrupt)?;
        if run.rank > 0 {
            for register in covered {
                *register = run.rank.max(*register);
            }
        }
        (at, index) = (end, index + run.len);
    }
    if index == registers.len() { Ok(()) } else { Err(Corrupt) }
}
