//! An update at its proposer, and who waits for its result.

use std::sync::Arc;

use smallvec::SmallVec;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::request::RequestId;
use super::{KeyListings, Update};
use crate::peer::UpdateResult;
use crate::ring::NodeNumber;

/// How long an update may take at its proposer, in `request_timeout`s: to wait for others, to be tried, and to be reverted.
pub(super) const REPLY_TIMEOUTS: u32 = 4;

/// While these exist, further updates of their keys at this node take two rounds: see `one_round/schedule.rs`.
pub(super) type KeyClaims = SmallVec<[Arc<()>; 1]>;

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
    pub(super) claims: KeyClaims,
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
        Self {
            command,
            reply_to,
            arrived_at: Instant::now(),
            may_forward: false,
            id: None,
            company: Company::Any,
            listings: KeyListings::default(),
            claims: KeyClaims::new(),
        }
    }

    pub(super) fn with_id(mut self, id: Option<RequestId>) -> Self {
        self.id = id;
        self
    }

    /// The same update, which holds these claims until it is answered.
    pub(super) fn holding(mut self, claims: KeyClaims) -> Self {
        self.claims = claims;
        self
    }
}

/// Where the reply is sent.
pub(super) enum ReplyTo {
    /// A session of this node.
    Session(oneshot::Sender<UpdateResult>),
    /// The node that has forwarded the update, and its id there.
    Peer(NodeNumber, u64),
    /// Nowhere: the node itself has started the update.
    Discard,
}
