//! What one node reports of its recent activity. Most of these types are also in the output of `ringkv top --json`.
//!
//! A report travels as one field of INFO, so a client and a peer get it in the same way.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{errors, text};
use crate::util::phases::Phase;
use crate::util::sort;

/// The section and the field of INFO that have a [`Report`].
pub const ACTIVITY: &str = "activity";
/// Those that have the [`Point`]s of the last hour.
pub const HISTORY: &str = "history";

/// The name of a key, a script or a client; `None` for a user who may not see it.
pub type Name = Option<String>;

/// The activity of one node in a recent window of time, normally the last 10 to 15 seconds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// How far back its rates and sums go.
    pub(crate) window_usec: u64,
    pub(crate) figures: Figures,
    /// The time of all commands.
    pub(crate) phases: Phases,
    /// How many error replies began with each word.
    pub errors: BTreeMap<String, u64>,
    pub(crate) refused_connections: u64,
    /// How long ago CLIENT PAUSE has ended; 0 while it lasts.
    pub since_pause_usec: Option<u64>,
    /// The end of its history.
    pub points: Vec<Point>,
    /// The highest share of hits in a window of its history.
    pub(crate) best_hit_percent: Option<f64>,
    /// The measurements that show whether its processor, links or disk are slow.
    pub delays: Delays,
    /// Without its names. In the table, slower ones from before the window may have taken its place.
    pub(crate) slowest_in_window: Option<Request>,
    /// The requests, scripts, keys and clients with the most load or delay.
    pub tables: Tables,
    /// Whether the names of keys, scripts and clients have been removed.
    pub hides_names: bool,
}

/// The load of one node.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Figures {
    /// The rate of commands from clients.
    pub commands_per_second: f64,
    /// The rate of error replies.
    pub errors_per_second: f64,
    /// The rate of lookups that found their key.
    pub hits_per_second: f64,
    /// The rate of lookups of missing keys.
    pub misses_per_second: f64,
    /// The rate at which keys are removed to free memory.
    pub evictions_per_second: f64,
    /// The rate at which cold values are read from the disk.
    pub cold_reads_per_second: f64,
    /// The mean latency of commands; 0 if there were none.
    pub mean_usec: u64,
    /// The 99th percentile of command latency, rounded up by at most an eighth.
    pub p99_usec: u64,
    /// Of one core.
    pub processor_percent: f64,
    /// The rate at which the process writes to disks.
    pub disk_bytes_per_second: u64,
    pub(crate) disk_delay_usec: u64,
    pub(crate) memory_bytes: u64,
    pub(crate) keys: u64,
    pub(crate) slots: u64,
    pub(crate) clients: u64,
}

/// The share of hits in these periods, if each has enough lookups to tell.
pub(super) fn hit_percent<'a>(periods: impl IntoIterator<Item = &'a Figures>) -> Option<f64> {
    const LOOKUPS_PER_SECOND_MIN: f64 = 10.0;
    let (hits, lookups) = periods.into_iter().try_fold((0.0, 0.0), |(hits, lookups), figures| {
        let own = figures.hits_per_second + figures.misses_per_second;
        (own >= LOOKUPS_PER_SECOND_MIN).then_some((hits + figures.hits_per_second, lookups + own))
    })?;
    Some(100.0 * hits / lookups)
}

/// The figures of one period, and the Unix time of its end in seconds.
pub type Point = (u64, Figures);

/// Microseconds by the word of each phase.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Phases(BTreeMap<String, u64>);

/// What a node measures of its machine and its links.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Delays {
    /// No shorter delay is a trouble.
    pub limit_usec: u64,
    /// The delay that the node often has for lack of processor time.
    pub processor_usec: u64,
    /// The shortest recent round trip to each peer.
    pub round_trips_usec: BTreeMap<String, u64>,
    /// Whether it counts as a slow node for one of these causes.
    pub has_slow_processor: bool,
    /// Whether it counts as a slow node because of network delays.
    pub has_slow_links: bool,
    /// Whether its log has failed, or lags so far that the node counts for no write.
    pub is_disk_unwell: bool,
}

/// The tables of a node, or of the whole cluster. Each has its largest row first.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Tables {
    /// The requests that have run for 100 ms or more and have not ended.
    pub running_requests: Vec<Request>,
    /// The slowest requests of the last minute, one for each command and key.
    pub slowest_requests: Vec<Request>,
    /// The slow scripts, ordered by their longest run.
    pub slow_scripts: Vec<Script>,
    /// The keys with the most commands, estimated from samples.
    pub busiest_keys: Vec<Rate>,
    /// The keys whose requests delay each other most.
    pub contended_keys: Vec<Contention>,
    /// The key prefixes with the most updates in distributed transactions.
    pub distributed_prefixes: Vec<Rate>,
    /// The clients with the most commands, estimated from samples.
    pub busiest_clients: Vec<Rate>,
    /// The connections whose buffers take the most memory.
    pub largest_clients: Vec<Connection>,
    /// Those that were closed for a limit of memory.
    pub(crate) closed_clients: Vec<Rate>,
    /// The clients whose requests were refused for lack of memory.
    pub(crate) refused_clients: Vec<Rate>,
    /// The most frequent errors, by code and command.
    pub failed_requests: Vec<Failed>,
}

/// The requests of one command that have got one kind of error, with the key and the client of one of them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Failed {
    /// The first word of the error reply.
    pub code: String,
    /// The name of the command that failed.
    pub command: String,
    /// The key of one of the requests; `None` if it has none or names are hidden.
    pub key: Name,
    /// The sender of one of the requests.
    pub client: Name,
    /// Of a pipeline, only the first error counts.
    pub count: u64,
}

impl Failed {
    /// Adds it to the row that is like it, or as a new one.
    pub(super) fn add_to(self, rows: &mut Vec<Self>) {
        match rows.iter_mut().find(|row| row.code == self.code && row.command == self.command) {
            Some(row) => row.count += self.count,
            None => rows.push(self),
        }
    }

    pub(super) fn most_frequent(all: impl Iterator<Item = Self>) -> Vec<Self> {
        let mut rows = Vec::new();
        all.for_each(|row| row.add_to(&mut rows));
        super::keep_largest(&mut rows, |row| row.count);
        rows
    }
}

/// A slow request, either running or ended.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Request {
    /// The id of the node that received it.
    pub node: String,
    /// The name of its command, without arguments.
    pub command: String,
    /// The number of other commands in its pipeline, once it has ended.
    pub others: u64,
    /// One of its keys; `None` if none is known or names are hidden.
    pub key: Name,
    /// The connection that sent it.
    pub client: Name,
    /// How long it took, or has taken so far.
    pub usec: u64,
    /// How long ago it has ended.
    pub age_usec: u64,
    /// Empty while it runs.
    pub phases_usec: Phases,
    /// The node for which it has waited longest.
    pub peer: Option<String>,
}

/// The runs of a script that were too long for a thread that serves clients, also those that have not ended.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Script {
    /// The id of the node that ran it.
    pub node: String,
    /// The digest of the script, or the name of the function.
    pub name: Name,
    /// The number of slow runs in the report's window.
    pub runs: u64,
    /// The duration of the longest run.
    pub longest_usec: u64,
}

/// A table row that says how often something happens to a key, a prefix or a client.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Rate {
    /// The key, prefix or client.
    pub name: Name,
    /// The mean rate over the report's window.
    pub per_second: f64,
}

/// How much the requests for one key have delayed each other.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Contention {
    /// The key that the requests compete for.
    pub name: Name,
    /// How many requests have waited for others of this key, and how long in all.
    pub waits: u64,
    /// The total time that requests have waited for the key.
    pub waited_usec: u64,
    /// How many attempts have lost to another request.
    pub conflicts: u64,
}

/// The memory use of one client connection.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Connection {
    /// The id of the node that it is connected to.
    pub node: String,
    /// Its name, user and address, such as `worker (app@10.0.0.7:50312)`.
    pub name: Name,
    /// Whether it subscribes to any channel or pattern.
    pub is_subscriber: bool,
    /// The size of its buffered input, arguments and output.
    pub memory_bytes: u64,
    /// The part of that which waits to be sent to it, and for how long it has taken nothing.
    pub unread_bytes: u64,
    /// For how long the client has read none of its pending output.
    pub unread_usec: u64,
}

impl Phases {
    /// Calls `micros` for the time of each phase.
    pub fn of(micros: impl Fn(Phase) -> u64) -> Self {
        let mut phases = Self::default();
        phases.0.extend(Phase::ALL.map(|phase| (phase.word().to_owned(), micros(phase))));
        phases
    }

    /// The microseconds spent in `phase`; 0 if it was not reported.
    #[must_use]
    pub fn get(&self, phase: Phase) -> u64 {
        self.0.get(phase.word()).copied().unwrap_or(0)
    }

    /// The microseconds of all phases together.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.0.values().sum()
    }

    /// The phases that have a hundredth of the time or more, the longest first.
    #[must_use]
    pub fn main(&self) -> Vec<Phase> {
        let mut phases = Phase::ALL.to_vec();
        phases.retain(|&phase| self.get(phase) > self.total() / 100);
        sort::by_key(&mut phases, |&phase| std::cmp::Reverse(self.get(phase)));
        phases
    }
}

impl Request {
    /// Whether both have the same command and key.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        self.key == other.key && self.command == other.command
    }

    /// Its command with the number of the others, such as `INCR (+3)`.
    #[must_use]
    pub fn title(&self) -> String {
        let Self { command, others, .. } = self;
        if *others == 0 { command.clone() } else { format!("{command} (+{others})") }
    }

    /// Where its time went, such as `queue 1.2 s, peer node-2 30 ms`.
    #[must_use]
    pub fn phases_text(&self) -> String {
        let describe = |phase: Phase| {
            let peer = self.peer.as_deref().filter(|_| phase == Phase::Peer);
            let time = text::duration(self.phases_usec.get(phase));
            [Some(phase.word()), peer, Some(&time)].into_iter().flatten().collect::<Vec<_>>().join(" ")
        };
        self.phases_usec.main().into_iter().map(describe).collect::<Vec<_>>().join(", ")
    }
}

impl Contention {
    /// What orders contended keys. A conflict costs a round trip or two, so it weighs as much as a short wait.
    pub(super) fn weight(&self) -> u64 {
        self.waited_usec + 5000 * self.conflicts
    }
}

impl Report {
    /// Removes all names that come from clients. The rows stay, so the same troubles are found.
    pub fn hide_names(&mut self) {
        let Tables {
            running_requests,
            slowest_requests,
            slow_scripts,
            busiest_keys,
            contended_keys,
            distributed_prefixes,
            busiest_clients,
            largest_clients,
            closed_clients,
            refused_clients,
            failed_requests,
        } = &mut self.tables;
        let requests = running_requests.iter_mut().chain(slowest_requests);
        let rates = [busiest_keys, distributed_prefixes, busiest_clients, closed_clients, refused_clients]
            .into_iter()
            .flatten();
        let names = requests
            .flat_map(|request| [&mut request.key, &mut request.client])
            .chain(rates.map(|row| &mut row.name))
            .chain(slow_scripts.iter_mut().map(|row| &mut row.name))
            .chain(contended_keys.iter_mut().map(|row| &mut row.name))
            .chain(largest_clients.iter_mut().map(|row| &mut row.name));
        for name in names {
            *name = None;
        }
        for row in failed_requests {
            (row.key, row.client) = (None, None);
            if !errors::is_server_code(&row.code) {
                errors::OTHER_CODE.clone_into(&mut row.code);
            }
        }
        errors::hide_other_words(&mut self.errors);
        self.hides_names = true;
    }
}

/// The value of a field of INFO, in which tools would split plain JSON at its colons and commas.
///
/// # Panics
/// If `value` cannot be serialized as JSON.
pub fn encode(value: &impl Serialize) -> String {
    BASE64_STANDARD_NO_PAD.encode(serde_json::to_vec(value).expect("all its maps have text as keys"))
}

/// Reads such a field from the text of INFO. The error says why there is none.
///
/// # Errors
/// The field is missing or malformed.
pub fn decode<T: DeserializeOwned>(info: &str, field: &str) -> Result<T, String> {
    let value = info.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    let json = BASE64_STANDARD_NO_PAD.decode(value.ok_or("its release is too old to report its activity")?).ok();
    json.and_then(|json| serde_json::from_slice(&json).ok()).ok_or_else(|| "its report is malformed".to_owned())
}
