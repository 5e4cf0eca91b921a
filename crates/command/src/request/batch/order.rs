//! Which earlier commands of a batch the next one has to wait for.

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::Slot;
use ringkv_cluster::coordinator::ConsistentHashingKvStore;

use super::{PendingReply, RequestBatch};
use crate::request::updates::Earlier;

impl RequestBatch {
    /// Whether this batch writes or updates `slot`. A read of the slot has to wait for that, unless a write of the
    /// batch answers it.
    pub(crate) fn has_write_of(&self, slot: Slot) -> bool {
        self.has_writes() && (self.is_strict || self.write_slots.contains(&slot)) || self.has_update_of(slot)
    }

    /// Whether this batch reads or updates `slot`. A write of the slot has to wait for that.
    pub(crate) fn has_read_of(&self, slot: Slot) -> bool {
        self.is_strict && !self.continues_run() || self.read_slots.contains(&slot) || self.has_update_of(slot)
    }

    /// Whether its commands keep their order across keys, except within a run.
    pub fn has_runs(&self) -> bool {
        self.is_strict && (!self.is_ordered || is_on(Mutation::OrderedOperationsFormRuns))
    }

    /// Whether all operations so far are of the command that is being dispatched, and may go side by side with it.
    #[inline(never)]
    pub(crate) fn continues_run(&self) -> bool {
        let is_same = |last: &PendingReply| last.command == self.timer.current().id;
        self.operations.is_empty()
            || self.has_runs() && self.repeatable.is_empty() && self.replies.last().is_some_and(is_same)
    }

    /// Whether updates keep their order with operations of other slots.
    #[inline]
    fn orders_all_slots(&self) -> bool {
        self.is_strict && !is_on(Mutation::OperationsGoSideBySide)
    }

    /// What this batch holds of these slots, or of any if they are not known.
    #[inline]
    pub(crate) fn earlier<S: AsRef<[Slot]>>(&self, slots: impl FnOnce() -> Option<S>) -> Earlier {
        let any = Earlier {
            reads: !self.read_slots.is_empty(),
            writes: !self.write_slots.is_empty(),
            updates: !self.updates.is_empty(),
        };
        let Some(slots) = (any != Earlier::default() && !self.orders_all_slots()).then(slots).flatten() else {
            return any;
        };
        let meets = |known: &[Slot]| !known.is_empty() && slots.as_ref().iter().any(|slot| known.contains(slot));
        Earlier {
            reads: meets(&self.read_slots),
            writes: meets(&self.write_slots),
            updates: self.order.is_open || meets(&self.updated_slots),
        }
    }

    /// Whether it has plain writes.
    pub(crate) fn has_writes(&self) -> bool {
        !self.write_slots.is_empty()
    }

    /// Notes that the pipeline goes on behind a command that has to wait. Returns whether that may change its route.
    #[cold]
    pub fn note_that_it_goes_on(&mut self) -> bool {
        self.has_pending() && !std::mem::replace(&mut self.order.goes_on, true)
    }

    /// Whether a read of a name would take a round trip of its own in the next batch, and none as an update in this one.
    #[inline(never)]
    pub fn saves_round_trip(&self, coordinator: &ConsistentHashingKvStore, name: &[u8]) -> bool {
        self.updated_slots.last().is_some_and(|&slot| {
            (self.is_strict || !coordinator.is_replica(slot))
                && slot == coordinator.replica.topology.tagging.rules.slot_of(name)
        })
    }

    /// Whether this batch may update `slot`. Commands that depend on the result have to wait for it.
    #[inline]
    pub(crate) fn has_update_of(&self, slot: Slot) -> bool {
        !self.updated_slots.is_empty()
            && (self.order.is_open || self.orders_all_slots() || self.updated_slots.contains(&slot))
    }
}
