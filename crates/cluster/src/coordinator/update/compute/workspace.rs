//! The keys of a group while its updates are computed one after the other, each on what those before it have left.
//!
//! An update that uses a further key gets this node's own copy of it or what the value cache has, so that one computation finds the keys of the whole
//! group. Nothing rests on such a copy until a quorum has shown the same version.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use ringkv_base::codec::reply;
use ringkv_base::database::upload_key;
use ringkv_base::memory::allocator::release_freed_memory;
use ringkv_base::memory::growth::PendingGrowth;
use ringkv_base::memory::job::NO_ROOM;
use ringkv_base::memory::working::SMALL_BYTES;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::pubsub::OwnedMessage;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::util::name_index::NameIndex;
use ringkv_base::value::ValueRef;
use ringkv_base::version::Version;
use ringkv_peer::ChangedSlots;
use ringkv_store::{StoredRecord, ascending_slots};
use smallvec::SmallVec;
use tokio::time::Instant;

use super::content::{SharedContent, pool_values};
use super::executor::{GroupKey, GroupKeys, RunScope};
use super::guesses::{Guesses, may_fail_on_guess};
use super::run::RunResult;
use super::time_readings::TimeReadings;
use super::working_copy::WorkingCopy;
use crate::coordinator::ledger::publications::Publication;
use crate::coordinator::update::YIELDED;
use crate::coordinator::update::proposer::queued_update::{QueuedUpdate, ReplyTo};
use crate::coordinator::update::{Action, Traits, Update, UpdateEngine};
use crate::handler::{Change, Changes, CurrentValue, Interruption};
use crate::node::Unloaded;
use crate::replica::Charge;

/// After this time, and after so many bytes of replies, no further update of a group or member of a series is computed.
/// An update begins only in the first half of that time, since a series that is cut off has its whole group computed again.
const GROUP_TIME_MAX: Duration = Duration::from_millis(25);
const REPLY_BYTES_MAX: usize = 16 << 20;
/// A group also ends after so many bytes of large results, which its proposer holds and sends all at once.
const RESULT_BYTES_MAX: usize = 16 << 20;
/// The same after so many bytes of the replies and messages that the ledgers have to store.
pub(in crate::coordinator::update) const STORED_BYTES_MAX: usize = 1 << 20;
/// So many new values of a slow update share a pool.
const POOLED_VALUES: usize = 1024;
/// From so many keys on, a step frees megabytes. Only a slow update has that many.
const RELEASING_KEYS_MIN: usize = 1 << 15;

/// Where the keys of one update are among those of its group.
type Positions = SmallVec<[usize; 4]>;

/// The keys of a group, and what its updates have done so far.
pub(in crate::coordinator::update) struct Workspace {
    /// The first `sorted` ones are found by their order, and the others by `further`.
    keys: Vec<WorkspaceKey>,
    sorted: usize,
    further: NameIndex,
    pub(in crate::coordinator::update) now: UnixMs,
    has_changes: bool,
    /// One for each update that was computed.
    pub(in crate::coordinator::update) outputs: Vec<Output>,
    /// What they publish, in their order.
    pub(in crate::coordinator::update) messages: Vec<OwnedMessage>,
    /// Their replies, back to back, after `earlier_bytes` of earlier groups.
    pub(in crate::coordinator::update) replies: Vec<u8>,
    earlier_bytes: usize,
    stored_bytes: usize,
    result_bytes: usize,
    /// What its proposer holds until it has ended, unless that is little.
    charge: Option<Charge>,
    /// What the updates of the group add to the keys, unless that is little.
    pub(in crate::coordinator::update) pending_growth: Option<PendingGrowth>,
}

pub(in crate::coordinator::update) struct WorkspaceKey {
    pub(in crate::coordinator::update) name: Bytes,
    pub(in crate::coordinator::update) slot: Slot,
    /// Whether the first update has seen a value.
    had_value: bool,
    pub(in crate::coordinator::update) copy: WorkingCopy,
}

/// What one update has done.
#[derive(Default)]
pub(in crate::coordinator::update) struct Output {
    /// Where its reply is in [`Workspace::replies`].
    pub(in crate::coordinator::update) reply: Range<usize>,
    pub(in crate::coordinator::update) changed_slots: ChangedSlots,
    pub(in crate::coordinator::update) publishes: bool,
    /// The keys that it has used and does not name.
    pub(in crate::coordinator::update) further_keys: Vec<Bytes>,
}

impl Output {
    /// Whether a client could notice if the update were carried out again.
    pub(in crate::coordinator::update) fn has_effect(&self) -> bool {
        !self.changed_slots.is_empty() || self.publishes
    }

    fn stored_bytes(&self) -> usize {
        if self.has_effect() { self.reply.len() } else { 0 }
    }
}

/// Why an update was not computed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::coordinator::update) enum Stop {
    /// The updates before it have used up what a group may take. It has not begun.
    GroupIsFull,
    /// The same has happened between the members of a series, the first of which have left their changes.
    SeriesIsTooLong,
    /// It was interrupted, and may have left a part of its changes.
    Interrupted(Interruption),
}

impl Workspace {
    /// Begins with these copies of the group's keys, which are sorted.
    pub(in crate::coordinator::update) fn new(
        keys: impl Iterator<Item = (Bytes, Slot, WorkingCopy)>,
        now: UnixMs,
    ) -> Self {
        let keys: Vec<_> = keys.map(|(name, slot, copy)| WorkspaceKey::new(name, slot, copy, now)).collect();
        Self {
            sorted: keys.len(),
            keys,
            further: NameIndex::default(),
            now,
            has_changes: false,
            outputs: Vec::new(),
            messages: Vec::new(),
            replies: Vec::new(),
            earlier_bytes: 0,
            stored_bytes: 0,
            result_bytes: 0,
            charge: None,
            pending_growth: None,
        }
    }

    /// Begins another group in the same memory. Only the replies stay.
    #[inline]
    pub(in crate::coordinator::update) fn begin_group(
        &mut self,
        keys: impl Iterator<Item = (Bytes, Slot, WorkingCopy)>,
    ) {
        self.keys.clear();
        self.keys.extend(keys.map(|(name, slot, copy)| WorkspaceKey::new(name, slot, copy, self.now)));
        self.sorted = self.keys.len();
        self.further.clear();
        self.has_changes = false;
        self.outputs.clear();
        self.messages.clear();
        self.earlier_bytes = self.replies.len();
        self.stored_bytes = 0;
        self.result_bytes = 0;
        self.pending_growth = None;
    }

    /// Notes that the group follows others whose changes the store does not show yet.
    pub(in crate::coordinator::update) fn follow_changes(&mut self) {
        self.has_changes = true;
    }

    /// Takes the keys with which the group has begun, and then the further ones.
    pub(in crate::coordinator::update) fn drain_keys(&mut self) -> impl Iterator<Item = WorkspaceKey> {
        self.keys.drain(..)
    }

    /// Frees the keys, whose changes are about to be written. The outputs stay.
    pub(in crate::coordinator::update) fn free_keys(&mut self) {
        let count = std::mem::take(&mut self.keys).len();
        self.sorted = 0;
        self.further = NameIndex::default();
        release_memory(count);
    }

    pub(in crate::coordinator::update) fn has_keys(&self) -> bool {
        !self.keys.is_empty()
    }

    /// How many bytes of replies and messages the ledgers have to store.
    pub(in crate::coordinator::update) fn stored_bytes(&self) -> usize {
        self.stored_bytes
    }

    /// The messages as the ledgers keep them, unless no update of the group has an id under which its outcome could be
    /// asked for.
    pub(in crate::coordinator::update) fn publication(
        &self,
        ballot: Version,
        updates: &[QueuedUpdate],
    ) -> Option<Publication> {
        let is_recorded = |update: &QueuedUpdate| {
            update.id.is_some()
                && (!is_on(Mutation::EventsDieWithProposer) || update.command.members().iter().any(Update::is_program))
        };
        (!self.messages.is_empty() && updates.iter().any(is_recorded))
            .then(|| Publication::of(ballot, &self.messages))?
    }

    /// Each key, with the version of the value on which the outputs rest.
    pub(in crate::coordinator::update) fn assumptions(&self) -> impl Iterator<Item = (&Bytes, Option<Version>)> {
        self.keys.iter().map(|key| (&key.name, key.assumption()))
    }

    /// The version with which a key has begun, even if it had no value.
    pub(in crate::coordinator::update) fn first_version(&self, name: &[u8]) -> Option<Version> {
        Some(self.keys[self.find(name)?].copy.first_version())
    }

    /// The keys that have changed, with what they have to hold.
    pub(in crate::coordinator::update) fn changes(&self) -> impl Iterator<Item = (&Bytes, &SharedContent)> {
        self.keys.iter().filter_map(|key| Some((&key.name, key.copy.change()?)))
    }

    /// Computes the updates of the group, whose time counts since `began`. `may_block` and `times` are those of [`RunScope`].
    ///
    /// # Errors
    /// Why the first update without an output has none.
    pub(in crate::coordinator::update) fn compute(
        &mut self,
        engine: &UpdateEngine,
        updates: &[QueuedUpdate],
        may_block: bool,
        times: Option<&TimeReadings>,
        began: Instant,
    ) -> Result<(), Stop> {
        if may_block {
            release_memory(self.keys.len());
        }
        let mut replies = std::mem::take(&mut self.replies);
        let result = updates.iter().try_for_each(|update| {
            let guesses = (may_block && update.command.action.has_script())
                .then(|| Box::new(Guesses::new(&engine.coordinator, update.reads_first, self.now)));
            let scope = RunScope { times, guesses: guesses.as_deref(), ..engine.scope(may_block, &update.listings) };
            self.compute_update(engine, update, scope, began, &mut replies)
        });
        self.replies = replies;
        result?;
        if may_block {
            self.charge_memory(engine);
        }
        Ok(())
    }

    #[cold]
    fn charge_quick_run(&mut self, engine: &UpdateEngine, bytes: usize) {
        let charge = self.charge.get_or_insert_with(|| engine.replica.working_memory.empty_reservation());
        charge.resize(charge.bytes() + bytes);
    }

    /// Takes the replies, which go on counting as working memory.
    pub(in crate::coordinator::update) fn take_replies(&mut self) -> Bytes {
        let replies = std::mem::take(&mut self.replies);
        match &self.charge {
            Some(charge) => charge.memory().hold(replies),
            None => replies.into(),
        }
    }

    /// Gives back what only the computation of a slow update has needed, and counts the rest.
    fn charge_memory(&mut self, engine: &UpdateEngine) {
        self.further = NameIndex::default();
        self.keys.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        self.sorted = self.keys.len();
        let value_bytes = self.keys.iter().map(WorkspaceKey::unshared_bytes).sum();
        self.charge = Some(engine.coordinator.node.memory.charge_proposal(self.keys.len(), value_bytes));
        release_memory(self.keys.len());
    }

    /// Computes the next update of a group whose computation `began` then.
    fn compute_update(
        &mut self,
        engine: &UpdateEngine,
        queued: &QueuedUpdate,
        scope: RunScope<'_>,
        began: Instant,
        replies: &mut Vec<u8>,
    ) -> Result<(), Stop> {
        let update = &queued.command;
        let mut output = Output { reply: replies.len()..replies.len(), ..Output::default() };
        if !self.outputs.is_empty() && self.is_full(&output, began, GROUP_TIME_MAX / 2) {
            return Err(Stop::GroupIsFull);
        }
        update.begin_reply(replies);
        let members = update.members();
        let mut positions = Positions::new();
        for (number, member) in members.iter().enumerate() {
            if number > 0 && self.is_full(&output, began, GROUP_TIME_MAX) {
                return Err(Stop::SeriesIsTooLong);
            }
            let reply_at = replies.len();
            self.compute_member(engine, (member, &mut positions), scope, &mut output, replies)
                .map_err(Stop::Interrupted)?;
            let is_last = number + 1 == members.len()
                || replies[reply_at..].starts_with(YIELDED)
                || member.blocks_after(&replies[reply_at..]) && !is_on(Mutation::SeriesGoesOnBehindWaiter);
            if is_last {
                (number + 1..members.len()).for_each(|_| reply::null(replies, update.protocol));
                output.reply.end = replies.len();
                break;
            }
            output.reply.end = replies.len();
        }
        if output.publishes && output.changed_slots.is_empty() {
            self.add_write_for_receipt(engine, queued, &mut output);
        }
        if output.changed_slots.len() > 1 {
            output.changed_slots = ascending_slots(output.changed_slots.into_iter());
        }
        self.stored_bytes += output.stored_bytes();
        self.outputs.push(output);
        Ok(())
    }

    /// Gives a forwarded update that only publishes a write, since its receipt can reach the ledgers only with one.
    /// Without a receipt it would publish again after a failure. The write deletes a hidden key, so no WATCH sees it.
    #[cold]
    fn add_write_for_receipt(&mut self, engine: &UpdateEngine, update: &QueuedUpdate, output: &mut Output) {
        let (Some(id), ReplyTo::Peer(..)) = (update.id, &update.reply_to) else { return };
        if is_on(Mutation::PublisherLeavesNoReceipt) {
            return;
        }
        let hidden = upload_key(&update.command.keys[id.key], id.version.hlc().0.cast_signed());
        let position = self.find_or_add(engine, &hidden, None);
        output.further_keys.push(hidden);
        self.apply(position, Change::Delete, output);
    }

    fn is_full(&self, current: &Output, began: Instant, time_max: Duration) -> bool {
        self.stored_bytes + current.stored_bytes() > STORED_BYTES_MAX
            || current.reply.end - self.earlier_bytes > REPLY_BYTES_MAX
            || self.result_bytes > RESULT_BYTES_MAX
            || began.elapsed() > time_max
    }

    /// Replaces the positions of the previous member by those of the keys that this update names. Mostly they are the same.
    #[inline]
    fn find_named_keys(&mut self, engine: &UpdateEngine, update: &Update, positions: &mut Positions) {
        positions.resize(update.keys.len(), 0);
        for (position, name) in positions.iter_mut().zip(&update.keys) {
            // A group has all keys that its updates name.
            if self.sorted == 1 {
                *position = 0;
            } else if self.keys.get(*position).is_none_or(|known| known.name != name) {
                *position = self.find_or_add(engine, name, None);
            }
        }
    }

    /// Runs an update that is no series until it has had all its keys, and applies its changes.
    fn compute_member(
        &mut self,
        engine: &UpdateEngine,
        (update, positions): (&Update, &mut Positions),
        scope: RunScope<'_>,
        output: &mut Output,
        replies: &mut Vec<u8>,
    ) -> Result<(), Interruption> {
        self.find_named_keys(engine, update, positions);
        let (reply_at, now) = (replies.len(), self.now);
        let mut result;
        let growth = loop {
            result = self.run(engine, update, positions, scope, replies);
            // A run that is repeated must not wait for its own earlier result.
            let growth = result.pending_growth.take();
            if let Some(interruption) = result.interruption {
                return Err(interruption);
            }
            if let Some(guesses) = scope.guesses
                && !guesses.end_run(&update.keys, &mut result.more_keys, &mut result.peeked)
            {
                replies.truncate(reply_at);
                continue;
            }
            if result.more_keys.is_empty() {
                break growth;
            }
            if !scope.may_block && may_fail_on_guess(&engine.coordinator, &update.keys, &result.more_keys) {
                return Err(Interruption::TooSlow);
            }
            let (has_ended, before) = (result.has_ended(), positions.len());
            if !has_ended && !Unloaded::fit(&engine.coordinator.node.memory, &result.more_keys, now) {
                replies.truncate(reply_at);
                reply::error(replies, NO_ROOM);
                return Ok(());
            }
            self.keys.reserve((before + result.more_keys.len()).saturating_sub(self.keys.len()));
            positions.extend(result.more_keys.iter().map(|key| self.find_or_add(engine, key, scope.guesses)));
            if output.further_keys.is_empty() {
                output.further_keys = std::mem::take(&mut result.more_keys);
            } else {
                output.further_keys.append(&mut result.more_keys);
            }
            // This node's copy of a key may have changed since the run has looked at it.
            let versions = positions[before..].iter().map(|&key| self.keys[key].copy.live_version(now));
            if has_ended && versions.eq(result.peeked.iter().copied()) {
                break growth;
            }
            replies.truncate(reply_at);
        };
        if let Some(growth) = growth {
            growth.add_to(&mut self.pending_growth);
        }
        let pending_bytes = result.pending_bytes + replies.len() - reply_at;
        if pending_bytes > SMALL_BYTES {
            self.result_bytes += result.pending_bytes;
            if !scope.may_block {
                self.charge_quick_run(engine, pending_bytes);
            }
        }
        if update.traits.contains(Traits::IN_PLACE) && self.keys[positions[0]].copy.is_changed() {
            output.changed_slots.push(update.slot);
        }
        if scope.may_block {
            self.apply_and_pool(std::mem::take(&mut result.changes), positions, output);
        } else {
            for (key, change) in result.changes.drain(..) {
                self.apply(positions[key], change, output);
            }
        }
        for message in result.messages.iter().map(OwnedMessage::as_message) {
            self.stored_bytes += message.channel.len() + message.payload.len();
        }
        if !result.messages.is_empty() {
            output.publishes = true;
            self.messages.append(&mut result.messages);
        }
        Ok(())
    }

    /// Changes the key at this position, for the update that has this output.
    pub(in crate::coordinator::update) fn apply(&mut self, position: usize, change: Change, output: &mut Output) {
        let key = &mut self.keys[position];
        key.copy.apply(change, self.now);
        if output.changed_slots.last() != Some(&key.slot) {
            output.changed_slots.push(key.slot);
        }
        self.has_changes = true;
    }

    /// Applies the changes of a slow update, which may be a million, to the keys at these positions.
    #[cold]
    fn apply_and_pool(&mut self, changes: Changes, positions: &[usize], output: &mut Output) {
        let mut changes = changes.into_iter();
        let mut changed = Vec::new();
        while changes.len() > 0 {
            changed.clear();
            for (key, change) in changes.by_ref().take(POOLED_VALUES) {
                self.apply(positions[key], change, output);
                changed.push(positions[key]);
            }
            pool_values(&mut self.keys, &changed, |key| Some(&mut key.copy.content));
        }
    }

    /// One run of an update on the keys at these positions.
    fn run(
        &mut self,
        engine: &UpdateEngine,
        update: &Update,
        positions: &[usize],
        scope: RunScope<'_>,
        out: &mut Vec<u8>,
    ) -> RunResult {
        // Such a command sees nothing of the group but its key.
        if let &[only] = positions
            && matches!(update.action, Action::Command(_))
            && !update.is_open()
        {
            return self.keys[only].copy.run(engine, update, scope, self.now, out);
        }
        let follows_changes = self.has_changes && !is_on(Mutation::ListingMissesItsRound);
        let scope = RunScope { group: Some(self), follows_changes, ..scope };
        if scope.may_block && update.is_program() {
            let scope = RunScope { given: positions, ..scope };
            return update.with_keys(&[], |update| engine.run_on(update, &[], scope, self.now, out));
        }
        let names: SmallVec<[&[u8]; 4]> = positions.iter().map(|&key| &*self.keys[key].name).collect();
        let current: SmallVec<[_; 4]> =
            positions.iter().map(|&key| self.keys[key].copy.current_for(update, self.now)).collect();
        update.with_keys(&names, |update| engine.run_on(update, &current, scope, self.now, out))
    }

    /// The position of a key.
    pub(in crate::coordinator::update) fn find(&self, name: &[u8]) -> Option<usize> {
        self.keys[..self.sorted]
            .binary_search_by(|key| key.name[..].cmp(name))
            .ok()
            .or_else(|| self.further.find(name, |position| &self.keys[position].name))
    }

    fn find_or_add(&mut self, engine: &UpdateEngine, name: &Bytes, guesses: Option<&Guesses<'_>>) -> usize {
        self.find(name).unwrap_or_else(|| {
            let slot = Slot::of_key(name);
            let copy = WorkingCopy::of_record(match guesses {
                Some(guesses) => guesses.likely_record(slot, name),
                None => engine.replica.likely_record(slot, name, self.now),
            });
            self.keys.push(WorkspaceKey::new(name.clone(), slot, copy, self.now));
            self.further.insert(self.keys.len() - 1, |position| &self.keys[position].name);
            self.keys.len() - 1
        })
    }
}

/// Keeps what the last step over so many keys has freed from adding to the memory of the next.
fn release_memory(keys: usize) {
    if keys >= RELEASING_KEYS_MIN
        && let Err(error) = release_freed_memory()
    {
        tracing::warn!(%error, "freed memory was not returned to the system, so a large transaction takes more");
    }
}

impl WorkspaceKey {
    fn new(name: Bytes, slot: Slot, copy: WorkingCopy, now: UnixMs) -> Self {
        Self { name, slot, had_value: copy.content.is_live(now), copy }
    }

    /// The version of the value on which the outputs rest.
    pub(in crate::coordinator::update) fn assumption(&self) -> Option<Version> {
        self.had_value.then(|| self.copy.first_version())
    }

    /// The memory of its new value. Trees are taken to share theirs with a stored value.
    fn unshared_bytes(&self) -> usize {
        match self.copy.change().filter(|content| content.cold_record().is_none()).and_then(SharedContent::value) {
            Some(ValueRef::Tree(_)) | None => 0,
            Some(value) => value.byte_len(),
        }
    }
}

impl GroupKey for WorkspaceKey {
    fn name(&self) -> &Bytes {
        &self.name
    }

    fn current(&self, now: UnixMs) -> Option<CurrentValue<'_>> {
        self.copy.current(now)
    }

    fn live_version(&self, now: UnixMs) -> Option<Version> {
        self.copy.live_version(now)
    }

    fn cold_record(&self, now: UnixMs) -> Option<&StoredRecord> {
        self.copy.content.cold_record().filter(|record| record.is_live(now))
    }

    fn stored_version(&self) -> Option<Version> {
        (!self.copy.is_changed()).then(|| self.copy.first_version())
    }
}

impl GroupKeys for Workspace {
    fn count(&self) -> usize {
        self.keys.len()
    }

    fn at(&self, position: usize) -> &dyn GroupKey {
        &self.keys[position]
    }

    fn get(&self, key: &[u8]) -> Option<&dyn GroupKey> {
        Some(&self.keys[self.find(key)?])
    }
}
