//! Calls the handler of a single command.

use crate::command::catalog::spec::{CommandSpec, Release};
use crate::command::errors::CommandError;
use crate::command::work::Work;
use crate::handler::UpdateContext;
use crate::replica::Replica;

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

/// Fails, with the names of the nodes to upgrade, unless all nodes have the release that a command needs.
#[inline]
pub(crate) fn require_release(replica: &Replica, spec: &CommandSpec) -> Result<(), CommandError> {
    if spec.needs == Release::First || replica.all_have(spec.needs) { Ok(()) } else { refuse(replica, spec) }
}

/// As [`require_release`], for a command in a transaction or a script. These need the second release themselves.
#[inline]
pub(crate) fn require_release_within(replica: &Replica, spec: &CommandSpec) -> Result<(), CommandError> {
    if spec.needs <= Release::Second { Ok(()) } else { require_release(replica, spec) }
}

#[cold]
fn refuse(replica: &Replica, spec: &CommandSpec) -> Result<(), CommandError> {
    let what = if spec.needs == Release::Second { "collections".to_owned() } else { spec.name.to_uppercase() };
    replica.require(spec.needs, &what).map_err(CommandError::text)
}
