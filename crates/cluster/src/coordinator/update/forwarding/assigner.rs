//! When keys are assigned to a proposer, and to which one. `replica/update/assignments.rs` has the table.
//!
//! An update goes to the node to which its keys are assigned. Otherwise its client's node proposes it, or else the ring chooses. Keys are
//! assigned when updates of them conflict, when the order of their messages or deltas matters, and when a proposer caches them.
//! Long pipelines that keep conflicting are assigned by their family (`crowding.rs`).

use std::slice;

use bytes::Bytes;
use ringkv_base::codec::LARGE_BULK_BYTES;
use ringkv_base::config::EventClasses;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::version::{Hlc, Version};
use ringkv_peer::{PeerMessage, PeerRequest, TransactionRequest};
use ringkv_store::is_commit_record;
use tokio::time::Instant;

use super::crowding::{Crowding, family_of};
use crate::coordinator::ConsistentHashingKvStore;
use crate::coordinator::update::proposer::queue::UpdateGroup;
use crate::coordinator::update::request::Update;
use crate::replica::{Replica, Upkeep};

/// So many keys of an update are looked up and assigned.
pub(in crate::coordinator::update) const ASSIGNED_KEYS_MAX: usize = 1024;

/// The assignments as one node sees them at one moment. The other nodes are told of its changes when it is dropped.
pub(in crate::coordinator::update) struct Assigner<'a> {
    coordinator: &'a ConsistentHashingKvStore,
    replica: &'a Replica,
    now: Instant,
    /// Whether a client's node proposes. Two rounds would conflict too often, and with events each write would need an assignment.
    pub(super) prefers_own: bool,
    changes: PeerMessage,
}

/// Whether the cluster's quorums allow updates in one round.
pub(in crate::coordinator::update) fn allows_one_round(replica: &Replica) -> bool {
    let quorum = replica.topology.quorum;
    quorum.write == 2 && quorum.replicas <= 3 && replica.has_one_round_updates()
}

fn first_of(keys: &[Bytes]) -> &[Bytes] {
    &keys[..keys.len().min(ASSIGNED_KEYS_MAX)]
}

impl<'a> Assigner<'a> {
    pub(in crate::coordinator::update) fn new(coordinator: &'a ConsistentHashingKvStore, now: Instant) -> Self {
        let replica = &*coordinator.replica;
        let has_events = coordinator.node.subscriptions.events.active().is_some_and(EventClasses::concern_commands);
        Self {
            coordinator,
            replica,
            now,
            prefers_own: allows_one_round(replica) && !has_events,
            changes: PeerMessage::new(),
        }
    }

    /// The proposer of an update of this node's clients. `None` leaves it to the ring.
    #[inline]
    pub(in crate::coordinator::update) fn proposer_of(&self, update: &Update) -> Option<NodeNumber> {
        let own = self.replica.number;
        let keys = first_of(&update.keys);
        let has_copy = |slot| self.coordinator.is_replica(slot) && self.replica.may_serve_reads(slot);
        let may_propose = || {
            self.prefers_own
                && update.has_effect()
                && (has_copy(update.slot) || keys.iter().skip(1).any(|key| has_copy(Slot::of_key(key))))
                && !self.is_behind(own, keys)
                && self.coordinator.is_well_linked(own, keys)
        };
        self.assigned_to(update).map(Version::node).or_else(|| may_propose().then_some(own))
    }

    /// The assignment that holds for an update. That of its family comes first.
    #[inline]
    pub(super) fn assigned_to(&self, update: &Update) -> Option<Version> {
        if self.replica.assignments.is_empty() {
            return None;
        }
        let of_family = self.family_of(update).and_then(|family| self.assigned(slice::from_ref(&family)));
        of_family.or_else(|| self.assigned(&update.keys))
    }

    /// With more nodes than replicas, a family has no node that keeps all its keys.
    #[inline]
    fn family_of(&self, update: &Update) -> Option<Bytes> {
        if self.prefers_own && self.replica.topology.is_fully_replicated() { family_of(update) } else { None }
    }

    /// The assignment that holds for these keys, unless its proposer is in trouble or has restarted.
    #[inline]
    pub(in crate::coordinator::update) fn assigned(&self, keys: &[Bytes]) -> Option<Version> {
        if self.replica.assignments.is_empty() {
            return None;
        }
        let id = self.replica.assignments.find(first_of(keys), self.now)?;
        (self.is_fit(id.node(), keys) && self.coordinator.incarnation_of(id.node()) == Some(id.incarnation()))
            .then_some(id)
    }

    /// Whether other nodes should send `node` updates of these keys.
    fn is_fit(&self, node: NodeNumber, keys: &[Bytes]) -> bool {
        let replica = self.replica;
        let is_well = if node == replica.number {
            replica.syncing.count() == 0
        } else {
            replica.topology.member(node).is_some()
                && self.coordinator.incarnation_of(node).is_some_and(|run| !replica.forwarded.is_stopping(node, run))
                && !replica.is_peer_syncing(node)
                && !self.coordinator.silence().may_give_up(node)
        };
        is_well
            && !replica.slow_nodes.contains(node)
            && !self.is_behind(node, keys)
            && self.coordinator.is_well_linked(node, keys)
    }

    #[inline]
    fn is_behind(&self, node: NodeNumber, keys: &[Bytes]) -> bool {
        let has_slot = |slot| first_of(keys).iter().any(|key| Slot::of_key(key) == slot);
        self.replica.behind.all().into_iter().any(|(slot, behind)| behind == node && has_slot(slot))
    }

    /// Notes that a group begins here. Returns the node to which its keys are assigned.
    #[inline]
    pub(in crate::coordinator::update) fn note_group(
        &mut self,
        group: &UpdateGroup,
        crowding: &Crowding,
    ) -> Option<NodeNumber> {
        if let Some(family) = self.family_of(&group.updates[0].command)
            && let Some(proposer) = self.note_family(group, &family, crowding)
        {
            return Some(proposer);
        }
        let id = self.assigned(&group.keys)?;
        self.keep_up(id, group, first_of(&group.keys), true);
        Some(id.node())
    }

    /// Notes that a group of long pipelines begins here. Returns the node to which their `family` is assigned.
    /// That assignment lasts while they meet in the queue.
    #[inline(never)]
    fn note_family(&mut self, group: &UpdateGroup, family: &Bytes, crowding: &Crowding) -> Option<NodeNumber> {
        let family = slice::from_ref(family);
        let assigned = self.assigned(family);
        for update in &group.updates {
            crowding.note_series();
            if assigned.is_some() && (update.has_waited || group.updates.len() > 1) {
                crowding.note_meeting();
            }
        }
        self.keep_up(assigned?, group, family, crowding.is_crowded());
        assigned.map(Version::node)
    }

    /// Counts a group under the assignment `id` of these keys, and renews or moves that if it is this node's.
    fn keep_up(&mut self, id: Version, group: &UpdateGroup, keys: &[Bytes], is_needed: bool) {
        let Replica { number, assignments, config, .. } = self.replica;
        if id.node() != *number || !is_needed {
            return;
        }
        let client_nodes = group.updates.iter().map(|update| update.forwarded_by().unwrap_or(*number));
        match assignments.count(id, client_nodes, config.request_timeout(), self.now) {
            Upkeep::MoveTo(node) if self.may_move_to(node, keys) => {
                if let Some(moved) = self.new_id(node, keys) {
                    self.assign_all(moved, keys);
                }
            }
            upkeep => self.assign(id, assignments.outdated(id, keys, upkeep != Upkeep::LetExpire, self.now)),
        }
    }

    /// Whether `node` keeps one of these keys, and would have to fetch little of the others.
    fn may_move_to(&self, node: NodeNumber, keys: &[Bytes]) -> bool {
        let replica = self.replica;
        let now = replica.wall.now_at(self.now);
        let elsewhere = keys.iter().filter(|key| !replica.topology.replicas(Slot::of_key(key)).contains(node));
        let bytes = |key: &Bytes| Some(replica.likely_record(Slot::of_key(key), key, now)?.value_bytes());
        self.prefers_own
            && self.is_fit(node, keys)
            && elsewhere.clone().count() < keys.len()
            && elsewhere.filter_map(bytes).sum::<usize>() < LARGE_BULK_BYTES
    }

    /// Assigns keys whose updates have met others, and returns their proposer. Unless they have one, the ring chooses it.
    #[cold]
    pub(in crate::coordinator::update) fn note_conflict(&mut self, keys: &[Bytes]) -> Option<NodeNumber> {
        let keys = first_of(keys);
        let by_ring = || {
            self.replica.topology.replicas(Slot::of_key(&keys[0])).iter().copied().find(|&node| self.is_fit(node, keys))
        };
        let id = self.assigned(keys).or_else(|| self.new_id(by_ring()?, keys))?;
        self.assign_all(id, keys);
        Some(id.node())
    }

    /// Assigns the keys of a group that was refused in one round, and returns their proposer. A crowded family is
    /// assigned with them.
    #[cold]
    pub(in crate::coordinator::update) fn note_refusal(
        &mut self,
        group: &UpdateGroup,
        keys: &[Bytes],
        crowding: &Crowding,
    ) -> Option<NodeNumber> {
        let Some(family) = group.updates.first().and_then(|first| self.family_of(&first.command)) else {
            return self.note_conflict(keys);
        };
        crowding.note_meeting();
        match crowding.is_crowded() || self.assigned(slice::from_ref(&family)).is_some() {
            true => self.note_conflict(&[&[family], keys].concat()),
            false => self.note_conflict(keys),
        }
    }

    /// Has the next updates of the `ordered` ones among these keys proposed here, so that their messages and deltas follow on the same links.
    pub(in crate::coordinator::update) fn keep_order(&mut self, keys: &[Bytes], ordered: &[Bytes]) {
        let keys = first_of(keys);
        // The ring sends all updates of one key to the same node.
        if (self.prefers_own || keys.len() > 1)
            && let Some(id) = self.own_id(keys)
        {
            self.assign(id, self.replica.assignments.expiring(id, first_of(ordered), self.now));
        }
    }

    /// The same for as long as the value cache has these keys.
    pub(in crate::coordinator::update) fn keep_cached(&mut self, keys: &[Bytes]) {
        let Some(ballot) = self.own_id(keys) else { return };
        let keys: Vec<_> = keys.iter().map(|key| &key[..]).collect();
        self.replica.assign(ballot, &keys, true);
        self.changes.push(&PeerRequest::Transaction(TransactionRequest::Announce { ballot, keys }));
    }

    /// The id under which this node has these keys, or can take them.
    fn own_id(&self, keys: &[Bytes]) -> Option<Version> {
        let own = self.replica.number;
        self.assigned(keys)
            .or_else(|| self.new_id(own, keys).filter(|_| self.is_fit(own, keys)))
            .filter(|id| id.node() == own)
    }

    /// An id for `node` that is smaller than those which the keys have.
    fn new_id(&self, node: NodeNumber, keys: &[Bytes]) -> Option<Version> {
        let time = match self.replica.assignments.find(keys, self.now) {
            Some(replaced) => Hlc(replaced.hlc().0.saturating_sub(1)),
            None => self.replica.next_id().hlc(),
        };
        Some(Version::new(time, node, self.coordinator.incarnation_of(node)?))
    }

    fn assign_all(&mut self, id: Version, keys: &[Bytes]) {
        self.assign(id, keys.iter().map(|key| &key[..]).collect());
    }

    fn assign(&mut self, id: Version, mut keys: Vec<&[u8]>) {
        keys.retain(|key| !is_commit_record(key));
        if !keys.is_empty() {
            self.replica.assign(id, &keys, false);
            self.changes.push(&PeerRequest::Transaction(TransactionRequest::Assign { id, keys }));
        }
    }
}

impl Drop for Assigner<'_> {
    #[inline]
    fn drop(&mut self) {
        if self.changes.is_empty() {
            return;
        }
        for node in self.replica.topology.numbers().filter(|&node| node != self.replica.number) {
            // A node that misses it has a conflict, and is told again.
            drop(self.coordinator.peers.exchange(node, self.changes.clone()));
        }
    }
}
