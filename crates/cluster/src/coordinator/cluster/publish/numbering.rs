//! Sees to it that a subscriber gets all its messages, or is closed.
//!
//! A node numbers the messages that it has for each other node, also those that it cannot send. A link sends them again
//! after a reset, and the receiver drops what it has got before (`base/pubsub/numbers.rs`). At a gap it closes its
//! subscribers. A lost message may be the last one for a long time, so the sender also tells its last number.
//!
//! A node that is cut off hears of no gap. So it closes its subscribers by itself.

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::pubsub::{FeedClosed, Lane, MessageNumber};
use ringkv_base::ring::NodeNumber;
use ringkv_base::util::task::BoxedFuture;
use ringkv_base::util::vec_map::VecMap;
use ringkv_base::version::Incarnation;
use ringkv_peer::{Exchange, LinkState, PeerMessage, PeerReply, PeerRequest, Release};
use tokio::time::timeout;

use crate::coordinator::ConsistentHashingKvStore;
use crate::coordinator::cluster::all_nodes::{AllNodes, Relayed, encode_for_subscribers};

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

    /// Has a third node pass a request on to `node`, if the link to that is broken. Returns the wait for the answer,
    /// if the third node can send one back.
    #[cold]
    pub(super) fn relay(self, node: NodeNumber, lane: Lane, request: &PeerRequest<'_>) -> Option<Relayed> {
        let nodes = AllNodes(self.0);
        if !nodes.is_behind_broken_link(node) {
            return None;
        }
        let through = |relay| nodes.send_through(relay, node, request, |ask| self.send(relay, lane, ask));
        if let Some(relay) = nodes.relay_to(node) {
            return Some(through(relay));
        }
        let replica = &self.0.replica;
        let mut linked = self.0.peers.linked(replica.topology.numbers(), replica.number);
        drop(through(linked.find(|&relay| !replica.broken_links.contains(relay, node))?));
        None
    }

    /// Tells the peers the last numbers, and closes this node's subscribers when it is cut off, until it is dropped.
    #[must_use]
    pub fn run(self) -> BoxedFuture<'a> {
        Box::pin(async move {
            let replica = &self.0.replica;
            let mut confirmations = VecMap::<(NodeNumber, Lane), Confirmation>::new();
            // A node that starts has no links yet, and its peers tell it what it has missed.
            let mut was_cut_off = true;
            loop {
                // A link that has come up may bring a gap, which should not hit the clients that subscribe afterwards.
                let interval = replica.config.request_timeout() / CHECKS_PER_TIMEOUT;
                _ = timeout(interval, replica.cluster_changed.notified()).await;
                let is_cut_off = self.is_cut_off();
                if is_cut_off && !was_cut_off && !is_on(Mutation::CutOffNodeKeepsSubscribers) {
                    self.0.node.subscriptions.close_all(FeedClosed::CutOff);
                    replica.store.observers().tracking.close_all(FeedClosed::CutOff);
                }
                was_cut_off = is_cut_off;
                if !replica.all_have(Release::V0_7) || is_on(Mutation::LastNumberIsNotSent) {
                    continue;
                }
                for node in AllNodes(self.0).others() {
                    for lane in Lane::ALL {
                        self.tell_last_number(node, lane, confirmations.get_or_insert_default((node, lane)));
                    }
                }
            }
        })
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
            && exchange.detach().is_some_and(|response| response.replies == [PeerReply::Ok])
        {
            confirmation.checked = progress;
        }
        let position = self.0.sent_numbers.lock(node, lane);
        let progress = (self.0.peers.incarnation(node), *position);
        if *position == 0 || progress == confirmation.checked {
            return;
        }
        let request = PeerRequest::LastMessage(self.number(lane, *position));
        if self.0.peers.link_state(node) == LinkState::Up {
            confirmation.asked = Some((progress, self.send(node, lane, encode_for_subscribers(&request))));
        } else {
            drop(self.relay(node, lane, &request));
        }
    }

    fn number(self, lane: Lane, position: u64) -> MessageNumber {
        let replica = &self.0.replica;
        MessageNumber { sender: replica.number, incarnation: replica.incarnation(), lane, position }
    }
}
