//! What a proposal of several keys does beyond one of a single key: its intent, and the key of its commit record if it is
//! distributed (`update/transaction/distributed.rs`).

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::version::Version;
use ringkv_store::is_large_record;
use smallvec::SmallVec;

use super::key::insert_keys;
use super::{Effect, KeyState, Kind, PeerState, Phase, Proposal, ProposalKey, Purpose, StepContext};
use crate::coordinator::update::cluster_view::ClusterView;
use crate::coordinator::update::transaction::TransactionKeys;
use crate::coordinator::update::transaction::commit_record;
use crate::coordinator::update::two_rounds::prepare::{PrepareFlags, PreparedKey};
use crate::coordinator::{Completion, QuorumError};

impl Proposal {
    /// Chooses the kind of the next attempt, and adds or removes the key of its commit record to match.
    pub(super) fn choose_kind(&mut self, context: &StepContext<'_>) -> Kind {
        let cluster = &context.cluster;
        if self.keys.len() == 1 {
            self.remove_own_record();
            return Kind::SingleKey;
        }
        let is_large = match self.settles() {
            true => self.keys.iter().any(|key| is_large_record(&key.name)),
            false => self.has_keys_for_parts(cluster) || cluster.is_large_by_bytes(self.computation.bytes),
        };
        // The commit record of a large transaction stands for the keys of one attempt.
        if is_large || self.own_record.as_deref().is_some_and(is_large_record) {
            self.remove_own_record();
        }
        let is_distributed =
            is_large || !self.purpose.left_out().is_empty() || !cluster.have_same_replicas(self.slots());
        if is_distributed && !self.settles() && self.own_record.is_none() {
            self.add_own_record(context, is_large);
        }
        let keys = Arc::new(TransactionKeys {
            keys: if is_large { SmallVec::new() } else { self.names().into_iter().collect() },
            participants: self.participants(context, is_large),
            settles: self.settles(),
            is_large,
            ballot: OnceLock::new(),
        });
        if is_large {
            Kind::Large(keys)
        } else if is_distributed {
            Kind::Distributed(keys)
        } else {
            Kind::SameReplicas(keys)
        }
    }

    /// Whether its updates have so many keys, or so many values on disk, that they travel in parts.
    pub(super) fn has_keys_for_parts(&self, cluster: &ClusterView<'_>) -> bool {
        let key_count = self.keys.len() - usize::from(self.own_record.is_some());
        self.computation.has_many_cold_values && cluster.allows_commit_records()
            || if self.updates.len() == 1 { cluster.is_large_alone(key_count) } else { cluster.is_large(key_count) }
    }

    /// Notes that it writes so many bytes. Returns whether its further attempts have to be large for that reason.
    pub(super) fn turns_out_large(&mut self, bytes: usize, context: &StepContext<'_>) -> bool {
        self.computation.bytes = self.computation.bytes.max(bytes);
        context.cluster.is_large_by_bytes(bytes) && !self.is_large() && !self.settles()
    }

    fn slots(&self) -> impl Iterator<Item = Slot> {
        self.keys.iter().map(|key| key.slot)
    }

    /// Adds a commit record in the slot of one of its keys, if possible of one that this node keeps.
    fn add_own_record(&mut self, context: &StepContext<'_>, is_large: bool) {
        let slot = self.slots().find(|&slot| context.cluster.is_replica(slot)).unwrap_or(self.keys[0].slot);
        let id = Version::new(context.clock.tick(context.now.wall), context.cluster.own, context.incarnation);
        let record = commit_record::key(id, slot, is_large);
        self.own_record = Some(record.clone());
        self.add_keys(vec![record]);
    }

    fn remove_own_record(&mut self) {
        if let Some(record) = self.own_record.take() {
            self.keys.retain(|key| key.name != record);
        }
    }

    /// The nodes that note the intent of the next attempt.
    fn participants(&self, context: &StepContext<'_>, is_large: bool) -> SmallVec<[NodeNumber; 5]> {
        // A node that keeps none of the keys may have an intent all the same: as its proposer, or from a catch-up.
        let mut participants = match self.settles() {
            true => context.cluster.topology.numbers().collect(),
            false => context.cluster.replicas_of(self.slots()),
        };
        if is_large {
            let confirms_parts = |node| match context.host.peer_state(node) {
                PeerState::Unreachable => false,
                PeerState::Syncing => !self.settles(),
                PeerState::InSync => true,
            };
            participants.retain(|&mut node| node == context.cluster.own || confirms_parts(node));
        }
        participants
    }

    /// Whether the current attempt is a large transaction.
    pub(in crate::coordinator::update) fn is_large(&self) -> bool {
        matches!(self.kind, Kind::Large(_))
    }

    /// The nodes that take part in it, if it is.
    pub(in crate::coordinator::update) fn large_participants(&self) -> Option<&[NodeNumber]> {
        let Kind::Large(keys) = &self.kind else { return None };
        Some(&keys.participants)
    }

    /// Whether it settles a key that has to be written in one step with others.
    pub(in crate::coordinator::update) fn settles_together(&self, name: &Bytes) -> bool {
        self.settles() && self.position_of(name).is_some_and(|position| !self.keys[position].is_settled_alone)
    }

    /// Takes in the keys that have to be settled with these, and leaves out those that have no quorum, if it may. False: it is
    /// slow, or has ended because another transaction is settling them all, or has settled a large transaction among them.
    pub(super) fn choose_keys_to_settle(&mut self, context: &mut StepContext<'_>) -> bool {
        let Purpose::Settle(settlement) = &mut self.purpose else { return true };
        let Some(keys) = context.host.next_to_settle(&settlement.keys.requested) else {
            self.stop_settling(context);
            return false;
        };
        settlement.keys = keys;
        if !self.pace.allows_keys(settlement.keys.large_key_count) {
            self.become_slow(context.now.instant);
            return false;
        }
        let requested = &settlement.keys.requested;
        // Two nodes whose attempts take long would interrupt each other for ever.
        let gives_way = context.host.is_settled_elsewhere(requested);
        let names = if gives_way { None } else { context.host.expand_large_records(requested) };
        let Some(names) = names else {
            self.stop_settling(context);
            return false;
        };
        self.add_keys(names);
        self.keys.retain(|key| self.purpose.left_out().binary_search(&key.name).is_err());
        self.updates[0].command.keys = self.keys.iter().map(|key| key.name.clone()).collect();
        true
    }

    fn stop_settling(&mut self, context: &mut StepContext<'_>) {
        context.effects.extend(self.purpose.take_pending_end());
        self.updates.clear();
    }

    fn add_keys(&mut self, mut names: Vec<Bytes>) {
        names.retain(|name| self.position_of(name).is_none());
        names.sort_unstable();
        names.dedup();
        let PrepareFlags { force, needs_value, .. } = self.keys[0].flags;
        let flags = PrepareFlags { force, needs_value, ..PrepareFlags::TENTATIVE };
        insert_keys(&mut self.keys, names, flags);
    }

    /// Notes the result of the steps of a distributed transaction.
    pub(in crate::coordinator::update) fn complete_distributed(&mut self, result: Result<(), Completion>) {
        self.complete_together(&result.map_or_else(KeyState::from, |()| KeyState::Done));
    }

    /// Notes that a distributed transaction has written its keys. The caller deletes its commit record and ends its intent after the replies.
    pub(in crate::coordinator::update) fn complete_before_cleanup(&mut self) {
        self.complete_together(&KeyState::Done);
        self.phase = Phase::CleaningUp;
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

    /// What becomes of the intent of the attempt that has ended. If it is decided, the replicas are told so before its keys
    /// are used again. If it is not, it has to be settled.
    pub(super) fn end_of_intent(&self) -> Option<Effect> {
        let ballot = self.kind.ballot()?;
        let transaction = Arc::clone(self.transaction()?);
        let plain_keys = self.keys.iter().filter(|key| !key.is_commit_record()).map(|key| key.name.clone());
        let is_undecided = |key: &ProposalKey| matches!(&key.state, KeyState::Failed(error) if matches!(**error, QuorumError::Indeterminate { .. }));
        let has_settled = self.settles() && self.is_done();
        match self.keys.iter().any(is_undecided) && !is_on(Mutation::IntentIsForgotten) {
            // The replicas ask again after a while. At once, it would most likely fail in the same way.
            true if self.settles() => None,
            true if self.is_large() => {
                Some(Effect::Settle(plain_keys.take(1).chain(self.own_record.clone()).collect()))
            }
            true => Some(Effect::Settle(transaction.keys.to_vec())),
            false if has_settled && !self.purpose.left_out().is_empty() => {
                Some(Effect::Release { transaction, ballot, keys: plain_keys.collect() })
            }
            false => Some(Effect::Resolve { transaction, ballot, has_settled }),
        }
    }

    /// Whether the values may show a part of a transaction that is to be settled and has no commit record.
    pub(super) fn may_show_part(&self, cluster: &ClusterView<'_>, needed: usize) -> bool {
        let together = self.keys.iter().filter(|key| !key.is_commit_record() && !key.is_settled_alone);
        let groups = cluster.group_by_replicas(together, |key| key.slot);
        groups.iter().any(|keys| may_be_part_of_transaction(keys, cluster, needed))
    }
}

/// The nodes that are known to have promised a key, in the order of their numbers.
fn promised_by(cluster: &ClusterView<'_>, slot: Slot, prepared: &PreparedKey) -> SmallVec<[NodeNumber; 5]> {
    let replicas = cluster.topology.replicas(slot);
    let replicas = replicas.iter().zip(&prepared.replicas);
    let mut nodes: SmallVec<[NodeNumber; 5]> =
        replicas.filter(|(_, shown)| shown.has_promised).map(|(node, _)| *node).collect();
    nodes.sort_unstable();
    nodes
}

/// Whether keys with the same replicas may show a part of a transaction: the replicas of one key may have its
/// write, and those of another lack it. Each replica has all writes or none, so it is whole if the same replicas have
/// promised all keys, or if those of each key agree, since some are among them for every other key as well.
fn may_be_part_of_transaction(keys: &[&ProposalKey], cluster: &ClusterView<'_>, needed: usize) -> bool {
    let prepared = |key: &ProposalKey| match &key.state {
        KeyState::Seen { prepared, .. } => {
            Some((promised_by(cluster, key.slot, prepared), prepared.holder_count() >= needed))
        }
        _ => None,
    };
    let keys: SmallVec<[_; 4]> = keys.iter().copied().filter_map(prepared).collect();
    keys.iter().any(|(_, is_agreed)| !is_agreed) && keys.iter().any(|(promised, _)| *promised != keys[0].0)
}
