//! Sees to it that a subscriber gets all its messages, or is closed.
//!
//! A node numbers the messages that it has for each other node, also those that it cannot send. A link sends them again
//! after a reset or a short cut, and the receiver drops what it has got before (`base/pubsub/numbers.rs`). At a gap it
//! closes its subscribers. A lost message may be the last one for a long time, so the sender also tells its last
//! number. In case the sender dies first, third nodes get the numbers of messages that may be lost (`deposits.rs`).
//!
//! A node that is cut off hears of no gap. So it closes its subscribers by itself.

use bytes::Bytes;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::pubsub::{FeedClosed, Lane, MessageNumber};
use ringkv_base::ring::NodeNumber;
use ringkv_base::util::task::BoxedFuture;
use ringkv_base::util::vec_map::VecMap;
use ringkv_base::version::Incarnation;
use ringkv_peer::{Exchange, LinkState, PeerMessage, PeerReply, PeerRequest, Release};
use tokio::time::timeout;

use super::deposits::Depositary;
use crate::coordinator::ConsistentHashingKvStore;
use crate::coordinator::cluster::all_nodes::{AllNodes, Relayed, encode, encode_for_subscribers};

/// How often in each `request_timeout` a node tells its last numbers, and counts the nodes that it reaches.
const CHECKS_PER_TIMEOUT: u32 = 8;

/// A process of a peer, and a position in a lane.
type Progress = (Incarnation, u64);

/// How far a peer is known to have checked one lane.
#[derive(Default)]
struct Confirmation {
    checked: Progress,
    /// The last number that the peer was told, until the next check.
    asked: Option<(Progress, Exchange)>,
}

/// Whether a node is in touch with the others.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Contact {
    Kept,
    /// It is cut off, but for so short a time that its messages are still held for it.
    Interrupted,
    Lost,
}

/// Numbers and sends this node's messages for the subscribers of other nodes.
#[derive(Clone, Copy)]
pub struct Numbering<'a>(pub &'a ConsistentHashingKvStore);

impl<'a> Numbering<'a> {
    /// Calls `send` with the next number for `node`. That has to hand the message to the link before it returns, or
    /// leave it as a gap.
    #[inline]
    pub(in crate::coordinator) fn with_next<T>(
        self,
        node: NodeNumber,
        lane: Lane,
        send: impl FnOnce(Option<MessageNumber>) -> T,
    ) -> T {
        if !self.0.replica.all_have(Release::V0_7) {
            return send(None);
        }
        let mut position = self.0.sent_numbers.lock(node, lane);
        *position += 1;
        send(Some(self.number(lane, *position)))
    }

    /// Hands a message to the link to `node`, after the wait of its lane.
    #[inline]
    pub(in crate::coordinator) fn send(self, node: NodeNumber, lane: Lane, message: PeerMessage) -> Exchange {
        match lane {
            Lane::AfterDisk => self.0.node.persistence.send_after_disk(&*self.0.peers, node, message),
            Lane::AtOnce => self.0.peers.exchange(node, message),
        }
    }

    /// Sends a request to a node whose link is down. Returns the wait for the answer, if one can come.
    ///
    /// A link that still holds messages gets it even if a third node passes it on. Once that link is up again, its
    /// first messages would otherwise overtake the last ones on the longer way.
    #[cold]
    pub(in crate::coordinator) fn send_without_link(
        self,
        node: NodeNumber,
        lane: Lane,
        request: &PeerRequest<'_>,
    ) -> Option<Relayed> {
        if self.0.peers.holds_messages(node) && self.0.replica.all_have(Release::V0_7) {
            drop(self.send(node, lane, encode_for_subscribers(request)));
        }
        self.relay(node, lane, request)
    }

    /// If the link to `node` is broken, has a third node pass on what that link holds, and then `request`.
    fn relay(self, node: NodeNumber, lane: Lane, request: &PeerRequest<'_>) -> Option<Relayed> {
        let nodes = AllNodes(self.0);
        if !nodes.is_behind_broken_link(node) {
            return None;
        }
        let answering = nodes.relay_to(node);
        let reaches_node = |&relay: &NodeNumber| !self.0.replica.broken_links.contains(relay, node);
        let relay = answering.or_else(|| self.0.linked_nodes().find(reaches_node))?;
        let pass_on = |encoded, lane| {
            nodes.send_through(relay, node, encoded, |mut ask| {
                ask.keep_publish_order();
                self.send(relay, lane, ask)
            })
        };
        let _relaying = self.0.sent_numbers.relaying.lock();
        for held in self.0.peers.copy_held_messages(node) {
            // It has waited for the disk already.
            drop(pass_on(Bytes::copy_from_slice(held.bytes()), Lane::AtOnce));
        }
        let question = pass_on(encode(request), lane);
        answering.map(|_| question)
    }

    /// Tells the peers the last numbers, and closes this node's subscribers when it is cut off, until it is dropped.
    #[must_use]
    pub fn run(self) -> BoxedFuture<'a> {
        Box::pin(async move {
            let replica = &self.0.replica;
            let mut confirmations = VecMap::<(NodeNumber, Lane), Confirmation>::new();
            let mut depositary = Depositary::default();
            // A node that starts has no links yet, and its peers tell it what it has missed.
            let mut contact = Contact::Lost;
            loop {
                // A link that has come up may bring a gap, which should not hit the clients that subscribe afterwards.
                let interval = replica.config.request_timeout() / CHECKS_PER_TIMEOUT;
                _ = timeout(interval, replica.cluster_changed.notified()).await;
                contact = self.close_clients_if_cut_off(contact);
                if !replica.all_have(Release::V0_7) || is_on(Mutation::LastNumberIsNotSent) {
                    continue;
                }
                for node in AllNodes(self.0).others() {
                    self.dial_if_awaited(node);
                    for lane in Lane::ALL {
                        self.tell_last_number(node, lane, confirmations.get_or_insert_default((node, lane)));
                    }
                }
                depositary.pass_on_deposits(self);
            }
        })
    }

    /// Closes the clients that can no longer rely on this node, if its contact is worse than `before`. Returns the
    /// present one.
    fn close_clients_if_cut_off(self, before: Contact) -> Contact {
        let contact = if !self.is_cut_off() || is_on(Mutation::CutOffNodeKeepsSubscribers) {
            Contact::Kept
        } else if AllNodes(self.0).others().any(|node| self.is_in_short_cut(node)) {
            Contact::Interrupted
        } else {
            Contact::Lost
        };
        if contact != Contact::Kept && before == Contact::Kept {
            self.0.replica.store.observers().tracking.close_all(FeedClosed::CutOff);
        }
        if contact == Contact::Lost && before != Contact::Lost {
            self.0.node.subscriptions.close_all(FeedClosed::CutOff);
        }
        contact
    }

    fn is_in_short_cut(self, node: NodeNumber) -> bool {
        self.0.peers.link_state(node) == LinkState::Down && self.0.peers.holds_messages(node)
    }

    /// Dials `node` ahead of the link's own schedule, if subscribers would be closed unless it is back soon.
    fn dial_if_awaited(self, node: NodeNumber) {
        let has_had_messages = || Lane::ALL.iter().any(|&lane| *self.0.sent_numbers.lock(node, lane) > 0);
        if self.is_in_short_cut(node) && (!self.0.node.subscriptions.is_empty() || has_had_messages()) {
            self.0.peers.dial_now(node);
        }
    }

    /// Whether more than half of the members are out of this node's reach, or none of the others can dial it.
    fn is_cut_off(self) -> bool {
        let nodes = AllNodes(self.0);
        let unreached = nodes.others().filter(|&node| !nodes.runs(node)).count();
        let running = || nodes.others().filter(|&node| nodes.runs(node));
        let cannot_be_dialled = running().next().is_some() && !running().any(|node| self.0.is_reached_by(node));
        2 * unreached > self.0.replica.topology.members().len() || cannot_be_dialled
    }

    /// Sends the number of the last message behind it, unless the present process of `node` has checked that number.
    fn tell_last_number(self, node: NodeNumber, lane: Lane, confirmation: &mut Confirmation) {
        if let Some((progress, exchange)) = confirmation.asked.take()
            && is_confirmed(exchange)
        {
            confirmation.checked = progress;
        }
        let position = self.0.sent_numbers.lock(node, lane);
        let progress = (self.0.peers.incarnation(node), *position);
        if *position == 0 || progress == confirmation.checked {
            return;
        }
        confirmation.asked = self.tell_number(node, self.number(lane, *position)).map(|exchange| (progress, exchange));
    }

    /// Has `node` check that it has all messages up to this `number`. Returns the exchange, if there is a link.
    pub(super) fn tell_number(self, node: NodeNumber, number: MessageNumber) -> Option<Exchange> {
        let request = PeerRequest::LastMessage(number);
        if self.0.peers.link_state(node) == LinkState::Up {
            return Some(self.send(node, number.lane, encode_for_subscribers(&request)));
        }
        drop(self.relay(node, number.lane, &request));
        None
    }

    pub(super) fn number(self, lane: Lane, position: u64) -> MessageNumber {
        let replica = &self.0.replica;
        MessageNumber { sender: replica.number, incarnation: replica.incarnation(), lane, position }
    }
}

/// Stops waiting for the reply to a number, and returns whether that has come.
pub(super) fn is_confirmed(exchange: Exchange) -> bool {
    exchange.detach().is_some_and(|response| response.replies == [PeerReply::Ok])
}
