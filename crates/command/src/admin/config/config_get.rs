//! CONFIG GET, CONFIG RESETSTAT and TIME.
//!
//! Clients and benchmarks read a few settings when they start. These settings exist under their Redis names, with the
//! values that apply to this node. ringkv's own settings follow, under their names in cluster.toml, with dashes.
//! [`super::config_set`] changes those that can change at run time.

#![expect(clippy::unnecessary_wraps, reason = "all commands have one signature, whether they can fail or not")]

use std::sync::atomic::Ordering;

use ringkv_base::codec::reply;
use ringkv_base::config::Setting;
use ringkv_base::util::glob::{Case, Glob};

use crate::errors::CommandError;
use crate::request::context::{Context, Flow};
use crate::server::Server;

use super::live_settings;

/// CONFIG GET: the settings whose names match one of the patterns, each once.
pub(crate) fn get(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let settings = settings(context.server);
    let mut shown = vec![None; settings.len()];
    for pattern in context.request.args().skip(2) {
        let glob = Glob::new(pattern, Case::Insensitive);
        for (shown, (name, _)) in shown.iter_mut().zip(&settings).filter(|(shown, _)| shown.is_none()) {
            *shown = glob.matches(name.as_bytes()).then(|| shown_name(name, pattern));
        }
    }
    let matching: Vec<(&[u8], &str)> =
        shown.into_iter().zip(&settings).filter_map(|(name, (_, value))| Some((name?, value.as_str()))).collect();
    let (out, protocol) = (&mut context.batch.out, context.state.protocol);
    reply::map(out, protocol, matching.len());
    for (name, value) in matching {
        reply::bulk(out, name);
        reply::bulk(out, value.as_bytes());
    }
    Ok(Flow::Next)
}

/// CONFIG RESETSTAT: resets the counters of INFO.
pub(crate) fn reset_statistics(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    context.server.metrics.reset(&context.server.statistics);
    context.server.node.memory.evicted_keys.store(0, Ordering::Relaxed);
    context.server.users().denials().for_each(|(_, total)| total.store(0, Ordering::Relaxed));
    Ok(context.ok())
}

/// TIME: the node's clock, as seconds and microseconds.
pub(crate) fn time(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let replica = &context.server.replica;
    write_time(replica.clock.rising_micros(0, || replica.wall.exact_micros()), &mut context.batch.out);
    Ok(Flow::Next)
}

/// The reply of TIME.
pub(crate) fn write_time(micros: u64, out: &mut Vec<u8>) {
    reply::array(out, 2);
    for number in [micros / 1_000_000, micros % 1_000_000] {
        reply::bulk(out, itoa::Buffer::new().format(number).as_bytes());
    }
}

/// The name under which a setting is shown that `pattern` matches. A pattern that is the plain name, in any case, is
/// repeated as the client wrote it.
fn shown_name<'a>(name: &'a str, pattern: &'a [u8]) -> &'a [u8] {
    if pattern.eq_ignore_ascii_case(name.as_bytes()) { pattern } else { name.as_bytes() }
}

/// All settings by name, without the cluster's secret. Of the password it only says that one is set.
pub(crate) fn settings(server: &Server) -> Vec<(&'static str, String)> {
    let config = live_settings::current(server);
    let mut settings = Vec::new();
    for setting in Setting::all() {
        settings.extend(setting.names.iter().map(|name| (name.as_str(), setting.show(&config))));
    }
    settings.extend(facts(server));
    settings
}

/// What clients expect among the settings, although no setting of ringkv says it.
fn facts(server: &Server) -> [(&'static str, String); 5] {
    let addr = &server.node_config.addr;
    let host = addr.rsplit_once(':').map_or(addr.as_str(), |(host, _)| host);
    [
        ("bind", host.to_owned()),
        ("port", server.port.to_string()),
        ("latency-tracking", "yes".to_owned()),
        ("latency-tracking-info-percentiles", "50 99 99.9".to_owned()),
        // A slot without enough nodes does not affect the other slots.
        ("cluster-require-full-coverage", "no".to_owned()),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestBench;

    #[test]
    fn settings_are_found_by_name_and_by_pattern_each_once() {
        let mut bench = TestBench::single_node();
        assert_eq!(bench.ask("CONFIG GET save"), "*2\r\n$4\r\nsave\r\n$0\r\n\r\n");
        assert_eq!(bench.ask("CONFIG GET SAVE"), "*2\r\n$4\r\nSAVE\r\n$0\r\n\r\n");
        let both = "*4\r\n$4\r\nsave\r\n$0\r\n\r\n$10\r\nappendonly\r\n$2\r\nno\r\n";
        assert_eq!(bench.ask("CONFIG GET save APPENDO* save s?ve"), both);
        assert_eq!(bench.ask("CONFIG GET nothing"), "*0\r\n");
        assert_eq!(bench.ask("CONFIG GET ["), "*0\r\n");
        bench.ask("HELLO 3");
        assert_eq!(bench.ask("CONFIG GET save"), "%1\r\n$4\r\nsave\r\n$0\r\n\r\n");
        assert_eq!(bench.ask("CONFIG GET nothing"), "%0\r\n");
    }

    #[test]
    fn settings_show_the_values_of_the_node() {
        let bench = TestBench::three_nodes();
        let settings = settings(&bench.server);
        let value = |name: &str| settings.iter().find(|(other, _)| *other == name).map(|(_, value)| value.as_str());
        assert_eq!(value("replication-factor"), Some("3"));
        assert_eq!(value("write-quorum"), Some("2"));
        assert_eq!(value("bind"), Some("127.0.0.1"));
        assert_eq!(value("port"), Some("7001"));
        assert_eq!(value("databases"), Some("16"));
        assert_eq!(value("read-repair-chance"), Some("0.01"));
        assert_eq!(value("hint-bytes-max"), Some("67108864"));
    }

    #[test]
    fn no_setting_reveals_the_secret() {
        let mut bench = TestBench::three_nodes();
        assert!(bench.server.replica.config.secret.is_some(), "there is one to be kept");
        let all = bench.ask("CONFIG GET *");
        assert!(!all.contains("between us") && !all.contains("secret"), "{all}");
        assert_eq!(bench.ask("CONFIG GET requirepass"), "*2\r\n$11\r\nrequirepass\r\n$0\r\n\r\n");
    }

    #[test]
    fn time_is_seconds_and_microseconds() {
        let mut bench = TestBench::single_node();
        let before = bench.server.replica.wall.exact_micros();
        let reply = bench.ask("TIME");
        let ["*2", _, seconds, _, micros] = reply.lines().collect::<Vec<_>>()[..] else { panic!("{reply}") };
        let time = seconds.parse::<u64>().unwrap() * 1_000_000 + micros.parse::<u64>().unwrap();
        assert!((before..=bench.server.replica.wall.exact_micros()).contains(&time), "{reply}");
    }

    #[tokio::test]
    async fn flush_is_for_the_whole_cluster_in_either_mode() {
        let mut bench = TestBench::single_node();
        for request in ["FLUSHALL", "FLUSHALL ASYNC", "flushall sync"] {
            bench.ask("SET k v");
            assert_eq!(bench.ask_and_wait(request).await, "+OK\r\n", "{request}");
            assert_eq!(bench.ask("EXISTS k"), ":0\r\n", "{request}");
        }
        for request in ["FLUSHALL FOO", "FLUSHALL ASYNC SYNC", "FLUSHDB a b c"] {
            assert_eq!(bench.ask_with_flow(request), ("-ERR syntax error\r\n".to_owned(), Flow::Next), "{request}");
        }
    }
}
