//! The messages of a round: each other replica gets one for all its groups, and its replies become votes.
//!
//! A group that changes nothing goes to one peer, and to the other one only if that refuses or is slow.

use std::sync::Arc;

use ringkv_base::record::Record;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::util::phases;
use ringkv_base::version::Incarnation;
use ringkv_peer::{Departure, NodeCommunicator, PeerMessage, PeerReply, PeerRequest, PeerResponse, TransactionRequest};
use smallvec::SmallVec;
use tokio::time::Instant;

use super::group::{Computed, Group};
use super::missed_keys::MissedKeys;
use super::open_rounds::OpenRound;
use super::round::Step;
use super::votes::Vote;

use crate::coordinator::batch::replica_plan::ReplicaPlan;
use crate::coordinator::update::two_rounds::key_write::add_hint;
use crate::replica::{MissedWrites, Replica, Silence};

/// About what is sent of a short key and value.
pub(super) const KEY_BYTES: usize = 192;

/// A group's position in its round, and that of one of its votes.
type VotePlace = (usize, usize);

/// The other replicas of a round's keys.
#[derive(Default)]
pub(super) struct Peers {
    all: SmallVec<[Peer; 2]>,
    /// The messages by their numbers, each until its response is noted.
    in_flight: SmallVec<[Option<InFlight>; 2]>,
    /// The responses to messages that could not be queued, until they are noted.
    unsent: Vec<(usize, PeerResponse)>,
    /// The peer that checks bases: the same one for all groups, as far as it is their replica.
    checker: Option<NodeNumber>,
    /// The group that was added last, as it is sent.
    encoded: Vec<u8>,
}

struct Peer {
    node: NodeNumber,
    /// The process that has got the writes, and alone can confirm their reverts.
    incarnation: Option<Incarnation>,
    is_in_sync: bool,
    votes: Vec<VotePlace>,
    /// The encoded groups, until they are sent.
    entries: Vec<u8>,
    /// The votes that are [`Vote::Unasked`].
    unasked: Vec<VotePlace>,
}

struct InFlight {
    /// A position in [`Peers::all`].
    peer: usize,
    request: Request,
}

/// What a message asks for.
enum Request {
    /// The votes in [`Peer::votes`].
    First,
    Checks(Vec<VotePlace>),
    Reverts(Vec<VotePlace>),
}

impl Request {
    fn places<'a>(&'a self, peer: &'a Peer) -> &'a [VotePlace] {
        match self {
            Self::First => &peer.votes,
            Self::Checks(places) | Self::Reverts(places) => places,
        }
    }
}

impl Peers {
    pub(super) fn awaits_any(&self) -> bool {
        self.in_flight.iter().any(Option::is_some)
    }

    pub(super) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    pub(super) fn has_unasked(&self) -> bool {
        self.all.iter().any(|peer| !peer.unasked.is_empty())
    }

    /// Adds the group at `place` to the first messages.
    #[inline]
    pub(super) fn add(
        &mut self,
        replica: &Replica,
        place: usize,
        group: &mut Group,
        computed: &Computed,
        plan: &mut ReplicaPlan<'_>,
    ) {
        let slot = group.keys(computed)[0].slot;
        let is_other = |node: &NodeNumber| *node != replica.number;
        // Where all slots have the same replicas, looking them up would only miss the cache.
        let others = plan
            .replicas(if replica.topology.is_fully_replicated() { Slot::FIRST } else { slot })
            .iter()
            .copied()
            .filter(is_other);
        if group.ballot.is_none() && !others.clone().any(|node| Some(node) == self.checker) {
            let eligible =
                plan.replicas(slot).iter().copied().filter(|node| is_other(node) && plan.peer(*node).is_eligible);
            self.checker = replica.slow_nodes.best_of(eligible);
        }
        self.encoded.clear();
        self.encoded.reserve((group.keys.len() + 1) * KEY_BYTES);
        group.encode(computed, true, &mut self.encoded);
        for (vote, node) in others.enumerate() {
            let position = self.all.iter().position(|peer| peer.node == node).unwrap_or_else(|| {
                let planned = plan.peer(node);
                self.all.push(Peer {
                    node,
                    incarnation: planned.incarnation,
                    is_in_sync: planned.is_eligible,
                    votes: Vec::with_capacity(computed.outputs.len()),
                    entries: Vec::with_capacity(computed.keys.len() * KEY_BYTES),
                    unasked: Vec::new(),
                });
                self.all.len() - 1
            });
            let peer = &mut self.all[position];
            if group.ballot.is_none() && Some(node) != self.checker && peer.incarnation.is_some() {
                peer.unasked.push((place, vote));
                group.votes[vote] = Vote::Unasked;
                continue;
            }
            peer.votes.push((place, vote));
            if peer.incarnation.is_some() {
                peer.entries.extend_from_slice(&self.encoded);
                group.votes[vote] = Vote::Awaited;
            }
        }
    }

    /// Queues the first messages. They leave with `send_now`.
    pub(super) fn send(&mut self, step: Step<'_>) {
        for position in 0..self.all.len() {
            let peer = &mut self.all[position];
            if !peer.entries.is_empty() {
                let message = conditional_writes(peer.votes.len(), &std::mem::take(&mut peer.entries));
                self.ask(step, position, Request::First, message.departing(Departure::OnCall));
            }
        }
    }

    /// Gives up the first messages in place of [`Self::send`], so that no peer has any of the groups.
    #[cold]
    pub(super) fn drop_unsent(&mut self, groups: &mut [Group]) {
        for &(place, vote) in self.all.iter().flat_map(|peer| &peer.votes) {
            groups[place].votes[vote] = Vote::Absent;
        }
    }

    #[inline]
    fn ask(&mut self, step: Step<'_>, peer: usize, request: Request, message: PeerMessage) {
        let number = self.in_flight.len();
        self.in_flight.push(Some(InFlight { peer, request }));
        let handler = Arc::<OpenRound>::clone(step.open);
        if let Err(response) = step.engine.coordinator.peers.send(self.all[peer].node, message, handler, number) {
            self.unsent.push((number, response));
        }
    }

    #[inline]
    pub(super) fn note_unsent(&mut self, replica: &Replica, groups: &mut [Group]) {
        while let Some((number, response)) = self.unsent.pop() {
            self.note_votes(replica, number, &response, groups);
        }
    }

    /// Notes the votes in the response to the message with this number, and returns whose they are.
    pub(super) fn note_votes(
        &mut self,
        replica: &Replica,
        number: usize,
        PeerResponse { incarnation, replies, fault, .. }: &PeerResponse,
        groups: &mut [Group],
    ) -> NodeNumber {
        let InFlight { peer, request } = self.in_flight[number].take().expect("a message gets one response");
        let peer = &self.all[peer];
        let is_revert = matches!(request, Request::Reverts(_));
        for (index, &(place, vote)) in request.places(peer).iter().enumerate() {
            let reply = match replies.first() {
                _ if is_revert => replies.get(index),
                Some(PeerReply::WriteReplies(each)) => each.get(index),
                common => common,
            };
            if let Some(PeerReply::Promised(clock)) = reply {
                // A clock that is too far ahead is reported by the two rounds that follow.
                let _ = replica.clock.observe(clock.hlc(), replica.wall.now());
                groups[place].is_refused |= peer.is_in_sync;
            }
            groups[place].votes[vote] = match is_revert {
                false => Vote::of(reply, fault.as_ref()),
                true if reply == Some(&PeerReply::Ok) && peer.incarnation == Some(*incarnation) => Vote::Absent,
                true => Vote::Kept,
            };
        }
        peer.node
    }

    /// Lets the votes of silent peers count as lost.
    pub(super) fn give_up_silent(&self, silence: Silence<'_>, groups: &mut [Group]) {
        let awaited = self.in_flight.iter().flatten().map(|message| (&self.all[message.peer], &message.request));
        let are_all_silent = awaited.clone().all(|(peer, _)| silence.may_give_up(peer.node));
        for (peer, request) in awaited.filter(|(peer, _)| silence.may_give_up(peer.node)) {
            request.places(peer).iter().for_each(|&(place, vote)| groups[place].votes[vote] = Vote::Kept);
            if are_all_silent {
                phases::waited_for(peer.node.0);
            }
        }
    }

    /// Has the bases of all undecided groups checked by the peers that were not asked yet.
    #[cold]
    pub(super) fn ask_others(&mut self, step: Step<'_>, groups: &mut [Group], computed: &Computed) {
        for position in 0..self.all.len() {
            let mut entries = Vec::new();
            let mut checks = std::mem::take(&mut self.all[position].unasked);
            checks.retain(|&(place, _)| !groups[place].is_decided);
            for &(place, vote) in &checks {
                groups[place].votes[vote] = Vote::Awaited;
                groups[place].encode(computed, false, &mut entries);
            }
            if !checks.is_empty() {
                let message = conditional_writes(checks.len(), &entries);
                self.ask(step, position, Request::Checks(checks), message);
            }
        }
    }

    /// Reverts the writes of the groups at these ascending places wherever they may be.
    #[cold]
    pub(super) fn revert(&mut self, step: Step<'_>, places: &[usize], groups: &mut [Group], computed: &Computed) {
        for position in 0..self.all.len() {
            let peer = &self.all[position];
            let mut message = PeerMessage::new();
            let mut reverts = Vec::new();
            for &(place, vote) in peer.votes.iter().filter(|(place, _)| places.binary_search(place).is_ok()) {
                let group = &mut groups[place];
                let (Vote::Unknown, Some(ballot)) = (group.votes[vote], group.ballot) else { continue };
                group.votes[vote] = Vote::Reverting;
                let keys =
                    group.keys(computed).iter().filter(|key| key.content.is_some()).map(|key| &key.name[..]).collect();
                message.push(&PeerRequest::Transaction(TransactionRequest::Revert { ballot, keys }));
                reverts.push((place, vote));
            }
            if !reverts.is_empty() {
                self.ask(step, position, Request::Reverts(reverts), message);
            }
        }
    }

    /// Ends the intents of the groups at these ascending places. The next update of assigned keys follows on the same links,
    /// so it can take that message with it.
    pub(super) fn resolve(&self, links: &dyn NodeCommunicator, places: &[usize], groups: &[Group]) {
        let may_wait = places.iter().all(|&place| groups[place].is_assigned && groups[place].is_committed);
        let departure = if may_wait { Departure::WithNext } else { Departure::Soon };
        for peer in &self.all {
            let mut message = PeerMessage::with_capacity(places.len() * KEY_BYTES / 2).departing(departure);
            let sent = peer.votes.iter().filter(|(place, _)| places.binary_search(place).is_ok());
            for ballot in sent.filter_map(|&(place, _)| groups[place].intent()) {
                message.push(&PeerRequest::Transaction(TransactionRequest::Resolve { ballot, has_settled: false }));
            }
            if !message.is_empty() {
                // If it does not arrive, the replica has the transactions settled.
                drop(links.exchange(peer.node, message));
            }
        }
    }

    /// Once all groups are decided: notes the writes that the peers lack which have nothing more to say.
    pub(super) fn note_missed_writes(
        &mut self,
        replica: &Replica,
        groups: &[Group],
        computed: &Computed,
        missed_keys: &MissedKeys,
    ) {
        for (position, peer) in self.all.iter_mut().enumerate() {
            if self.in_flight.iter().flatten().any(|message| message.peer == position) {
                continue;
            }
            let mut missed = None::<MissedWrites>;
            for (place, vote) in std::mem::take(&mut peer.votes) {
                let group = &groups[place];
                let Some(ballot) = group.ballot.filter(|_| group.is_committed && group.votes[vote] != Vote::Accepted)
                else {
                    continue;
                };
                for key in group.keys(computed) {
                    let Some((value, expires_at)) = &key.content else { continue };
                    add_hint(
                        Record::new(&key.name, value.as_ref(), *expires_at),
                        ballot,
                        missed.get_or_insert_default(),
                    );
                    if group.is_refused {
                        missed_keys.insert(&key.name, Instant::now() + replica.config.request_timeout());
                    }
                }
            }
            if let Some(missed) = missed {
                replica.store_hints(peer.node, &missed, |_| true);
            }
        }
    }
}

fn conditional_writes(count: usize, entries: &[u8]) -> PeerMessage {
    let mut message = PeerMessage::with_capacity(entries.len() + KEY_BYTES);
    message.push_conditional_writes(count, entries);
    message
}
