//! The outcome of a message to a peer.
//!
//! A client's pipeline of 64 commands becomes one message per peer: one entry in a queue, and one wake-up of the
//! session when the last reply has arrived. A message never fails as a whole without saying how far it got, because
//! what a coordinator tells its client ("reverted", "indeterminate") depends on whether a request may have reached the
//! peer.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use ringkv_base::ring::NodeNumber;
use ringkv_base::util::{phases, task};
use ringkv_base::version::Incarnation;
use tokio::sync::oneshot;

use super::{PeerMessage, PeerReply};

/// The replies to a message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerResponse {
    /// The incarnation of the process that the message was sent to; 0 when it was not sent.
    pub incarnation: Incarnation,
    /// The replies in the order of the requests. With a fault there may be fewer than requests.
    pub replies: Vec<PeerReply>,
    /// Why replies are missing, if some are.
    pub fault: Option<LinkFault>,
    /// With a fault or a conflict, all requests of the message, the answered ones too, if [`PeerMessage::return_unacked`] asked for
    /// them. Boxed, because responses are moved often and hardly ever have it.
    pub unacked: Option<Box<Bytes>>,
}

impl PeerResponse {
    /// A response that returns no requests.
    #[must_use]
    pub fn new(incarnation: Incarnation, replies: Vec<PeerReply>, fault: Option<LinkFault>) -> Self {
        Self { incarnation, replies, fault, unacked: None }
    }

    /// The response to a message of which nothing was sent.
    pub(crate) fn unsent(fault: LinkFault, message: PeerMessage) -> Self {
        debug_assert!(!fault.was_sent());
        let unacked = message.returns_unacked().then(|| message.into_unacked());
        Self::new(Incarnation::default(), Vec::new(), Some(fault)).with_unacked(unacked)
    }

    /// Adds the requests of the message, which are returned if there is a fault, or if a promise was in the way of one.
    pub(super) fn with_unacked(mut self, unacked: Option<impl Into<Bytes>>) -> Self {
        if unacked.is_some() && (self.fault.is_some() || self.replies.iter().any(PeerReply::has_conflict)) {
            self.unacked = unacked.map(|bytes| Box::new(bytes.into()));
        }
        self
    }
}

/// Why a message has fewer replies than requests.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LinkFault {
    /// The link is down. No part of the message was sent, nor will be, unless it is one for subscribers that the link
    /// holds.
    #[error("the peer is down")]
    Down,
    /// Too much is queued for the peer already. No part of the message was sent, nor will be.
    #[error("too much waits for the peer already")]
    Overloaded,
    /// The link broke, or the peer sent an invalid reply. The peer may have served the requests without a reply, or
    /// not.
    #[error("the link broke: {0}")]
    Lost(String),
    /// The peer did not reply in time. It may have served the requests without a reply, or may serve them later, or
    /// never.
    #[error("the peer did not answer in time")]
    TimedOut,
}

impl LinkFault {
    /// Whether the peer may have received, or may yet receive, the requests without a reply.
    #[must_use]
    pub fn was_sent(&self) -> bool {
        match self {
            Self::Down | Self::Overloaded => false,
            Self::Lost(_) | Self::TimedOut => true,
        }
    }
}

/// Takes responses on the task of their link, which saves a channel and a wake-up for each.
pub trait ResponseHandler: Send + Sync {
    /// Takes the response to the message with this number. It must neither wait nor panic. The link holds no lock meanwhile.
    fn handle(self: Arc<Self>, number: usize, response: PeerResponse);
}

/// Where the response to a message goes.
pub(crate) enum Recipient {
    Exchange(oneshot::Sender<PeerResponse>),
    Handler(Arc<dyn ResponseHandler>, usize),
}

impl Recipient {
    /// Passes the response on, or returns it if nobody waits for it.
    pub(crate) fn send(self, response: PeerResponse) -> Result<(), PeerResponse> {
        match self {
            Self::Exchange(sender) => sender.send(response)?,
            Self::Handler(handler, number) => handler.handle(number, response),
        }
        Ok(())
    }

    pub(crate) fn is_gone(&self) -> bool {
        matches!(self, Self::Exchange(sender) if sender.is_closed())
    }
}

impl From<oneshot::Sender<PeerResponse>> for Recipient {
    fn from(sender: oneshot::Sender<PeerResponse>) -> Self {
        Self::Exchange(sender)
    }
}

impl fmt::Debug for Recipient {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Recipient")
    }
}

/// The future of the response to a message. Dropping it does not cancel the requests.
#[derive(Debug)]
pub struct Exchange(ExchangeState);

#[derive(Debug)]
enum ExchangeState {
    Done(Option<PeerResponse>),
    Waiting(oneshot::Receiver<PeerResponse>, Option<NodeNumber>),
}

impl Exchange {
    /// An exchange that is over already.
    #[must_use]
    pub fn done(response: PeerResponse) -> Self {
        Self(ExchangeState::Done(Some(response)))
    }

    /// An exchange of which nothing was sent.
    #[must_use]
    pub fn unsent(fault: LinkFault, message: PeerMessage) -> Self {
        Self::done(PeerResponse::unsent(fault, message))
    }

    /// Stops waiting. Returns the response if it is there. Otherwise requests without a reply that were to be returned
    /// go to [`LocalNode::message_unacked`](super::LocalNode::message_unacked), as they do when the exchange is
    /// dropped.
    #[must_use]
    pub fn detach(self) -> Option<PeerResponse> {
        match self.0 {
            ExchangeState::Done(response) => response,
            ExchangeState::Waiting(mut receiver, _) => {
                receiver.close();
                receiver.try_recv().ok()
            }
        }
    }

    /// An exchange that ends when `receiver` gets the response.
    #[must_use]
    pub fn waiting(receiver: oneshot::Receiver<PeerResponse>) -> Self {
        Self(ExchangeState::Waiting(receiver, None))
    }

    /// Has a task of its own pass the response to a handler.
    pub(crate) fn pass_to(self, handler: Arc<dyn ResponseHandler>, number: usize) {
        tokio::spawn(task::boxed(async move { handler.handle(number, self.await) }));
    }

    /// Keeps the wait for it from counting as a wait for its peer.
    #[must_use]
    pub fn unmeasured(mut self) -> Self {
        if let ExchangeState::Waiting(_, peer) = &mut self.0 {
            *peer = None;
        }
        self
    }

    /// Has the wait for it count as a wait for this node.
    #[inline]
    pub(super) fn with_peer(mut self, node: NodeNumber) -> Self {
        if let ExchangeState::Waiting(_, peer) = &mut self.0 {
            *peer = Some(node);
        }
        self
    }
}

impl Future for Exchange {
    type Output = PeerResponse;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<PeerResponse> {
        let response = match &mut self.0 {
            ExchangeState::Done(response) => response.take(),
            ExchangeState::Waiting(receiver, peer) => match Pin::new(receiver).poll(context) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(response) => {
                    if let Some(peer) = peer {
                        phases::waited_for(peer.0);
                    }
                    response.ok()
                }
            },
        };
        Poll::Ready(response.unwrap_or_else(shutdown_response))
    }
}

/// The response of an exchange whose link is gone without sending one, because this node is shutting down.
fn shutdown_response() -> PeerResponse {
    let fault = Some(LinkFault::Lost("this node is shutting down".to_owned()));
    PeerResponse::new(Incarnation::default(), Vec::new(), fault)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_faults_after_sending_count_as_sent() {
        let sent = |fault: LinkFault| fault.was_sent();
        assert!(!sent(LinkFault::Down) && !sent(LinkFault::Overloaded));
        assert!(sent(LinkFault::TimedOut) && sent(LinkFault::Lost(String::new())));
    }

    #[tokio::test]
    async fn an_exchange_whose_link_vanished_counts_as_sent() {
        let (sender, receiver) = oneshot::channel();
        drop(sender);
        assert!(Exchange::waiting(receiver).await.fault.is_some_and(|fault| fault.was_sent()));
    }
}
