//! Accepts connections, and starts a session for each or rejects it.

mod incident;
mod listeners;
mod peer_candidates;
mod sentinel_port;
mod unix_socket;
mod while_loading;

use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ringkv_base::util::task;
use ringkv_command::{KillToken, RuntimeConfig, Server, Statistics};
use rustix::io::Errno;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::{Instant, MissedTickBehavior, sleep_until};
use tokio_util::task::TaskTracker;

use crate::session::{self, Admission, MAX_CLIENTS_REPLY, NO_MEMORY_REPLY, PROTECTED_MODE_REPLY};

use incident::Incident;
use peer_candidates::{NewConnection, PeerCandidates};
use unix_socket::UnixSocket;

pub(super) use listeners::Listeners;
pub(super) use sentinel_port::SentinelPort;

/// How long to wait when the system has no resources for another connection.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// How often clients are checked for their idle time.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How many keepalive probes the system sends to a silent client before it closes the connection, as in Redis. Together
/// they take as long as the silence before.
const KEEPALIVE_PROBES: u32 = 3;
/// Bytes per read from a client that is rejected.
const DISCARD_CHUNK_BYTES: usize = 4 << 10;
/// How many such reads there are at most.
const DISCARDS_MAX: usize = 16;
/// How many clients of the TLS port are told at a time that they are rejected. Further ones are only closed.
const TLS_REFUSALS_MAX: usize = 8;

/// Accepts connections until `stop`. Their sessions go on until `stop_sessions`.
pub(super) async fn run(
    server: Arc<Server>,
    listeners: Listeners,
    sessions: TaskTracker,
    stop: KillToken,
    stop_sessions: KillToken,
) {
    let mut acceptor = Acceptor {
        server,
        sessions,
        stop_sessions,
        peer_candidates: PeerCandidates::default(),
        keepalive_incident: Incident::default(),
        tls_refusals: Arc::new(Semaphore::new(TLS_REFUSALS_MAX)),
    };
    acceptor.run(listeners, &stop).await;
}

/// Decides about new connections.
struct Acceptor {
    server: Arc<Server>,
    sessions: TaskTracker,
    stop_sessions: KillToken,
    peer_candidates: PeerCandidates,
    /// Connections whose keepalive could not be set.
    keepalive_incident: Incident,
    tls_refusals: Arc<Semaphore>,
}

impl Acceptor {
    /// How many other nodes there are.
    fn peers(&self) -> usize {
        self.server.coordinator.replica.topology.members().len() - 1
    }

    /// How many connections the limit of open files allows beside the present links from other nodes.
    fn files_beside_links(&self) -> usize {
        RuntimeConfig::connections_max(self.peers()).saturating_sub(self.server.clients.link_count())
    }

    async fn run(&mut self, mut listeners: Listeners, stop: &KillToken) {
        let mut shortage = Incident::default();
        let unix_socket = listeners.unix_socket.take();
        loop {
            let over_at = shortage.ends_at();
            let accepted = tokio::select! {
                // A peer that has introduced itself is served before new connections can displace it.
                biased;
                () = stop.killed() => return,
                (connection, is_peer) = self.peer_candidates.next() => {
                    match connection.refusal {
                        refusal if is_peer => self.serve(connection, self.files_beside_links(), Admission::PeersOnly(refusal)),
                        _ => self.reject(connection),
                    }
                    continue;
                }
                accepted = listeners.accept() => accepted.map(|(socket, remote_addr)| self.admit(socket, remote_addr)),
                accepted = accept_local(unix_socket.as_ref()) => accepted.map(|socket| self.admit_local(socket)),
                () = wait_until(over_at) => {
                    if let Some(failures) = shortage.take_if_over(Instant::now()) {
                        tracing::info!(failures, "connections are accepted again");
                    }
                    continue;
                }
            };
            match accepted {
                Ok(()) => {}
                Err(error) if is_connection_error(&error) => {
                    tracing::debug!(%error, "a connection was lost before it was accepted");
                }
                Err(error) => {
                    if shortage.record(Instant::now()) {
                        tracing::warn!(%error, advice = advice(&error), "cannot accept connections: new clients have to wait");
                    }
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// Serves a new connection, or rejects it: if there are too many clients, or if it comes from another machine and
    /// the node is in protected mode. A connection that may be a peer is kept until that shows, which is soon.
    fn admit(&mut self, socket: TcpStream, remote_addr: SocketAddr) {
        let Ok(local_addr) = socket.local_addr() else { return }; // the client is gone already
        self.set_socket_options(&socket);
        let Server { runtime_config, clients, statistics, coordinator, .. } = &*self.server;
        Statistics::add(&statistics.connections, 1);
        let is_denied = runtime_config.is_protected() && !is_local(remote_addr);
        let has_memory = self.server.node.memory.has_room_for_connection();
        let refusal = match (is_denied, has_memory) {
            (true, _) => PROTECTED_MODE_REPLY,
            (false, false) => NO_MEMORY_REPLY,
            (false, true) => MAX_CLIENTS_REPLY,
        };
        let tls = self.server.tls.clone().filter(|_| self.server.settings.tls_port == Some(local_addr.port()));
        let connection = NewConnection { socket, remote_addr, local_addr, tls, refusal };
        if !is_denied && has_memory && clients.count() < runtime_config.max_clients() + clients.link_count() {
            return self.serve(connection, runtime_config.max_clients(), Admission::Open);
        }
        // Without a secret any client could claim to be a node, so a protected node does not wait for an `RHELLO`.
        let may_be_peer = self.peers() > 0 && (!is_denied || coordinator.replica.config.secret.is_some());
        let refused = if may_be_peer { self.peer_candidates.add(connection, self.peers()) } else { Some(connection) };
        if let Some(refused) = refused {
            self.reject(refused);
        }
    }

    /// Serves a new connection of the Unix socket, unless there are too many clients. Its address is the socket's path, as in
    /// Redis.
    fn admit_local(&self, socket: TcpStream) {
        let Server { runtime_config, clients, statistics, settings, replica, .. } = &*self.server;
        Statistics::add(&statistics.connections, 1);
        if !self.server.node.memory.has_room_for_connection() {
            Statistics::add(&statistics.rejected_connections, 1);
            return refuse(&socket, NO_MEMORY_REPLY);
        }
        let address = format!("{}:0", settings.unixsocket.clone().unwrap_or_default().display());
        match clients.connect(
            address.clone(),
            address,
            replica.wall.now(),
            runtime_config.max_clients(),
            &self.stop_sessions,
        ) {
            Some(client) => {
                client.update_info(|client_info| client_info.is_on_unix_socket = true);
                self.sessions.spawn(task::boxed(session::serve(
                    Arc::clone(&self.server),
                    client,
                    socket,
                    Admission::Open,
                )));
            }
            None => {
                Statistics::add(&statistics.rejected_connections, 1);
                refuse(&socket, MAX_CLIENTS_REPLY);
            }
        }
    }

    /// Starts a session, if there are fewer than `max` clients.
    fn serve(&self, connection: NewConnection, max: usize, admission: Admission) {
        let (theirs, ours) = (connection.remote_addr.to_string(), connection.local_addr.to_string());
        let now = self.server.coordinator.replica.wall.now();
        match self.server.clients.connect(theirs, ours, now, max, &self.stop_sessions) {
            Some(client) => {
                let (server, socket) = (Arc::clone(&self.server), connection.socket);
                match connection.tls {
                    None => self.sessions.spawn(task::boxed(session::serve(server, client, socket, admission))),
                    Some(tls) => {
                        self.sessions.spawn(task::boxed(session::serve_tls(server, client, socket, admission, tls)))
                    }
                };
            }
            None => self.reject(connection),
        }
    }

    /// Sends the refusal to a connection that is not served.
    fn reject(&self, NewConnection { socket, tls, refusal, .. }: NewConnection) {
        Statistics::add(&self.server.statistics.rejected_connections, 1);
        if let Some(tls) = tls {
            if let Ok(permit) = Arc::clone(&self.tls_refusals).try_acquire_owned() {
                self.sessions.spawn(task::boxed(async move {
                    session::refuse_tls(&tls, socket, refusal).await;
                    drop(permit);
                }));
            }
            return;
        }
        refuse(&socket, refusal);
    }

    /// Sets the options of a new connection. With keepalive the system probes a silent client, and closes the
    /// connection if there is no answer. A connection works without the options, too.
    fn set_socket_options(&mut self, socket: &TcpStream) {
        if let Err(error) = socket.set_nodelay(true) {
            tracing::debug!(%error, "a connection sends small replies late");
        }
        let Some(silence) = self.server.runtime_config.tcp_keepalive() else { return };
        match keep_alive(socket, silence) {
            Ok(()) => {
                if let Some(connections) = self.keepalive_incident.take_if_over(Instant::now()) {
                    tracing::info!(connections, "tcp-keepalive can be set again");
                }
            }
            Err(error) if self.keepalive_incident.record(Instant::now()) => {
                tracing::warn!(%error, seconds = silence.as_secs(), "cannot set tcp-keepalive: clients that vanish stay connected");
            }
            Err(_) => {}
        }
    }
}

/// Sends `refusal` on a new plain socket. Its input is read before it closes: a connection closed with unread bytes may
/// lose the refusal.
fn refuse(socket: &TcpStream, refusal: &[u8]) {
    // The buffer of a new socket takes this at once. Whether the client reads it does not matter.
    // The runtime may not know yet that the socket is ready, so it is written directly.
    let _ = SockRef::from(socket).send(refusal);
    let mut piece = [0; DISCARD_CHUNK_BYTES];
    for _ in 0..DISCARDS_MAX {
        if !matches!(socket.try_read(&mut piece), Ok(DISCARD_CHUNK_BYTES)) {
            break;
        }
    }
}

/// Has the system probe the client after it was silent for `silence`.
fn keep_alive(socket: &TcpStream, silence: Duration) -> io::Result<()> {
    let interval = (silence / KEEPALIVE_PROBES).max(Duration::from_secs(1));
    let keepalive = TcpKeepalive::new().with_time(silence).with_interval(interval).with_retries(KEEPALIVE_PROBES);
    SockRef::from(socket).set_tcp_keepalive(&keepalive)
}

/// The next connection of the Unix socket, if there is one.
async fn accept_local(socket: Option<&UnixSocket>) -> io::Result<TcpStream> {
    match socket {
        Some(socket) => socket.accept().await,
        None => pending().await,
    }
}

/// Returns at `time`, or never.
async fn wait_until(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => pending().await,
    }
}

/// Whether a failed accept concerns only one connection, which is gone: the next may succeed. The system reports errors
/// that the connection had before it was accepted, and rules that forbid it.
fn is_connection_error(error: &io::Error) -> bool {
    const LOST: [Errno; 13] = [
        Errno::CONNABORTED,
        Errno::CONNRESET,
        Errno::TIMEDOUT,
        Errno::INTR,
        Errno::PERM,
        Errno::ACCESS,
        Errno::PROTO,
        Errno::NOPROTOOPT,
        Errno::OPNOTSUPP,
        Errno::NETDOWN,
        Errno::NETUNREACH,
        Errno::HOSTDOWN,
        Errno::HOSTUNREACH,
    ];
    Errno::from_io_error(error).is_some_and(|error| LOST.contains(&error))
}

/// What the operator can do if no connection can be accepted.
fn advice(error: &io::Error) -> &'static str {
    match Errno::from_io_error(error) {
        Some(Errno::MFILE) => "raise this process' limit of open files (`ulimit -n`)",
        Some(Errno::NFILE) => "this machine has too many files open (`sysctl fs.file-max`)",
        _ => "this machine may be short of memory",
    }
}

/// Whether the client at `address` runs on this machine, as far as the address tells.
fn is_local(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_loopback()
}

/// Closes clients that are idle for too long, until it is dropped.
pub(super) async fn close_idle(server: Arc<Server>) {
    let mut rounds = tokio::time::interval(IDLE_CHECK_INTERVAL);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        rounds.tick().await;
        if let Some(timeout) = server.runtime_config.idle_timeout() {
            let replica = &server.coordinator.replica;
            server.clients.close_idle(timeout, replica.wall.now(), replica.last_clock_step());
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_connection_survives_a_keepalive_that_the_system_refuses() {
        const TOO_LONG: Duration = Duration::from_secs(32_768);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut socket, _) = listener.accept().await.unwrap();

        assert!(keep_alive(&socket, TOO_LONG).is_err());
        client.write_all(b"PING").await.unwrap();
        let mut received = [0; 4];
        socket.read_exact(&mut received).await.unwrap();
        assert_eq!(&received, b"PING");
        keep_alive(&socket, Duration::from_secs(32_767)).unwrap();
    }

    #[test]
    fn loopback_addresses_of_either_family_are_of_this_machine() {
        for (address, expected) in [
            ("127.0.0.1:1", true),
            ("127.8.0.1:1", true),
            ("[::1]:1", true),
            ("[::ffff:127.0.0.1]:1", true),
            ("10.0.0.1:1", false),
            ("[::ffff:10.0.0.1]:1", false),
            ("[fe80::1]:1", false),
        ] {
            assert_eq!(is_local(address.parse().unwrap()), expected, "{address}");
        }
    }

    #[test]
    fn a_lost_connection_does_not_pause_accepting_but_a_shortage_does() {
        for lost in [Errno::CONNABORTED, Errno::PERM, Errno::PROTO] {
            assert!(is_connection_error(&lost.into()), "{lost}");
        }
        for shortage in [Errno::MFILE, Errno::NFILE, Errno::NOBUFS, Errno::NOMEM] {
            assert!(!is_connection_error(&shortage.into()), "{shortage}");
        }
        assert!(advice(&Errno::MFILE.into()).contains("ulimit -n"));
    }
}
