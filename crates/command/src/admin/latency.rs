//! LATENCY: how long commands take, as histograms and as a history of spikes.
//!
//! Redis has further events, for its forks, its disk and its cycles of expiry. Here whatever a client waits for is part of its
//! command's time, so `command` is the only event.

use ringkv_base::codec::reply;

use crate::admin::metrics::{CommandStatistics, Histogram};
use crate::catalog::spec::CommandSpec;
use crate::catalog::table;
use crate::errors::CommandError;
use crate::integer::saturating_i64;
use crate::request::context::{Context, Flow};

const EVENT: &[u8] = b"command";

/// LATENCY HISTOGRAM: the calls of all commands, or of those named, by duration. The name of a container includes its
/// subcommands; commands without calls are left out.
#[expect(clippy::unnecessary_wraps, reason = "all commands have one signature, whether they can fail or not")]
pub(crate) fn histogram(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let statistics = &context.server.metrics.commands;
    let names: Vec<&[u8]> = context.request.args().skip(2).collect();
    let histograms: Vec<(&CommandSpec, &Histogram)> = match names.as_slice() {
        [] => measured(statistics, table::visible()).collect(),
        names => measured(statistics, names.iter().filter_map(|name| table::find_visible(name))).collect(),
    };
    let (out, protocol) = (&mut context.batch.out, context.state.protocol);
    reply::map(out, protocol, histograms.len());
    for (spec, histogram) in histograms {
        reply::bulk(out, spec.name.as_bytes());
        reply::map(out, protocol, 2);
        reply::bulk(out, b"calls");
        reply::integer(out, saturating_i64(histogram.total()));
        reply::bulk(out, b"histogram_usec");
        let steps = histogram.cumulative_counts();
        reply::map(out, protocol, steps.len());
        for (bound, calls) in steps {
            reply::integer(out, saturating_i64(bound));
            reply::integer(out, saturating_i64(calls));
        }
    }
    Ok(Flow::Next)
}

/// LATENCY LATEST: the time and the milliseconds of the last spike, and those of the longest.
pub(crate) fn latest(context: &mut Context<'_>) -> Flow {
    let (spikes, out) = (context.server.metrics.slow_log.spikes(), &mut context.batch.out);
    reply::array(out, usize::from(!spikes.history.is_empty()));
    if let Some(last) = spikes.history.back() {
        reply::array(out, 4);
        reply::bulk(out, EVENT);
        for number in [last.unix_seconds, last.millis, spikes.longest_millis] {
            reply::count(out, number);
        }
    }
    Flow::Next
}

/// LATENCY HISTORY event: the time and the milliseconds of each spike.
pub(crate) fn history(context: &mut Context<'_>) -> Flow {
    let mut history = context.server.metrics.slow_log.spikes().history;
    if context.request.arg(2) != EVENT {
        history.clear();
    }
    let out = &mut context.batch.out;
    reply::array(out, history.len());
    for spike in history {
        reply::array(out, 2);
        reply::count(out, spike.unix_seconds);
        reply::count(out, spike.millis);
    }
    Flow::Next
}

/// LATENCY RESET [event ...]: the number of events that have had spikes.
pub(crate) fn reset(context: &mut Context<'_>) -> Flow {
    let is_named = context.request.len() == 2 || context.request.args().skip(2).any(|event| event == EVENT);
    let had_spikes = is_named && context.server.metrics.slow_log.reset_spikes();
    context.integer(had_spikes.into())
}

/// Those of `commands` and of their subcommands that were called.
fn measured<'a>(
    statistics: &'a CommandStatistics,
    commands: impl Iterator<Item = &'static CommandSpec> + 'a,
) -> impl Iterator<Item = (&'static CommandSpec, &'a Histogram)> {
    let all = commands.flat_map(|spec| std::iter::once(spec).chain(spec.subcommands));
    all.filter_map(|spec| Some((spec, statistics.counters(spec.id).histogram()?)))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ringkv_base::codec::Requests;

    use crate::catalog::table;
    use crate::testing::{NOW, TestBench};

    // The replies were recorded from redis-server 7.0.15.

    #[test]
    fn there_is_a_histogram_of_each_command_that_was_called() {
        let mut bench = TestBench::single_node();
        assert_eq!(bench.ask("LATENCY HISTOGRAM"), "*0\r\n");
        for request in ["GET k", "GET k", "CONFIG GET save", "GET"] {
            bench.ask(request);
        }
        let get = "$3\r\nget\r\n*4\r\n$5\r\ncalls\r\n:2\r\n$14\r\nhistogram_usec\r\n*2\r\n:8\r\n:2\r\n";
        assert_eq!(bench.ask("LATENCY HISTOGRAM Get nosuch GET set"), format!("*4\r\n{get}{get}"));
        let config = "$10\r\nconfig|get\r\n*4\r\n$5\r\ncalls\r\n:1\r\n$14\r\nhistogram_usec\r\n*2\r\n:";
        for name in ["config", "CONFIG|get"] {
            let answer = bench.ask(&format!("LATENCY HISTOGRAM {name}"));
            assert!(answer.starts_with(&format!("*2\r\n{config}")), "{answer}");
        }
        let all = bench.ask("LATENCY HISTOGRAM");
        assert!(all.starts_with("*6\r\n") && all.contains("latency|histogram\r\n*4\r\n$5\r\ncalls\r\n:4"), "{all}");
    }

    #[test]
    fn histograms_are_maps_in_resp3() {
        let mut bench = TestBench::single_node();
        bench.ask("HELLO 3");
        bench.ask("GET k");
        assert_eq!(bench.ask("LATENCY HISTOGRAM nosuch"), "%0\r\n");
        let expected = "%1\r\n$3\r\nget\r\n%2\r\n$5\r\ncalls\r\n:1\r\n$14\r\nhistogram_usec\r\n%1\r\n:8\r\n:1\r\n";
        assert_eq!(bench.ask("LATENCY HISTOGRAM get"), expected);
    }

    #[test]
    fn commands_from_the_threshold_on_are_spikes_whatever_the_slow_log_takes() {
        let mut bench = TestBench::single_node();
        bench.ask("CONFIG SET latency-monitor-threshold 5000 slowlog-log-slower-than -1");
        let requests = Requests::of_one(&["GET".into(), "k".into()]);
        for millis in [4_999, 7_000, 6_000] {
            let command = (table::lookup(b"get").unwrap(), &requests.first());
            bench.server.metrics.slow_log.add(command, (0, None), &bench.client, Duration::from_millis(millis), NOW);
        }
        let (second, log) = (NOW.0 / 1000, &bench.server.metrics.slow_log);
        assert_eq!([4_999, 5_000].map(|millis| log.is_slow(Duration::from_millis(millis))), [false, true]);
        assert_eq!(
            bench.ask("LATENCY LATEST"),
            format!("*1\r\n*4\r\n$7\r\ncommand\r\n:{second}\r\n:7000\r\n:7000\r\n")
        );
        assert_eq!(bench.ask("LATENCY HISTORY command"), format!("*1\r\n*2\r\n:{second}\r\n:7000\r\n"));
        for (request, reply) in [
            ("SLOWLOG LEN", ":0\r\n"),
            ("LATENCY HISTORY fork", "*0\r\n"),
            ("LATENCY RESET fork", ":0\r\n"),
            ("LATENCY RESET", ":1\r\n"),
            ("LATENCY LATEST", "*0\r\n"),
        ] {
            assert_eq!(bench.ask(request), reply, "{request}");
        }
    }

    #[test]
    fn there_are_no_events_without_a_threshold() {
        let mut bench = TestBench::single_node();
        assert_eq!(bench.ask("LATENCY LATEST"), "*0\r\n");
        assert_eq!(bench.ask("LATENCY HISTORY command"), "*0\r\n");
        assert_eq!(bench.ask("LATENCY RESET"), ":0\r\n");
        assert_eq!(bench.ask("LATENCY RESET command fork"), ":0\r\n");
        assert!(bench.ask("LATENCY HELP").contains("+HISTOGRAM [<command> [<command> ...]]\r\n"));
        assert_eq!(bench.ask("LATENCY FOO"), "-ERR unknown subcommand 'FOO'. Try LATENCY HELP.\r\n");
        let arity = "-ERR wrong number of arguments for 'latency|history' command\r\n";
        assert_eq!(bench.ask("LATENCY HISTORY"), arity);
    }
}
