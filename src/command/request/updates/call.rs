//! Calls the handler of a single command.

use crate::command::catalog::spec::CommandSpec;
use crate::command::errors::CommandError;
use crate::command::request::work::Work;
use crate::handler::UpdateContext;

use super::handler::Handler;

/// Calls the handler of a command, and adds the keyspace notifications that are wanted.
#[inline]
pub(crate) fn call(spec: &CommandSpec, handler: Handler, context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    Work::of_arguments(context.args).announce(context)?;
    handler(context)?;
    if let Some(classes) = context.events
        && let Some(events) = spec.events
    {
        events.add_messages(classes, context);
    }
    Ok(())
}
