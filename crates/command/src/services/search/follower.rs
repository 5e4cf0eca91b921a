//! The task that keeps one index up to date. It carries out what `sources.rs` decides.
//!
//! A *refresh* begins with a round of questions in which the follower reads what has changed. If searches wait for it,
//! it goes on until the index is [whole](super::unseen), and gives them the index in that state.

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
use ringkv_store::{CaptureReader, LOG_BYTES_MAX, Position, Prefixes, StoredRecord};
use tokio::time::{Instant, interval, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::copies::FormerCopies;
use super::followed::{Followed, Refreshed, State, Waiter};
use super::idle::{IDLE_INTERVAL, Idle};
use super::indexes::Indexes;
use super::logs::LEASE;
use super::messages::{Answer, Failure, Question, Request};
use super::reads::{Found, claim, read, read_changed_at_once};
use super::room::{IndexRoom, refusal};
use super::sources::{Progress, Round, Sources};
use super::wire::Wire;

/// Without searches, a refresh begins so long after a change at this node, and otherwise when a source has news.
const CHANGE_DELAY: Duration = Duration::from_millis(100);
/// A smaller step of the clock is not worth a listing of all keys.
const CLOCK_STEP_MS: u64 = 1000;
/// So many keys are read at a time.
const READ_KEYS_MAX: usize = 1024;
/// So many absent keys are remembered within a refresh, by all followers together.
const ABSENT_KEYS_MAX: usize = 1 << 16;
/// So many times a refresh reads missing keys before it claims them. Mostly the index is whole by then.
const UNCLAIMED_READS_MAX: u32 = 1;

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
    loop {
        let mut follower = Follower::new(Arc::clone(&indexes), Arc::clone(&followed), Arc::clone(&room));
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
    /// The refresh that runs, if one does.
    running: Option<Refresh>,
    /// The newest version that was read since the index was last known to be whole; `None` while it still is.
    newest_read: Option<Version>,
    /// Whether the index or `newest_read` has changed since the latest round began. Its answers may then lack missing
    /// writes.
    has_changed_in_round: bool,
    began_at: Option<Instant>,
    has_other_definitions: bool,
    /// The latest time by which it has judged whether documents have expired.
    judged_at: UnixMs,
    /// The keys that were read in the latest refresh and are no documents, with their versions.
    absent: HashMap<Bytes, Version>,
    room: Arc<IndexRoom>,
    /// Set once the index has been dropped: its size then.
    dropped_bytes: Option<usize>,
    /// The evictions before the running refresh.
    evicted: u64,
    former_copies: FormerCopies,
}

/// A refresh that runs.
#[derive(Default)]
struct Refresh {
    /// The searches that wait for it.
    waiters: Vec<Waiter>,
    /// Whether keys had no replicas when its latest round that reads began. Their transactions have no ballots.
    is_unreplicated: bool,
    /// Whether the index has all writes from before the refresh, and only has to become whole.
    is_up_to_date: bool,
    /// How often it has read missing keys.
    missing_reads: u32,
    /// Its claims, which end with it.
    claims: Vec<Box<dyn Send + Sync>>,
}

impl Follower {
    fn new(indexes: Arc<Indexes>, followed: Arc<Followed>, room: Arc<IndexRoom>) -> Self {
        let replica = Arc::clone(&indexes.coordinator.replica);
        Self {
            id: replica.next_id(),
            epoch: None,
            sources: Sources::new(&replica.topology, replica.number),
            asked: FanOut::default(),
            running: None,
            newest_read: None,
            has_changed_in_round: false,
            began_at: None,
            has_other_definitions: false,
            judged_at: UnixMs(0),
            absent: HashMap::default(),
            room,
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
                self.running.get_or_insert_default().waiters.extend(self.followed.take_waiters());
            }
            self.ask_peers();
            let asks_itself = self.sources.to_ask().any(|node| node == self.replica.number);
            if asks_itself {
                self.ask_itself().await;
            }
            // An answer that has arrived is taken first, also while this node has much to tell itself.
            if !self.conclude().await
                && let Some((node, response)) = self.next_response(asks_itself).await
            {
                self.take(node, answer_in(response)).await;
                self.conclude().await;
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
        let due_at = self.followed.read().await.next_due();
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
        let shards = topology.shards().clone();
        let own = self.replica.number;
        self.end(&Err(Failure::Outdated));
        self.began_at = None;
        let shard_of = move |key: &[u8]| {
            Some(shards.of_slot(Slot::of_key(key))).filter(|&shard| shards.replicas(shard).contains(&own))
        };
        self.change(is_first, move |index| index.reassign(shard_of)).await;
    }

    async fn begin_if_due(&mut self) {
        let waiters = self.followed.take_waiters();
        if waiters.is_empty() && !self.is_due() {
            return;
        }
        self.running = Some(Refresh { waiters, ..Refresh::default() });
        self.began_at = Some(Instant::now());
        self.has_other_definitions = false;
        self.absent = HashMap::default();
        self.evicted = self.indexes.coordinator.node.memory.indexes.evicted();
        // The clock was set back, so documents that it has left out may be live. A new listing shows them.
        if self.replica.wall.now().0 + CLOCK_STEP_MS < self.judged_at.0 {
            self.judged_at = UnixMs(0);
            (self.sources, self.asked) = (Sources::new(&self.replica.topology, self.replica.number), FanOut::default());
        }
        self.begin_round(Round::Read);
        self.ask_peers();
        if let Err(error) = self.read_due(self.replica.wall.now()).await {
            self.end(&Err(Failure::Unavailable(error.to_string())));
        }
    }

    fn begin_round(&mut self, purpose: Round) {
        self.sources.begin_round(purpose);
        self.has_changed_in_round = false;
        if let Some(refresh) = &mut self.running
            && purpose == Round::Read
        {
            refresh.is_unreplicated = self.replica.topology.is_unreplicated();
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
            let keys: Vec<Bytes> = self.followed.read().await.due_keys(now).take(READ_KEYS_MAX).collect();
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
            // A listing slows no writer, unless searches wait for one that the log has to outlast.
            let needs_log =
                cursor.listed == Position::END || self.running.as_ref().is_some_and(|refresh| refresh.is_up_to_date);
            if needs_log && end.saturating_sub(cursor.position) > LOG_BYTES_MAX as u64 / 4 {
                self.indexes.coordinator.throttle.note_lagging_index();
            }
        }
        self.take(own, answer).await;
    }

    /// Takes what a source has answered, and notes the writes of transactions that the index lacks afterwards.
    async fn take(&mut self, node: NodeNumber, answer: Result<Answer, String>) {
        let answer = match answer {
            Ok(answer) => answer,
            Err(reason) => return self.sources.take_failure(node, reason),
        };
        self.read_shown(node, &answer).await;
        let index = self.followed.read().await;
        for &(position, write) in &answer.transaction_writes {
            let (key, _) = &answer.shown[position];
            let read = index.find(key).map(|(_, version, _)| version).or_else(|| self.absent.get(key).copied());
            if read < Some(write.version) {
                self.sources.note_unseen(node, key, write);
            }
        }
    }

    /// Reads the keys that a source has shown, unless the index agrees with them already, or the round only checks.
    async fn read_shown(&mut self, node: NodeNumber, answer: &Answer) {
        self.has_other_definitions |= answer.definitions != self.indexes.digest();
        if self.absent.len() * self.indexes.count() > ABSENT_KEYS_MAX {
            self.absent = HashMap::default();
        }
        let (mut unread, mut copies) = (Vec::new(), Vec::<StoredRecord>::new());
        {
            let index = self.followed.read().await;
            self.sources.take_answer(node, answer, &index);
            let mut written = vec![Version::default(); answer.shown.len()];
            for &(position, write) in &answer.transaction_writes {
                written[position] = written[position].max(write.version);
            }
            for ((key, shown), written) in answer.shown.iter().zip(written) {
                match index.find(key) {
                    Some((_, version, is_copy)) if version == *shown => {
                        let is_own_now = is_copy && node == self.replica.number;
                        copies.extend(
                            is_own_now.then(|| self.replica.store.record_at(Slot::of_key(key), key, version)).flatten(),
                        );
                        self.sources.settle(node, key, *shown, version);
                    }
                    // An absent key is read again if a transaction may have made it since, even if it is gone once
                    // more.
                    _ if let Some(&read) = self.absent.get(key)
                        && written <= read
                        && !self.sources.has_unseen(node, key) =>
                    {
                        self.sources.settle(node, key, *shown, read);
                    }
                    _ if self.sources.purpose() == Round::Check => self.sources.postpone(node, key),
                    _ => unread.push((key.clone(), *shown)),
                }
            }
        }
        if !copies.is_empty() {
            copies.retain(|own| !own.is_tombstone() && own.stub().is_none());
            self.change(true, |index| copies.into_iter().for_each(|own| index.share(own))).await;
        }
        if unread.is_empty() {
            return;
        }
        let keys: Vec<Bytes> = unread.iter().map(|(key, _)| key.clone()).collect();
        if let Err(error) = self.read_in_pieces(&keys).await {
            return self.sources.leave_unread(node, answer, error.to_string());
        }
        if self.dropped_bytes.is_some() {
            return;
        }
        let index = self.followed.read().await;
        for (key, shown) in unread {
            let absent = || if is_on(Mutation::AbsencesAreEqual) { shown } else { self.absent[&key] };
            let read = index.find(&key).map_or_else(absent, |(_, version, _)| version);
            self.sources.settle(node, &key, shown, read);
        }
    }

    /// As [`Self::read`], no faster than an eviction makes room.
    async fn read_in_pieces(&mut self, mut keys: &[Bytes]) -> Result<(), QuorumError> {
        while !keys.is_empty() && self.dropped_bytes.is_none() {
            if let Some((gone, evicted)) = self.room.evicted_keys().await {
                for gone in gone.chunks(READ_KEYS_MAX) {
                    self.read(gone.to_vec(), UnixMs(0)).await?;
                }
                self.room.charge.lock().agree_with(evicted);
            }
            let (piece, rest) = keys.split_at(self.room.piece_len(keys));
            self.read(piece.to_vec(), UnixMs(0)).await?;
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
            () = async {}, if self.running.as_ref().is_some_and(|refresh| !refresh.waiters.is_empty()) => None,
            () = self.followed.until_awaited() => None,
        };
        let found = read(&indexes.coordinator, keys, self.followed.definition.kind).await?;
        self.put(found, not_before).await;
        Ok(())
    }

    /// Makes the index agree with what was read, or drops it if it does not fit. The time counts as `not_before` at
    /// least.
    async fn put(&mut self, found: Vec<Found>, not_before: UnixMs) {
        let now = self.replica.wall.now().max(not_before);
        self.judged_at = self.judged_at.max(now);
        let is_quick = {
            let index = self.followed.read().await;
            for found in &found {
                self.note_read(&index, found);
            }
            index.is_quick(found.iter().map(|found| (&found.key[..], found.record.as_ref().map(|(record, _)| record))))
        };
        let shards = self.replica.topology.shards();
        let found: Vec<_> = found.into_iter().map(|found| (shards.of_slot(found.slot), found)).collect();
        let (room, definition) = (Arc::clone(&self.room), Arc::clone(&self.followed.definition));
        let change = move |index: &mut Index| {
            apply(index, found, now, &mut room.limit())
                .ok_or_else(|| Box::new(std::mem::replace(index, Index::new(definition))))
        };
        match self.change(is_quick, change).await {
            Ok(absent) => self.absent.extend(absent),
            Err(dropped) => {
                self.dropped_bytes = Some(dropped.memory());
                task::spawn_blocking(move || drop(dropped));
            }
        }
    }

    /// Notes which transactions a key that was just read may bring into the index.
    fn note_read(&mut self, index: &Index, found: &Found) {
        self.sources.note_read(&found.key, found.version);
        let before = index.find(&found.key).map(|(_, version, _)| version);
        let (has_changed, version) = if found.record.is_some() {
            (before != Some(found.version), found.version)
        } else {
            // A transaction may have deleted the key, and the tombstone with its ballot may be gone.
            let own = CaptureReader(&self.replica.store).version_max_of(found.slot, &found.key);
            let version = found.version.max(own);
            (before.is_some() || self.newest_read < Some(version), version)
        };
        if has_changed && found.record.is_some() {
            self.followed.note_use();
        }
        if has_changed {
            self.has_changed_in_round = true;
            self.newest_read = self.newest_read.max(Some(version));
        }
    }

    /// Changes the index, on this thread if that `is_quick`.
    async fn change<T: Send + 'static>(
        &mut self,
        is_quick: bool,
        act: impl FnOnce(&mut Index) -> T + Send + 'static,
    ) -> T {
        let mut index = self.former_copies.lock_or_copy(&self.followed, &self.replica).await;
        let change = move || (act(&mut index), index.memory());
        let (result, memory) = if is_quick { change() } else { off_thread(Lane::Indexes, change).await };
        self.room.count(memory);
        result
    }

    /// If the latest round is complete or cannot be, ends the running refresh or begins its next round. Returns whether
    /// it has.
    async fn conclude(&mut self) -> bool {
        if self.dropped_bytes.is_some() {
            return true;
        }
        self.followed.state.lock().open_keys = self.sources.open_keys();
        match self.sources.progress() {
            _ if self.running.is_none() => return false,
            Progress::Running => return false,
            // A round that reads finishes the listings, and finds out whether too many sources are gone.
            Progress::Failed(..) if self.sources.purpose() == Round::Check => self.begin_round(Round::Read),
            Progress::Failed(node, reason) => {
                let reason = format!("{}: {reason}", self.replica.topology.name(node));
                self.end(&Err(Failure::Unavailable(reason)));
            }
            Progress::Complete => match self.make_whole().await {
                _ if self.dropped_bytes.is_some() => {}
                Ok(Some(next)) => self.begin_round(next),
                Ok(None) => {
                    let index = Arc::new(self.followed.read().await);
                    let epoch = self.epoch.unwrap_or_default();
                    self.end(&Ok(Refreshed { index, epoch, has_other_definitions: self.has_other_definitions }));
                }
                Err(error) => self.end(&Err(Failure::Unavailable(error.to_string()))),
            },
        }
        true
    }

    /// After a complete round, takes the next step toward an index with only whole transactions. Returns the round that
    /// has to follow; `None` if the index is whole, or no search waits for that.
    async fn make_whole(&mut self) -> Result<Option<Round>, QuorumError> {
        let (Some(refresh), Some(newest_read)) = (&mut self.running, self.newest_read) else { return Ok(None) };
        refresh.waiters.retain(|waiter| !waiter.is_closed());
        if refresh.waiters.is_empty() || is_on(Mutation::SearchSeesPartOfTransaction) {
            return Ok(None);
        }
        refresh.is_up_to_date = true;
        if refresh.is_unreplicated {
            return Ok(self.catch_up_at_once().await);
        }

        // Only answers to questions from after the last change name all missing keys.
        if self.has_changed_in_round {
            return Ok(Some(Round::Check));
        }
        let missing = Vec::from_iter(self.sources.missing_keys(newest_read));

        // A missing key may have changed again, and then brings a part of a later transaction. Where writers keep doing
        // that, the keys that they write are claimed. They soon wait for one of these, and the refresh catches up.
        if !missing.is_empty() && refresh.missing_reads >= UNCLAIMED_READS_MAX {
            refresh.claims.push(claim(&self.indexes.coordinator, self.sources.unseen_keys()).await);
        }
        refresh.missing_reads += 1;
        for keys in missing.chunks(READ_KEYS_MAX) {
            self.read_in_pieces(keys).await?;
        }
        if self.has_changed_in_round {
            return Ok(Some(Round::Check));
        }

        // A write that these reads have not returned was not decided before them, so no earlier read has brought its
        // transaction.
        self.newest_read = None;
        Ok(None)
    }

    /// Makes an index of keys without replicas whole, by reading its changed keys from this node's store at one moment.
    async fn catch_up_at_once(&mut self) -> Option<Round> {
        let cursor = self.sources.cursor(self.replica.number);
        let kind = self.followed.definition.kind;
        if let Some(cursor) = cursor
            && let Some(log) = self.indexes.logs.capture(cursor)
            && let Some(end) = log.with_log(|log| log.end())
            && let Some(found) = read_changed_at_once(&self.indexes.coordinator, log, cursor.position, kind).await
        {
            if !found.is_empty() {
                self.put(found, UnixMs(0)).await;
            }
            self.sources.skip_to(self.replica.number, end);
            self.newest_read = None;
            return None;
        }
        tokio::task::yield_now().await;
        Some(Round::Read)
    }

    fn end(&mut self, outcome: &Result<Refreshed, Failure>) {
        let Some(Refresh { waiters, .. }) = self.running.take() else { return };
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
