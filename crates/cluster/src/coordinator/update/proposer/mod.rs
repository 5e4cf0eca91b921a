//! The proposer of updates: carries out what this node's sessions and its peers send it, in one order for each key.

pub(super) mod cold_groups;
mod fairness;
pub(super) mod key_limit;
pub(super) mod message_order;
pub(super) mod queue;
pub(super) mod queued_update;
pub(super) mod renewals;
pub(super) mod replies;
pub(super) mod stopping;
mod timing;
pub(super) mod waves;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringkv_base::codec::Protocol;
use ringkv_base::memory::job::{self, Halt};
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::NodeNumber;
use ringkv_base::timeouts::REPLY_TIMEOUTS;
use ringkv_base::util::lanes::Owner;
use ringkv_base::util::phases::{Phase, PhaseTimer, PhaseTimes};
use ringkv_base::util::task;
use ringkv_base::util::vec_map::VecMap;
use ringkv_base::version::Version;
use ringkv_peer::{Departure, PeerReply, Place, Reason, ReplyHold, UpdateResult};
use smallvec::{SmallVec, smallvec};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::cluster_view::ClusterView;
use super::compute::slow;
use super::forwarding::assigner::{Assigner, allows_one_round};
use super::recovery::refresh::Refreshes;
use super::recovery::repair;
use super::request::RequestId;
use super::request::result::{INTERRUPTED, failed, refused, refused_with, too_much_at_once};
use super::request::words::{take_id, take_place, take_rewrite_mark, take_starved_mark};
use super::two_rounds::driver;
use super::two_rounds::proposal::{Host, Proposal};
use super::two_rounds::round::Retries;
use super::{Action, LocalResult, Traits, Update, UpdateEngine, one_round};
use crate::coordinator::{QuorumError, TransactionError};
use crate::node::Unloaded;
use crate::replica::{ForwardedUpdate, SettleCause};
use queue::UpdateGroup;
use queued_update::{QueuedUpdate, ReplyTo};
use replies::{PeerReplies, UpdateReply};

/// The most keys that the updates of a group name.
const GROUP_KEYS_MAX: usize = 1024;

/// The pops of a wave wait for a missing one for so long at most, or for `request_timeout` if that is less.
const WAVE_PATIENCE: Duration = Duration::from_millis(250);

/// Carries out the updates of which this node is the proposer, until the future is dropped.
pub(super) async fn run(engine: Arc<UpdateEngine>) {
    let (mut tasks, retries) = (JoinSet::new(), Retries::default());
    let mut refreshes = Refreshes::default();
    let threads = &engine.coordinator.node.threads;
    loop {
        let unsettled = engine.settling.admit(engine.replica.forwarded.drain_unsettled(), Instant::now);
        let wave_due_at = engine.queue_overdue_waves();
        refreshes.begin_waiting(&engine, &mut tasks);
        let mut groups = std::mem::take(&mut *engine.for_two_rounds.lock());
        if allows_one_round(&engine.replica) {
            threads.on_any(|| one_round::schedule(&engine));
        } else {
            let mut assigner = Assigner::new(&engine.coordinator, Instant::now());
            groups.extend(
                one_round::next_groups(&engine)
                    .into_iter()
                    .inspect(|group| _ = assigner.note_group(group, &engine.crowding)),
            );
        }
        for (keys, cause) in unsettled {
            let (engine, retries) = (Arc::clone(&engine), retries.clone());
            // Keys that cannot be settled here must not join those that can, and keep them from it.
            if engine.keys_to_leave_out(&keys).is_none() {
                tasks.spawn(task::boxed(async move { _ = engine.hand_over_settling(&keys).await }));
            } else if engine.settling.begin(&keys) {
                tasks.spawn(task::boxed(async move { engine.settle(keys, cause, &retries).await }));
            }
        }
        let started = groups.into_iter().filter_map(|group| Some((engine.start_proposal(group)?, false)));
        let queued = retries.take().into_iter().map(|proposal| (proposal, true));
        // A round waits for the longest pause of its proposals, and for the parts of a large one.
        let mut rounds = VecMap::<_, Vec<Proposal>>::new();
        for (proposal, was_queued) in started.chain(queued) {
            let Some(proposal) = spawn_alone(&engine, proposal, was_queued, &retries, &mut tasks) else { continue };
            let is_large = ClusterView::of(&engine.replica).is_large(proposal.key_count());
            rounds.get_or_insert_default((proposal.pause().as_micros().checked_ilog2(), is_large)).push(proposal);
        }
        for (_, proposals) in rounds {
            let (engine, retries) = (Arc::clone(&engine), retries.clone());
            threads.on_any(|| _ = tasks.spawn(async move { engine.run_round(proposals, &retries, None).await }));
        }
        for (key, repair) in engine.replica.forwarded.begin_repairs() {
            tasks.spawn(task::boxed(repair::request(Arc::clone(&engine), key, repair)));
        }
        for held in std::mem::take(&mut *engine.held.lock()) {
            tasks.spawn(task::boxed(send_held(Arc::clone(&engine), held)));
        }
        tokio::select! {
            biased;
            Some(_) = tasks.join_next() => {}
            () = engine.replica.forwarded.arrived.notified() => {}
            () = async { sleep_until(wave_due_at.unwrap_or_else(Instant::now)).await }, if wave_due_at.is_some() => {}
        }
        // Tasks that have ended must not pile up while updates keep arriving.
        while tasks.try_join_next().is_some() {}
    }
}

/// Gives a proposal a task of its own if it has to wait for something, or is slow. Returns one that can share a round.
fn spawn_alone(
    engine: &Arc<UpdateEngine>,
    mut proposal: Proposal,
    was_queued: bool,
    retries: &Retries,
    tasks: &mut JoinSet<()>,
) -> Option<Proposal> {
    let (engine, retries) = (Arc::clone(engine), retries.clone());
    tasks.spawn(if driver::step(&engine, |context| proposal.next_step(context)).is_some() {
        task::boxed(async move {
            fairness::await_turn(&engine, &mut proposal).await;
            retries.push(&engine, proposal);
        })
    } else if was_queued && proposal.needs_admission() && !engine.open_keys.admits(None) {
        task::boxed(async move {
            let began = Instant::now();
            proposal.begin_wait(Phase::Throttle);
            let turn = engine.wait_for_open_keys(None).await;
            proposal.extend_time_limit(began.elapsed());
            Box::pin(engine.run_round(vec![proposal], &retries, Some(turn))).await;
        })
    } else if proposal.has_values_to_fetch() {
        task::boxed(async move {
            proposal.begin_wait(Phase::Peer);
            driver::fetch_values(&engine, &mut proposal).await;
            retries.push(&engine, proposal);
        })
    } else if proposal.is_slow() {
        task::boxed(slow::propose(engine, proposal, retries))
    } else {
        return Some(proposal);
    });
    None
}

/// Sends replies once they no longer wait for the disk. If that fails, they count as lost.
async fn send_held(engine: Arc<UpdateEngine>, (hold, to, mut replies): (ReplyHold, NodeNumber, Vec<UpdateReply>)) {
    let began = Instant::now();
    if !hold.await {
        return replies.iter().for_each(|reply| engine.replica.sent_results.note_lost(to, reply.id));
    }
    let waited = began.elapsed();
    for reply in &mut replies {
        reply.times.add(Phase::Disk, waited);
    }
    replies::send(&engine.replica, &*engine.coordinator.peers, to, &replies, Departure::Soon);
}

/// The update that settles the transactions of these keys. Nobody gets its reply.
fn settling_update(keys: Vec<Bytes>) -> QueuedUpdate {
    QueuedUpdate::new(Update::new(Action::Settle, keys.into(), Traits::empty(), Protocol::Resp2), ReplyTo::Discard)
}

impl UpdateEngine {
    /// Queues an update that a peer has forwarded, unless it has arrived before. Returns the reply to that request.
    pub fn accept_forwarded(self: &Arc<Self>, forwarded: ForwardedUpdate) -> PeerReply {
        if self.replica.forwarded.note_arrival(forwarded.from, forwarded.id)
            && let Some(update) = self.parse_forwarded(forwarded)
        {
            if allows_one_round(&self.replica) {
                self.queues.submit(vec![update]);
                self.coordinator.node.threads.on_any(|| one_round::schedule(self));
            } else {
                self.enqueue_updates(vec![update]);
            }
        }
        PeerReply::Ok
    }

    /// The update that a peer has forwarded; `None` if it waits for its wave, or is answered at once because it is none or only reads.
    fn parse_forwarded(&self, forwarded: ForwardedUpdate) -> Option<QueuedUpdate> {
        let ForwardedUpdate { from, id, protocol, command: mut words } = forwarded;
        let place = take_place(&mut words);
        let starved_since = take_starved_mark(&mut words);
        let mut traits = Traits::empty();
        if let Some(clock) = take_rewrite_mark(&mut words) {
            // If that clock is too far ahead, replicas refuse its writes anyway.
            let _ = self.replica.clock.observe(clock, self.replica.wall.now());
            traits = Traits::REWRITE;
        }
        let request = take_id(&mut words);
        let mut parsed = Update::parse(words, protocol, &*self.executor)
            .and_then(|update| Ok((request.map(|request| self.check_id(request, &update)).transpose()?, update)));
        let lacks_script = parsed.as_mut().is_ok_and(|(_, update)| !self.scripts.complete(update));
        let result = match parsed {
            _ if lacks_script => UpdateResult::NotDone { reason: Reason::UnknownScript, message: INTERRUPTED.into() },
            Ok((request, update)) => match self.answer_from_own_copy(&update) {
                Some(reply) => UpdateResult::unchanged(reply),
                None => {
                    let update = Update { traits: update.traits | traits, ..update };
                    let mut update = QueuedUpdate::new(update, ReplyTo::Peer(from, id)).with_id(request);
                    update.starved_since = starved_since;
                    let Some(place) = place else { return Some(update) };
                    self.fill_place(place, Some(update));
                    return None;
                }
            },
            Err(message) => refused_with(message),
        };
        let mut replies = PeerReplies::default();
        replies.push(&self.replica, (from, id), (result, PhaseTimes::default()), &[]);
        self.send_all_replies(&mut replies, Instant::now());
        None
    }

    /// Queues the pops of a wave if this place was the last one that was missing.
    pub(super) fn fill_place(&self, place: Place, pop: Option<QueuedUpdate>) {
        let ready = self.waves.lock().arrive(place, pop, Instant::now() + self.wave_patience());
        self.queues.submit(ready);
        self.replica.forwarded.arrived.notify_one();
    }

    /// Notes that no pop comes for this place.
    pub fn pass_place(&self, place: Place) {
        self.fill_place(place, None);
    }

    /// Queues the pops that have waited long enough for missing ones. Returns when to do so again.
    fn queue_overdue_waves(&self) -> Option<Instant> {
        let mut waves = self.waves.lock();
        waves.next_due()?;
        self.queues.submit(waves.take_overdue(Instant::now(), self.wave_patience()));
        waves.next_due()
    }

    fn wave_patience(&self) -> Duration {
        WAVE_PATIENCE.min(self.replica.config.request_timeout())
    }

    /// The id of a forwarded update. From now on, all ballots of this node are above it.
    fn check_id(&self, (version, key): (Version, Bytes), update: &Update) -> Result<RequestId, String> {
        self.replica.clock.observe(version.hlc(), self.replica.wall.now()).map_err(|drift| {
            QuorumError::Reverted { acks: 0, needed: self.coordinator.quorum().write, reason: Some(drift.to_string()) }
                .to_string()
        })?;
        let key = update
            .keys
            .iter()
            .position(|named| *named == key)
            .ok_or("ERR an id names a key that its update does not have")?;
        Ok(RequestId { version, key })
    }

    /// What is to be proposed of a group. Updates that have waited so long that their clients were told INDETERMINATE
    /// are refused. If this node is the only replica, quick updates are carried out at once.
    fn start_proposal(&self, mut group: UpdateGroup) -> Option<Proposal> {
        let request_timeout = self.replica.config.request_timeout();
        let is_long_ago = |moment: Instant| moment.elapsed() >= request_timeout * REPLY_TIMEOUTS;
        let is_overdue = |update: &QueuedUpdate| {
            is_long_ago(update.arrived_at)
                && self.replica.progress.last_renewal(self.replica.number).is_none_or(is_long_ago)
        };
        let is_alone = self.replica.topology.is_unreplicated();
        while let Some(position) = group.updates.iter().position(is_overdue) {
            let reason = Some("it has waited for other updates for too long".to_owned());
            let error = QuorumError::Reverted { acks: 0, needed: self.coordinator.quorum().write, reason };
            self.fail(group.updates.remove(position), &error);
        }
        if is_alone {
            self.apply_local(&mut group.updates, false);
        } else if let Err(error) = ClusterView::of(&self.replica).check_key_count(group.keys.len()) {
            group.updates.drain(..).for_each(|update| self.refuse(update, &error));
        }
        if group.updates.is_empty() {
            self.release_keys(&group.keys, false);
            return None;
        }
        let now = Instant::now();
        let mut proposal = Proposal::new(group, now);
        if is_alone {
            proposal.become_slow(now);
        }
        Some(proposal)
    }

    /// Has the transactions of these keys settled, here if no other node does it. This does not wait for updates of the
    /// keys, since they wait for this.
    async fn settle(&self, mut keys: Vec<Bytes>, cause: SettleCause, retries: &Retries) {
        let abandoned = (cause == SettleCause::AbandonedIntent).then(|| keys.clone());
        while cause != SettleCause::PeerRequest && self.hand_over_settling(&keys).await {
            match self.settling.next_attempt(&keys, Instant::now()) {
                Some(next) if next.len() > keys.len() => keys = next,
                Some(_) => return self.settling.end(&keys),
                None => return,
            }
        }
        if let Some(backoff) = self.settling_backoff(&keys) {
            tokio::time::sleep(backoff).await;
        }
        let _turn = self.settled_keys.wait_for_turn(None).await;
        let memory = &self.coordinator.node.memory;
        let values = Unloaded::of(&self.replica.store, &mut keys.iter().map(|key| &key[..]), self.replica.wall.now());
        if !values.try_load(memory) {
            values.load_for_peer(memory, Owner::Unknown).await;
        }
        let is_needless = abandoned.is_some_and(|keys| !self.is_still_abandoned(&keys));
        // An attempt that cannot succeed would only interrupt a node that reaches more replicas.
        if is_needless || self.keys_to_leave_out(&keys).is_none() {
            return self.settling.end(&keys);
        }
        let charge = Some(self.settled_keys.charge(keys.len()));
        let group =
            UpdateGroup { keys: keys.iter().cloned().collect(), updates: smallvec![settling_update(keys)], charge };
        retries.push(self, Proposal::new(group, Instant::now()));
    }

    /// Whether all these keys still have intents here that nobody is settling. A slow attempt is taken for abandoned until
    /// it ends, so otherwise each would cause the next.
    fn is_still_abandoned(&self, keys: &[Bytes]) -> bool {
        !self.is_settled_elsewhere(keys) && self.replica.store.has_intents_of_all(keys)
            || is_on(Mutation::EndedIntentIsSettled)
    }

    /// Carries out updates of keys whose only replica is this node. Unless the thread `may_block`, a slow one and those
    /// behind it are left. So is one whose job is postponed.
    pub(super) fn apply_local(&self, updates: &mut SmallVec<[QueuedUpdate; 1]>, may_block: bool) {
        updates.iter_mut().skip(1).for_each(|update| update.begin_wait(Phase::Queue));
        for update in std::mem::take(updates) {
            let (command, mut out) = (&update.command, Vec::new());
            let mut timer = PhaseTimer::new(Instant::now(), None);
            let local = match command.action {
                _ if !updates.is_empty() => LocalResult::NotHere,
                Action::Series(_) => LocalResult::Failed(Box::new(too_much_at_once())),
                _ => command.with_ref(|update| self.run_local(update, may_block, self.replica.wall.now(), &mut out)),
            };
            let result = match local {
                LocalResult::Done => UpdateResult::done(self.replica.working_memory.hold(out), command.slots()),
                LocalResult::Failed(result) => *result,
                LocalResult::NotHere if may_block && job::halt() != Some(Halt::Postponed) => {
                    let error = QuorumError::TooFewForWrite { reachable: 0, needed: self.coordinator.quorum().write };
                    failed(&error, Reason::Unavailable)
                }
                LocalResult::NotHere => {
                    updates.push(update);
                    continue;
                }
            };
            if may_block {
                job::end_request();
            }
            let began = update.arrived_at;
            timer.spent_until(Phase::Work, Instant::now());
            timer.measure_call(|| self.send_result(update, result, began));
        }
    }

    /// Ends proposals whose round cannot begin.
    pub(super) fn refuse_all(&self, proposals: Vec<Proposal>, error: &QuorumError) {
        for proposal in proposals {
            let settles = proposal.settles();
            let (keys, updates) = proposal.into_parts();
            updates.into_iter().for_each(|update| self.fail(update, error));
            self.release_keys(&keys, settles);
        }
    }

    /// Ends an update with an error of this node, so that another proposer may be asked.
    fn fail(&self, update: QueuedUpdate, error: &QuorumError) {
        self.end(update, failed(error, Reason::Unavailable));
    }

    /// Ends an update that no proposer can carry out.
    fn refuse(&self, update: QueuedUpdate, error: &TransactionError) {
        let result = refused(error, &update.command.action);
        self.end(update, result);
    }

    /// Ends an update whose latest attempt has had no effect.
    pub(super) fn end(&self, update: QueuedUpdate, result: UpdateResult) {
        self.send_result(update, result, Instant::now());
    }

    /// Sends the result of a single update, in which this node has had a part since `began`.
    fn send_result(&self, mut update: QueuedUpdate, result: UpdateResult, began: Instant) {
        let mut replies = PeerReplies::default();
        replies.answer(&self.replica, &mut update, result, &[]);
        self.send_all_replies(&mut replies, began);
    }

    /// Sends replies to the nodes that have forwarded the updates, once this node's part in them since `began` is on disk
    /// as far as it has to be. If it never is, they count as lost.
    pub(super) fn send_all_replies(&self, replies: &mut PeerReplies, began: Instant) {
        self.queue_replies(replies, began, Departure::Soon);
    }

    /// The same for replies that have such a departure if they do not wait for the disk.
    pub(super) fn queue_replies(&self, replies: &mut PeerReplies, began: Instant, departure: Departure) {
        let persistence = &self.coordinator.node.persistence;
        for (to, replies) in replies.0.drain(..) {
            let are_durable = replies.iter().all(|reply| reply.result.is_durable());
            let last_shown = if are_durable { 0 } else { persistence.last_change() };
            if let Some(hold) = persistence.hold_replies_up_to(last_shown, began) {
                self.held.lock().push((hold, to, replies));
                self.replica.forwarded.arrived.notify_one();
            } else {
                replies::send(&self.replica, &*self.coordinator.peers, to, &replies, departure);
            }
        }
    }

    /// Queues updates behind those that wait for their keys.
    pub(super) fn enqueue_updates(&self, updates: Vec<QueuedUpdate>) {
        if !updates.is_empty() {
            self.queues.submit(updates);
            self.replica.forwarded.arrived.notify_one();
        }
    }

    /// Queues an update again that has found out about further keys, unless these cannot be updated at once.
    pub(super) fn enqueue_incomplete(&self, update: QueuedUpdate) {
        match self.coordinator.check_transaction(&update.command.slots()) {
            Ok(()) => self.enqueue_updates(vec![update]),
            Err(error) => self.refuse(update, &error),
        }
    }

    /// How many keys the updates of a group may name. The rest of what a transaction may have is for further keys.
    pub(super) fn group_keys_max(&self) -> usize {
        (ClusterView::of(&self.replica).small_transaction_keys_max() / 4).clamp(1, GROUP_KEYS_MAX)
    }

    /// Takes further keys for a running group, unless another group has one of them, or an undecided one that is no ancestor uses it.
    pub(super) fn acquire_keys(
        &self,
        keys: &[Bytes],
        arrived_at: Instant,
        ancestors: &[Arc<one_round::SentGroup>],
    ) -> bool {
        if !self.queues.try_acquire(keys, arrived_at) {
            return false;
        }
        let are_free = self.overlaps.are_free(keys, ancestors);
        if !are_free {
            self.release_keys(keys, false);
        }
        are_free
    }

    /// Releases keys, so that the next updates of them can start.
    pub(super) fn release_keys(&self, keys: &[Bytes], settles: bool) {
        if settles {
            self.settling.end(keys);
            return;
        }
        if self.queues.release(keys) {
            self.replica.forwarded.arrived.notify_one();
        }
    }
}
