//! MONITOR: every command that clients send to this node, as it is served. Those of their scripts follow when a script
//! has ended (`metrics/script_trace.rs`).
//!
//! As in Redis, neither administrative commands nor passwords are shown; nor are commands between nodes. A command is
//! shown when it is dispatched, so one that waits for other nodes is shown before its reply is sent. Huge requests are
//! truncated, since each line is made while the sender waits, and is stored for each monitor.

use ringkv_base::codec::Request;

use crate::admin::metrics::{monitor_line, redact_arg};
use crate::catalog::spec::{CommandSpec, Flags};
use crate::data::key::qualify::unqualified;
use crate::errors::CommandError;
use crate::request::context::{Context, Flow};
use crate::server::Server;

use super::memory::Purpose;
use super::registry::Client;
use super::state::SessionState;

/// MONITOR: shows the client all commands from now on. If it is in MONITOR mode already, it gets no reply, as in Redis.
pub(crate) fn monitor(context: &mut Context<'_>) -> Flow {
    if context.state.monitor_feed.is_some() {
        return Flow::Next;
    }
    context.client.update_info(|client_info| client_info.is_monitor = true);
    let charge = context.client.account.charge(Purpose::Output, 0, 0);
    context.state.monitor_feed =
        Some(context.server.metrics.monitors.subscribe(context.client.kill_token.clone(), charge));
    context.ok()
}

/// Ends the client's MONITOR mode.
pub fn stop(server: &Server, client: &Client, state: &mut SessionState) {
    if let Some(feed) = state.monitor_feed.take() {
        server.metrics.monitors.unsubscribe(&feed);
        client.update_info(|client_info| client_info.is_monitor = false);
    }
}

/// Refuses commands on keys, and publishing, to a client in MONITOR mode, as Redis does.
pub(crate) fn check_allowed(state: &SessionState, spec: &CommandSpec) -> Result<(), CommandError> {
    let is_refused = spec.flags.contains(Flags::READONLY) || spec.has_effect();
    if state.monitor_feed.is_some() && is_refused { Err(CommandError::MonitorKeyspaceAccess) } else { Ok(()) }
}

/// Shows a request of `client` to all monitors.
#[cold]
#[inline(never)]
pub(crate) fn broadcast(server: &Server, client: &Client, spec: &CommandSpec, request: &Request<'_>) {
    if !(spec.flags.contains(Flags::ADMIN) || spec.is_internal()) {
        let now_micros = server.replica.wall.now_micros();
        let origin = format!("{} {}", client.info().database.number(), client.address);
        let sent = unqualified(spec, request);
        server.metrics.monitors.publish(&line(now_micros, &origin, spec, &sent.first()));
    }
}

fn line(now_micros: u64, origin: &str, spec: &CommandSpec, request: &Request<'_>) -> Vec<u8> {
    let mut line = Vec::with_capacity(64 + request.frame_len().min(monitor_line::LINE_BYTES_MAX));
    monitor_line::write_time(&mut line, now_micros);
    monitor_line::write_command(&mut line, origin, (0..request.len()).map(|index| redact_arg(spec, request, index)));
    line
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::metrics::monitor_line::ARG_BYTES_MAX;
    use crate::catalog::table;
    use crate::testing::{TestBench, request};

    // Lines and replies were recorded from redis-server 7.0.15.

    fn shown_as(text: &str) -> String {
        let requests = request(text);
        let request = requests.first();
        let spec = table::resolve(request.args()).unwrap();
        String::from_utf8(line(1_700_000_000_012_345, "0 127.0.0.1:5000", spec, &request)).unwrap()
    }

    #[test]
    fn a_line_has_time_address_and_command() {
        assert_eq!(shown_as("set k v"), "+1700000000.012345 [0 127.0.0.1:5000] \"set\" \"k\" \"v\"\r\n");
        assert_eq!(
            shown_as("AUTH default pw"),
            "+1700000000.012345 [0 127.0.0.1:5000] \"AUTH\" \"(redacted)\" \"(redacted)\"\r\n"
        );
    }

    #[test]
    fn bytes_are_escaped_as_redis_escapes_them() {
        let line = shown_as(r#"SET k "\x00\xff\n\r\t\a\b\\\"'x~\x7f""#);
        assert!(line.ends_with("\"SET\" \"k\" \"\\x00\\xff\\n\\r\\t\\a\\b\\\\\\\"'x~\\x7f\"\r\n"), "{line}");
    }

    #[test]
    fn huge_requests_are_cut() {
        let shown_words = |words: &[&str]| {
            let bulks: Vec<String> = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
            shown_as(&format!("*{}\r\n{}", words.len(), bulks.concat()))
        };
        let line = shown_words(&["SET", "k", &"v".repeat(ARG_BYTES_MAX + 10)]);
        assert!(line.ends_with("v... (10 more bytes)\"\r\n"));
        let key = "k".repeat(ARG_BYTES_MAX);
        let line = shown_words(&[&["MGET"][..], &[key.as_str(); 20]].concat());
        assert!(line.ends_with("k\" ... (12 more arguments)\r\n"), "{}", &line[line.len() - 40..]);
    }

    /// The lines in the client's feed, without times and addresses.
    async fn seen(bench: &TestBench) -> String {
        let feed = bench.state.monitor_feed.clone().unwrap();
        let lines = String::from_utf8(feed.next_lines().await).unwrap();
        lines.lines().map(|line| line.split_once("] ").unwrap().1).collect::<Vec<_>>().join("; ")
    }

    #[tokio::test]
    async fn refused_and_administrative_commands_are_not_shown() {
        let mut bench = TestBench::single_node();
        assert_eq!(bench.ask("MONITOR"), "+OK\r\n");
        assert_eq!(bench.ask("MONITOR"), "");
        for request in ["PING", "NOSUCH", "ECHO", "CONFIG GET save", "CLIENT ID", "SELECT 99", "SLOWLOG LEN", "RGET k"]
        {
            bench.ask(request);
        }
        assert_eq!(seen(&bench).await, "\"PING\"; \"CLIENT\" \"ID\"; \"SELECT\" \"99\"");
    }

    #[test]
    fn a_monitor_cannot_use_keys() {
        let mut bench = TestBench::single_node();
        bench.ask("MONITOR");
        for request in ["GET k", "SET k v", "DBSIZE", "FLUSHALL"] {
            assert_eq!(bench.ask(request), "-ERR Replica can't interact with the keyspace\r\n", "{request}");
        }
        assert!(bench.ask("CLIENT INFO").contains(" flags=O "));
        assert!(
            bench.ask("INFO commandstats").contains("cmdstat_get:calls=0,usec=0,usec_per_call=0.00,rejected_calls=1,")
        );
    }

    #[test]
    fn reset_ends_monitor_mode() {
        let mut bench = TestBench::single_node();
        bench.ask("MONITOR");
        assert!(bench.server.metrics.monitors.any());
        assert_eq!(bench.ask("RESET"), "+RESET\r\n");
        assert!(!bench.server.metrics.monitors.any());
        assert_eq!(bench.ask("GET k"), "$-1\r\n");
        assert!(bench.ask("CLIENT INFO").contains(" flags=N "));
    }
}
