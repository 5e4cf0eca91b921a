//! Updates of keys whose only replica is this node.
//!
//! As a rule they run once, under the locks of their slots; a script locks those of further keys as it finds them. One
//! that is slow, or does not get such a lock, runs without any lock on shared records; then its slots are locked, and it
//! takes effect if no version has changed.

use std::collections::BTreeSet;

use bytes::Bytes;
use ringkv_base::memory::job::NO_ROOM;
use ringkv_base::record::Record;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::util::short_list::collect_short;
use ringkv_base::util::task::block_on;
use ringkv_base::value::ValueRef;
use ringkv_base::version::Version;
use ringkv_peer::{Reason, UpdateResult};
use ringkv_store::{FurtherSlots, KeyEditor, NewValue, StoredRecord, ascending_slots};
use smallvec::SmallVec;
use tokio::time::Instant;

use super::executor::{KeyListings, RunScope};
use super::run::RunResult;
use crate::coordinator::update::UpdateRef;
use crate::coordinator::update::request::result::{CONTENDED, failed, refused_with};
use crate::coordinator::{Action, QuorumError, Seen, UpdateEngine};
use crate::handler::{Change, Changes, CurrentValue, UpdateContext};
use crate::node::{DISK_UNWELL, Unloaded};

/// One of this many runs holds the locks, so that writes of other clients cannot keep an update from ending.
const RUNS_PER_LOCKED_RUN: usize = 3;
/// After this many runs on a thread that serves clients, an update counts as slow.
const QUICK_RUNS_MAX: usize = 12;

/// What has become of an update that was tried at the only replica.
#[derive(Debug)]
pub enum LocalResult {
    /// It was carried out, and its reply was appended.
    Done,
    /// It has ended without effect.
    Failed(Box<UpdateResult>),
    /// Nothing has happened, and it needs [`UpdateEngine::update`].
    NotHere,
}

/// How one run has ended.
enum Run {
    Ended(LocalResult),
    /// It was carried out, and its reply has to wait for what is left to do without the locks.
    Finishing {
        /// Whether its messages have to arrive at other nodes.
        is_publishing: bool,
        /// The keys that it has stored as edits.
        edited: Vec<Box<[u8]>>,
    },
    /// It has had no effect, and may be repeated.
    Dropped(RunResult),
}

impl UpdateEngine {
    /// Carries out an update at once if it is quick and this node is the only replica of its keys. It must be no series.
    pub fn update_local(&self, update: &UpdateRef<'_>, now: UnixMs, out: &mut Vec<u8>) -> LocalResult {
        if self.replica.topology.is_unreplicated() {
            self.run_local(update, false, now, out)
        } else {
            LocalResult::NotHere
        }
    }

    /// As [`Self::update_local`], by a shorter way, for a command that uses one key and nothing of its node. False stands for
    /// [`LocalResult::NotHere`]. Trees of
    /// less than `in_place_bytes` may be changed [in place](UpdateContext::in_place).
    #[inline]
    pub fn update_key_local(
        &self,
        update: &UpdateRef<'_>,
        in_place_bytes: usize,
        now: UnixMs,
        out: &mut Vec<u8>,
    ) -> bool {
        let &UpdateRef { slot, keys, args, protocol, .. } = update;
        self.replica.store.edit(slot, now, |editor| {
            if !self.coordinator.is_only_replica(slot) || !self.replica.is_disk_well() || self.replica.awaits_flush(now)
            {
                return false;
            }
            let mut changes = Changes::new();
            let mut run = |current: Option<CurrentValue<'_>>, in_place: Option<&mut _>| {
                let current = [current];
                let mut context = UpdateContext::new(args, keys, &current, now, protocol, out);
                (context.in_place, context.is_interruptible) = (in_place, true);
                context.memory = Some(&self.replica.working_memory);
                self.executor.run(None, &mut context, None);
                changes = context.changes;
                context.interruption.is_none()
            };
            let has_ended = match editor.look_up(keys[0]).live().and_then(CurrentValue::of) {
                Some(CurrentValue { value: value @ ValueRef::Tree(_), expires_at, version, .. })
                    if value.byte_len() < in_place_bytes =>
                {
                    let placeholder = CurrentValue::placeholder(expires_at, version);
                    editor
                        .edit_trees(keys[0], |trees| run(Some(placeholder), Some(trees)))
                        .unwrap_or_else(|| run(editor.look_up(keys[0]).live().and_then(CurrentValue::of), None))
                }
                current => run(current, None),
            };
            for (_, change) in &changes {
                self.write_change(keys[0], change, editor, now);
            }
            has_ended
        })
    }

    /// As [`Self::update_local`], also for a slow update if the thread `may_block`.
    pub(in crate::coordinator::update) fn run_local(
        &self,
        update: &UpdateRef<'_>,
        may_block: bool,
        now: UnixMs,
        out: &mut Vec<u8>,
    ) -> LocalResult {
        let (listings, reply_at, mut more_keys) = (&KeyListings::default(), out.len(), Vec::<Bytes>::new());
        let mut more_slots = Vec::new();
        let mut given = update.keys;
        let keys_in_memory;
        if self.replica.store.cold().has_any() && self.has_many_cold_values(update, now) {
            if !may_block {
                return LocalResult::NotHere;
            }
            more_slots.extend(update.keys.iter().map(|key| Slot::of_key(key)));
            keys_in_memory = self.keys_to_give(update, now);
            given = &keys_in_memory;
        }
        let deadline = may_block.then(|| Instant::now() + 2 * self.replica.config.request_timeout());
        let mut run = usize::from(may_block || update.keys.is_empty());
        while deadline.map_or(run < QUICK_RUNS_MAX, |deadline| run <= RUNS_PER_LOCKED_RUN || Instant::now() < deadline)
        {
            let keys = with_more_keys(given, &more_keys);
            let first = given.first().map(|_| update.slot);
            let others = keys.iter().skip(first.iter().len()).map(|key| Slot::of_key(key));
            let mut slots = ascending_slots(first.into_iter().chain(others));
            if !more_slots.is_empty() {
                slots = ascending_slots(slots.iter().chain(&more_slots).copied());
            }
            if !slots.iter().all(|&slot| self.coordinator.is_replica(slot)) {
                let Err(error) = self.coordinator.check_transaction(&slots) else { return LocalResult::NotHere };
                return LocalResult::Failed(Box::new(refused_with(error.to_string())));
            }
            let (update, store) = (UpdateRef { keys: &keys, ..*update }, &self.replica.store);
            let holds_locks = run.is_multiple_of(RUNS_PER_LOCKED_RUN);
            let scope = self.scope(may_block, listings);
            let ran = match slots[..] {
                _ if !holds_locks => self.run_unlocked(&update, scope, now, out),
                [slot] => store.edit(slot, now, |editor| self.run_locked(&update, scope, (&slots, editor), now, out)),
                _ => store.edit_all(&slots, now, |editor| self.run_locked(&update, scope, (&slots, editor), now, out)),
            };
            let mut dropped = match ran {
                Run::Ended(LocalResult::Done) => return LocalResult::Done,
                Run::Finishing { is_publishing, edited } => {
                    if is_publishing {
                        block_on(self.coordinator.arrival_of_messages());
                    }
                    self.replace_edits(&edited);
                    return LocalResult::Done;
                }
                Run::Ended(failure) => {
                    out.truncate(reply_at);
                    return failure;
                }
                Run::Dropped(dropped) => dropped,
            };
            out.truncate(reply_at);
            if let Some(error) = dropped.final_error() {
                return LocalResult::Failed(Box::new(refused_with(error)));
            }
            if dropped.is_too_slow() || !self.replica.topology.is_unreplicated() {
                return LocalResult::NotHere;
            }
            if update.action.is_some_and(Action::is_program) {
                // The values that a run is given are all read at once. It finds these again, one after the other.
                let unloaded = dropped.more_keys.extract_if(.., |key| store.is_unloaded(key, now));
                more_slots.extend(unloaded.map(|key| Slot::of_key(&key)));
            }
            if !Unloaded::fit(&self.coordinator.node.memory, &dropped.more_keys, now) {
                return LocalResult::Failed(Box::new(refused_with(NO_ROOM)));
            }
            drop(keys);
            more_keys.extend(dropped.more_keys);
            run += 1;
        }
        if !may_block {
            return LocalResult::NotHere;
        }
        let error = QuorumError::Reverted { acks: 0, needed: 1, reason: Some(CONTENDED.to_owned()) };
        LocalResult::Failed(Box::new(failed(&error, Reason::Contended)))
    }

    /// Replaces the edits of these keys by their values, no faster than other values move to the disk. It blocks.
    /// If the disk fails meanwhile, the other edits stay until their keys are written again, since their values would fill the memory.
    fn replace_edits(&self, keys: &[Box<[u8]>]) {
        for key in keys {
            block_on(self.coordinator.node.memory.wait_for_cooling(false));
            if self.replica.store.cold().has_failed() {
                return;
            }
            self.replica.store.replace_edit(key);
        }
    }

    /// Whether it is a transaction or a script whose cold values are too many to be read before it runs.
    #[inline(never)]
    fn has_many_cold_values(&self, update: &UpdateRef<'_>, now: UnixMs) -> bool {
        update.action.is_some_and(Action::is_program)
            && !update.ignores_values
            && Unloaded::of(&self.replica.store, &mut update.keys.iter().copied(), now).are_many()
    }

    /// The keys that such an update is given. It finds the others as a script finds the keys that it computes.
    #[cold]
    fn keys_to_give<'k>(&self, update: &UpdateRef<'k>, now: UnixMs) -> Vec<&'k [u8]> {
        let watched: BTreeSet<&[u8]> = update.action.into_iter().flat_map(Action::watched).map(|it| &*it.key).collect();
        let is_given = |key: &&[u8]| watched.contains(key) || !self.replica.store.is_unloaded(key, now);
        update.keys.iter().copied().filter(is_given).collect()
    }

    /// Runs an update under the locks of its slots.
    #[inline]
    fn run_locked(
        &self,
        update: &UpdateRef<'_>,
        scope: RunScope<'_>,
        (slots, editor): (&[Slot], &mut impl KeyEditor),
        now: UnixMs,
        out: &mut Vec<u8>,
    ) -> Run {
        let mut further = FurtherSlots::new(&self.replica.store, slots, now);
        let result = {
            let current: SmallVec<[Option<CurrentValue<'_>>; 2]> =
                update.keys.iter().map(|key| update.value_of(editor.look_up(key).live()?)).collect();
            self.run_on(update, &current, RunScope { locks: Some(&further.reader(editor)), ..scope }, now, out)
        };
        // Once a change of the cluster has begun, a round may have read the keys.
        if !result.has_ended() || !self.replica.topology.is_unreplicated() {
            return Run::Dropped(result);
        }
        if result.more_keys.is_empty() {
            self.commit(update.keys, &result, scope.may_block, editor, now)
        } else {
            let keys = with_more_keys(update.keys, &result.more_keys);
            self.commit(&keys, &result, scope.may_block, &mut further.editor(editor), now)
        }
    }

    /// Runs an update without locks.
    fn run_unlocked(&self, update: &UpdateRef<'_>, scope: RunScope<'_>, now: UnixMs, out: &mut Vec<u8>) -> Run {
        let stamps = self.stamps_of_watched(update);
        let (result, mut versions) = self.run_on_copies(update, scope, now, out);
        if !result.has_ended() {
            return Run::Dropped(result);
        }
        versions.extend_from_slice(&result.peeked);
        let more_keys = result.more_keys.clone();
        let keys = with_more_keys(update.keys, &more_keys);
        let slots = ascending_slots(keys.iter().map(|key| Slot::of_key(key)));
        self.replica.store.edit_all(&slots, now, |editor| {
            if !keys.iter().map(|key| editor.look_up(key).live().map(StoredRecord::version)).eq(versions)
                || self.stamps_of_watched(update) != stamps
                || !self.replica.topology.is_unreplicated()
            {
                return Run::Dropped(result);
            }
            self.commit(&keys, &result, scope.may_block, editor, now)
        })
    }

    /// The stamps of the keys that an update watches. A key that is missing before and after a run shows no other change.
    fn stamps_of_watched(&self, update: &UpdateRef<'_>) -> Vec<Option<Version>> {
        let observers = self.replica.store.observers();
        let watched =
            update.action.into_iter().flat_map(Action::watched).filter(|key| matches!(key.seen(), Seen::Stamp(_)));
        watched.map(|watched| observers.with_watched_keys(|keys| keys.stamp_of(&watched.key))).collect()
    }

    /// Writes the changes of a run. Its messages leave under the locks, so they have the order of the changes.
    #[inline]
    fn commit(
        &self,
        keys: &[&[u8]],
        result: &RunResult,
        may_block: bool,
        editor: &mut impl KeyEditor,
        now: UnixMs,
    ) -> Run {
        if !self.replica.is_disk_well() && !result.changes.is_empty() {
            return Run::Ended(LocalResult::Failed(Box::new(refused_with(DISK_UNWELL))));
        }
        // Its version might be above the flush marker, and keep what it has read from before.
        if self.replica.awaits_flush(now) && !result.changes.is_empty() {
            return Run::Ended(LocalResult::NotHere);
        }
        let must_wait = self.coordinator.would_arrive_late(&result.messages);
        if must_wait && !may_block {
            return Run::Ended(LocalResult::NotHere);
        }
        let mut edited = Vec::new();
        editor.atomically(|editor| {
            for (key, change) in &result.changes {
                self.write_change(keys[*key], change, editor, now);
                match change {
                    // The store sees no change in a key that the run has both made and deleted.
                    Change::Delete => self.replica.store.observers().note_for_watches(keys[*key]),
                    Change::Edit(_) => edited.push(keys[*key].into()),
                    Change::Put { .. } | Change::Expire(_) => {}
                }
            }
        });
        self.coordinator.publish_all(&result.messages);
        if must_wait || !edited.is_empty() {
            return Run::Finishing { is_publishing: must_wait, edited };
        }
        Run::Ended(LocalResult::Done)
    }

    #[inline]
    fn write_change(&self, key: &[u8], change: &Change, editor: &mut impl KeyEditor, now: UnixMs) {
        let kept;
        let (value, expires_at) = match change {
            Change::Put { value, expires_at } => (Some(NewValue::from(value)), *expires_at),
            Change::Edit(edited) => (Some(NewValue::Edited(edited.edit())), edited.record().expires_at()),
            Change::Expire(expires_at) => {
                kept = editor.look_up(key).live().and_then(StoredRecord::to_value);
                (kept.as_ref().map(NewValue::from), *expires_at)
            }
            Change::Delete => (None, None),
        };
        editor.stamp_and_write(Record::new(key, value, expires_at), |newest: Version| {
            self.coordinator.stamp_above(newest, now)
        });
    }
}

fn with_more_keys<'a>(keys: &[&'a [u8]], more_keys: &'a [Bytes]) -> SmallVec<[&'a [u8]; 4]> {
    collect_short(keys.iter().copied().chain(more_keys.iter().map(|key| &**key)))
}
