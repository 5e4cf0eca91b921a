//! The guesses of a slow script about keys that only other nodes keep, and the reads that check them.
//!
//! A script goes on with a guess, so that one run names all its keys and one prepare checks them. That fails if the script loops
//! on a wrong guess, meets a limit because of it, or ends at each. Then its keys are read, and it runs again. Reads take no
//! promises, so they need not be repeated for the next key. They only make better guesses: the prepare still checks them.

mod plan;

use std::cell::RefCell;
use std::time::Duration;

use bytes::Bytes;
use foldhash::HashMap;
use ringkv_base::record::Record;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::util::phases::{self, Phase};
use ringkv_base::util::task::block_on;
use ringkv_base::version::Version;
use ringkv_peer::{ReadRecord, ReadValue};
use ringkv_store::{StoredRecord, detached_record};
use tokio::time::Instant;

use crate::coordinator::update::cluster_view::{ClusterView, PART_KEYS_MAX};
use crate::coordinator::update::proposer::renewals::report_progress;
use crate::coordinator::{ConsistentHashingKvStore, Operation, OperationKind, QuorumError};

use plan::Plan;

/// What a run gets for a key.
pub enum Guess {
    /// The live record that the key most likely has.
    Likely(Option<StoredRecord>),
    /// The record of a similar key. A script that would fail on a missing value goes on with it, and names its further keys.
    /// Such a run never counts.
    StandIn(StoredRecord),
}

/// What the runs of one computation have guessed and read. It blocks its thread.
pub struct Guesses<'a> {
    coordinator: &'a ConsistentHashingKvStore,
    now: UnixMs,
    began: Instant,
    state: RefCell<State>,
}

struct State {
    plan: Plan,
    /// The live records that reads have found.
    known: HashMap<Bytes, Option<StoredRecord>>,
    /// Whether a read has failed. The rest is then left to the prepare, which has the error for the client.
    has_failed: bool,
    has_checked_own_copies: bool,
    run: Run,
}

#[derive(Default)]
struct Run {
    /// The keys that it has guessed, each with the version of its value, and when it guessed the first of them.
    unchecked: Vec<(Bytes, Option<Version>)>,
    unchecked_since: Option<Instant>,
    has_stand_in: bool,
    is_wrong: bool,
    has_met_limit: bool,
    waited: Duration,
}

impl<'a> Guesses<'a> {
    pub(super) fn new(coordinator: &'a ConsistentHashingKvStore, reads_first: bool, now: UnixMs) -> Self {
        let state = State {
            plan: Plan::new(reads_first),
            known: HashMap::default(),
            has_failed: false,
            has_checked_own_copies: false,
            run: Run::default(),
        };
        Self { coordinator, now, began: Instant::now(), state: state.into() }
    }

    /// What a run gets for a key that its group does not have.
    pub fn look_up(&self, slot: Slot, key: &[u8]) -> Guess {
        let state = &mut *self.state.borrow_mut();
        let likely = self.best_record(state, slot, key);
        if self.coordinator.is_replica(slot) || state.has_failed || state.known.contains_key(key) {
            return Guess::Likely(likely);
        }
        let guess = (Bytes::copy_from_slice(key), likely.as_ref().map(StoredRecord::version));
        if state.plan.takes_single_read(&guess.0) {
            self.read(state, &[guess]);
            return Guess::Likely(self.best_record(state, slot, key));
        }
        state.run.unchecked.push(guess);
        state.run.unchecked_since.get_or_insert_with(Instant::now);
        match state.plan.example_for(key).and_then(|example| state.known.get(example)) {
            Some(Some(example)) if likely.is_none() => {
                state.run.has_stand_in = true;
                Guess::StandIn(example.clone())
            }
            _ => Guess::Likely(likely),
        }
    }

    /// The live record that a key most likely has, after all reads so far.
    pub(super) fn likely_record(&self, slot: Slot, key: &[u8]) -> Option<StoredRecord> {
        self.best_record(&self.state.borrow(), slot, key)
    }

    fn best_record(&self, state: &State, slot: Slot, key: &[u8]) -> Option<StoredRecord> {
        state.known.get(key).cloned().unwrap_or_else(|| self.coordinator.replica.likely_record(slot, key, self.now))
    }

    /// Checks the guesses on which the run has gone on for long enough. False if it has to stop.
    pub fn may_go_on(&self) -> bool {
        let state = &mut *self.state.borrow_mut();
        if state.run.unchecked_since.is_some_and(|since| since.elapsed() >= state.plan.patience) {
            self.check(state);
        }
        !state.run.is_wrong
    }

    /// How long the run has waited for reads.
    pub fn waited(&self) -> Duration {
        self.state.borrow().run.waited
    }

    /// Notes that the run ends with the error of a limit.
    pub fn note_limit(&self) {
        self.state.borrow_mut().run.has_met_limit = true;
    }

    /// Ends a run that has used `further` keys in these `versions` beside the `named` ones. False if it has to be repeated.
    ///
    /// A run that has met a limit may have more keys than a transaction can have. If it has many, reads alone check them, and they
    /// are taken out. Values on disk stay unchecked, since they may not fit into memory, and such a run has no effect.
    pub(super) fn end_run(
        &self,
        named: &[Bytes],
        further: &mut Vec<Bytes>,
        versions: &mut Vec<Option<Version>>,
    ) -> bool {
        let state = &mut *self.state.borrow_mut();
        if state.run.has_met_limit || state.plan.reads_first() || may_fail_on_guess(self.coordinator, named, further) {
            self.check(state);
        }
        if state.run.has_met_limit && !state.run.is_wrong && further.len() > PART_KEYS_MAX {
            if !std::mem::replace(&mut state.has_checked_own_copies, true) {
                let used = further.iter().cloned().zip(versions.iter().copied());
                let is_unloaded = |key: &[u8]| self.coordinator.replica.store.is_unloaded(key, self.now);
                state.run.unchecked =
                    used.filter(|(key, _)| !state.known.contains_key(key) && !is_unloaded(key)).collect();
                self.check(state);
            }
            if !state.has_failed && self.coordinator.replica.reaches_quorums(further.iter().map(|key| &key[..])) {
                further.clear();
                versions.clear();
            }
        }
        !std::mem::take(&mut state.run).is_wrong
    }

    fn check(&self, state: &mut State) {
        let guesses = std::mem::take(&mut state.run.unchecked);
        state.run.unchecked_since = None;
        if guesses.is_empty() {
            return;
        }
        let mut are_right = !state.run.has_stand_in;
        for part in guesses.chunks(PART_KEYS_MAX) {
            are_right &= self.read(state, part);
        }
        state.plan.note_check(guesses.len(), are_right);
        state.run.is_wrong |= !are_right;
    }

    /// Reads those of these keys that have a quorum. False if one has another version than was guessed.
    fn read(&self, state: &mut State, guesses: &[(Bytes, Option<Version>)]) -> bool {
        let (coordinator, began) = (self.coordinator, Instant::now());
        let has_quorum = |key: &[u8]| coordinator.replica.reaches_quorums(std::iter::once(key));
        let guesses: Vec<_> = guesses.iter().filter(|(key, _)| has_quorum(key)).collect();
        if guesses.is_empty() || state.has_failed {
            return true;
        }
        phases::spent(Phase::Work);
        let read = |key: &Bytes| Operation { slot: Slot::of_key(key), key: key.clone(), kind: OperationKind::Read };
        let reads = guesses.iter().map(|(key, _)| read(key)).collect();
        let quorum = coordinator.quorum().after_updates(coordinator.quorum());
        let outcomes = block_on(coordinator.start_with(quorum, reads, coordinator.replica.wall.now()).wait());
        let mut are_right = true;
        for ((key, guessed), outcome) in guesses.into_iter().zip(outcomes) {
            match outcome.into_read().and_then(|found| self.live_record(key, found)) {
                Ok(record) => {
                    are_right &= record.as_ref().map(StoredRecord::version) == *guessed;
                    state.known.insert(key.clone(), record);
                }
                Err(error) => {
                    tracing::debug!(%error, "a key of a script could not be read before its prepare");
                    state.has_failed = true;
                }
            }
        }
        state.run.waited += began.elapsed();
        report_progress(coordinator, self.began.elapsed());
        are_right
    }

    /// What a read has found. A large collection is fetched into the value cache, where the prepare looks for it.
    fn live_record(&self, key: &[u8], found: Option<ReadRecord>) -> Result<Option<StoredRecord>, QuorumError> {
        let replica = &self.coordinator.replica;
        let Some(mut found) = found else { return Ok(None) };
        let slot = Slot::of_key(key);
        if let Some(own) = replica.likely_record(slot, key, self.now).filter(|own| own.version() == found.version) {
            return Ok(Some(own));
        }
        let is_left_out = matches!(found.value, Some(ReadValue::Summary(_)));
        if is_left_out {
            found = block_on(self.coordinator.fetch_whole(key, found.version))?;
        }
        let record = Record::new(key, found.value.as_ref().and_then(ReadValue::whole), found.expires_at);
        if is_left_out && !self.coordinator.is_replica(slot) {
            replica.value_cache.put(record, found.version, self.now);
        }
        Ok(Some(detached_record(record, found.version, self.now)).filter(|record| record.is_live(self.now)))
    }
}

/// Whether an update would be refused for its `further` keys, to which a wrong guess may have led it: they are too many, or one has
/// no quorum.
pub(super) fn may_fail_on_guess(coordinator: &ConsistentHashingKvStore, named: &[Bytes], further: &[Bytes]) -> bool {
    let replica = &*coordinator.replica;
    let has_quorum = |key: &Bytes| replica.reaches_quorums(std::iter::once(&key[..]));
    !replica.topology.is_fully_replicated()
        && !further.is_empty()
        && named.iter().chain(further).any(|key| !coordinator.is_replica(Slot::of_key(key)) && has_quorum(key))
        && (ClusterView::of(replica).check_key_count(named.len() + further.len()).is_err()
            || !further.iter().all(has_quorum))
}
