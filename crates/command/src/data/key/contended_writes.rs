//! For a while after a plain write was left in doubt, those of its slot are carried out as updates (`coordinator/writes/contended_slots.rs`).

use crate::request::context::{Context, Flow};
use crate::request::updates::{Motive, WriteWay};

/// Whether the plain write of the key in argument 1 has to be an update.
#[inline]
pub(super) fn is_contended_write(context: &Context<'_>) -> bool {
    context.batch.conditions.has_contended_slots && may_write_as_update(context)
}

#[cold]
fn may_write_as_update(context: &Context<'_>) -> bool {
    context.server.coordinator.contended_slots.contains(context.slot, context.now)
        && context.write_way(Motive::Contention, 1..2) == WriteWay::Update
}

/// Serves a plain write of one key as an update.
#[inline(never)]
pub(super) fn write_as_update(context: &mut Context<'_>) -> Flow {
    context.join_batch_with_single_key(context.batch.timer.current())
}
