//! Computes the updates of a proposal, and adds the keys that they turn out to need.
//!
//! A proposal keeps its keys while it takes further ones, if these are free. Otherwise scripts that name a key after a
//! counter would keep taking each other's numbers, and with them need other keys again.

use bytes::Bytes;
use smallvec::SmallVec;
use tokio::time::Instant;

use super::{KeyState, Proposal, ProposalKey};
use crate::coordinator::UpdateEngine;
use crate::coordinator::update::prepare::PrepareOptions;
use crate::coordinator::update::run::RunResult;
use crate::coordinator::{RunScope, Update};
use crate::handler::CurrentValue;
use crate::peer::Release;
use crate::peer::{ChangedSlots, UpdateResult};
use crate::ring::Slot;
use crate::store::ascending_slots;
use crate::time::UnixMs;

impl Proposal {
    /// Before the first attempt of an open update: adds the keys that it needs according to this node's own copies.
    pub(super) fn predict_keys(&mut self, engine: &UpdateEngine) {
        let ([update], replica) = (&self.updates[..], &*engine.replica) else { return };
        if !update.command.is_open() || self.is_slow || self.extensions > 0 {
            return;
        }
        let scope = engine.scope(false, &update.listings);
        let (result, _) =
            update.command.with_ref(|update| engine.run_on_copies(update, scope, replica.wall.now(), &mut Vec::new()));
        if !result.more_keys.is_empty() && self.extend(engine, result.more_keys.clone()) {
            self.updates[0].command.keys.extend(result.more_keys);
        }
    }

    /// Calls the updates' functions on the current values, one after the other. False: the attempt has ended without
    /// effect, because one of them is slow or needs more keys.
    pub(super) fn apply_updates(&mut self, engine: &UpdateEngine) -> bool {
        self.times.begin(self.repeated_time.is_some());
        let now = self.repeated_time.take().unwrap_or_else(|| engine.replica.wall.now());
        let (mut incomplete, mut missing) = (Vec::new(), Vec::new());
        for place in 0..self.updates.len() {
            let result = self.apply_update(place, engine, now);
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
        let (is_extended, mut requeued) = (self.extend(engine, missing), Vec::new());
        // Keys that differ in each run may be named after the time.
        self.repeated_time = (is_extended && self.extensions > 1).then_some(now);
        for (place, keys) in incomplete {
            let place = place - requeued.len();
            self.updates[place].command.keys.extend(keys);
            if !is_extended {
                requeued.push(self.updates.remove(place));
            }
        }
        engine.enqueue_incomplete(requeued);
        self.end_attempt();
        false
    }

    /// Runs one update and applies its changes. Those of an incomplete one count, too, so that the updates behind it
    /// find the keys that they will need.
    fn apply_update(&mut self, place: usize, engine: &UpdateEngine, now: UnixMs) -> RunResult {
        let (update, mut out, mut changed) = (self.updates[place].command.clone(), Vec::new(), ChangedSlots::new());
        update.begin_reply(&mut out);
        let mut all = None::<RunResult>;
        for member in update.members() {
            let mut result = self.apply_member((place, member), engine, now, &mut out);
            changed.extend(result.changed_slots(&member.keys));
            for (key, change) in result.changes.drain(..) {
                if let Some(position) = member.keys.get(key).and_then(|name| self.position_of(name)) {
                    self.keys[position].apply(change, now);
                }
            }
            if let Some(earlier) = all.take() {
                result.messages.splice(..0, earlier.messages);
                result.interruption = result.interruption.or(earlier.interruption);
            }
            all = Some(result);
        }
        self.results
            .push(UpdateResult::Done { reply: out.into(), changed_slots: ascending_slots(changed.into_iter()) });
        all.expect("a series has members")
    }

    fn apply_member(
        &self,
        (place, member): (usize, &Update),
        engine: &UpdateEngine,
        now: UnixMs,
        out: &mut Vec<u8>,
    ) -> RunResult {
        let positions = member.keys.iter().filter_map(|name| self.position_of(name));
        let current: SmallVec<[Option<CurrentValue<'_>>; 2]> =
            positions.map(|position| self.keys[position].current_value(now)).collect();
        let scope = RunScope { times: Some(&self.times), ..engine.scope(self.is_slow, &self.updates[place].listings) };
        member.with_ref(|update| engine.run_on(update, &current, scope, now, out))
    }

    fn position_of(&self, name: &Bytes) -> Option<usize> {
        self.keys.binary_search_by(|key| key.name.cmp(name)).ok()
    }

    /// Adds keys, unless one is in use or cannot be updated together with the others.
    fn extend(&mut self, engine: &UpdateEngine, mut names: Vec<Bytes>) -> bool {
        names.sort_unstable();
        names.dedup();
        names.retain(|name| self.position_of(name).is_none());
        let slots = ascending_slots(names.iter().map(|name| Slot::of_key(name)).chain([self.keys[0].slot]));
        let is_possible = engine.replica.all_have(Release::Second)
            && engine
                .coordinator
                .check_transaction(&slots)
                .and(engine.coordinator.check_key_count(self.keys.len() + names.len()))
                .is_ok();
        if !is_possible || !engine.queues.try_acquire(&names) {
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
        self.results.clear();
        self.messages.clear();
        for key in &mut self.keys {
            key.state = if self.updates.is_empty() { KeyState::Done } else { KeyState::Unknown };
        }
    }
}
