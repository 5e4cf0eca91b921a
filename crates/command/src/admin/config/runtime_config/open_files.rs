//! The limit of open files, of which each connection takes one.
//!
//! Services start with a soft limit of 1024 and a far higher hard limit. So a node raises its soft limit to what its
//! clients need, as Redis does. If the hard limit is too low for that, fewer clients may connect than configured:
//! otherwise they would take the files that the node needs for its peers, and without peers it counts toward no quorum.

use std::io;

use ringkv_base::config::{HTTP_CONNECTIONS_MAX, HTTP_SESSIONS_MAX, SENTINEL_CONNECTIONS_MAX};
use ringkv_base::log;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::RuntimeConfig;

/// Files besides served connections: standard streams, what the runtime and the listening sockets need, name look-ups,
/// what INFO reads below /proc, and connections that are about to be rejected. Redis reserves as many.
const OWN_FILES: usize = 32;
/// Files for each other node: the link to it, the link from it, and a dead link that has not been noticed yet.
const FILES_PER_PEER: usize = 3;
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
        let wanted = self.max_clients();
        let granted = self.raise_file_limit(wanted, peers);
        let (limit, needed) = (soft_limit(), wanted + self.reserved_files(peers));
        if granted == 0 {
            let least = 1 + self.reserved_files(peers);
            return Err(io::Error::other(format!(
                "the limit of open files is {limit}, and this node needs {least} at least, {needed} for {wanted} clients: raise it \
                 with `ulimit -n`, or LimitNOFILE= under systemd"
            )));
        }
        if granted < wanted {
            self.set_max_clients(granted);
            log::warn!(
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

    /// How many incoming connections the limit of open files allows, those of `peers` other nodes included.
    #[must_use]
    pub fn connections_max(peers: usize) -> usize {
        // Links to peers are outgoing connections.
        soft_limit().saturating_sub(OWN_FILES + peers)
    }

    /// How many connections the Sentinel port takes.
    #[must_use]
    pub fn sentinel_connections_max() -> usize {
        files_for_other_port(SENTINEL_CONNECTIONS_MAX)
    }

    /// Raises the soft limit for `clients` clients and `peers` other nodes. Returns how many clients can connect.
    pub(crate) fn raise_file_limit(&self, clients: usize, peers: usize) -> usize {
        let (limit, reserved) = (getrlimit(Resource::Nofile), self.reserved_files(peers));
        let wanted = (clients + reserved) as u64;
        if limit.current.is_some_and(|soft| soft < wanted) {
            let soft = limit.maximum.map_or(wanted, |hard| hard.min(wanted));
            // Some systems grant less than their hard limit says, so the result is read below.
            let _ = setrlimit(Resource::Nofile, Rlimit { current: Some(soft), ..limit });
        }
        soft_limit().saturating_sub(reserved).min(clients)
    }

    /// Files that are not available to clients, with `peers` other nodes.
    fn reserved_files(&self, peers: usize) -> usize {
        let settings = self.settings();
        // A session of the HTTP port takes two files.
        let http = if settings.http.is_some() {
            files_for_other_port(HTTP_CONNECTIONS_MAX + 2 * HTTP_SESSIONS_MAX)
        } else {
            0
        };
        let sentinel = if settings.sentinel_port.is_some() { Self::sentinel_connections_max() } else { 0 };
        let cold = if settings.cold_bytes_max > 0 { COLD_FILES } else { 0 };
        OWN_FILES
            + cold
            + http
            + sentinel
            + FILES_PER_PEER * peers
            + FILES_PER_THREAD * settings.worker_threads.saturating_sub(1)
    }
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
    use ringkv_base::config::ServerConfig;

    use super::*;

    fn config(worker_threads: usize) -> RuntimeConfig {
        RuntimeConfig::new(&ServerConfig { worker_threads, ..ServerConfig::default() })
    }

    #[test]
    fn a_node_keeps_files_for_itself_for_every_peer_and_for_every_thread() {
        // redis-server 7.0.15 keeps 32 for itself.
        for (threads, peers, reserved) in [(1, 0, 32), (1, 2, 38), (2, 2, 43), (8, 0, 67)] {
            assert_eq!(config(threads).reserved_files(peers), reserved, "{threads} threads, {peers} peers");
        }
    }

    #[test]
    fn what_the_system_grants_already_is_not_asked_for_again() {
        let before = soft_limit();
        assert_eq!(config(1).raise_file_limit(1, 0), 1);
        assert_eq!(soft_limit(), before);
    }
}
