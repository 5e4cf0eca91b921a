//! The reports of all nodes as one. This is the output of `ringkv top --json`.

use serde::Serialize;

use super::findings::{self, Finding};
use super::report::{Contention, Failed, Figures, Name, Phases, Rate, Report, Request, Tables};
use super::{keep_largest, keep_largest_of_each};
use crate::hash_tags::Library;

/// The recent activity of the whole cluster.
#[derive(Debug, Serialize)]
pub struct View {
    /// The problems found in the reports, followed by one for each missing report.
    pub findings: Vec<Finding>,
    /// The command that would spare job queues their distributed transactions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advice: Option<String>,
    /// The load of each node, or the reason why it is unknown.
    pub nodes: Vec<Node>,
    /// The time of all recent commands.
    pub phases_usec: Phases,
    /// `None` for a user who may not see names.
    pub tables: Option<Tables>,
}

#[derive(Debug, Serialize)]
pub struct Node {
    pub id: String,
    pub figures: Option<Figures>,
    /// Why it has no figures.
    pub(crate) error: Option<String>,
}

impl View {
    /// `nodes` has the id of each node with its report, or the reason why it has none.
    #[must_use]
    pub fn of(nodes: &[(String, Result<Report, String>)]) -> Self {
        let reports: Vec<(&str, &Report)> =
            nodes.iter().filter_map(|(id, report)| Some((id.as_str(), report.as_ref().ok()?))).collect();
        let tables = merge(&reports.iter().map(|(_, report)| &report.tables).collect::<Vec<_>>());
        let missing = nodes.iter().filter_map(|(id, report)| Some(Finding::no_report(id, report.as_ref().err()?)));
        let node = |(id, report): &(String, Result<Report, String>)| Node {
            id: id.clone(),
            figures: report.as_ref().ok().map(|report| report.figures),
            error: report.as_ref().err().cloned(),
        };
        let prefixes =
            tables.distributed_prefixes.iter().filter_map(|row| row.name.as_ref()).filter(|name| !name.contains('{'));
        Self {
            advice: Library::advice(&prefixes.filter_map(|prefix| Library::of(prefix.as_bytes())).collect()),
            findings: findings::of(&reports, &tables).into_iter().chain(missing).collect(),
            nodes: nodes.iter().map(node).collect(),
            phases_usec: Phases::of(|phase| reports.iter().map(|(_, report)| report.phases.get(phase)).sum()),
            tables: (!reports.iter().any(|(_, report)| report.hides_names)).then_some(tables),
        }
    }
}

fn merge(all: &[&Tables]) -> Tables {
    let rates = |table| {
        let rows = by_name(rows_of(all, table), |row: &Rate| &row.name, |sum, row| sum.per_second += row.per_second);
        // Floats without a sign are in the order of their bits.
        largest(rows, |row| row.per_second.to_bits())
    };
    let requests = |table| {
        let mut rows = rows_of(all, table);
        keep_largest_of_each(&mut rows, |row: &Request| row.usec, Request::is_like);
        rows
    };
    let add = |sum: &mut Contention, row: Contention| {
        sum.waits += row.waits;
        sum.waited_usec += row.waited_usec;
        sum.conflicts += row.conflicts;
    };
    let contended = by_name(rows_of(all, |tables| &tables.contended_keys), |row| &row.name, add);
    Tables {
        running_requests: requests(|tables| &tables.running_requests),
        slowest_requests: requests(|tables| &tables.slowest_requests),
        slow_scripts: largest(rows_of(all, |tables| &tables.slow_scripts), |row| row.longest_usec),
        busiest_keys: rates(|tables| &tables.busiest_keys),
        contended_keys: largest(contended, Contention::weight),
        distributed_prefixes: rates(|tables| &tables.distributed_prefixes),
        busiest_clients: rates(|tables| &tables.busiest_clients),
        largest_clients: largest(rows_of(all, |tables| &tables.largest_clients), |row| row.memory_bytes),
        closed_clients: rates(|tables| &tables.closed_clients),
        refused_clients: rates(|tables| &tables.refused_clients),
        failed_requests: Failed::most_frequent(rows_of(all, |tables| &tables.failed_requests).into_iter()),
    }
}

fn rows_of<T: Clone>(all: &[&Tables], table: fn(&Tables) -> &Vec<T>) -> Vec<T> {
    all.iter().flat_map(|tables| table(tables)).cloned().collect()
}

fn largest<T>(mut rows: Vec<T>, weight: fn(&T) -> u64) -> Vec<T> {
    keep_largest(&mut rows, weight);
    rows
}

/// Adds up the rows that have the same name.
fn by_name<T>(rows: Vec<T>, name: fn(&T) -> &Name, add: fn(&mut T, T)) -> Vec<T> {
    let mut sums = Vec::new();
    for row in rows {
        match sums.iter_mut().find(|sum| name(sum).is_some() && name(sum) == name(&row)) {
            Some(sum) => add(sum, row),
            None => sums.push(row),
        }
    }
    sums
}
