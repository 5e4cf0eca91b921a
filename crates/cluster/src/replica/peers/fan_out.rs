//! The one way to ask several nodes: sends each its message at once, and takes the responses as they come.
//!
//! The caller says with a [`Patience`] whether a silent node may be left out, and stops taking responses when it has enough.
//! Batches and rounds have their own code, because they count the replies for each key.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use ringkv_base::ring::NodeNumber;
use ringkv_base::util::vec_map::VecMap;
use ringkv_base::version::Incarnation;
use ringkv_peer::{Exchange, LinkFault, NodeCommunicator, PeerMessage, PeerReply, PeerResponse};
use tokio::time::timeout;

use super::silence::Silence;

/// How long a node that does not respond is waited for.
#[derive(Clone, Copy)]
pub enum Patience<'a> {
    /// Until it is suspect, if every key has a quorum without it.
    UntilSuspect(Silence<'a>),
    /// Until the exchange times out. That is for a request whose promise depends on each node that is up.
    UntilDown,
}

/// Messages to several nodes whose responses were not taken yet. Dropping it does not cancel them.
#[derive(Default)]
pub struct FanOut(Vec<(NodeNumber, Exchange)>);

impl FanOut {
    /// Sends the same message to each of these peers.
    pub fn to_all(
        peers: &dyn NodeCommunicator,
        nodes: impl IntoIterator<Item = NodeNumber>,
        message: &PeerMessage,
    ) -> Self {
        Self(nodes.into_iter().map(|node| (node, peers.exchange(node, message.clone()))).collect())
    }

    /// Sends one more peer its message.
    pub fn send(&mut self, peers: &dyn NodeCommunicator, node: NodeNumber, message: PeerMessage) {
        self.0.push((node, peers.exchange(node, message)));
    }

    /// Adds an exchange that has begun.
    pub(crate) fn add(&mut self, node: NodeNumber, exchange: Exchange) {
        self.0.push((node, exchange));
    }

    /// Whether no response is left to take.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The next response, of which each node has one. That of a node which is given up has timed out. No response is lost if
    /// the future is dropped.
    pub async fn next(&mut self, patience: Patience<'_>) -> Option<(NodeNumber, PeerResponse)> {
        while !self.is_empty() {
            let Patience::UntilSuspect(silence) = patience else { return Some(self.receive().await) };
            if let Ok(response) = timeout(silence.check_interval(), self.receive()).await {
                return Some(response);
            }
            for (_, exchange) in self.0.iter_mut().filter(|(node, _)| silence.gives_up(*node)) {
                let timed_out = PeerResponse::new(Incarnation::default(), Vec::new(), Some(LinkFault::TimedOut));
                *exchange = Exchange::done(timed_out);
            }
        }
        None
    }

    /// The last reply of each node, or `None` for a node that has given none.
    pub async fn replies(mut self, patience: Patience<'_>) -> VecMap<NodeNumber, Option<PeerReply>> {
        let mut replies = VecMap::new();
        while let Some((node, mut response)) = self.next(patience).await {
            replies.insert(node, response.replies.pop());
        }
        replies
    }

    /// Waits until an exchange has ended.
    fn receive(&mut self) -> impl Future<Output = (NodeNumber, PeerResponse)> {
        poll_fn(|context| {
            for position in 0..self.0.len() {
                if let Poll::Ready(response) = Pin::new(&mut self.0[position].1).poll(context) {
                    return Poll::Ready((self.0.swap_remove(position).0, response));
                }
            }
            Poll::Pending
        })
    }
}
