//! What follows for updates from the members and the settings: which nodes take part, and how many keys go together.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ringkv_base::config::TRANSACTION_KEYS_MAX;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::topology::Topology;
use smallvec::SmallVec;

use super::request::Update;
use super::transaction::TransactionError;
use crate::replica::{Replica, UpdateLimits};

/// How many keys a transaction may send at once for each millisecond of `request_timeout`. Each of its rounds has to end within
/// that time, and one that never does could not be settled either. With more keys it is *large*, and travels in parts.
const KEYS_PER_TIMEOUT_MS: usize = 25;
/// Where parts are possible, more keys than this are large with any timeout. A replica takes a small transaction in one step, so
/// a few with more keys would make its replies late, and settling them even later.
pub(super) const SMALL_KEYS_MAX: usize = 4096;
/// How many bytes of writes it may send at once for each millisecond. However short the timeout, so many may be sent at once.
const BYTES_PER_TIMEOUT_MS: usize = 16 << 10;
const BYTES_AT_ONCE_MIN: usize = 4 << 20;
/// The most keys of a part. They take a node a few milliseconds.
pub(super) const PART_KEYS_MAX: usize = 1024;
/// A part ends with the key or write with which it has so many bytes.
const PART_BYTES: usize = 512 << 10;

/// Each write of a transaction is compared with each of its other keys, so one with more keys sends no references.
const REFERRING_KEYS_MAX: usize = 256;

/// The members and the settings that are in force at one node.
#[derive(Clone, Copy)]
pub(super) struct ClusterView<'a> {
    /// The number of this node.
    pub(super) own: NodeNumber,
    pub(super) topology: &'a Topology,
    pub(super) limits: &'a UpdateLimits,
    pub(super) request_timeout_ms: u64,
}

impl<'a> ClusterView<'a> {
    pub(super) fn of(replica: &'a Replica) -> Self {
        Self {
            own: replica.number,
            topology: &replica.topology,
            limits: &replica.limits,
            request_timeout_ms: replica.config.request_timeout_ms,
        }
    }

    pub(super) fn request_timeout(&self) -> Duration {
        Duration::from_millis(self.request_timeout_ms)
    }

    /// Whether this node keeps the keys of a slot.
    pub(super) fn is_replica(&self, slot: Slot) -> bool {
        self.topology.is_fully_replicated() || self.topology.replicas(slot).contains(self.own)
    }

    /// Checks that keys in these slots can be updated at once.
    pub(super) fn check_transaction(&self, slots: &[Slot]) -> Result<(), TransactionError> {
        if slots.iter().all(|slot| *slot == slots[0]) {
            return Ok(());
        }
        match self.allows_commit_records() || self.have_same_replicas(slots.iter().copied()) {
            true => Ok(()),
            false => Err(TransactionError::DifferentReplicas),
        }
    }

    /// How many keys a transaction can send at once.
    pub(super) fn keys_at_once(&self) -> usize {
        let timeout_ms = usize::try_from(self.request_timeout_ms).unwrap_or(usize::MAX);
        timeout_ms.saturating_mul(KEYS_PER_TIMEOUT_MS)
    }

    /// Whether transactions can have a commit record, which they need for keys with different replicas and to travel in parts.
    pub(super) fn allows_commit_records(&self) -> bool {
        let quorum = self.topology.quorum;
        quorum.replicas > 1 && 2 * quorum.write > quorum.replicas
    }

    /// Whether this node is the only member, so that no transaction needs a message.
    pub(super) fn is_single_node(&self) -> bool {
        self.topology.quorum.replicas == 1 && self.topology.is_fully_replicated()
    }

    /// Whether a transaction of so many keys travels in parts.
    pub(super) fn is_large(&self, keys: usize) -> bool {
        let small_keys_max = match self.limits.part_keys.load(Ordering::Relaxed) {
            0 => self.keys_at_once().min(SMALL_KEYS_MAX),
            keys => keys,
        };
        keys > small_keys_max && self.allows_commit_records()
    }

    /// The same for one that is a single update. A group gains more from one round, and its size follows the load.
    pub(super) fn is_large_alone(&self, keys: usize) -> bool {
        self.is_large(keys) || keys > PART_KEYS_MAX && self.allows_commit_records()
    }

    /// Whether a transaction that writes so many bytes travels in parts.
    pub(super) fn is_large_by_bytes(&self, bytes: usize) -> bool {
        bytes > BYTES_AT_ONCE_MIN
            && (bytes / BYTES_PER_TIMEOUT_MS) as u64 > self.request_timeout_ms
            && self.allows_commit_records()
    }

    /// Whether an update is a transaction whose arguments alone have so many bytes.
    pub(super) fn has_large_arguments(&self, update: &Update) -> bool {
        update.keys.len() > 1 && self.is_large_by_bytes(update.argument_bytes()) && !update.has_one_key()
    }

    /// How many of the next items, which have these sizes, make a part.
    pub(super) fn part_len(&self, sizes: impl Iterator<Item = usize>) -> usize {
        let keys_max = match self.limits.part_keys.load(Ordering::Relaxed) {
            0 => PART_KEYS_MAX.min(self.keys_at_once()),
            keys => keys,
        };
        let sizes_before = sizes.take(keys_max).scan(0, |sum, size| Some(std::mem::replace(sum, *sum + size)));
        sizes_before.take_while(|&bytes| bytes < PART_BYTES).count()
    }

    /// How many keys a transaction may have without parts.
    pub(super) fn small_transaction_keys_max(&self) -> usize {
        match self.limits.keys_max.load(Ordering::Relaxed) {
            0 => self.keys_at_once(),
            keys => keys.min(self.keys_at_once()),
        }
    }

    /// Checks that a transaction may have so many keys.
    pub(super) fn check_key_count(&self, keys: usize) -> Result<(), TransactionError> {
        // Only a transaction that can neither travel in parts nor stay at one node has to fit into a message.
        let may_exceed_message = self.allows_commit_records() || self.is_single_node();
        let keys_max = match self.limits.keys_max.load(Ordering::Relaxed) {
            0 if keys > self.keys_at_once() && may_exceed_message => {
                usize::try_from(TRANSACTION_KEYS_MAX.max).unwrap_or(usize::MAX)
            }
            0 => self.keys_at_once(),
            keys_max => keys_max,
        };
        if keys <= keys_max {
            return Ok(());
        } else if may_exceed_message || self.limits.keys_max.load(Ordering::Relaxed) > 0 {
            return Err(TransactionError::TooManyKeys(keys_max));
        }
        Err(TransactionError::TooManyKeysAtOnce(keys_max))
    }

    /// Whether the writes of a transaction with keys in these slots may refer to its other keys.
    pub(super) fn allows_references(&self, slots: impl Iterator<Item = Slot> + Clone) -> bool {
        let keys = slots.clone().take(REFERRING_KEYS_MAX + 1).count();
        keys <= REFERRING_KEYS_MAX && !self.is_large(keys) && self.have_same_replicas(slots)
    }

    /// Whether the same nodes keep all these slots.
    pub(super) fn have_same_replicas(&self, slots: impl IntoIterator<Item = Slot>) -> bool {
        let mut replicas = slots.into_iter().map(|slot| self.replicas_of([slot]));
        self.topology.is_fully_replicated() || replicas.next().is_none_or(|first| replicas.all(|other| other == first))
    }

    /// The nodes that keep any of these slots, in the order of their numbers.
    pub(super) fn replicas_of(&self, slots: impl IntoIterator<Item = Slot>) -> SmallVec<[NodeNumber; 5]> {
        let mut nodes = SmallVec::<[NodeNumber; 5]>::new();
        for slot in slots {
            for node in self.topology.replicas(slot).as_slice() {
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
}
