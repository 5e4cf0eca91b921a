//! This node as a source: it keeps a log of changed keys for the followers of each set of prefixes, and answers their questions.
//!
//! A question has all that the answer needs, so a source need not know the index. A log ends when nobody asks for it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use foldhash::HashMap;
use parking_lot::Mutex;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::util::vec_map::VecMap;
use ringkv_base::version::{Incarnation, Version};
use ringkv_cluster::replica::{Charge, Replica};
use ringkv_peer::Release;
use ringkv_store::{BATCH_KEY_BYTES, BATCH_KEYS, Capture, CaptureReader, Position, Prefixes, TransactionWrite};
use tokio::time::Instant;

use super::listings::Listings;
use super::messages::{Answer, Cursor, Question};

/// A follower that has not asked for so long loses its place. For one that is idle, its node asks.
pub(super) const LEASE: Duration = Duration::from_secs(30);

/// While so many followers have keys to read, further ones are told this fraction of a batch. So their memory is bounded together.
const BUSY_FOLLOWERS_MAX: usize = 32;
const SMALL_BATCH_DIVISOR: usize = 64;

/// The logs of this node.
pub(super) struct Logs {
    table: Mutex<Table>,
    /// The followers that were told more than a small batch, and have not asked since.
    busy: Mutex<BTreeSet<Version>>,
    listings: Mutex<(Listings, Charge)>,
}

#[derive(Default)]
struct Table {
    by_id: BTreeMap<Version, Log>,
    ids: BTreeMap<Prefixes, Version>,
}

struct Log {
    capture: Arc<Capture>,
    /// A node discards records only under another placement or as another incarnation, so either ends the log.
    began_in: (u64, Incarnation),
    /// The position of each follower, and when it has asked last.
    readers: VecMap<Version, (u64, Instant)>,
}

impl Log {
    fn ends_at(&self, cursor: Cursor) -> bool {
        self.capture.with_log(|log| log.end()) == Some(cursor.position)
    }
}

impl Logs {
    pub(super) fn new(replica: &Replica) -> Self {
        Self {
            table: Mutex::default(),
            busy: Mutex::default(),
            listings: Mutex::new((Listings::default(), replica.working_memory.charge(0))),
        }
    }

    /// Answers a follower at the node `from`, or says why this node is no source at present.
    pub(super) fn answer(
        &self,
        replica: &Replica,
        from: NodeNumber,
        question: &Question,
        definitions: u64,
    ) -> Result<Answer, String> {
        let began_in = check(replica, question.epoch)?;
        let (capture, mut cursor, end) =
            self.find_place(replica, question).ok_or("has no memory for the changed keys")?;
        let is_new = question.cursor != Some(cursor);
        let (store, shards) = (CaptureReader(&replica.store), replica.topology.shards());
        let is_shared =
            |slot| [from, replica.number].iter().all(|node| shards.replicas(shards.of_slot(slot)).contains(node));
        let mut changed = Vec::new();
        let mut writes = Vec::new();
        self.busy.lock().remove(&question.reader);
        let divisor = if self.busy.lock().len() < BUSY_FOLLOWERS_MAX { 1 } else { SMALL_BATCH_DIVISOR };
        if is_on(Mutation::NewSourceListsNothing) {
            cursor.listed = Position::END;
        }
        if cursor.listed < Position::END {
            (changed, cursor.listed) = self.list(store, question, (cursor.listed, is_new), divisor);
        } else if cursor.position < end {
            let batch = capture.with_log(|log| log.read(cursor.position, divisor)).flatten();
            let batch = batch.ok_or("has lost the changed keys")?;
            changed = batch.keys;
            cursor.position = batch.end;
            if from == replica.number || replica.peer_has(from, Release::V0_7) {
                writes = batch.transaction_writes;
            }
        }
        let key_bytes: usize = changed.iter().map(Bytes::len).sum();
        if divisor == 1
            && (changed.len() > BATCH_KEYS / SMALL_BATCH_DIVISOR || key_bytes > BATCH_KEY_BYTES / SMALL_BATCH_DIVISOR)
        {
            self.busy.lock().insert(question.reader);
        }
        // A change is logged under the lock of its slot, so these versions are at least those of the logged changes.
        let with_version = |key: Bytes| {
            let slot = Slot::of_key(&key);
            is_shared(slot).then(|| (store.version_of(slot, &key), key)).map(|(version, key)| (key, version))
        };
        let shown: Vec<_> = question.keys.iter().cloned().chain(changed).filter_map(with_version).collect();
        let transaction_writes = by_positions(&writes, &shown);
        match check(replica, question.epoch)? == began_in && !capture.is_lost() {
            true => Ok(Answer { is_new, cursor, end, shown, definitions, transaction_writes }),
            false => Err("has lost the changed keys".to_owned()),
        }
    }

    /// The next keys of the listing of a follower, and the position behind them.
    fn list(
        &self,
        store: CaptureReader<'_>,
        question: &Question,
        (from, is_new): (Position, bool),
        divisor: usize,
    ) -> (Vec<Bytes>, Position) {
        let has_others = self.table.lock().ids.len() > 1;
        self.with_listings(|listings| {
            if is_new {
                listings.end(question.reader);
            }
            listings.seek(question.reader, &copy_of(&question.prefixes), from);
            // After a start all followers begin at once. By their second questions, the walk knows of them all.
            if is_new && has_others {
                return (Vec::new(), from);
            }
            listings.next(&|from, wanted| store.names(from, |key| wanted.has(key)), question.reader, divisor)
        })
    }

    fn with_listings<T>(&self, act: impl FnOnce(&mut Listings) -> T) -> T {
        let (listings, charge) = &mut *self.listings.lock();
        let result = act(listings);
        charge.resize(listings.memory());
        result
    }

    /// Whether the log of this cursor may have keys behind it.
    pub(super) fn has_changes(&self, cursor: Cursor) -> bool {
        self.table.lock().by_id.get(&cursor.log).is_none_or(|log| !log.ends_at(cursor))
    }

    /// The log of this cursor, unless it has ended.
    pub(super) fn capture(&self, cursor: Cursor) -> Option<Arc<Capture>> {
        self.table.lock().by_id.get(&cursor.log).map(|log| Arc::clone(&log.capture))
    }

    /// Returns once the log of this cursor has keys behind it.
    pub(super) async fn until_changed(&self, cursor: Cursor) {
        if let Some(capture) = self.capture(cursor) {
            capture.until_logged(cursor.position).await;
        }
    }

    /// Those of these followers that a question would tell something. The others keep their places.
    pub(super) fn with_news(
        &self,
        replica: &Replica,
        epoch: u64,
        places: &[(Version, Option<Cursor>)],
    ) -> Vec<Version> {
        let Ok(began_in) = check(replica, epoch) else { return Vec::new() };
        let (mut table, now) = (self.table.lock(), Instant::now());
        let mut renew = |reader: Version, cursor: Cursor| {
            self.busy.lock().remove(&reader);
            let log = table.by_id.get_mut(&cursor.log).filter(|log| log.began_in == began_in && log.ends_at(cursor))?;
            // A follower that has come further asks once more, so that the log drops what it has read.
            log.readers.get_mut(&reader).filter(|(position, _)| *position == cursor.position)?.1 = now;
            Some(())
        };
        places
            .iter()
            .filter(|&&(reader, cursor)| cursor.and_then(|cursor| renew(reader, cursor)).is_none())
            .map(|&(reader, _)| reader)
            .collect()
    }

    /// Forgets the followers that have gone, and ends the logs that have none.
    pub(super) fn expire(&self, replica: &Replica) {
        let (now, mut readers) = (Instant::now(), BTreeSet::new());
        let mut table = self.table.lock();
        let Table { by_id, ids } = &mut *table;
        by_id.retain(|_, log| {
            log.readers.retain(|_, (_, asked_at)| now < *asked_at + LEASE);
            readers.extend(log.readers.keys().copied());
            if log.readers.is_empty() {
                CaptureReader(&replica.store).close(&log.capture);
            }
            !log.readers.is_empty()
        });
        ids.retain(|_, id| by_id.contains_key(id));
        drop(table);
        self.busy.lock().retain(|reader| readers.contains(reader));
        self.with_listings(|listings| listings.keep_only(&readers));
    }

    /// The capture for a question, the place of its follower there, and the end of its log. What no follower needs any more is dropped.
    fn find_place(&self, replica: &Replica, question: &Question) -> Option<(Arc<Capture>, Cursor, u64)> {
        let Table { by_id, ids } = &mut *self.table.lock();
        let (store, began_in) = (CaptureReader(&replica.store), (replica.topology.epoch, replica.incarnation()));
        let is_current =
            |log: &Log| (log.began_in == began_in || is_on(Mutation::IndexIgnoresSwitch)) && !log.capture.is_lost();
        let id = ids.get(&question.prefixes).copied().filter(|id| is_current(&by_id[id])).unwrap_or_else(|| {
            let (id, prefixes) = (replica.next_id(), copy_of(&question.prefixes));
            by_id.insert(id, Log { capture: store.open_log(prefixes.clone()), began_in, readers: VecMap::new() });
            if let Some(outdated) = ids.insert(prefixes, id).and_then(|id| by_id.remove(&id)) {
                store.close(&outdated.capture);
            }
            id
        });
        let Log { capture, readers, .. } = by_id.get_mut(&id)?;
        capture.with_log(|log| {
            // A listing is finished even if the log has moved on meanwhile. Otherwise quick writers could keep it from ever ending.
            let is_usable =
                |cursor: &Cursor| cursor.log == id && (cursor.listed < Position::END || log.has(cursor.position));
            let begun = Cursor { log: id, listed: Position::default(), position: log.end() };
            let cursor = question.cursor.filter(is_usable).unwrap_or(begun);
            readers.insert(question.reader, (cursor.position, Instant::now()));
            log.trim(readers.values().map(|&(position, _)| position).min().unwrap_or_default());
            (Arc::clone(capture), cursor, log.end())
        })
    }
}

/// Those of these writes whose keys are shown, with the positions of the keys in place of their names.
fn by_positions(writes: &[(Bytes, TransactionWrite)], shown: &[(Bytes, Version)]) -> Vec<(usize, TransactionWrite)> {
    if writes.is_empty() {
        return Vec::new();
    }
    let positions: HashMap<&Bytes, usize> = shown.iter().map(|(key, _)| key).zip(0..).collect();
    writes.iter().filter_map(|(key, write)| Some((*positions.get(key)?, *write))).collect()
}

/// The epoch and the incarnation of this node, if it is a source for a follower of `epoch`.
fn check(replica: &Replica, epoch: u64) -> Result<(u64, Incarnation), &'static str> {
    // While this node is paused, others may have switched, and may write without it.
    if (replica.topology.is_paused() || epoch != replica.topology.epoch) && !is_on(Mutation::IndexIgnoresSwitch) {
        return Err("is changing its members or quorums");
    } else if replica.syncing.count() > 0 && !is_on(Mutation::SyncingSourceCounts) {
        return Err("has not caught up");
    }
    Ok((epoch, replica.incarnation()))
}

/// Prefixes are kept for long, and the buffer of a question is not.
fn copy_of(prefixes: &Prefixes) -> Prefixes {
    Prefixes(prefixes.0.iter().map(|prefix| Bytes::copy_from_slice(prefix)).collect())
}
