//! The subcommands of FUNCTION that have a true answer on a server without functions. Tools that empty or inspect a
//! server send them.

use crate::codec::reply;
use crate::command::context::{Context, Flow};
use crate::command::errors::CommandError;
use crate::command::key::databases::has_flush_mode;

/// `FUNCTION FLUSH [ASYNC | SYNC]`
pub(crate) fn flush(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    match has_flush_mode(context.request, 2) {
        true => Ok(context.ok()),
        false => Err(CommandError::text("ERR FUNCTION FLUSH only supports SYNC|ASYNC option")),
    }
}

/// `FUNCTION LIST [LIBRARYNAME pattern] [WITHCODE]`
pub(crate) fn list(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let mut words = context.request.args().skip(2);
    while let Some(word) = words.next() {
        if word.eq_ignore_ascii_case(b"LIBRARYNAME") {
            words.next().ok_or_else(|| CommandError::text("ERR library name argument was not given"))?;
        } else if !word.eq_ignore_ascii_case(b"WITHCODE") {
            return Err(CommandError::Syntax);
        }
    }
    reply::array(&mut context.batch.out, 0);
    Ok(Flow::Next)
}
