//! Combines the nodes' views into a state for each node and a verdict on the cluster.
//!
//! * A node has the state that most replying nodes report of it, itself included. If they are divided, its own report
//!   decides, and without one the worse state.
//! * A key is available if one of the replying nodes reaches enough replicas of it that count. This is computed slot by
//!   slot on the ring.
//! * A node that replies, but reaches too few others, is `noquorum`: it refuses its own clients, whatever others do.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::node_report::{Backups, NodeReport, NodeState, sanitize};
use super::order::natural_key;
use super::ring::{Ring, count_slots, ring};
use super::{Survey, warnings};
use crate::ring::SLOT_COUNT;
use crate::util::sort;

/// What is said of a node whose writes must not be merged with those of the cluster.
pub const SEPARATE: &str = "has taken writes as a cluster of its own and is kept out (stop its clients, save those \
                                   writes with `ringkv backup` if they are needed, and start it with an empty directory)";

/// What is wrong with a node that is refused for its release, and what to do.
pub const UNSUPPORTED_RELEASE: &str =
    "runs a release before 0.6.0 (upgrade all nodes to 0.6.0 first, and then to this release)";

/// The cluster at a glance.
#[derive(Clone, PartialEq, Debug)]
pub struct Assessment {
    /// The name of the cluster.
    pub cluster: String,
    /// N, W and R.
    pub quorum: (u16, u16, u16),
    /// One row for each known node, in natural order of their ids.
    pub rows: Vec<Row>,
    /// The state of scheduled backups at the node that knows the latest one; `None` if no node reports any.
    pub backups: Option<Backups>,
    /// Problems that fail no request but should be fixed.
    pub warnings: Vec<String>,
    /// The overall health, with its reason.
    pub verdict: Verdict,
}

/// One node.
#[derive(Clone, PartialEq, Debug)]
pub struct Row {
    /// Its name in the cluster.
    pub id: String,
    /// Its `host:port` as other nodes know it, or else the one at which it was queried.
    pub address: String,
    /// Its zone on the ring, if any node reports one.
    pub zone: Option<String>,
    /// Its health, combined from the views of all nodes that answered.
    pub state: NodeState,
    /// Whether it is down only until it has loaded its directory.
    pub is_loading: bool,
    /// Why it did not answer, if it did not.
    pub error: Option<String>,
    /// The number of live keys in its store; `None` if it did not report that.
    pub keys_held: Option<u64>,
    /// The number of slots of which it is a replica, if known.
    pub slots_owned: Option<u16>,
    /// How far it has caught up after its start, or has copied its next slots for a change.
    pub sync_percent: Option<u8>,
    /// How far its clock is ahead of the others': the median of their measurements.
    pub clock_offset_ms: Option<i64>,
    /// Hints that all other nodes together keep for it, and their bytes.
    pub hints: Option<(u64, u64)>,
    /// The longest time since it last agreed with one of the other nodes.
    pub lag_ms: Option<u64>,
}

impl Row {
    /// The state to display, which is `loading` while the node loads its directory.
    #[must_use]
    pub fn state_word(&self) -> &'static str {
        if self.is_loading { "loading" } else { self.state.word() }
    }
}

/// The overall health of a cluster. Each variant holds the reason to display.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// All nodes are alive, and nothing is known to differ.
    Converged(String),
    /// All nodes are alive, and what differs is being made equal.
    Repairing(String),
    /// All nodes are alive, and members or settings are being changed.
    Changing(String),
    /// Something is wrong, but every key has its quorums.
    Degraded(String),
    /// Some keys have no quorum.
    Unavailable(String),
}

impl Verdict {
    /// The verdict as one word.
    #[must_use]
    pub fn word(&self) -> &'static str {
        match self {
            Self::Converged(_) => "converged",
            Self::Repairing(_) => "repairing",
            Self::Changing(_) => "changing",
            Self::Degraded(_) => "degraded",
            Self::Unavailable(_) => "UNAVAILABLE",
        }
    }

    /// The reason for it.
    #[must_use]
    pub fn reason(&self) -> &str {
        match self {
            Self::Converged(reason)
            | Self::Repairing(reason)
            | Self::Changing(reason)
            | Self::Degraded(reason)
            | Self::Unavailable(reason) => reason,
        }
    }

    /// The exit code of `ringkv status`: 0 if converged, 2 if unavailable, otherwise 1.
    #[must_use]
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Converged(_) => 0,
            Self::Repairing(_) | Self::Changing(_) | Self::Degraded(_) => 1,
            Self::Unavailable(_) => super::UNAVAILABLE,
        }
    }
}

/// Assesses the nodes' reports; `None` if there are none.
#[must_use]
pub fn assess(survey: &Survey) -> Option<Assessment> {
    let reports: Vec<&NodeReport> = survey.reports.values().collect();
    // The quorums and the ring are those of the latest epoch.
    let first = *reports.iter().min_by_key(|report| Reverse(report.epoch))?;
    let ids: BTreeSet<&str> = reports.iter().flat_map(|report| report.names()).collect();
    let ring = ring(first, &ids);
    let mut rows: Vec<Row> =
        ids.iter().enumerate().map(|(index, id)| row(survey, &reports, ring.as_ref(), index, id)).collect();
    let availability = Availability::of(&reports, &rows, ring.as_ref());
    for row in rows.iter_mut().filter(|row| row.state != NodeState::Syncing && availability.lacks_quorum(&row.id)) {
        row.state = NodeState::NoQuorum;
    }
    // Up to here the ring refers to the rows by their places.
    sort::by(&mut rows, |a, b| natural_key(&a.id).cmp(&natural_key(&b.id)));
    let verdict = verdict(first, &reports, &rows, &availability);
    let quorum = (first.replication_factor, first.write_quorum, first.read_quorum);
    // A node that was cut off may have missed the last report.
    let backups = reports
        .iter()
        .filter_map(|report| report.backups)
        .min_by_key(|backups| backups.age_seconds.unwrap_or(u64::MAX));
    let warnings = warnings::of(&reports, &rows, backups, &verdict);
    Some(Assessment { cluster: first.cluster.clone(), quorum, rows, backups, warnings, verdict })
}

/// How many slots have too few replicas for writes and for reads.
type UnavailableSlots = [u16; 2];

/// Slots that clients cannot write or read.
struct Availability<'a> {
    /// At each node that replies.
    by_node: Vec<(&'a str, UnavailableSlots)>,
    /// At the best node: clients of a node that is cut off may turn to another one.
    best: UnavailableSlots,
    /// As `best`, if the nodes that did not reply here hang, which the others may not have noticed yet.
    worst_case: UnavailableSlots,
}

impl<'a> Availability<'a> {
    fn of(reports: &[&'a NodeReport], rows: &[Row], ring: Option<&Ring>) -> Self {
        let best = |at: &[(&str, UnavailableSlots)]| {
            [0, 1].map(|kind| at.iter().map(|(_, lacking)| lacking[kind]).min().unwrap_or(SLOT_COUNT))
        };
        let without_disk: BTreeSet<&String> =
            reports.iter().filter(|report| report.disk_trouble.is_some()).map(|report| &report.id).collect();
        let lacking = |may_count: &dyn Fn(&Row) -> bool| -> Vec<(&'a str, UnavailableSlots)> {
            let of = |report: &NodeReport| {
                let is_up = |id: &str| matches!(report.view_of(id), Some(NodeState::Alive | NodeState::Suspect));
                let counts: Vec<bool> = rows.iter().map(|row| is_up(&row.id) && may_count(row)).collect();
                let counts_for_writes: Vec<bool> =
                    rows.iter().zip(&counts).map(|(row, &counts)| counts && !without_disk.contains(&row.id)).collect();
                [(counts_for_writes, report.write_quorum), (counts, report.read_quorum)]
                    .map(|(counts, needed)| unavailable_slots(report, &counts, ring, needed))
            };
            reports.iter().map(|report| (report.id.as_str(), of(report))).collect()
        };
        // A node that is down does not count, even for a node that has not noticed yet.
        let at = lacking(&|row| row.error.is_none() || row.state != NodeState::Down);
        let without_silent = lacking(&|row| row.error.is_none());
        Self { best: best(&at), worst_case: best(&without_silent), by_node: at }
    }

    /// Whether `id` has no quorum for half of the slots or more, which is also the rule of READY.
    fn lacks_quorum(&self, id: &str) -> bool {
        self.by_node.iter().any(|(node, lacking)| *node == id && lacking.iter().any(|&slots| slots >= SLOT_COUNT / 2))
    }

    /// The nodes that refuse requests which other nodes would serve.
    fn impaired_nodes(&self) -> Vec<&'a str> {
        let is_worse =
            |lacking: &UnavailableSlots| lacking.iter().zip(self.best).any(|(&here, anywhere)| here > anywhere);
        self.by_node.iter().filter(|(_, lacking)| is_worse(lacking)).map(|(id, _)| *id).collect()
    }
}

fn row(survey: &Survey, reports: &[&NodeReport], ring: Option<&Ring>, index: usize, id: &str) -> Row {
    let own = reports.iter().find(|report| report.id == id);
    let views = || reports.iter().filter_map(|report| report.peers.get(id));
    let queried_address = survey.reports.iter().find(|(_, report)| report.id == id).map(|(address, _)| address.clone());
    let address = views().map(|view| view.address.clone()).next().or(queried_address).unwrap_or_default();
    let hints: Vec<(u64, u64)> = views().filter_map(|view| view.hints).collect();
    let sum = |hints: Vec<(u64, u64)>| {
        hints.iter().fold((0_u64, 0_u64), |sum, hint| (sum.0.saturating_add(hint.0), sum.1.saturating_add(hint.1)))
    };
    let share = ring.map(|ring| count_slots(ring, |rows| rows.contains(&index)));
    let zone = reports.iter().find_map(|report| report.zone_of(id));
    Row {
        id: id.to_owned(),
        zone: zone.map(sanitize),
        state: majority(reports, id),
        is_loading: survey.loading.contains(&address),
        error: own.is_none().then(|| survey.errors.get(&address).cloned().unwrap_or_default()),
        address,
        keys_held: own.and_then(|report| report.keys_held),
        slots_owned: share.or(own.and_then(|report| report.slots_owned)),
        sync_percent: own.and_then(|report| report.caught_up_percent()),
        clock_offset_ms: median(views().filter_map(|view| view.clock_offset_ms).collect()),
        hints: (!hints.is_empty()).then(|| sum(hints)),
        lag_ms: lag_ms(reports, id),
    }
}

/// The state of `id` by majority.
fn majority(reports: &[&NodeReport], id: &str) -> NodeState {
    let mut votes: Vec<NodeState> = reports.iter().filter_map(|report| report.view_of(id)).collect();
    sort::ascending(&mut votes);
    let own = reports.iter().find(|report| report.id == id).map(|report| report.own_state());
    let (lower, upper) = (votes[(votes.len() - 1) / 2], votes[votes.len() / 2]);
    match (if lower == upper { upper } else { own.unwrap_or(upper) }, own) {
        // The others may not know yet that it has restarted.
        (NodeState::Alive | NodeState::Suspect, Some(NodeState::Syncing)) => NodeState::Syncing,
        (state, _) => state,
    }
}

fn median(mut values: Vec<i64>) -> Option<i64> {
    sort::ascending(&mut values);
    values.get(values.len() / 2).copied()
}

/// The longest time since `id` agreed with one of the nodes that it can reach, as either of the two reports it.
fn lag_ms(reports: &[&NodeReport], id: &str) -> Option<u64> {
    let seen_from_it = reports.iter().filter(|report| report.id == id).flat_map(|report| report.peers.values());
    let seen_by_others = reports.iter().filter_map(|report| report.peers.get(id));
    let living = seen_from_it.filter(|view| view.state != NodeState::Down);
    living.chain(seen_by_others).filter_map(|view| view.convergence.agreed_age_ms).max()
}

/// Slots with fewer than `needed` replicas that count for the node of `report`; `counts` has a flag for each node.
fn unavailable_slots(report: &NodeReport, counts: &[bool], ring: Option<&Ring>, needed: u16) -> u16 {
    let Some(ring) = ring else {
        // Without the ring any N of the nodes may be the replicas of some key.
        let missing = counts.iter().filter(|&&counts| !counts).count();
        return if missing + usize::from(needed) > usize::from(report.replication_factor) { SLOT_COUNT } else { 0 };
    };
    count_slots(ring, |rows| rows.iter().filter(|&&row| counts[row]).count() < needed.into())
}

fn verdict(first: &NodeReport, reports: &[&NodeReport], rows: &[Row], availability: &Availability<'_>) -> Verdict {
    let [lacking_writes, lacking_reads] = availability.best;
    let worse = availability.impaired_nodes();
    let mut troubles = troubles(reports, rows);
    troubles.extend(refusal(&worse));
    troubles.extend(unfinished_restore(reports));
    let repairs = repairs(reports, rows);
    let (write_quorum, read_quorum) = (first.write_quorum, first.read_quorum);
    if lacking_writes > 0 || lacking_reads > 0 {
        troubles.extend(repairs);
        let what = match (lacking_writes, lacking_reads) {
            (writes, 0) => format!("{} of the keys cannot be written (W={write_quorum}), reads go on", share(writes)),
            (0, reads) => format!("{} of the keys cannot be read (R={read_quorum}), writes go on", share(reads)),
            (writes, reads) if writes == reads => {
                format!("{} of the keys have no quorum (W={write_quorum}, R={read_quorum})", share(reads))
            }
            (writes, reads) => {
                format!(
                    "{} of the keys cannot be written (W={write_quorum}), {} not read (R={read_quorum})",
                    share(writes),
                    share(reads)
                )
            }
        };
        return Verdict::Unavailable(format!("{what}: {}", troubles.join("; ")));
    }
    if !troubles.is_empty() {
        troubles.extend(repairs);
        let counting = rows.iter().filter(|row| matches!(row.state, NodeState::Alive | NodeState::Suspect)).count();
        let nodes = rows.len();
        let is_refused = reports.iter().any(|report| report.is_full);
        let what = if is_refused { "reads" } else { "writes and reads" };
        let silent = rows.iter().filter(|row| row.error.is_some() && row.state != NodeState::Down);
        let silent: Vec<&str> = silent.map(|row| row.id.as_str()).collect();
        let limits = match worse.as_slice() {
            _ if availability.worst_case != [0, 0] => format!(" only if the others still reach {}", silent.join(", ")),
            [] => String::new(),
            worse => format!(" elsewhere than at {}", worse.join(", ")),
        };
        return Verdict::Degraded(format!(
            "{}, {what} go on{limits} ({counting} of {nodes} nodes, W={write_quorum})",
            troubles.join("; ")
        ));
    }
    if reports.iter().any(|report| report.is_changing) {
        return Verdict::Changing([copies(reports), repairs].concat().join("; "));
    }
    match repairs.is_empty() {
        true => Verdict::Converged(match rows.len() {
            1 => "1 node alive".to_owned(),
            nodes => format!("{nodes} nodes alive, nothing known to differ"),
        }),
        false => Verdict::Repairing(repairs.join("; ")),
    }
}

/// What is wrong with nodes and their links.
fn troubles(reports: &[&NodeReport], rows: &[Row]) -> Vec<String> {
    let named = |is_so: &dyn Fn(&Row) -> bool| -> Vec<&str> {
        rows.iter().filter(|row| is_so(row)).map(|row| row.id.as_str()).collect()
    };
    let down = named(&|row| row.state == NodeState::Down && !row.is_loading);
    let loading = named(&|row| row.is_loading);
    let slow = named(&|row| row.state == NodeState::Suspect && row.error.is_none());
    let mut troubles = Vec::new();
    for (ids, one, many) in [
        (down, "is down", "are down"),
        (loading, "is loading its data", "are loading their data"),
        (slow, "is slow to answer", "are slow to answer"),
    ] {
        match ids.as_slice() {
            [] => {}
            [id] => troubles.push(format!("{id} {one}")),
            ids => troubles.push(format!("{} {many}", ids.join(", "))),
        }
    }
    for row in rows.iter().filter(|row| row.state != NodeState::Down) {
        troubles.extend(no_reply_reason(row));
        let cut_off = reports.iter().filter(|report| report.view_of(&row.id) == Some(NodeState::Down));
        let cut_off: Vec<&str> = cut_off.map(|report| report.id.as_str()).collect();
        if !cut_off.is_empty() {
            let verb = if cut_off.len() == 1 { "does" } else { "do" };
            troubles.push(format!("{} {verb} not reach {}", cut_off.join(", "), row.id));
        }
    }
    let separate: BTreeSet<&String> = reports.iter().flat_map(|report| &report.separate_nodes).collect();
    troubles.extend(separate.into_iter().map(|id| format!("{id} {SEPARATE}")));
    let unsupported: BTreeSet<&String> = reports.iter().flat_map(|report| &report.unsupported_nodes).collect();
    troubles.extend(unsupported.into_iter().map(|id| format!("{id} {UNSUPPORTED_RELEASE}")));
    for NodeReport { id, disk_trouble, is_full, is_near_system_limit, cannot_cool, dropped_indexes, .. } in reports {
        troubles.extend(
            cannot_cool.then(|| format!("{id} cannot move values to its disk, which is nearly full or has failed")),
        );
        troubles
            .extend(is_near_system_limit.then(|| format!("{id} is near the memory limit of its container or machine")));
        troubles.extend(
            (*dropped_indexes > 0)
                .then(|| format!("{id} has no memory for {dropped_indexes} of its search indexes; see FT.INFO")),
        );
        troubles.extend(is_full.then(|| format!("{id} is at its maxmemory, so nothing can be added to its keys")));
        troubles.extend(
            disk_trouble
                .as_ref()
                .map(|why| format!("{id} does not count toward write quorums because of its disk ({why})")),
        );
    }
    troubles
}

/// The replicas may well agree while the cluster has only a part of its keys.
fn unfinished_restore(reports: &[&NodeReport]) -> Option<String> {
    let name = reports.iter().find_map(|report| report.unfinished_restore.as_ref())?;
    if name == "import" {
        return Some(
            "an import is unfinished, so keys are missing (if `ringkv import` has stopped, repeat it)".to_owned(),
        );
    }
    Some(format!(
        "the restore of {name} is unfinished, so keys are missing (if `ringkv restore` has stopped, repeat it)"
    ))
}

/// What to report of the nodes that reach too few others, if there are any.
fn refusal(worse: &[&str]) -> Option<String> {
    let [reach, answer] = if worse.len() == 1 { ["reaches", "answers"] } else { ["reach", "answer"] };
    (!worse.is_empty()).then(|| format!("{} {reach} too few others and {answer} NOQUORUM", worse.join(", ")))
}

/// What to report of a node that did not reply here, although others may reach it.
fn no_reply_reason(row: &Row) -> Option<String> {
    let (id, reason) = (&row.id, row.error.as_ref()?);
    Some(match row.state {
        NodeState::Suspect => format!("{id} does not answer ({reason})"),
        NodeState::Alive | NodeState::Syncing | NodeState::NoQuorum | NodeState::Down => {
            format!("{id} does not answer here ({reason}), though other nodes reach it")
        }
    })
}

/// How far the nodes have copied their slots for a change, in the words of CLUSTER PROGRESS.
fn copies(reports: &[&NodeReport]) -> Vec<String> {
    let copying = reports.iter().filter_map(|report| {
        let percent = report.copied_percent.filter(|&percent| percent < 100)?;
        Some(format!("{} has copied {percent} %", report.id))
    });
    std::iter::once("members or settings are being changed".to_owned()).chain(copying).collect()
}

/// What is known to differ.
fn repairs(reports: &[&NodeReport], rows: &[Row]) -> Vec<String> {
    let mut repairs = Vec::new();
    for row in rows.iter().filter(|row| row.state == NodeState::Syncing) {
        let percent = row.sync_percent.map(|percent| format!(" ({percent} %)")).unwrap_or_default();
        repairs.push(format!("{} is catching up{percent}", row.id));
    }
    let views = || reports.iter().flat_map(|report| report.peers.values());
    // Both nodes of a pair may report the same slot.
    let differing = views().filter_map(|view| view.convergence.slots_differing).max().unwrap_or(0);
    if differing > 0 {
        repairs.push(format!("{differing} slots differ between replicas"));
    }
    let hints = views().filter_map(|view| view.hints).fold(0_u64, |sum, (hints, _)| sum.saturating_add(hints));
    if hints > 0 {
        repairs.push(format!("{hints} missed writes wait for delivery"));
    }
    repairs
}

/// A number of slots as a share of the keys.
fn share(slots: u16) -> String {
    match slots {
        SLOT_COUNT => "all".to_owned(),
        slots => format!("{:.1} %", 100.0 * f64::from(slots) / f64::from(SLOT_COUNT)),
    }
}

#[cfg(test)]
#[path = "verdict_tests.rs"]
mod tests;
