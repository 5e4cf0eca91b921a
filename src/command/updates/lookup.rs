//! Finds and calls the handler of a single command.

use crate::command::catalog::spec::{CommandId, CommandSpec};
use crate::command::errors::CommandError;
use crate::command::key::read_query;
use crate::command::key::updates::{expire, keys, moves, restore};
use crate::command::notifications;
use crate::command::string::updates::{bitfield, bits, counters, floats, set, strings};
use crate::command::work::Work;
use crate::handler::UpdateContext;

use super::handler::Handler;

/// The handler of this command, if it is an update that runs no other commands.
pub(crate) fn handler_of(spec: &CommandSpec) -> Option<Handler> {
    use CommandId as Id;
    Some(match spec.id {
        Id::Incr => counters::incr,
        Id::Decr => counters::decr,
        Id::IncrBy => counters::incr_by,
        Id::DecrBy => counters::decr_by,
        Id::Expire => expire::expire,
        Id::PExpire => expire::pexpire,
        Id::ExpireAt => expire::expire_at,
        Id::PExpireAt => expire::pexpire_at,
        Id::Persist => expire::persist,
        Id::Restore => restore::restore,
        Id::Set => set::set,
        Id::SetEx => set::set_ex,
        Id::PSetEx => set::pset_ex,
        Id::SetNx => set::set_nx,
        Id::GetSet => set::get_set,
        Id::GetDel => set::get_del,
        Id::GetEx => set::get_ex,
        Id::MSet => keys::set_all,
        Id::Del | Id::Unlink => keys::delete,
        Id::MSetNx => set::mset_nx,
        Id::Append => strings::append,
        Id::IncrByFloat => floats::incr_by_float,
        Id::SetRange => strings::set_range,
        Id::SetBit => bits::set_bit,
        Id::BitOp => bits::bit_op,
        Id::BitField | Id::BitFieldRo => bitfield::bit_field,
        Id::Rename => moves::rename,
        Id::RenameNx => moves::rename_nx,
        Id::Copy => moves::copy,
        Id::RHold => moves::rhold,
        Id::RPlace => moves::rplace,
        Id::RTake => moves::rtake,
        Id::RSettle => moves::rsettle,
        Id::Dump | Id::ObjectEncoding => read_query::apply,
        id if read_query::reads_part(id) => read_query::apply,
        _ => return spec.handler,
    })
}

/// Calls the handler of a command, and adds the keyspace notifications that are wanted.
#[inline]
pub(crate) fn call(spec: &CommandSpec, handler: Handler, context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    Work::of_arguments(context.args).announce(context)?;
    handler(context)?;
    if let Some(classes) = context.events {
        notifications::add_events(spec, classes, context);
    }
    Ok(())
}
