//! The function that the coordinator calls for every update: a single command, a transaction or a script.

use bytes::Bytes;
use smallvec::SmallVec;

use crate::codec::{Protocol, reply};
use crate::command::catalog::spec::CommandId;
use crate::command::catalog::table;
use crate::command::errors::CommandError;
use crate::command::{scripting, transaction};
use crate::coordinator::{RunScope, UpdateCommand};
use crate::handler::{Change, UpdateContext};
use crate::ring::Slot;
use crate::value::Value;
use crate::value::limits::COLLECTION_BYTES_MAX;

use super::call::call;

/// The `update_fn` of all updates: runs the command's handler.
pub(crate) fn apply_update(context: &mut UpdateContext<'_>, scope: Option<RunScope<'_>>) {
    let reply_at = context.out.len();
    let result = table::resolve(context.args.iter().copied()).and_then(|spec| match (spec.handler, spec.id) {
        (Some(handler), _) => call(spec, handler, context),
        (None, CommandId::RExec) => transaction::apply(context, scope),
        (None, CommandId::REval) => scripting::apply(context, scope),
        (None, _) => Err(CommandError::unknown_command(context.args[0], [])),
    });
    if let Err(error) = result.and_then(|()| check_sizes(context)) {
        context.out.truncate(reply_at);
        context.changes.clear();
        context.messages.clear();
        if context.interruption.is_none() {
            reply::error(context.out, &error.to_string());
        }
    }
}

/// An update that deletes a key, and replies with the number of deleted values: 1 or 0. PEXPIREAT with a time in the
/// past does that: nodes of every release know it, and neither its words nor its reply contain the value.
pub(crate) fn deletion(slot: Slot, key: Bytes, protocol: Protocol) -> UpdateCommand {
    let args = vec![Bytes::from_static(b"PEXPIREAT"), key.clone(), Bytes::from_static(b"0")];
    UpdateCommand {
        slot,
        keys: SmallVec::from_iter([key]),
        args,
        protocol,
        update_fn: apply_update,
        propose_locally: true,
    }
}

/// Fails if an update leaves a collection that is too large to be sent to another replica.
fn check_sizes(context: &UpdateContext<'_>) -> Result<(), CommandError> {
    let is_too_large = |(_, change): &(usize, Change)| match change {
        Change::Put { value: value @ Value::Tree(_), .. } => value.as_ref().byte_len() > COLLECTION_BYTES_MAX,
        _ => false,
    };
    match context.changes.iter().any(is_too_large) {
        true => {
            Err(CommandError::text("ERR a collection can hold 500 MB at most: spread its elements over several keys"))
        }
        false => Ok(()),
    }
}
