//! Commands that control connections or the node: CLIENT PAUSE, REPLY and UNBLOCK, QUORUM and SHUTDOWN.

#![expect(clippy::unnecessary_wraps, reason = "all commands have one signature, whether they can fail or not")]

use std::time::Duration;

use ringkv_base::codec::reply;
use ringkv_base::config::QuorumErrors;
use ringkv_base::topology::Quorum;
use ringkv_peer::ClientsRequest;

use crate::admin::config::cluster_settings;
use crate::catalog::frame::{integer, map};
use crate::errors::CommandError;
use crate::integer::parse_i64;
use crate::request::context::{Context, Flow};
use crate::request::deferred::{DeferredContext, infallible};
use crate::services::blocking::Unblock;
use crate::services::pubsub::output::write_messages;

use super::pause::PauseScope;
use super::shared_pause;
use super::state::ReplyMode;
use super::view::{count_at, other_owner};

/// CLIENT REPLY: begins a new batch, because the replies of a batch are either all sent or all dropped.
pub(crate) fn reply_mode(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let mode = match context.request.arg(2).to_ascii_lowercase().as_slice() {
        b"on" => ReplyMode::On,
        b"off" => ReplyMode::Off,
        b"skip" => ReplyMode::SkipNext,
        _ => return Err(CommandError::Syntax),
    };
    if !context.batch.is_empty() {
        return Ok(Flow::Barrier);
    }
    match mode {
        ReplyMode::On => {
            context.state.reply_mode = mode;
            write_messages(context.client, context.state, context.batch);
            context.ok();
        }
        // With replies off, the next command gets no reply anyway.
        ReplyMode::SkipNext if context.state.reply_mode == ReplyMode::Off => return Ok(Flow::Next),
        _ => {}
    }
    context.state.reply_mode = mode;
    Ok(Flow::EndBatch)
}

/// CLIENT PAUSE: delays the clients of all nodes, either all commands or only writes.
pub(crate) fn pause(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let request = context.request;
    if request.len() > 4 {
        return Err(CommandError::subcommand_syntax(b"PAUSE", "CLIENT"));
    }
    let scope = match (request.len() > 3).then(|| request.arg(3).to_ascii_lowercase()).as_deref() {
        None | Some(b"all") => PauseScope::All,
        Some(b"write") => PauseScope::Write,
        Some(_) => return Err(CommandError::PauseMode),
    };
    let timeout = parse_i64(request.arg(2)).ok_or(CommandError::TimeoutNotAnInteger)?;
    let timeout = u64::try_from(timeout).map_err(|_| CommandError::TimeoutNegative)?;
    if context.server.replica.topology.members().len() > 1 {
        return Ok(share_pause(Some((scope, timeout))));
    }
    context.server.pause.begin(scope, Duration::from_millis(timeout));
    Ok(context.ok())
}

/// CLIENT UNPAUSE: ends the pause at all nodes. This node ends its own even without a quorum, so that it can be looked into.
pub(crate) fn unpause(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    context.server.pause.end();
    Ok(if context.server.replica.topology.members().len() > 1 { share_pause(None) } else { context.ok() })
}

/// Pauses all nodes with this scope and for so many milliseconds, or ends their pause. Replies once that is in force.
fn share_pause(pause: Option<(PauseScope, u64)>) -> Flow {
    Flow::defer(move |DeferredContext { server, batch, .. }| {
        infallible(async move {
            let entry = || vec![shared_pause::entry(server, pause)];
            match cluster_settings::change(&server.coordinator, &server.runtime_config.of_cluster, entry).await {
                Ok(()) => reply::ok(&mut batch.out),
                Err(error) => batch.push_encoded(&error),
            }
        })
    })
}

/// CLIENT UNBLOCK: ends the wait of a client in a blocking command other than WAIT.
pub(crate) fn unblock(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let request = context.request;
    let how = match request.len() {
        3 => Unblock::Timeout,
        4 if request.arg(3).eq_ignore_ascii_case(b"timeout") => Unblock::Timeout,
        4 if request.arg(3).eq_ignore_ascii_case(b"error") => Unblock::Error,
        4 => return Err(CommandError::UnblockReason),
        _ => return Err(CommandError::subcommand_syntax(b"UNBLOCK", "CLIENT")),
    };
    let client = parse_i64(request.arg(2)).ok_or(CommandError::NotAnInteger)?.cast_unsigned();
    let Some(node) = other_owner(context, client) else {
        return Ok(context.integer(context.server.clients.blocked.unblock(client, how).into()));
    };
    let request = ClientsRequest::Unblock { client, with_error: matches!(how, Unblock::Error) };
    Ok(Flow::defer(move |DeferredContext { server, batch, .. }| {
        infallible(async move {
            match count_at(server, vec![node], request).await {
                Ok(count) => reply::count(&mut batch.out, count),
                Err(error) => reply::error(&mut batch.out, &error.to_string()),
            }
        })
    }))
}

/// SHUTDOWN: stops the node as SIGTERM does, without a reply. SAVE and NOSAVE say whether it writes a snapshot; a log is
/// synced in any case. Without FORCE or NOSAVE, a node stays if its data would need a snapshot and the last one failed.
pub(crate) fn shutdown(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let words: Vec<Vec<u8>> = context.request.args().skip(1).map(<[u8]>::to_ascii_lowercase).collect();
    let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
    let has_option = |word: &[u8]| words.contains(&word);
    let all_known = words.iter().all(|word| [&b"nosave"[..], b"save", b"now", b"force", b"abort"].contains(word));
    if !all_known || (has_option(b"save") && has_option(b"nosave")) || (has_option(b"abort") && words.len() > 1) {
        return Err(CommandError::Syntax);
    }
    if has_option(b"abort") {
        return Err(CommandError::NoShutdown);
    }
    if let Some(disk) = context.server.node.persistence.disk() {
        let status = disk.status();
        if !status.is_logging
            && !has_option(b"force")
            && !has_option(b"nosave")
            && let Some(error) = status.snapshot_error
        {
            return Err(CommandError::text(format!("ERR cannot save ({error}); SAVE first, or use SHUTDOWN FORCE")));
        }
        if has_option(b"save") || has_option(b"nosave") {
            disk.save_at_stop(has_option(b"save"));
        }
    }
    tracing::info!(client = context.client.id, address = %context.client.address, "SHUTDOWN");
    context.server.shutdown.cancel();
    Ok(Flow::Close)
}

/// QUORUM: shows or sets the read and write quorum of this connection, each from 1 to N, or sets its `quorum_errors`.
pub(crate) fn quorum(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let words: Vec<&[u8]> = context.request.args().skip(1).collect();
    if words.is_empty() {
        let Quorum { replicas, write, read } = context.state.chosen_quorum();
        let fields = [("read", integer(read)), ("write", integer(write)), ("replicas", integer(replicas))];
        return Ok(context.frame(&map(fields)));
    }
    let (chosen, errors) = parse_quorum(context.state.chosen_quorum(), &words)?;
    // The commands before this one in the batch need the previous quorum.
    if !context.batch.is_empty() {
        return Ok(Flow::Barrier);
    }
    context.state.quorum_errors = errors.or(context.state.quorum_errors);
    context.state.choose_quorum(chosen, context.server.coordinator.quorum());
    context.batch.written_slots.note_write_quorum(chosen.write);
    context.batch.conditions.follow_quorums(context.server, context.state);
    context.server.replica.store.observers().tracking.set_strict(context.client.id, context.state.is_strict());
    Ok(context.ok())
}

/// `quorum` with the changes that `words` request, and their option ERRORS.
fn parse_quorum(mut quorum: Quorum, words: &[&[u8]]) -> Result<(Quorum, Option<QuorumErrors>), CommandError> {
    let (pairs, []) = words.as_chunks::<2>() else { return Err(CommandError::Syntax) };
    let (mut read, mut write) = (None, None);
    let mut errors = None;
    for [word, value] in pairs {
        let is_repeated = match word.to_ascii_lowercase().as_slice() {
            b"read" => read.replace(parse_count(value, quorum.replicas)?).is_some(),
            b"write" => write.replace(parse_count(value, quorum.replicas)?).is_some(),
            b"errors" => {
                let mode = String::from_utf8_lossy(value).parse().map_err(|_| CommandError::Syntax)?;
                errors.replace(mode).is_some()
            }
            _ => return Err(CommandError::Syntax),
        };
        if is_repeated {
            return Err(CommandError::Syntax);
        }
    }
    quorum.read = read.unwrap_or(quorum.read);
    quorum.write = write.unwrap_or(quorum.write);
    Ok((quorum, errors))
}

/// A number from 1 to `replicas`.
fn parse_count(word: &[u8], replicas: u16) -> Result<u16, CommandError> {
    let count = parse_i64(word).ok_or(CommandError::NotAnInteger)?;
    let legal = u16::try_from(count).ok().filter(|count| (1..=replicas).contains(count));
    legal.ok_or(CommandError::QuorumOutOfRange(replicas))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestBench;

    // The replies were recorded from redis-server 7.0.15, except those of QUORUM.

    #[test]
    fn tracking_is_off_at_first() {
        let mut bench = TestBench::single_node();
        let caching = "-ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT \
                       mode enabled\r\n";
        for (request, answer) in [
            ("CLIENT TRACKING OFF", "+OK\r\n"),
            ("CLIENT TRACKING off BCAST", "+OK\r\n"),
            ("CLIENT TRACKING FOO", "-ERR syntax error\r\n"),
            ("CLIENT CACHING YES", caching),
            ("CLIENT CACHING FOO", caching),
            ("CLIENT GETREDIR", ":-1\r\n"),
            (
                "CLIENT TRACKINGINFO",
                "*6\r\n$5\r\nflags\r\n*1\r\n$3\r\noff\r\n$8\r\nredirect\r\n:-1\r\n$8\r\nprefixes\r\n*0\r\n",
            ),
            ("CLIENT UNBLOCK 1", ":0\r\n"),
            ("CLIENT UNBLOCK 9 ERROR", ":0\r\n"),
            ("CLIENT UNBLOCK abc", "-ERR value is not an integer or out of range\r\n"),
            ("CLIENT UNBLOCK 9 FOO", "-ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR\r\n"),
            (
                "CLIENT UNBLOCK 9 ERROR x",
                "-ERR unknown subcommand or wrong number of arguments for 'UNBLOCK'. Try CLIENT HELP.\r\n",
            ),
        ] {
            assert_eq!(bench.ask(request), answer, "{request}");
        }
        bench.ask("HELLO 3");
        assert_eq!(
            bench.ask("CLIENT TRACKINGINFO"),
            "%3\r\n$5\r\nflags\r\n~1\r\n$3\r\noff\r\n$8\r\nredirect\r\n:-1\r\n$8\r\nprefixes\r\n*0\r\n"
        );
    }

    #[test]
    fn pauses_are_given_in_milliseconds() {
        let mut bench = TestBench::single_node();
        for (request, error) in [
            ("CLIENT PAUSE abc", "ERR timeout is not an integer or out of range"),
            ("CLIENT PAUSE -1", "ERR timeout is negative"),
            ("CLIENT PAUSE 1 FOO", "ERR CLIENT PAUSE mode must be WRITE or ALL"),
            (
                "CLIENT PAUSE 1 WRITE x",
                "ERR unknown subcommand or wrong number of arguments for 'PAUSE'. Try CLIENT HELP.",
            ),
        ] {
            assert_eq!(bench.ask(request), format!("-{error}\r\n"), "{request}");
            assert_eq!(bench.server.pause.scope(), None);
        }
        assert_eq!(bench.ask("CLIENT PAUSE 9223372036854775807 write"), "+OK\r\n");
        assert_eq!(bench.server.pause.scope(), Some(PauseScope::Write));
        assert_eq!(bench.ask("CLIENT PAUSE 1"), "+OK\r\n");
        assert_eq!(bench.server.pause.scope(), Some(PauseScope::All));
        assert_eq!(bench.ask("CLIENT UNPAUSE"), "+OK\r\n");
        assert_eq!(bench.server.pause.scope(), None);
    }

    #[test]
    fn replies_are_switched_between_batches() {
        let mut bench = TestBench::single_node();
        assert_eq!(bench.ask("CLIENT REPLY FOO"), "-ERR syntax error\r\n");
        for (request, answer, replies) in [
            ("CLIENT REPLY OFF", "", ReplyMode::Off),
            ("CLIENT REPLY SKIP", "", ReplyMode::Off),
            ("CLIENT REPLY on", "+OK\r\n", ReplyMode::On),
            ("CLIENT REPLY SKIP", "", ReplyMode::SkipNext),
            ("RESET", "+RESET\r\n", ReplyMode::On),
        ] {
            assert_eq!((bench.ask(request).as_str(), bench.state.reply_mode), (answer, replies), "{request}");
        }
    }

    #[test]
    fn shutdown_takes_the_options_of_redis() {
        let mut bench = TestBench::single_node();
        for (request, error) in [
            ("SHUTDOWN FOO", "ERR syntax error"),
            ("SHUTDOWN SAVE NOSAVE", "ERR syntax error"),
            ("SHUTDOWN ABORT NOW", "ERR syntax error"),
            ("SHUTDOWN ABORT", "ERR No shutdown in progress."),
        ] {
            assert_eq!(bench.ask(request), format!("-{error}\r\n"), "{request}");
            assert!(!bench.server.shutdown.is_cancelled());
        }
        assert_eq!(bench.ask_with_flow("SHUTDOWN NOSAVE NOW force"), (String::new(), Flow::Close));
        assert!(bench.server.shutdown.is_cancelled());
    }

    #[test]
    fn a_connection_chooses_its_quorum_until_it_is_reset() {
        let mut bench = TestBench::three_nodes();
        let shown =
            |read, write| format!("*6\r\n$4\r\nread\r\n:{read}\r\n$5\r\nwrite\r\n:{write}\r\n$8\r\nreplicas\r\n:3\r\n");
        assert_eq!(bench.ask("QUORUM"), shown(2, 2));
        assert_eq!(bench.ask("QUORUM READ 3"), "+OK\r\n");
        assert_eq!(bench.ask("quorum write 1 read 2"), "+OK\r\n");
        assert_eq!(bench.ask("QUORUM"), shown(2, 1));
        for (request, error) in [
            ("QUORUM READ", "ERR syntax error"),
            ("QUORUM READ 1 READ 2", "ERR syntax error"),
            ("QUORUM READ 3 ERRORS never", "ERR syntax error"),
            ("QUORUM ERRORS reply ERRORS close", "ERR syntax error"),
            ("QUORUM FOO 1", "ERR syntax error"),
            ("QUORUM READ x", "ERR value is not an integer or out of range"),
            ("QUORUM READ 1 WRITE 4", "ERR a quorum is from 1 to 3, the number of replicas of each key"),
            ("QUORUM WRITE 0", "ERR a quorum is from 1 to 3, the number of replicas of each key"),
        ] {
            assert_eq!(bench.ask(request), format!("-{error}\r\n"), "{request}");
        }
        assert_eq!(bench.ask("QUORUM"), shown(2, 1), "what is refused changes nothing");
        bench.ask("RESET");
        assert_eq!(bench.ask("QUORUM"), shown(2, 2));
    }
}
