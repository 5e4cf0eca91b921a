//! Communication between nodes: the requests and replies, and the links that transport them.
//!
//! A coordinator needs three things from a link. It must be cheap: with a round trip, a wake-up or a system call per
//! request, three replicas would cost ten times as much as one. It must report failures exactly: whether a request may
//! have reached the peer decides whether a write can be reported as reverted. And it must be bounded in time: a peer
//! that hangs may cost one timeout in all, not one per request.
//!
//! So there is one pipelined link per peer. [`NodeCommunicator::exchange`] takes a whole message, appends its bytes to
//! those that wait for the next write, and queues one entry for all its replies. Replies are matched to requests by
//! their order. Every connection begins with a [`Hello`] and with nothing sent, so a late reply is never taken for
//! the reply to a newer request. [`RespCommunicator`] keeps the links. They use TCP, on the clients' port, or an
//! [`InMemoryNetwork`], which runs whole clusters in one test. One test suite runs on both.
//!
//! # How long an exchange takes
//!
//! Time is counted in ticks of an eighth of `request_timeout`. An exchange that is incomplete seven ticks after it was
//! queued times out, so every exchange ends within `request_timeout`. No clock is read and no timer is set per request,
//! and a stall of this process is not blamed on the peer. If the peer has shown no activity in that time either, the
//! link is dead: all pending exchanges end at once, and new ones fail at once until the next handshake succeeds. An
//! idle link sends a watermark every four ticks as a heartbeat. [`Health`] decides what a peer's
//! silence means. Once a second the link also measures the peer's clock.
//!
//! # Notices
//!
//! The peer may keep its `OK` to a [notice](PeerRequest::is_notice) until it has another reply to send. So a link whose last
//! message has a notice sends a heartbeat at its next tick, and the times above hold for notices, too.
//!
//! # Resets
//!
//! If the other end closes the connection, the link stays up for one new dial: see `transport/redial.rs`.
//!
//! # Large values
//!
//! Large values are sent in chunks before the requests that use them, so that no other request waits for them: see
//! `values`. A message with many smaller values can be large, too. Its slow transfer is no hung
//! peer: while the bytes of a request or of its replies flow at 64 KiB per tick or more, the exchange and those behind
//! it may take up to ten times `request_timeout`.
//!
//! # Boundaries
//!
//! This crate knows the bytes of each message and the state of each link. It must not know the store or count quorums,
//! and reaches its own node only through [`LocalNode`]. The caller checks whether a null, an array of keys or a number
//! is a valid reply to its request.
//!
//! # Invariants
//!
//! * Every exchange ends within the times above, and says whether its requests may have reached the peer.
//! * A reply is never taken for that of another request.
//! * The bytes of a message never change while a supported release sends it. `tests/golden` has them all.

mod exchange;
mod greeting;
mod in_memory;
mod local_node;
pub mod messages;
mod release;
mod state;
#[cfg(test)]
mod suite;
#[cfg(test)]
mod testing;
mod values;

mod transport;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use exchange::{Exchange, LinkFault, PeerResponse, ResponseHandler};
pub use greeting::announcement::{Announcement, SignedAnnouncement};
pub(crate) use greeting::dialback::{Dialback, DialbackKey};
pub use greeting::dialback::{DialbackAnswer, DialbackQuestion};
pub use greeting::handshake::{HandshakeError, check_compatible};
pub use greeting::hello::{HELLO_COMMAND, Hello};
pub use greeting::hello_reply::HelloReply;
pub use greeting::history::History;
pub use greeting::horizons::Horizons;
pub use greeting::secret_proof::HandshakeResponder;
pub use in_memory::{Arrival, Channel, Endpoint, FaultRates, InMemoryNetwork, MemorySocket};
pub use local_node::{LocalNode, ReplyHold, UserDirectory};
pub use messages::backlog_request::{BacklogRequest, RecordAccess};
pub use messages::backlog_request::{SnapshotHeader, ValueChanges, VersionDelta};
pub use messages::batched_writes::BatchedWrite;
pub use messages::checks::{CheckRequest, CheckedKey, DatedAnswer, Difference};
pub use messages::conditional_writes::ConditionalWrite;
pub use messages::digest::{Digest, DigestScope, DigestState};
pub use messages::disk_request::{DiskReport, DiskRequest, LogState};
pub use messages::ledger_request::LedgerRequest;
pub use messages::message::{Departure, PeerMessage};
pub use messages::payload::{Format, Payload, PayloadRef, ReadValue, Reference, Summary, WireRecord};
pub use messages::reads::{ReadResult, ReadResults, ReadResultsWriter};
pub use messages::records::{ListedRecord, ReadRecord};
pub use messages::removal_request::{DueEvent, Holding, RemovalRequest, RemovedKey, Witness};
pub use messages::reply::PeerReply;
pub(crate) use messages::reply::ReplyError;
pub use messages::request::PeerRequest;
pub use messages::scan::{PeerScanReply, PeerScanRequest, ScannedKey};
pub use messages::server::LinkReport;
pub use messages::server::claimed_keys::{ClaimedKeys, KeyHash};
pub use messages::server::{
    BarrierRequest, ClaimRequest, ClientsRequest, FollowRequest, PaceReport, Place, QueueEntry, RelayRequest,
    ScriptRequest, ServerRequest, SlowCause, TrackingRequest, TurnRequest, TurnStep, WaitQueueRequest,
};
pub use messages::slot_changes::{KeyStates, SlotAnswer, SlotQuestion};
pub use messages::slot_overview::{SlotContent, SlotOverview};
pub use messages::steps::StepWriter;
pub use messages::steps::{Step, Steps};
pub use messages::transaction_request::{Intent, TransactionRequest, TransactionWrite};
pub use messages::update_request::{OmittedValues, UpdateRequest};
pub use messages::update_result::{ChangedSlots, Reason, UpdateResult};
pub use release::Release;
pub use state::{LinkState, SyncState, Watermark};
pub use transport::dial::ask_at;
pub use transport::health::Health;
pub use transport::link::LinkOptions;
pub use transport::links::RespCommunicator;
pub use values::*;

use ringkv_base::ring::NodeNumber;
use ringkv_base::topology::Member;
use ringkv_base::version::Incarnation;

/// How this node talks to its peers.
pub trait NodeCommunicator: Send + Sync + 'static {
    /// Keeps all links up, in tasks of `tracker` that end with `cancel`. To be called once.
    fn start(&self, tracker: &TaskTracker, cancel: &CancellationToken) {
        let _ = (tracker, cancel);
    }

    /// Queues a message for `to` before it returns, so messages arrive in the order of the calls. The future returns
    /// the response, in time whatever the peer does: see the module's text. The limit on queued bytes refuses a message
    /// for what is queued before it, not for its own size.
    fn exchange(&self, to: NodeNumber, message: PeerMessage) -> Exchange;

    /// The same for a message that is not empty and has no large value, whose response goes to `handler` with this number. The handler
    /// is never called from within this call.
    ///
    /// # Errors
    /// The response, if the message cannot be queued. The handler then gets none.
    fn send(
        &self,
        to: NodeNumber,
        message: PeerMessage,
        handler: Arc<dyn ResponseHandler>,
        number: usize,
    ) -> Result<(), PeerResponse> {
        self.exchange(to, message).pass_to(handler, number);
        Ok(())
    }

    /// Sends `to` a large value before the requests that use it: messages that get the same `Bytes` by
    /// [`PeerMessage::push_write`]. Where the value has not arrived, such a message is refused as overloaded.
    fn transfer_value(&self, to: NodeNumber, value: &Bytes) -> ValueTransfer {
        let _ = (to, value);
        ValueTransfer::within_request()
    }

    /// Whether messages for the subscribers at `to` wait for the transfer of a large one.
    fn has_publish_backlog(&self, to: NodeNumber) -> bool {
        let _ = to;
        false
    }

    /// Whether the link to `to` has gone down only a moment ago, so that it holds messages for subscribers while it is
    /// down.
    fn holds_messages(&self, to: NodeNumber) -> bool {
        let _ = to;
        false
    }

    /// Copies those messages that no earlier call has returned, to send them another way as well.
    fn copy_held_messages(&self, to: NodeNumber) -> Vec<PeerMessage> {
        let _ = to;
        Vec::new()
    }

    /// Whether a large value is being fetched from `to`.
    fn is_fetching_value(&self, to: NodeNumber) -> bool {
        let _ = to;
        false
    }

    /// Whether `to` can be talked to: one atomic load. Up only after a handshake, and while the peer replies in time.
    fn link_state(&self, to: NodeNumber) -> LinkState;

    /// Connects to `to` at once if the link is down. For callers that have just received something from it: it may have
    /// restarted a moment ago, and the next attempt may be far off.
    fn dial_now(&self, to: NodeNumber) {
        let _ = to;
    }

    /// Replaces the connection to `to`. For callers that know a higher incarnation of it than its responses have: a process
    /// may raise its incarnation after a handshake, and a link learns that only by the next one.
    fn reconnect(&self, to: NodeNumber) {
        let _ = to;
    }

    /// From now on keeps links to these members, of which this node is `local`, and to no others. One task calls this.
    fn set_members(&self, local: NodeNumber, members: &[Member]) {
        let _ = (local, members);
    }

    /// Asks at the address of `to`, without a time limit, whether a connection is its own; `None` if it has no address.
    fn dial_back<'a>(&'a self, to: NodeNumber, question: &'a DialbackQuestion) -> Option<Dialback<'a>> {
        let _ = (to, question);
        None
    }

    /// Whether this node's connection to `to` has this key.
    fn has_dialled(&self, to: NodeNumber, key: &DialbackKey) -> bool {
        let _ = (to, key);
        false
    }

    /// The health of `to`: one atomic load. Down exactly when the link is.
    fn health(&self, to: NodeNumber) -> Health {
        match self.link_state(to) {
            LinkState::Down => Health::Down,
            LinkState::Up => Health::Alive,
        }
    }

    /// Whether a message to `to` is about to leave, with room for a small request. False if the communicator cannot
    /// tell.
    fn can_piggyback(&self, to: NodeNumber) -> bool {
        let _ = to;
        false
    }

    /// Sends what is queued without waiting for more, unless all of it waits for the next message. The caller has already waited
    /// for others to join.
    fn send_now(&self) {}

    /// The incarnation of the process that the link is connected to; 0 when the link is down.
    fn incarnation(&self, to: NodeNumber) -> Incarnation;

    /// What is known of the link, for INFO; `None` if `to` is no peer.
    fn status(&self, to: NodeNumber) -> Option<LinkStatus>;
}

impl dyn NodeCommunicator {
    /// Those of `nodes`, other than the `local` one, whose links are up.
    pub fn linked(
        &self,
        nodes: impl Iterator<Item = NodeNumber>,
        local: NodeNumber,
    ) -> impl Iterator<Item = NodeNumber> {
        nodes.filter(move |&node| node != local && self.link_state(node) == LinkState::Up)
    }
}

/// What is known of a link.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LinkStatus {
    /// Up or down.
    pub state: LinkState,
    /// The peer's health.
    pub health: Health,
    /// How long the link has been in this state.
    pub age: Duration,
    /// Where the peer is dialled.
    pub address: String,
    /// Why the link was last down or could not be made; empty before the first failure.
    pub last_error: String,
    /// Requests that were accepted and are not answered.
    pub requests_in_flight: usize,
    /// How long the oldest of these has waited, to an eighth of `request_timeout`.
    pub oldest_request_age: Option<Duration>,
    /// How long ago the peer last replied, to an eighth of `request_timeout`; `None` if never.
    pub last_reply_age: Option<Duration>,
    /// How far the peer's wall clock is ahead of this node's by the latest measurements, in milliseconds.
    pub clock_offset_ms: i64,
    /// The shortest round trip of these measurements.
    pub round_trip: Duration,
    /// The shorter one of the last two.
    pub recent_round_trip: Duration,
}
