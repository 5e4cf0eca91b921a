//! Which updates share the next round, which wait, and which take two rounds: a plain state machine.
//!
//! A key is in one round at a time, and the updates that wait for it share its next one. One node never has updates of a
//! key in one round and in two at once: they would refuse and overtake each other. So while an update that has fallen
//! back holds its *claim*, and for a while after a refusal, all updates of the key follow it.

use std::collections::hash_map::Entry;
use std::hash::BuildHasher;
use std::sync::Arc;

use foldhash::fast::RandomState;
use foldhash::{HashMap, HashSet};
use smallvec::{SmallVec, smallvec};
use tokio::time::Instant;

use super::submission::Submitted;
use crate::coordinator::update::queued_update::KeyClaims;

/// A round leaves at once when it has so many updates, which bounds its message and the time to compute it.
const ROUND_UPDATES_MAX: usize = 256;
/// An update counts once more for each so many bytes of its arguments.
const BYTES_PER_UPDATE: usize = 64;
/// Keys whose updates take one round again are dropped once there are at least so many entries.
const PURGE_ENTRIES_MIN: usize = 64;

/// The updates of one key in a round, in order.
pub(super) struct KeyUpdates {
    pub(super) hash: u64,
    pub(super) updates: SmallVec<[Submitted; 1]>,
}

/// The updates of one node that are in a round or wait for one. Keys are known by their hashes.
#[derive(Default)]
pub(in crate::coordinator::update) struct Schedule {
    hasher: RandomState,
    /// The round that is being gathered, and how many updates it has.
    next: Vec<KeyUpdates>,
    gathered: usize,
    /// The keys of all rounds, each with its position in its round.
    in_rounds: HashMap<u64, usize>,
    /// The updates that wait for a round of one of their keys, in order, and all their keys.
    waiting: Vec<Submitted>,
    awaited: HashSet<u64>,
    fallen_back: HashMap<u64, FallenBack>,
    /// The size of that after its last purge.
    purged_len: usize,
}

/// A key whose updates take two rounds.
struct FallenBack {
    claim: Arc<()>,
    until: Instant,
}

impl FallenBack {
    fn lasts(&self, now: Instant) -> bool {
        now < self.until || Arc::strong_count(&self.claim) > 1
    }
}

/// What the caller has to start.
#[derive(Default)]
pub(super) struct Admitted {
    pub(super) fallbacks: Vec<(Submitted, KeyClaims)>,
    pub(super) full_rounds: Vec<Vec<KeyUpdates>>,
    /// Whether the next round has got its first update, so that [`Schedule::take_round`] has to follow.
    pub(super) has_begun_round: bool,
}

impl Schedule {
    /// Adds updates behind all others.
    pub(super) fn admit(&mut self, updates: impl Iterator<Item = Submitted>, now: Instant) -> Admitted {
        let mut admitted = Admitted::default();
        for update in updates {
            let was_empty = self.next.is_empty();
            if let Some(update) = self.try_gather(update, now) {
                admitted.fallbacks.extend(self.wait_or_fall_back(update, now));
            } else if self.gathered >= ROUND_UPDATES_MAX {
                admitted.full_rounds.push(self.take_round());
            } else {
                admitted.has_begun_round |= was_empty;
            }
        }
        admitted
    }

    /// Ends the rounds of the keys `ended`, and admits what has waited. The `refused` updates fall back, and so do all of
    /// their keys `until` then.
    pub(super) fn release(&mut self, ended: &[u64], refused: Vec<Submitted>, until: Instant, now: Instant) -> Admitted {
        for hash in ended {
            self.in_rounds.remove(hash);
        }
        let refused: Vec<_> = refused.into_iter().map(|update| self.claim(update, until, now)).collect();
        let mut admitted = Admitted::default();
        if ended.iter().any(|hash| self.awaited.contains(hash)) {
            self.awaited.clear();
            let waiting = std::mem::take(&mut self.waiting);
            admitted = self.admit(waiting.into_iter(), now);
        }
        admitted.fallbacks.splice(..0, refused);
        admitted
    }

    /// How many updates the next round has.
    pub(super) fn gathered(&self) -> usize {
        self.gathered
    }

    /// Takes the next round. Its keys are in use until [`Self::release`].
    pub(super) fn take_round(&mut self) -> Vec<KeyUpdates> {
        self.gathered = 0;
        let room = Vec::with_capacity(self.next.len());
        std::mem::replace(&mut self.next, room)
    }

    /// Adds an update to the next round, or returns it.
    #[inline]
    fn try_gather(&mut self, update: Submitted, now: Instant) -> Option<Submitted> {
        let Some(key) = update.command.keys.first().filter(|_| update.is_eligible) else { return Some(update) };
        let hash = self.hasher.hash_one(key);
        if self.awaited.contains(&hash) || self.fallen_back.get(&hash).is_some_and(|key| key.lasts(now)) {
            return Some(update);
        }
        let weight = 1 + update.command.argument_bytes() / BYTES_PER_UPDATE;
        match self.in_rounds.entry(hash) {
            Entry::Vacant(vacant) => {
                vacant.insert(self.next.len());
                self.next.push(KeyUpdates { hash, updates: smallvec![update] });
            }
            Entry::Occupied(position) => match self.next.get_mut(*position.get()) {
                Some(KeyUpdates { updates, .. }) if updates[0].command.keys[0] == key => updates.push(update),
                _ => return Some(update),
            },
        }
        self.gathered += weight;
        None
    }

    fn wait_or_fall_back(&mut self, update: Submitted, now: Instant) -> Option<(Submitted, KeyClaims)> {
        let hashes = update.command.keys.iter().map(|key| self.hasher.hash_one(key));
        if !hashes.clone().any(|hash| self.in_rounds.contains_key(&hash) || self.awaited.contains(&hash)) {
            return Some(self.claim(update, now, now));
        }
        self.awaited.extend(hashes);
        self.waiting.push(update);
        None
    }

    fn claim(&mut self, update: Submitted, until: Instant, now: Instant) -> (Submitted, KeyClaims) {
        if self.fallen_back.len() >= PURGE_ENTRIES_MIN.max(2 * self.purged_len) {
            self.fallen_back.retain(|_, key| key.lasts(now));
            self.purged_len = self.fallen_back.len();
            self.fallen_back.shrink_to(PURGE_ENTRIES_MIN.max(2 * self.purged_len));
        }
        let claim = |key| {
            let entry = self.fallen_back.entry(self.hasher.hash_one(key));
            let key = entry.or_insert_with(|| FallenBack { claim: Arc::new(()), until });
            key.until = key.until.max(until);
            Arc::clone(&key.claim)
        };
        let claims = update.command.keys.iter().map(claim).collect();
        (update, claims)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::submission::Caller;
    use super::*;
    use crate::coordinator::update::queue::tests::command;
    use crate::ring::NodeNumber;

    /// Admits updates, given by their numbers and keys.
    fn admit(schedule: &mut Schedule, updates: &[(u64, &'static str)], now: Instant) -> Admitted {
        let submitted = |&(number, keys): &(u64, &'static str)| Submitted {
            command: command(keys),
            id: None,
            caller: Caller::Peer(NodeNumber(1), number),
            is_eligible: !keys.contains(' '),
        };
        schedule.admit(updates.iter().map(submitted), now)
    }

    fn number(update: &Submitted) -> u64 {
        if let Caller::Peer(_, number) = update.caller { number } else { 0 }
    }

    fn numbers(round: &[KeyUpdates]) -> Vec<Vec<u64>> {
        round.iter().map(|key| key.updates.iter().map(number).collect()).collect()
    }

    fn fallbacks(admitted: &Admitted) -> Vec<u64> {
        admitted.fallbacks.iter().map(|(update, _)| number(update)).collect()
    }

    #[test]
    fn updates_of_a_key_share_its_next_round_and_others_do_not_wait() {
        let (schedule, now) = (&mut Schedule::default(), Instant::now());
        assert!(admit(schedule, &[(1, "a"), (2, "b"), (3, "a")], now).has_begun_round);
        let first = schedule.take_round();
        assert_eq!(numbers(&first), [vec![1, 3], vec![2]]);
        admit(schedule, &[(4, "c"), (5, "a"), (6, "a")], now);
        assert_eq!(numbers(&schedule.take_round()), [[4]]);
        assert!(schedule.release(&[first[0].hash], Vec::new(), now, now).has_begun_round);
        assert_eq!(numbers(&schedule.take_round()), [[5, 6]]);
    }

    #[test]
    fn no_update_overtakes_one_that_takes_two_rounds() {
        let (schedule, now) = (&mut Schedule::default(), Instant::now());
        assert!(admit(schedule, &[(1, "a"), (2, "a b"), (3, "b"), (4, "a")], now).fallbacks.is_empty());
        let KeyUpdates { hash, updates } = schedule.take_round().remove(0);
        let later = now + Duration::from_secs(1);
        let released = schedule.release(&[hash], updates.into_vec(), later, now);
        assert_eq!(fallbacks(&released), [1, 2, 3, 4]);
        assert_eq!(fallbacks(&admit(schedule, &[(5, "b")], now)), [5], "it is still claimed");
        drop(released);
        assert_eq!(fallbacks(&admit(schedule, &[(6, "a"), (7, "b")], now)), [6], "it was refused lately");
        assert!(admit(schedule, &[(8, "a")], later).fallbacks.is_empty());
    }
}
