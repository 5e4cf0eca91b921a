//! The rules that name the cause of a trouble. A cluster that is only busy meets none of them. `docs/top.md` has the same limits.

use std::collections::BTreeMap;

use serde::Serialize;

use super::report::{Contention, Failed, Name, Report, Request, Tables, hit_percent};
use super::text::{bytes, duration, number};
use super::{ROWS_MAX, errors, keep_largest_of_each, ratio};
use crate::util::phases::Phase;

const MILLISECOND: u64 = 1000;
const SECOND: u64 = 1000 * MILLISECOND;

/// One of these errors is a trouble, since no client is to blame for it.
const CLUSTER_ERRORS: [&str; 5] = ["NOQUORUM", "INDETERMINATE", "OOM", "MISCONF", "TRYAGAIN"];
/// Libraries expect these, and deal with them.
const ROUTINE_ERRORS: [&str; 3] = ["NOSCRIPT", "BUSYGROUP", "NOPROTO"];
/// Other errors are a trouble from this rate on. Some libraries get one with each new connection.
const ERRORS_PER_SECOND_MIN: f64 = 5.0;
/// Or if there are so many, and they are this share of all commands.
const ERRORS_MIN: u64 = 10;
const ERROR_SHARE_MIN: f64 = 0.01;
/// Another delay explains one that is less than so many times as long.
const DELAY_FACTOR: u64 = 4;
const PROCESSOR_DELAY_MIN: u64 = 100 * MILLISECOND;
const SCRIPT_TIME_MIN: u64 = 100 * MILLISECOND;
/// A key is contended if its waits have this sum and this mean, or if it has so many conflicts.
const WAITED_MIN: u64 = 10 * SECOND;
const MEAN_WAIT_MIN: u64 = 25 * MILLISECOND;
const CONFLICTS_MIN: u64 = 300;
/// A client does not read if it has taken nothing for so long. A subscriber does not keep up if so much waits for it.
const UNREAD_TIME_MIN: u64 = 2 * SECOND;
const UNREAD_BYTES_MIN: u64 = 8 << 20;
/// A node is overloaded if its mean latency is so long, and mostly a wait for the throttle.
const THROTTLED_MEAN_MIN: u64 = 100 * MILLISECOND;
const LOST_HIT_PERCENT_MIN: f64 = 20.0;
const REQUEST_TIME_MIN: u64 = SECOND;
/// So many findings of one cause are shown.
const FINDINGS_MAX: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Cause {
    FailingRequests,
    OutOfMemory,
    Evictions,
    RefusedConnections,
    Paused,
    SlowDisk,
    SlowProcessor,
    SlowLink,
    SlowScript,
    ContendedKey,
    SlowReader,
    Overload,
    SlowRequest,
    NoReport,
}

#[derive(Debug, Serialize)]
pub struct Finding {
    pub(crate) cause: Cause,
    pub text: String,
}

impl Finding {
    pub(super) fn no_report(node: &str, reason: &str) -> Self {
        Self { cause: Cause::NoReport, text: format!("There is no report of {node}: {reason}.") }
    }
}

type Reports<'a> = [(&'a str, &'a Report)];

/// The troubles of a cluster. Errors come first, and then each cause before those that may follow from it.
pub(super) fn of(reports: &Reports<'_>, tables: &Tables) -> Vec<Finding> {
    let of_nodes = |rule: fn(&str, &Report) -> Option<String>| {
        reports.iter().filter_map(|(node, report)| rule(node, report)).collect()
    };
    let mut texts: Vec<(Cause, Vec<String>)> = vec![
        (Cause::FailingRequests, failing_requests(reports, tables).into_iter().collect()),
        (Cause::OutOfMemory, refused_clients(tables)),
        (Cause::Evictions, evictions(reports).into_iter().collect()),
        (Cause::RefusedConnections, of_nodes(refused_connections)),
        (Cause::Paused, of_nodes(paused)),
        (Cause::SlowDisk, of_nodes(slow_disk)),
        (Cause::SlowProcessor, of_nodes(slow_processor)),
        (Cause::SlowLink, slow_links(reports)),
        (Cause::SlowScript, slow_scripts(tables)),
        (Cause::ContendedKey, contended_keys(reports)),
        (Cause::SlowReader, slow_readers(tables)),
        (Cause::Overload, of_nodes(overload)),
    ];
    let may_explain = |cause| {
        !matches!(
            cause,
            Cause::FailingRequests
                | Cause::OutOfMemory
                | Cause::Evictions
                | Cause::RefusedConnections
                | Cause::Paused
                | Cause::SlowLink
                | Cause::SlowReader
        )
    };
    if !texts.iter().any(|(cause, texts)| may_explain(*cause) && !texts.is_empty()) {
        texts.push((
            Cause::SlowRequest,
            of_nodes(|node, report| slow_request(report).filter(|_| paused(node, report).is_none())),
        ));
    }
    let findings = |(cause, texts): (Cause, Vec<String>)| texts.into_iter().map(move |text| Finding { cause, text });
    texts.into_iter().flat_map(|texts| findings(texts).take(FINDINGS_MAX)).collect()
}

/// "The key k", or "A key" if its name is hidden.
fn subject(noun: &str, name: &Name) -> String {
    name.as_ref().map_or_else(|| format!("A {noun}"), |name| format!("The {noun} {name}"))
}

fn failing_requests(reports: &Reports<'_>, tables: &Tables) -> Option<String> {
    let (mut counts, mut nodes) = (BTreeMap::<String, u64>::new(), Vec::new());
    for &(node, report) in reports {
        for (code, count) in report.errors.iter().filter(|(code, _)| !ROUTINE_ERRORS.contains(&code.as_str())) {
            *counts.entry(code.clone()).or_default() += count;
            nodes.push(node);
        }
    }
    nodes.dedup();
    let (count, window) = (counts.values().sum::<u64>(), reports.iter().map(|(_, report)| report.window_usec).max()?);
    let commands: f64 = reports.iter().map(|(_, report)| report.figures.commands_per_second).sum();
    let is_frequent = ratio(count * SECOND, window) >= ERRORS_PER_SECOND_MIN.min(commands * ERROR_SHARE_MIN);
    let is_trouble = CLUSTER_ERRORS.iter().any(|&code| counts.contains_key(code)) || count >= ERRORS_MIN && is_frequent;
    // A long list would bury the server's own errors.
    if counts.len() > ROWS_MAX {
        errors::hide_other_words(&mut counts);
    }
    let counts: Vec<String> = counts.iter().map(|(code, count)| format!("{count} with {code}")).collect();
    let mut shown = tables.failed_requests.iter().filter(|row| !ROUTINE_ERRORS.contains(&row.code.as_str()));
    let example = shown.next().map(|Failed { code, command, key, client, .. }| {
        let [key, client] = [(" ", key), (" of ", client)]
            .map(|(joint, name)| name.as_ref().map(|name| format!("{joint}{name}")).unwrap_or_default());
        format!(" For example, {command}{key}{client} got {code}.")
    });
    is_trouble.then(|| {
        format!(
            "Requests fail at {}: {} in the last {}.{}",
            nodes.join(", "),
            counts.join(", "),
            duration(window),
            example.unwrap_or_default()
        )
    })
}

fn refused_clients(tables: &Tables) -> Vec<String> {
    let refused = tables.refused_clients.iter().map(|client| subject("client", &client.name));
    refused.map(|subject| format!("{subject} has sent requests that were refused for lack of memory.")).collect()
}

/// A cache evicts all the time, which is a trouble only if that has cost it half of its hits.
fn evictions(reports: &Reports<'_>) -> Option<String> {
    let evicted: f64 = reports.iter().map(|(_, report)| report.figures.evictions_per_second).sum();
    let mut rates =
        reports.iter().filter_map(|(_, report)| report.best_hit_percent.zip(hit_percent([&report.figures])));
    let (best, now) =
        rates.find(|&(best, now)| evicted > 0.0 && now < best / 2.0 && best - now >= LOST_HIT_PERCENT_MIN)?;
    Some(format!("Hits have fallen from {best:.0}% to {now:.0}% while {} keys a second are evicted.", number(evicted)))
}

fn refused_connections(node: &str, &Report { refused_connections, window_usec, .. }: &Report) -> Option<String> {
    (refused_connections > 0).then(|| {
        format!(
            "{node} refuses connections: {refused_connections} in the last {}. Check maxclients, TLS and the protected mode.",
            duration(window_usec)
        )
    })
}

fn paused(node: &str, report: &Report) -> Option<String> {
    match report.since_pause_usec? {
        0 => Some(format!("The clients of {node} are paused. CLIENT UNPAUSE ends that.")),
        since => has_waits_of_pause(report)
            .then(|| format!("The clients of {node} were paused until {} ago.", duration(since))),
    }
}

/// The waits for a pause count when it has ended, so it explains the figures of one more window.
fn has_waits_of_pause(Report { since_pause_usec, window_usec, phases, .. }: &Report) -> bool {
    since_pause_usec.is_some_and(|since| (1..=*window_usec).contains(&since))
        && phases.get(Phase::Throttle) >= THROTTLED_MEAN_MIN
}

fn slow_disk(node: &str, Report { figures, delays, .. }: &Report) -> Option<String> {
    if delays.is_disk_unwell {
        return Some(format!("The disk of {node} has failed or is far behind. INFO persistence has the reason."));
    }
    (figures.disk_delay_usec >= delays.limit_usec.max(DELAY_FACTOR * delays.processor_usec))
        .then(|| format!("The disk of {node} is slow: replies wait {} for it.", duration(figures.disk_delay_usec)))
}

fn slow_processor(node: &str, Report { delays, .. }: &Report) -> Option<String> {
    // If all nodes are late, none is slow beside the others.
    let limit =
        if delays.has_slow_processor { delays.limit_usec / 2 } else { delays.limit_usec.max(PROCESSOR_DELAY_MIN) };
    (delays.processor_usec >= limit).then(|| {
        format!("{node} gets too little processor time: its tasks run {} late.", duration(delays.processor_usec))
    })
}

fn slow_links(reports: &Reports<'_>) -> Vec<String> {
    let unexplained = |from: &Report, (to, peer): (&str, &Report)| {
        let own_delay = from.delays.processor_usec.max(peer.delays.processor_usec).max(peer.figures.disk_delay_usec);
        let limit = from.delays.limit_usec.max(DELAY_FACTOR * own_delay);
        from.delays.round_trips_usec.get(to).copied().filter(|&round_trip| round_trip >= limit)
    };
    let mut texts = Vec::new();
    for (position, &one) in reports.iter().enumerate() {
        for &other in &reports[position + 1..] {
            if let Some(round_trip) = unexplained(one.1, other).max(unexplained(other.1, one)) {
                let (one, other, time) = (one.0, other.0, duration(round_trip));
                texts.push(format!("The link between {one} and {other} is slow: a round trip takes {time}."));
            }
        }
    }
    // A link that loses packets still has some quick round trips.
    if texts.is_empty() {
        let slow = reports.iter().filter(|(_, report)| report.delays.has_slow_links);
        texts.extend(slow.map(|(node, _)| format!("The links of {node} are often slow.")));
    }
    texts
}

fn slow_scripts(tables: &Tables) -> Vec<String> {
    let slow = tables.slow_scripts.iter().filter(|script| script.longest_usec >= SCRIPT_TIME_MIN);
    slow.map(|script| {
        let (subject, time) = (subject("script", &script.name), duration(script.longest_usec));
        format!("{subject} is slow: it has run for {time} at {}. Updates of its keys wait for it.", script.node)
    })
    .collect()
}

/// Each node counts by itself, since rows whose names are hidden cannot be added up.
fn contended_keys(reports: &Reports<'_>) -> Vec<String> {
    let rows = reports.iter().flat_map(|(_, report)| &report.tables.contended_keys);
    let mut found: Vec<_> = rows.filter_map(|row| Some((row, contended_key(row)?))).collect();
    keep_largest_of_each(&mut found, |(row, _)| row.weight(), |one, other| one.0.name == other.0.name);
    found.into_iter().map(|(_, text)| text).collect()
}

fn contended_key(&Contention { ref name, waits, waited_usec, conflicts }: &Contention) -> Option<String> {
    let (subject, mean) = (subject("key", name), waited_usec.checked_div(waits).unwrap_or(0));
    if waited_usec >= WAITED_MIN && mean >= MEAN_WAIT_MIN {
        return Some(format!("{subject} is contended: its requests have waited {} on average.", duration(mean)));
    }
    (conflicts >= CONFLICTS_MIN)
        .then(|| format!("{subject} is contended: {conflicts} attempts have lost to other requests."))
}

fn slow_readers(tables: &Tables) -> Vec<String> {
    let mut texts = Vec::new();
    for client in &tables.largest_clients {
        let trouble = match client {
            _ if client.unread_usec >= UNREAD_TIME_MIN => "does not read",
            _ if client.is_subscriber && client.unread_bytes >= UNREAD_BYTES_MIN => "reads too slowly",
            _ => continue,
        };
        let subject = subject(if client.is_subscriber { "subscriber" } else { "client" }, &client.name);
        texts.push(format!("{subject} {trouble}: {} wait for it at {}.", bytes(client.unread_bytes), client.node));
    }
    let closed = tables.closed_clients.iter().map(|client| subject("client", &client.name));
    texts.extend(closed.map(|subject| format!("{subject} was closed, because its buffers had reached their limit.")));
    texts
}

fn overload(node: &str, report @ Report { figures, phases, .. }: &Report) -> Option<String> {
    let (rate, mean) = (number(figures.commands_per_second), duration(figures.mean_usec));
    (figures.mean_usec >= THROTTLED_MEAN_MIN
        && phases.get(Phase::Throttle) >= phases.total() / 2
        && !has_waits_of_pause(report))
    .then(|| format!("{node} is overloaded: it serves {rate} commands a second, which wait {mean} on average."))
}

fn slow_request(Report { tables, slowest_in_window, .. }: &Report) -> Option<String> {
    let is_trouble = |request: &&Request| request.usec >= REQUEST_TIME_MIN;
    if let Some(Request { command, usec, node, .. }) = tables.running_requests.iter().find(is_trouble) {
        return Some(format!("{command} has been running for {} at {node}.", duration(*usec)));
    }
    let request @ Request { usec, node, .. } = slowest_in_window.as_ref().filter(is_trouble)?;
    Some(format!("{} took {} at {node}: {}.", request.title(), duration(*usec), request.phases_text()))
}
