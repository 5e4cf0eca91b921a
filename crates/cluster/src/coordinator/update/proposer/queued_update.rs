//! An update at its proposer, and who waits for its result.

use std::sync::Arc;

use ringkv_base::ring::NodeNumber;
use ringkv_base::util::lanes::Owner;
use ringkv_base::util::phases::Phase;
use ringkv_base::version::Hlc;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::timing::Timing;
use crate::coordinator::Action;
use crate::coordinator::update::forwarding::batch_results::BatchResults;
use crate::coordinator::update::request::RequestId;
use crate::coordinator::update::{KeyListings, Update};
use crate::replica::TimedResult;

/// An update at its proposer.
pub(in crate::coordinator::update) struct QueuedUpdate {
    pub(in crate::coordinator::update) command: Update,
    pub(in crate::coordinator::update) reply_to: ReplyTo,
    pub(in crate::coordinator::update) arrived_at: Instant,
    pub(in crate::coordinator::update) timing: Timing,
    /// Set if its client's node has it decided when in doubt.
    pub(in crate::coordinator::update) id: Option<RequestId>,
    /// If its request is starved: since when that has been failing.
    pub(in crate::coordinator::update) starved_since: Option<Hlc>,
    pub(in crate::coordinator::update) company: Company,
    pub(in crate::coordinator::update) listings: KeyListings,
    /// After how many prepares it has asked for further keys of other nodes.
    pub(in crate::coordinator::update) discoveries: u8,
    /// Whether these were so many that it reads its keys before the next prepare.
    pub(in crate::coordinator::update) reads_first: bool,
    /// Whether it has had to wait for its keys, which shows that these are busy.
    pub(in crate::coordinator::update) has_waited: bool,
    /// Whether its group has to take two rounds, as after a refusal of one.
    pub(in crate::coordinator::update) needs_two_rounds: bool,
    /// Orders the updates that have a key in common.
    pub(in crate::coordinator::update) ticket: u64,
}

/// Whether an update may be in a group with others.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::coordinator::update) enum Company {
    Any,
    /// It is the first of its group, because it has to see the store as the updates before it have left it.
    NoneBefore,
    /// It is alone, because a group with it has met a limit or has lacked a quorum.
    Alone,
    /// It is alone, on a thread that serves no clients.
    Slow,
}

impl QueuedUpdate {
    pub(in crate::coordinator::update) fn new(command: Update, reply_to: ReplyTo) -> Self {
        Self::arrived(command, reply_to, Instant::now())
    }

    #[inline]
    pub(in crate::coordinator::update) fn arrived(command: Update, reply_to: ReplyTo, arrived_at: Instant) -> Self {
        Self {
            command,
            reply_to,
            arrived_at,
            timing: Timing::default(),
            id: None,
            starved_since: None,
            company: Company::Any,
            listings: KeyListings::default(),
            discoveries: 0,
            reads_first: false,
            has_waited: false,
            needs_two_rounds: false,
            ticket: 0,
        }
    }

    pub(in crate::coordinator::update) fn with_id(mut self, id: Option<RequestId>) -> Self {
        self.id = id;
        self
    }

    /// A copy that is answered in its place.
    pub(in crate::coordinator::update) fn take_client(&mut self) -> Self {
        let reply_to = std::mem::replace(&mut self.reply_to, ReplyTo::Discard);
        let timing = std::mem::take(&mut self.timing);
        Self { timing, id: self.id, ..Self::arrived(self.command.clone(), reply_to, self.arrived_at) }
    }

    /// The keys that it names. Those of the first update of a group are likely to have what all have in common.
    pub(in crate::coordinator::update) fn key_names(&self) -> impl Iterator<Item = &[u8]> {
        self.command.keys.iter().map(|key| &key[..])
    }

    /// Notes that it leaves the round that calls this, if one does, and then `waits_for` something.
    pub(in crate::coordinator::update) fn begin_wait(&mut self, waits_for: Phase) {
        self.timing.begin_wait(self.arrived_at, waits_for);
    }

    /// Since when its request has been failing, if that is starved or in doubt.
    pub(in crate::coordinator::update) fn failing_since(&self) -> Option<Hlc> {
        let doubt = if let Action::Decide(doubt) = self.command.action { Some(doubt.id.hlc()) } else { None };
        doubt.into_iter().chain(self.starved_since).min()
    }

    /// With whose other work it takes turns if it is slow.
    pub(in crate::coordinator::update) fn owner(&self) -> Owner {
        match &self.reply_to {
            ReplyTo::Batch(results, _) => Owner::Batch(Arc::as_ptr(results).addr()),
            ReplyTo::Peer(node, _) => Owner::Peer(node.0),
            ReplyTo::Session(_) | ReplyTo::Discard => Owner::Unknown,
        }
    }

    /// The node of its client, unless that is this one.
    pub(in crate::coordinator::update) fn forwarded_by(&self) -> Option<NodeNumber> {
        if let ReplyTo::Peer(node, _) = self.reply_to { Some(node) } else { None }
    }
}

/// Where the reply is sent.
pub(in crate::coordinator::update) enum ReplyTo {
    /// This position among the results of a batch of this node, whose first attempt it is.
    Batch(Arc<BatchResults>, usize),
    /// A session of this node.
    Session(oneshot::Sender<TimedResult>),
    /// The node that has forwarded the update, and its id there.
    Peer(NodeNumber, u64),
    /// Nowhere: the node itself has started the update.
    Discard,
}
