//! One round: computes its keys, sends each peer one message, and does what the votes decide.
//!
//! Each key is answered as soon as it is decided. The round stays until the last peer has replied, to keep hints for
//! the writes that this has refused or missed. A key that does not change goes to one peer, and to the other one only
//! if that refuses or is slow.

use std::future::poll_fn;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;

use bytes::Bytes;
use smallvec::SmallVec;
use tokio::time::{Instant, timeout, timeout_at};

use super::computed::{Computed, Replies};
use super::schedule::KeyUpdates;
use super::submission::{Caller, Resolution, Submitted};
use super::votes::{Decision, Vote, decide};
use crate::coordinator::batch::replica_plan::ReplicaPlan;
use crate::coordinator::silence::Silence;
use crate::coordinator::update::key_write::{add_hint, keep_delta};
use crate::coordinator::update::replies::PeerReplies;
use crate::coordinator::update::result::failed;
use crate::coordinator::writes::watermark_guard::WatermarkGuard;
use crate::coordinator::{QuorumError, UpdateEngine};
use crate::ledger::{Entry, KeyUse, Receipt};
use crate::mutation::{Mutation, is_on};
use crate::peer::{ChangedSlots, Exchange, PeerMessage, PeerReply, PeerRequest, PeerResponse, Reason, UpdateResult};
use crate::record::Record;
use crate::replica::{MissedWrites, Replica};
use crate::ring::{NodeNumber, Slot};
use crate::store::{NewValue, PREFETCH_KEYS_MAX, UpdateWrite};
use crate::time::UnixMs;
use crate::version::{Hlc, Incarnation, Version};

/// The size of an entry with a short key and value.
const ENTRY_BYTES: usize = 192;
/// The second peer is asked to check a base after this fraction of `request_timeout`.
const CHECK_DELAY_DIVISOR: u32 = 100;

struct Round<'a> {
    engine: &'a Arc<UpdateEngine>,
    began: Instant,
    /// The updates of each key, until it is decided.
    updates: Vec<KeyUpdates>,
    /// The progress of each key, in the same order.
    keys: Vec<RoundKey>,
    undecided: usize,
    replies: Bytes,
    reply_ends: Vec<(usize, bool)>,
    /// The entries of the ledger for all keys that are written, back to back.
    ledger_entries: Vec<u8>,
    peers: SmallVec<[RoundPeer; 2]>,
    in_flight: SmallVec<[InFlight; 2]>,
}

struct RoundKey {
    slot: Slot,
    name: Bytes,
    /// `None` if the updates need two rounds.
    computed: Option<Computed>,
    /// Set once the key is reserved.
    ballot: Option<Version>,
    /// The number of the reply of its first update.
    first_reply: usize,
    /// Where its entry of the ledger is among those of the round.
    ledger_entry: Range<usize>,
    /// Those of the other replicas.
    votes: [Vote; 2],
    is_committed: bool,
}

/// A key's position in its round, and that of one of its votes.
type VotePlace = (usize, usize);

/// Another replica of some of the keys.
struct RoundPeer {
    node: NodeNumber,
    /// The process that has got the writes, and alone can confirm their reverts.
    incarnation: Option<Incarnation>,
    votes: Vec<VotePlace>,
    /// The encoded entries, until they are sent.
    entries: Vec<u8>,
    /// The votes that are [`Vote::Unasked`].
    unasked: Vec<VotePlace>,
}

struct InFlight {
    /// A position in [`Round::peers`].
    peer: usize,
    request: Request,
    exchange: Exchange,
}

/// What a message asks for.
enum Request {
    /// The votes in [`RoundPeer::votes`].
    First,
    Checks(Vec<VotePlace>),
    Reverts(Vec<VotePlace>),
}

/// Carries out the updates of these keys, or has them fall back.
pub(super) async fn run(engine: Arc<UpdateEngine>, updates: Vec<KeyUpdates>) {
    // A round that was full has left already.
    if updates.is_empty() {
        return;
    }
    let permit = engine.coordinator.permit().await;
    let mut round = Round::new(&engine, updates);
    let now = engine.replica.wall.now_at(round.began);
    round.compute(now);
    let guard = (permit.is_ok() && engine.allows_one_round()).then(|| round.send(now));
    round.advance(now);
    while round.undecided > 0 {
        if round.peers.iter().all(|peer| peer.unasked.is_empty()) {
            round.receive_or_give_up().await;
        } else {
            let ask_at = round.began + engine.replica.config.request_timeout() / CHECK_DELAY_DIVISOR;
            if timeout_at(ask_at, round.receive()).await.is_err() {
                round.ask_others();
            }
        }
        round.advance(engine.replica.wall.now());
    }
    drop((guard, permit));
    loop {
        round.store_hints();
        if round.in_flight.is_empty() {
            return;
        }
        round.receive().await;
    }
}

impl<'a> Round<'a> {
    fn new(engine: &'a Arc<UpdateEngine>, updates: Vec<KeyUpdates>) -> Self {
        Self {
            engine,
            began: Instant::now(),
            keys: Vec::with_capacity(updates.len()),
            undecided: updates.len(),
            updates,
            replies: Bytes::new(),
            reply_ends: Vec::new(),
            ledger_entries: Vec::new(),
            peers: SmallVec::new(),
            in_flight: SmallVec::new(),
        }
    }

    /// At every few keys: prefetches the records of those among the next ones that are `wanted`.
    fn prefetch(&self, place: usize, wanted: impl Fn(usize) -> bool) {
        if place.is_multiple_of(PREFETCH_KEYS_MAX) && self.updates.len() > place + 1 {
            let places = (place..self.updates.len()).take(PREFETCH_KEYS_MAX).filter(|&place| wanted(place));
            let next = places.filter_map(|place| self.updates[place].updates.first());
            self.engine
                .replica
                .store
                .prefetch_writes(next.map(|update| (update.command.slot, &update.command.keys[0][..])));
        }
    }

    /// Runs the updates, without any lock.
    fn compute(&mut self, now: UnixMs) {
        let count = self.updates.len();
        let mut replies = Replies { bytes: Vec::with_capacity(16 * count), ends: Vec::with_capacity(count) };
        for (place, KeyUpdates { updates, .. }) in self.updates.iter().enumerate() {
            self.prefetch(place, |_| true);
            self.keys.push(RoundKey {
                slot: updates[0].command.slot,
                name: updates[0].command.keys[0].clone(),
                first_reply: replies.ends.len(),
                computed: Computed::new(self.engine, updates, (self.began, now), &mut replies),
                ledger_entry: 0..0,
                ballot: None,
                votes: [Vote::Absent; 2],
                is_committed: false,
            });
        }
        (self.replies, self.reply_ends) = (replies.bytes.into(), replies.ends);
    }

    /// Reserves the keys and sends them to their other replicas. Returns what keeps the watermark below the ballots.
    fn send(&mut self, now: UnixMs) -> Option<WatermarkGuard<'a>> {
        let (engine, count) = (&**self.engine, self.keys.len());
        let (mut plan, mut stamps) = (ReplicaPlan::new(&engine.coordinator), None::<(Hlc, Hlc)>);
        // The peer that checks bases: the same one for all keys, as far as it is their replica.
        let mut checker = None;
        self.ledger_entries.reserve(count * ENTRY_BYTES / 2);
        let mut stamp_lock = engine.coordinator.stamp_lock.lock();
        for (place, key) in self.keys.iter_mut().enumerate() {
            let is_sent = engine.coordinator.is_replica(key.slot)
                && plan.eligible_count(key.slot) >= 2
                && key.reserve(engine, now);
            let updates = &self.updates[place].updates;
            let is_sent = is_sent && !key.is_fenced(engine, updates);
            let Some(computed) = key.computed.as_ref().filter(|_| is_sent) else { continue };
            if let Some(last) = key.ballot.map(Version::hlc) {
                stamps = Some((stamps.map_or(last, |(first, _)| first), last));
            }
            if let Some(ballot) = key.ballot {
                let mut entry = Entry { ballot, ..Entry::default() };
                entry.keys.push(KeyUse::written(&key.name, computed.base.version));
                for (number, update) in (key.first_reply..).zip(updates) {
                    if let (Some(id), (range, true)) = (update.id, reply_at(&self.reply_ends, number))
                        && !is_on(Mutation::NoReceipts)
                    {
                        entry.receipts.push(Receipt { id: id.version, reply: &self.replies[range] });
                    }
                }
                key.ledger_entry.start = self.ledger_entries.len();
                entry.encode(&mut self.ledger_entries);
                key.ledger_entry.end = self.ledger_entries.len();
            }
            // Where all slots have the same replicas, looking them up would only miss the cache.
            let slot = if engine.replica.topology.is_fully_replicated() { Slot::FIRST } else { key.slot };
            let others = plan.replicas(slot).iter().copied().filter(|&node| node != engine.replica.number);
            if key.ballot.is_none() && !others.clone().any(|node| Some(node) == checker) {
                let eligible = plan
                    .replicas(key.slot)
                    .iter()
                    .copied()
                    .filter(|&node| node != engine.replica.number && plan.peer(node).is_eligible);
                checker = engine.replica.slow_nodes.best_of(eligible);
            }
            for (vote, node) in others.enumerate() {
                let position = self.peers.iter().position(|peer| peer.node == node).unwrap_or_else(|| {
                    let (votes, entries) = (Vec::with_capacity(count), Vec::with_capacity(count * ENTRY_BYTES));
                    let incarnation = plan.peer(node).incarnation;
                    self.peers.push(RoundPeer { node, incarnation, votes, entries, unasked: Vec::new() });
                    self.peers.len() - 1
                });
                let peer = &mut self.peers[position];
                if key.ballot.is_none() && Some(node) != checker && peer.incarnation.is_some() {
                    peer.unasked.push((place, vote));
                    key.votes[vote] = Vote::Unasked;
                    continue;
                }
                peer.votes.push((place, vote));
                if peer.incarnation.is_some() {
                    let entry = engine.replica.for_ledger_of(node, &self.ledger_entries[key.ledger_entry.clone()]);
                    computed.request(&key.name, key.ballot, entry).encode(&mut peer.entries);
                    key.votes[vote] = Vote::Awaited;
                }
            }
        }
        for (position, peer) in self.peers.iter_mut().enumerate().filter(|(_, peer)| !peer.entries.is_empty()) {
            let message = conditional_writes(peer.votes.len(), &std::mem::take(&mut peer.entries));
            let exchange = engine.coordinator.peers.exchange(peer.node, message);
            self.in_flight.push(InFlight { peer: position, request: Request::First, exchange });
        }
        let batch = stamps.map(|(first, last)| stamp_lock.begin(first, last));
        drop(stamp_lock);
        engine.coordinator.peers.send_now();
        batch.map(|batch| WatermarkGuard::new(&engine.coordinator, batch, now))
    }

    /// As [`Self::receive`], but the votes of a silent peer count as lost.
    async fn receive_or_give_up(&mut self) {
        let silence = Silence(&self.engine.coordinator);
        if timeout(silence.check_interval(), self.receive()).await.is_ok() {
            return;
        }
        for InFlight { peer, request, .. } in
            self.in_flight.iter().filter(|message| silence.may_give_up(self.peers[message.peer].node))
        {
            let places = match request {
                Request::First => &self.peers[*peer].votes,
                Request::Checks(places) | Request::Reverts(places) => places,
            };
            for &(key, vote) in places {
                self.keys[key].votes[vote] = Vote::Kept;
            }
        }
    }

    /// Waits for a response, and notes its votes.
    async fn receive(&mut self) {
        let (position, PeerResponse { incarnation, replies, fault, .. }) = poll_fn(|context| {
            let mut polls = self.in_flight.iter_mut().enumerate().map(|(position, message)| {
                Pin::new(&mut message.exchange).poll(context).map(|response| (position, response))
            });
            polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
        })
        .await;
        let InFlight { peer, request, .. } = self.in_flight.swap_remove(position);
        let (peer, replica) = (&self.peers[peer], &self.engine.replica);
        let (places, is_revert) = match &request {
            Request::First => (&peer.votes, false),
            Request::Checks(places) => (places, false),
            Request::Reverts(places) => (places, true),
        };
        for (index, &(key, vote)) in places.iter().enumerate() {
            let reply = match replies.first() {
                _ if is_revert => replies.get(index),
                Some(PeerReply::WriteReplies(each)) => each.get(index),
                common => common,
            };
            if let Some(PeerReply::Promised(clock)) = reply {
                // A clock that is too far ahead is reported by the two rounds that follow.
                let _ = replica.clock.observe(clock.hlc(), replica.wall.now());
            }
            self.keys[key].votes[vote] = match is_revert {
                false => Vote::of(reply, fault.as_ref()),
                true if reply == Some(&PeerReply::Ok) && peer.incarnation == Some(incarnation) => Vote::Absent,
                true => Vote::Kept,
            };
        }
    }

    /// Does what follows from the votes so far.
    fn advance(&mut self, now: UnixMs) {
        let (engine, replica) = (self.engine, &self.engine.replica);
        let (mut ended, mut refused, mut to_revert) = (Vec::new(), Vec::new(), Vec::new());
        let (mut for_peers, mut committed, mut must_ask) = (PeerReplies::default(), 0, false);
        for place in 0..self.keys.len() {
            self.prefetch(place, |place| {
                self.keys[place].ballot.is_some() && self.keys[place].votes.contains(&Vote::Accepted)
            });
            let (key, KeyUpdates { hash, updates }) = (&mut self.keys[place], &mut self.updates[place]);
            match if updates.is_empty() {
                Decision::Wait
            } else {
                key.decide(engine, &self.ledger_entries[key.ledger_entry.clone()], now)
            } {
                Decision::Wait => continue,
                Decision::Ask => {
                    must_ask = true;
                    continue;
                }
                Decision::Revert => {
                    to_revert.push(place);
                    continue;
                }
                Decision::FallBack => refused.extend(updates.drain(..)),
                Decision::Commit => {
                    committed += updates.len() as u64;
                    for (number, update) in (key.first_reply..).zip(&*updates) {
                        let (range, has_changed) = reply_at(&self.reply_ends, number);
                        let mut changed_slots = ChangedSlots::new();
                        if has_changed {
                            changed_slots.push(key.slot);
                        }
                        let result = UpdateResult::Done { reply: self.replies.slice(range), changed_slots };
                        key.answer(replica, update, result, &mut for_peers);
                    }
                }
                Decision::Indeterminate => {
                    if updates.iter().any(|update| update.id.is_none()) {
                        engine.coordinator.indeterminate_keys.insert(&key.name);
                    }
                    let reason = Some("a replica has not confirmed the revert".to_owned());
                    let error = failed(&QuorumError::Indeterminate { acks: 0, needed: 2, reason }, Reason::Refused);
                    updates.iter().for_each(|update| key.answer(replica, update, error.clone(), &mut for_peers));
                }
            }
            updates.clear();
            ended.reserve(self.undecided);
            ended.push(*hash);
            self.undecided -= 1;
        }
        if must_ask {
            self.ask_others();
        }
        if !to_revert.is_empty() {
            self.revert(&to_revert);
        }
        if !ended.is_empty() {
            replica.convergence.one_round_updates.fetch_add(committed, Ordering::Relaxed);
            replica.convergence.one_round_fallbacks.fetch_add(refused.len() as u64, Ordering::Relaxed);
            engine.send_all_replies(&mut for_peers, self.began);
            engine.reschedule(|schedule, now| {
                schedule.release(&ended, refused, now + replica.config.request_timeout(), now)
            });
        }
    }

    /// Has the bases of all undecided keys checked by the peers that were not asked yet.
    #[cold]
    fn ask_others(&mut self) {
        for (position, peer) in self.peers.iter_mut().enumerate() {
            let (mut entries, mut checks) = (Vec::new(), std::mem::take(&mut peer.unasked));
            checks.retain(|&(place, _)| !self.updates[place].updates.is_empty());
            for &(place, vote) in &checks {
                let key = &mut self.keys[place];
                key.votes[vote] = Vote::Awaited;
                key.computed.as_ref().expect("it was sent").request(&key.name, None, &[]).encode(&mut entries);
            }
            if !checks.is_empty() {
                let exchange =
                    self.engine.coordinator.peers.exchange(peer.node, conditional_writes(checks.len(), &entries));
                self.in_flight.push(InFlight { peer: position, request: Request::Checks(checks), exchange });
            }
        }
    }

    /// Reverts the writes of the keys at these ascending positions wherever they may be.
    #[cold]
    fn revert(&mut self, places: &[usize]) {
        for (position, peer) in self.peers.iter().enumerate() {
            let (mut message, mut reverts) = (PeerMessage::new(), Vec::new());
            for &(place, vote) in peer.votes.iter().filter(|(place, _)| places.binary_search(place).is_ok()) {
                let key = &mut self.keys[place];
                if let (Vote::Unknown, Some(version)) = (key.votes[vote], key.ballot) {
                    key.votes[vote] = Vote::Reverting;
                    message.push(&PeerRequest::Revert { key: &key.name, version });
                    reverts.push((place, vote));
                }
            }
            if !reverts.is_empty() {
                let exchange = self.engine.coordinator.peers.exchange(peer.node, message);
                self.in_flight.push(InFlight { peer: position, request: Request::Reverts(reverts), exchange });
            }
        }
    }

    /// Once all keys are decided: keeps hints for the peers that have nothing more to say.
    fn store_hints(&mut self) {
        for (position, peer) in self.peers.iter_mut().enumerate() {
            if self.in_flight.iter().any(|message| message.peer == position) {
                continue;
            }
            let mut missed = None::<MissedWrites>;
            for (place, vote) in std::mem::take(&mut peer.votes) {
                if let RoundKey {
                    is_committed: true, ballot: Some(ballot), computed: Some(computed), name, votes, ..
                } = &self.keys[place]
                    && votes[vote] != Vote::Accepted
                    && let Some((value, expires_at)) = &computed.content
                {
                    add_hint(Record::new(name, value.as_ref(), *expires_at), *ballot, missed.get_or_insert_default());
                }
            }
            if let Some(missed) = missed {
                self.engine.replica.store_hints(peer.node, &missed, |_| true);
            }
        }
    }
}

impl Drop for Round<'_> {
    /// If the function of an update panics, the updates of its round are lost, but those that wait behind them are not.
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for (key, _) in self.keys.iter().zip(&self.updates).filter(|(_, key)| !key.updates.is_empty()) {
            self.engine.replica.store.release(key.slot, &key.name, key.ballot);
        }
        let left: Vec<u64> = self.updates.iter().filter(|key| !key.updates.is_empty()).map(|key| key.hash).collect();
        self.engine.reschedule(|schedule, now| schedule.release(&left, Vec::new(), now, now));
    }
}

impl RoundKey {
    /// Draws the ballot and reserves the key, or only confirms its base if it does not change. False if it needs two rounds.
    fn reserve(&mut self, engine: &UpdateEngine, now: UnixMs) -> bool {
        let (Some(Computed { base, content, .. }), replica) = (&self.computed, &engine.replica) else {
            return false;
        };
        if content.is_none() {
            return replica.may_serve_reads(self.slot) && replica.store.confirm_base(self.slot, &self.name, *base, now);
        }
        let ballot = engine.coordinator.stamp_above(base.version, now);
        let is_reserved =
            replica.may_vote(self.slot, now) && replica.store.reserve(self.slot, &self.name, *base, ballot, now);
        self.ballot = is_reserved.then_some(ballot);
        is_reserved && (!is_on(Mutation::ProposerStoresFirst) || self.commit(engine, &[], now))
    }

    /// Whether one of its updates may have been decided. The reservation keeps the fence from rising.
    fn is_fenced(&self, engine: &UpdateEngine, updates: &[Submitted]) -> bool {
        let fence = engine.replica.store.ledger_view().fence(self.slot);
        updates.iter().filter_map(|update| update.id).any(|id| id.version.hlc() <= fence)
            && !is_on(Mutation::OneRoundIgnoresFence)
    }

    /// Decides by the votes, and changes the store accordingly.
    fn decide(&mut self, engine: &UpdateEngine, entry: &[u8], now: UnixMs) -> Decision {
        let decision = decide(self.votes, self.ballot.is_some());
        match decision {
            Decision::Commit if self.commit(engine, entry, now) => self.is_committed = true,
            Decision::Commit if self.ballot.is_none() => return Decision::FallBack,
            Decision::Commit => {
                self.votes = self.votes.map(|vote| if vote == Vote::Accepted { Vote::Unknown } else { vote });
                return decide(self.votes, true);
            }
            Decision::FallBack => engine.replica.store.release(self.slot, &self.name, None),
            Decision::Indeterminate => engine.replica.store.release(self.slot, &self.name, self.ballot),
            Decision::Wait | Decision::Ask | Decision::Revert => {}
        }
        decision
    }

    /// Passes on the result of one of its updates.
    fn answer(&self, replica: &Replica, update: &Submitted, result: UpdateResult, for_peers: &mut PeerReplies) {
        match &update.caller {
            Caller::Session(results, position) => results.set(
                *position,
                match update.id {
                    Some(id) if !result.is_done() => {
                        Resolution::InDoubt(Box::new((update.command.clone(), id, result)))
                    }
                    _ => Resolution::Ended(result),
                },
            ),
            &Caller::Peer(node, id) => {
                let computed = self.computed.as_ref().filter(|_| self.is_committed);
                let version =
                    computed.map(|computed| (self.slot, &self.name, self.ballot.unwrap_or(computed.base.version)));
                for_peers.push(replica, (node, id), result, version.into_iter());
            }
        }
    }

    /// Stores the write here, or marks the base if there is none. False if this replica cannot count for it any more.
    fn commit(&self, engine: &UpdateEngine, entry: &[u8], now: UnixMs) -> bool {
        let (Some(ballot), Some(Computed { base, content: Some((value, expires_at)), encoded, .. })) =
            (self.ballot, &self.computed)
        else {
            return self
                .computed
                .as_ref()
                .is_some_and(|computed| engine.replica.rely_on(self.slot, &self.name, computed.base.version));
        };
        if let Some((sent, value)) = encoded.as_ref().zip(value.as_ref()) {
            keep_delta(&engine.replica, Record::new(&self.name, value, *expires_at), (ballot, base.version), sent);
        }
        let (slot, value) = (self.slot, value.as_ref().map(NewValue::from));
        let write =
            UpdateWrite { slot, record: Record::new(&self.name, value, *expires_at), base: base.version, entry };
        engine.replica.may_ack(slot) && engine.replica.store.commit_reserved(&write, *base, ballot, now)
    }
}

/// Where the reply with this number is, and whether its update has changed the key.
fn reply_at(ends: &[(usize, bool)], number: usize) -> (Range<usize>, bool) {
    let (end, has_changed) = ends[number];
    (number.checked_sub(1).map_or(0, |before| ends[before].0)..end, has_changed)
}

fn conditional_writes(count: usize, entries: &[u8]) -> PeerMessage {
    let mut message = PeerMessage::with_capacity(entries.len() + ENTRY_BYTES);
    message.push_conditional_writes(count, entries);
    message
}
