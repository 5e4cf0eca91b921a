//! Queries: commands that read keys by a handler, such as HGET and SINTER.
//!
//! Where this node may read the keys alone, the handler runs during dispatch, on records that it shares with the store
//! and outside of any lock. Otherwise the keys are read like those of a GET, and the coordinator makes the reply.

use smallvec::SmallVec;

use crate::coordinator::{CurrentValue, UpdateContext, UpdateRef};
use crate::peer::Feature;
use crate::ring::Slot;
use crate::store::Record;

use super::catalog::spec::{CommandId, CommandSpec};
use super::dispatch::{Context, Flow};
use super::updates::apply_update;

impl Context<'_> {
    /// Serves a query whose keys are the arguments at `positions`; `slot` is that of the first.
    pub(super) fn query(&mut self, spec: &CommandSpec, slot: Slot, args: &[&[u8]], positions: &[usize]) -> Flow {
        let keys: SmallVec<[&[u8]; 4]> = positions.iter().map(|&position| args[position]).collect();
        let slots: SmallVec<[Slot; 4]> =
            std::iter::once(slot).chain(keys[1..].iter().map(|key| Slot::of_key(key))).collect();
        // It finds out about further keys only when it runs.
        let reads_any_key = spec.id == CommandId::SortRo;
        if reads_any_key && self.batch.has_pending() || slots.iter().any(|&slot| self.batch.has_write_of(slot)) {
            return Flow::Barrier;
        }
        let (store, protocol) = (&self.server.store, self.state.protocol);

        let is_answered = match (keys.len() > 1 || reads_any_key) && store.replica.topology.is_single_node() {
            // A single node shows all keys as they are at one moment.
            true => {
                let query = UpdateRef { slot, keys: &keys, args, protocol, update_fn: apply_update };
                store.update_local(&query, self.now, &mut self.batch.out)
            }
            false => !reads_any_key && self.query_local(args, &keys, &slots),
        };
        if is_answered {
            return Flow::Next;
        }
        self.batch.push_query(self.to_update(slot, positions), &slots, keys.len() == 1 && self.may_travel(slot));
        if reads_any_key { Flow::Yield } else { Flow::Next }
    }

    /// Whether a query of a long string in this slot is forwarded to a node that has the string.
    pub(super) fn may_travel(&self, slot: Slot) -> bool {
        let replica = &self.server.store.replica;
        !replica.topology.replicas(slot).contains(replica.number) && replica.all_support(Feature::VersionReads)
    }

    /// Answers a query from this node's own copies; false if it may not read one of them alone.
    fn query_local(&mut self, args: &[&[u8]], keys: &[&[u8]], slots: &[Slot]) -> bool {
        let (store, quorum) = (&self.server.store, self.state.quorum);
        let mut records = SmallVec::<[Option<Record>; 4]>::new();
        for (key, &slot) in keys.iter().zip(slots) {
            let Some(record) = store.read_local_with(quorum, slot, key, self.now, |lookup| lookup.live().cloned())
            else {
                return false;
            };
            records.push(record);
        }
        let mut current = SmallVec::<[Option<CurrentValue<'_>>; 2]>::new();
        for record in &records {
            self.batch.timer.add_lookup(record.is_some());
            current.push(record.as_ref().and_then(CurrentValue::of));
        }
        apply_update(&mut UpdateContext::new(args, keys, &current, self.now, self.state.protocol, &mut self.batch.out));
        true
    }
}
