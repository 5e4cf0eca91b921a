//! The order of the commands in a batch, and which earlier ones the next command has to wait for.
//!
//! A batch carries out its reads and plain writes first, side by side, and then its updates in their order. So a read or a plain
//! write that has to follow an earlier command becomes an update itself, or else begins the next batch.

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::Slot;
use ringkv_base::topology::Quorum;

use super::RequestBatch;
use super::conditions::PipelineOrder;
use crate::request::updates::Earlier;

impl RequestBatch {
    /// Whether a read of `slot` has to wait for an earlier command. With R = 1 a read may be stale anyway, so it waits only
    /// for what may change its own slot.
    #[inline]
    pub(crate) fn read_has_to_wait(&self, slot: Slot) -> bool {
        self.has_changes() && (self.conditions.reads_strictly && self.orders_all_slots() || self.may_change(slot))
    }

    /// Whether a plain write of `slot` has to wait for an earlier command. Plain writes that a connection with this
    /// `quorum` sends to a minority have no order among each other, except for each key.
    #[inline]
    pub(crate) fn write_has_to_wait(&self, slot: Slot, quorum: Quorum) -> bool {
        let Earlier { reads, writes, updates } = self.earlier(|| Some([slot]));
        reads || updates || writes && self.orders_all_slots() && 2 * quorum.write > quorum.replicas
    }

    /// Whether the next plain write is better sent as an update, because further commands are likely to follow it in a series.
    #[inline]
    pub(crate) fn begins_series(&self) -> bool {
        self.orders_all_slots() && self.conditions.requests_left > 1
    }

    /// What this batch holds that a command of these slots has to follow. Slots that are not known stand for all.
    #[inline]
    pub(crate) fn earlier<S: AsRef<[Slot]>>(&self, slots: impl FnOnce() -> Option<S>) -> Earlier {
        let any = Earlier {
            reads: !self.work.read_slots.is_empty(),
            writes: !self.work.write_slots.is_empty(),
            updates: !self.work.updates.is_empty(),
        };
        let Some(slots) = (any != Earlier::default() && !self.orders_all_slots()).then(slots).flatten() else {
            return any;
        };
        let meets = |known: &[Slot]| !known.is_empty() && slots.as_ref().iter().any(|slot| known.contains(slot));
        Earlier {
            reads: meets(&self.work.read_slots),
            writes: meets(&self.work.write_slots),
            updates: self.work.has_open_update || meets(&self.work.updated_slots),
        }
    }

    /// Whether this batch has plain writes or updates.
    #[inline]
    pub(crate) fn has_changes(&self) -> bool {
        !self.work.write_slots.is_empty() || !self.work.updates.is_empty()
    }

    #[inline]
    fn orders_all_slots(&self) -> bool {
        self.conditions.order == PipelineOrder::Total && !is_on(Mutation::OperationsGoSideBySide)
    }

    #[inline(never)]
    fn may_change(&self, slot: Slot) -> bool {
        self.work.has_open_update || self.work.write_slots.contains(&slot) || self.work.updated_slots.contains(&slot)
    }
}
