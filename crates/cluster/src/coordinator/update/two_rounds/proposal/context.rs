//! What a proposal is given for one step, and the effects that it leaves for its caller to carry out.

use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::clock::HybridClock;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::value::Value;
use ringkv_base::version::{Incarnation, Version};
use ringkv_peer::UpdateResult;
use ringkv_store::{StoredRecord, ValueCache};
use tokio::time::Instant;

use crate::coordinator::update::cluster_view::ClusterView;
use crate::coordinator::update::compute::time_readings::TimeReadings;
use crate::coordinator::update::compute::workspace::{Stop, Workspace};
use crate::coordinator::update::proposer::queued_update::QueuedUpdate;
use crate::coordinator::update::transaction::TransactionKeys;

/// The input and the output of one step.
pub(in crate::coordinator::update) struct StepContext<'a> {
    /// When the step began, or when its last computation ended.
    pub(crate) now: Moment,
    pub(crate) cluster: ClusterView<'a>,
    pub(crate) incarnation: Incarnation,
    /// The counter from which this node draws versions. It reads no time itself.
    pub(crate) clock: &'a HybridClock,
    pub(crate) cache: &'a ValueCache,

    pub(crate) host: &'a dyn Host,
    /// The caller carries these out in order, before it acts on what the step returns.
    pub(crate) effects: Vec<Effect>,
}

/// One moment by both clocks of a node.
#[derive(Clone, Copy)]
pub(in crate::coordinator::update) struct Moment {
    /// For time limits and pauses.
    pub(crate) instant: Instant,
    /// For expiry and versions.
    pub(crate) wall: UnixMs,
}

/// What a proposal asks its own node during a step, because only the step shows which answers it needs.
pub(in crate::coordinator::update) trait Host {
    /// Runs the commands of these updates in the workspace. A script may take seconds, so this also returns when they ended.
    fn compute(
        &self,
        workspace: &mut Workspace,
        updates: &[QueuedUpdate],
        may_block: bool,
        times: &TimeReadings,
    ) -> (Result<(), Stop>, Moment);

    /// Takes further keys for an update that has arrived then, unless others use them or have waited longer.
    fn try_acquire(&self, keys: &[Bytes], arrived_at: Instant) -> bool;

    /// The live record that a key most likely has, by this node's copy or its value cache.
    fn likely_record(&self, slot: Slot, key: &[u8], now: UnixMs) -> Option<StoredRecord>;

    /// The value of a key in this version, if this node has it.
    fn known_value(&self, slot: Slot, key: &[u8], version: Version) -> Option<Value>;

    /// Whether a replica that lacks a value of this size fetches it by itself.
    fn is_large_value(&self, bytes: usize) -> bool;

    /// Whether these keys have more values on disk than could be loaded to settle a small transaction.
    fn has_many_cold_values(&self, keys: &mut dyn Iterator<Item = &[u8]>, now: UnixMs) -> bool;

    /// Whether this node is so far behind on a key that it takes no part in its updates.
    fn has_withdrawn_from(&self, key: &[u8]) -> bool;

    /// Whether this node has an intent with this ballot.
    fn has_intent(&self, ballot: Version) -> bool;

    /// Whether it has one of a large transaction.
    fn is_large_intent(&self, ballot: Version) -> bool;

    /// The age of the oldest claim that has one of these keys.
    fn oldest_claim(&self, keys: &mut dyn Iterator<Item = &[u8]>) -> Option<Version>;

    /// Whether work that finishes earlier requests is queued for these keys.
    fn hold_up_finishing(&self, keys: &mut dyn Iterator<Item = &[u8]>) -> bool;

    /// The node to which these keys are assigned.
    fn assigned_proposer(&self, keys: &[Bytes]) -> Option<NodeNumber>;

    /// The state of another node.
    fn peer_state(&self, node: NodeNumber) -> PeerState;

    /// Whether updates can be forwarded to a node, which needs the links in both directions.
    fn takes_updates(&self, node: NodeNumber) -> bool;

    /// Whether a reply may rely on this version of a key only after W replicas have marked it.
    fn is_open_write(&self, key: &[u8], version: Version) -> bool;

    /// What a client is told if so many nodes are down that transactions may stay undecided.
    fn blocked_by_dead_nodes(&self) -> Option<String>;

    /// What the next attempt has to settle, if the last one was asked to settle these keys.
    /// `None` if another transaction of this node takes them over.
    fn next_to_settle(&self, requested: &[Bytes]) -> Option<KeysToSettle>;

    /// Whether the next attempt would have more keys than these, which the last one was asked to settle.
    fn has_more_to_settle(&self, requested: &[Bytes]) -> bool;

    /// Whether another node is settling all these keys.
    fn is_settled_elsewhere(&self, requested: &[Bytes]) -> bool;

    /// These keys, and all that the commit records of large transactions among them stand for. `None` if such a transaction
    /// has been settled.
    fn expand_large_records(&self, requested: &[Bytes]) -> Option<Vec<Bytes>>;
}

/// Another node, as this one sees it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::coordinator::update) enum PeerState {
    Unreachable,
    Syncing,
    InSync,
}

/// The keys of one attempt to settle transactions.
#[derive(Default)]
pub(in crate::coordinator::update) struct KeysToSettle {
    /// The keys that replicas have asked for, in order. A large transaction is named by its commit record.
    pub(crate) requested: Vec<Bytes>,
    /// Those of them that are not settled because they have no quorum, in order.
    pub(crate) left_out: Vec<Bytes>,
    /// How many keys the large transactions have.
    pub(crate) large_key_count: usize,
}

/// What has to be done after a step, beside its prepares, writes and replies.
pub(in crate::coordinator::update) enum Effect {
    /// These updates have left the group. They go back to the front of their queues.
    PutBack(Vec<QueuedUpdate>),
    /// This update has left the group, and waits for the further keys that it has turned out to need.
    AwaitKeys(Box<QueuedUpdate>),
    /// This update has left the group, and ends with this result.
    Refuse(Box<QueuedUpdate>, UpdateResult),
    /// The participants drop the intent of the attempt, and if it `has_settled` others, also theirs.
    Resolve { transaction: Arc<TransactionKeys>, ballot: Version, has_settled: bool },
    /// The participants take these keys, which are settled, out of their intents.
    Release { transaction: Arc<TransactionKeys>, ballot: Version, keys: Vec<Bytes> },
    /// The outcome of the attempt is unknown, so the transaction of these keys has to be settled.
    Settle(Vec<Bytes>),
    /// This replica lacks the large value of a key in this version, and has to fetch it.
    Repair(Bytes, Version),
    /// These keys are assigned to this node, whose value cache has them.
    KeepCached(Vec<Bytes>),
    /// Another update of these keys was in the way, so they are assigned to one proposer.
    Assign(Vec<Bytes>),
}
