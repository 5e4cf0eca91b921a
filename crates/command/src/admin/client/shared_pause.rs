//! CLIENT PAUSE in a cluster: an unsaved entry of the settings, so that it also reaches a node that starts or returns.
//!
//! The entry has the end of the pause in Unix milliseconds, and its scope. Each node compares that with its own clock.

use std::fmt;
use std::time::Duration;

use ringkv_base::time::UnixMs;

use super::pause::PauseScope;
use crate::admin::config::settings_table::{Entries, unsaved};
use crate::server::Server;

/// The key of the entry.
pub(in crate::admin) const KEY: &str = "client_pause";

/// A pause of all nodes, which may be over.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct SharedPause {
    ends_at: u64,
    scope: PauseScope,
}

impl SharedPause {
    /// The pause that the value of the entry describes, unless that is over.
    fn running(value: Option<&str>, now: UnixMs) -> Option<Self> {
        let (ends_at, scope) = value?.split_once(' ')?;
        let scope = if scope == "write" { PauseScope::Write } else { PauseScope::All };
        Some(Self { ends_at: ends_at.parse().ok()?, scope }).filter(|pause| pause.ends_at > now.0)
    }

    /// A further pause makes one that is running neither shorter nor narrower.
    fn covering(self, running: Option<Self>) -> Self {
        running
            .map_or(self, |other| Self { ends_at: self.ends_at.max(other.ends_at), scope: self.scope.max(other.scope) })
    }
}

impl fmt::Display for SharedPause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.ends_at, if self.scope == PauseScope::Write { "write" } else { "all" })
    }
}

/// The key and the value of the entry for a pause with this scope and so many milliseconds, or for the end of a pause.
pub(super) fn entry(server: &Server, pause: Option<(PauseScope, u64)>) -> (String, Option<String>) {
    let now = server.replica.wall.now();
    let running = SharedPause::running(server.runtime_config.of_cluster.value(&unsaved(KEY)).as_deref(), now);
    let next = pause.map(|(scope, millis)| SharedPause { ends_at: now.0.saturating_add(millis), scope });
    (unsaved(KEY), next.map(|next| next.covering(running).to_string()))
}

/// Begins or ends this node's pause, if the entry has changed since the entries `before`.
pub(in crate::admin) fn follow_table(server: &Server, before: &Entries, entries: &Entries) {
    if before.get(KEY) == entries.get(KEY) {
        return;
    }
    let now = server.replica.wall.now();
    let running = |entries: &Entries| SharedPause::running(entries.get(KEY)?.value.as_deref(), now);
    let (previous, next) = (running(before), running(entries));
    // The node may have missed a CLIENT UNPAUSE between the two.
    if previous.is_some() && next.is_none_or(|next| next.covering(previous) != next) {
        server.pause.end();
    }
    if let Some(SharedPause { ends_at, scope }) = next {
        server.pause.begin(scope, Duration::from_millis(ends_at - now.0));
    }
}
