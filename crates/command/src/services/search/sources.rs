//! What a follower knows of its sources, and when a refresh is complete: a plain state machine without links or clocks.
//!
//! A key is *open* for a source from when that has told of it, until it has shown exactly the version that a strict read has returned.
//! A source is *complete* in a refresh when all its open keys were read in it, and so were all that it had logged when first asked in it.

use std::collections::BTreeSet;

use bytes::Bytes;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::NodeNumber;
use ringkv_base::topology::Topology;
use ringkv_base::util::vec_map::VecMap;
use ringkv_base::version::Version;
use ringkv_search::{Index, Shard};
use ringkv_store::Position;
use roaring::RoaringBitmap;

use super::messages::{Answer, Cursor};

/// A question names at most so many keys, or about so many bytes of keys.
const ASKED_KEYS_MAX: usize = 1024;
const ASKED_BYTES_MAX: usize = 256 << 10;

/// The sources of one index in one epoch: the node itself, and the other replicas of its shards.
pub(super) struct Sources {
    by_node: VecMap<NodeNumber, Source>,
    /// The replicas of each shard that the node keeps, and how many of them have each acknowledged write among them.
    shards: Vec<Vec<NodeNumber>>,
    needed: usize,
    /// The number of the latest refresh.
    refresh: u64,
}

#[derive(Default)]
struct Source {
    /// Those that it shares with the node.
    shards: Vec<Shard>,
    cursor: Option<Cursor>,
    /// While it lists its keys: the documents that it has not shown yet.
    unlisted: RoaringBitmap,
    /// The open keys that were read in the latest refresh, and the others.
    read: BTreeSet<Bytes>,
    unread: BTreeSet<Bytes>,
    /// If a question is under way: the refresh in which it was asked, and its keys.
    asked: Option<(u64, Vec<Bytes>)>,
    /// The position in its log that the latest refresh has to reach, once that is known.
    target: Option<u64>,
    /// Why it does not count in the latest refresh.
    failure: Option<String>,
}

/// The state of the latest refresh.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Progress<'a> {
    Running,
    Complete,
    /// Too many sources have failed, this one for this reason.
    Failed(NodeNumber, &'a str),
}

impl Source {
    fn is_complete(&self) -> bool {
        let has_reached = |cursor: Cursor, target| cursor.listed == Position::END && cursor.position >= target;
        let has_told_all = self.cursor.zip(self.target).is_some_and(|(cursor, target)| has_reached(cursor, target));
        let counts_early = self.target.is_some() && is_on(Mutation::FirstBatchCounts);
        self.failure.is_none() && (has_told_all && self.unread.is_empty() && self.asked.is_none() || counts_early)
    }
}

impl Sources {
    /// The sources of the node `own`. No refresh has begun.
    pub(super) fn new(topology: &Topology, own: NodeNumber) -> Self {
        let (mut by_node, mut shards) = (VecMap::<NodeNumber, Source>::new(), Vec::new());
        let asks_only_itself = is_on(Mutation::PeersAreNotAsked);
        for (shard, replicas) in topology.shards().iter().filter(|(_, replicas)| replicas.contains(&own)) {
            let replicas = if asks_only_itself { &[own] } else { replicas };
            for &node in replicas {
                by_node.get_or_insert_default(node).shards.push(shard);
            }
            shards.push(replicas.to_vec());
        }
        let needed = if asks_only_itself { 1 } else { topology.quorum.stale_limit().into() };
        Self { by_node, shards, needed, refresh: 0 }
    }

    pub(super) fn begin_refresh(&mut self) {
        self.refresh += 1;
        for source in self.by_node.values_mut() {
            source.unread.append(&mut source.read);
            (source.target, source.failure) = (None, None);
        }
    }

    /// The sources that should be asked now. They are asked until they are complete, also after the refresh is.
    pub(super) fn to_ask(&self) -> impl Iterator<Item = NodeNumber> {
        let is_due = |source: &Source| source.asked.is_none() && source.failure.is_none() && !source.is_complete();
        self.by_node.iter().filter(move |(_, source)| self.refresh > 0 && is_due(source)).map(|(node, _)| *node)
    }

    /// Notes that a source is asked, and returns the cursor and the keys for the question.
    pub(super) fn ask(&mut self, node: NodeNumber) -> (Option<Cursor>, Vec<Bytes>) {
        let refresh = self.refresh;
        let source = self.source(node);
        let (mut keys, mut bytes) = (Vec::new(), 0);
        while keys.len() < ASKED_KEYS_MAX
            && bytes < ASKED_BYTES_MAX
            && let Some(key) = source.unread.pop_first()
        {
            bytes += key.len();
            keys.push(key);
        }
        source.asked = Some((refresh, keys.clone()));
        (source.cursor, keys)
    }

    /// Notes that a source has not answered.
    pub(super) fn take_failure(&mut self, node: NodeNumber, reason: String) {
        let refresh = self.refresh;
        let source = self.source(node);
        let (asked_in, keys) = source.asked.take().expect("it was asked");
        source.unread.extend(keys);
        source.failure = (asked_in == refresh).then_some(reason);
    }

    /// Notes an answer. Before the next step, each key that it shows has to be [settled](Self::settle) or [left](Self::leave_unread).
    pub(super) fn take_answer(&mut self, node: NodeNumber, answer: &Answer, index: &Index) {
        let refresh = self.refresh;
        let source = self.source(node);
        let (asked_in, _) = source.asked.take().expect("it was asked");
        if answer.is_new {
            // The source may have deleted some of them, and dropped their tombstones, while it kept no log.
            source.unlisted = index.documents_in(&source.shards);
            source.target = None;
        }
        if asked_in == refresh || is_on(Mutation::EarlierAnswerCounts) {
            source.target.get_or_insert(answer.end);
        }
        source.cursor = Some(answer.cursor);
        if !source.unlisted.is_empty() {
            for (id, ..) in answer.shown.iter().filter_map(|(key, _)| index.find(key)) {
                source.unlisted.remove(id);
            }
            if answer.cursor.listed == Position::END && !is_on(Mutation::UnlistedKeyStays) {
                source.unread.extend(std::mem::take(&mut source.unlisted).iter().filter_map(|id| index.key_of(id)));
            }
        }
    }

    /// Notes that a source has `shown` a version of a key, and that the index agrees with a strict read that has returned `read`.
    /// If these differ, that read must have been made since the latest refresh began.
    pub(super) fn settle(&mut self, node: NodeNumber, key: &[u8], shown: Version, read: Version) {
        let source = self.source(node);
        source.unread.remove(key);
        if shown == read || is_on(Mutation::KeyIsReadOnce) {
            source.read.remove(key);
        } else {
            source.read.insert(Bytes::copy_from_slice(key));
        }
    }

    /// Notes that the keys of an answer could not be read.
    pub(super) fn leave_unread(&mut self, node: NodeNumber, answer: &Answer, reason: String) {
        let source = self.source(node);
        source.unread.extend(answer.shown.iter().map(|(key, _)| Bytes::copy_from_slice(key)));
        source.failure = Some(reason);
    }

    pub(super) fn progress(&self) -> Progress<'_> {
        let are_enough = |counts: fn(&Source) -> bool| {
            let count =
                |nodes: &[NodeNumber]| nodes.iter().filter(|node| self.by_node.get(node).is_some_and(counts)).count();
            let in_all = || self.by_node.values().filter(|&source| counts(source)).count();
            self.shards
                .iter()
                .all(|nodes| self.needed <= if is_on(Mutation::AnyPeerCovers) { in_all() } else { count(nodes) })
        };
        if are_enough(Source::is_complete) {
            return Progress::Complete;
        }
        let failure =
            self.by_node.iter().find_map(|(node, source)| Some(Progress::Failed(*node, source.failure.as_ref()?)));
        failure.filter(|_| !are_enough(|source| source.failure.is_none())).unwrap_or(Progress::Running)
    }

    pub(super) fn cursor(&self, node: NodeNumber) -> Option<Cursor> {
        self.by_node.get(&node)?.cursor
    }

    /// The place at each source, unless one that answers has more to tell or has open keys. One that has failed has no place.
    pub(super) fn idle_cursors(&self) -> Option<Vec<(NodeNumber, Option<Cursor>)>> {
        let place = |(&node, source): (&NodeNumber, &Source)| match source.failure {
            Some(_) => Some((node, None)),
            None => (source.is_complete() && source.read.is_empty()).then_some((node, source.cursor)),
        };
        self.by_node.iter().map(place).collect()
    }

    /// How many keys are open, counted once for each source.
    pub(super) fn open_keys(&self) -> usize {
        self.by_node.values().map(|source| source.read.len() + source.unread.len()).sum()
    }

    fn source(&mut self, node: NodeNumber) -> &mut Source {
        self.by_node.get_mut(&node).expect("only sources are asked")
    }
}
