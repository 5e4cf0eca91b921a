//! Refuses writes while memory is full or too many disks have failed.

use ringkv_base::ring::Slot;

use crate::catalog::spec::{CommandId, CommandSpec, Flags};
use crate::data::key::expiry::parse_set_options;
use crate::data::key::upload::ends_upload;
use crate::errors::{CommandError, OUT_OF_MEMORY};
use crate::request::context::Context;
use crate::request::updates::{Motive, WriteWay};

/// Refuses a client's write that cannot be taken at present. Needed only while
/// [`Node::refuses_writes`](ringkv_cluster::node::Node::refuses_writes).
pub(crate) fn check_write(context: &Context<'_>, spec: &CommandSpec) -> Result<(), CommandError> {
    let node = &context.server.node;
    if spec.is_internal() || context.resume_at > 0 {
        return Ok(());
    }
    if spec.flags.contains(Flags::WRITE) && node.persistence.is_any_disk_unwell() {
        check_logs(context, spec).map_err(CommandError::text)?;
    }
    if spec.flags.contains(Flags::DENYOOM) && !ends_upload(spec, context.request) {
        let args: Vec<&[u8]> = context.request.args().collect();
        let is_full = |position: usize| node.memory.is_slot_full(Slot::of_key(args[position]));
        // What has no keys, such as a library of functions, is kept by all nodes.
        if spec.key_positions(&args).into_iter().any(is_full) || spec.keys.is_none() && node.memory.is_any_node_full() {
            return Err(CommandError::text(OUT_OF_MEMORY));
        }
    }
    Ok(())
}

/// Refuses a write that too few replicas can log. One without keys, such as FLUSHALL, concerns all slots.
fn check_logs(context: &Context<'_>, spec: &CommandSpec) -> Result<(), &'static str> {
    let persistence = &context.server.node.persistence;
    let args: Vec<&[u8]> = context.request.args().collect();
    let positions = spec.key_positions(&args);
    if positions.is_empty() {
        return persistence.check_logs_for_update(Slot::all());
    }
    let slots = positions.iter().map(|&position| Slot::of_key(args[position]));
    persistence.check_logs(slots, needed_acks(context, spec, &positions))
}

/// How many replicas have to log a write: the connection's W for a plain write, and the cluster's for an update.
fn needed_acks(context: &Context<'_>, spec: &CommandSpec, positions: &[usize]) -> u16 {
    let of_connection = context.state.quorum.write;
    let of_cluster = context.server.coordinator.quorum().write;
    if of_connection == of_cluster || context.state.transaction.is_some() {
        return of_cluster;
    }
    let is_update = || {
        parse_set_options(context.request.args().skip(3), context.now)
            .is_ok_and(|options| options.needs_current_value())
    };
    let motive = match spec.id {
        CommandId::Set if is_update() => return of_cluster,
        _ if context.is_notified_write(spec) => Motive::Events,
        CommandId::Del | CommandId::Unlink => Motive::Deletion,
        CommandId::MSet if positions.len() > 1 => Motive::SeveralKeys,
        CommandId::Set | CommandId::SetEx | CommandId::PSetEx | CommandId::MSet => return of_connection,
        _ => return of_cluster,
    };
    match context.write_way(motive, positions.iter().copied()) {
        WriteWay::Plain => of_connection,
        WriteWay::Update => of_cluster,
        WriteWay::UpdateWithCopies(copies) => copies,
    }
}
