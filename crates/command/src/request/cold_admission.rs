//! Keeps a request from being served before its cold values are loaded (`cold_values.rs`).

use ringkv_base::codec::reply;
use ringkv_base::memory::job::NO_ROOM;
use ringkv_peer::PeerRequest;

use super::cold_values::values_of;
use super::context::{Context, Flow, Obstacle};
use super::internal::needed_values;
use crate::catalog::spec::{CommandId, CommandSpec, Flags, Group};

/// Ends the batch before a client's request that has to wait, or refuses one whose values do not fit. `None` if it is to be served.
#[inline]
pub(super) fn hold_back(context: &mut Context<'_>, spec: &'static CommandSpec) -> Option<Flow> {
    let Context { server, request, slot, resume_at, now, .. } = *context;
    if resume_at > 0 || spec.is_internal() {
        return None;
    }
    let is_program = spec.group == Group::Scripting || spec.id == CommandId::Exec;
    let adds_data = spec.flags.contains(Flags::DENYOOM) || is_program;
    let values = || values_of(server, context.state, spec, request, slot, now);
    // The request that was meant may have been rejected for another reason before it came here.
    if context.batch.cold.take_refusal() && values().bytes() > 0 {
        // A script or a transaction may not need all its values at once. It is refused later if it does.
        return if is_program { None } else { Some(refuse(context, spec)) };
    }
    (!context.batch.cold.admits(server, adds_data, values)).then_some(Flow::Hold(Obstacle::ColdValues))
}

/// Whether the request of a peer may be served now.
#[inline(never)]
pub(super) fn admits_peer(context: &mut Context<'_>, request: &PeerRequest<'_>) -> bool {
    let Context { server, now, .. } = *context;
    context
        .batch
        .cold
        .admits(server, needed_values::adds_data(request), || needed_values::of(&server.replica.store, request, now))
}

#[cold]
fn refuse(context: &mut Context<'_>, spec: &'static CommandSpec) -> Flow {
    context.server.metrics.add_rejection(Some(spec.id), NO_ROOM.as_bytes());
    context.batch.timer.pressure.note_error(Some(spec), "OOM");
    reply::error(&mut context.batch.out, NO_ROOM);
    Flow::Next
}
