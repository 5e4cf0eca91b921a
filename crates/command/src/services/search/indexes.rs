//! All that a node keeps for Search: the definitions, its own indexes, and its logs for those of others.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use ringkv_base::rdb::IndexDefinition;
use ringkv_base::ring::NodeNumber;
use ringkv_base::time::UnixMs;
use ringkv_base::topology::Topology;
use ringkv_cluster::coordinator::{ConsistentHashingKvStore, Deadline, QuorumError};
use tokio::sync::{Notify, Semaphore};
use tokio::time::sleep;

use super::cursors::Cursors;
use super::definitions::{Defined, Definitions, Entry};
use super::followed::Followed;
use super::idle::IdleFollowers;
use super::logs::Logs;
use super::messages::{Answer, Question};
use super::results::Results;
use crate::errors::CommandError;
use crate::request::batch::quorum_errors::EncodedReply;
use crate::services::named_table::{self, Edit, NamedTable, sharing};

/// So many followers read keys at a time, beside those for which a search waits. More would only fill the links to peers.
const READING_FOLLOWERS_MAX: usize = 4;

pub(crate) struct Indexes {
    pub(super) coordinator: Arc<ConsistentHashingKvStore>,
    pub(super) definitions: Arc<NamedTable<Entry>>,
    /// The indexes by their names, and the generation of the definitions that they agree with.
    followed: Mutex<(u64, BTreeMap<String, Arc<Followed>>)>,
    pub(super) former_has_ended: Notify,
    pub(super) logs: Logs,
    pub(super) idle: IdleFollowers,
    pub(super) reading: Semaphore,
    pub(super) results: Results,
    /// The turn of one search whose parts have found no room.
    pub(super) large_gathering: tokio::sync::Mutex<()>,
    pub(super) cursors: Arc<Cursors>,
    pub(super) started_at: UnixMs,
}

impl Indexes {
    pub(crate) fn new(coordinator: Arc<ConsistentHashingKvStore>) -> Self {
        Self {
            started_at: coordinator.replica.wall.now(),
            logs: Logs::new(&coordinator.replica),
            coordinator,
            definitions: Arc::default(),
            followed: Mutex::default(),
            former_has_ended: Notify::new(),

            idle: IdleFollowers::default(),
            reading: Semaphore::new(READING_FOLLOWERS_MAX),
            results: Results::default(),
            large_gathering: ().into(),
            cursors: Arc::default(),
        }
    }

    /// Learns the definitions that this node has missed, from the peers that answer.
    pub(crate) async fn catch_up(&self) {
        sharing(&self.definitions, &self.coordinator).catch_up().await;
    }

    /// The same, from as many nodes as a search needs. Only then may this node say that some index does not exist.
    pub(super) async fn catch_up_with_quorum(&self) -> Result<(), QuorumError> {
        let (coordinator, replica) = (&self.coordinator, &self.coordinator.replica);
        let mut deadline = Deadline::default();
        loop {
            let heard = sharing(&self.definitions, coordinator).catch_up().await;
            let mut nodes = coordinator.in_sync_nodes(&[]);
            require_quorum(&replica.topology, &nodes)?;
            nodes.retain(|node| *node == replica.number || heard.contains(node));
            match require_quorum(&replica.topology, &nodes) {
                Err(_) if !deadline.has_passed(coordinator, []) => sleep(coordinator.silence().check_interval()).await,
                result => return result,
            }
        }
    }

    /// The index with this name or alias.
    pub(super) async fn resolve(&self, name: &[u8]) -> Result<Option<Defined>, QuorumError> {
        let known = || self.definitions.read().resolve(name);
        let caught_up = if known().is_none() { self.catch_up_with_quorum().await } else { Ok(()) };
        known().map_or(caught_up.map(|()| None), |index| Ok(Some(index)))
    }

    /// Carries out a change of the definitions, and returns once all nodes that can be reached have stored it.
    pub(super) async fn change(
        &self,
        decide: impl FnOnce(&Definitions) -> Result<Edit<Entry>, CommandError> + Send,
    ) -> Result<(), EncodedReply> {
        named_table::change(&self.definitions, &self.coordinator, decide).await
    }

    /// Drops all indexes, if there are any.
    pub(crate) async fn drop_all(&self) -> Result<(), EncodedReply> {
        self.catch_up().await;
        if self.definitions.read().iter().next().is_none() {
            return Ok(());
        }
        self.change(|_| Ok(Edit { flushes: true, changes: Vec::new() })).await
    }

    /// The definitions of all indexes with their aliases, once this node has learned what it has missed.
    pub(crate) async fn export(&self) -> Vec<IndexDefinition> {
        self.catch_up().await;
        let definitions = self.definitions.read();
        let mut aliases = BTreeMap::<&String, Vec<_>>::new();
        for (alias, index) in definitions.aliases() {
            aliases.entry(index).or_default().push(alias.clone().into());
        }
        let export = |Defined { name, definition, .. }| IndexDefinition {
            words: definition.words.iter().map(|word| word.to_vec()).collect(),
            aliases: aliases.remove(&name).unwrap_or_default(),
            name: name.into(),
        };
        definitions.indexes().map(export).collect()
    }

    /// This node's index with this name.
    pub(super) fn followed(&self, name: &str) -> Option<Arc<Followed>> {
        self.up_to_date().1.get(name).cloned()
    }

    pub(super) fn count(&self) -> usize {
        self.followed.lock().1.len()
    }

    pub(super) fn all_followed(&self) -> Vec<Arc<Followed>> {
        self.up_to_date().1.values().cloned().collect()
    }

    /// The same with the indexes that serve in their places.
    pub(super) fn with_formers(&self) -> Vec<Arc<Followed>> {
        self.all_followed()
            .iter()
            .flat_map(|new| [Some(Arc::clone(new)), new.former.lock().clone()])
            .flatten()
            .collect()
    }

    /// The memory of all indexes, with the builds and copies that count as working memory.
    pub(crate) fn memory(&self) -> usize {
        self.with_formers()
            .iter()
            .map(|followed| followed.state.lock())
            .map(|state| state.memory + state.former_memory)
            .sum()
    }

    /// How many indexes there are, how many do not fit into memory, and how far each other one is built that is not yet.
    pub(crate) fn progress(&self) -> (usize, usize, Vec<u8>) {
        let all = self.all_followed();
        let (dropped, others): (Vec<_>, Vec<_>) =
            all.iter().partition(|followed| followed.state.lock().is_out_of_memory);
        (all.len(), dropped.len(), others.iter().filter_map(|followed| followed.percent()).collect())
    }

    /// How far the indexes are built that were defined when this node started, unless they all are, or cannot be at present.
    pub(crate) fn progress_after_start(&self) -> Option<u8> {
        let is_awaited =
            |followed: &Arc<Followed>| followed.defined_at < self.started_at && !followed.state.lock().has_failed;
        self.all_followed().into_iter().filter(is_awaited).filter_map(|followed| followed.percent()).min()
    }

    /// Answers a follower at the node `from`.
    pub(super) fn answer(&self, from: NodeNumber, question: &Question) -> Result<Answer, String> {
        self.logs.answer(&self.coordinator.replica, from, question, self.digest())
    }

    pub(super) fn digest(&self) -> u64 {
        self.definitions.read().lookup
    }

    /// The indexes, once they agree with the definitions. One whose words have stayed the same is not built again.
    fn up_to_date(&self) -> MutexGuard<'_, (u64, BTreeMap<String, Arc<Followed>>)> {
        let mut followed = self.followed.lock();
        let (definitions, generation) = (self.definitions.read(), self.definitions.generation());
        if std::mem::replace(&mut followed.0, generation) != generation {
            let mut before = std::mem::take(&mut followed.1);
            for index in definitions.indexes() {
                let name = index.name.clone();
                let is_same = before.get(&name).is_some_and(|old| old.definition.words == index.definition.words);
                let kept = is_same.then(|| before.remove(&name)).flatten();
                let new = kept.unwrap_or_else(|| {
                    let former = before.get(&name).and_then(|old| old.former_for(&index.definition));
                    if before.get(&name).zip(former.as_ref()).is_some_and(|(old, former)| Arc::ptr_eq(old, former)) {
                        before.remove(&name);
                    }
                    let new = Followed::new(index);
                    *new.former.lock() = former;
                    Arc::new(new)
                });
                followed.1.insert(name, new);
            }
            for old in before.values() {
                old.close();
            }
        }
        followed
    }
}

/// Fails unless so many replicas of every key are among these nodes that one of them has each acknowledged write.
pub(super) fn require_quorum(topology: &Topology, nodes: &[NodeNumber]) -> Result<(), QuorumError> {
    let counts = topology.shards().iter().map(|(_, replicas)| replicas.iter().filter(|it| nodes.contains(it)).count());
    let answers = u16::try_from(counts.min().unwrap_or_default()).unwrap_or(u16::MAX);
    let (needed, reason) = (topology.quorum.stale_limit(), "a search needs a quorum of every key");
    if answers >= needed {
        Ok(())
    } else {
        Err(QuorumError::TooFewForRead { answers, needed, reason: Some(reason.to_owned()) })
    }
}
