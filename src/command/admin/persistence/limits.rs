//! Refuses writes while memory is full or the disk has failed.

use crate::command::catalog::spec::{CommandSpec, Flags};
use crate::command::context::Context;
use crate::command::errors::CommandError;
use crate::node::DISK_UNWELL;
use crate::ring::Slot;

/// The error for a command that may add data, as clients know it from Redis.
pub(in crate::command) const OUT_OF_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";

/// Refuses a client's write that cannot be taken at present. Needed only while
/// [`Node::refuses_writes`](crate::node::Node::refuses_writes).
pub(crate) fn check_write(context: &Context<'_>, spec: &CommandSpec) -> Result<(), CommandError> {
    let node = &context.server.node;
    if spec.is_internal() || context.resume_at > 0 {
        return Ok(());
    }
    if spec.flags.contains(Flags::WRITE) && node.persistence.is_only_disk_unwell() {
        return Err(CommandError::text(DISK_UNWELL));
    }
    if spec.flags.contains(Flags::DENYOOM) {
        let args: Vec<&[u8]> = context.request.args().collect();
        let is_full = |position: usize| node.memory.is_slot_full(Slot::of_key(args[position]));
        // What has no keys, such as a library of functions, is kept by all nodes.
        if spec.key_positions(&args).into_iter().any(is_full) || spec.keys.is_none() && node.memory.is_any_node_full() {
            return Err(CommandError::text(OUT_OF_MEMORY));
        }
    }
    Ok(())
}
