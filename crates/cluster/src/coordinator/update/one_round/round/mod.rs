//! One round: computes its groups, sends each peer one message, and does what the votes decide.
//!
//! Each group is answered as soon as it is decided and durable. The round stays until the last peer has replied, to
//! keep hints for the writes that this has refused or missed. It never waits: `open_rounds.rs` calls it for each
//! response and at its deadline.

mod decisions;
mod durability;

use std::sync::Arc;

use ringkv_base::time::UnixMs;
use ringkv_base::topology::{DetachedPermit, Permit};
use ringkv_base::util::admission::Ticket;
use ringkv_base::util::phases::{self, Phase};
use ringkv_base::version::{Hlc, Version};
use ringkv_peer::PeerResponse;
use ringkv_store::PREFETCH_KEYS_MAX;
use tokio::time::Instant;

use super::computation::Computation;
use super::group::{Computed, Group};
use super::open_rounds::OpenRound;
use super::overlap::Wait;
use super::peers::{KEY_BYTES, Peers};
use super::start::{move_to, postpone, schedule, spawn_rest, take_two_rounds};
use crate::coordinator::UpdateEngine;
use crate::coordinator::batch::replica_plan::ReplicaPlan;
use crate::coordinator::update::forwarding::assigner::Assigner;
use crate::coordinator::update::proposer::key_limit::has_open;
use crate::coordinator::update::proposer::queue::UpdateGroup;
use crate::coordinator::update::proposer::replies::PeerReplies;
use crate::coordinator::writes::in_flight_writes::BatchId;
use crate::coordinator::writes::watermark_guard::WatermarkGuard;
use crate::replica::IntactLog;

/// The second peer is asked to check bases after this fraction of `request_timeout`.
const CHECK_DELAY_DIVISOR: u32 = 100;

/// The keys of a round count toward their limit until the last peer has replied, so that it is not left behind. After the decision, that
/// is for this fraction of `request_timeout` at most.
const LAST_PEER_DIVISOR: u32 = 16;

/// What a round acts on.
#[derive(Clone, Copy)]
pub(super) struct Step<'a> {
    pub(super) engine: &'a Arc<UpdateEngine>,
    /// The round itself, as its links hold it.
    pub(super) open: &'a Arc<OpenRound>,
}

pub(super) struct Round {
    began: Instant,
    /// When its messages have left, until the first group is committed.
    sent_at: Option<Instant>,
    /// Whether its messages wait for this node's disk, or behind those of another round.
    is_held: bool,
    groups: Vec<Group>,
    undecided: usize,
    computed: Computed,
    peers: Peers,
    /// The replies for other nodes.
    replies: PeerReplies,
    /// How many groups wait for their messages to arrive.
    publications: usize,
    /// The places of the groups that have taken effect, and are answered once they are on two disks.
    awaiting_disks: Vec<usize>,
    /// The number of the last change at this node when the groups were computed.
    last_read_change: u64,
    /// Held until all groups are decided.
    permit: Option<DetachedPermit>,
    /// What keeps the watermark below the ballots, and when these were drawn.
    batch: Option<(BatchId, UnixMs)>,
    deadline: Option<Instant>,
}

impl Round {
    pub(super) fn new(queued: Vec<UpdateGroup>, permit: Permit<'_>, began: Instant) -> Self {
        let count = queued.len();
        let named_keys: usize = queued.iter().map(|group| group.keys.len()).sum();
        Self {
            began,
            sent_at: None,
            is_held: false,
            groups: Vec::with_capacity(count),
            undecided: 0,
            computed: Computed {
                queued,
                keys: Vec::with_capacity(named_keys + 1),
                outputs: Vec::with_capacity(count),
                ..Computed::default()
            },
            peers: Peers::default(),
            replies: PeerReplies::default(),
            publications: 0,
            awaiting_disks: Vec::new(),
            last_read_change: 0,
            permit: Some(permit.detach()),
            batch: None,
            deadline: None,
        }
    }

    /// When [`Self::check`] has to be called.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    pub(super) fn has_ended(&self) -> bool {
        self.undecided == 0 && self.publications == 0 && self.awaiting_disks.is_empty() && !self.peers.awaits_any()
    }

    /// Computes the groups and sends them.
    pub(super) fn begin(&mut self, step: Step<'_>, turn: Option<Ticket>) {
        let engine = step.engine;
        let now = engine.replica.wall.now_at(self.began);
        self.compute(engine, turn);
        let is_all_reserved = self.reserve(step, now);
        let reserved_at = Instant::now();
        self.last_read_change = engine.coordinator.node.persistence.last_change();
        if engine.overlaps.is_worthwhile(&engine.replica) {
            self.release_for_children(engine);
        }
        phases::with_timer(|timer| timer.spent_until(Phase::Work, reserved_at));
        if !self.is_held {
            self.await_votes(step, is_all_reserved, reserved_at);
        }
    }

    /// Sends the messages of a round that has waited for the disk, or lets its groups take two rounds if that has failed.
    fn depart(&mut self, step: Step<'_>, is_all_reserved: bool, is_synced: bool) {
        self.is_held = false;
        if is_synced {
            self.peers.send(step);
            step.engine.coordinator.peers.send_now();
        } else {
            self.peers.drop_unsent(&mut self.groups);
        }
        self.await_votes(step, is_all_reserved && is_synced, Instant::now());
    }

    fn await_votes(&mut self, step: Step<'_>, is_all_sent: bool, sent_at: Instant) {
        self.sent_at = Some(sent_at);
        self.set_next_check(step.engine, sent_at);
        if !is_all_sent || self.undecided == 0 || self.peers.has_unsent() {
            self.proceed(step);
        }
    }

    /// Takes the response to the message with this number.
    pub(super) fn receive(&mut self, step: Step<'_>, number: usize, response: &PeerResponse) {
        let peer = self.peers.note_votes(&step.engine.replica, number, response, &mut self.groups);
        if self.undecided > 0 || !self.awaiting_disks.is_empty() {
            phases::waited_for(peer.0);
        }
        if !self.awaiting_disks.is_empty() {
            self.answer_twice_accepted(step);
        }
        self.proceed(step);
    }

    /// Does what is due by `now`, although no response has come.
    pub(super) fn check(&mut self, step: Step<'_>, now: Instant) {
        if self.deadline.take_if(|deadline| *deadline <= now).is_none() {
            return;
        }
        if self.undecided == 0 {
            return self.computed.queued.iter_mut().for_each(|group| group.charge = None);
        }
        if self.peers.has_unasked() {
            self.peers.ask_others(step, &mut self.groups, &self.computed);
        } else {
            self.peers.give_up_silent(step.engine.coordinator.silence(), &mut self.groups);
        }
        self.set_next_check(step.engine, now);
        self.proceed(step);
    }

    fn set_next_check(&mut self, engine: &UpdateEngine, now: Instant) {
        self.deadline = Some(match self.peers.has_unasked() {
            true => self.began + engine.replica.config.request_timeout() / CHECK_DELAY_DIVISOR,
            false => now + engine.coordinator.silence().check_interval() / 2,
        });
    }

    /// Decides the groups that can be decided. Once all are, it releases what the round no longer needs.
    fn proceed(&mut self, step: Step<'_>) {
        let engine = step.engine;
        while self.undecided > 0 {
            self.peers.note_unsent(&engine.replica, &mut self.groups);
            self.advance(step, engine.replica.wall.now());
            if self.undecided > 0 && !self.peers.has_unsent() {
                return;
            }
        }
        self.peers.note_unsent(&engine.replica, &mut self.groups);
        if let Some(permit) = self.permit.take() {
            permit.release(&engine.replica.topology);
            self.computed.pending_growth = None;
            let has_charge = |group: &UpdateGroup| group.charge.as_ref().is_some_and(|charge| !charge.is_empty());
            let limit = || Instant::now() + engine.replica.config.request_timeout() / LAST_PEER_DIVISOR;
            self.deadline = self.computed.queued.iter().any(has_charge).then(limit);
        }
        // The watermark tells the next proposer that the messages have arrived.
        if self.publications == 0 {
            self.release_watermark(engine);
        }
        self.peers.note_missed_writes(&engine.replica, &self.groups, &self.computed, &engine.missed_keys);
    }

    fn release_watermark(&mut self, engine: &UpdateEngine) {
        drop(self.batch.take().map(|(batch, now)| WatermarkGuard::new(&engine.coordinator, batch, now)));
    }

    /// Ends the round after a panic, as in the function of an update. Its updates are lost, but those that wait behind them are not.
    #[cold]
    pub(super) fn abandon(&mut self, engine: &Arc<UpdateEngine>) {
        for group in self.groups.iter().filter(|group| !group.is_decided) {
            group.abandon(&engine.replica, &self.computed);
            match &group.sent {
                Some(sent) => engine.overlaps.end(sent, false),
                None => _ = engine.queues.release_at_once(group.keys(&self.computed).iter().map(|key| &key.name)),
            }
        }
        let computed = self.groups.last().map_or(0, |group| group.queued + 1);
        for group in &self.computed.queued[computed..] {
            engine.queues.release(&group.keys);
        }
        self.release_watermark(engine);
        if let Some(permit) = self.permit.take() {
            permit.release(&engine.replica.topology);
        }
        schedule(engine);
    }

    /// Computes as many groups as a round may have, without any lock, and leaves the others to another one.
    fn compute(&mut self, engine: &Arc<UpdateEngine>, turn: Option<Ticket>) {
        let mut computation = Computation::new(engine, self.began);
        let mut assigner = Assigner::new(&engine.coordinator, self.began);
        let count = self.computed.queued.len();
        for number in 0..count {
            if computation.is_full(&self.computed)
                || has_open(&self.computed.queued[number].updates) && !engine.open_keys.admits(turn.as_ref())
            {
                spawn_rest(engine, self.computed.queued.split_off(number), turn);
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
                    postpone(engine, std::mem::take(queued), wait);
                    continue;
                }
            };
            let proposer = assigner.note_group(queued, &engine.crowding);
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
                self.groups.push(group);
            } else if let Some(parent) = ancestors.into_iter().next() {
                let wait = Wait { for_group: parent, until: None };
                postpone(engine, std::mem::take(&mut self.computed.queued[number]), wait);
            } else {
                take_two_rounds(engine, std::mem::take(&mut self.computed.queued[number]));
            }
        }
        self.undecided = self.groups.len();
        self.computed.replies = computation.into_replies();
    }

    /// Reserves the keys, and sends the groups to their other replicas or holds them. Returns whether all were reserved.
    fn reserve(&mut self, step: Step<'_>, now: UnixMs) -> bool {
        let coordinator = &*step.engine.coordinator;
        let mut plan = ReplicaPlan::new(coordinator);
        let mut stamps = None::<(Hlc, Hlc)>;
        let mut is_all_reserved = true;
        self.computed.ledger_entries.reserve(self.computed.keys.len() * KEY_BYTES / 2);
        let mut stamp_lock = coordinator.stamp_lock.lock();
        for (place, group) in self.groups.iter_mut().enumerate() {
            if plan.eligible_count(group.keys(&self.computed)[0].slot) < 2
                || !group.reserve(coordinator, &mut self.computed, now)
            {
                is_all_reserved = false;
                continue;
            }
            if let Some(last) = group.ballot.map(Version::hlc) {
                stamps = Some((stamps.map_or(last, |(first, _)| first), last));
            }
            self.peers.add(&coordinator.replica, place, group, &self.computed, &mut plan);
        }
        if stamps.is_some() {
            self.hold_if_needed(step, is_all_reserved);
        }
        if !self.is_held {
            self.peers.send(step);
        }
        self.batch = stamps.map(|(first, last)| (stamp_lock.begin(first, last), now));
        drop(stamp_lock);
        coordinator.peers.send_now();
        is_all_reserved
    }

    /// Has the round depart later if its writes must not leave yet.
    fn hold_if_needed(&mut self, step: Step<'_>, is_all_reserved: bool) {
        let has_intent = self.groups.iter().any(|group| group.intent().is_some());
        let has_children = self.groups.iter().any(|group| !group.ancestors.is_empty());
        let disk = IntactLog(&step.engine.replica).hold_proposal(has_intent);
        if let Some((turn, departure)) = step.engine.departures.join(disk, has_children) {
            self.is_held = true;
            step.open.after(turn, move |round, step, is_synced| {
                round.depart(step, is_all_reserved, is_synced);
                drop(departure);
            });
        }
    }

    /// Releases the keys of the groups that may have children. That costs a sixth of a short update, so only busy keys get it.
    fn release_for_children(&mut self, engine: &Arc<UpdateEngine>) {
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
}
