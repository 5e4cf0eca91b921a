//! Rounds: what a proposer reads and writes for updates that arrive together.
//!
//! The updates of a round share its messages, and nothing else: each key is written as soon as enough replicas have
//! promised, and its updates are answered as soon as that is done. An update that met a conflict starts again by
//! itself.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use parking_lot::Mutex;
use ringkv_base::ledger::Excerpt;
use ringkv_base::util::admission::Ticket;
use ringkv_base::util::phases::{self, Phase, PhaseTimer};
use ringkv_base::util::task::{self, BoxedFuture};
use ringkv_base::util::vec_map::VecMap;
use ringkv_base::version::Version;
use ringkv_peer::UpdateResult;
use smallvec::SmallVec;
use tokio::time::{Instant, sleep};

use super::driver;
use super::proposal::{KeyVersions, Next, Proposal};
use crate::coordinator::batch::Batch;
use crate::coordinator::batch::operation_state::OperationState;
use crate::coordinator::update::forwarding::assigner::Assigner;
use crate::coordinator::update::proposer::message_order::{may_overtake, wait_for_messages};
use crate::coordinator::update::proposer::queued_update::QueuedUpdate;
use crate::coordinator::update::proposer::renewals::report_progress;
use crate::coordinator::update::proposer::replies::PeerReplies;
use crate::coordinator::update::transaction::distributed::DistributedWrites;
use crate::coordinator::update::transaction::parts::LargeAttempt;
use crate::coordinator::writes::hint_collector::HintCollector;
use crate::coordinator::writes::watermark_guard::WatermarkGuard;
use crate::coordinator::{Completion, Keys, Outcome, QuorumError, UpdateEngine};
use crate::replica::IntactLog;

/// The proposals that wait for a round although they have their keys, mostly because they have to start again.
#[derive(Clone, Default)]
pub(in crate::coordinator::update) struct Retries(Arc<Mutex<Vec<Proposal>>>);

impl Retries {
    pub(in crate::coordinator::update) fn push(&self, engine: &UpdateEngine, proposal: Proposal) {
        self.0.lock().push(proposal);
        engine.replica.forwarded.arrived.notify_one();
    }

    pub(in crate::coordinator::update) fn take(&self) -> Vec<Proposal> {
        std::mem::take(&mut self.0.lock())
    }
}

/// A round of updates of different keys.
struct Round<'a> {
    engine: &'a UpdateEngine,
    retries: &'a Retries,
    /// `None` for those that have ended.
    proposals: Vec<Option<Proposal>>,
    batches: SmallVec<[KeyBatch<'a>; 2]>,
    /// What proposals wait for beside these batches.
    steps: Vec<BoxedFuture<'a, StepEnd>>,
    /// The proposals that can continue.
    ready: Vec<usize>,
    /// The replies for peers.
    replies: PeerReplies,
    /// Keeps the watermark below the round, whose writes may be reverted until it ends.
    guard: Option<WatermarkGuard<'a>>,
    /// The attempts of the proposals that are large.
    large: Vec<(usize, LargeAttempt<'a>)>,
    /// The distributed transactions that are cleaned up once their proposals have replied.
    cleanups: VecMap<usize, Box<DistributedWrites>>,
    /// The keys of those whose cleanup is under way.
    keys_in_cleanup: VecMap<usize, Keys>,
    /// Whether the disk has failed before it had this node's promises, so that no write may rest on them.
    has_lost_promises: bool,
}

/// How such a step has ended. The numbers are the places of the proposals.
enum StepEnd {
    /// The review of the attempt under this ballot.
    Reviewed(usize, Version, Option<Excerpt>),
    /// The writes of a distributed transaction.
    Written(usize, Result<Option<Box<DistributedWrites>>, Completion>),
    /// The cleanup of one.
    CleanedUp(usize),
    /// The wait for the messages of an earlier proposer, after which the proposal gives these replies.
    MayPublish(usize, Vec<(UpdateResult, KeyVersions)>),
    /// The messages of these updates have arrived, so they can be answered.
    Published(Vec<(QueuedUpdate, (UpdateResult, KeyVersions))>),
}

/// A batch of prepares or writes, and the keys that they are for.
struct KeyBatch<'a> {
    batch: Box<Batch<'a>>,
    /// For each of its operations: the proposal, and which of its keys; `None` for all of them.
    keys: Vec<(usize, Option<usize>)>,
    /// The operations that have not ended.
    awaited: Vec<usize>,
}

impl UpdateEngine {
    /// Carries out proposals whose keys no other uses, and answers each when it is done. Those that have to start again
    /// are queued.
    pub(in crate::coordinator::update) async fn run_round(
        &self,
        proposals: Vec<Proposal>,
        retries: &Retries,
        turn: Option<Ticket>,
    ) {
        let pause = proposals.iter().map(Proposal::pause).max().unwrap_or_default();
        if !pause.is_zero() {
            sleep(pause).await;
        }
        PhaseTimer::new(Instant::now(), None).measure(pin!(self.make_attempt(proposals, retries, turn))).await;
    }

    async fn make_attempt(&self, mut proposals: Vec<Proposal>, retries: &Retries, turn: Option<Ticket>) {
        // A slow update is computed on own copies, which needs no permit. So a pause of the node does not have to wait for it.
        let leaves = |proposal: &mut Proposal| {
            proposal.is_slow() && !proposal.settles() && !driver::step(self, |context| proposal.find_keys(context))
        };
        proposals.extract_if(.., leaves).for_each(|proposal| self.leave_round(proposal, retries));
        if proposals.is_empty() {
            return;
        }
        let _permit = match self.coordinator.permit().await {
            Ok(permit) => permit,
            Err(error) => return self.refuse_all(proposals, &error),
        };
        let mut round = Round {
            engine: self,
            retries,
            proposals: proposals.into_iter().map(Some).collect(),
            batches: SmallVec::new(),
            steps: Vec::new(),
            ready: Vec::new(),
            replies: PeerReplies::default(),
            guard: None,
            large: Vec::new(),
            cleanups: VecMap::new(),
            keys_in_cleanup: VecMap::new(),
            has_lost_promises: false,
        };
        let began = Instant::now();
        round.begin_attempts(turn.as_ref());
        drop(turn);
        let _charge = round.wait_for_slow_keys().await;
        if round.proposals.iter().flatten().any(Proposal::is_large) {
            Box::pin(round.prepare_large()).await;
        }
        round.prepare_all();
        // The other replicas sync their promises meanwhile.
        let has_intent = round.proposals.iter().flatten().any(|proposal| proposal.transaction().is_some());
        if let Some(disk) = IntactLog(&self.replica).hold_proposal(has_intent) {
            round.has_lost_promises = !disk.await;
        }
        if let Some(disk) = self.coordinator.node.persistence.disk() {
            disk.until_required_changes_are_synced().await;
        }
        loop {
            round.advance(began);
            if round.batches.is_empty() && round.steps.is_empty() {
                return;
            }
            round.handle_responses(began).await;
        }
    }

    /// Queues a proposal whose attempt has not begun, or releases its keys if it has no update left.
    fn leave_round(&self, mut proposal: Proposal, retries: &Retries) {
        proposal.begin_wait(Phase::Throttle);
        let settles = proposal.settles();
        match proposal.is_empty() {
            true => self.release_keys(&proposal.into_parts().0, settles),
            false => retries.push(self, proposal),
        }
    }
}

impl Round<'_> {
    /// Lets a slow update, which has a round of its own, wait until its keys have room.
    async fn wait_for_slow_keys(&mut self) -> Option<Ticket> {
        let proposal = self.proposals.first_mut()?.as_mut().filter(|proposal| proposal.slow_keys() > 0)?;
        let began = Instant::now();
        let _turn = self.engine.slow_keys.wait_for_turn(None).await;
        phases::spent(Phase::Throttle);
        proposal.extend_time_limit(began.elapsed());
        Some(self.engine.slow_keys.charge(proposal.slow_keys()))
    }

    /// Prepares the keys of large transactions, part by part. Such a one has a thread, and so a round, of its own.
    async fn prepare_large(&mut self) {
        for (place, proposal) in self.proposals.iter_mut().enumerate() {
            if let Some(proposal) = proposal.as_mut().filter(|proposal| proposal.is_large()) {
                self.large.push((place, LargeAttempt::prepare(proposal, self.engine).await));
                self.ready.push(place);
            }
        }
    }

    /// Sends the prepares for the keys of all other proposals at once.
    fn prepare_all(&mut self) {
        let count =
            self.proposals.iter().flatten().filter(|proposal| !proposal.is_large()).map(Proposal::key_count).sum();
        let mut keys = Vec::with_capacity(count);
        let mut states = Vec::with_capacity(count);
        for (place, proposal) in self.proposals.iter().enumerate() {
            let small = proposal.iter().filter(|proposal| !proposal.is_large());
            let prepares = small
                .flat_map(|proposal| driver::prepares(&self.engine.coordinator, proposal, 0..proposal.key_count()));
            for (key, prepare) in prepares.enumerate() {
                keys.push((place, Some(key)));
                states.push(prepare);
            }
        }
        if !keys.is_empty() {
            self.send(keys, states);
        }
    }

    /// Finds the keys of each proposal, and begins its attempt. One leaves the round if it has to wait for its turn, turns out slow,
    /// or has no update left.
    fn begin_attempts(&mut self, turn: Option<&Ticket>) {
        let limit = &self.engine.open_keys;
        let leaves = |proposal: &mut Proposal| {
            if proposal.needs_admission() && turn.is_none() && !limit.admits(None) {
                return true;
            }
            let has_keys = driver::step(self.engine, |context| proposal.find_keys(context));
            proposal.charge_keys(limit);
            !has_keys
        };
        for proposal in self.proposals.iter_mut().filter_map(|slot| slot.take_if(leaves)) {
            self.engine.leave_round(proposal, self.retries);
        }
        driver::step(self.engine, |context| {
            self.proposals.iter_mut().flatten().for_each(|proposal| proposal.begin_attempt(context));
        });
    }

    fn send(&mut self, keys: Vec<(usize, Option<usize>)>, states: Vec<OperationState>) {
        let mut batch = Batch::start(
            &self.engine.coordinator,
            self.engine.coordinator.quorum(),
            states.into(),
            self.engine.replica.wall.now(),
        );
        if let Some(guard) = batch.guard.take() {
            self.guard = Some(guard);
        }
        let awaited = (0..keys.len()).collect();
        self.batches.push(KeyBatch { batch, keys, awaited });
        self.collect_completions();
    }

    /// Continues the ready proposals: writes what follows from the replies, and finishes those that need no write.
    fn advance(&mut self, began: Instant) {
        let coordinator = &*self.engine.coordinator;
        while !self.ready.is_empty() {
            let (mut keys, mut states) = (Vec::new(), Vec::new());
            for place in std::mem::take(&mut self.ready) {
                let Some(proposal) = &mut self.proposals[place] else { continue };
                match driver::step(self.engine, |context| proposal.advance(context)) {
                    Next::Review(review) => {
                        self.steps.push(task::boxed(async move {
                            StepEnd::Reviewed(place, review.ballot, review.run(coordinator).await)
                        }));
                    }
                    Next::WriteSingleKey(write) => {
                        keys.push((place, Some(0)));
                        states.push(OperationState::accept(coordinator, vec![*write], false, &proposal.requesters()));
                    }
                    Next::WriteInSteps(writes) => {
                        self.engine.replica.activity.note_distributed(proposal.key_names(), proposal.updates().len());
                        let writes = DistributedWrites::new(coordinator, writes, proposal);
                        let written = Box::new(writes).write(coordinator);
                        self.steps.push(task::boxed(async move { StepEnd::Written(place, written.await) }));
                    }
                    Next::WriteTogether(writes) => {
                        keys.push((place, None));
                        states.push(OperationState::accept(coordinator, writes, true, &proposal.requesters()));
                    }
                    Next::Retry => self.retry(place),
                    Next::Reply(replies) => {
                        let replica = &*self.engine.replica;
                        let earlier =
                            proposal.bases_of_messages().filter(|&(key, base)| may_overtake(replica, key, base));
                        let earlier: Vec<_> = earlier.map(|(_, base)| base).collect();
                        if earlier.is_empty() {
                            self.reply(place, replies, began);
                        } else {
                            self.steps.push(task::boxed(async move {
                                wait_for_messages(replica, earlier).await;
                                StepEnd::MayPublish(place, replies)
                            }));
                        }
                    }
                }
            }
            if !keys.is_empty() {
                self.send(keys, states);
            }
        }
        self.engine.send_all_replies(&mut self.replies, began);
    }

    /// Queues a proposal to start again.
    fn retry(&mut self, place: usize) {
        let Some(mut proposal) = self.proposals[place].take() else { return };
        if let Some(first) = proposal.updates().first().filter(|_| proposal.has_lost()) {
            self.engine.replica.activity.note_conflict(first.key_names());
        }
        proposal.begin_wait(if proposal.has_lost() { Phase::Conflicts } else { Phase::Throttle });
        self.retries.push(self.engine, proposal);
        self.large.retain(|(other, _)| *other != place);
    }

    /// Answers a proposal's updates, and releases its keys.
    fn reply(&mut self, place: usize, replies: Vec<(UpdateResult, KeyVersions)>, began: Instant) {
        let Some(mut proposal) = self.proposals[place].take() else { return };
        let settles = proposal.settles();
        let coordinator = &*self.engine.coordinator;
        let arrivals: Vec<_> =
            proposal.take_publications().iter().map(|messages| messages.publish(&self.engine.coordinator)).collect();
        let unrecorded = proposal.unrecorded_messages();
        coordinator.publish_all(unrecorded);
        let late_arrival = coordinator.would_arrive_late(unrecorded).then(|| coordinator.arrival_of_messages());
        let (keys, updates) = proposal.into_parts();
        if let (Some(first), Some((UpdateResult::Done { .. }, _))) = (updates.first(), replies.first()) {
            report_progress(&self.engine.coordinator, began.saturating_duration_since(first.arrived_at));
        }
        let answers = updates.into_iter().zip(replies);
        if arrivals.is_empty() && late_arrival.is_none() {
            self.answer(answers);
        } else {
            Assigner::new(coordinator, Instant::now()).keep_order(&keys, &keys);
            let answers = answers.collect();
            self.steps.push(task::boxed(async move {
                for arrival in arrivals {
                    arrival.await;
                }
                if let Some(arrival) = late_arrival {
                    arrival.await;
                }
                StepEnd::Published(answers)
            }));
        }
        if let Some(writes) = self.cleanups.remove(&place) {
            self.keys_in_cleanup.insert(place, keys);
            let cleanup = writes.clean_up(&self.engine.coordinator);
            self.steps.push(task::boxed(async move {
                cleanup.await;
                StepEnd::CleanedUp(place)
            }));
        } else {
            self.engine.release_keys(&keys, settles);
        }
        // Until its replies are on their way, a large transaction counts as being at work.
        self.large.retain(|(other, _)| *other != place);
    }

    fn answer(&mut self, answers: impl IntoIterator<Item = (QueuedUpdate, (UpdateResult, KeyVersions))>) {
        for (mut update, (result, versions)) in answers {
            self.replies.answer(&self.engine.replica, &mut update, result, &versions);
        }
    }

    /// Waits for a response, and handles all that have arrived.
    async fn handle_responses(&mut self, began: Instant) {
        let mut ended = Vec::new();
        poll_fn(|context| {
            let mut has_news = false;
            for KeyBatch { batch, .. } in &mut self.batches {
                has_news |= batch.poll_round(context).is_ready();
            }
            self.steps.retain_mut(|step| {
                let Poll::Ready(end) = step.as_mut().poll(context) else { return true };
                ended.push(end);
                has_news = true;
                false
            });
            if has_news { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        for end in ended {
            match end {
                StepEnd::Reviewed(place, ballot, found) => {
                    self.resume(place, |proposal| proposal.reviewed(ballot, found.as_ref()));
                }
                StepEnd::Written(place, Ok(Some(writes))) => self.continue_writes(place, writes),
                StepEnd::Written(place, result) => {
                    self.resume(place, |proposal| proposal.complete_distributed(result.map(drop)));
                }
                StepEnd::CleanedUp(place) => {
                    self.engine.release_keys(&self.keys_in_cleanup.remove(&place).unwrap_or_default(), false);
                }
                StepEnd::MayPublish(place, replies) => self.reply(place, replies, began),
                StepEnd::Published(answers) => self.answer(answers),
            }
        }
        self.collect_completions();
    }

    /// Sends the next part of a large transaction. Any other distributed one replies now, and is cleaned up afterwards.
    fn continue_writes(&mut self, place: usize, writes: Box<DistributedWrites>) {
        if let Some(proposal) = self.proposals[place].as_mut().filter(|proposal| proposal.is_large()) {
            let part = driver::step(self.engine, |context| proposal.next_writes(context));
            let written = writes.write_part(&self.engine.coordinator, part, proposal);
            self.steps.push(task::boxed(async move { StepEnd::Written(place, written.await) }));
        } else {
            self.cleanups.insert(place, writes);
            self.resume(place, Proposal::complete_before_cleanup);
        }
    }

    /// Tells a proposal how its step has ended, and lets it continue.
    fn resume(&mut self, place: usize, tell: impl FnOnce(&mut Proposal)) {
        if let Some(proposal) = &mut self.proposals[place] {
            tell(proposal);
            self.ready.push(place);
        }
    }

    /// Passes the results of the finished operations to their proposals.
    fn collect_completions(&mut self) {
        for KeyBatch { batch, keys, awaited } in &mut self.batches {
            awaited.retain(|&operation| {
                let Some(mut completion) = batch.operations[operation].take_completion() else { return true };
                if self.has_lost_promises {
                    let needed = self.engine.coordinator.quorum().write;
                    completion = Outcome::Failed(QuorumError::TooFewForWrite { reachable: 0, needed }).into();
                }
                let (place, key) = keys[operation];
                if let Some(proposal) = &mut self.proposals[place]
                    && proposal.complete(key, completion)
                {
                    self.ready.push(place);
                }
                false
            });
            if awaited.is_empty() {
                HintCollector::finish(batch.hints.take(), &self.engine.replica, batch.in_flight.drain(..));
            }
        }
        self.batches.retain(|batch| !batch.awaited.is_empty());
    }
}

impl Drop for Round<'_> {
    /// If the function of an update panics, the updates of its round are lost, but those that wait behind them are not.
    fn drop(&mut self) {
        if std::thread::panicking() {
            for keys in self.keys_in_cleanup.values() {
                self.engine.release_keys(keys, false);
            }
            for proposal in self.proposals.drain(..).flatten() {
                let settles = proposal.settles();
                self.engine.release_keys(&proposal.into_parts().0, settles);
            }
        }
    }
}
