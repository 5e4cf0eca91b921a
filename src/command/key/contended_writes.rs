//! For a while after a plain write was left in doubt, those of its slot are carried out as updates (`coordinator/writes/contended_slots.rs`).

use bytes::Bytes;

use crate::command::context::{Context, Flow};
use crate::command::updates::{Motive, WriteWay};
use crate::coordinator::{Action, Traits, Update};
use crate::ring::Slot;

/// Whether the plain write of the key at this argument has to be an update.
#[inline]
pub(super) fn is_contended_write(context: &Context<'_>, key: usize) -> bool {
    context.batch.has_contended_slots && may_write_as_update(context, key)
}

#[cold]
fn may_write_as_update(context: &Context<'_>, key: usize) -> bool {
    context.server.coordinator.contended_slots.contains(Slot::of_key(context.request.arg(key)), context.now)
        && context.write_way(Motive::Contention, std::iter::once(key)) == WriteWay::Update
}

/// Serves SET, SETEX or PSETEX as an update.
#[cold]
pub(super) fn write_as_update(context: &mut Context<'_>) -> Flow {
    context.join_batch_with_single_key(context.batch.timer.current())
}

/// Queues an update for the pair of MSET whose key is at this argument.
#[cold]
pub(super) fn write_pair_as_update(context: &mut Context<'_>, key: usize, slot: Slot) {
    context.batch.order.waits |= context.batch.has_write_of(slot);
    context.batch.push_update(update_of_pair(context, key));
}

/// The update that writes the pair of MSET whose key is at this argument.
pub(in crate::command) fn update_of_pair(context: &Context<'_>, key: usize) -> Update {
    let words = vec![Bytes::from_static(b"SET"), context.request.bytes(key), context.request.bytes(key + 1)];
    Update::new(Action::Command(words), [context.request.bytes(key)].into(), Traits::empty(), context.state.protocol)
}
