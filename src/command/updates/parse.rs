//! Makes updates from words, such as those that another node has forwarded.

use bytes::Bytes;
use smallvec::SmallVec;

use crate::codec::Protocol;
use crate::command::catalog::spec::CommandId;
use crate::command::catalog::table;
use crate::command::collections::series;
use crate::command::errors::CommandError;
use crate::command::{scripting, transaction};
use crate::coordinator::{OPEN_UPDATE, UpdateCommand};
use crate::ring::Slot;

use super::apply::apply_update;

/// Parses an update that another node has forwarded.
///
/// # Errors
/// The text of the error reply to the client.
pub fn parse_update(args: Vec<Bytes>, protocol: Protocol) -> Result<UpdateCommand, String> {
    let parsed = match args.first().map(|name| &**name) {
        Some(OPEN_UPDATE) => scripting::open::parse_update(args, protocol),
        Some(series::NAME) => series::parse_update(args, protocol),
        _ => parse_words(args, protocol),
    };
    // What needs no key needs no other node.
    let checked = parsed.and_then(|update| if update.keys.is_empty() { Err(CommandError::Syntax) } else { Ok(update) });
    checked.map_err(|error| error.to_string())
}

/// Parses a command, a transaction or a script.
pub(crate) fn parse_words(args: Vec<Bytes>, protocol: Protocol) -> Result<UpdateCommand, CommandError> {
    let spec = table::resolve(args.iter().map(|word| &**word))?;
    if spec.id == CommandId::RExec {
        return transaction::parse_update(args, protocol);
    }
    if spec.id == CommandId::REval {
        return scripting::parse_update(args, protocol);
    }
    let keys: SmallVec<[Bytes; 1]> = spec.key_positions(&args).iter().map(|&position| args[position].clone()).collect();
    if spec.handler.is_none() || keys.is_empty() {
        return Err(CommandError::unknown_command(&args[0], []));
    }
    let slot = Slot::of_key(&keys[0]);
    Ok(UpdateCommand { slot, keys, args, protocol, update_fn: apply_update, propose_locally: false })
}
