//! The limit of open files, of which each connection takes one.
//!
//! Services start with a soft limit of 1024 and a far higher hard limit. So a node raises its soft limit to what its
//! clients need, as Redis does. If the hard limit is too low for that, fewer clients may connect than configured:
//! otherwise they would take the files that the node needs for its peers, and without peers it counts toward no quorum.

use std::io;

use ringkv_base::config::{HTTP_CONNECTIONS_MAX, HTTP_SESSIONS_MAX, SENTINEL_CONNECTIONS_MAX, ServerConfig};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::RuntimeConfig;

/// Files besides served connections: standard streams, what the runtime and the listening sockets need, name look-ups,
/// what INFO reads below /proc, and connections that are about to be rejected. Redis reserves as many.
const OWN_FILES: usize = 32;
/// Files of the link to another node: its task and its senders each have a handle of the socket.
const FILES_PER_LINK: usize = 2;
/// Files for each other node: the link to it, the link from it, and a dead link that has not been noticed yet.
const FILES_PER_PEER: usize = FILES_PER_LINK + 2;
/// Files that the runtime of each worker thread takes, except the first.
const FILES_PER_THREAD: usize = 5;
/// Files that cold values keep open: the parts of a snapshot that has doubled, the logs, and the spill files.
const COLD_FILES: usize = 256;

impl RuntimeConfig {
    /// Gets the open files that `max_clients` clients and `peers` other nodes need. If the system does not grant as
    /// many, lowers `max_clients` to those there is room for, and logs it.
    ///
    /// # Errors
    /// If there is no room for a single client.
    pub fn reserve_open_files(&self, peers: usize) -> io::Result<()> {
        let _only_change = self.begin_change();
        let mut settings = self.settings();
        reserve(&mut settings, peers).map_err(io::Error::other)?;
        self.replace(settings);
        Ok(())
    }

    /// How many incoming connections the limit of open files allows, those of `peers` other nodes included.
    #[must_use]
    pub fn connections_max(peers: usize) -> usize {
        // Links to peers are outgoing connections.
        soft_limit().saturating_sub(OWN_FILES + FILES_PER_LINK * peers)
    }

    /// How many connections the Sentinel port takes.
    #[must_use]
    pub fn sentinel_connections_max() -> usize {
        files_for_other_port(SENTINEL_CONNECTIONS_MAX)
    }
}

/// Gets the open files that a node with these settings needs, at its start or when they change. If the system does not grant as
/// many, lowers `max_clients`. Fails if there is no room for a single client.
pub(in crate::admin::config) fn reserve(settings: &mut ServerConfig, peers: usize) -> Result<(), String> {
    let wanted = settings.max_clients;
    let granted = raise_limit(settings, peers);
    let limit = soft_limit();
    let reserved = reserved_files(settings, peers);
    let needed = wanted + reserved;
    if granted == 0 {
        let least = 1 + reserved;
        return Err(format!(
            "the limit of open files is {limit}, and this node needs {least} at least, {needed} for {wanted} clients: raise it \
             with `ulimit -n`, or LimitNOFILE= under systemd"
        ));
    }
    if granted < wanted {
        settings.max_clients = granted;
        tracing::warn!(
            open_files = limit,
            needed,
            configured = wanted,
            max_clients = granted,
            "fewer clients than configured may connect: the limit of open files is too low; raise it with `ulimit -n`, or \
             LimitNOFILE= under systemd, or configure fewer"
        );
    }
    Ok(())
}

/// Raises the soft limit for a node with these settings and `peers` other nodes. Returns how many clients can connect.
pub(in crate::admin::config) fn raise_limit(settings: &ServerConfig, peers: usize) -> usize {
    let limit = getrlimit(Resource::Nofile);
    let reserved = reserved_files(settings, peers);
    let wanted = (settings.max_clients + reserved) as u64;
    if limit.current.is_some_and(|soft| soft < wanted) {
        let soft = limit.maximum.map_or(wanted, |hard| hard.min(wanted));
        // Some systems grant less than their hard limit says, so the result is read below.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: Some(soft), ..limit });
    }
    soft_limit().saturating_sub(reserved).min(settings.max_clients)
}

/// Files that are not available to clients, with `peers` other nodes.
pub(in crate::admin::config) fn reserved_files(settings: &ServerConfig, peers: usize) -> usize {
    // A session of the HTTP port takes two files.
    let http =
        if settings.http.is_some() { files_for_other_port(HTTP_CONNECTIONS_MAX + 2 * HTTP_SESSIONS_MAX) } else { 0 };
    let sentinel = if settings.sentinel_port.is_some() { RuntimeConfig::sentinel_connections_max() } else { 0 };
    let cold = if settings.cold_bytes_max > 0 { COLD_FILES } else { 0 };
    let threads = FILES_PER_THREAD * settings.worker_threads.saturating_sub(1);
    OWN_FILES + cold + http + sentinel + FILES_PER_PEER * peers + threads
}

/// Files for the HTTP or the Sentinel port. A low hard limit is left to the Redis port for the most part.
fn files_for_other_port(wanted: usize) -> usize {
    let share = getrlimit(Resource::Nofile).maximum.and_then(|hard| usize::try_from(hard / 4).ok());
    wanted.min(share.unwrap_or(usize::MAX))
}

/// How many files this process may have open.
fn soft_limit() -> usize {
    getrlimit(Resource::Nofile).current.map_or(usize::MAX, |files| usize::try_from(files).unwrap_or(usize::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(worker_threads: usize) -> ServerConfig {
        ServerConfig { worker_threads, max_clients: 1, ..ServerConfig::default() }
    }

    #[test]
    fn a_node_keeps_files_for_itself_for_every_peer_and_for_every_thread() {
        // redis-server 7.0.15 keeps 32 for itself.
        for (threads, peers, reserved) in [(1, 0, 32), (1, 2, 40), (2, 2, 45), (8, 0, 67)] {
            assert_eq!(reserved_files(&config(threads), peers), reserved, "{threads} threads, {peers} peers");
        }
    }

    #[test]
    fn what_the_system_grants_already_is_not_asked_for_again() {
        let before = soft_limit();
        assert_eq!(raise_limit(&config(1), 0), 1);
        assert_eq!(soft_limit(), before);
    }
}
