//! What the links need from the node that they serve.

use std::pin::Pin;
use std::time::Duration;

use ringkv_base::ring::{NodeId, NodeNumber};

use super::{HandshakeError, Hello, HelloReply, LinkState, PeerResponse, Watermark};

/// The node that a communicator belongs to. The links' tasks call these methods, so none of them may block.
pub trait LocalNode: Send + Sync + 'static {
    /// The first message that this node sends on a connection.
    fn hello(&self) -> Hello;

    /// Handles the [`Hello`] of a node that has connected to this one. Returns that node's index and the reply.
    ///
    /// # Errors
    ///
    /// If the nodes must not communicate. Nothing has changed then.
    fn handshake(&self, theirs: &Hello) -> Result<(NodeNumber, HelloReply), HandshakeError>;

    /// Handles the reply to this node's [`Hello`] from the address of `peer`. Called before the link is up, so that
    /// this node knows the flush markers, the incarnations and the clock before any data passes.
    ///
    /// # Errors
    ///
    /// If this node must not communicate with the node that replied, for example because that node is not `peer`.
    fn finish_handshake(&self, peer: NodeNumber, hello_reply: &HelloReply) -> Result<(), HandshakeError>;

    /// Reports that the reply to this node's [`Hello`] from the address of `peer` was no welcome.
    fn handshake_failed(&self, _peer: NodeNumber, _error: &HandshakeError) {}

    /// The timeout that outranks [`LinkOptions::request_timeout`](super::LinkOptions::request_timeout), if the node has one that can be set.
    fn request_timeout(&self) -> Option<Duration> {
        None
    }

    /// While the secret is being changed, the next one. Peers that have switched already prove that they know it.
    fn next_secret(&self) -> Option<Vec<u8>> {
        None
    }

    /// The secret that this node was restarted with, while some members have only the one in its [`Hello`]. It accepts both,
    /// and tries this one first.
    fn pending_secret(&self) -> Option<Vec<u8>> {
        None
    }

    /// This node's watermark. A link sends it before the requests.
    fn watermark(&self) -> Watermark;

    /// Takes back a message of which `peer` may have missed requests, if the sender asked for that with
    /// [`PeerMessage::return_unacked`](super::PeerMessage::return_unacked) and no longer waits for the response. Called once per message.
    fn message_unacked(&self, peer: NodeNumber, response: PeerResponse);

    /// The link to `peer` came up or went down. Called once per change, in order.
    fn link_changed(&self, peer: NodeNumber, state: LinkState);

    /// Reports how far the wall clock of `peer` is ahead of this node's. Called when the link comes up and about once a
    /// second after that.
    fn clock_measured(&self, peer: NodeNumber, offset_ms: i64);

    /// Where `peer` is reached, with TLS or without, if it has left the address that its link was made with.
    fn moved_to(&self, _peer: NodeNumber, _uses_tls: bool) -> Option<String> {
        None
    }

    /// Whether `peer` would serve as a cluster of its own if it started without its data. It is then dialled at short intervals.
    fn is_founder(&self, _peer: NodeNumber) -> bool {
        false
    }

    /// The name of `peer`, for the log.
    fn name_of(&self, peer: NodeNumber) -> NodeId;
}

/// A node's users, as far as handshakes deal with them: the reply carries their changes to the node that has dialled.
pub trait UserDirectory: std::fmt::Debug + Send + Sync + 'static {
    /// All changes that this node knows; empty if there are none.
    fn changes(&self) -> Vec<u8>;

    /// Takes over those of another node's changes that are newer than its own.
    ///
    /// # Errors
    ///
    /// Why they cannot be read. Nothing has changed then.
    fn merge(&self, changes: &[u8]) -> Result<(), String>;
}

/// Waits until replies may be sent, because what they rest on is on disk. If it returns false, they never may.
pub type ReplyHold = Pin<Box<dyn Future<Output = bool> + Send + Sync>>;
