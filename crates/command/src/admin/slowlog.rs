//! SLOWLOG: the commands that clients of this node waited long for.
//!
//! Redis logs how long a call has kept the server busy. Here a call may wait for other nodes while the server serves
//! other clients, so the log has the time from the start of a command to its reply. A command that was sent alone is
//! logged with exactly that time, and so is a command that is timed individually within a pipeline (see
//! [`crate::admin::metrics`]). The other commands of a pipeline are served together: if they are slow, there is one entry for
//! all of them, with their total time, the arguments of the longest one, and the number of the others. Commands of
//! peers are not logged.
//!
//! Tools expect the six fields of Redis, so the phases and the key of an entry are a further word of its command.

use std::time::Duration;

use bytes::Bytes;
use ringkv_base::activity::report::{self, Phases};
use ringkv_base::activity::{micros, text};
use ringkv_base::codec::{Request, reply};
use ringkv_base::database::Database;
use ringkv_base::ring::NodeNumber;
use ringkv_base::util::phases::{Phase, PhaseTimer};

use crate::admin::client::registry::Client;
use crate::admin::client::state::SessionState;
use crate::admin::metrics::SlowLog;
use crate::catalog::spec::{CommandId, CommandSpec};
use crate::errors::CommandError;
use crate::integer::{parse_i64, saturating_i64};
use crate::request::context::{Context, Flow};
use crate::server::Server;

/// The number of entries that SLOWLOG GET returns without a count.
const COUNT_DEFAULT: usize = 10;

/// A request that has ended.
#[derive(Clone, Copy)]
pub struct Served<'a> {
    /// Its command's entry in the command table.
    pub spec: &'a CommandSpec,
    /// The command's name and arguments.
    pub request: &'a Request<'a>,
    /// The database of its names; `None` if they are keys already.
    pub database: Option<Database>,
    /// The number of other commands in its batch.
    pub others: u64,
    /// How long the client has waited for it.
    pub took: Duration,
    /// `None` if it has waited for nothing.
    pub phases: Option<&'a PhaseTimer>,
}

/// Logs a request of `client` that was slow.
#[cold]
#[inline(never)]
pub fn log_slow(server: &Server, client: &Client, state: &SessionState, served: Served<'_>) {
    let (Served { spec, request, database, others, took, phases }, replica) = (served, &server.replica);
    if spec.is_internal() {
        return;
    }
    let times = phases.map(|timer| timer.times.waits()).unwrap_or_default().fitted_to(took);
    let awaited_key = phases.and_then(|timer| Some(timer.slowest_update.as_ref()?.1.clone()));
    let slow = report::Request {
        node: replica.topology.name(replica.number).to_owned(),
        command: spec.title(),
        others,
        key: awaited_key.or_else(|| first_key(state, (spec, request), database)).as_deref().map(text::key),
        client: Some(client.label()),
        usec: micros(took),
        age_usec: 0,
        phases_usec: Phases::of(|phase| times.micros(phase)),
        peer: times.peer().map(|peer| replica.topology.name(NodeNumber(peer)).to_owned()),
    };
    // A threshold of 0 records all commands, and those who read them back expect their words alone.
    let is_explained = server.metrics.slow_log.slower_than() > 0 || took >= SlowLog::SLOWER_THAN_DEFAULT;
    let has_waited = slow.phases_usec.main() != [Phase::Work];
    let note = (is_explained && (has_waited || spec.id == CommandId::Exec)).then(|| {
        let key = slow.key.as_ref().map(|key| format!("; key {key}")).unwrap_or_default();
        format!("... ({}{key})", slow.phases_text())
    });
    server.metrics.slow_log.add((spec, request), (others, note), client, took, replica.wall.now());
    if spec.is_of_applications() {
        replica.activity.note_slow(slow);
    }
}

/// As much of the first key of a request as is shown. That of EXEC is the first of its transaction.
pub fn first_key(
    state: &SessionState,
    (spec, request): (&CommandSpec, &Request<'_>),
    database: Option<Database>,
) -> Option<Bytes> {
    match spec.id {
        CommandId::Exec => state.transaction_key.as_deref().map(Bytes::copy_from_slice),
        _ => spec.shown_keys(request, database, 1).pop(),
    }
}

/// SLOWLOG GET: the latest entries: ten, or as many as requested, or all for -1.
pub(crate) fn get(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let request = context.request;
    let count = match request.len() {
        2 => COUNT_DEFAULT,
        3 => match parse_i64(request.arg(2)) {
            Some(-1) => usize::MAX,
            count => count.and_then(|count| usize::try_from(count).ok()).ok_or(CommandError::SlowLogCount)?,
        },
        _ => return Err(CommandError::subcommand_syntax(request.arg(1), "SLOWLOG")),
    };
    let entries = context.server.metrics.slow_log.latest(count);
    let out = &mut context.batch.out;
    reply::array(out, entries.len());
    for entry in entries {
        reply::array(out, 6);
        reply::integer(out, saturating_i64(entry.id));
        reply::integer(out, saturating_i64(entry.at.0 / 1000));
        reply::count(out, entry.took.as_micros());
        reply::array(out, entry.args.len());
        for arg in &entry.args {
            reply::bulk(out, arg);
        }
        reply::bulk(out, entry.address.as_bytes());
        reply::bulk(out, entry.client_name.as_bytes());
    }
    Ok(Flow::Next)
}

/// SLOWLOG LEN: the number of entries.
pub(crate) fn len(context: &mut Context<'_>) -> Flow {
    let len = context.server.metrics.slow_log.len();
    context.integer(saturating_i64(len as u64))
}

/// SLOWLOG RESET: removes all entries.
pub(crate) fn reset(context: &mut Context<'_>) -> Flow {
    context.server.metrics.slow_log.reset();
    context.ok()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::catalog::table;
    use crate::testing::{TestBench, request};

    // The replies were recorded from redis-server 7.0.15.

    fn log_slow(bench: &TestBench, line: &str, millis: u64) -> bool {
        let requests = request(line);
        let request = requests.first();
        let spec = table::resolve(request.args()).unwrap();
        let took = Duration::from_millis(millis);
        let served = Served { spec, request: &request, database: None, others: 0, took, phases: None };
        super::log_slow(&bench.server, &bench.client, &bench.state, served);
        bench.server.metrics.slow_log.is_slow(took)
    }

    #[test]
    fn an_entry_has_time_duration_command_and_client() {
        let mut bench = TestBench::single_node();
        bench.ask("CLIENT SETNAME fred");
        assert!(!log_slow(&bench, "GET fast", 9));
        assert!(log_slow(&bench, "GET slow", 12));
        let answer = bench.ask("SLOWLOG GET");
        let (start, rest) = answer.split_once("*2\r\n").unwrap();
        let fields: Vec<&str> = start.lines().collect();
        assert!(matches!(fields.as_slice(), ["*1", "*6", ":0", at, ":12000"] if at.len() == 11), "{fields:?}");
        assert_eq!(rest, "$3\r\nGET\r\n$4\r\nslow\r\n$15\r\n127.0.0.1:50001\r\n$4\r\nfred\r\n");
    }

    #[test]
    fn the_latest_entries_are_kept_and_shown_newest_first() {
        let mut bench = TestBench::single_node();
        bench.server.metrics.slow_log.set_len_max(12);
        for number in 0..20 {
            log_slow(&bench, &format!("GET k{number}"), 10);
        }
        assert_eq!(bench.ask("SLOWLOG LEN"), ":12\r\n");
        for (request, entries) in
            [("SLOWLOG GET", 10), ("SLOWLOG GET 3", 3), ("SLOWLOG GET -1", 12), ("SLOWLOG GET 0", 0)]
        {
            let answer = bench.ask(request);
            assert!(answer.starts_with(&format!("*{entries}\r\n")), "{request}: {answer}");
        }
        assert!(bench.ask("SLOWLOG GET 1").starts_with("*1\r\n*6\r\n:19\r\n"));
        assert_eq!(bench.ask("SLOWLOG RESET"), "+OK\r\n");
        assert_eq!(bench.ask("SLOWLOG GET"), "*0\r\n");
        log_slow(&bench, "GET k", 10);
        assert!(bench.ask("SLOWLOG GET 1").starts_with("*1\r\n*6\r\n:20\r\n"), "ids go on");
    }

    #[test]
    fn a_log_without_room_keeps_nothing() {
        let mut bench = TestBench::single_node();
        bench.server.metrics.slow_log.set_len_max(0);
        log_slow(&bench, "GET k", 10);
        assert_eq!(bench.ask("SLOWLOG LEN"), ":0\r\n");
    }

    #[test]
    fn invalid_requests_get_the_errors_of_redis() {
        let mut bench = TestBench::single_node();
        for (request, error) in [
            ("SLOWLOG GET -2", "ERR count should be greater than or equal to -1"),
            ("SLOWLOG GET abc", "ERR count should be greater than or equal to -1"),
            ("SLOWLOG GET 1 2", "ERR unknown subcommand or wrong number of arguments for 'GET'. Try SLOWLOG HELP."),
            ("SLOWLOG LEN x", "ERR wrong number of arguments for 'slowlog|len' command"),
            ("SLOWLOG FOO", "ERR unknown subcommand 'FOO'. Try SLOWLOG HELP."),
        ] {
            assert_eq!(bench.ask(request), format!("-{error}\r\n"), "{request}");
        }
    }

    #[test]
    fn the_settings_are_shown() {
        let mut bench = TestBench::single_node();
        bench.server.metrics.slow_log.set_slower_than(-1);
        let expected = "*4\r\n$23\r\nslowlog-log-slower-than\r\n$2\r\n-1\r\n$15\r\nslowlog-max-len\r\n$3\r\n128\r\n";
        assert_eq!(bench.ask("CONFIG GET slowlog*"), expected);
    }
}
