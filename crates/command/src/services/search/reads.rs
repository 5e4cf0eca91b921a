//! The strict reads of a follower. They are no use of their keys, and return the records of this node's store where they can.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::record::Record;
use ringkv_base::ring::Slot;
use ringkv_base::topology::Quorum;
use ringkv_base::util::lanes::Lane;
use ringkv_base::util::task::{boxed, join_all, off_thread};
use ringkv_base::value::Kind;
use ringkv_base::version::Version;
use ringkv_cluster::coordinator::{ConsistentHashingKvStore, Operation, OperationKind, QuorumError, StrictReads};
use ringkv_peer::{ReadRecord, ReadValue};
use ringkv_store::{BATCH_KEY_BYTES, Capture, CaptureReader, Lookup, NewValue, StoredRecord, Stub};

/// How often a large value is fetched from another node, while it keeps changing.
const FETCHES_MAX: usize = 3;

/// A longer part of a log is read on another thread.
const QUICK_LOG_BYTES_MAX: u64 = BATCH_KEY_BYTES as u64 / 8;

/// What a strict read has returned.
pub(super) struct Found {
    pub(super) key: Bytes,
    pub(super) slot: Slot,
    pub(super) version: Version,
    /// The record, if the key has a value of the wanted kind, and whether it is a copy that the store does not hold.
    pub(super) record: Option<(StoredRecord, bool)>,
}

/// Reads keys of which this node is a replica, in any order.
pub(super) async fn read(
    coordinator: &Arc<ConsistentHashingKvStore>,
    keys: Vec<Bytes>,
    kind: Kind,
) -> Result<Vec<Found>, QuorumError> {
    let replica = &coordinator.replica;
    let (mut found, mut by_shard) = (Vec::with_capacity(keys.len()), BTreeMap::<_, Vec<Operation>>::new());
    let is_only_replica = replica.topology.quorum.replicas == 1 || is_on(Mutation::OwnCopyIsIndexed);
    let (permit, now) = (is_only_replica.then(|| replica.topology.try_permit()).flatten(), replica.wall.now());
    for key in keys {
        let slot = Slot::of_key(&key);
        let copy = |lookup: Lookup<'_>| own_copy(lookup, kind);
        let may_read_own = permit.is_some() && coordinator.is_replica(slot) && replica.may_serve_reads(slot);
        match may_read_own.then(|| replica.store.read_accepted(slot, &key, false, now, copy)).flatten() {
            Some((version, record)) => found.push(Found { key, slot, version, record }),
            None => {
                let read = Operation { slot, key, kind: OperationKind::ReadBrief };
                by_shard.entry(replica.topology.shards().of_slot(slot)).or_default().push(read);
            }
        }
    }
    drop(permit);
    // One other replica can check all keys of a shard.
    for read in join_all(by_shard.values().map(|reads| boxed(read_shard(coordinator, reads, kind))).collect()).await {
        found.extend(read?);
    }
    Ok(without_stubs(found).await)
}

/// Reads at one moment all keys that this node's log has from `position` on. It is for keys without replicas.
/// `None` if that is not possible at present.
pub(super) async fn read_changed_at_once(
    coordinator: &ConsistentHashingKvStore,
    log: Arc<Capture>,
    position: u64,
    kind: Kind,
) -> Option<Vec<Found>> {
    let is_quick = log.with_log(|log| log.end() - position <= QUICK_LOG_BYTES_MAX)?;
    let replica = Arc::clone(&coordinator.replica);
    let read = move || {
        let copy = |lookup: Lookup<'_>| own_copy(lookup, kind);
        let copies = CaptureReader(&replica.store).changed_at_once(&log, position, replica.wall.now(), copy)?;
        let to_found = |(key, (version, record)): (Bytes, _)| Found { slot: Slot::of_key(&key), key, version, record };
        // Once a change of the members has begun, the store may have writes that are not decided.
        replica.topology.is_unreplicated().then(|| copies.into_iter().map(to_found).collect())
    };
    let found = if is_quick { read() } else { off_thread(Lane::Indexes, read).await };
    Some(without_stubs(found?).await)
}

/// Makes later writes of these keys wait at all nodes, until the result is dropped.
pub(super) async fn claim(coordinator: &Arc<ConsistentHashingKvStore>, keys: BTreeSet<Bytes>) -> Box<dyn Send + Sync> {
    let to_read = |key: Bytes| Operation { slot: Slot::of_key(&key), key, kind: OperationKind::ReadBrief };
    let reads: Vec<_> = keys.into_iter().map(to_read).collect();
    Box::new(StrictReads::new(coordinator, strict_quorum(coordinator), &reads).claim(true).await)
}

/// The version and the record of a key in this node's store, as [`Found`] has them.
fn own_copy(lookup: Lookup<'_>, kind: Kind) -> (Version, Option<(StoredRecord, bool)>) {
    let wanted = lookup.live().filter(|record| record.info().is_some_and(|info| info.kind == kind));
    (lookup.version().unwrap_or_default(), wanted.map(|record| (record.clone(), false)))
}

async fn without_stubs(found: Vec<Found>) -> Vec<Found> {
    let has_stubs = found.iter().filter_map(|found| found.record.as_ref()).any(|(record, _)| record.stub().is_some());
    if has_stubs { off_thread(Lane::Indexes, || copy_cold_values(found)).await } else { found }
}

/// Puts a copy in the place of each stub. So a search never waits for the disk, and the index counts the memory of the value.
fn copy_cold_values(mut found: Vec<Found>) -> Vec<Found> {
    found.iter().filter_map(|found| found.record.as_ref()?.0.unloaded()).for_each(Stub::announce_load);
    for (record, is_copy) in found.iter_mut().filter_map(|found| found.record.as_mut()) {
        if record.stub().is_some() {
            let value = record.to_value_once();
            let content = Record::new(record.key(), value.as_ref().map(NewValue::from), record.expires_at());
            *record = StoredRecord::detached(content, record.version());
            *is_copy = true;
        }
    }
    found
}

async fn read_shard(
    coordinator: &Arc<ConsistentHashingKvStore>,
    reads: &[Operation],
    kind: Kind,
) -> Result<Vec<Found>, QuorumError> {
    let mut found = Vec::with_capacity(reads.len());
    for (read, record) in reads.iter().zip(read_strictly(coordinator, reads).await?) {
        found.push(match to_found(coordinator, read, record, kind) {
            Some(found) => found,
            None => Box::pin(fetch(coordinator, read, kind)).await?,
        });
    }
    Ok(found)
}

/// With so many replicas, a read meets each acknowledged write, and leaves what it returns on W of them.
fn strict_quorum(coordinator: &ConsistentHashingKvStore) -> Quorum {
    let quorum = coordinator.quorum();
    Quorum { read: quorum.stale_limit().max(quorum.replicas.min(2)), ..quorum }
}

async fn read_strictly(
    coordinator: &Arc<ConsistentHashingKvStore>,
    reads: &[Operation],
) -> Result<Vec<Option<ReadRecord>>, QuorumError> {
    let mut strict = StrictReads::new(coordinator, strict_quorum(coordinator), reads).without_use();
    strict
        .read(false, coordinator.replica.wall.now())
        .await
        .into_iter()
        .map(ringkv_cluster::coordinator::Outcome::into_read)
        .collect()
}

/// `None` if the value is large, and has stayed at another node.
fn to_found(
    coordinator: &ConsistentHashingKvStore,
    read: &Operation,
    record: Option<ReadRecord>,
    kind: Kind,
) -> Option<Found> {
    let (key, slot) = (read.key.clone(), read.slot);
    let Some(ReadRecord { version, expires_at, value }) = record else {
        return Some(Found { key, slot, version: Version::default(), record: None });
    };
    let Some(value) = value.filter(|value| value.kind() == kind) else {
        return Some(Found { key, slot, version, record: None });
    };
    let record =
        match (coordinator.replica.store.record_at(slot, &key, version).filter(|own| !own.is_tombstone()), value) {
            (Some(own), _) => (own, false),
            (None, ReadValue::Whole(value)) => (
                StoredRecord::detached(Record { key: &key, value: Some(NewValue::from(&value)), expires_at }, version),
                true,
            ),
            (None, ReadValue::Summary(_)) => return None,
        };
    Some(Found { key, slot, version, record: Some(record) })
}

/// Fetches a large value. That may bring a newer version than a quorum has, so a strict read has to confirm it.
async fn fetch(
    coordinator: &Arc<ConsistentHashingKvStore>,
    read: &Operation,
    kind: Kind,
) -> Result<Found, QuorumError> {
    let version = |record: &Option<ReadRecord>| record.as_ref().map(|record| record.version);
    for _ in 0..FETCHES_MAX {
        let fetched =
            coordinator.read_whole(strict_quorum(coordinator), std::slice::from_ref(&read.key)).await?.remove(0);
        let confirmed = read_strictly(coordinator, std::slice::from_ref(read)).await?.remove(0);
        let record = if version(&fetched) == version(&confirmed) { fetched } else { confirmed };
        if let Some(found) = to_found(coordinator, read, record, kind) {
            return Ok(found);
        }
    }
    Err(QuorumError::TooFewForRead { answers: 0, needed: 1, reason: Some("a large value keeps changing".to_owned()) })
}
