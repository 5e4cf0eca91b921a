//! An update at its proposer, and who waits for its result.

use std::sync::Arc;

use tokio::sync::oneshot;
use tokio::time::Instant;

use super::batch_results::BatchResults;
use super::request::RequestId;
use super::{KeyListings, Update};
use crate::peer::UpdateResult;
use crate::ring::NodeNumber;
use crate::util::admission::Ticket;

/// An update at its proposer.
pub(super) struct QueuedUpdate {
    pub(super) command: Update,
    pub(super) reply_to: ReplyTo,
    pub(super) arrived_at: Instant,
    /// Whether another node is its preferred proposer, which carries it out if other updates are in its way here.
    pub(super) may_forward: bool,
    /// Set if its client's node has it decided when in doubt.
    pub(super) id: Option<RequestId>,
    pub(super) company: Company,
    pub(super) listings: KeyListings,
    /// Orders the updates that have a key in common.
    pub(super) ticket: i64,
    /// Counts it among the refreshes that are under way, if it is one.
    #[expect(dead_code, reason = "it counts until it is dropped")]
    pub(super) refresh: Option<Box<Ticket>>,
}

/// Whether an update may be in a group with others.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Company {
    Any,
    /// It is the first of its group, because it has to see the store as the updates before it have left it.
    NoneBefore,
    /// It is alone, because a group with it has met a limit or has lacked a quorum.
    Alone,
    /// It is alone, on a thread that serves no clients.
    Slow,
}

impl QueuedUpdate {
    pub(super) fn new(command: Update, reply_to: ReplyTo) -> Self {
        Self::arrived(command, reply_to, Instant::now())
    }

    #[inline]
    pub(super) fn arrived(command: Update, reply_to: ReplyTo, arrived_at: Instant) -> Self {
        Self {
            command,
            reply_to,
            arrived_at,
            may_forward: false,
            id: None,
            company: Company::Any,
            listings: KeyListings::default(),
            ticket: 0,
            refresh: None,
        }
    }

    pub(super) fn with_id(mut self, id: Option<RequestId>) -> Self {
        self.id = id;
        self
    }

    /// A copy that is answered in its place.
    pub(super) fn take_client(&mut self) -> Self {
        let reply_to = std::mem::replace(&mut self.reply_to, ReplyTo::Discard);
        Self::arrived(self.command.clone(), reply_to, self.arrived_at).with_id(self.id)
    }

    /// The node of its client, unless that is this one.
    pub(super) fn forwarded_by(&self) -> Option<NodeNumber> {
        if let ReplyTo::Peer(node, _) = self.reply_to { Some(node) } else { None }
    }
}

/// Where the reply is sent.
pub(super) enum ReplyTo {
    /// This position among the results of a batch of this node, whose first attempt it is.
    Batch(Arc<BatchResults>, usize),
    /// A session of this node.
    Session(oneshot::Sender<UpdateResult>),
    /// The node that has forwarded the update, and its id there.
    Peer(NodeNumber, u64),
    /// Nowhere: the node itself has started the update.
    Discard,
}
