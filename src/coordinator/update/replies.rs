//! Replies of a proposer to the nodes that have forwarded the updates.
//!
//! When an update is done, the link to the node that has forwarded it may be down: that node has just started and is
//! not connected yet, or the link broke. So a reply is kept until that node has confirmed it, and sent again over the
//! next link. Duplicates are ignored there. No reply is kept for longer than its client waits.

use std::collections::VecDeque;
use std::pin::Pin;
use std::slice;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use smallvec::SmallVec;
use tokio::time::Instant;

use crate::codec::LARGE_BULK_BYTES;
use crate::peer::{Exchange, LinkState, NodeCommunicator, PeerMessage, PeerRequest, UpdateRequest, UpdateResult};
use crate::replica::Replica;
use crate::ring::{NodeNumber, Slot};
use crate::version::Version;

/// How many replies are kept for one node, and bytes of them. Beyond that the oldest are dropped: if they have not
/// arrived, their clients are told INDETERMINATE.
const KEPT_MAX: usize = 1 << 16;
const KEPT_BYTES_MAX: usize = 64 << 20;

/// The reply to an update that a peer has forwarded.
pub(super) struct UpdateReply {
    /// The peer's id of the update.
    id: u64,
    result: UpdateResult,
    versions: KeyVersions,
    made_at: Instant,
}

/// Keys, and the versions with which an update has left them.
type KeyVersions = SmallVec<[(Bytes, Version); 1]>;

impl UpdateReply {
    /// The request that carries it, with `reply` in place of its bytes.
    fn request<'a>(&'a self, reply: &'a [u8]) -> PeerRequest<'a> {
        let versions = self.versions.iter().map(|(key, version)| (&**key, *version)).collect();
        PeerRequest::Update(UpdateRequest::ForwardResult {
            id: self.id,
            result: self.result.with_bytes(reply),
            versions,
        })
    }
}

/// The replies of a round, by the nodes that have forwarded the updates.
#[derive(Default)]
pub(super) struct PeerReplies(pub(super) Vec<(NodeNumber, Vec<UpdateReply>)>);

impl PeerReplies {
    /// Adds the result of the update that `node` has forwarded under this id, and has left its keys with these versions.
    pub(super) fn push<'k>(
        &mut self,
        replica: &Replica,
        (node, id): (NodeNumber, u64),
        result: UpdateResult,
        versions: impl Iterator<Item = (Slot, &'k Bytes, Version)>,
    ) {
        let kept = versions.filter(|&(slot, ..)| replica.topology.replicas(slot).contains(node));
        let versions = kept.map(|(_, key, version)| (key.clone(), version)).collect();
        match self.0.iter_mut().find(|(to, _)| *to == node) {
            Some((_, replies)) => replies.push(UpdateReply { id, result, versions, made_at: replies[0].made_at }),
            None => self.0.push((node, vec![UpdateReply { id, result, versions, made_at: Instant::now() }])),
        }
    }
}

/// The replies that peers have not confirmed.
#[derive(Default)]
pub(super) struct UnconfirmedReplies(Mutex<Vec<(NodeNumber, NodeReplies)>>);

/// The replies that one peer has not confirmed, oldest first.
#[derive(Default)]
struct NodeReplies {
    sent: VecDeque<Sent>,
    /// To be sent once the link is up.
    waiting: VecDeque<UpdateReply>,
    count: usize,
    bytes: usize,
}

/// Replies that were sent together.
struct Sent {
    exchange: Exchange,
    pub(super) replies: Vec<UpdateReply>,
}

impl UnconfirmedReplies {
    /// Sends replies to the node that has forwarded the updates, as soon as there is a link.
    pub(super) fn send(&self, peers: &dyn NodeCommunicator, to: NodeNumber, replies: Vec<UpdateReply>) {
        let mut nodes = self.0.lock();
        let position = nodes.iter().position(|(node, _)| *node == to).unwrap_or_else(|| {
            nodes.push((to, NodeReplies::default()));
            nodes.len() - 1
        });
        let unconfirmed = &mut nodes[position].1;
        unconfirmed.poll_confirmations();
        unconfirmed.add(replies);
        // A reply that is dropped after it was sent is lost only if the link breaks.
        unconfirmed.send(peers, to);
        unconfirmed.enforce_limits();
    }

    /// Sends the replies that have waited for a link or were lost with one, and drops those that are older than
    /// `age_max`.
    pub(super) fn resend(&self, peers: &dyn NodeCommunicator, age_max: Duration) {
        for (node, unconfirmed) in &mut *self.0.lock() {
            unconfirmed.poll_confirmations();
            unconfirmed.forget(|_, oldest| oldest.elapsed() > age_max);
            unconfirmed.send(peers, *node);
        }
    }
}

impl NodeReplies {
    fn add(&mut self, replies: Vec<UpdateReply>) {
        self.count += replies.len();
        self.bytes += bytes_of(&replies);
        self.waiting.extend(replies);
    }

    /// Drops the oldest replies if there are too many. The last one is always kept.
    fn enforce_limits(&mut self) {
        self.forget(|kept, _| kept.count > KEPT_MAX || kept.bytes > KEPT_BYTES_MAX && kept.count > 1);
    }

    /// Drops the oldest replies for as long as `is_too_much` holds.
    fn forget(&mut self, is_too_much: impl Fn(&Self, Instant) -> bool) {
        while let Some(oldest) = self.oldest()
            && is_too_much(self, oldest)
        {
            let dropped = match self.sent.pop_front() {
                Some(Sent { replies, .. }) => replies,
                None => self.waiting.pop_front().into_iter().collect(),
            };
            self.subtract(&dropped);
        }
    }

    fn oldest(&self) -> Option<Instant> {
        let sent = self.sent.front().and_then(|sent| sent.replies.first());
        sent.or(self.waiting.front()).map(|reply| reply.made_at)
    }

    fn subtract(&mut self, replies: &[UpdateReply]) {
        self.count -= replies.len();
        self.bytes -= bytes_of(replies);
    }

    /// Drops the replies that were confirmed. Those that were lost wait for the next link.
    fn poll_confirmations(&mut self) {
        let mut context = Context::from_waker(Waker::noop());
        while let Some(Sent { exchange, .. }) = self.sent.front_mut()
            && let Poll::Ready(response) = Pin::new(exchange).poll(&mut context)
            && let Some(Sent { mut replies, .. }) = self.sent.pop_front()
        {
            let lost = replies.split_off(response.replies.len().min(replies.len()));
            self.subtract(&replies);
            lost.into_iter().rev().for_each(|reply| self.waiting.push_front(reply));
        }
    }

    fn send(&mut self, peers: &dyn NodeCommunicator, to: NodeNumber) {
        if self.waiting.is_empty() {
            return;
        }
        if peers.link_state(to) == LinkState::Down {
            // The node has forwarded an update, so it is running.
            return peers.dial_now(to);
        }
        let (large, small): (Vec<UpdateReply>, Vec<UpdateReply>) =
            self.waiting.drain(..).partition(|reply| reply.result.bytes().len() >= LARGE_BULK_BYTES);
        let mut message = PeerMessage::new();
        for reply in &small {
            message.push(&reply.request(reply.result.bytes()));
        }
        if !small.is_empty() {
            self.sent.push_back(Sent { exchange: peers.exchange(to, message), replies: small });
        }
        // Each of these has its own message, so that no other reply waits for it.
        for reply in large {
            let mut message = PeerMessage::new();
            message.push_with_args(&reply.request(b""), slice::from_ref(reply.result.bytes()));
            message.allow_reordering();
            self.sent.push_back(Sent { exchange: peers.exchange(to, message), replies: vec![reply] });
        }
    }
}

fn bytes_of(replies: &[UpdateReply]) -> usize {
    let keys = replies.iter().flat_map(|reply| &reply.versions);
    replies.iter().map(|reply| reply.result.bytes().len()).chain(keys.map(|(key, _)| key.len())).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(id: u64, bytes: usize) -> UpdateReply {
        UpdateReply {
            id,
            result: UpdateResult::unchanged(vec![b'r'; bytes]),
            versions: KeyVersions::new(),
            made_at: Instant::now(),
        }
    }

    fn waiting(unconfirmed: &NodeReplies) -> Vec<u64> {
        unconfirmed.waiting.iter().map(|reply| reply.id).collect()
    }

    #[test]
    fn waiting_replies_are_bounded_and_the_last_one_is_always_kept() {
        let mut unconfirmed = NodeReplies::default();
        unconfirmed.add((0..10).map(|id| reply(id, 1)).collect());
        unconfirmed.add(vec![reply(10, KEPT_BYTES_MAX - 5)]);
        unconfirmed.enforce_limits();
        assert_eq!(waiting(&unconfirmed), [5, 6, 7, 8, 9, 10]);
        unconfirmed.add(vec![reply(11, KEPT_BYTES_MAX + 1)]);
        unconfirmed.enforce_limits();
        assert_eq!(waiting(&unconfirmed), [11]);
        unconfirmed.add((0..KEPT_MAX as u64 + 2).map(|id| reply(id, 0)).collect());
        unconfirmed.enforce_limits();
        assert_eq!((unconfirmed.count, waiting(&unconfirmed)[0], unconfirmed.bytes), (KEPT_MAX, 2, 0));
        unconfirmed.forget(|_, _| true);
        assert_eq!((unconfirmed.count, unconfirmed.bytes), (0, 0));
    }
}
