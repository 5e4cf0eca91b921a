//! `ringkv status --wait ready`: waits until another node may be restarted.
//!
//! For that, every node has to reply, to be in sync, to count for every other one, and to have no hints waiting for it:
//! a hinted write lacks one copy, and the hint is lost with the node that keeps it. Each node is asked itself, since
//! the others may not have noticed yet that it died. All this has to hold for a moment, with the same incarnations: a
//! node that was just told to stop may reply once more. Differing slots do not matter: under load some always differ
//! for a moment.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::ops::RangeInclusive;
use std::time::Duration;

use ringkv_base::health::Survey;
use ringkv_base::health::node_report::{NodeReport, NodeState};
use ringkv_base::health::verdict::{SEPARATE, UNSUPPORTED_RELEASE};
use ringkv_base::util::vec_map::VecMap;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::client::survey;
use super::{Failure, show_once};
use crate::USAGE_ERROR;
use crate::connection::Access;

/// Default limit of the wait, in which some gigabytes can be copied.
const DEFAULT_SECONDS: u64 = 300;
/// The shortest and the longest limit: more than [`READY_DURATION`], and a day.
const SECONDS_RANGE: RangeInclusive<u64> = 2..=24 * 60 * 60;
/// Time between the starts of two surveys.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the cluster has to stay ready.
const READY_DURATION: Duration = Duration::from_secs(1);
/// How often mere progress is reported.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// The exit code when the time is up.
const NOT_READY: u8 = 1;

/// What `--wait` waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Goal {
    /// Another node may be restarted.
    Ready,
    /// No change is under way.
    Stable,
    /// The node of this machine may stop.
    Stoppable,
}

impl Goal {
    pub(super) fn parse(word: &str) -> Option<Self> {
        match word {
            "ready" => Some(Self::Ready),
            "stable" => Some(Self::Stable),
            "stoppable" => Some(Self::Stoppable),
            _ => None,
        }
    }
}

/// Parses the words after `--wait`.
pub(super) fn parse_limit(words: &[String]) -> Result<Duration, Failure> {
    let seconds = match words {
        [goal] if Goal::parse(goal).is_some() => Some(DEFAULT_SECONDS),
        [goal, seconds] if Goal::parse(goal).is_some() => {
            seconds.parse().ok().filter(|seconds| SECONDS_RANGE.contains(seconds))
        }
        _ => None,
    };
    seconds.map(Duration::from_secs).ok_or_else(|| {
        let (least, most) = SECONDS_RANGE.into_inner();
        let words = words.join(" ");
        Failure::usage_error(format!(
            "'--wait {words}' is not known; write --wait ready [SECONDS], from {least} to {most}, or `stable` or `stoppable` for `ready`"
        ))
    })
}

/// Waits until the cluster is ready or the time is up. Returns the exit code.
pub(super) async fn wait_ready(
    seeds: Vec<String>,
    access: &Access,
    timeout: Duration,
    limit: Duration,
) -> Result<u8, Failure> {
    let deadline = Instant::now() + limit;
    let mut reasons: NotReadyReasons =
        seeds.iter().map(|address| (address.clone(), NotReadyReason::new("does not answer", String::new()))).collect();
    let mut addresses: BTreeSet<String> = seeds.into_iter().collect();
    let mut ready_since: Option<ReadySince> = None;
    let mut reporter = ProgressReporter::default();
    loop {
        let began = Instant::now();
        let queried: Vec<String> = addresses.iter().cloned().collect();
        // A survey that is cut short would miss nodes.
        let Ok(found) = timeout_at(deadline, survey(&queried, access, timeout)).await else { break };
        if let Some(refusal) = found.first_refusal() {
            return Err(Failure { exit_code: USAGE_ERROR, message: refusal });
        }
        // The node that was named first may be the one that restarts.
        addresses.extend(found.reports.keys().chain(found.errors.keys()).cloned());
        reasons = reasons_in(&found);
        if reasons.is_empty() {
            let now = ReadySince { since: began, incarnations: incarnations(&found) };
            let before = ready_since.take().filter(|before| before.incarnations == now.incarnations).unwrap_or(now);
            if before.since + READY_DURATION <= began {
                return show_once((ready(before.incarnations.len()), 0));
            }
            ready_since = Some(before);
        } else {
            ready_since = None;
            reporter.report(&reasons, began);
        }
        if began + POLL_INTERVAL >= deadline {
            break;
        }
        sleep_until(began + POLL_INTERVAL).await;
    }
    Err(Failure { exit_code: NOT_READY, message: not_ready(limit, &reasons) })
}

fn ready(nodes: usize) -> String {
    let nodes = if nodes == 1 { "1 node answers".to_owned() } else { format!("{nodes} nodes answer") };
    format!("ready: {nodes}, caught up and owed nothing\n")
}

fn not_ready(limit: Duration, reasons: &NotReadyReasons) -> String {
    let left: Vec<String> = reasons.iter().map(|(node, reason)| format!("{node} {reason}")).collect();
    let left = if left.is_empty() { "it has been ready for less than a second".to_owned() } else { left.join("; ") };
    format!("not ready after {} s: {left}", limit.as_secs())
}

/// The time since which all nodes have been ready.
struct ReadySince {
    since: Instant,
    /// The incarnation of each node, which changes when the node restarts.
    incarnations: VecMap<String, Option<u64>>,
}

fn incarnations(survey: &Survey) -> VecMap<String, Option<u64>> {
    survey.reports.values().map(|report| (report.id.clone(), report.incarnation)).collect()
}

/// The reason why a node keeps the cluster from being ready.
#[derive(Clone, PartialEq, Eq, Debug)]
struct NotReadyReason {
    text: String,
    /// The part that changes all the time.
    progress: String,
}

impl std::fmt::Display for NotReadyReason {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}{}", self.text, self.progress)
    }
}

/// The reasons why the cluster is not ready, by node, or by address if no node replies.
type NotReadyReasons = VecMap<String, NotReadyReason>;

impl NotReadyReason {
    fn new(text: impl Into<String>, progress: String) -> Self {
        Self { text: text.into(), progress }
    }
}

/// What keeps the cluster from being ready; empty if it is.
fn reasons_in(survey: &Survey) -> NotReadyReasons {
    let reports: Vec<&NodeReport> = survey.reports.values().collect();
    if reports.is_empty() {
        return survey.errors.iter().map(|(address, reason)| (address.clone(), no_reply(Some(reason)))).collect();
    }
    let names = reports.iter().flat_map(|report| report.peers.keys().chain([&report.id]));
    let ids: BTreeSet<&String> = names.collect();
    ids.into_iter().filter_map(|id| Some((id.clone(), not_ready_reason(survey, &reports, id)?))).collect()
}

fn no_reply(reason: Option<&String>) -> NotReadyReason {
    NotReadyReason::new("does not answer", reason.map(|reason| format!(" ({reason})")).unwrap_or_default())
}

/// Why `id` keeps the cluster from being ready, if it does.
fn not_ready_reason(survey: &Survey, reports: &[&NodeReport], id: &str) -> Option<NotReadyReason> {
    let views = || reports.iter().filter_map(|report| report.peers.get(id));
    if reports.iter().flat_map(|report| &report.separate_nodes).any(|name| name == id) {
        return Some(NotReadyReason::new(SEPARATE, String::new()));
    }
    if reports.iter().flat_map(|report| &report.unsupported_nodes).any(|name| name == id) {
        return Some(NotReadyReason::new(UNSUPPORTED_RELEASE, String::new()));
    }
    let Some(own) = reports.iter().find(|report| report.id == id) else {
        return Some(no_reply(views().find_map(|view| survey.errors.get(&view.address))));
    };
    if let Some(why) = &own.disk_trouble {
        return Some(NotReadyReason::new("cannot write to its disk", format!(" ({why})")));
    }
    if own.slots_syncing > 0 {
        let progress = own.sync_percent.map(|percent| format!(", {percent} %")).unwrap_or_default();
        return Some(NotReadyReason::new("has not caught up", progress));
    }
    // A node that has just started does not know the others yet, and is not ready itself.
    for report in reports.iter().filter(|report| report.id != id && report.slots_syncing == 0) {
        let text = match report.view_of(id) {
            Some(NodeState::Alive) => continue,
            Some(NodeState::Suspect) => format!("is slow to answer {}", report.id),
            Some(NodeState::Syncing) => format!("does not count yet for {}", report.id),
            Some(NodeState::NoQuorum | NodeState::Down) => format!("cannot be reached by {}", report.id),
            None => format!("is not known to {}: their configurations differ", report.id),
        };
        return Some(NotReadyReason::new(text, String::new()));
    }
    let hints = views().filter_map(|view| view.hints).fold(0_u64, |sum, (count, _)| sum.saturating_add(count));
    (hints > 0).then(|| NotReadyReason::new("is still sent the writes that it missed", format!(", {hints} left")))
}

/// Reports on standard error what the wait is for: when that changes, and its progress from time to time.
#[derive(Default)]
struct ProgressReporter {
    reported: NotReadyReasons,
    reported_at: Option<Instant>,
}

impl ProgressReporter {
    fn report(&mut self, reasons: &NotReadyReasons, now: Instant) {
        let text = self.changes(reasons, now);
        // If standard error is closed, the exit code still tells.
        let _ = io::stderr().lock().write_all(text.as_bytes());
    }

    /// A line for each node whose reason is new or has progressed.
    fn changes(&mut self, reasons: &NotReadyReasons, now: Instant) -> String {
        let is_due = self.reported_at.is_none_or(|reported_at| reported_at + PROGRESS_INTERVAL <= now);
        let is_news = |node: &String, reason: &NotReadyReason| match self.reported.get(node) {
            Some(previous) => previous.text != reason.text || is_due && previous.progress != reason.progress,
            None => true,
        };
        let news: Vec<_> = reasons.iter().filter(|(node, reason)| is_news(node, reason)).collect();
        let lines: Vec<String> = news.iter().map(|(node, reason)| format!("waits for {node}: {reason}\n")).collect();
        if !news.is_empty() {
            self.reported_at = Some(now);
        }
        let reported = news.into_iter().map(|(node, reason)| (node.clone(), reason.clone())).collect::<Vec<_>>();
        self.reported.retain(|node, _| reasons.contains_key(node));
        self.reported.extend(reported);
        lines.concat()
    }
}

#[cfg(test)]
#[path = "wait_tests.rs"]
mod tests;
