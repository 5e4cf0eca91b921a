//! What a follower knows of its sources, and when a round of questions is complete: a plain state machine without links
//! or clocks.
//!
//! A key is *open* for a source from when that has told of it, until it has shown exactly the version that a strict
//! read has returned. A source is *complete* in a round when it has told all that it had logged when first asked in it.
//! Unless the round only [checks](Round::Check), all its open keys have to be read in it, too.

use std::collections::BTreeSet;

use bytes::Bytes;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::NodeNumber;
use ringkv_base::topology::Topology;
use ringkv_base::util::vec_map::VecMap;
use ringkv_base::version::Version;
use ringkv_search::{Index, Shard};
use ringkv_store::{Position, TransactionWrite};
use roaring::RoaringBitmap;

use super::messages::{Answer, Cursor};
use super::unseen::UnseenWrites;

/// A question names at most so many keys, or about so many bytes of keys.
const ASKED_KEYS_MAX: usize = 1024;
const ASKED_BYTES_MAX: usize = 256 << 10;

/// The sources of one index in one epoch: the node itself, and the other replicas of its shards.
pub(super) struct Sources {
    by_node: VecMap<NodeNumber, Source>,
    /// The replicas of each shard that the node keeps, and how many of them have each acknowledged write among them.
    shards: Vec<Vec<NodeNumber>>,
    needed: usize,
    /// The number of the latest round.
    round: u64,
    /// What the latest round is for.
    purpose: Round,
}

/// What a round of questions is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Round {
    /// The follower reads each key that a source shows. Afterwards the index has all writes from before the round.
    Read,
    /// The follower only learns which writes of transactions the index lacks. It reads nothing, since any read could
    /// bring a part of a further transaction.
    Check,
}

#[derive(Default)]
struct Source {
    /// Those that it shares with the node.
    shards: Vec<Shard>,
    cursor: Option<Cursor>,
    /// While it lists its keys: the documents that it has not shown yet.
    unlisted: RoaringBitmap,
    /// Whether all keys of its listing were read. Only then does `unseen` have the transactions from before its log.
    is_listed: bool,
    unseen: UnseenWrites,
    /// The open keys that were read in the latest round, and the others.
    read: BTreeSet<Bytes>,
    unread: BTreeSet<Bytes>,
    /// If a question is under way: the round in which it was asked, and its keys.
    asked: Option<(u64, Vec<Bytes>)>,
    /// The position in its log that the latest round has to reach, once that is known.
    target: Option<u64>,
    /// Why it does not count in the latest round.
    failure: Option<String>,
}

/// The state of the latest round.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Progress<'a> {
    Running,
    Complete,
    /// Too many sources have failed, this one for this reason.
    Failed(NodeNumber, &'a str),
}

impl Source {
    fn is_complete(&self, purpose: Round) -> bool {
        let has_reached = |cursor: Cursor, target| cursor.listed == Position::END && cursor.position >= target;
        let has_told_all = self.cursor.zip(self.target).is_some_and(|(cursor, target)| has_reached(cursor, target));
        let is_read = self.unread.is_empty() || purpose == Round::Check;
        let counts_early = self.target.is_some() && is_on(Mutation::FirstBatchCounts);
        self.failure(purpose).is_none() && (has_told_all && is_read && self.asked.is_none() || counts_early)
    }

    /// Why it does not count in the latest round. A listing has to wait for one that reads, or its keys would pile up.
    fn failure(&self, purpose: Round) -> Option<&str> {
        if purpose == Round::Check && !self.is_listed { Some("is listing its keys") } else { self.failure.as_deref() }
    }
}

impl Sources {
    /// The sources of the node `own`. No round has begun.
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
        Self { by_node, shards, needed, round: 0, purpose: Round::Read }
    }

    pub(super) fn begin_round(&mut self, purpose: Round) {
        for source in self.by_node.values_mut() {
            source.is_listed |= source.is_complete(self.purpose);
            source.unread.append(&mut source.read);
            source.target = None;
            source.failure = None;
        }
        self.round += 1;
        self.purpose = purpose;
    }

    /// What the latest round is for.
    pub(super) fn purpose(&self) -> Round {
        self.purpose
    }

    /// The sources that should be asked now. They are asked until they are complete, also after the round is.
    pub(super) fn to_ask(&self) -> impl Iterator<Item = NodeNumber> {
        let is_due = |source: &Source| {
            source.asked.is_none() && source.failure(self.purpose).is_none() && !source.is_complete(self.purpose)
        };
        self.by_node.iter().filter(move |(_, source)| self.round > 0 && is_due(source)).map(|(node, _)| *node)
    }

    /// Notes that a source is asked, and returns the cursor and the keys for the question.
    pub(super) fn ask(&mut self, node: NodeNumber) -> (Option<Cursor>, Vec<Bytes>) {
        let Self { round, purpose, .. } = *self;
        let source = self.source(node);
        let (mut keys, mut bytes) = (Vec::new(), 0);
        while purpose == Round::Read
            && keys.len() < ASKED_KEYS_MAX
            && bytes < ASKED_BYTES_MAX
            && let Some(key) = source.unread.pop_first()
        {
            bytes += key.len();
            keys.push(key);
        }
        source.asked = Some((round, keys.clone()));
        (source.cursor, keys)
    }

    /// Notes that a source has not answered.
    pub(super) fn take_failure(&mut self, node: NodeNumber, reason: String) {
        let round = self.round;
        let source = self.source(node);
        let (asked_in, keys) = source.asked.take().expect("it was asked");
        source.unread.extend(keys);
        source.failure = (asked_in == round).then_some(reason);
    }

    /// Notes an answer. Before the next step, each key that it shows has to be [settled](Self::settle),
    /// [postponed](Self::postpone) or [left](Self::leave_unread).
    pub(super) fn take_answer(&mut self, node: NodeNumber, answer: &Answer, index: &Index) {
        let round = self.round;
        let source = self.source(node);
        let (asked_in, _) = source.asked.take().expect("it was asked");
        if answer.is_new {
            // The source may have deleted some of them, and dropped their tombstones, while it kept no log.
            source.unlisted = index.documents_in(&source.shards);
            source.target = None;
            source.is_listed = false;
        }
        if asked_in == round || is_on(Mutation::EarlierAnswerCounts) {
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

    /// Notes a write of a transaction that a source has told of, and that is newer than what the index has of its key.
    /// If the key is no longer open, the source has reverted that write or lost all trace of it.
    pub(super) fn note_unseen(&mut self, node: NodeNumber, key: &[u8], write: TransactionWrite) {
        let source = self.source(node);
        if source.read.contains(key) || source.unread.contains(key) {
            source.unseen.add(key, write);
        }
    }

    /// Whether a source has told of such a write of this key.
    pub(super) fn has_unseen(&self, node: NodeNumber, key: &[u8]) -> bool {
        self.by_node.get(&node).is_some_and(|source| source.unseen.has(key))
    }

    /// Notes that a strict read has returned this version of a key.
    pub(super) fn note_read(&mut self, key: &[u8], version: Version) {
        for source in self.by_node.values_mut() {
            source.unseen.note_read(key, version);
        }
    }

    /// Notes that a source has `shown` a version of a key, and that the index agrees with a strict read that has returned `read`.
    /// If these differ, that read must have been made since the latest refresh began.
    pub(super) fn settle(&mut self, node: NodeNumber, key: &[u8], shown: Version, read: Version) {
        let source = self.source(node);
        source.unread.remove(key);
        if shown == read || is_on(Mutation::KeyIsReadOnce) {
            source.read.remove(key);
            source.unseen.remove(key);
            return;
        }
        source.read.insert(Bytes::copy_from_slice(key));
        // A listing does not say which of its versions are those of transactions.
        if !source.is_listed && read < shown {
            source.unseen.add(key, TransactionWrite { version: shown, is_ballot: false });
        }
    }

    /// Leaves a key that a source has shown to the next round that reads.
    pub(super) fn postpone(&mut self, node: NodeNumber, key: &[u8]) {
        self.source(node).unread.insert(Bytes::copy_from_slice(key));
    }

    /// Notes that all keys which a source has logged before `position` were read without a question.
    pub(super) fn skip_to(&mut self, node: NodeNumber, position: u64) {
        if let Some(cursor) = &mut self.source(node).cursor {
            cursor.position = position;
        }
    }

    /// Notes that the keys of an answer could not be read.
    pub(super) fn leave_unread(&mut self, node: NodeNumber, answer: &Answer, reason: String) {
        let source = self.source(node);
        source.unread.extend(answer.shown.iter().map(|(key, _)| Bytes::copy_from_slice(key)));
        source.failure = Some(reason);
    }

    pub(super) fn progress(&self) -> Progress<'_> {
        let are_enough = |counts: &dyn Fn(&Source) -> bool| {
            let count =
                |nodes: &[NodeNumber]| nodes.iter().filter(|node| self.by_node.get(node).is_some_and(counts)).count();
            let in_all = || self.by_node.values().filter(|&source| counts(source)).count();
            self.shards
                .iter()
                .all(|nodes| self.needed <= if is_on(Mutation::AnyPeerCovers) { in_all() } else { count(nodes) })
        };
        if are_enough(&|source| source.is_complete(self.purpose)) {
            return Progress::Complete;
        }
        if are_enough(&|source| source.failure(self.purpose).is_none()) {
            return Progress::Running;
        }
        let mut sources = self.by_node.iter();
        let failed = sources.find_map(|(node, source)| Some(Progress::Failed(*node, source.failure(self.purpose)?)));
        failed.unwrap_or(Progress::Running)
    }

    /// The keys with [missing](super::unseen) writes, as the complete sources know them.
    pub(super) fn missing_keys(&self, newest_read: Version) -> BTreeSet<Bytes> {
        let complete = self.by_node.values().filter(|source| source.is_complete(self.purpose));
        complete.flat_map(|source| source.unseen.missing(newest_read)).cloned().collect()
    }

    /// The keys with unseen writes of transactions, whether or not these are missing yet.
    pub(super) fn unseen_keys(&self) -> BTreeSet<Bytes> {
        self.by_node.values().flat_map(|source| source.unseen.keys()).cloned().collect()
    }

    pub(super) fn cursor(&self, node: NodeNumber) -> Option<Cursor> {
        self.by_node.get(&node)?.cursor
    }

    /// The place at each source, unless one that answers has more to tell or has open keys. One that has failed has no place.
    pub(super) fn idle_cursors(&self) -> Option<Vec<(NodeNumber, Option<Cursor>)>> {
        let place = |(&node, source): (&NodeNumber, &Source)| match source.failure {
            Some(_) => Some((node, None)),
            None => (source.is_complete(Round::Read) && source.read.is_empty()).then_some((node, source.cursor)),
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
