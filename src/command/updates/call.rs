//! Calls the handler of a single command.

use crate::command::catalog::spec::{CommandSpec, LaterOptions, Release};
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

/// Fails, with the names of the nodes to upgrade, unless all nodes have the release that a command and its options need.
#[inline]
pub(crate) fn require_release<'a>(
    replica: &Replica,
    spec: &CommandSpec,
    args: impl Iterator<Item = &'a [u8]>,
) -> Result<(), CommandError> {
    require_beyond(Release::First, replica, spec, args)
}

/// As [`require_release`], for a command in a transaction or a script. These need the second release themselves.
#[inline]
pub(crate) fn require_release_within<'a>(
    replica: &Replica,
    spec: &CommandSpec,
    args: impl Iterator<Item = &'a [u8]>,
) -> Result<(), CommandError> {
    require_beyond(Release::Second, replica, spec, args)
}

/// As [`require_release`], where all nodes are known to have the release `given`.
#[inline]
fn require_beyond<'a>(
    given: Release,
    replica: &Replica,
    spec: &CommandSpec,
    args: impl Iterator<Item = &'a [u8]>,
) -> Result<(), CommandError> {
    if spec.needs > given && !replica.all_have(spec.needs) {
        return refuse(replica, spec);
    }
    match spec.later_options {
        Some(options) if !replica.all_have(options.needs) => refuse_option(replica, spec, options, args),
        _ => Ok(()),
    }
}

#[cold]
fn refuse(replica: &Replica, spec: &CommandSpec) -> Result<(), CommandError> {
    let what = if spec.needs == Release::Second { "collections".to_owned() } else { spec.name.to_uppercase() };
    replica.require(spec.needs, &what).map_err(CommandError::text)
}

/// Fails if the request has one of these `options`.
#[cold]
fn refuse_option<'a>(
    replica: &Replica,
    spec: &CommandSpec,
    options: LaterOptions,
    args: impl Iterator<Item = &'a [u8]>,
) -> Result<(), CommandError> {
    let Some(option) = (options.find)(&args.collect::<Vec<_>>()) else { return Ok(()) };
    replica.require(options.needs, &format!("{} with {option}", spec.name.to_uppercase())).map_err(CommandError::text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::testing::TestBench;
    use crate::peer::{Capabilities, Hello, LocalNode};
    use crate::ring::NodeNumber;

    fn beside_the_second_release() -> TestBench {
        let bench = TestBench::three_nodes();
        let hello = Hello { capabilities: Capabilities::of(Release::Second), ..bench.server.node.hello() };
        bench.server.replica.note_hello(NodeNumber(2), &hello);
        bench
    }

    #[test]
    fn later_commands_and_options_are_refused_by_the_name_of_an_older_node() {
        let mut bench = beside_the_second_release();
        for (request, what) in [
            ("DIGEST k", "DIGEST"),
            ("MSETEX 1 k v", "MSETEX"),
            ("SET k v GET ifne a", "SET with IFNE"),
            ("SET k v IFDEQ 0123456789abcdef", "SET with IFDEQ"),
            ("ZSCAN k 0 COUNT 5 NOSCORES", "ZSCAN with NOSCORES"),
            ("XADD k MAXLEN 5 ACKED * f v", "XADD with ACKED"),
            ("XTRIM k keepref MAXLEN 5", "XTRIM with KEEPREF"),
            ("XREAD STREAMS k +", "XREAD with the ID +"),
            ("XREAD BLOCK 0 STREAMS k l 0 +", "XREAD with the ID +"),
        ] {
            let refusal = format!("-ERR {what} can be used when all nodes run this release; upgrade node-3\r\n");
            assert_eq!(bench.ask(request), refusal);
            let replies = bench.ask_pipelined(&["MULTI", request, "EXEC"]);
            assert!(replies.starts_with(&format!("+OK\r\n{refusal}-EXECABORT ")), "{replies}");
        }
    }

    #[test]
    fn values_are_not_taken_for_later_options() {
        let mut bench = beside_the_second_release();
        bench.ask("MULTI");
        for request in
            ["SET IFNE IFNE IFEQ IFNE", "ZSCAN k 0 MATCH NOSCORES", "XADD k * ACKED DELREF", "XREAD STREAMS + 0"]
        {
            assert_eq!(bench.ask(request), "+QUEUED\r\n", "{request}");
        }
    }
}
