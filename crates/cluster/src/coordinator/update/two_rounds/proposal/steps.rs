//! The steps of an attempt up to its writes: finding the keys, preparing them, computing their values, and the review.

use ringkv_base::ledger::Excerpt;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::version::Version;

use super::cached::fetches_for_series;
use super::key::{KeyState, Rewrite};
use super::kind::{Kind, Phase, Purpose};
use super::proof::Proof;
use super::{Next, Proposal, StepContext};
use crate::coordinator::ledger::review::Review;
use crate::coordinator::update::cluster_view::PART_KEYS_MAX;
use crate::coordinator::{Completion, Traits};

impl Proposal {
    /// Before an attempt: finds out which keys it needs. False: no attempt follows here, because it is slow or no update is left.
    pub(in crate::coordinator::update) fn find_keys(&mut self, context: &mut StepContext<'_>) -> bool {
        if self.keys.len() > 1
            && self.computation.bytes == 0
            && self.turns_out_large(self.updates[0].command.argument_bytes(), context)
        {
            self.become_slow(context.now.instant);
            return false;
        }
        let goes_on = if self.settles() { self.choose_keys_to_settle(context) } else { self.predict(context) };
        self.computation.has_many_cold_values |= self.keys.len() > 1
            && !self.settles()
            && context.host.has_many_cold_values(&mut self.key_names(), context.now.wall);
        let has_much = self.keys.len() > PART_KEYS_MAX || self.computation.has_many_cold_values;
        let needs_thread = || has_much && self.has_keys_for_parts(&context.cluster);
        if goes_on && (!self.pace.allows_keys(self.keys.len()) || !self.is_slow() && needs_thread()) {
            self.become_slow(context.now.instant);
            return false;
        }
        goes_on
    }

    /// Begins an attempt, whose keys are to be prepared next.
    pub(in crate::coordinator::update) fn begin_attempt(&mut self, context: &StepContext<'_>) {
        debug_assert_eq!(self.phase, Phase::Idle, "an attempt begins only after the last one has ended");
        self.phase = Phase::Preparing;
        self.plan_rewrites();
        self.kind = self.choose_kind(context);
        self.attempts.count += 1;
        self.awaited = self.keys.len();
        self.next_written = 0;
        self.proof = Proof::default();
        let awaits_holders = self.records_writes();
        // The keys of a large transaction would only push all others out of the cache.
        let fills_cache = matches!(self.kind, Kind::SameReplicas(_) | Kind::Distributed(_));
        for key in &mut self.keys {
            key.begin_attempt();
            key.flags.awaits_holders |= awaits_holders;
            key.plan_cache(context, fills_cache);
        }
        for update in &self.updates {
            let Some(id) = update.id else { continue };
            let position =
                self.position_of(&update.command.keys[id.key]).expect("a group has the keys that its updates name");
            let oldest = self.keys[position].extras.get_or_insert_default().oldest_id.get_or_insert(id.version.hlc());
            *oldest = id.version.hlc().min(*oldest);
        }
    }

    /// Has the keys of updates with [`Traits::REWRITE`] written in any case.
    fn plan_rewrites(&mut self) {
        let updates = self.updates.iter().filter(|update| {
            update.command.traits.contains(Traits::REWRITE)
                && (update.command.has_effect() || !is_on(Mutation::DecisionOnlyReads))
        });
        for name in updates.flat_map(|update| &update.command.keys) {
            let position = self.position_of(name).expect("a group has the keys that its updates name");
            let key = &mut self.keys[position];
            key.rewrite = Rewrite::Always;
            key.flags.needs_value = true;
        }
    }

    /// Notes the result of a key's prepare or write, or of the write of all keys. Returns whether it was the last one.
    pub(in crate::coordinator::update) fn complete(&mut self, key: Option<usize>, completion: Completion) -> bool {
        let Some(key) = key else {
            self.complete_together(&completion.into());
            return true;
        };
        self.keys[key].complete(completion);
        self.awaited -= 1;
        self.awaited == 0
    }

    /// Goes on after all prepares or all writes have ended.
    pub(in crate::coordinator::update) fn advance(&mut self, context: &mut StepContext<'_>) -> Next {
        debug_assert!(self.phase != Phase::Idle && self.awaited == 0, "an attempt goes on only when it awaits nothing");
        let needed = usize::from(context.cluster.topology.quorum.update_quorum());
        let may_write = match self.phase {
            Phase::Preparing => {
                let is_computed = self.compute_values(context, needed) && self.may_write(context, needed);
                if is_computed && let Some(review) = self.begin_review(context) {
                    return Next::Review(review);
                }
                is_computed
            }
            Phase::Reviewing { rewrites_base } => {
                self.phase = if rewrites_base { Phase::RewritingBase } else { Phase::Writing };
                true
            }
            Phase::Idle | Phase::Writing | Phase::RewritingBase | Phase::CleaningUp => false,
        };
        if may_write && let Some(writes) = self.make_writes(context, needed) {
            return self.begin_writes(writes);
        }
        self.finish_attempt(context)
    }

    /// The review that has to precede the writes and the replies, if any.
    fn begin_review(&mut self, context: &StepContext<'_>) -> Option<Box<Review>> {
        let settles = self.settles();
        let review = self.proof.plan(&self.keys, &self.updates, (&self.kind, settles), context)?;
        self.phase = Phase::Reviewing { rewrites_base: self.phase == Phase::RewritingBase };
        Some(review)
    }

    /// Notes what the review of the attempt under `ballot` has found, or that it has failed.
    pub(in crate::coordinator::update) fn reviewed(&mut self, ballot: Version, found: Option<&Excerpt>) {
        if let Some(found) = found {
            let settles = self.settles();
            self.proof.conclude(found, &mut self.keys, &self.updates, settles);
        } else {
            self.phase = Phase::Writing;
            self.complete_together(&KeyState::Conflict(ballot));
        }
    }

    /// Gives the keys the values that they have to hold, if all were read. `needed` replicas have to show a record before
    /// anything may rely on it. False: the attempt has ended.
    fn compute_values(&mut self, context: &mut StepContext<'_>, needed: usize) -> bool {
        let settles = self.settles();
        if fetches_for_series(self, context) && self.divide(context) {
            return self.end_attempt();
        }
        for position in 0..self.keys.len() {
            self.keys[position].find_value(context, settles, needed);
            // Then the attempt writes only this key, and the values of the others may stay on disk.
            if self.has_rare_base(&self.keys[position], context, needed) {
                break;
            }
        }
        if !self.keys.iter().all(|key| matches!(key.state, KeyState::Seen { .. })) {
            return false;
        }
        if self.rewrite_base_first(context, needed) {
            self.phase = Phase::RewritingBase;
            return true;
        }
        self.phase = Phase::Writing;
        if !self.apply_updates(context) {
            return false;
        }
        if self.is_large()
            && let Some(computed) = &mut self.computation.latest
        {
            computed.free_keys();
        }
        match &mut self.purpose {
            Purpose::Settle(settlement) => settlement.apply_commit_records(&mut self.keys) || self.end_attempt(),
            Purpose::Update => self.fill_commit_record(context, needed),
        }
    }

    /// Checks that these values may be written under the promises that the attempt has. False: the attempt has ended.
    fn may_write(&mut self, context: &StepContext<'_>, needed: usize) -> bool {
        // A transaction takes its place in the order of versions, so it must not read what comes after it either.
        let is_transaction = self.transaction().is_some() && !is_on(Mutation::ReadKeyMayBeNewer);
        if let Some(key) = self.keys.iter_mut().find(|key| key.is_above_ballot(needed, is_transaction)) {
            self.attempts.was_overtaken = true;
            key.state = KeyState::Conflict(key.shown);
            return false;
        }
        if self.settles() && self.may_show_part(&context.cluster, needed) {
            for key in &mut self.keys {
                if let KeyState::Seen { prepared, .. } = &key.state {
                    key.state = KeyState::Conflict(prepared.ballot);
                }
            }
            return false;
        }

        if let Some(key) = self.keys.iter_mut().find(|key| key.lacks_value(needed)) {
            key.flags.needs_value = true;
            key.state = KeyState::Unstable;
            return false;
        }
        true
    }
}
