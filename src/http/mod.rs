//! The HTTP port: health checks, metrics for Prometheus, the dashboard, and a JSON interface to the keys.
//!
//! A request passes the `guards`, and then runs ordinary commands in a session of its own (`local_client`). So users,
//! permissions, quorums, limits and statistics are those of the Redis port, and cost that port nothing.

mod credentials;
mod guards;
mod info;
mod kv;
mod local_client;
mod metrics;
mod overview;
mod response;
mod routes;

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use ringkv_base::config::{HTTP_CONNECTIONS_MAX, HTTP_SESSIONS_MAX};
use ringkv_base::util::task;
use ringkv_command::{KillToken, Server};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::task::TaskTracker;

/// The bytes after which a request whose headers have not ended is refused.
const HEAD_BYTES_MAX: usize = 32 << 10;
/// The most bytes of a request's body, and of a value in a response.
const BODY_BYTES_MAX: usize = 4 << 20;
/// How long a connection may take to send the next request's headers, and then its body.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// The first byte of a TLS handshake, with which no HTTP request begins.
const TLS_HANDSHAKE: u8 = 0x16;
/// How long to wait when the system has no resources for another connection.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// What all connections share.
struct Service {
    server: Arc<Server>,
    /// The tasks that the node waits for when it stops.
    tasks: TaskTracker,
    stop: KillToken,
    /// A permit for each session that may be open.
    sessions: Arc<Semaphore>,
    overview: overview::Cache,
}

/// The two ends of a connection, and whether it uses TLS.
#[derive(Clone, Copy, Debug)]
struct Endpoints {
    remote: SocketAddr,
    local: SocketAddr,
    is_encrypted: bool,
}

impl Endpoints {
    /// Whether the client runs on this machine, as far as its address tells.
    fn is_local(self) -> bool {
        self.remote.ip().to_canonical().is_loopback()
    }
}

/// A connection that is being served.
struct OpenConnection {
    task: JoinHandle<()>,
    /// Whether a request is being answered, rather than the client being waited for.
    is_busy: Arc<AtomicBool>,
}

/// Serves HTTP on `listener` until `stop`. Requests that have begun by then are finished in `tasks`.
pub async fn serve(server: Arc<Server>, listener: TcpListener, tasks: TaskTracker, stop: KillToken) {
    let sessions = Arc::new(Semaphore::new(HTTP_SESSIONS_MAX));
    let service = Arc::new(Service { server, tasks, stop, sessions, overview: overview::Cache::default() });
    let (mut open, mut is_failing) = (VecDeque::new(), false);
    loop {
        let accepted = tokio::select! {
            () = service.stop.killed() => return,
            accepted = listener.accept() => accepted,
        };
        let was_failing = std::mem::replace(&mut is_failing, accepted.is_err());
        match accepted {
            Ok((socket, _)) if make_room(&mut open).await => open.push_back(service.spawn(socket)),
            Ok((_, address)) => tracing::debug!(%address, "refused an HTTP connection: all others are busy"),
            Err(error) => {
                if !was_failing {
                    tracing::warn!(%error, "cannot accept HTTP connections");
                }
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Makes room for one more connection, if that is possible. At the limit it closes the oldest one that is not busy, so
/// that silent clients cannot keep health checks out.
async fn make_room(open: &mut VecDeque<OpenConnection>) -> bool {
    open.retain(|connection| !connection.task.is_finished());
    if open.len() < HTTP_CONNECTIONS_MAX {
        return true;
    }
    let idle = open.iter().position(|connection| !connection.is_busy.load(Ordering::Relaxed));
    let Some(OpenConnection { task, .. }) = idle.and_then(|position| open.remove(position)) else { return false };
    task.abort();
    // The socket is closed once the task has ended, in whichever way.
    let _ = task.await;
    true
}

impl Service {
    fn spawn(self: &Arc<Self>, socket: TcpStream) -> OpenConnection {
        let is_busy = Arc::new(AtomicBool::new(false));
        let (service, flag) = (Arc::clone(self), Arc::clone(&is_busy));
        let task = self.tasks.spawn(task::boxed(async move {
            if let Err(error) = service.serve_socket(socket, &flag).await {
                tracing::debug!(%error, "HTTP connection lost");
            }
        }));
        OpenConnection { task, is_busy }
    }

    /// Serves one connection. A node with a certificate speaks HTTPS to the clients that begin with it.
    async fn serve_socket(&self, socket: TcpStream, is_busy: &AtomicBool) -> io::Result<()> {
        socket.set_nodelay(true)?;
        let endpoints = Endpoints { remote: socket.peer_addr()?, local: socket.local_addr()?, is_encrypted: false };
        if let Some(tls) = &self.server.tls {
            let mut first = [0];
            tokio::select! {
                peeked = timeout(READ_TIMEOUT, socket.peek(&mut first)) => peeked??,
                () = self.stop.killed() => return Ok(()),
            };
            if first == [TLS_HANDSHAKE] {
                let stream = timeout(READ_TIMEOUT, tls.accept(socket)).await??;
                return self.serve_stream(stream, Endpoints { is_encrypted: true, ..endpoints }, is_busy).await;
            }
        }
        self.serve_stream(socket, endpoints, is_busy).await
    }

    async fn serve_stream(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        endpoints: Endpoints,
        is_busy: &AtomicBool,
    ) -> io::Result<()> {
        let respond = service_fn(|request| async move {
            is_busy.store(true, Ordering::Relaxed);
            let response = routes::respond(self, endpoints, request).await;
            is_busy.store(false, Ordering::Relaxed);
            Ok::<_, Infallible>(response.unwrap_or_else(response::HttpError::into_response))
        });
        let mut builder = http1::Builder::new();
        builder
            .timer(TokioTimer::new())
            .header_read_timeout(READ_TIMEOUT)
            .max_buf_size(HEAD_BYTES_MAX)
            .half_close(true);
        let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), respond));
        tokio::select! {
            ended = connection.as_mut() => return ended.map_err(io::Error::other),
            () = self.stop.killed() => connection.as_mut().graceful_shutdown(),
        }
        connection.await.map_err(io::Error::other)
    }
}
