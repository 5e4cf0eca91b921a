//! Queries: commands that read keys by a handler, such as HGET and SINTER.
//!
//! Where this node may read the keys alone, the handler runs during dispatch, on records that it shares with the store
//! and outside of any lock. Otherwise the keys are read like those of a GET, and the coordinator makes the reply.
//! A query that goes through many elements runs on a thread of its own.

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::Slot;
use ringkv_cluster::coordinator::UpdateRef;
use ringkv_cluster::handler::{CurrentValue, UpdateContext};
use ringkv_store::StoredRecord;
use smallvec::SmallVec;

use super::batch::ReplyKind;
use super::batch::expected_replies::may_return_all;
use super::batch::large_values::PieceSource;
use super::context::{Context, Flow};
use super::deferred::{DeferredContext, infallible};
use super::strict_reads;
use super::updates::Route;
use crate::catalog::spec::CommandSpec;

impl Context<'_> {
    /// Serves a query whose keys are the arguments at `positions`; `slot` is that of the first.
    pub(crate) fn query(&mut self, spec: &CommandSpec, slot: Slot, args: &[&[u8]], positions: &[usize]) -> Flow {
        if self.batch.conditions.reads_strictly {
            let is_brief = positions.len() == 1 && self.may_forward_query(slot);
            return strict_reads::serve(self, positions, ReplyKind::Query, is_brief);
        }
        let keys: SmallVec<[&[u8]; 4]> = positions.iter().map(|&position| args[position]).collect();
        let slots: SmallVec<[Slot; 4]> =
            std::iter::once(slot).chain(keys[1..].iter().map(|key| Slot::of_key(key))).collect();
        let (server, protocol) = (self.server, self.state.protocol);
        if spec.uses_unnamed_keys && self.batch.has_changes() {
            return Flow::Barrier;
        }
        if slots.iter().any(|&slot| self.batch.read_has_to_wait(slot)) && !is_on(Mutation::QueryOvertakesUpdate) {
            return self.follow_with(slot, positions);
        }
        if spec.uses_unnamed_keys && server.replica.topology.is_single_node() {
            // Only an update sees all keys as they are at one moment.
            let query = UpdateRef { slot, keys: &keys, args, action: None, protocol, ignores_values: false };
            let local = server.updates.update_local(&query, self.now, &mut self.batch.out);
            return if self.has_ended(local) {
                Flow::Next
            } else {
                self.join_batch(self.to_update(spec, slot, positions), Route::Now)
            };
        }
        if server.coordinator.may_read_local(self.state.quorum, slot)
            && !spec.uses_unnamed_keys
            && let Some(records) = self.own_records(&keys, &slots)
        {
            if self.answer_quickly(args, &keys, &records) {
                return Flow::Next;
            }
            let query = self.to_update(spec, slot, positions);
            let evaluation = server.updates.evaluate_slowly(query, records.into_vec(), self.now);
            return Flow::defer(move |DeferredContext { batch, .. }| {
                infallible(async move {
                    let evaluation = evaluation.await;
                    batch.push_encoded(&evaluation.reply.into());
                    if let Some(end) = evaluation.streamed {
                        batch.push_pieces(PieceSource::Streamed(end));
                    }
                })
            });
        }
        self.batch.push_query(
            self.to_update(spec, slot, positions),
            &slots,
            keys.len() == 1 && self.may_forward_query(slot),
        );
        // Later writes do not know which keys it reads.
        if spec.uses_unnamed_keys {
            self.batch.take_only_more_of(self.request);
        }
        self.count_query(spec, slot)
    }

    /// Counts the reply of a query that was added to the batch, and ends the batch if its replies may be too large together.
    /// Only the replies of other nodes count, since this node streams its own.
    pub(crate) fn count_query(&mut self, spec: &CommandSpec, slot: Slot) -> Flow {
        let is_counted = self.server.node.memory.limit() > 0
            && self.batch.conditions.requests_left > 1
            && may_return_all(spec)
            && self.may_forward_query(slot);
        if is_counted && self.batch.room.expected_replies.add(0) { Flow::EndBatch } else { Flow::Next }
    }

    /// Whether a query of a long string in this slot is forwarded to a node that has the string.
    pub(crate) fn may_forward_query(&self, slot: Slot) -> bool {
        let replica = &self.server.replica;
        !replica.topology.replicas(slot).contains(replica.number)
    }

    /// This node's own copies of the keys; `None` if it may not read one of them alone.
    fn own_records(&self, keys: &[&[u8]], slots: &[Slot]) -> Option<SmallVec<[Option<StoredRecord>; 4]>> {
        let (coordinator, quorum) = (&self.server.coordinator, self.state.quorum);
        if keys.len() > 1 && coordinator.replica.topology.is_single_node() {
            return coordinator.read_all_local(keys, self.now).map(SmallVec::from_vec);
        }
        let mut records = SmallVec::new();
        for (key, &slot) in keys.iter().zip(slots) {
            records.push(coordinator.read_local_with(quorum, slot, key, self.now, |lookup| lookup.live().cloned())?);
        }
        Some(records)
    }

    /// Answers a query from these records, unless that takes long.
    fn answer_quickly(&mut self, args: &[&[u8]], keys: &[&[u8]], records: &[Option<StoredRecord>]) -> bool {
        let mut current = SmallVec::<[Option<CurrentValue<'_>>; 2]>::new();
        for record in records {
            self.batch.timer.add_lookup(record.is_some());
            current.push(record.as_ref().and_then(CurrentValue::of));
        }
        let mut context = UpdateContext::new(args, keys, &current, self.now, self.state.protocol, &mut self.batch.out);
        context.is_interruptible = true;
        context.memory = Some(&self.server.replica.working_memory);
        self.server.updates.executor.run(None, &mut context, None);
        context.interruption.is_none()
    }
}
