//! `/metrics`: the numbers of this node for Prometheus. Most come from INFO, so the two cannot disagree.

mod exposition;
mod names;

use ringkv_base::util::phases::Phase;
use ringkv_command::catalog::table;
use ringkv_command::{Server, not_ready_reason};
use ringkv_peer::SlowCause;

use super::info::Fields;

use exposition::{Exposition, Labels};
use names::Mapping;

pub(super) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The first bound of LATENCY HISTOGRAM lies just below this many nanoseconds. Each further one is twice as large.
const FIRST_BOUND_NANOS: u64 = 1032;
/// The number of bounds up to the longest time that is measured, about a minute.
const BOUNDS: u32 = 27;

/// The metrics of `server`, whose reply to `INFO everything` is `info`.
pub(super) fn render(server: &Server, info: &str) -> String {
    // Metrics describe one process in every view.
    let (info, mut out) = (Fields::of_info(info).with("run_id", &server.run_id), Exposition::default());
    out.add("redis_up", "Whether the node answers.", &[], 1);
    out.add("redis_start_time_seconds", "When the node started.", &[], server.started_at.0 / 1000);
    out.add("redis_slowlog_length", "Entries of the slow log.", &[], server.metrics.slow_log.len());
    out.add("ringkv_ready", "Whether clients should be sent here.", &[], u8::from(not_ready_reason(server).is_none()));
    let instance = ["redis_version", "redis_mode", "role", "os", "tcp_port", "run_id", "maxmemory_policy"];
    add_description(&mut out, "redis_instance_info", &info, &instance);
    add_description(
        &mut out,
        "ringkv_node_info",
        &info,
        &["node_id", "cluster_name", "ringkv_version", "ring_fingerprint"],
    );
    add_fields(&mut out, names::NODE, &info, &[]);
    add_delays(&mut out, &info);
    for phase in Phase::ALL.map(Phase::word) {
        let seconds = info.number(&format!("phase_{phase}_usec")).unwrap_or(0.0) / 1e6;
        out.add("ringkv_phase_seconds_total", "The time of commands, by where it went.", &[("phase", phase)], seconds);
    }
    for (command, line) in info.lines("cmdstat_") {
        add_fields(&mut out, names::COMMAND, &line, &[("cmd", command)]);
    }
    for (code, line) in info.lines("errorstat_") {
        add_fields(&mut out, names::ERROR, &line, &[("err", code)]);
    }
    // Prometheus sees no increase in a counter that appears with its first error.
    for (outcome, code) in [("refused", "NOQUORUM"), ("indeterminate", "INDETERMINATE")] {
        let count = Fields::of_line(&info.text(&format!("errorstat_{code}"))).number("count").unwrap_or(0.0);
        out.add("ringkv_quorum_failures_total", "Commands that missed their quorum.", &[("outcome", outcome)], count);
    }
    for database in (0..server.replica.limits.databases()).map(|number| format!("db{number}")) {
        let line = info.text(&database);
        let line = Fields::of_line(if line.is_empty() { "keys=0,expires=0" } else { &line });
        add_fields(&mut out, names::DATABASE, &line, &[("db", &database)]);
    }
    for (_, line) in info.lines("peer") {
        let (id, state) = (line.text("id"), line.text("state"));
        add_fields(&mut out, names::PEER, &line, &[("peer", &id)]);
        if !state.is_empty() {
            out.add("ringkv_peer_up", "Whether the link to a peer works.", &[("peer", &id)], u8::from(state != "down"));
            let is_slow = !line.text("slow").is_empty();
            out.add("ringkv_peer_slow", "Whether a peer is slow.", &[("peer", &id)], u8::from(is_slow));
        }
    }
    add_latencies(&mut out, server);
    out.into_text()
}

/// Adds a constant metric whose labels are these fields.
fn add_description(out: &mut Exposition, name: &'static str, info: &Fields<'_>, fields: &[&str]) {
    let values: Vec<String> = fields.iter().map(|field| info.text(field)).collect();
    let labels: Vec<_> = fields.iter().copied().zip(values.iter().map(String::as_str)).collect();
    out.add(name, "Describes the node by its labels.", &labels, 1);
}

/// Adds those of `mappings` whose fields are present.
fn add_fields(out: &mut Exposition, mappings: &[Mapping], fields: &Fields<'_>, labels: Labels<'_>) {
    for &(field, name, help) in mappings {
        let divisor = match field {
            "usec" => 1e6,
            _ if field == "avg_ttl" || field.ends_with("_ms") => 1e3,
            _ => 1.0,
        };
        if let Some(value) = fields.number(field) {
            out.add(name, help, labels, value / divisor);
        }
    }
}

/// Adds this node's delay by each cause, and whether that makes it slow.
fn add_delays(out: &mut Exposition, info: &Fields<'_>) {
    for cause in SlowCause::ALL.map(SlowCause::word) {
        let labels = [("cause", cause)];
        out.add("ringkv_slow", "Whether this node is slow.", &labels, u8::from(info.text("slow_cause") == cause));
        if let Some(millis) = info.number(&format!("{cause}_delay_ms")) {
            out.add("ringkv_delay_seconds", "The delay that this node often has.", &labels, millis / 1e3);
        }
    }
}

/// Adds a histogram for each command that clients have called. Unlike LATENCY HISTOGRAM it has the empty buckets too,
/// because only histograms with equal bounds can be added up.
fn add_latencies(out: &mut Exposition, server: &Server) {
    for spec in table::everything().filter(|spec| !spec.is_internal()) {
        let counters = server.metrics.commands.counters(spec.id);
        let Some(histogram) = counters.histogram() else { continue };
        let counts = histogram.cumulative_counts();
        let count_up_to = |bound| counts.iter().rfind(|&&(micros, _)| micros <= bound).map_or(0, |&(_, count)| count);
        let bounds = (0..BOUNDS).map(|doublings| ((FIRST_BOUND_NANOS << doublings) - 1) / 1000);
        let buckets: Vec<_> = bounds.map(|bound| (bound, count_up_to(bound))).collect();
        let help = "Durations of a command in microseconds, with the wait for other nodes.";
        out.add_histogram("redis_commands_latencies_usec", help, ("cmd", spec.name), &buckets, counters.micros());
    }
}
