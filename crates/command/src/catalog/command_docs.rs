//! COMMAND and the HELP subcommands, which need only the command table.

use ringkv_base::codec::reply;

use crate::errors::CommandError;
use crate::request::context::{Context, Flow};

use super::spec::CommandId;
use super::{help, introspect, table};

/// Maximum number of names that COMMAND INFO describes in one batch, before other clients are served.
const NAMES_PER_BATCH_MAX: usize = 32;

impl Context<'_> {
    /// COMMAND INFO: an entry for each name, spread over several batches. An entry is hundreds of times as long as a
    /// name, so the whole reply to a request with many names must not be made at once.
    pub(crate) fn command_info(&mut self) -> Flow {
        let (request, from) = (self.request, self.resume_at.max(2));
        if from == request.len() {
            return self.frame(&introspect::info());
        }
        if from == 2 {
            reply::array(&mut self.batch.out, request.len() - 2);
        }
        let end = request.len().min(from + NAMES_PER_BATCH_MAX);
        for argument in from..end {
            self.frame(&introspect::info_of(request.arg(argument)));
        }
        if end < request.len() { Flow::Resume(end) } else { Flow::Next }
    }

    /// Serves COMMAND, its other subcommands, and the HELP subcommand of every container.
    pub(crate) fn introspect(&mut self, command: CommandId) -> Result<Flow, CommandError> {
        let args: Vec<&[u8]> = self.request.args().collect();
        let reply = match command {
            CommandId::Command => introspect::info(),
            CommandId::CommandCount => introspect::count(),
            CommandId::CommandDocs => introspect::docs(&args[2..]),
            CommandId::CommandList => introspect::list(&args[2..])?,
            CommandId::CommandGetKeys => introspect::get_keys(&args[2..])?,
            CommandId::CommandGetKeysAndFlags => introspect::get_keys_and_flags(&args[2..])?,
            _ if args.get(1).is_some_and(|word| word.eq_ignore_ascii_case(b"help")) => {
                let container = table::lookup(args[0]).ok_or(CommandError::Syntax)?;
                help::help(container)
            }
            other => unreachable!("{other:?} has an arm of its own in the dispatcher"),
        };
        Ok(self.frame(&reply))
    }
}
