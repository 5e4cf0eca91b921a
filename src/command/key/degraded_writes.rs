//! While a member is down or syncing, plain writes are carried out as updates.
//!
//! A plain write that another write overtakes at one replica needs the word of the others, or an inquiry of all nodes.
//! Without one of them it would end INDETERMINATE. Updates of a key are put in order before any replica shows them.

use bytes::Bytes;

use crate::command::context::{Context, Flow};
use crate::command::updates::{Motive, WriteWay};
use crate::coordinator::{Action, Traits, Update};
use crate::ring::Slot;

/// Whether the plain write of the key at this argument has to be an update.
#[inline]
pub(super) fn is_degraded_write(context: &Context<'_>, key: usize) -> bool {
    context.batch.is_degraded && may_write_as_update(context, key)
}

#[cold]
fn may_write_as_update(context: &Context<'_>, key: usize) -> bool {
    context.write_way(Motive::Degraded, std::iter::once(key)) == WriteWay::Update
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
