//! Transactions: updates of several keys that take effect all or not at all, also if their proposer dies.
//!
//! Each key is prepared as for any other update, but all under one ballot, and only after the replicas have noted the
//! keys. Each replica then accepts the writes of all keys in one step, so they are one write with one set of acks.
//! `store/updates/intents.rs` has the rules, and `update/distributed.rs` those for keys with different replicas.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use smallvec::SmallVec;

use super::key_write::KeyWrite;
use crate::config::TRANSACTION_KEYS_MAX;
use crate::coordinator::ConsistentHashingKvStore;
use crate::peer::{PeerMessage, PeerRequest, TransactionRequest};
use crate::ring::{NodeNumber, Slot};
use crate::version::Version;

/// How much a distributed transaction may send in its commit record: the deltas of long values, and other values whole.
pub(super) const RECORDED_BYTES_MAX: usize = 64 << 20;

/// How many keys a transaction may send at once for each millisecond of `request_timeout`. Each of its rounds has to end within
/// that time, and one that never does could not be settled either. With more keys it is *large*, and travels in parts.
const KEYS_PER_TIMEOUT_MS: usize = 25;
/// The most keys of a part. They take a node a few milliseconds.
const PART_KEYS_MAX: usize = 1024;
/// A part ends with the key or write with which it has so many bytes.
const PART_BYTES: usize = 512 << 10;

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

/// The writes of a transaction, which are accepted together.
pub(in crate::coordinator) struct TransactionWrites {
    pub(in crate::coordinator) ballot: Version,
    pub(in crate::coordinator) writes: Vec<KeyWrite>,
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
    /// The keys are on different nodes, and their changes are too large for that.
    #[error(
        "CROSSSLOT Keys in request are kept by different nodes, and more than {} MiB of them would change at once: divide the \
         request, or give the keys a common {{hash tag}}",
        RECORDED_BYTES_MAX >> 20
    )]
    TooLarge,
    /// It has more keys than this, and its changes are too large for that.
    #[error(
        "ERR not done: a transaction or script of more than {0} keys may change {mib} MiB at most; divide it, use a pipeline \
         without MULTI, or raise request_timeout_ms",
        mib = RECORDED_BYTES_MAX >> 20
    )]
    TooLargeForItsKeys(usize),
    /// There are more keys than `transaction_keys_max` allows, which is this.
    #[error(
        "ERR not done: more than {0} keys in one transaction or script; divide it, or use a pipeline without MULTI (the limit \
         is the setting transaction-keys-max)"
    )]
    TooManyKeys(usize),
    /// There are more keys than can be sent at once, which is this, and the quorums do not allow parts.
    #[error(
        "ERR not done: more than {0} keys in one transaction or script; divide it, use a pipeline without MULTI, raise \
         request_timeout_ms, or make write_quorum more than half of replication_factor"
    )]
    TooManyKeysAtOnce(usize),
}

impl ConsistentHashingKvStore {
    /// Checks that keys in these slots can be updated at once. Those of a single slot always can.
    ///
    /// # Errors
    /// The reason why not.
    pub fn check_transaction(&self, slots: &[Slot]) -> Result<(), TransactionError> {
        if slots.iter().all(|slot| *slot == slots[0]) {
            return Ok(());
        }
        match self.allows_commit_records() || self.have_same_replicas(slots.iter().copied()) {
            true => Ok(()),
            false => Err(TransactionError::DifferentReplicas),
        }
    }

    /// Whether keys in these slots can be updated at once, all or none of them, whatever the size of their values.
    #[must_use]
    pub fn supports_transaction(&self, slots: &[Slot]) -> bool {
        self.have_same_replicas(slots.iter().copied())
    }

    /// How many keys a transaction can send at once.
    pub(super) fn keys_at_once(&self) -> usize {
        let timeout_ms = usize::try_from(self.replica.config.request_timeout_ms).unwrap_or(usize::MAX);
        timeout_ms.saturating_mul(KEYS_PER_TIMEOUT_MS)
    }

    /// Whether transactions can have a commit record, which they need for keys with different replicas and to travel in parts.
    fn allows_commit_records(&self) -> bool {
        let quorum = self.quorum();
        quorum.replicas > 1 && 2 * quorum.write > quorum.replicas
    }

    /// Whether a transaction of so many keys travels in parts.
    pub(super) fn is_large(&self, keys: usize) -> bool {
        let small_keys_max = match self.replica.limits.part_keys.load(Ordering::Relaxed) {
            0 => self.keys_at_once(),
            keys => keys,
        };
        keys > small_keys_max && self.allows_commit_records()
    }

    /// How many of the next items, which have these sizes, make a part.
    pub(super) fn part_len(&self, sizes: impl Iterator<Item = usize>) -> usize {
        let keys_max = match self.replica.limits.part_keys.load(Ordering::Relaxed) {
            0 => PART_KEYS_MAX.min(self.keys_at_once()),
            keys => keys,
        };
        let sizes_before = sizes.take(keys_max).scan(0, |sum, size| Some(std::mem::replace(sum, *sum + size)));
        sizes_before.take_while(|&bytes| bytes < PART_BYTES).count()
    }

    /// How many keys a transaction may have without parts.
    pub(super) fn small_transaction_keys_max(&self) -> usize {
        match self.replica.limits.keys_max.load(Ordering::Relaxed) {
            0 => self.keys_at_once(),
            keys => keys.min(self.keys_at_once()),
        }
    }

    /// Checks that a transaction may have so many keys.
    pub(super) fn check_key_count(&self, keys: usize) -> Result<(), TransactionError> {
        let keys_max = match self.replica.limits.keys_max.load(Ordering::Relaxed) {
            0 if keys > self.keys_at_once() && self.allows_commit_records() => {
                usize::try_from(TRANSACTION_KEYS_MAX.max).unwrap_or(usize::MAX)
            }
            0 => self.keys_at_once(),
            keys_max => keys_max,
        };
        if keys <= keys_max {
            return Ok(());
        } else if self.allows_commit_records() || self.replica.limits.keys_max.load(Ordering::Relaxed) > 0 {
            return Err(TransactionError::TooManyKeys(keys_max));
        }
        Err(TransactionError::TooManyKeysAtOnce(keys_max))
    }

    /// Whether the same nodes keep all these slots.
    pub(crate) fn have_same_replicas(&self, slots: impl IntoIterator<Item = Slot>) -> bool {
        let mut replicas = slots.into_iter().map(|slot| self.replicas_of([slot]));
        self.replica.topology.is_fully_replicated()
            || replicas.next().is_none_or(|first| replicas.all(|other| other == first))
    }

    /// The nodes that keep any of these slots, in the order of their numbers.
    pub(in crate::coordinator) fn replicas_of(
        &self,
        slots: impl IntoIterator<Item = Slot>,
    ) -> SmallVec<[NodeNumber; 5]> {
        let mut nodes = SmallVec::<[NodeNumber; 5]>::new();
        for slot in slots {
            for node in self.replica.topology.replicas(slot).as_slice() {
                if let Err(place) = nodes.binary_search(node) {
                    nodes.insert(place, *node);
                }
            }
        }
        nodes
    }

    /// Sorts items into groups whose slots have the same replicas.
    pub(super) fn group_by_replicas<T>(&self, items: impl IntoIterator<Item = T>, slot: fn(&T) -> Slot) -> Vec<Vec<T>> {
        let mut groups = BTreeMap::<_, Vec<T>>::new();
        for item in items {
            groups.entry(self.replicas_of([slot(&item)])).or_default().push(item);
        }
        groups.into_values().collect()
    }

    /// Tells a transaction's participants that all or none of its writes are certain to stay, and whether it has settled
    /// others.
    pub(super) fn resolve_transaction(&self, participants: &[NodeNumber], ballot: Version, has_settled: bool) {
        self.replica.resolve_transaction(ballot, has_settled);
        self.tell_participants(participants, TransactionRequest::Resolve { ballot, has_settled });
    }

    /// Tells the participants of a settling transaction that it has succeeded for these keys, and left out its others.
    pub(super) fn release_settled_keys(&self, participants: &[NodeNumber], ballot: Version, keys: Vec<&[u8]>) {
        self.replica.store.release_keys(ballot, keys.iter().copied());
        self.tell_participants(participants, TransactionRequest::Release { ballot, keys });
    }

    /// Asks all nodes to send the updates of these keys here, where a transaction under `ballot` has used them.
    pub(super) fn announce_keys(&self, ballot: Version, keys: Vec<&[u8]>) {
        let replica = &self.replica;
        replica.key_proposers.note(&keys, replica.number, replica.wall.now());
        let nodes: Vec<_> = replica.topology.numbers().collect();
        self.tell_participants(&nodes, TransactionRequest::Announce { ballot, keys });
    }

    pub(super) fn tell_participants(&self, participants: &[NodeNumber], request: TransactionRequest<'_>) {
        let request = PeerRequest::Transaction(request);
        for &node in participants.iter().filter(|&&node| node != self.replica.number) {
            let mut message = PeerMessage::new();
            message.push(&request);
            // If it does not arrive, the replica has the transaction settled.
            drop(self.peers.exchange(node, message));
        }
    }
}
