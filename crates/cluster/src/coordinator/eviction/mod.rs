//! Eviction: makes room at `maxmemory`, on all replicas alike.
//!
//! A replica that dropped a key by itself would let an older copy win. So keys go in one of two ways:
//!
//! * **By a horizon**, for `allkeys-*` with several replicas. It is a committed flush marker in the past: what was last
//!   written before it is gone and refused everywhere, without a tombstone or a message per key. For LRU, old keys that
//!   were read are written again just before; for LFU, those that are read more often than a quarter of all keys.
//! * **By deletes** otherwise. Each is an update that depends on the version, so it never removes a newer write. LRU is
//!   the clock algorithm: a key that was read since the last round stays. Other replicas do not know of these reads, so there
//!   only the oldest keys go, and those that were read are written again before they are that old.
//!
//! While its disk takes no more cold values, a node evicts by deletes under every policy, since it has to pass over the cold keys.
//!
//! Keys are written again by the nodes at which they were read: see `keeping.rs`.

mod choice;
mod keeping;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use ringkv_base::codec::{Protocol, count_of};
use ringkv_base::config::MaxmemoryPolicy;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::record::Record;
use ringkv_base::ring::{SLOT_COUNT, Slot};
use ringkv_base::util::task::BoxedFuture;
use ringkv_base::version::Version;
use ringkv_peer::{PeerMessage, PeerReply, PeerRequest};
use ringkv_store::{Candidate, EvictionCursor, KeyEditor, Selection, StoredRecord};
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

use super::{Action, ConsistentHashingKvStore, Traits, Update, UpdateEngine};

use choice::{choose_horizon, choose_oldest, choose_victims, keep_mark, next_to_keep};
use keeping::Keeping;

/// How often the memory is compared with the limit, and how often while there is nothing to evict.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);
const EXHAUSTED_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after deletes have lacked their quorum. Clients may write again as soon as that is back, so it is shorter.
const NO_QUORUM_INTERVAL: Duration = Duration::from_millis(100);
/// Records and slots that are looked at before other tasks run, and once more for each such fraction above the limit.
const STEP_RECORDS: usize = 2048;
const STEP_DIVISOR: usize = 400;
const STEP_FACTOR_MAX: usize = 32;
/// Candidates among which keys are chosen to be deleted, and from which a horizon is estimated.
const DELETE_SAMPLE: usize = 256;
const HORIZON_SAMPLE: usize = 2048;
/// A node deletes keys for an excess of up to this size as if it had no other replicas, which saves rounds.
const UNSHARED_EXCESS_BYTES: usize = 128 << 10;

/// In percent of the limit: how far deletes make room at most, and a horizon.
const DELETE_TARGET: usize = 99;
const HORIZON_TARGET: usize = 95;
/// From this percentage on, the keys that were read are written again ahead of time: those above the next one at least, and
/// those above the last if there is work to do.
const KEEP_FROM: usize = 98;
const KEEP_AHEAD: usize = 92;
const KEEP_TARGET: usize = 90;

/// Where a node learns of a change of the policy that it has missed.
pub trait PolicySource: Send {
    /// Puts such a change in force. False if the node cannot know whether there is one.
    fn refresh(&mut self) -> BoxedFuture<'_, bool>;
}

/// How an attempt to make room has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Attempt {
    /// There is room, or more is on its way.
    Succeeded,
    /// There are keys to evict, but their deletes fail as the writes of clients do. Those get the error that names the cause.
    LacksQuorum,
    /// Nothing can be evicted, so writes get `OOM`.
    Exhausted,
}

struct Evictor {
    coordinator: Arc<ConsistentHashingKvStore>,
    engine: Arc<UpdateEngine>,
    cursor: EvictionCursor,
    /// Whether the keys that were read were written again since the last horizon.
    has_kept: bool,
    /// For deletes: that is due again when few keys up to this version are left.
    keep_mark: Version,
    /// The memory in use when the keys were last compared with that.
    marked_at_bytes: usize,
    /// Records and slots since other tasks ran.
    work: usize,
}

/// Evicts keys whenever this node is at its `maxmemory`, until the future is dropped.
pub fn run(engine: Arc<UpdateEngine>, mut source: Box<dyn PolicySource>) -> BoxedFuture<'static> {
    Box::pin(async move {
        let keeper = Evictor::new(Arc::clone(&engine));
        tokio::join!(evict(Evictor::new(engine), &mut *source), keeper.serve_keep_requests());
    })
}

async fn evict(mut evictor: Evictor, source: &mut dyn PolicySource) {
    let node = Arc::clone(&evictor.coordinator.node);
    loop {
        evictor.apply_horizon().await;
        let (memory, policy) = (&node.memory, node.memory.policy());
        if memory.limit() == 0 || policy == MaxmemoryPolicy::NoEviction {
            memory.changed.notified().await;
            continue;
        }
        let attempt = match evictor.goes_by_horizon(policy) {
            true => evictor.raise_horizon(policy, source).await,
            false => evictor.delete_keys(policy, source).await,
        };
        memory.is_exhausted.store(attempt == Attempt::Exhausted, Ordering::Relaxed);
        match attempt {
            Attempt::Succeeded => _ = timeout(CHECK_INTERVAL, memory.changed.notified()).await,
            Attempt::LacksQuorum => sleep(NO_QUORUM_INTERVAL).await,
            Attempt::Exhausted => _ = timeout(EXHAUSTED_INTERVAL, memory.changed.notified()).await,
        }
    }
}

impl Evictor {
    fn new(engine: Arc<UpdateEngine>) -> Self {
        let coordinator = Arc::clone(&engine.coordinator);
        // Nodes that reach their limits together begin with different keys.
        let first = usize::from(SLOT_COUNT) * coordinator.replica.number.as_usize()
            / coordinator.replica.topology.number_limit();
        let cursor = EvictionCursor::at(Slot::all().nth(first).unwrap_or(Slot::FIRST));
        Self {
            coordinator,
            engine,
            cursor,
            has_kept: false,
            keep_mark: Version::default(),
            marked_at_bytes: 0,
            work: 0,
        }
    }

    /// The bytes in use beyond a percentage of the limit; none without a limit.
    fn bytes_above(&self, percent: usize) -> usize {
        match self.coordinator.node.memory.key_limit() {
            0 => 0,
            limit => self.coordinator.node.memory.lasting_bytes().saturating_sub((limit / 100).saturating_mul(percent)),
        }
    }

    /// The same without the share of the indexes, which the keys take with them.
    fn key_bytes_above(&self, percent: usize) -> usize {
        let indexes = &self.coordinator.node.memory.indexes;
        let key_bytes = self.coordinator.replica.store.used_bytes().max(1);
        let index_bytes = indexes.bytes().saturating_sub(indexes.freed_later(key_bytes));
        let share = (self.bytes_above(percent) as u128 * key_bytes as u128).div_ceil((key_bytes + index_bytes) as u128);
        usize::try_from(share).unwrap_or(usize::MAX)
    }

    /// How many times more work than usual is done at once, to keep up with the clients.
    fn urgency(&self) -> usize {
        (1 + self.bytes_above(100) / (self.coordinator.node.memory.key_limit() / STEP_DIVISOR).max(1))
            .min(STEP_FACTOR_MAX)
    }

    async fn pace(&mut self, records: usize) {
        self.work += 1 + records;
        if self.work >= STEP_RECORDS && self.work >= STEP_RECORDS * self.urgency() {
            self.work = 0;
            yield_now().await;
        }
    }

    /// The next `count` candidates or some more; fewer if there are no more in all slots.
    async fn sample(&mut self, selection: (Selection, bool), count: usize) -> Vec<Candidate> {
        let (mut sample, now) = (Vec::new(), self.coordinator.replica.wall.now());
        // A slot that was begun is visited again.
        let mut slots_left = SLOT_COUNT + u16::from(self.cursor != EvictionCursor::at(self.cursor.slot));
        while sample.len() < count && slots_left > 0 {
            let slot = self.cursor.slot;
            let records = self.coordinator.replica.store.find_candidates(&mut self.cursor, selection, now, &mut sample);
            slots_left -= u16::from(self.cursor.slot != slot);
            self.pace(records).await;
        }
        sample
    }

    /// Whether the limit is reached, and `policy` is known to be still in force.
    async fn is_due(&self, policy: MaxmemoryPolicy, source: &mut dyn PolicySource) -> bool {
        let memory = &self.coordinator.node.memory;
        let seems_due = || memory.needs_eviction() && memory.policy() == policy;
        seems_due() && source.refresh().await && seems_due()
    }

    /// Whether all keys go that are older than some version.
    fn goes_by_horizon(&self, policy: MaxmemoryPolicy) -> bool {
        let replica = &self.coordinator.replica;
        policy.covers_all_keys() && replica.topology.quorum.replicas > 1 && !replica.store.spares_cold_keys()
    }

    /// Deletes keys if the limit is reached.
    async fn delete_keys(&mut self, policy: MaxmemoryPolicy, source: &mut dyn PolicySource) -> Attempt {
        let replica = Arc::clone(&self.coordinator.replica);
        let is_volatile = !policy.covers_all_keys();
        // Little room is made at a time, so that new records get blocks that are still in the cache.
        loop {
            let spares_cold_keys = replica.store.spares_cold_keys();
            // To write the cold keys again that are in use would bring their values into a memory that they cannot leave.
            let goes_by_age = replica.topology.quorum.replicas > 1
                && matches!(policy, MaxmemoryPolicy::VolatileLru | MaxmemoryPolicy::VolatileLfu)
                && !spares_cold_keys;
            if goes_by_age {
                self.keep_from_deletes().await;
            }
            if self.goes_by_horizon(policy) || !self.is_due(policy, source).await {
                return Attempt::Succeeded;
            }
            let count = DELETE_SAMPLE * self.urgency();
            let mut sample = Vec::new();
            if spares_cold_keys {
                sample = self.sample((Selection::InMemory { is_volatile }, true), count).await;
            }
            if sample.is_empty() {
                let selection = if is_volatile { Selection::Volatile } else { Selection::All };
                sample = self.sample((selection, !goes_by_age), count).await;
            }
            if sample.is_empty() {
                return Attempt::Exhausted;
            }
            match goes_by_age {
                true => choose_oldest(&mut sample, self.bytes_to_delete()),
                false => choose_victims(&mut sample, policy, self.bytes_to_delete()),
            }
            if self.delete_victims(sample).await.is_none() {
                // Where a plain write needs fewer replicas than a delete, clients could go on filling this node.
                let quorum = replica.topology.quorum;
                return if quorum.write < quorum.update_quorum() { Attempt::Exhausted } else { Attempt::LacksQuorum };
            }
        }
    }

    /// Deletes keys that are not in use here, for as long as a write waits for their room. False if that is not possible.
    async fn delete_for_waiting_write(&mut self, policy: MaxmemoryPolicy) -> bool {
        let node = Arc::clone(&self.coordinator.node);
        while node.replica.working_memory.has_waiting_write() && node.memory.needs_eviction() {
            let mut sample = self.sample((Selection::All, false), DELETE_SAMPLE * self.urgency()).await;
            choose_victims(&mut sample, policy, self.bytes_to_delete());
            if sample.is_empty() || self.delete_victims(sample).await.is_none() {
                return false;
            }
        }
        true
    }

    /// One round of deletes. `None` if all of them have failed.
    async fn delete_victims(&mut self, victims: Vec<Candidate>) -> Option<()> {
        let mean_bytes = victims.iter().map(|victim| victim.bytes).sum::<usize>() / victims.len().max(1);
        let deleted = match self.delete_locally(&victims) {
            0 => self.change(victims, "DELETE").await?,
            deleted => deleted,
        };
        let memory = &self.coordinator.node.memory;
        memory.indexes.note_evicted(deleted * mean_bytes);
        memory.evicted_keys.fetch_add(deleted as u64, Ordering::Relaxed);
        memory.is_exhausted.store(false, Ordering::Relaxed);
        self.apply_horizon().await;
        if deleted == 0 {
            // The keys were read, or this replica is behind the others.
            sleep(Duration::from_millis(1)).await;
        }
        Some(())
    }

    /// How much one round of deletes is to free. All replicas of a large value exceed their limits at the same moment, and the
    /// deletes of each free memory at the others. So each takes only its share of such an excess.
    fn bytes_to_delete(&self) -> usize {
        let replicas = usize::from(self.coordinator.replica.topology.quorum.replicas);
        let shared = self.key_bytes_above(100).saturating_sub(UNSHARED_EXCESS_BYTES);
        self.key_bytes_above(DELETE_TARGET).saturating_sub(shared - shared / replicas)
    }

    /// Writes the keys again that were read and that this node may delete soon for their age.
    async fn keep_from_deletes(&mut self) {
        let used = self.coordinator.replica.store.used_bytes();
        if self.bytes_above(KEEP_FROM) == 0 || std::mem::replace(&mut self.marked_at_bytes, used) == used {
            return;
        }
        let mut sample = self.sample((Selection::Volatile, false), DELETE_SAMPLE).await;
        if let Some((needed, up_to)) = next_to_keep(&mut sample, self.keep_mark) {
            self.keep_everywhere(needed, up_to).await;
            self.keep_mark = keep_mark(&mut self.sample((Selection::Volatile, false), DELETE_SAMPLE).await);
        }
    }

    /// Deletes keys without the cost of updates, as far as they have no other replica and no events to publish. Returns
    /// how many.
    fn delete_locally(&self, keys: &[Candidate]) -> usize {
        let (coordinator, replica) = (&self.coordinator, &self.coordinator.replica);
        let node = &self.coordinator.node;
        if !replica.is_disk_well() || node.subscriptions.events.active().is_some() {
            return 0;
        }
        let now = replica.wall.now();
        let delete = |&Candidate { slot, ref record, version, .. }| {
            replica.store.edit(slot, now, |editor| {
                let is_due = coordinator.is_only_replica(slot)
                    && editor.look_up(record.key()).live().map(StoredRecord::version) == Some(version);
                if is_due {
                    editor.stamp_and_write(Record::new(record.key(), None, None), |newest| {
                        coordinator.stamp_above(newest, now)
                    });
                }
                usize::from(is_due)
            })
        };
        keys.iter().map(delete).sum()
    }

    /// Sends REVICT for each key. Returns how many have changed; `None` if all updates have failed.
    async fn change(&self, keys: Vec<Candidate>, action: &'static str) -> Option<usize> {
        let update = |Candidate { record, version, .. }| {
            let key = Bytes::copy_from_slice(record.key());
            let words = match is_on(Mutation::EvictionAsTombstone) && action == "DELETE" {
                true => vec!["PEXPIREAT".into(), key.clone(), "0".into()],
                false => words_of_change(&key, version, action),
            };
            Update::new(Action::Command(words), [key].into(), Traits::empty(), Protocol::Resp2)
        };
        let results = self.engine.update(keys.into_iter().map(update).collect()).await;
        let counts: Vec<_> =
            results.iter().filter(|result| result.is_done()).filter_map(|result| count_of(result.bytes())).collect();
        (results.is_empty() || !counts.is_empty()).then(|| counts.iter().sum())
    }

    /// Raises the horizon if the limit is reached.
    async fn raise_horizon(&mut self, policy: MaxmemoryPolicy, source: &mut dyn PolicySource) -> Attempt {
        let (node, replica) = (Arc::clone(&self.coordinator.node), Arc::clone(&self.coordinator.replica));
        let keeps_read_keys = policy != MaxmemoryPolicy::AllKeysRandom;
        if !node.memory.needs_eviction() {
            if keeps_read_keys
                && self.bytes_above(KEEP_FROM) > 0
                && !std::mem::replace(&mut self.has_kept, true)
                && let Some((needed, up_to)) = self.estimate_horizons(KEEP_AHEAD).await
            {
                self.keep_everywhere(needed, up_to).await;
            }
            return Attempt::Succeeded;
        }
        if node.memory.delays_horizon() || !self.is_due(policy, source).await {
            return Attempt::Succeeded;
        }
        let Some((mut horizon, up_to)) = self.estimate_horizons(HORIZON_TARGET).await else {
            return Attempt::Exhausted;
        };
        let keeping = if keeps_read_keys { self.keep_everywhere(horizon, up_to).await } else { Keeping::Done };
        if keeping == Keeping::DelaysWrite && self.delete_for_waiting_write(policy).await {
            return Attempt::Succeeded;
        }
        if keeping != Keeping::Done {
            // Much has been written meanwhile, and there is no time to save what is in use.
            horizon = self.estimate_horizons(HORIZON_TARGET).await.map_or(horizon, |(later, _)| later);
        }
        if self.is_due(policy, source).await && self.new_horizon().is_none() && !node.memory.delays_horizon() {
            if is_on(Mutation::EvictionOfOneNode) {
                Slot::all().for_each(|slot| drop(replica.store.discard(slot, horizon, replica.wall.now())));
                return Attempt::Succeeded;
            }
            if node.memory.raise_horizon(horizon, replica.wall.now()) != PeerReply::Ok {
                return Attempt::Exhausted;
            }
        }
        Attempt::Succeeded
    }

    /// The horizons that would bring the memory down to a percentage of the limit, and to [`KEEP_TARGET`].
    async fn estimate_horizons(&mut self, percent: usize) -> Option<(Version, Version)> {
        let (node, replica) = (Arc::clone(&self.coordinator.node), Arc::clone(&self.coordinator.replica));
        let (selection, tombstone_bytes) = match node.memory.counted_tombstone_bytes() {
            0 => (Selection::All, 0),
            _ => (Selection::WithTombstones, replica.store.tombstone_bytes()),
        };
        let mut sample = self.sample((selection, false), HORIZON_SAMPLE).await;
        let mut total = replica.store.used_bytes() + replica.store.cold().bytes() + tombstone_bytes;
        if sample.len() >= HORIZON_SAMPLE {
            // A large value among the candidates would make the others seem to stand for fewer keys than they do, and too many would go.
            let mean_bytes = sample.iter().map(|candidate| candidate.bytes).sum::<usize>() / sample.len();
            total = total.max(mean_bytes.saturating_mul(replica.store.counts().live_keys));
        }
        let mut horizon = |percent| choose_horizon(&mut sample, self.key_bytes_above(percent), total);
        horizon(percent).zip(horizon(KEEP_TARGET))
    }

    /// A horizon that the slots have yet to apply.
    fn new_horizon(&self) -> Option<Version> {
        let store = &self.coordinator.replica.store;
        Some(store.flush_markers().committed.of_all()).filter(|&horizon| horizon > store.flush_marker())
    }

    /// Passes a new horizon on to the peers, and then drops what is before it. A peer that misses this gets it as any
    /// flush marker: in the handshake, or when replicas compare.
    async fn apply_horizon(&mut self) {
        let (node, replica) = (Arc::clone(&self.coordinator.node), Arc::clone(&self.coordinator.replica));
        let Some(horizon) = self.new_horizon() else { return };
        for peer in replica.topology.numbers().filter(|&node| node != replica.number) {
            let message = PeerMessage::from(PeerRequest::Evict { horizon });
            drop(self.coordinator.peers.exchange(peer, message));
        }
        for slot in Slot::all() {
            let newest = self.new_horizon().unwrap_or(horizon);
            loop {
                let page = replica.store.evict_page(slot, newest, replica.wall.now());
                node.memory.evicted_keys.fetch_add(page.values.into(), Ordering::Relaxed);
                node.memory.indexes.note_evicted(page.bytes);
                self.pace(page.visited).await;
                if page.is_last {
                    break;
                }
            }
        }
        drop(replica.flush_committed(horizon.into(), replica.wall.now()));
        self.has_kept = false;
    }
}

fn words_of_change(key: &Bytes, version: Version, action: &'static str) -> Vec<Bytes> {
    vec!["REVICT".into(), key.clone(), Bytes::copy_from_slice(&version.to_text()), action.into()]
}

#[cfg(test)]
mod tests {
    use ringkv_peer::messages::golden::forwarded_words;

    use super::*;

    #[test]
    fn changes_keep_their_golden_bytes() {
        let version = Version::parse(b"0000000000000009-0002-000000000007").unwrap();
        for action in ["DELETE", "KEEP"] {
            assert_eq!(words_of_change(&"k".into(), version, action), forwarded_words(&format!("eviction:{action}")));
        }
    }
}
