//! LATENCY: how long commands take, as histograms.
//!
//! LATENCY LATEST, HISTORY and RESET exist for clients that use them. Nothing in ringkv forks, writes to disk or stops
//! to expire keys, so there are no latency events, and the replies are those of a Redis without any.

use crate::codec::reply;
use crate::command::catalog::spec::CommandSpec;
use crate::command::catalog::table;
use crate::command::context::{Context, Flow};
use crate::command::errors::CommandError;
use crate::command::integer::saturating_i64;
use crate::command::metrics::{CommandStatistics, Histogram};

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

/// LATENCY LATEST and HISTORY: there are no events.
pub(crate) fn no_events(context: &mut Context<'_>) -> Flow {
    reply::array(&mut context.batch.out, 0);
    Flow::Next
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
    use crate::command::testing::TestBench;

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
    fn there_are_no_events() {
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
