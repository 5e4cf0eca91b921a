//! Themes: the kinds of faults and requests that a seed is about.
//!
//! A broken rule shows only in a rare coincidence: a node restarts while the only other holder is out of reach, a message is late
//! by just so much, a clock is behind all versions. Evenly distributed faults rarely produce any of these. So each seed draws a
//! theme, which has few kinds of faults, few keys and a rhythm in which they coincide.

mod disk_themes;
mod exclusion_themes;
mod link_themes;
mod member_themes;
mod model_themes;
mod session_themes;
mod shared_key_themes;
mod single_failure_themes;
mod themes;

use std::cell::Cell;

use ringkv::config::AppendFsync;

use crate::fault_injector::FaultAction;
use crate::model::Workload;

use disk_themes::DISK_THEMES;
use link_themes::LINK_THEMES;
use member_themes::MEMBER_THEMES;
use model_themes::MODEL_THEMES;
use session_themes::SESSION_THEMES;
use shared_key_themes::SHARED_KEY_THEMES;
use themes::THEMES;

/// N, W and R.
pub(crate) type QuorumSizes = (u16, u16, u16);

/// Clocks are off by less than this, in milliseconds.
pub(crate) const SKEW_MS_MAX: u64 = 180_000;

/// What the names of the themes begin with that have seeds of their own.
pub(crate) const SHARED_KEYS: &str = "shared keys";
/// What the names of those among them begin with whose clients are so many that their updates are committed in groups.
pub(crate) const GROUPS: &str = "shared keys in groups";

/// What the names of the themes of `sessions/` begin with. They have seeds of their own, too.
pub(crate) const SESSIONS: &str = "sessions";
/// The same for the themes of `model/`.
pub(crate) const MODEL: &str = "model";
/// The same for the themes in which only links fail.
pub(crate) const FAULTY_LINKS: &str = "faulty links";

/// What a scenario may choose from. The entries of a list are equally likely; a double entry is twice as likely.
pub(crate) struct Theme {
    pub(crate) name: &'static str,
    /// Its share of the seeds.
    pub(crate) weight: usize,
    /// Nodes, and quorums.
    pub(crate) clusters: &'static [(u16, QuorumSizes)],
    /// Clocks are off by less than this.
    pub(crate) skews_ms: &'static [u64],
    pub(crate) keys: std::ops::Range<u64>,
    pub(crate) clients: std::ops::Range<u64>,
    /// Requests of each client.
    pub(crate) requests: std::ops::Range<u64>,
    /// A client waits less than this before a request, unless a fault wakes it.
    pub(crate) request_intervals_ms: &'static [u64],
    pub(crate) mix: Mix,
    /// Less than this passes between faults.
    pub(crate) fault_intervals_ms: &'static [u64],
    /// How many percent of the faults wake the clients, before or after.
    pub(crate) wakeup_percent: u64,
    /// The delay of messages is below this.
    pub(crate) delays_ms: &'static [u64],
    /// The additional delay of messages that others may overtake is below this.
    pub(crate) reorder_delays_ms: &'static [u64],
    /// Groups of faults, and how many percent of the seeds have each.
    pub(crate) fault_groups: &'static [(u64, &'static [FaultAction])],
    /// Hints live so short, and clocks differ so little, that tombstones may be deleted during a run.
    pub(crate) collects_tombstones: bool,
    pub(crate) special_node: SpecialNode,
    /// When the nodes sync their logs; `None` if they have no disks.
    pub(crate) disks: Option<AppendFsync>,
}

impl Theme {
    pub(crate) fn changes_members(&self) -> bool {
        self.name.starts_with("members") || self.name.ends_with("while nodes join and leave")
    }

    /// Whether no tombstone waits for an absent node.
    pub(crate) fn excludes_nodes(&self) -> bool {
        self.name.ends_with("tombstones beyond their limit")
    }

    /// Whether these also add jobs (`jobs.rs`).
    pub(crate) fn has_groups(&self) -> bool {
        self.name.starts_with(GROUPS)
    }

    /// Whether its clients are those of `shared_keys.rs`.
    pub(crate) fn shares_keys(&self) -> bool {
        self.name.starts_with(SHARED_KEYS)
    }

    /// Whether its clients are those of `sessions/`.
    pub(crate) fn tests_sessions(&self) -> bool {
        self.name.starts_with(SESSIONS)
    }

    /// Whether these use streams and take backups.
    pub(crate) fn takes_backups(&self) -> bool {
        self.name.starts_with("sessions with streams and backups")
    }

    /// What its clients do, if they are those of `model/`.
    pub(crate) fn workload(&self) -> Option<Workload> {
        with_workloads().find(|(_, theme)| theme.name == self.name).map(|(workload, _)| workload)
    }

    /// Whether all nodes keep their quorums while links fail, so that no request may fail.
    pub(crate) fn has_faulty_links(&self) -> bool {
        self.name.starts_with(FAULTY_LINKS)
    }

    /// The fault that all nodes have noticed before the first request, and that lasts.
    pub(crate) fn lasting_fault(&self) -> Option<FaultAction> {
        LINK_THEMES.iter().find(|(.., theme)| theme.name == self.name)?.1
    }

    /// Whether only one node fails at a time, so that no client of another may get an error.
    pub(crate) fn has_single_failures(&self) -> bool {
        self.name.ends_with("while one node fails") || self.name.ends_with("under single failures")
    }

    /// Whether messages only take their time, so that no request may fail.
    pub(crate) fn is_healthy(&self) -> bool {
        self.name.ends_with("healthy cluster")
    }

    /// Whether keys may vanish for lack of memory.
    pub(crate) fn evicts(&self) -> bool {
        self.name.contains("eviction")
    }
}

/// How the special node differs from the others.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SpecialNode {
    None,
    /// It only gets more requests.
    Busy,
    /// It refuses the plain writes of the others. It is also slow.
    Refusing,
    /// Its clock is far behind those of all others.
    ClockBehind,
    /// Its clock is far ahead of those of all others.
    ClockAhead,
}

/// The requests of clients, in percent.
#[derive(Clone, Copy)]
pub(crate) struct Mix {
    pub(crate) reads: u64,
    pub(crate) flushes: u64,
    pub(crate) pipelines: u64,
    /// Values that are deleted at once, at another node.
    pub(crate) short_lived: u64,
    /// Percent of the writes.
    pub(crate) deletes: u64,
    /// Percent of the writes: clients that do not wait for the reply.
    pub(crate) hang_ups: u64,
    /// Percent of the writes: updates, which return what was there before.
    pub(crate) updates: u64,
    /// Percent of all requests: transfers between accounts, and reads of their total.
    pub(crate) transfers: u64,
}

thread_local! {
    /// Seeds on this thread draw from the themes whose names contain one of these words. If there are none, they draw
    /// from all but those of shared keys, of sessions, of the model and of faulty links.
    static WANTED: Cell<&'static [&'static str]> = const { Cell::new(&[]) };
}

/// Limits the seeds on this thread to the themes whose names contain one of these words.
///
/// # Panics
/// If a word is in no theme's name.
pub(crate) fn select_themes(words: &'static [&'static str]) {
    for word in words {
        assert!(all_themes().any(|theme| theme.name.contains(word)), "no theme's name contains '{word}'");
    }
    WANTED.set(words);
}

/// The words that [`select_themes`] was given on this thread.
pub(crate) fn selection() -> &'static [&'static str] {
    WANTED.get()
}

/// The themes that seeds on this thread draw from.
pub(crate) fn themes() -> impl Iterator<Item = &'static Theme> {
    let wanted = WANTED.get();
    all_themes().filter(move |theme| match wanted {
        [] => !theme.shares_keys() && !theme.tests_sessions() && theme.workload().is_none(),
        words => words.iter().any(|word| theme.name.contains(word)),
    })
}

fn all_themes() -> impl Iterator<Item = &'static Theme> {
    THEMES
        .iter()
        .chain(&DISK_THEMES)
        .chain(&exclusion_themes::EXCLUSION_THEMES)
        .chain(&MEMBER_THEMES)
        .chain(&SHARED_KEY_THEMES)
        .chain(&SESSION_THEMES)
        .chain(&single_failure_themes::SINGLE_FAILURE_THEMES)
        .chain(with_workloads().map(|(_, theme)| theme))
}

fn with_workloads() -> impl Iterator<Item = (Workload, &'static Theme)> {
    let of_model = MODEL_THEMES.iter().map(|(workload, theme)| (*workload, theme));
    of_model.chain(LINK_THEMES.iter().map(|(workload, _, theme)| (*workload, theme)))
}
