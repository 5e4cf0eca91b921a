//! Transactions: updates of several keys that take effect all or not at all, also if their proposer dies.
//!
//! Each key is prepared as for any other update, but all under one ballot, and only after the replicas have noted the
//! keys. Each replica then accepts the writes of all keys in one step, so they are one write with one set of acks. All
//! keys must have the same replicas. `store/intents.rs` has the rules.

use std::sync::OnceLock;

use bytes::Bytes;
use smallvec::SmallVec;

use super::ConsistentHashingKvStore;
use super::key_write::KeyWrite;
use crate::peer::{Feature, PeerMessage, PeerRequest, TransactionRequest};
use crate::ring::Slot;
use crate::version::Version;

/// The keys of a transaction that is being prepared.
#[derive(Debug)]
pub(super) struct TransactionKeys {
    pub(super) keys: SmallVec<[Bytes; 4]>,
    /// Whether it settles other transactions of these keys, which their proposers have left.
    pub(super) settles: bool,
    /// The ballot of all keys, drawn when the first of them is prepared.
    pub(super) ballot: OnceLock<Version>,
}

/// The writes of a transaction, which are accepted together.
pub(super) struct TransactionWrites {
    pub(super) ballot: Version,
    pub(super) writes: Vec<KeyWrite>,
}

/// Why several keys cannot be updated at once.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TransactionError {
    /// The keys are on different nodes.
    #[error(
        "CROSSSLOT Keys in request don't hash to the same slot, and not all of them are kept by the same nodes: give them a common \
         {{hash tag}}"
    )]
    DifferentReplicas,
    /// Nodes of an earlier release are left in the cluster.
    #[error("ERR keys of several slots can be updated at once when all nodes run this release; upgrade {0}")]
    EarlierRelease(String),
}

impl ConsistentHashingKvStore {
    /// Checks that keys in these slots can be updated at once. Those of a single slot always can.
    ///
    /// # Errors
    /// The reason why not.
    pub fn check_transaction(&self, slots: &[Slot]) -> Result<(), TransactionError> {
        let topology = &self.replica.topology;
        let Some((first, others)) =
            slots.split_first().filter(|(first, others)| others.iter().any(|slot| slot != *first))
        else {
            return Ok(());
        };
        let replicas = topology.replicas(*first).as_slice();
        let is_same = |slot: &Slot| topology.replicas(*slot).iter().all(|node| replicas.contains(node));
        if !topology.is_fully_replicated() && !others.iter().all(is_same) {
            return Err(TransactionError::DifferentReplicas);
        }
        match replicas.len() > 1 && !self.replica.all_support(Feature::Transactions) {
            true => {
                let names = self.replica.nodes_without(Feature::Transactions).map(|node| self.name(node));
                Err(TransactionError::EarlierRelease(names.collect::<Vec<_>>().join(", ")))
            }
            false => Ok(()),
        }
    }

    /// Whether keys in these slots can be updated at once, all or none of them, even if they share a slot.
    #[must_use]
    pub fn supports_transaction(&self, slots: &[Slot]) -> bool {
        let is_supported = self.quorum().replicas == 1 || self.replica.all_support(Feature::Transactions);
        is_supported && self.check_transaction(slots).is_ok()
    }

    /// Tells the replicas of `slot` that all or none of a transaction's writes are certain to stay, and whether it has
    /// settled others.
    pub(super) fn resolve_transaction(&self, slot: Slot, ballot: Version, has_settled: bool) {
        self.replica.store.resolve_transaction(ballot, has_settled);
        for &node in self.replica.topology.replicas(slot).iter().filter(|&&node| node != self.replica.number) {
            let mut message = PeerMessage::new();
            message.push(&PeerRequest::Transaction(TransactionRequest::Resolve { ballot, has_settled }));
            // If it does not arrive, the replica has the transaction settled.
            drop(self.peers.exchange(node, message));
        }
    }
}
