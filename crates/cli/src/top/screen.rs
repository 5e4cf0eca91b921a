//! The view of `ringkv top` as text. Empty tables are left out, and the findings come last, where a terminal shows them.

use ringkv_base::activity::report::{Figures, Name, Phases, Rate, Request, Tables};
use ringkv_base::activity::text::{bytes, duration, number};
use ringkv_base::activity::{View, ratio};

use crate::output::aligned;

const UNKNOWN: &str = "-";
const NODE_HEADS: [&str; 9] =
    ["node", "commands/s", "errors/s", "mean", "p99", "hits", "evicted/s", "processor", "written/s"];

pub(super) fn text(view: &View, rows_max: usize) -> String {
    let nodes = view.nodes.iter().map(|node| [vec![node.id.clone()], figures(node.figures)].concat());
    let mut parts = vec![table(&NODE_HEADS, 1, nodes.collect()), shares(&view.phases_usec), cold_reads(view)];
    match &view.tables {
        Some(all) => parts.extend(tables(all, rows_max)),
        None => parts.push("Keys and clients are shown only to a user who may run SLOWLOG GET.\n".to_owned()),
    }
    parts.extend(view.advice.iter().map(|advice| format!("{advice}\n")));
    let findings: String = view.findings.iter().flat_map(|finding| ["trouble: ", &finding.text, "\n"]).collect();
    parts.push(if findings.is_empty() { "No trouble was found.\n".to_owned() } else { findings });
    parts.retain(|part| !part.is_empty());
    // Nodes escape all names. This is for a server that does not.
    parts.join("\n").replace(|character: char| character.is_control() && character != '\n', "?")
}

fn figures(figures: Option<Figures>) -> Vec<String> {
    let Some(figures) = figures else { return vec![UNKNOWN.to_owned(); NODE_HEADS.len() - 1] };
    let lookups = figures.hits_per_second + figures.misses_per_second;
    vec![
        number(figures.commands_per_second),
        number(figures.errors_per_second),
        duration(figures.mean_usec),
        duration(figures.p99_usec),
        if lookups > 0.0 { percent(figures.hits_per_second / lookups) } else { UNKNOWN.to_owned() },
        number(figures.evictions_per_second),
        percent(figures.processor_percent / 100.0),
        bytes(figures.disk_bytes_per_second),
    ]
}

fn cold_reads(view: &View) -> String {
    let rates = view.nodes.iter().filter_map(|node| Some((&node.id, node.figures?.cold_reads_per_second)));
    let rows = rates.filter(|&(_, rate)| rate > 0.0).map(|(id, rate)| vec![id.clone(), number(rate)]);
    table(&["cold values", "reads/s"], 1, rows.collect())
}

fn shares(phases: &Phases) -> String {
    let main = phases.main().into_iter();
    let shares: Vec<_> =
        main.map(|phase| format!("{} {}", phase.word(), percent(ratio(phases.get(phase), phases.total())))).collect();
    if shares.is_empty() { String::new() } else { format!("time of all commands: {}\n", shares.join(", ")) }
}

fn tables(all: &Tables, rows_max: usize) -> Vec<String> {
    fn rows<T>(all: &[T], cells: impl Fn(&T) -> Vec<String>) -> Vec<Vec<String>> {
        all.iter().map(cells).collect()
    }
    let name = |name: &Name| name.as_deref().unwrap_or(UNKNOWN).to_owned();
    let rates = |all| rows(all, |row: &Rate| vec![name(&row.name), number(row.per_second)]);
    let request = |row: &Request, rest: &[String]| {
        [&[row.title(), name(&row.key), name(&row.client), row.node.clone()], rest].concat()
    };
    let running = rows(&all.running_requests, |row| request(row, &[duration(row.usec)]));
    let slowest = rows(&all.slowest_requests, |row| {
        request(row, &[row.phases_text(), duration(row.usec), duration(row.age_usec)])
    });
    let scripts = rows(&all.slow_scripts, |row| {
        vec![name(&row.name), row.node.clone(), row.runs.to_string(), duration(row.longest_usec)]
    });
    let contended = rows(&all.contended_keys, |row| {
        vec![name(&row.name), row.waits.to_string(), duration(row.waited_usec), row.conflicts.to_string()]
    });
    let largest = rows(&all.largest_clients, |row| {
        vec![name(&row.name), row.node.clone(), bytes(row.memory_bytes), bytes(row.unread_bytes)]
    });
    let failed = rows(&all.failed_requests, |row| {
        vec![row.command.clone(), name(&row.key), name(&row.client), row.code.clone(), row.count.to_string()]
    });
    let tables: [(&[&str], _, _); 9] = [
        (&["failed requests", "key", "client", "error", "times"], 4, failed),
        (&["running requests", "key", "client", "node", "for"], 4, running),
        (&["slowest requests", "key", "client", "node", "phases", "took", "ago"], 5, slowest),
        (&["slow scripts", "node", "runs", "longest"], 2, scripts),
        (&["busiest keys", "commands/s"], 1, rates(&all.busiest_keys)),
        (&["contended keys", "waits", "waited", "conflicts"], 1, contended),
        (&["prefixes in distributed transactions", "updates/s"], 1, rates(&all.distributed_prefixes)),
        (&["busiest clients", "commands/s"], 1, rates(&all.busiest_clients)),
        (&["largest clients", "node", "memory", "unread"], 2, largest),
    ];
    tables
        .map(|(heads, text_columns, rows)| table(heads, text_columns, rows.into_iter().take(rows_max).collect()))
        .into()
}

fn table(heads: &[&str], text_columns: usize, mut rows: Vec<Vec<String>>) -> String {
    if !rows.is_empty() {
        rows.insert(0, heads.iter().map(|&head| head.to_owned()).collect());
    }
    aligned(&rows, text_columns)
}

fn percent(share: f64) -> String {
    format!("{:.0}%", 100.0 * share)
}
