//! The transactions that were resolved here while this node catches up.
//!
//! A catch-up fetches the intents of other replicas, and the end of a transaction may arrive before that list does. The intent would
//! then stay until it is settled, which interrupts the transactions that run by then. So the end is applied once more, as if its
//! message had been delayed. An end that is forgotten only costs that settling.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use ringkv_base::version::Version;

/// Beyond so many, the oldest are forgotten. They have to last while one list travels.
const BALLOTS_MAX: usize = 4096;

/// The newest ballots whose transactions have ended.
#[derive(Default)]
pub(in crate::replica) struct ResolvedBallots(Mutex<BTreeSet<Version>>);

impl ResolvedBallots {
    #[cold]
    pub(super) fn note(&self, ballot: Version) {
        let mut ballots = self.0.lock();
        ballots.insert(ballot);
        if ballots.len() > BALLOTS_MAX {
            ballots.pop_first();
        }
    }

    pub(super) fn contains(&self, ballot: Version) -> bool {
        self.0.lock().contains(&ballot)
    }
}
