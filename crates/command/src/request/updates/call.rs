//! Calls the handler of a single command.

use ringkv_base::memory::job;
use ringkv_cluster::handler::UpdateContext;

use crate::catalog::spec::{CommandId, CommandSpec, Flags};
use crate::errors::CommandError;
use crate::request::reserve;
use crate::request::work::{Work, interrupt};

use super::handler::Handler;

/// Calls the handler of a command, and adds the keyspace notifications that are wanted.
#[inline]
pub(crate) fn call(spec: &CommandSpec, handler: Handler, context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    if context.must_be_quick() {
        Work::of_arguments(context.args).announce(context)?;
    } else {
        reserve_for_arguments(spec, context)?;
    }
    // A change in place cannot be taken back for the sake of its reply, which holds at most what it has removed.
    if context.in_place.is_some() {
        context.reserved_len = usize::MAX;
    }
    handler(context)?;
    if context.interruption.is_some() {
        return Err(interrupt(context));
    }
    if let Some(classes) = context.events
        && let Some(events) = spec.events
    {
        events.add_messages(classes, context);
    }
    Ok(())
}

/// Begins a command of a job. One that may add data is taken to store its arguments.
#[cold]
fn reserve_for_arguments(spec: &CommandSpec, context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    job::begin_command();
    // A long MSET has waited for its turn and for room at its client's node.
    if !spec.flags.contains(Flags::DENYOOM) || spec.id == CommandId::MSet {
        return Ok(());
    }
    let bytes: usize = context.args.iter().map(|word| word.len()).sum();
    let overhead = context.args.len() * reserve::ELEMENT_BYTES;
    reserve::building(context, || bytes + overhead)?;
    reserve::write(context, bytes, 0)
}
