//! One round: computes its groups, sends each peer one message, and does what the votes decide.
//!
//! Each group is answered as soon as it is decided. The round stays until the last peer has replied, to keep hints for
//! the writes that this has refused or missed.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;

use bytes::Bytes;
use ringkv_base::ring::NodeNumber;
use ringkv_base::time::UnixMs;
use ringkv_base::util::admission::Ticket;
use ringkv_base::util::phases::{self, Phase, PhaseTimer};
use ringkv_base::util::task::{self, BoxedFuture};
use ringkv_base::version::{Hlc, Version};
use ringkv_peer::{Departure, Reason, UpdateResult};
use ringkv_store::PREFETCH_KEYS_MAX;
use tokio::time::{Instant, timeout, timeout_at};

use super::computation::Computation;
use super::group::{Computed, Group, Messages};
use super::overlap::Wait;
use super::peers::{KEY_BYTES, Peers};
use super::votes::{Decision, Vote};
use crate::coordinator::batch::replica_plan::ReplicaPlan;
use crate::coordinator::update::cluster_view::ClusterView;
use crate::coordinator::update::forwarding::assigner::{Assigner, allows_one_round};
use crate::coordinator::update::proposer::cold_groups::ColdGroups;
use crate::coordinator::update::proposer::key_limit::has_open;
use crate::coordinator::update::proposer::queue::UpdateGroup;
use crate::coordinator::update::proposer::queued_update::ReplyTo;
use crate::coordinator::update::proposer::renewals::report_progress;
use crate::coordinator::update::proposer::replies::PeerReplies;
use crate::coordinator::update::request::result::{assigned_to, failed};
use crate::coordinator::update::two_rounds::proposal::KeyVersions;
use crate::coordinator::writes::watermark_guard::WatermarkGuard;
use crate::coordinator::writes::write_coalescer::gather;
use crate::coordinator::{QuorumError, UpdateEngine};

/// The second peer is asked to check bases after this fraction of `request_timeout`.
const CHECK_DELAY_DIVISOR: u32 = 100;

/// The keys of a round count toward their limit until the last peer has replied, so that it is not left behind. After the decision, that
/// is for this fraction of `request_timeout` at most.
const LAST_PEER_DIVISOR: u32 = 16;

/// The most groups of a round.
const GROUPS_MAX: usize = 256;

struct Round<'a> {
    engine: &'a Arc<UpdateEngine>,
    began: Instant,
    /// When its messages have left, until the first group is committed.
    sent_at: Option<Instant>,
    groups: Vec<Group>,
    undecided: usize,
    computed: Computed,
    peers: Peers<'a>,
    /// The replies for other nodes.
    replies: PeerReplies,
    /// Each ends when the parent of a group is decided, or answers a group once its messages have arrived.
    waits: Vec<BoxedFuture<'a, ()>>,
}

/// Has the groups that can start proposed on this thread, once all ready clients have added their updates.
pub(in crate::coordinator::update) fn schedule(engine: &Arc<UpdateEngine>) {
    if engine.queues.schedule() {
        spawn(Arc::clone(engine), Vec::new());
    }
}

/// The groups that can start now. Those that wait for cold values get rounds of their own.
pub(in crate::coordinator::update) fn next_groups(engine: &Arc<UpdateEngine>) -> Vec<UpdateGroup> {
    let mut groups = engine.queues.next(engine.group_keys_max());
    engine.overlaps.wake();
    if engine.replica.store.cold().has_any() {
        for cold in ColdGroups::take(engine, &mut groups) {
            let engine = Arc::clone(engine);
            tokio::spawn(task::boxed(async move {
                if let Some((groups, _loaded)) = cold.load(&engine).await {
                    run(&engine, groups, None).await;
                }
            }));
        }
    }
    groups
}

/// Starts a round with these groups, or if there are none, with the next ones.
fn spawn(engine: Arc<UpdateEngine>, mut groups: Vec<UpdateGroup>) {
    // The future is large, and the runtime would copy it several times.
    tokio::spawn(task::boxed(async move {
        if groups.is_empty() {
            if engine.round_sizes.is_worth_waiting() {
                gather(|| engine.queues.submitted()).await;
            }
            groups = next_groups(&engine);
            engine.round_sizes.note(groups.iter().take(2).map(|group| group.updates.len()).sum());
        }
        while groups.len() > GROUPS_MAX {
            spawn(Arc::clone(&engine), groups.split_off(groups.len() - GROUPS_MAX));
        }
        if !groups.is_empty() {
            run(&engine, groups, None).await;
        }
    }));
}

/// Starts further rounds with the groups that one has left. Those with open updates wait if their keys have no room, and keep their `turn`.
#[cold]
fn spawn_rest(engine: &Arc<UpdateEngine>, mut groups: Vec<UpdateGroup>, turn: Option<Ticket>) {
    let must_wait = turn.is_some() || !engine.open_keys.admits(None);
    let mut open: Vec<_> = groups.extract_if(.., |group| must_wait && has_open(&group.updates)).collect();
    if !open.is_empty() {
        open.iter_mut().flat_map(|group| &mut group.updates).for_each(|update| update.begin_wait(Phase::Throttle));
        let engine = Arc::clone(engine);
        tokio::spawn(task::boxed(async move {
            let turn = engine.wait_for_open_keys(turn).await;
            run(&engine, open, Some(turn)).await;
        }));
    }
    if !groups.is_empty() {
        spawn(Arc::clone(engine), groups);
    }
}

async fn run(engine: &Arc<UpdateEngine>, groups: Vec<UpdateGroup>, turn: Option<Ticket>) {
    PhaseTimer::new(Instant::now(), None).measure(pin!(propose(engine, groups, turn))).await;
}

async fn propose(engine: &Arc<UpdateEngine>, groups: Vec<UpdateGroup>, turn: Option<Ticket>) {
    let permit = engine.coordinator.permit().await;
    if permit.is_err() || !allows_one_round(&engine.replica) {
        return groups.into_iter().for_each(|group| take_two_rounds(engine, group));
    }
    let mut round = Round::new(engine, groups);
    let now = engine.replica.wall.now_at(round.began);
    round.compute(turn);
    let (mut guard, is_all_sent) = round.send(now);
    round.sent_at = Some(Instant::now());
    if engine.overlaps.is_worthwhile(&engine.replica) {
        round.release_for_children();
    }
    phases::spent(Phase::Work);
    if !is_all_sent {
        round.advance(now);
    }
    while round.undecided > 0 {
        if round.peers.has_unasked() {
            let ask_at = round.began + engine.replica.config.request_timeout() / CHECK_DELAY_DIVISOR;
            if timeout_at(ask_at, round.receive()).await.is_err() {
                round.peers.ask_others(&mut round.groups, &round.computed);
            }
        } else if engine.coordinator.silence().wait_until_check(round.receive()).await.is_none() {
            round.peers.give_up_silent(&mut round.groups);
        }
        round.advance(engine.replica.wall.now());
    }
    drop(permit);
    let mut charges: Vec<_> = round
        .computed
        .queued
        .iter_mut()
        .filter_map(|group| group.charge.take_if(|charge| !charge.is_empty()))
        .collect();
    loop {
        // The watermark tells the next proposer that the messages have arrived.
        guard.take_if(|_| round.waits.is_empty());
        round.peers.note_missed_writes(&round.groups, &round.computed, &engine.missed_keys);
        if !round.peers.awaits_any() && round.waits.is_empty() {
            return;
        }
        if charges.is_empty() {
            round.receive().await;
        } else if timeout(engine.replica.config.request_timeout() / LAST_PEER_DIVISOR, round.receive()).await.is_err() {
            charges.clear();
        }
    }
}

/// Has a group that has had no effect take two rounds here. If no update is left in it, its keys are released.
fn take_two_rounds(engine: &UpdateEngine, group: UpdateGroup) {
    if group.updates.is_empty() {
        return engine.release_keys(&group.keys, false);
    }
    engine.for_two_rounds.lock().push(group);
    engine.replica.forwarded.arrived.notify_one();
}

/// Puts a group back that cannot begin yet. It keeps its keys meanwhile, and is then formed again with the updates that have come.
fn postpone(engine: &Arc<UpdateEngine>, group: UpdateGroup, wait: Wait) {
    let UpdateGroup { keys, updates, .. } = group;
    engine.queues.put_back(updates.into_iter());
    let engine = Arc::clone(engine);
    tokio::spawn(async move {
        engine.overlaps.wait(wait).await;
        engine.queues.release(&keys);
        schedule(&engine);
    });
}

/// If a group's keys are assigned to another node, sends the first attempts of this node's clients there. The others stay,
/// since their nodes may be unable to reach it.
#[inline]
fn move_to(engine: &UpdateEngine, group: &mut UpdateGroup, proposer: Option<NodeNumber>) {
    let Some(other) = proposer.filter(|&node| node != engine.replica.number) else { return };
    let result = assigned_to(other);
    for update in std::mem::take(&mut group.updates) {
        match update.reply_to {
            ReplyTo::Batch(..) if !ClusterView::of(&engine.replica).has_large_arguments(&update.command) => {
                engine.end(update, result.clone());
            }
            _ => group.updates.push(update),
        }
    }
}

impl<'a> Round<'a> {
    fn new(engine: &'a Arc<UpdateEngine>, queued: Vec<UpdateGroup>) -> Self {
        let count = queued.len();
        Self {
            engine,
            began: Instant::now(),
            sent_at: None,
            groups: Vec::with_capacity(count),
            undecided: 0,
            computed: Computed {
                queued,
                keys: Vec::with_capacity(count + 1),
                outputs: Vec::with_capacity(count),
                ..Computed::default()
            },
            peers: Peers::new(&engine.coordinator),
            replies: PeerReplies::default(),
            waits: Vec::new(),
        }
    }

    /// Computes as many groups as a round may have, without any lock, and leaves the others to another one.
    fn compute(&mut self, turn: Option<Ticket>) {
        let engine = &**self.engine;
        let mut computation = Computation::new(engine, self.began);
        let mut assigner = Assigner::new(&engine.coordinator, self.began);
        let count = self.computed.queued.len();
        for number in 0..count {
            if computation.is_full(&self.computed)
                || has_open(&self.computed.queued[number].updates) && !engine.open_keys.admits(turn.as_ref())
            {
                spawn_rest(self.engine, self.computed.queued.split_off(number), turn);
                break;
            }
            if number.is_multiple_of(PREFETCH_KEYS_MAX) && count > number + 1 {
                let next = self.computed.queued[number..]
                    .iter()
                    .take(PREFETCH_KEYS_MAX)
                    .map(|group| &group.updates[0].command);
                engine.replica.store.prefetch_writes(next.map(|update| (update.slot, &update.keys[0][..])));
            }
            let queued = &mut self.computed.queued[number];
            let mut ancestors = match engine.overlaps.ancestors(&queued.keys, self.began) {
                Ok(ancestors) => ancestors,
                Err(wait) => {
                    postpone(self.engine, std::mem::take(queued), wait);
                    continue;
                }
            };
            let proposer = assigner.note_group(queued);
            move_to(engine, queued, proposer);
            if !queued.updates.is_empty()
                && let Some(mut group) = computation.add(number, &mut ancestors, &mut self.computed)
            {
                group.is_assigned = proposer == Some(engine.replica.number);
                let named = &self.computed.queued[number].keys;
                let large = group.keys(&self.computed).iter().filter(|key| key.is_large).map(|key| &key.name);
                if group.messages.is_some() || large.clone().any(|key| named.binary_search(key).is_err()) {
                    assigner.keep_order(named, named);
                } else if large.clone().next().is_some() {
                    assigner.keep_order(named, &large.cloned().collect::<Vec<_>>());
                }
                self.waits
                    .extend(group.ancestors.first().map(|parent| task::boxed(Arc::clone(parent).until_decided())));
                self.groups.push(group);
            } else if let Some(parent) = ancestors.into_iter().next() {
                let wait = Wait { for_group: parent, until: None };
                postpone(self.engine, std::mem::take(&mut self.computed.queued[number]), wait);
            } else {
                take_two_rounds(engine, std::mem::take(&mut self.computed.queued[number]));
            }
        }
        self.undecided = self.groups.len();
        self.computed.replies = computation.into_replies();
    }

    /// Reserves the keys and sends the groups to their other replicas. Returns what keeps the watermark below the ballots, and
    /// whether all groups were sent.
    fn send(&mut self, now: UnixMs) -> (Option<WatermarkGuard<'a>>, bool) {
        let coordinator = &*self.engine.coordinator;
        let mut plan = ReplicaPlan::new(coordinator);
        let mut stamps = None::<(Hlc, Hlc)>;
        let mut is_all_sent = true;
        self.computed.ledger_entries.reserve(self.computed.keys.len() * KEY_BYTES / 2);
        let mut stamp_lock = coordinator.stamp_lock.lock();
        for (place, group) in self.groups.iter_mut().enumerate() {
            if plan.eligible_count(group.keys(&self.computed)[0].slot) < 2
                || !group.reserve(coordinator, &mut self.computed, now)
            {
                is_all_sent = false;
                continue;
            }
            if let Some(last) = group.ballot.map(Version::hlc) {
                stamps = Some((stamps.map_or(last, |(first, _)| first), last));
            }
            self.peers.add(place, group, &self.computed, &mut plan);
        }
        self.peers.send();
        let batch = stamps.map(|(first, last)| stamp_lock.begin(first, last));
        drop(stamp_lock);
        coordinator.peers.send_now();
        (batch.map(|batch| WatermarkGuard::new(coordinator, batch, now)), is_all_sent)
    }

    /// Releases the keys of the groups that may have children. That costs a sixth of a short update, so only busy keys get it.
    fn release_for_children(&mut self) {
        let engine = self.engine;
        let is_for_all = engine.replica.fast_paths.overlap_after.is_zero();
        for group in &mut self.groups {
            if is_for_all || !group.ancestors.is_empty() || self.computed.queued[group.queued].updates[0].has_waited {
                group.sent = group.as_parent(&self.computed).map(Arc::new).inspect(|sent| engine.overlaps.insert(sent));
            }
        }
        let keys = self.groups.iter().filter(|group| group.sent.is_some()).flat_map(|group| group.keys(&self.computed));
        if engine.queues.release_at_once(keys.map(|key| &key.name)) {
            schedule(engine);
        }
    }

    /// Waits until a peer has voted, a parent is decided, or the messages of a group have arrived.
    async fn receive(&mut self) {
        poll_fn(|context| {
            let before = self.waits.len();
            self.waits.retain_mut(|wait| wait.as_mut().poll(context).is_pending());
            let votes = self.peers.poll_votes(&mut self.groups, context);
            if self.waits.len() < before { Poll::Ready(()) } else { votes }
        })
        .await;
    }

    /// Does what follows from the votes so far.
    fn advance(&mut self, now: UnixMs) {
        let engine = self.engine;
        let ended = self.decide(now);
        let Some(&(first, decision)) = ended.first() else { return };
        if decision == Decision::Commit {
            self.sent_at.take().inspect(|sent_at| engine.overlaps.note_round(*sent_at - self.began, sent_at.elapsed()));
            report_progress(
                &engine.coordinator,
                self.began
                    .saturating_duration_since(self.computed.queued[self.groups[first].queued].updates[0].arrived_at),
            );
        }
        let mut committed = 0;
        let mut assigner = None;
        for &(place, decision) in &ended {
            match decision {
                Decision::Commit => committed += self.answer(place),
                Decision::FallBack => self.fall_back(
                    place,
                    assigner.get_or_insert_with(|| Assigner::new(&engine.coordinator, Instant::now())),
                ),
                _ => self.answer_unknown(place),
            }
        }
        drop(assigner);
        self.undecided -= ended.len();
        engine.replica.convergence.one_round_updates.fetch_add(committed as u64, Ordering::Relaxed);
        let answered = ended.iter().filter(|(_, decision)| *decision != Decision::FallBack);
        let with_keys = answered.map(|&(place, _)| &self.groups[place]).filter(|group| group.sent.is_none());
        let is_awaited =
            engine.queues.release_at_once(with_keys.flat_map(|group| group.keys(&self.computed)).map(|key| &key.name));
        for &(place, decision) in &ended {
            self.groups[place].sent.take().inspect(|sent| engine.overlaps.end(sent, decision == Decision::Commit));
        }
        if is_awaited {
            // The replies may share a write with the next round.
            engine.send_all_replies(&mut self.replies, self.began);
            schedule(engine);
        } else if !self.replies.is_empty() {
            engine.queue_replies(&mut self.replies, self.began, Departure::OnCall);
            engine.coordinator.peers.send_now();
        }
    }

    /// Changes the store and tells the peers as the votes require. Returns the groups that are decided by that.
    fn decide(&mut self, now: UnixMs) -> Vec<(usize, Decision)> {
        let replica = &self.engine.replica;
        let mut ended = Vec::with_capacity(self.undecided);
        let mut to_revert = Vec::new();
        let mut resolved = Vec::new();
        let mut must_ask = false;
        for place in 0..self.groups.len() {
            if place.is_multiple_of(PREFETCH_KEYS_MAX) && self.groups.len() > place + 1 {
                let is_stored = |group: &&Group| {
                    group.ballot.is_some() && group.votes.contains(&Vote::Accepted) && !group.is_decided
                };
                let next = self.groups[place..].iter().take(PREFETCH_KEYS_MAX).filter(is_stored);
                replica.store.prefetch_writes(
                    next.map(|group| &self.computed.keys[group.keys.start]).map(|key| (key.slot, &key.name[..])),
                );
            }
            let group = &mut self.groups[place];
            match if group.is_decided { Decision::Wait } else { group.decide(replica, &self.computed, now) } {
                Decision::Wait => {}
                Decision::Ask => must_ask = true,
                Decision::Revert => to_revert.push(place),
                decision => {
                    if let Some(ballot) = group.intent().filter(|_| decision != Decision::Indeterminate) {
                        replica.resolve_transaction(ballot, false);
                        resolved.push(place);
                    }
                    group.is_decided = true;
                    ended.push((place, decision));
                }
            }
        }
        if must_ask {
            self.peers.ask_others(&mut self.groups, &self.computed);
        }
        if !to_revert.is_empty() {
            self.peers.revert(&to_revert, &mut self.groups, &self.computed);
        }
        if !resolved.is_empty() {
            self.peers.resolve(&resolved, &self.groups);
        }
        ended
    }

    /// Publishes the messages of a group that has taken effect, and answers its updates. Returns how many these are.
    #[inline]
    fn answer(&mut self, place: usize) -> usize {
        let engine = &**self.engine;
        let group = &mut self.groups[place];
        let publication = group.messages.take().and_then(|messages| match *messages {
            Messages::Recorded(publication) => Some(publication),
            Messages::Unrecorded(messages) => {
                engine.coordinator.publish_all(&messages);
                None
            }
        });
        let Computed { queued, keys, outputs, replies, .. } = &mut self.computed;
        let updates = &mut queued[group.queued].updates;
        let count = updates.len();
        let mut later = Vec::new();
        for (update, output) in updates.iter_mut().zip(&mut outputs[group.first_output..]) {
            let versions = match update.forwarded_by() {
                Some(_) => group.versions(&keys[group.keys.clone()], update, output),
                None => KeyVersions::new(),
            };
            let result = UpdateResult::Done {
                reply: replies.slice(output.reply.clone()),
                changed_slots: std::mem::take(&mut output.changed_slots),
            };
            match publication {
                Some(_) if output.publishes => later.push((update.take_client(), result, versions)),
                _ => self.replies.answer(&engine.replica, update, result, &versions),
            }
        }
        updates.clear();
        if let Some(publication) = publication {
            let arrival = publication.publish(&engine.coordinator);
            let began = self.began;
            self.waits.push(task::boxed(async move {
                arrival.await;
                let mut replies = PeerReplies::default();
                for (mut update, result, versions) in later {
                    replies.answer(&engine.replica, &mut update, result, &versions);
                }
                engine.send_all_replies(&mut replies, began);
            }));
        }
        count
    }

    #[cold]
    fn answer_unknown(&mut self, place: usize) {
        let reason = Some("a replica has not confirmed the revert".to_owned());
        let error = failed(&QuorumError::Indeterminate { acks: 0, needed: 2, reason }, Reason::Refused);
        for mut update in self.computed.queued[self.groups[place].queued].updates.drain(..) {
            self.replies.answer(&self.engine.replica, &mut update, error.clone(), &[]);
        }
    }

    /// Has a group that has had no effect take two rounds, or go to the node to which its keys are assigned.
    #[cold]
    fn fall_back(&mut self, place: usize, assigner: &mut Assigner<'_>) {
        let engine = &**self.engine;
        let group = &self.groups[place];
        let mut queued = std::mem::take(&mut self.computed.queued[group.queued]);
        engine.replica.convergence.one_round_fallbacks.fetch_add(queued.updates.len() as u64, Ordering::Relaxed);
        let mut keys: Vec<Bytes> = group.keys(&self.computed).iter().map(|key| key.name.clone()).collect();
        if let Some(first) = queued.updates.first().filter(|_| group.is_refused) {
            engine.replica.activity.note_conflict(first.key_names());
        }
        if group.is_refused {
            move_to(engine, &mut queued, assigner.note_conflict(&keys));
        }
        let waits_for = if group.is_refused { Phase::Conflicts } else { Phase::Queue };
        queued.updates.iter_mut().for_each(|update| update.begin_wait(waits_for));
        if group.sent.is_some() {
            queued.updates.iter_mut().for_each(|update| update.needs_two_rounds = true);
            engine.queues.put_back(queued.updates.into_iter());
            return schedule(self.engine);
        }
        keys.retain(|key| queued.keys.binary_search(key).is_err());
        engine.release_keys(&keys, false);
        take_two_rounds(engine, queued);
    }
}

impl Drop for Round<'_> {
    /// If the function of an update panics, the updates of its round are lost, but those that wait behind them are not.
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for group in self.groups.iter().filter(|group| !group.is_decided) {
            group.abandon(&self.engine.replica, &self.computed);
            match &group.sent {
                Some(sent) => self.engine.overlaps.end(sent, false),
                None => _ = self.engine.queues.release_at_once(group.keys(&self.computed).iter().map(|key| &key.name)),
            }
        }
        let computed = self.groups.last().map_or(0, |group| group.queued + 1);
        for group in &self.computed.queued[computed..] {
            self.engine.queues.release(&group.keys);
        }
        schedule(self.engine);
    }
}
