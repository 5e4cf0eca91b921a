//! The subcommands of FUNCTION that have a true answer on a server without functions. Tools that empty or inspect a
//! server send them.

use crate::codec::reply;
use crate::command::catalog::spec::{Categories, CommandId, CommandSpec, Flags, Group};
use crate::command::context::{Context, Flow};
use crate::command::errors::CommandError;

pub(super) const COMMANDS: &[CommandSpec] = &[CommandSpec::new(
    CommandId::Function,
    "function",
    -2,
    "Groups the commands on functions, which cannot be loaded.",
)
.documented(Group::Scripting, "7.0.0", "O(1)")
.subcommands(&[
    subcommand(CommandId::FunctionFlush, "function|flush", -2, "Deletes all functions; there are none.")
        .flags(Flags::WRITE.union(Flags::NOSCRIPT))
        .served_by(flush),
    subcommand(CommandId::FunctionHelp, "function|help", 2, "Lists the subcommands.")
        .flags(Flags::LOADING.union(Flags::STALE)),
    subcommand(CommandId::FunctionList, "function|list", -2, "Lists the libraries of functions; there are none.")
        .flags(Flags::NOSCRIPT)
        .served_by(list),
])];

const fn subcommand(id: CommandId, name: &'static str, arity: i8, summary: &'static str) -> CommandSpec {
    CommandSpec::new(id, name, arity, summary)
        .documented(Group::Scripting, "7.0.0", "O(1)")
        .also_in(Categories::SCRIPTING)
}

/// `FUNCTION FLUSH [ASYNC | SYNC]`
fn flush(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let is_mode = |word: &[u8]| word.eq_ignore_ascii_case(b"ASYNC") || word.eq_ignore_ascii_case(b"SYNC");
    match context.request.len() <= 3 && context.request.args().skip(2).all(is_mode) {
        true => Ok(context.ok()),
        false => Err(CommandError::text("ERR FUNCTION FLUSH only supports SYNC|ASYNC option")),
    }
}

/// `FUNCTION LIST [LIBRARYNAME pattern] [WITHCODE]`
fn list(context: &mut Context<'_>) -> Result<Flow, CommandError> {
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
