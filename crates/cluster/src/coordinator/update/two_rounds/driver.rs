//! Connects a [`Proposal`] with its node: gives each step the time, answers its questions, and carries out its effects.

use bytes::Bytes;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::record::Record;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::util::phases::{self, Phase};
use ringkv_base::value::Value;
use ringkv_base::version::Version;
use ringkv_peer::{ReadValue, TransactionRequest};
use ringkv_store::{StoredRecord, is_large_record};
use tokio::time::Instant;

use super::proposal::{Effect, Host, KeysToSettle, Moment, PeerState, Proposal, StepContext};
use crate::coordinator::ConsistentHashingKvStore;
use crate::coordinator::batch::operation_state::OperationState;
use crate::coordinator::update::UpdateEngine;
use crate::coordinator::update::cluster_view::ClusterView;
use crate::coordinator::update::compute::time_readings::TimeReadings;
use crate::coordinator::update::compute::workspace::{Stop, Workspace};
use crate::coordinator::update::forwarding::assigner::Assigner;
use crate::coordinator::update::proposer::queued_update::QueuedUpdate;
use crate::node::Unloaded;
use crate::replica::{Repair, Replica};

/// Takes one step of a proposal now, and carries out its effects.
pub(in crate::coordinator::update) fn step<T>(
    engine: &UpdateEngine,
    take: impl FnOnce(&mut StepContext<'_>) -> T,
) -> T {
    let replica = &*engine.replica;
    let mut context = StepContext {
        now: read_clocks(replica),
        cluster: ClusterView::of(replica),
        incarnation: replica.incarnation(),
        clock: &replica.clock,
        cache: &replica.value_cache,

        host: engine,
        effects: Vec::new(),
    };
    let result = take(&mut context);
    for effect in context.effects {
        carry_out(engine, effect);
    }
    result
}

fn read_clocks(replica: &Replica) -> Moment {
    let instant = Instant::now();
    Moment { instant, wall: replica.wall.now_at(instant) }
}

fn carry_out(engine: &UpdateEngine, effect: Effect) {
    let coordinator = &engine.coordinator;
    match effect {
        Effect::PutBack(updates) => engine.queues.put_back(updates.into_iter()),
        Effect::AwaitKeys(update) => engine.enqueue_incomplete(*update),
        Effect::Refuse(update, result) => engine.end(*update, result),
        Effect::Resolve { transaction, ballot, has_settled } => {
            if has_settled {
                engine.settling.note_success(&transaction.keys, Instant::now());
            }
            coordinator.resolve_transaction(&transaction.participants, ballot, has_settled);
        }
        Effect::Release { transaction, ballot, keys } => {
            let keys: Vec<_> = keys.iter().map(|key| &key[..]).collect();
            coordinator.replica.store.release_keys(ballot, keys.iter().copied());
            coordinator.tell_participants(&transaction.participants, TransactionRequest::Release { ballot, keys });
        }
        Effect::Settle(keys) => engine.replica.forwarded.refresh(keys),
        Effect::Repair(key, lacking) => {
            engine.replica.forwarded.repair(&key, Repair { lacking, proposer: engine.replica.number });
        }
        Effect::KeepCached(keys) => Assigner::new(coordinator, Instant::now()).keep_cached(&keys),
        Effect::Assign(keys) => _ = Assigner::new(coordinator, Instant::now()).note_conflict(&keys),
    }
}

/// The operations that prepare the keys of a proposal at these positions.
pub(in crate::coordinator::update) fn prepares(
    coordinator: &ConsistentHashingKvStore,
    proposal: &Proposal,
    positions: impl Iterator<Item = usize>,
) -> impl Iterator<Item = OperationState> {
    let requesters = proposal.requesters();
    positions.map(move |position| {
        let (slot, name, options) = proposal.key_at(position);
        OperationState::prepare(coordinator, slot, name.clone(), options, proposal.transaction().cloned(), &requesters)
    })
}

/// Fetches the values that a proposal lacks into the value cache, each from one replica. This happens between two attempts,
/// so no promise is in anybody's way meanwhile. A value that does not come is asked for in a prepare.
pub(in crate::coordinator::update) async fn fetch_values(engine: &UpdateEngine, proposal: &mut Proposal) {
    for (key, version) in proposal.take_values_to_fetch() {
        if let Ok(found) = engine.coordinator.fetch_whole(&key, version).await {
            let record = Record::new(&key, found.value.as_ref().and_then(ReadValue::whole), found.expires_at);
            engine.replica.value_cache.put(record, found.version, engine.replica.wall.now());
        }
    }
    proposal.restart_time_limit(Instant::now());
}

impl Host for UpdateEngine {
    fn compute(
        &self,
        workspace: &mut Workspace,
        updates: &[QueuedUpdate],
        may_block: bool,
        times: &TimeReadings,
    ) -> (Result<(), Stop>, Moment) {
        let result = workspace.compute(self, updates, may_block, Some(times), Instant::now());
        let now = read_clocks(&self.replica);
        phases::with_timer(|timer| timer.spent_until(Phase::Work, now.instant));
        (result, now)
    }

    fn try_acquire(&self, keys: &[Bytes], arrived_at: Instant) -> bool {
        self.acquire_keys(keys, arrived_at, &[])
    }

    fn likely_record(&self, slot: Slot, key: &[u8], now: UnixMs) -> Option<StoredRecord> {
        self.replica.likely_record(slot, key, now)
    }

    fn known_value(&self, slot: Slot, key: &[u8], version: Version) -> Option<Value> {
        self.replica.known_value(slot, key, version)
    }

    fn is_large_value(&self, bytes: usize) -> bool {
        self.replica.is_large_value(bytes)
    }

    fn has_many_cold_values(&self, keys: &mut dyn Iterator<Item = &[u8]>, now: UnixMs) -> bool {
        Unloaded::of(&self.replica.store, keys, now).are_many()
    }

    fn has_withdrawn_from(&self, key: &[u8]) -> bool {
        self.replica.backlog.has_withdrawn_from(key)
    }

    fn has_intent(&self, ballot: Version) -> bool {
        self.replica.store.is_transaction(ballot)
    }

    fn is_large_intent(&self, ballot: Version) -> bool {
        self.replica.store.large_intents().contains(ballot)
    }

    fn oldest_claim(&self, keys: &mut dyn Iterator<Item = &[u8]>) -> Option<Version> {
        Some(self.coordinator.claims.find(keys, None)?.0)
    }

    fn hold_up_finishing(&self, keys: &mut dyn Iterator<Item = &[u8]>) -> bool {
        self.queues.hold_up_finishing(keys)
    }

    fn assigned_proposer(&self, keys: &[Bytes]) -> Option<NodeNumber> {
        Assigner::new(&self.coordinator, Instant::now()).assigned(keys).map(Version::node)
    }

    fn peer_state(&self, node: NodeNumber) -> PeerState {
        if !self.is_linked(node) {
            PeerState::Unreachable
        } else if self.replica.is_peer_syncing(node) {
            PeerState::Syncing
        } else {
            PeerState::InSync
        }
    }

    fn takes_updates(&self, node: NodeNumber) -> bool {
        self.can_forward_to(node)
    }

    fn is_open_write(&self, key: &[u8], version: Version) -> bool {
        self.replica.is_open_write(key, version)
    }

    fn blocked_by_dead_nodes(&self) -> Option<String> {
        self.coordinator.blocked_by_dead_nodes()
    }

    fn next_to_settle(&self, requested: &[Bytes]) -> Option<KeysToSettle> {
        let requested = self.settling.next_attempt(requested, Instant::now())?;
        let left_out = self.keys_to_leave_out(&requested).unwrap_or_default();
        let records = requested.iter().filter(|key| is_large_record(key));
        let large_key_count = records.map(|record| self.replica.store.large_intents().key_count_of(record)).sum();
        Some(KeysToSettle { requested, left_out, large_key_count })
    }

    fn has_more_to_settle(&self, requested: &[Bytes]) -> bool {
        self.settling.has_grown(requested)
    }

    fn is_settled_elsewhere(&self, requested: &[Bytes]) -> bool {
        let round_trip = self.coordinator.longest_round_trip();
        self.replica.is_settled_elsewhere(requested, round_trip) && !is_on(Mutation::SettlingIsInterrupted)
    }

    fn expand_large_records(&self, requested: &[Bytes]) -> Option<Vec<Bytes>> {
        let mut keys = Vec::new();
        for key in requested {
            match is_large_record(key) {
                true => keys.extend(self.replica.store.large_intents().keys_of(key)?),
                false => keys.push(key.clone()),
            }
        }
        Some(keys)
    }
}
