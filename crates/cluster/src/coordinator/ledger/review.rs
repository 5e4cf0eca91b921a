//! The *review*: what an attempt asks the ledgers between its prepare and its write. Most attempts need none.
//!
//! | the attempt | it has to |
//! |---|---|
//! | decides requests in doubt, or settles transactions | read the entries of a quorum, and put those on a quorum that too few have |
//! | builds on an update that too few replicas have shown | put the entry of that on a quorum |
//! | builds on an open plain write that too few have shown | see that a quorum has not gone past it, for what it has instead may have ended before that write began |
//! | relies on an open plain write, and leaves the key as it is | mark that write |
//! | is a large transaction | put the entries of its parts on a quorum |

use std::collections::BTreeMap;

use bytes::Bytes;
use foldhash::HashMap;
use ringkv_base::ledger::{Doubt, Entry, Excerpt, LedgerQuery, Standing};
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::version::{Hlc, Version};
use ringkv_peer::LedgerRequest;
use ringkv_store::ascending_slots;
use smallvec::SmallVec;

use super::marks::{OpenWrite, mark};
use super::questions::{Questions, are_quorum, excerpt_in, spread};
use crate::coordinator::ConsistentHashingKvStore;

type Nodes = SmallVec<[NodeNumber; 5]>;

/// What one attempt has to do.
#[derive(Default)]
pub(in crate::coordinator) struct Review {
    pub(crate) ballot: Version,
    pub(crate) keys: Vec<ReviewedKey>,
    /// How many of them one request asks about.
    pub(crate) keys_at_once: usize,
    pub(crate) marks: Vec<OpenWrite>,
    /// The entries of its parts, if it is a large transaction.
    pub(crate) entries: Vec<Bytes>,
    /// The slots of the keys in its [`Self::entries`].
    pub(crate) slots: Vec<Slot>,
}

/// A key whose entries it reads.
pub(in crate::coordinator) struct ReviewedKey {
    pub(crate) slot: Slot,
    pub(crate) name: Bytes,
    pub(crate) base: Version,
    /// The replicas that have shown the base, if they are too few.
    pub(crate) few_holders: Option<Nodes>,
    pub(crate) since: Version,
    pub(crate) doubts: Vec<Doubt>,
}

/// What the replicas of one key have answered.
#[derive(Clone, Default)]
struct Tally {
    counted: u16,
    /// Those of them that have not gone past the base.
    admitting: u16,
    has_holder: bool,
    has_entry_of_base: bool,
}

/// What all replicas have answered.
#[derive(Default)]
struct Answers {
    /// Each entry, and the nodes that have it.
    entries: BTreeMap<Bytes, Nodes>,
    forgotten: Hlc,
}

impl Tally {
    fn is_enough(&self, key: &ReviewedKey, needed: u16, is_base_open: impl FnOnce() -> bool) -> bool {
        let admits_base = || self.admitting >= needed || !is_base_open() || is_on(Mutation::BaseIsNotRechecked);
        self.counted >= needed
            && (key.few_holders.is_none() || self.has_entry_of_base || self.has_holder && admits_base())
    }
}

impl Review {
    /// Carries it out, and returns the entries of its keys. `None`: the attempt must not go on.
    pub(in crate::coordinator) async fn run(self, coordinator: &ConsistentHashingKvStore) -> Option<Excerpt> {
        let mut answers = Answers::default();
        for keys in self.keys.chunks(self.keys_at_once) {
            self.collect(coordinator, keys, &mut answers).await?;
        }
        let Answers { entries, forgotten } = answers;
        let positions = positions_of(&self.keys);
        let is_rare = |(bytes, nodes): &(&Bytes, &Nodes)| {
            let keys = Entry::decode(bytes).into_iter().filter(|entry| !entry.is_mark).flat_map(|entry| entry.keys);
            keys.filter_map(|key| positions.get(key.name))
                .any(|&position| !are_quorum(coordinator, nodes, self.keys[position].slot))
        };
        let rare: Vec<Bytes> = entries.iter().filter(is_rare).map(|(bytes, _)| bytes.clone()).collect();
        let mut slots = self.slots;
        if !is_on(Mutation::RareEntryIsNotSpread) {
            let is_concerned = |key: &&ReviewedKey| !rare.is_empty() || key.since.hlc() <= forgotten;
            slots.extend(self.keys.iter().filter(is_concerned).map(|key| key.slot));
        }
        let slots = ascending_slots(slots.into_iter());
        let is_spread = spread(coordinator, ([self.entries, rare].concat(), forgotten), &slots);
        let is_done = !mark(coordinator, &self.marks).await.contains(&false) && is_spread.await;
        is_done.then(|| Excerpt { forgotten, entries: entries.into_keys().collect(), ..Excerpt::default() })
    }

    /// Asks the replicas of these keys, until their answers are enough.
    async fn collect(
        &self,
        coordinator: &ConsistentHashingKvStore,
        keys: &[ReviewedKey],
        answers: &mut Answers,
    ) -> Option<()> {
        let positions = positions_of(keys);
        let replica = &coordinator.replica;
        let kept_by = |node: NodeNumber| {
            keys.iter().enumerate().filter(move |(_, key)| replica.topology.replicas(key.slot).contains(node))
        };
        let request = |node| {
            let queries = kept_by(node).map(|(_, key)| LedgerQuery {
                key: &key.name,
                since: key.since,
                base: key.base,
                doubts: key.doubts.clone(),
            });
            LedgerRequest::Show { queries: queries.collect(), ballot: Some(self.ballot) }
        };
        let mut questions =
            Questions::ask(coordinator, coordinator.replicas_of(keys.iter().map(|key| key.slot)), request);
        let is_enough = |(key, tally): (&ReviewedKey, &Tally)| {
            tally.is_enough(key, coordinator.quorum().write, || replica.is_open_write(&key.name, key.base))
        };
        let mut tallies = vec![Tally::default(); keys.len()];
        while !keys.iter().zip(&tallies).all(is_enough) {
            let (node, answer) = questions.next(coordinator).await?;
            let Some(excerpt) = excerpt_in(&answer, kept_by(node).count()) else { continue };
            for ((position, key), standing) in kept_by(node).zip(excerpt.standings) {
                if standing != Standing::Uncounted {
                    let tally = &mut tallies[position];
                    tally.counted += 1;
                    tally.admitting += u16::from(standing == Standing::Counted);
                    tally.has_holder |= key.few_holders.as_ref().is_some_and(|holders| holders.contains(&node));
                    answers.forgotten = answers.forgotten.max(excerpt.forgotten);
                }
            }
            for bytes in &excerpt.entries {
                let entry = Entry::decode(bytes)?;
                for &position in entry.keys.iter().filter_map(|key| positions.get(key.name)) {
                    tallies[position].has_entry_of_base |= !entry.is_mark && entry.ballot == keys[position].base;
                }
                answers.entries.entry(bytes.clone()).or_default().push(node);
            }
        }
        Some(())
    }
}

fn positions_of(keys: &[ReviewedKey]) -> HashMap<&[u8], usize> {
    keys.iter().enumerate().map(|(position, key)| (&key.name[..], position)).collect()
}
