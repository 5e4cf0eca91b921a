//! Finds out whether long pipelines keep meeting each other, and names what they have in common.
//!
//! Twelve pipelines of 100 keys among 100,000 mostly share a key with another one, and each time a different one. To
//! assign that key comes too late. So they are assigned by their *family*, which is the prefix of their keys.

use std::sync::atomic::{AtomicU8, Ordering};

use bytes::Bytes;

use crate::coordinator::update::request::{Action, Update};

/// A series with fewer keys seldom meets another one, except at a busy key, which is assigned itself.
const KEYS_MIN: usize = 8;
/// The score rises while more than one series in so many meets another one. Below that, conflicts cost less than
/// forwarding.
const MEETING_SCORE: u8 = 5;
/// A few conflicts in a row do not reach this score.
const CROWDED_SCORE: u8 = 4 * MEETING_SCORE;
const SCORE_MAX: u8 = 2 * CROWDED_SCORE;

/// The name under which an update is assigned in place of its keys; `None` unless it is a long pipeline of commands.
#[inline]
pub(super) fn family_of(update: &Update) -> Option<Bytes> {
    let Action::Series(members) = &update.action else { return None };
    let is_command = |member: &Update| matches!(member.action, Action::Command(_));
    (update.keys.len() >= KEYS_MIN && members.iter().all(is_command)).then(|| {
        let key = &update.keys[0];
        key.slice(..memchr::memchr(b':', key).map_or(0, |position| position + 1))
    })
}

/// How often the long pipelines at one proposer have lately met others. Threads may overwrite each other's counts.
#[derive(Default)]
pub(in crate::coordinator::update) struct Crowding(AtomicU8);

impl Crowding {
    /// Notes that one begins.
    pub(super) fn note_series(&self) {
        self.0.store(self.score().saturating_sub(1), Ordering::Relaxed);
    }

    /// Notes that one was refused, or has waited for another one in a queue.
    pub(super) fn note_meeting(&self) {
        self.0.store((self.score() + MEETING_SCORE).min(SCORE_MAX), Ordering::Relaxed);
    }

    /// Whether their family should get one proposer.
    pub(super) fn is_crowded(&self) -> bool {
        self.score() >= CROWDED_SCORE
    }

    fn score(&self) -> u8 {
        self.0.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pipelines_are_crowded_if_more_than_one_in_five_meets_another() {
        for (series_per_meeting, is_crowded) in [(1, true), (4, true), (5, false), (30, false)] {
            let crowding = Crowding::default();
            for _ in 0..100 {
                (0..series_per_meeting).for_each(|_| crowding.note_series());
                crowding.note_meeting();
            }
            assert_eq!(crowding.is_crowded(), is_crowded, "one in {series_per_meeting}");
        }
    }
}
