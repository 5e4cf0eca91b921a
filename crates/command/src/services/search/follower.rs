//! The task that keeps one index up to date. It carries out what `sources.rs` decides.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use foldhash::{HashMap, HashSet};
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::util::lanes::Lane;
use ringkv_base::util::task::{self, off_thread};
use ringkv_base::version::Version;
use ringkv_cluster::coordinator::QuorumError;
use ringkv_cluster::node::IndexStage;
use ringkv_cluster::replica::{FanOut, Patience, Replica};
use ringkv_peer::{PeerReply, PeerResponse};
use ringkv_search::Index;
use ringkv_store::{LOG_BYTES_MAX, Position, Prefixes, StoredRecord};
use tokio::time::{Instant, interval, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::copies::FormerCopies;
use super::followed::{Content, Followed, Refreshed, State, Waiter};
use super::idle::{IDLE_INTERVAL, Idle};
use super::indexes::Indexes;
use super::logs::LEASE;
use super::messages::{Answer, Failure, Question, Request};
use super::reads::{Found, read};
use super::room::{IndexRoom, refusal};
use super::sources::{Progress, Sources};
use super::wire::Wire;

/// Without searches, a refresh begins so long after a change at this node, and otherwise when a source has news.
const CHANGE_DELAY: Duration = Duration::from_millis(100);
/// A smaller step of the clock is not worth a listing of all keys.
const CLOCK_STEP_MS: u64 = 1000;
/// So many documents that are due are read at a time.
const DUE_KEYS_MAX: usize = 1024;
/// So many absent keys are remembered within a refresh, by all followers together.
const ABSENT_KEYS_MAX: usize = 1 << 16;

/// Gives each index a follower, and ends the logs and cursors that nobody reads, until the future is dropped.
pub(super) async fn run_all(indexes: &Arc<Indexes>) {
    let mut generations = indexes.definitions.generation.subscribe();
    let mut followers: Vec<(Arc<Followed>, AbortOnDropHandle<()>)> = Vec::new();
    let mut expiry = interval(LEASE);
    loop {
        let wanted = indexes.with_formers();
        let address = |followed: &Arc<Followed>| Arc::as_ptr(followed).addr();
        let mut unfollowed: HashSet<usize> = wanted.iter().map(address).collect();
        for (followed, task) in
            followers.extract_if(.., |(followed, _)| !unfollowed.remove(&address(followed))).collect::<Vec<_>>()
        {
            task.abort();
            drop(task.await);
            task::spawn_blocking(move || drop(followed));
        }
        for followed in wanted {
            if unfollowed.remove(&address(&followed)) {
                let task = tokio::spawn(task::boxed(follow(Arc::clone(indexes), Arc::clone(&followed))));
                followers.push((followed, AbortOnDropHandle::new(task)));
            }
        }
        tokio::select! {
            biased;
            _ = generations.changed() => {}
            () = indexes.former_has_ended.notified() => {}
            _ = expiry.tick() => {
                indexes.logs.expire(&indexes.coordinator.replica);
                indexes.cursors.expire();
            }
        }
    }
}

/// Keeps an index up to date. Whenever it does not fit into memory, a new follower begins later with an empty one.
async fn follow(indexes: Arc<Indexes>, followed: Arc<Followed>) {
    struct CloseOnDrop<'a>(&'a Followed);
    impl Drop for CloseOnDrop<'_> {
        fn drop(&mut self) {
            self.0.close();
        }
    }
    let _close = CloseOnDrop(&followed);
    let build = if followed.defined_at < indexes.started_at { IndexStage::Rebuild } else { IndexStage::FirstBuild };
    let room = Arc::new(IndexRoom::new(Arc::clone(&indexes.coordinator.node), Arc::clone(&followed), build));
    for drops in 0.. {
        let mut follower = Follower::new(Arc::clone(&indexes), Arc::clone(&followed), Arc::clone(&room), drops);
        let bytes = follower.run().await;
        let state = State { has_failed: true, is_out_of_memory: true, ..State::default() };
        if !std::mem::replace(&mut *followed.state.lock(), state).is_out_of_memory {
            tracing::warn!(
                bytes,
                "dropped a search index that does not fit into memory; it is built again once there is room"
            );
        }
        follower.end(&Err(refusal()));
        let build_time = follower.began_at.map(|at| at.elapsed()).unwrap_or_default();
        drop(follower);
        room.wait_for_room(bytes, build_time).await;
    }
}

struct Follower {
    indexes: Arc<Indexes>,
    replica: Arc<Replica>,
    followed: Arc<Followed>,
    id: Version,
    /// The epoch of the sources, once it has any.
    epoch: Option<u64>,
    sources: Sources,
    asked: FanOut,
    /// The searches that wait for the running refresh, if one runs.
    running: Option<Vec<Waiter>>,
    began_at: Option<Instant>,
    has_other_definitions: bool,
    /// The latest time by which it has judged whether documents have expired.
    judged_at: UnixMs,
    /// The keys that were read in the latest refresh and are no documents, with their versions.
    absent: HashMap<Bytes, Version>,
    room: Arc<IndexRoom>,
    /// How often the index was dropped before this follower began.
    drops: u64,
    /// Set once it has been dropped again: its size then.
    dropped_bytes: Option<usize>,
    /// The evictions before the running refresh.
    evicted: u64,
    former_copies: FormerCopies,
}

impl Follower {
    fn new(indexes: Arc<Indexes>, followed: Arc<Followed>, room: Arc<IndexRoom>, drops: u64) -> Self {
        let replica = Arc::clone(&indexes.coordinator.replica);
        Self {
            id: replica.next_id(),
            epoch: None,
            sources: Sources::new(&replica.topology, replica.number),
            asked: FanOut::default(),
            running: None,
            began_at: None,
            has_other_definitions: false,
            judged_at: UnixMs(0),
            absent: HashMap::default(),
            room,
            drops,
            dropped_bytes: None,
            evicted: 0,
            former_copies: FormerCopies::default(),
            indexes,
            replica,
            followed,
        }
    }

    /// Runs until the index is dropped for lack of memory, and returns its size then.
    async fn run(&mut self) -> usize {
        loop {
            if let Some(bytes) = self.dropped_bytes {
                return bytes;
            }
            if self.running.is_none() && self.began_at.is_some_and(|at| at.elapsed() >= IDLE_INTERVAL) {
                self.wait_while_idle().await;
            }
            self.follow_topology().await;
            self.former_copies.forget_unused(&self.followed);
            if self.running.is_none() {
                self.begin_if_due().await;
            } else if is_on(Mutation::RunningRefreshIsJoined) {
                self.running.get_or_insert_default().extend(self.followed.take_waiters());
            }
            self.ask_peers();
            let asks_itself = self.sources.to_ask().any(|node| node == self.replica.number);
            if asks_itself {
                self.ask_itself().await;
            }
            // An answer that has arrived is taken first, also while this node has much to tell itself.
            if !self.conclude()
                && let Some((node, response)) = self.next_response(asks_itself).await
            {
                self.take(node, answer_in(response)).await;
                self.conclude();
            }
        }
    }

    /// Waits for a search or a change, unless something is left to do.
    async fn wait_while_idle(&mut self) {
        let state = *self.followed.state.lock();
        let may_wait = state.is_built && !state.has_failed && state.former_memory == 0;
        let Some(cursors) = self.sources.idle_cursors().filter(|_| may_wait) else { return };
        let Some(own) = self.sources.cursor(self.replica.number).filter(|&own| !self.indexes.logs.has_changes(own))
        else {
            return;
        };
        self.absent = HashMap::default();
        let due_at = self.followed.read().await.index.next_due();
        let idle = Idle {
            reader: self.id,
            epoch: self.epoch.unwrap_or_default(),
            cursors,
            due_at,
            room: Arc::downgrade(&self.room),
        };
        let changed = async {
            self.indexes.logs.until_changed(own).await;
            sleep(CHANGE_DELAY).await;
        };
        tokio::select! {
            biased;
            () = self.followed.until_awaited() => {}
            () = changed => {}
            () = self.indexes.idle.wait(idle) => {}
        }
    }

    /// The next response of a peer. `None` if there is something else to do first, which there is if it `is_busy`.
    async fn next_response(&mut self, is_busy: bool) -> Option<(NodeNumber, PeerResponse)> {
        let is_idle = self.running.is_none();
        let has_more = is_busy && self.sources.to_ask().next().is_some();
        tokio::select! {
            biased;
            response = self.asked.next(Patience::UntilDown), if !self.asked.is_empty() => response,
            () = tokio::task::yield_now(), if has_more => None,
            () = self.followed.until_awaited(), if is_idle => None,
            () = sleep(CHANGE_DELAY) => None,
        }
    }

    /// After a switch, gives the documents their new shards and begins with new sources.
    async fn follow_topology(&mut self) {
        let topology = &*self.replica.topology;
        if self.epoch == Some(topology.epoch) {
            return;
        }
        let is_first = self.epoch.replace(topology.epoch).is_none();
        if is_first || !is_on(Mutation::IndexIgnoresSwitch) {
            (self.sources, self.asked) = (Sources::new(topology, self.replica.number), FanOut::default());
        }
        let (epoch, shards, own) = (topology.epoch, topology.shards().clone(), self.replica.number);
        self.end(&Err(Failure::Outdated));
        self.began_at = None;
        let shard_of = move |key: &[u8]| {
            Some(shards.of_slot(Slot::of_key(key))).filter(|&shard| shards.replicas(shard).contains(&own))
        };
        self.change(is_first, move |content| {
            content.index.reassign(shard_of);
            content.epoch = epoch;
        })
        .await;
    }

    async fn begin_if_due(&mut self) {
        let waiters = self.followed.take_waiters();
        if waiters.is_empty() && !self.is_due() {
            return;
        }
        (self.running, self.began_at, self.has_other_definitions) = (Some(waiters), Some(Instant::now()), false);
        self.absent = HashMap::default();
        self.evicted = self.indexes.coordinator.node.memory.indexes.evicted();
        // The clock was set back, so documents that it has left out may be live. A new listing shows them.
        if self.replica.wall.now().0 + CLOCK_STEP_MS < self.judged_at.0 {
            self.judged_at = UnixMs(0);
            (self.sources, self.asked) = (Sources::new(&self.replica.topology, self.replica.number), FanOut::default());
        }
        self.sources.begin_refresh();
        self.ask_peers();
        if let Err(error) = self.read_due(self.replica.wall.now()).await {
            self.end(&Err(Failure::Unavailable(error.to_string())));
        }
    }

    /// Whether a refresh should begin although no search waits. A node that catches up would only copy what it is about to get.
    fn is_due(&self) -> bool {
        let has_changes =
            || self.sources.cursor(self.replica.number).is_some_and(|own| self.indexes.logs.has_changes(own));
        let is_due =
            |age| age >= IDLE_INTERVAL || age >= CHANGE_DELAY && (self.followed.percent().is_some() || has_changes());
        self.began_at.map(|at| at.elapsed()).is_none_or(is_due) && self.replica.syncing.count() == 0
    }

    /// Reads the documents that have expired or lost a field by `now`. No source tells of that.
    async fn read_due(&mut self, now: UnixMs) -> Result<(), QuorumError> {
        while !is_on(Mutation::ExpiredDocumentStays) {
            let keys: Vec<Bytes> = self.followed.read().await.index.due_keys(now).take(DUE_KEYS_MAX).collect();
            if keys.is_empty() {
                break;
            }
            self.read(keys, now).await?;
        }
        Ok(())
    }

    fn question(&mut self, node: NodeNumber) -> Question {
        let (cursor, keys) = self.sources.ask(node);
        let prefixes = Prefixes(self.followed.definition.prefixes.clone());
        Question { epoch: self.epoch.unwrap_or_default(), reader: self.id, prefixes, cursor, keys }
    }

    fn ask_peers(&mut self) {
        let peers: Vec<NodeNumber> = self.sources.to_ask().filter(|&node| node != self.replica.number).collect();
        for &node in &peers {
            let message = Request::Changes(self.question(node)).to_message();
            self.asked.send(&*self.indexes.coordinator.peers, node, message);
        }
    }

    async fn ask_itself(&mut self) {
        let own = self.replica.number;
        let question = self.question(own);
        let answer = self.indexes.answer(own, &question);
        if let Ok(Answer { cursor, end, .. }) = &answer {
            self.followed.state.lock().percent =
                u8::try_from(99 * cursor.listed.0 / Position::END.0).unwrap_or_default();
            if cursor.listed == Position::END && end.saturating_sub(cursor.position) > LOG_BYTES_MAX as u64 / 4 {
                self.indexes.coordinator.throttle.note_lagging_index();
            }
        }
        self.take(own, answer).await;
    }

    /// Reads the keys that a source has shown, unless the index agrees with them already.
    async fn take(&mut self, node: NodeNumber, answer: Result<Answer, String>) {
        let answer = match answer {
            Ok(answer) => answer,
            Err(reason) => return self.sources.take_failure(node, reason),
        };
        self.has_other_definitions |= answer.definitions != self.indexes.digest();
        if self.absent.len() * self.indexes.count() > ABSENT_KEYS_MAX {
            self.absent = HashMap::default();
        }
        let (mut unread, mut copies) = (Vec::new(), Vec::<StoredRecord>::new());
        {
            let index = &self.followed.read().await.index;
            self.sources.take_answer(node, &answer, index);
            for (key, shown) in &answer.shown {
                match index.find(key) {
                    Some((_, version, is_copy)) if version == *shown => {
                        let is_own_now = is_copy && node == self.replica.number;
                        copies.extend(
                            is_own_now.then(|| self.replica.store.record_at(Slot::of_key(key), key, version)).flatten(),
                        );
                        self.sources.settle(node, key, *shown, version);
                    }
                    _ if let Some(&read) = self.absent.get(key) => self.sources.settle(node, key, *shown, read),
                    _ => unread.push((key.clone(), *shown)),
                }
            }
        }
        if !copies.is_empty() {
            copies.retain(|own| !own.is_tombstone() && own.stub().is_none());
            self.change(true, |content| copies.into_iter().for_each(|own| content.index.share(own))).await;
        }
        if unread.is_empty() {
            return;
        }
        if let Err(error) = self.read_in_pieces(&unread).await {
            return self.sources.leave_unread(node, &answer, error.to_string());
        }
        if self.dropped_bytes.is_some() {
            return;
        }
        let index = &self.followed.read().await.index;
        for (key, shown) in unread {
            let absent = || if is_on(Mutation::AbsencesAreEqual) { shown } else { self.absent[&key] };
            let read = index.find(&key).map_or_else(absent, |(_, version, _)| version);
            self.sources.settle(node, &key, shown, read);
        }
    }

    /// As [`Self::read`], no faster than an eviction makes room.
    async fn read_in_pieces(&mut self, mut keys: &[(Bytes, Version)]) -> Result<(), QuorumError> {
        while !keys.is_empty() && self.dropped_bytes.is_none() {
            if let Some((gone, evicted)) = self.room.evicted_keys().await {
                for gone in gone.chunks(DUE_KEYS_MAX) {
                    self.read(gone.to_vec(), UnixMs(0)).await?;
                }
                self.room.charge.lock().agree_with(evicted);
            }
            let (piece, rest) = keys.split_at(self.room.piece_len(keys));
            self.read(piece.iter().map(|(key, _)| key.clone()).collect(), UnixMs(0)).await?;
            keys = rest;
        }
        Ok(())
    }

    /// Reads keys strictly, and makes the index agree. Each is in it or absent afterwards. It counts as `not_before` at least.
    async fn read(&mut self, keys: Vec<Bytes>, not_before: UnixMs) -> Result<(), QuorumError> {
        if self.dropped_bytes.is_some() {
            return Ok(());
        }
        let indexes = Arc::clone(&self.indexes);
        let _permit = tokio::select! {
                    biased;
                    permit = indexes.reading.acquire() => permit.ok(),
                    () = async {}, if self.running.as_ref().is_some_and(|waiters| !waiters.is_empty()) => None,
                    () = self.followed.until_awaited() => None,
        };
        let coordinator = &indexes.coordinator;
        let found = read(coordinator, keys, self.followed.definition.kind).await?;
        let (topology, now) = (&*coordinator.replica.topology, coordinator.replica.wall.now().max(not_before));
        self.judged_at = self.judged_at.max(now);
        let with_shard = |found: Found| (topology.shards().of_slot(found.slot), found);
        let found: Vec<_> = found.into_iter().map(with_shard).collect();
        let changes = found.iter().map(|(_, found)| (&found.key[..], found.record.as_ref().map(|(record, _)| record)));
        let is_quick = self.followed.read().await.index.is_quick(changes);
        let (room, definition) = (Arc::clone(&self.room), Arc::clone(&self.followed.definition));
        let change = move |content: &mut Content| {
            apply(&mut content.index, found, now, &mut room.limit()).ok_or_else(|| {
                content.drops += 1;
                Box::new(std::mem::replace(&mut content.index, Index::new(definition)))
            })
        };
        match self.change(is_quick, change).await {
            Ok(absent) => self.absent.extend(absent),
            Err(dropped) => {
                self.dropped_bytes = Some(dropped.memory());
                task::spawn_blocking(move || drop(dropped));
            }
        }
        Ok(())
    }

    /// Changes the index, on this thread if that `is_quick`.
    async fn change<T: Send + 'static>(
        &mut self,
        is_quick: bool,
        act: impl FnOnce(&mut Content) -> T + Send + 'static,
    ) -> T {
        let mut content = self.former_copies.lock_or_copy(&self.followed, &self.replica).await;
        let change = move || (act(&mut content), content.index.memory());
        let (result, memory) = if is_quick { change() } else { off_thread(Lane::Indexes, change).await };
        self.room.count(memory);
        result
    }

    /// Ends the running refresh if it is complete or cannot be. Returns whether it has.
    fn conclude(&mut self) -> bool {
        if self.dropped_bytes.is_some() {
            return true;
        }
        self.followed.state.lock().open_keys = self.sources.open_keys();
        let outcome = match self.sources.progress() {
            _ if self.running.is_none() => return false,
            Progress::Running => return false,
            Progress::Complete => Ok(Refreshed {
                epoch: self.epoch.unwrap_or_default(),
                drops: self.drops,
                has_other_definitions: self.has_other_definitions,
            }),
            Progress::Failed(node, reason) => {
                Err(Failure::Unavailable(format!("{}: {reason}", self.replica.topology.name(node))))
            }
        };
        self.end(&outcome);
        true
    }

    fn end(&mut self, outcome: &Result<Refreshed, Failure>) {
        let Some(waiters) = self.running.take() else { return };
        let mut state = self.followed.state.lock();
        // A node that keeps no slots yet has its build before it.
        state.is_built |= outcome.is_ok() && self.sources.cursor(self.replica.number).is_some();
        state.has_failed = outcome.is_err();
        state.is_out_of_memory &= outcome.is_err();
        let memory = state.memory;
        let ends_former = state.is_built || state.is_out_of_memory;
        drop(state);
        if ends_former && self.followed.former.lock().take().is_some() {
            self.indexes.former_has_ended.notify_one();
        }
        if outcome.is_ok() {
            self.room.count(memory);
            self.room.charge.lock().agree_with(self.evicted);
        }
        for waiter in waiters {
            // The search may have ended.
            drop(waiter.send(outcome.clone()));
        }
    }
}

/// Makes the index agree with what was read. Returns the keys that are no documents, with their versions.
/// `None` if the index has grown beyond what `fits`, and is of no use any more.
fn apply(
    index: &mut Index,
    found: Vec<(u16, Found)>,
    now: UnixMs,
    fits: &mut dyn FnMut(usize) -> bool,
) -> Option<Vec<(Bytes, Version)>> {
    let mut absent = Vec::new();
    for (shard, Found { key, version, record, .. }) in found {
        match record.filter(|(record, _)| record.is_live(now)) {
            Some((record, is_copy)) => {
                let before = index.memory();
                index.put(record, (shard, is_copy), now, &mut |added| fits(before + added));
                if !fits(index.memory()) {
                    return None;
                }
            }
            None => {
                index.remove(&key);
                absent.push((key, version));
            }
        }
    }
    Some(absent)
}

fn answer_in(mut response: PeerResponse) -> Result<Answer, String> {
    match (response.replies.pop(), response.fault) {
        (Some(PeerReply::Text(bytes)), _) => {
            Wire::decode(bytes).unwrap_or_else(|| Err("its answer is malformed".to_owned()))
        }
        (Some(PeerReply::Refused(reason)), _) => Err(reason),
        (_, fault) => Err(fault.map_or_else(|| "its answer is malformed".to_owned(), |fault| fault.to_string())),
    }
}
