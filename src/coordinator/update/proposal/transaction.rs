//! What a proposal of several keys does beyond one of a single key: its intent, and the key of its commit record if it is
//! distributed (`../distributed.rs`).

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use smallvec::SmallVec;

use super::{KeyState, Proposal, ProposalKey};
use crate::coordinator::batch::operation_state::Completion;
use crate::coordinator::update::commit_record;
use crate::coordinator::update::prepare::{PrepareOptions, PreparedKey};
use crate::coordinator::update::transaction::{TransactionKeys, TransactionWrites};
use crate::coordinator::{QuorumError, Traits, UpdateEngine};
use crate::mutation::{Mutation, is_on};
use crate::ring::{NodeNumber, Slot};
use crate::store::{is_commit_record, is_large_record};
use crate::version::Version;

/// Updates go to the proposer that is in their way once their pause has grown to this fraction of `request_timeout`.
const GIVE_WAY_DIVISOR: u32 = 200;
/// To one with a higher number they go only after this fraction of it, or two proposers would keep swapping updates.
const STARVED_DIVISOR: u32 = 4;
/// For this fraction of `request_timeout`, a transaction waits until the same replicas have promised all its writes.
const COMMON_PROMISES_DIVISOR: u32 = 4;

impl Proposal {
    /// Makes the next attempt a transaction, if it has several keys or has to lock its only one.
    pub(super) fn begin_transaction(&mut self, engine: &UpdateEngine) {
        let replica = &engine.replica;
        let is_divided = || {
            self.is_too_large_to_record
                || engine.coordinator.check_key_count(self.keys.len()).is_err() && self.is_divisible()
        };
        let locks_only_key = self.must_lock_only_key(engine);
        if self.keys.len() == 1 && !locks_only_key || is_divided() {
            if let Some(record) = self.own_record.take_if(|_| self.is_too_large_to_record) {
                self.keys.retain(|key| key.name != record);
                self.is_distributed = false;
            }
            self.transaction = None;
            return;
        }
        let is_large = match self.settles {
            true => self.keys.iter().any(|key| is_large_record(&key.name)),
            false => engine.coordinator.is_large(self.keys.len() - usize::from(self.own_record.is_some())),
        };
        // The commit record of a large transaction stands for the keys of one attempt.
        if let Some(record) = self.own_record.take_if(|record| is_large || is_large_record(record)) {
            self.keys.retain(|key| key.name != record);
        }
        let slots = || self.keys.iter().map(|key| key.slot);
        self.is_distributed = is_large || !self.left_out.is_empty() || !engine.coordinator.have_same_replicas(slots());
        if (self.is_distributed || locks_only_key) && !self.settles && self.own_record.is_none() {
            let neighbour = slots().find(|&slot| engine.coordinator.is_replica(slot)).unwrap_or(self.keys[0].slot);
            let id = Version::new(replica.clock.tick(replica.wall.now()), replica.number, replica.incarnation());
            let record = self.own_record.insert(commit_record::key(id, neighbour, is_large)).clone();
            self.add_keys(vec![record]);
        }
        // A node that keeps none of the keys may have an intent all the same: as its proposer, or from a catch-up.
        let mut participants = match self.settles {
            true => replica.topology.numbers().collect(),
            false => engine.coordinator.replicas_of(self.keys.iter().map(|key| key.slot)),
        };
        if is_large {
            let takes_part = |node| engine.is_linked(node) && !(self.settles && replica.is_peer_syncing(node));
            participants.retain(|&mut node| node == replica.number || takes_part(node));
        }
        self.transaction = Some(Arc::new(TransactionKeys {
            keys: if is_large { SmallVec::new() } else { self.names().into_iter().collect() },
            participants,
            settles: self.settles,
            is_large,
            ballot: OnceLock::new(),
        }));
    }

    /// Whether it has one key, and needs an intent for it. Without one, another proposer may take its promises away, and then
    /// only an inquiry of all members can tell what has become of its write. The intent also names a commit record, which is
    /// never written, because only intents of several keys are settled.
    fn must_lock_only_key(&self, engine: &UpdateEngine) -> bool {
        let quorum = engine.coordinator.quorum();
        matches!(&self.keys[..], [key] if !key.is_commit_record())
            && !self.settles
            && 2 * quorum.write > quorum.replicas
            && engine.replica.is_degraded()
    }

    /// Whether its keys may be written one by one if they cannot be a transaction.
    pub(super) fn is_divisible(&self) -> bool {
        self.updates.iter().all(|update| update.command.traits.contains(Traits::DIVISIBLE))
    }

    /// Whether the current attempt is a large transaction.
    pub(in crate::coordinator::update) fn is_large(&self) -> bool {
        self.large_participants().is_some()
    }

    /// The nodes that take part in it, if it is.
    pub(in crate::coordinator::update) fn large_participants(&self) -> Option<&[NodeNumber]> {
        self.transaction.as_ref().filter(|keys| keys.is_large).map(|keys| &keys.participants[..])
    }

    /// Whether it settles a key that has to be written in one step with others.
    pub(in crate::coordinator::update) fn settles_together(&self, name: &Bytes) -> bool {
        self.settles && self.position_of(name).is_some_and(|position| !self.keys[position].is_settled_alone)
    }

    /// Takes in the keys that have to be settled with these, and leaves out those that have no quorum, if it may. False: it is
    /// slow, or has ended because another node is settling a large transaction among them, or has done so.
    pub(super) fn choose_keys_to_settle(&mut self, engine: &UpdateEngine) -> bool {
        self.requested = engine.settling.next_attempt(std::mem::take(&mut self.requested));
        self.left_out = engine.keys_to_leave_out(&self.requested).unwrap_or_default();
        let records = self.requested.iter().filter(|key| is_large_record(key));
        if self.needs_slow_thread(records.map(|record| engine.replica.store.large_intents().key_count_of(record)).sum())
        {
            return false;
        }
        let expand = |key: &Bytes| match is_large_record(key) {
            true => engine.replica.store.large_intents().keys_of(key),
            false => Some(vec![key.clone()]),
        };
        // Attempts in parts take so long that two nodes would interrupt each other for ever.
        let wanted = (!engine.replica.is_settled_elsewhere(&self.requested)).then_some(&self.requested);
        let Some(names) = wanted.and_then(|keys| keys.iter().map(expand).collect::<Option<Vec<_>>>()) else {
            self.updates.clear();
            return false;
        };
        self.add_keys(names.into_iter().flatten().collect());
        self.keys.retain(|key| self.left_out.binary_search(&key.name).is_err());
        self.updates[0].command.keys = self.keys.iter().map(|key| key.name.clone()).collect();
        true
    }

    fn add_keys(&mut self, mut names: Vec<Bytes>) {
        names.retain(|name| self.position_of(name).is_none());
        names.sort_unstable();
        names.dedup();
        let PrepareOptions { force, needs_value, .. } = self.keys[0].options;
        let options = PrepareOptions { force, needs_value, ..PrepareOptions::TENTATIVE };
        self.keys.extend(names.into_iter().map(|name| ProposalKey::new(Slot::of_key(&name), name, options)));
        // This sort merges two sorted runs in one pass.
        self.keys.sort_by(|one, other| one.name.cmp(&other.name));
    }

    /// Ends the attempt if its writes are accepted together, but too few replicas are known to have promised them all. Each
    /// of the others might refuse one, and a read at this node would keep them from being reverted. Replicas that were not
    /// waited for may have promised as well, so after a while the writes are sent all the same. Returns whether it has ended.
    pub(super) fn wait_for_common_promises(&mut self, engine: &UpdateEngine, needed: usize) -> bool {
        let Some(&ballot) = self.transaction.as_ref().and_then(|keys| keys.ballot.get()) else { return false };
        let written = self.keys.iter().filter_map(|key| match &key.state {
            KeyState::Seen { prepared, .. } if key.must_be_written(prepared, needed) => Some((key, prepared)),
            _ => None,
        });
        let promised = written.clone().map(|(key, prepared)| promised_by(engine, key.slot, prepared));
        let common = promised.reduce(|common, nodes| common.into_iter().filter(|node| nodes.contains(node)).collect());
        let must_wait = common.is_some_and(|nodes| nodes.len() < usize::from(engine.coordinator.quorum().write))
            && !self.settles
            && !written.clone().any(|(key, _)| key.is_commit_record())
            && self.began.elapsed() < engine.replica.config.request_timeout() / COMMON_PROMISES_DIVISOR;
        for key in self.keys.iter_mut().filter(|_| must_wait) {
            (key.state, key.options.force) = (KeyState::Unstable { contested: Some(ballot) }, true);
        }
        must_wait
    }

    /// Whether these writes cannot be accepted at once.
    pub(super) fn needs_steps(&self, writes: &TransactionWrites) -> bool {
        self.is_distributed && self.settles || writes.writes.iter().any(|write| is_commit_record(&write.key))
    }

    /// Whether the updates should go to `other`, whose ballot is in their way. Transactions bring keys to other
    /// proposers than their own, and a former proposer may have updates left. A busy one would never leave a gap; its queue is fair.
    pub(super) fn gives_way_to(&self, other: NodeNumber, engine: &UpdateEngine) -> bool {
        let (replica, now) = (&engine.replica, engine.replica.wall.now());
        let is_starved = self.began.elapsed() >= replica.config.request_timeout() / STARVED_DIVISOR;
        let has_several_proposers = !replica.topology.is_fully_replicated()
            && self.keys.iter().any(|key| replica.store.was_in_transaction(key.slot, now));
        let is_time = match has_several_proposers {
            true => other < replica.number || is_starved,
            // Plain writes would be in the way at any proposer.
            false => is_starved && self.overtaken.count == 0,
        };
        is_time
            && other != replica.number
            && self.next_pause >= replica.config.request_timeout() / GIVE_WAY_DIVISOR
            && self
                .updates
                .iter()
                .all(|update| !matches!(update.reply_to, super::ReplyTo::Discard) && !update.has_left_write)
            && engine.is_linked(other)
    }

    /// Notes the result of the steps of a distributed transaction.
    pub(in crate::coordinator::update) fn complete_distributed(&mut self, result: Result<(), Completion>) {
        self.complete_together(&result.map_or_else(KeyState::from, |()| KeyState::Done));
    }

    /// Notes the result of the write of all keys.
    pub(super) fn complete_together(&mut self, state: &KeyState) {
        for key in &mut self.keys {
            key.state = match state {
                KeyState::Conflict(above) => KeyState::Conflict(*above),
                KeyState::Failed(error) => KeyState::Failed(error.clone()),
                _ => KeyState::Done,
            };
        }
        self.awaited = 0;
    }

    /// Tells the replicas that the attempt of a transaction is decided, before its keys are used again. If it is not,
    /// it has to be settled.
    pub(in crate::coordinator::update) fn resolve(&self, engine: &UpdateEngine) {
        let Some((keys, &ballot)) = self.transaction.as_ref().and_then(|keys| Some((keys, keys.ballot.get()?))) else {
            return;
        };
        let is_undecided = |key: &ProposalKey| matches!(key.state, KeyState::Failed(QuorumError::Indeterminate { .. }));
        match self.keys.iter().any(is_undecided) && !is_on(Mutation::IntentIsForgotten) {
            // The replicas ask again after a while. At once, it would most likely fail in the same way.
            true if self.settles => {}
            true if keys.is_large => {
                let first = self.keys.iter().find(|key| !key.is_commit_record()).map(|key| &key.name);
                engine.replica.forwarded.refresh(self.own_record.iter().chain(first).cloned().collect());
            }
            true => engine.replica.forwarded.refresh(keys.keys.to_vec()),
            false if self.is_done() && !self.left_out.is_empty() => {
                let settled = self.keys.iter().filter(|key| !key.is_commit_record()).map(|key| &key.name[..]);
                engine.coordinator.release_settled_keys(&keys.participants, ballot, settled.collect());
            }
            false => engine.coordinator.resolve_transaction(&keys.participants, ballot, self.settles && self.is_done()),
        }
    }

    /// Whether the values may show a part of a transaction that is to be settled and has no commit record.
    pub(super) fn may_show_part(&self, engine: &UpdateEngine, needed: usize) -> bool {
        let together = self.keys.iter().filter(|key| !key.is_commit_record() && !key.is_settled_alone);
        let groups = engine.coordinator.group_by_replicas(together, |key| key.slot);
        groups.iter().any(|keys| may_be_part_of_transaction(keys, engine, needed))
    }
}

impl ProposalKey {
    pub(super) fn is_commit_record(&self) -> bool {
        is_commit_record(&self.name)
    }
}

/// The nodes that are known to have promised a key, in the order of their numbers.
fn promised_by(engine: &UpdateEngine, slot: Slot, prepared: &PreparedKey) -> SmallVec<[NodeNumber; 5]> {
    let replicas = engine.replica.topology.replicas(slot);
    let replicas = replicas.iter().zip(&prepared.promised);
    let mut nodes: SmallVec<[NodeNumber; 5]> =
        replicas.filter(|(_, promised)| **promised).map(|(node, _)| *node).collect();
    nodes.sort_unstable();
    nodes
}

/// Whether keys with the same replicas may show a part of a transaction: the replicas of one key may have its
/// write, and those of another lack it. Each replica has all writes or none, so it is whole if the same replicas have
/// promised all keys, or if those of each key agree, since some are among them for every other key as well.
fn may_be_part_of_transaction(keys: &[&ProposalKey], engine: &UpdateEngine, needed: usize) -> bool {
    let prepared = |key: &ProposalKey| match &key.state {
        KeyState::Seen { prepared, .. } => {
            Some((promised_by(engine, key.slot, prepared), prepared.holder_count() >= needed))
        }
        _ => None,
    };
    let keys: SmallVec<[_; 4]> = keys.iter().copied().filter_map(prepared).collect();
    keys.iter().any(|(_, is_agreed)| !is_agreed) && keys.iter().any(|(promised, _)| *promised != keys[0].0)
}
