//! Computes the updates of a proposal, and adds the keys that they turn out to need.
//!
//! A proposal keeps its keys while it takes further ones, if these are free. Otherwise scripts that name a key after a
//! counter would keep taking each other's numbers, and with them need other keys again.

use bytes::Bytes;
use smallvec::SmallVec;
use tokio::time::Instant;

use super::{KeyState, Proposal, ProposalKey};
use crate::coordinator::ConsistentHashingKvStore;
use crate::coordinator::update::prepare::PrepareOptions;
use crate::coordinator::update::run::RunResult;
use crate::coordinator::update::scope::RunScope;
use crate::handler::CurrentValue;
use crate::peer::Release;
use crate::ring::Slot;
use crate::store::ascending_slots;
use crate::time::UnixMs;

impl Proposal {
    /// Before the first attempt of an open update: adds the keys that it needs according to this node's own copies.
    pub(super) fn predict_keys(&mut self, coordinator: &ConsistentHashingKvStore) {
        let ([update], replica) = (&self.updates[..], &*coordinator.replica) else { return };
        if !update.command.is_open() || self.is_slow || self.extensions > 0 {
            return;
        }
        let scope = RunScope::new(coordinator, false, &update.listings);
        let (result, _) =
            update.command.with_ref(|update| update.run_on_copies(scope, replica.wall.now(), &mut Vec::new()));
        if !result.more_keys.is_empty() && self.extend(coordinator, result.more_keys.clone()) {
            self.updates[0].command.keys.extend(result.more_keys);
        }
    }

    /// Calls the updates' functions on the current values, one after the other. False: the attempt has ended without
    /// effect, because one of them is slow or needs more keys.
    pub(super) fn apply_updates(&mut self, coordinator: &ConsistentHashingKvStore) -> bool {
        self.times.begin(self.repeated_time.is_some());
        let now = self.repeated_time.take().unwrap_or_else(|| coordinator.replica.wall.now());
        let (mut incomplete, mut missing) = (Vec::new(), Vec::new());
        for place in 0..self.updates.len() {
            let result = self.apply_update(place, coordinator, now);
            if result.is_too_slow() {
                self.repeat_slowly();
                return false;
            }
            self.messages.extend(result.messages);
            if !result.more_keys.is_empty() {
                missing.extend_from_slice(&result.more_keys);
                incomplete.push((place, result.more_keys));
            }
        }
        if incomplete.is_empty() {
            return true;
        }
        let (is_extended, mut requeued) = (self.extend(coordinator, missing), Vec::new());
        // Keys that differ in each run may be named after the time.
        self.repeated_time = (is_extended && self.extensions > 1).then_some(now);
        for (place, keys) in incomplete {
            let place = place - requeued.len();
            self.updates[place].command.keys.extend(keys);
            if !is_extended {
                requeued.push(self.updates.remove(place));
            }
        }
        coordinator.enqueue_incomplete(requeued);
        self.end_attempt();
        false
    }

    /// Runs one update and applies its changes. Those of an incomplete one count, too, so that the updates behind it
    /// find the keys that they will need.
    fn apply_update(&mut self, place: usize, coordinator: &ConsistentHashingKvStore, now: UnixMs) -> RunResult {
        let (update, mut out) = (&self.updates[place], Vec::new());
        let positions: SmallVec<[usize; 2]> = match self.keys.len() {
            1 => update.command.keys.iter().map(|_| 0).collect(),
            _ => update.command.keys.iter().filter_map(|name| self.position_of(name)).collect(),
        };
        let mut result = {
            let current: SmallVec<[Option<CurrentValue<'_>>; 2]> =
                positions.iter().map(|&position| self.keys[position].current_value(now)).collect();
            let scope =
                RunScope { times: Some(&self.times), ..RunScope::new(coordinator, self.is_slow, &update.listings) };
            update.command.with_ref(|update| update.run(&current, scope, now, &mut out))
        };
        for (key, change) in result.changes.drain(..) {
            if let Some(&position) = positions.get(key) {
                self.keys[position].apply(change, now);
            }
        }
        self.replies.push(out.into());
        result
    }

    fn position_of(&self, name: &Bytes) -> Option<usize> {
        self.keys.binary_search_by(|key| key.name.cmp(name)).ok()
    }

    /// Adds keys, unless one is in use or cannot be updated together with the others.
    fn extend(&mut self, coordinator: &ConsistentHashingKvStore, mut names: Vec<Bytes>) -> bool {
        names.sort_unstable();
        names.dedup();
        names.retain(|name| self.position_of(name).is_none());
        let slots = ascending_slots(names.iter().map(|name| Slot::of_key(name)).chain([self.keys[0].slot]));
        let is_possible = coordinator.replica.all_have(Release::Second)
            && coordinator
                .check_transaction(&slots)
                .and(coordinator.check_key_count(self.keys.len() + names.len()))
                .is_ok();
        if !is_possible || !coordinator.updates.queues.try_acquire(&names) {
            return false;
        }
        let options = PrepareOptions { force: false, needs_value: true, needs_tree: false };
        self.keys.extend(names.into_iter().map(|name| ProposalKey::new(Slot::of_key(&name), name, options)));
        self.keys.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        self.extensions += 1;
        true
    }

    /// Ends the attempt. The next one runs on a thread that serves no clients.
    pub(super) fn repeat_slowly(&mut self) {
        (self.is_slow, self.began) = (true, Instant::now());
        self.end_attempt();
    }

    /// Drops what was computed. The next attempt follows at once, if any update is left.
    fn end_attempt(&mut self) {
        self.replies.clear();
        self.messages.clear();
        for key in &mut self.keys {
            key.state = if self.updates.is_empty() { KeyState::Done } else { KeyState::Unknown };
        }
    }
}
