//! Asks nodes for what only they know: their subscribers, clients and scripts.
//!
//! No replica can stand in for such a node, and a sum without it would look complete. So there is one rule: **a node is waited for
//! until it answers or is down**, also if it is slow or suspect. If the link to it is down, a third node is asked to pass the question
//! on. The node counts as down once that one does not reach it either, which takes one round trip beside the other questions.
//! If a node runs and still gives no answer, the command fails.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use ringkv_base::codec::{DecodeLimits, LARGE_BULK_BYTES, ReplyDecoder, RequestDecoder};
use ringkv_base::pubsub::{Message, MessageNumber};
use ringkv_base::ring::NodeNumber;
use ringkv_base::util::task::{boxed, join_all};
use ringkv_base::version::Version;
use ringkv_peer::{
    Exchange, Health, LedgerRequest, LinkState, PeerMessage, PeerReply, PeerRequest, RelayRequest, ServerRequest,
};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::codec::Decoder;

use super::relayed_questions::AwaitedAnswer;
use crate::coordinator::ConsistentHashingKvStore;

/// For so many `request_timeout`s a question is repeated: the direct way may take one to fail, and the way through a third node another.
const TIMEOUTS_MAX: u32 = 3;

/// About what is sent of a short message for subscribers.
const PUBLISH_BYTES: usize = 192;

/// A node runs, but has not answered. It may have carried the request out.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "TRYAGAIN {0} is not down, but has not answered, so the reply would be incomplete. Check the links to that node."
)]
pub struct NoAnswer(pub(super) String);

/// A question that was sent to a third node.
#[derive(Debug)]
pub(in crate::coordinator) struct Relayed {
    relay: NodeNumber,
    accepted: Exchange,
    answer: AwaitedAnswer,
}

/// How one attempt to ask a node has ended.
pub(super) enum Attempt {
    Answered(PeerReply),
    Down,
    Failed,
}

/// The other nodes, for a request that needs the answer of each.
#[derive(Clone, Copy)]
pub struct AllNodes<'a>(pub &'a ConsistentHashingKvStore);

impl AllNodes<'_> {
    /// The members other than this node.
    pub fn others(self) -> impl Iterator<Item = NodeNumber> {
        let replica = &self.0.replica;
        replica.topology.numbers().filter(|&node| node != replica.number)
    }

    /// Whether `node` is known to run, although the link to it may be down.
    #[must_use]
    pub fn runs(self, node: NodeNumber) -> bool {
        self.0.peers.link_state(node) == LinkState::Up || self.is_behind_broken_link(node)
    }

    pub(super) fn is_behind_broken_link(self, node: NodeNumber) -> bool {
        self.0.replica.broken_links.contains(self.0.replica.number, node)
    }

    /// The replies of all other nodes that are not down. It must do no harm if a node serves the request twice.
    ///
    /// # Errors
    /// A node that is not down has not answered in time.
    pub async fn ask(self, request: &PeerRequest<'_>) -> Result<Vec<(NodeNumber, PeerReply)>, NoAnswer> {
        self.ask_some(self.others().collect(), request).await
    }

    /// The replies of those of `nodes` that are not down. A node may serve the request twice.
    ///
    /// # Errors
    /// A node that is not down has not answered in time.
    pub async fn ask_some(
        self,
        nodes: Vec<NodeNumber>,
        request: &PeerRequest<'_>,
    ) -> Result<Vec<(NodeNumber, PeerReply)>, NoAnswer> {
        let replies = join_all(nodes.iter().map(|&node| boxed(self.ask_one(node, request))).collect()).await;
        nodes
            .into_iter()
            .zip(replies)
            .filter_map(|(node, reply)| Some(reply.transpose()?.map(|reply| (node, reply))))
            .collect()
    }

    /// `None` if the node is down.
    async fn ask_one(self, node: NodeNumber, request: &PeerRequest<'_>) -> Result<Option<PeerReply>, NoAnswer> {
        let deadline = Instant::now() + TIMEOUTS_MAX * self.0.replica.config.request_timeout();
        loop {
            let was_linked = self.0.peers.link_state(node) == LinkState::Up;
            match self.attempt(node, request).await {
                Attempt::Answered(reply) => return Ok(Some(reply)),
                Attempt::Down => return Ok(None),
                Attempt::Failed if Instant::now() >= deadline => return Err(NoAnswer(self.0.name(node).to_owned())),
                Attempt::Failed if was_linked && self.0.peers.link_state(node) == LinkState::Down => {}
                Attempt::Failed => sleep(self.0.silence().check_interval()).await,
            }
        }
    }

    async fn attempt(self, node: NodeNumber, request: &PeerRequest<'_>) -> Attempt {
        let peers = &self.0.peers;
        if peers.link_state(node) == LinkState::Up {
            let mut response = peers.exchange(node, PeerMessage::from(request.clone()).repeatable()).await;
            return response.replies.pop().map_or(Attempt::Failed, Attempt::Answered);
        }
        match self.relay_to(node) {
            Some(relay) => {
                let question = self.send_through(relay, node, encode(request), |ask| peers.exchange(relay, ask));
                self.answer_to(question).await
            }
            None if self.is_behind_broken_link(node) => Attempt::Failed,
            None => Attempt::Down,
        }
    }

    /// The best third node to ask `node`. While no link changes, it is the same one, so messages keep their order.
    pub(super) fn relay_to(self, node: NodeNumber) -> Option<NodeNumber> {
        let replica = &self.0.replica;
        let can_relay =
            |&relay: &NodeNumber| !replica.broken_links.contains(relay, node) && self.0.is_reached_by(relay);
        self.0.linked_nodes().filter(can_relay).min_by_key(|&relay| replica.slow_nodes.contains(relay))
    }

    /// Has `relay` send the `encoded` request to `node`. `send` hands the message to the link.
    pub(super) fn send_through(
        self,
        relay: NodeNumber,
        node: NodeNumber,
        encoded: Bytes,
        send: impl FnOnce(PeerMessage) -> Exchange,
    ) -> Relayed {
        let id = self.0.replica.next_id();
        let answer = self.0.relayed_questions.open(id);
        let ask = PeerRequest::Server(ServerRequest::Relayed(RelayRequest::Ask { id, node, request: b"" }));
        let mut message = PeerMessage::new();
        message.push_with_args(&ask, &[encoded]);
        Relayed { relay, accepted: send(message), answer }
    }

    pub(super) async fn answer_to(self, mut question: Relayed) -> Attempt {
        match (&mut question.accepted).await.replies[..] {
            [PeerReply::Ok] => {}
            [PeerReply::Missing] => return Attempt::Down,
            _ => return Attempt::Failed,
        }
        let deadline = Instant::now() + (TIMEOUTS_MAX - 1) * self.0.replica.config.request_timeout();
        while Instant::now() < deadline && self.0.peers.link_state(question.relay) == LinkState::Up {
            if let Ok(answer) = timeout(self.0.silence().check_interval(), &mut question.answer.reply).await {
                return answer.map_or(Attempt::Failed, Attempt::Answered);
            }
        }
        Attempt::Failed
    }

    /// RRELAY ASK and RRELAY ANSWER.
    #[must_use]
    pub fn serve(self, peer: NodeNumber, request: RelayRequest<'_>) -> PeerReply {
        match request {
            RelayRequest::Ask { id, node, request } => {
                let words = RequestDecoder::new(DecodeLimits::between_nodes()).decode(&mut BytesMut::from(request));
                let words = words.ok().flatten();
                match words.as_ref().map(|words| PeerRequest::parse(&words.first())) {
                    Some(Ok(request)) => self.pass_on(peer, id, node, request),
                    _ => PeerReply::Refused("ERR the request to pass on is malformed".to_owned()),
                }
            }
            RelayRequest::Answer { id, reply } => {
                let frame = ReplyDecoder::new(DecodeLimits::between_nodes()).decode(&mut BytesMut::from(reply));
                let reply = frame.ok().flatten().and_then(|frame| PeerReply::from_frame(frame).ok());
                self.0.relayed_questions.close(id, reply);
                PeerReply::Ok
            }
        }
    }

    /// Asks `node` for `peer`. The task that sends the answer ends with the exchange.
    fn pass_on(self, peer: NodeNumber, id: Version, node: NodeNumber, request: PeerRequest<'_>) -> PeerReply {
        let ConsistentHashingKvStore { replica, peers, .. } = self.0;
        let health = if self.others().any(|other| other == node) { peers.health(node) } else { Health::Down };
        let is_for_subscribers = matches!(
            request,
            PeerRequest::Publish(..) | PeerRequest::LastMessage(_) | PeerRequest::Ledger(LedgerRequest::Publish { .. })
        );
        let message = match request {
            _ if health == Health::Down => return PeerReply::Missing,
            _ if is_for_subscribers && !replica.is_linked(peer) => {
                drop(peers.exchange(node, encode_for_subscribers(&request)));
                return PeerReply::no_link_to_sender();
            }
            _ if is_for_subscribers => encode_for_subscribers(&request),
            // The peer has waited a whole timeout for it, and this node is about to.
            _ if health == Health::Suspect && !replica.broken_links.contains(peer, node) => return PeerReply::Missing,
            _ if !replica.is_linked(peer) => {
                peers.dial_now(peer);
                return PeerReply::no_link_to_sender();
            }
            PeerRequest::Subscriptions(_)
            | PeerRequest::Server(ServerRequest::Clients(_) | ServerRequest::Script(_)) => {
                PeerMessage::from(request).repeatable()
            }
            _ => return PeerReply::Refused("ERR this request is not passed on".to_owned()),
        };
        let (exchange, peers) = (peers.exchange(node, message), Arc::clone(peers));
        tokio::spawn(boxed(async move {
            let mut reply = Vec::new();
            if let Some(answer) = exchange.await.replies.pop() {
                answer.encode(&mut reply);
            }
            let answer = PeerMessage::from(ServerRequest::Relayed(RelayRequest::Answer { id, reply: &reply }));
            drop(peers.exchange(peer, answer.repeatable()));
        }));
        PeerReply::Ok
    }
}

/// A request as a third node passes it on.
pub(super) fn encode(request: &PeerRequest<'_>) -> Bytes {
    let mut encoded = Vec::new();
    request.encode(&mut encoded);
    encoded.into()
}

/// Encodes a request that brings a message for subscribers, or the last number of these. A large message is copied.
pub(in crate::coordinator) fn encode_for_subscribers(request: &PeerRequest<'_>) -> PeerMessage {
    let mut encoded = PeerMessage::with_capacity(PUBLISH_BYTES);
    match *request {
        PeerRequest::Publish(message, number) if message.payload.len() >= LARGE_BULK_BYTES => {
            return encode_large_message(message, number, &Bytes::copy_from_slice(message.payload));
        }
        _ => encoded.push(request),
    }
    encoded.keep_publish_order();
    // Without a number, the receiver would deliver a repetition.
    if matches!(request, PeerRequest::Publish(_, None)) { encoded } else { encoded.repeatable() }
}

/// Encodes a large message, whose `payload` the requests to several nodes share.
pub(super) fn encode_large_message(
    message: Message<'_>,
    number: Option<MessageNumber>,
    payload: &Bytes,
) -> PeerMessage {
    let mut encoded = PeerMessage::new();
    let request = PeerRequest::Publish(Message { payload: b"", ..message }, number);
    encoded.push_with_args(&request, std::slice::from_ref(payload));
    encoded.keep_publish_order();
    encoded
}
