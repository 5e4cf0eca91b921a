//! Transactions: updates of several keys that take effect all or not at all, also if their proposer dies.
//!
//! Each key is prepared as for any other update, but all under one ballot, and only after the replicas have noted the
//! keys. Each replica then accepts the writes of all keys in one step, so they are one write with one set of acks.
//! `store/updates/intents.rs` has the rules, and `update/transaction/distributed.rs` those for keys with different replicas.

pub(super) mod commit_record;
pub(super) mod distributed;
pub(in crate::coordinator) mod part_progress;
pub(super) mod parts;

use std::sync::OnceLock;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::version::Version;
use ringkv_peer::{PeerRequest, TransactionRequest};
use smallvec::SmallVec;

use super::cluster_view::ClusterView;
use crate::coordinator::ConsistentHashingKvStore;
use crate::replica::FanOut;
use commit_record::WRITE_OVERHEAD_BYTES;

/// The keys of a transaction that is being prepared.
#[derive(Debug)]
pub(in crate::coordinator) struct TransactionKeys {
    pub(in crate::coordinator) keys: SmallVec<[Bytes; 4]>,
    /// The nodes that note them: those that keep any, or all if it settles others.
    pub(in crate::coordinator) participants: SmallVec<[NodeNumber; 5]>,
    /// Whether it settles other transactions of these keys, which their proposers have left.
    pub(in crate::coordinator) settles: bool,
    /// Whether it is large. Then `keys` is empty, as they are sent in parts, and only `participants` are asked for promises.
    pub(in crate::coordinator) is_large: bool,
    /// The ballot of all keys, drawn when the first of them is prepared.
    pub(in crate::coordinator) ballot: OnceLock<Version>,
}

/// Why several keys cannot be updated at once.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TransactionError {
    /// The keys are on different nodes, and each has one replica or write quorums do not meet.
    #[error(
        "CROSSSLOT Keys in request don't hash to the same slot, and not all of them are kept by the same nodes: give them a common \
         {{hash tag}}, or make replication_factor at least 2 and write_quorum more than half of it"
    )]
    DifferentReplicas,
    /// The keys are on different nodes, and their changes are more than so many MiB.
    #[error(
        "CROSSSLOT Keys in request are kept by different nodes, and more than {0} MiB of them would change at once: divide the \
         request (the limit is the setting transaction-bytes-max)"
    )]
    TooLarge(usize),
    /// It travels in parts, and its changes are more than so many MiB.
    #[error(
        "ERR not done: a command, transaction or script may change {0} MiB at most; divide it, or use a pipeline \
         without MULTI (the limit is the setting transaction-bytes-max)"
    )]
    TooLargeForItsKeys(usize),
    /// There are more keys than `transaction_keys_max` allows, which is this.
    #[error(
        "ERR not done: more than {0} keys in one command, transaction or script; divide it, or use a pipeline without \
         MULTI (the limit is the setting transaction-keys-max)"
    )]
    TooManyKeys(usize),
    /// There are more keys than can be sent at once, which is this, and the quorums do not allow parts.
    #[error(
        "ERR not done: more than {0} keys in one command, transaction or script; divide it, use a pipeline without \
         MULTI, raise request_timeout_ms, or make write_quorum more than half of replication_factor"
    )]
    TooManyKeysAtOnce(usize),
}

impl ConsistentHashingKvStore {
    /// Checks that keys in these slots can be updated at once. Those of a single slot always can.
    ///
    /// # Errors
    /// The reason why not.
    pub fn check_transaction(&self, slots: &[Slot]) -> Result<(), TransactionError> {
        ClusterView::of(&self.replica).check_transaction(slots)
    }

    /// Whether any keys can be updated at once: with several copies and a majority W, or on a single node.
    pub fn allows_any_transaction(&self) -> bool {
        let cluster = ClusterView::of(&self.replica);
        cluster.allows_commit_records() || cluster.is_single_node()
    }

    /// Whether the settings allow a transaction that writes so many keys, whose names and values have so many bytes.
    pub fn is_within_transaction_limits(&self, keys: usize, bytes: usize) -> bool {
        ClusterView::of(&self.replica).check_key_count(keys).is_ok()
            && bytes + keys * WRITE_OVERHEAD_BYTES <= self.replica.limits.bytes_max.load(Ordering::Relaxed)
    }

    /// Whether a transaction of so many keys travels in parts.
    pub(in crate::coordinator) fn is_large_transaction(&self, keys: usize) -> bool {
        ClusterView::of(&self.replica).is_large_alone(keys)
    }

    /// Whether the same nodes keep all these slots. Then their keys can be updated at once, whatever the size of their values.
    pub fn have_same_replicas(&self, slots: impl IntoIterator<Item = Slot>) -> bool {
        ClusterView::of(&self.replica).have_same_replicas(slots)
    }

    /// The nodes that keep any of these slots, in the order of their numbers.
    pub(in crate::coordinator) fn replicas_of(
        &self,
        slots: impl IntoIterator<Item = Slot>,
    ) -> SmallVec<[NodeNumber; 5]> {
        ClusterView::of(&self.replica).replicas_of(slots)
    }

    /// Tells a transaction's participants that all or none of its writes are certain to stay, and whether it has settled
    /// others.
    pub(super) fn resolve_transaction(&self, participants: &[NodeNumber], ballot: Version, has_settled: bool) {
        self.replica.resolve_transaction(ballot, has_settled);
        self.tell_participants(participants, TransactionRequest::Resolve { ballot, has_settled });
    }

    /// If the request does not arrive, the replica has the transaction settled.
    pub(super) fn tell_participants(&self, participants: &[NodeNumber], request: TransactionRequest<'_>) {
        let others = participants.iter().copied().filter(|&node| node != self.replica.number);
        drop(FanOut::to_all(&*self.peers, others, &PeerRequest::Transaction(request).into()));
    }
}
