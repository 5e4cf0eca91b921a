//! Computes the updates of a group, and adds the keys that they turn out to need.
//!
//! A group with open updates, or a slow update, is computed before its keys are prepared, on this node's own copies. If the replicas then show
//! the same versions, that result stands, also for a later attempt, so that no script runs twice.
//!
//! A proposal keeps its keys while it takes further ones, if these are free. Otherwise scripts that name a key after a
//! counter would keep taking each other's numbers, and with them need other keys again.

use bytes::Bytes;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::util::name_index::NameIndex;
use ringkv_base::version::Version;
use ringkv_store::{StoredRecord, ascending_slots};
use tokio::time::Instant;

use super::key::insert_keys;
use super::proof::receipts;
use super::{Effect, KeyState, Pace, Proposal, ProposalKey, StepContext};
use crate::coordinator::update::compute::working_copy::WorkingCopy;
use crate::coordinator::update::compute::workspace::{Stop, Workspace};
use crate::coordinator::update::proposer::key_limit::has_open;
use crate::coordinator::update::proposer::queued_update::Company;
use crate::coordinator::update::request::result::{KILLED, cannot_list, refused_with, too_much_at_once};
use crate::coordinator::update::two_rounds::prepare::PrepareFlags;
use crate::coordinator::{Action, Seen, WatchedKey};
use crate::handler::Interruption;

/// How often a slow update is computed again without promises. After that, it is computed under them.
const SLOW_REREADS_MAX: u8 = 2;

/// After so many prepares that have brought out further keys of other nodes, an update reads its keys first. One in a group or a
/// series gets more, since it would no longer share its rounds.
const DISCOVERIES_MAX: u8 = 3;
const SHARED_DISCOVERIES_MAX: u8 = 16;

/// The values on which a group is computed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Values {
    OwnCopies,
    Prepared,
}

impl Proposal {
    /// Before the first attempt of a group with open updates, and the first of a slow one: computes it on this node's own copies,
    /// and takes the keys that it needs according to these. So no promise runs out while it is computed. False: no attempt follows here, because it is slow or no update is left.
    pub(super) fn predict(&mut self, context: &mut StepContext<'_>) -> bool {
        // A slow script could loop on a cached value that is out of date.
        let trusts_cache = || !self.updates[0].command.action.has_script();
        let has_copy = |key: &ProposalKey| {
            context.cluster.is_replica(key.slot) || trusts_cache() && context.cache.get(&key.name).is_some()
        };
        let has_copies = || self.keys.iter().all(has_copy);
        let is_wanted = match self.pace {
            Pace::Slow { rereads } => self.computation.latest.is_none() && (rereads > 0 || has_copies()),
            Pace::Quick => self.attempts.count == 0 && has_open(&self.updates),
        };
        if !is_wanted {
            return true;
        }
        let Some(workspace) = self.compute(context, Values::OwnCopies, context.now.wall) else { return false };
        self.restart_time_limit(context.now.instant);
        self.computation.latest = self.take_further_keys(context, &workspace).then_some(workspace);
        !self.updates.is_empty()
    }

    /// Gives the keys, all of which were read, the values that the updates leave. False: the attempt has ended without effect,
    /// because an update is slow or needs more keys.
    pub(super) fn apply_updates(&mut self, context: &mut StepContext<'_>) -> bool {
        let was_predicted = has_open(&self.updates) || self.is_slow() && !self.settles();
        let predicted = self.computation.latest.take().filter(|_| was_predicted);
        let is_confirmed = predicted.as_ref().is_some_and(|workspace| self.confirms(workspace, context.now.wall));
        // A slow one is computed before the next attempt. The promises of a large one last.
        if let Pace::Slow { rereads } = self.pace
            && rereads < SLOW_REREADS_MAX
            && !is_confirmed
            && !self.settles()
            && !self.is_large()
        {
            if predicted.is_some() && self.attempts.losses == 0 {
                // It claims its keys and reads them again first, so that the next run is the last.
                self.attempts.losses = 1;
                self.computation.latest = predicted;
            } else {
                self.pace = Pace::Slow { rereads: rereads + 1 };
                self.keys.iter_mut().for_each(ProposalKey::keep_for_prediction);
            }
            return self.end_attempt();
        }
        let confirmed = predicted.filter(|_| is_confirmed);
        let workspace = confirmed.or_else(|| {
            let now = self.computation.repeated_time.unwrap_or(context.now.wall);
            self.compute(context, Values::Prepared, now)
        });
        self.computation.repeated_time = None;
        let Some(workspace) = workspace else { return self.end_attempt() };
        if workspace.assumptions().any(|(name, _)| self.position_of(name).is_none()) {
            if self.turns_to_reading(context, &workspace) {
                return self.end_attempt();
            }
            let has_all = self.take_further_keys(context, &workspace);
            // Keys that differ in each run may be named after the time.
            self.computation.repeated_time = (has_all && self.computation.extensions > 1).then_some(workspace.now);
            self.computation.latest = has_all.then_some(workspace);
            return self.end_attempt();
        }
        for (name, changed) in workspace.changes() {
            let position = self.position_of(name).expect("it has all keys");
            let key = &mut self.keys[position];
            key.set_content(changed.clone());
            key.is_changed = !key.is_settled_alone;
        }
        for (name, _) in receipts(&self.updates, &workspace) {
            let position = self.position_of(name).expect("a group has the keys that its updates name");
            self.keys[position].has_receipt = true;
        }
        self.computation.latest = Some(workspace);
        true
    }

    /// Has an update read its keys first if prepare after prepare brings out further ones, since each repeats all earlier keys.
    fn turns_to_reading(&mut self, context: &mut StepContext<'_>, workspace: &Workspace) -> bool {
        let is_guess =
            |name: &Bytes| self.position_of(name).is_none() && !context.cluster.is_replica(Slot::of_key(name));
        let Some(place) = workspace.outputs.iter().position(|output| output.further_keys.iter().any(is_guess)) else {
            return false;
        };
        let is_alone = matches!(&self.updates[..], [only] if !matches!(only.command.action, Action::Series(_)));
        let update = &mut self.updates[place];
        update.discoveries = update.discoveries.saturating_add(1);
        if update.discoveries < if is_alone { DISCOVERIES_MAX } else { SHARED_DISCOVERIES_MAX }
            || update.reads_first && is_alone
        {
            return false;
        }
        update.reads_first = true;
        self.leave_out(context, place, Stop::Interrupted(Interruption::TooSlow));
        if is_alone {
            self.pace = Pace::Slow { rereads: 1 };
            self.keys.iter_mut().for_each(ProposalKey::keep_for_prediction);
        }
        true
    }

    /// Whether the replicas have shown the values on which an earlier computation rests, and none has expired since.
    fn confirms(&self, workspace: &Workspace, now: UnixMs) -> bool {
        let shown =
            |name| self.position_of(name).map(|position| self.keys[position].live_version(now.max(workspace.now)));
        workspace
            .assumptions()
            .all(|(name, version)| shown(name) == Some(version) || is_on(Mutation::PredictionIsNotConfirmed))
            && self.confirms_watches(workspace)
    }

    /// Whether that computation has known of each tombstone that is newer than what a WATCH has seen.
    fn confirms_watches(&self, workspace: &Workspace) -> bool {
        let is_known = |watched: &WatchedKey| {
            let Seen::Tombstone { version, .. } = watched.seen() else { return true };
            let shown = self.position_of(&watched.key).map(|position| self.keys[position].shown);
            shown <= Some(version) || shown == workspace.first_version(&watched.key)
        };
        let members = self.updates.iter().flat_map(|update| update.command.members());
        members.flat_map(|member| member.action.watched()).all(is_known)
    }

    /// Computes as many of the first updates as can be, and puts the others back. `None` if the first cannot be computed here.
    fn compute(&mut self, context: &mut StepContext<'_>, values: Values, now: UnixMs) -> Option<Workspace> {
        self.computation.times.begin(self.computation.repeated_time.is_some());
        loop {
            let copy = |key: &ProposalKey| match &key.state {
                KeyState::Seen { content, .. } if values == Values::Prepared => {
                    WorkingCopy::of_content(content.clone(), key.shown)
                }
                _ => key.likely_copy(context.host.likely_record(key.slot, &key.name, now)),
            };
            let mut workspace =
                Workspace::new(self.keys.iter().map(|key| (key.name.clone(), key.slot, copy(key))), now);
            let (computed, ended) =
                context.host.compute(&mut workspace, &self.updates, self.is_slow(), &self.computation.times);
            context.now = ended;
            let Err(stop) = computed else { return Some(workspace) };
            let place = workspace.outputs.len();
            self.leave_out(context, place, stop);
            if stop == Stop::GroupIsFull {
                return Some(workspace);
            } else if place == 0 {
                return None;
            }
        }
    }

    /// Ends the group before the update at `place`, which was stopped. The others do not wait for a slow one.
    fn leave_out(&mut self, context: &mut StepContext<'_>, place: usize, stop: Stop) {
        let is_series = matches!(self.updates[place].command.action, Action::Series(_));
        let company = match stop {
            Stop::GroupIsFull => Company::Any,
            // The error rests on no value, so no replica has to confirm it.
            Stop::Interrupted(Interruption::Killed) => {
                context.effects.push(Effect::Refuse(self.updates.remove(place).into(), refused_with(KILLED)));
                return self.put_back_from(context, place);
            }
            Stop::Interrupted(Interruption::CannotList) if !is_series => {
                context.effects.push(Effect::Refuse(self.updates.remove(place).into(), cannot_list()));
                return self.put_back_from(context, place);
            }
            _ if is_series && place == 0 => {
                context.effects.push(Effect::Refuse(self.updates.remove(0).into(), too_much_at_once()));
                return self.put_back_from(context, 0);
            }
            Stop::Interrupted(Interruption::TooSlow) if !is_series => Company::Slow,
            Stop::Interrupted(_) | Stop::SeriesIsTooLong => Company::NoneBefore,
        };
        self.updates[place].company = company;
        if self.updates.len() == 1 {
            self.become_slow(context.now.instant);
        } else {
            self.put_back_from(context, place);
        }
    }

    /// Has the members of a group proposed again one by one, or a series in smaller ones, since a limit or a failure may be that
    /// of only some of them. False if it is a single update, with no keys of members that have left.
    pub(super) fn divide(&mut self, context: &mut StepContext<'_>) -> bool {
        if self.began_alone {
            if !matches!(self.updates[0].command.action, Action::Series(_)) {
                return false;
            }
            context.effects.push(Effect::Refuse(self.updates.remove(0).into(), too_much_at_once()));
        }
        self.updates.iter_mut().for_each(|update| update.company = Company::Alone);
        self.put_back_from(context, 0);
        true
    }

    /// Puts the updates from `place` on back into their queues, where they are the next.
    pub(super) fn put_back_from(&mut self, context: &mut StepContext<'_>, place: usize) {
        self.computation.latest = None;
        context.effects.push(Effect::PutBack(self.updates.drain(place..).collect()));
    }

    pub(super) fn position_of(&self, name: &Bytes) -> Option<usize> {
        self.keys.binary_search_by(|key| key.name.cmp(name)).ok()
    }

    /// Takes the keys that the updates have used without naming them. False if the group has to end before one of them, which
    /// then waits for its keys.
    fn take_further_keys(&mut self, context: &mut StepContext<'_>, workspace: &Workspace) -> bool {
        let mut added = Vec::<Bytes>::new();
        let mut taken = NameIndex::default();
        let mut outputs = workspace.outputs.iter().zip(&self.updates);
        let stopped = outputs.position(|(output, update)| {
            let before = added.len();
            added.reserve(output.further_keys.len());
            for name in output.further_keys.iter().filter(|name| self.position_of(name).is_none()) {
                added.push(name.clone());
                if !taken.insert(added.len() - 1, |position| &added[position]) {
                    added.pop();
                }
            }
            let names = &added[before..];
            if names.is_empty() {
                return false;
            }
            let all_slots = ascending_slots(names.iter().map(|name| Slot::of_key(name)).chain([self.keys[0].slot]));
            let may_take = context.cluster.check_transaction(&all_slots).is_ok()
                && context.cluster.check_key_count(self.keys.len() + added.len()).is_ok()
                && context.host.try_acquire(names, update.arrived_at);
            if !may_take {
                added.truncate(before);
            }
            !may_take
        });
        if !added.is_empty() {
            drop(taken);
            insert_keys(&mut self.keys, added, PrepareFlags::TENTATIVE);
            self.computation.extensions += 1;
            // Keys that only the prepare has brought out need room as well.
            self.charge = None;
        }
        match stopped {
            None => return true,
            Some(0) => {
                let mut update = self.updates.remove(0);
                update.command.keys.extend(workspace.outputs[0].further_keys.iter().cloned());
                self.put_back_from(context, 0);
                context.effects.push(Effect::AwaitKeys(update.into()));
            }
            Some(place) => self.put_back_from(context, place),
        }
        false
    }

    /// Ends the attempt, whose writes take long to make. The next one runs on a thread that serves no clients.
    pub(super) fn repeat_slowly(&mut self, now: Instant) {
        self.become_slow(now);
        self.end_attempt();
    }

    /// Ends the attempt without effect, and returns false. The next attempt follows at once, if any update is left.
    pub(super) fn end_attempt(&mut self) -> bool {
        for key in &mut self.keys {
            key.state = if self.updates.is_empty() { KeyState::Done } else { KeyState::Unknown };
        }
        false
    }
}

impl ProposalKey {
    /// Keeps what the replicas have shown until the next attempt. This node's copy may lack it, as it has refused that write for
    /// the sake of its promise.
    fn keep_for_prediction(&mut self) {
        if let KeyState::Seen { content, .. } = &self.state {
            self.extras.get_or_insert_default().last_seen = Some(content.clone());
        }
    }

    /// The newer of this node's `own` record and what the last attempt has seen.
    fn likely_copy(&self, own: Option<StoredRecord>) -> WorkingCopy {
        match self.extra(|extras| extras.last_seen.as_ref()) {
            Some(seen) if own.as_ref().is_none_or(|own| own.version() < self.shown) => {
                WorkingCopy::of_content(seen.clone(), self.shown)
            }
            _ => WorkingCopy::of_record(own),
        }
    }

    /// The version of the value that the replicas have shown, if it is live.
    fn live_version(&self, now: UnixMs) -> Option<Version> {
        let KeyState::Seen { content, .. } = &self.state else { return None };
        content.is_live(now).then_some(self.shown)
    }
}
