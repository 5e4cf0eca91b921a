//! The ballots under which this process has lately decided updates in one round.
//!
//! A proposer stores such a write only after another replica has accepted it. So the record is on a write quorum, and a
//! read may return it although the other replicas have gone on to later rounds. A record does not show how it was
//! stored.

use std::sync::atomic::{AtomicU64, Ordering};

use ringkv_base::version::Version;

/// So many ballots are remembered at most. That of a busy key is needed only until its next round is decided.
const PLACES: u64 = 1024;

/// The clock readings of the ballots, each at the place of its hash. A later one replaces an earlier one, which only
/// costs a read its short way.
#[derive(Debug)]
pub(crate) struct DecidedBallots(Box<[AtomicU64]>);

impl Default for DecidedBallots {
    fn default() -> Self {
        Self((0..PLACES).map(|_| AtomicU64::new(0)).collect())
    }
}

impl DecidedBallots {
    /// Notes a ballot of this process whose writes it has stored.
    #[inline]
    pub(crate) fn insert(&self, ballot: Version) {
        self.place_of(ballot).store(ballot.hlc().0, Ordering::Relaxed);
    }

    /// Whether a version that this process has stamped is such a ballot.
    pub(crate) fn contains(&self, version: Version) -> bool {
        self.place_of(version).load(Ordering::Relaxed) == version.hlc().0
    }

    #[inline]
    fn place_of(&self, ballot: Version) -> &AtomicU64 {
        &self.0[(ballot.hash64() % PLACES) as usize]
    }
}
