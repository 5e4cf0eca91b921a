//! A session serves one connection, from its first byte to its last.
//!
//! `Session::run` is the loop that receives bytes and serves them. What arrives in one piece is mostly one
//! [`RequestBatch`]: its commands are dispatched, its plan runs, and all replies leave in one write (`batch.rs`).
//! The session serves nothing more of a client before its replies are sent, so a slow reader costs the replies of one
//! batch, and the requests that it sends meanwhile (`read_ahead.rs`).

mod admission;
mod batch;
mod buffers;
mod connection;
mod disconnect;
mod due_events;
mod durability;
mod in_memory;
mod login;
mod lookahead;
mod pending_output;
mod prefetch;
mod pressure;
mod pushes;
mod read_ahead;
mod sampling;
mod sending;
mod slow_reader;
mod timing;
mod tls;
mod transport;
mod turns;
mod wait;
mod worker;

use std::io::ErrorKind;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use ringkv_base::codec::reply;
use ringkv_base::config::QuorumErrors;
use ringkv_base::memory::job::NO_ROOM;
use ringkv_base::memory::working::Charge;
use ringkv_cluster::coordinator::SpeculativeRetry;
use ringkv_command::{Client, KillToken, Obstacle, RequestBatch, RuntimeConfig, Server, SessionState, Statistics};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};

use admission::{decode_limits, is_unauthenticated};
use buffers::READ_BYTES_MAX;
use connection::{Connection, LINGER, Received};
use durability::HeldReplies;
use lookahead::Lookahead;
use read_ahead::InputLimits;
use transport::Transport;

pub use admission::{Admission, MAX_CLIENTS_REPLY, NO_MEMORY_REPLY, PROTECTED_MODE_REPLY};
pub(crate) use disconnect::ignore_disconnect;
pub use in_memory::{inject_request, serve_in_memory};
pub use tls::{refuse_tls, serve_tls};
pub(crate) use turns::note_idle;
use worker::CurrentWorker;
pub use worker::{IncomingSessions, Worker};

/// Bytes of input after which other sessions run first: what a deep pipeline or a large value sends.
const LONG_BATCH_BYTES: usize = READ_BYTES_MAX / 2;

/// Serves one connection until the client leaves, is killed, breaks the protocol, or the server stops. The session
/// moves to another thread if this one is too busy.
pub async fn serve(server: Arc<Server>, client: Arc<Client>, socket: TcpStream, admission: Admission) {
    Session::new(server, client, Transport::Plain(socket), admission).serve().await;
}

/// Serves the connection of a client inside the node. It gets every error as a reply, whatever `quorum_errors` says.
pub(crate) async fn serve_local(server: Arc<Server>, client: Arc<Client>, socket: TcpStream) {
    let mut session = Session::new(server, client, Transport::Plain(socket), Admission::Open);
    session.state.quorum_errors = Some(QuorumErrors::Reply);
    session.serve().await;
}

/// What follows a batch.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BatchEnd {
    /// No complete request is left, so the session waits for bytes.
    Drained,
    /// The next batch follows.
    Continue,
    /// The next batch follows once this obstacle of its first command is gone.
    Held(Obstacle),
    /// The connection is closed.
    Close,
}

/// One connection and its state. Between two batches it may move to another thread.
struct Session {
    /// What all connections of this node share.
    server: Arc<Server>,
    /// The connection as other connections see it, such as in CLIENT LIST and CLIENT KILL.
    client: Arc<Client>,
    /// Whether the connection may be that of any client, or only that of another node.
    admission: Admission,
    /// What the connection's commands have set up, such as its database and its open transaction.
    state: SessionState,
    /// The socket, and the bytes that have arrived and are not decoded yet.
    connection: Connection,
    /// Counts the memory of the connection and of this session, without their buffers.
    _idle_memory: Charge,
    /// The requests that are decoded and not served yet.
    requests: Lookahead,
    /// The argument at which the next command continues, if an earlier batch has begun it or has ended before it.
    resume_at: Option<usize>,
    /// The keys that the open transaction has named, while replies wait for the events of expired keys.
    queued_keys: Option<Box<ringkv_command::NamedKeys>>,
    /// The batch that is being served. Its buffers and some of its fields outlast it.
    batch: RequestBatch,
    /// The replies to a peer that wait for the disk, while the session serves that peer's later requests.
    held: HeldReplies,
    /// The timer after which a read asks another replica. It is kept, since a new one would cost each read more.
    speculative_retry: SpeculativeRetry,
    /// When a killed session ends, even within a command or a pipeline. It is set once the session has noticed the kill.
    kill_deadline: Option<Instant>,
    /// The thread that serves the session, and whether it should move to another one.
    current_worker: CurrentWorker,
    /// How long the session has had its thread since it last let other sessions run.
    turn: turns::Turn,
}

/// Also runs if the session panics: the client gets no more messages and MONITOR output, and its place is free.
impl Drop for Session {
    fn drop(&mut self) {
        ringkv_command::stop_monitoring(&self.server, &self.client, &mut self.state);
        ringkv_command::unsubscribe_from_all(&self.server, &self.client, &mut self.state);
        if let Some(peer) = self.state.peer {
            self.server.replica.note_disconnection(peer);
            self.server.coordinator.claims.end_all_of(peer);
        }
        if self.client.account.is_evicted() {
            self.server.replica.activity.note_closed(&self.client.application());
        }
        self.server.clients.memory.input_turns.end(self.client.id);
        self.server.clients.disconnect(&self.client);
    }
}

/// A pipeline of commands that are quick one by one may take so long before other clients are served.
const TURN: Duration = Duration::from_millis(5);

impl Session {
    fn new(server: Arc<Server>, client: Arc<Client>, transport: Transport, admission: Admission) -> Self {
        let state = SessionState::new(&server);
        let requests = Lookahead::new(decode_limits(&server, &state), is_unauthenticated(&state));
        let mut batch = RequestBatch::default();
        batch.timer.set_turn(TURN);
        let idle_memory = server.replica.working_memory.charge_connection(transport.idle_bytes());
        Self {
            server,
            client,
            admission,
            state,
            connection: Connection::new(transport),
            _idle_memory: idle_memory,
            requests,
            resume_at: None,
            queued_keys: None,
            batch,
            held: HeldReplies::default(),
            speculative_retry: SpeculativeRetry::default(),
            kill_deadline: None,
            current_worker: CurrentWorker::on_this_thread(),
            turn: turns::Turn::default(),
        }
    }

    /// Serves the connection until it ends or moves to another thread.
    async fn serve(mut self) {
        let killed = self.client.kill_token.clone();
        match self.run(&killed).await {
            Ok(None) => {}
            Ok(Some(worker)) => worker.adopt(self),
            Err(error) => log_loss(&self.server, &self.client, &error),
        }
    }

    /// Serves the connection. Returns the worker that continues with it, or `None` if it has ended.
    async fn run(&mut self, killed: &KillToken) -> std::io::Result<Option<Arc<Worker>>> {
        let mut kill_signal = pin!(killed.killed());
        let hello_deadline = Instant::now() + LINGER;
        loop {
            // Wait for bytes.
            self.client.set_waiting();
            let Some(received) = self.receive(kill_signal.as_mut(), hello_deadline, killed).await? else { continue };
            self.client.set_busy();
            let count = match received {
                Received::Bytes(count) => count,
                // The client has just been sent replies, which it must not lose.
                Received::Killed if self.kill_deadline.is_some() => return self.close().await.map(|()| None),
                Received::Killed | Received::End => return Ok(None),
            };
            Statistics::add(&self.server.statistics.input_bytes, count);

            // Serve all requests that are complete.
            if self.serve_batches(killed).await? == BatchEnd::Close {
                Box::pin(self.send_held(0, killed)).await?;
                return self.close().await.map(|()| None);
            }

            // The beginning of a request may be left, and has to fit into memory.
            let Self { server, client, state, connection, .. } = self;
            connection.check_input(InputLimits { server, client, state })?;
            if connection.has_counted_input()
                && !Box::pin(pressure::wait_for_input_room(server, client, state, connection.incomplete_bytes())).await
            {
                return Box::pin(self.refuse_input(killed)).await.map(|()| None);
            }

            // Share the threads with other sessions.
            if let Some(worker) = self.current_worker.check_migration() {
                return Ok(Some(worker));
            }
            if count >= LONG_BATCH_BYTES {
                // More input may be there already, and the runtime would let this session continue with it for long.
                if self.state.peer.is_none() {
                    prefetch::disable_briefly();
                }
                self.turn.give_way(self.state.peer.is_some()).await;
            }
        }
    }

    /// Waits for bytes, and meanwhile sends what the client gets without a further request. `None` if held replies
    /// were sent in place of that. Where only nodes are admitted, the handshake has to come by `hello_deadline`.
    #[inline]
    async fn receive(
        &mut self,
        kill_signal: Pin<&mut impl Future<Output = ()>>,
        hello_deadline: Instant,
        killed: &KillToken,
    ) -> std::io::Result<Option<Received>> {
        if !self.held.is_empty() {
            return Box::pin(self.receive_while_held(kill_signal, killed)).await;
        }
        if self.gets_pushes() {
            return self.receive_with_pushes(kill_signal, killed).await.map(Some);
        }
        let refusal = match self.admission {
            Admission::PeersOnly(refusal) if self.state.peer.is_none() => refusal,
            Admission::Open | Admission::PeersOnly(_) => {
                return self.connection.receive(kill_signal, killed).await.map(Some);
            }
        };
        match timeout_at(hello_deadline, self.connection.receive(kill_signal, killed)).await {
            Ok(received) => received.map(Some),
            Err(_) => self.reject(refusal, killed).await.map(|()| Some(Received::End)),
        }
    }

    /// Closes the connection after its last reply. An evicted client is not waited for.
    async fn close(&mut self) -> std::io::Result<()> {
        if self.client.account.is_evicted() {
            return Ok(());
        }
        self.client.update_info(|client_info| client_info.is_closing = true);
        self.connection.close().await
    }

    /// Refuses a request that does not fit into memory. Its rest is not decoded, so the connection ends.
    async fn refuse_input(&mut self, killed: &KillToken) -> std::io::Result<()> {
        self.connection.drop_input();
        self.server.metrics.errors.add("OOM");
        self.server.replica.activity.note_refused(&self.client.application(), 1);
        self.connection.send(&[&reply::encoded_error(&NO_ROOM)], None, None, killed).await?;
        self.close().await
    }

    /// Refuses and closes a connection.
    async fn reject(&mut self, refusal: &[u8], killed: &KillToken) -> std::io::Result<()> {
        Statistics::add(&self.server.statistics.rejected_connections, 1);
        self.connection.send(&[refusal], None, None, killed).await?;
        self.close().await
    }

    /// Serves what has arrived, until it is used up or the connection is to be closed.
    async fn serve_batches(&mut self, killed: &KillToken) -> std::io::Result<BatchEnd> {
        let mut waited = None;
        loop {
            let end = self.serve_batch(waited.take(), killed).await?;
            // Without this, a client that never stops sending would not notice the kill, and its unread bytes would
            // cost it replies.
            if killed.is_killed() && !self.may_go_on() {
                return Ok(BatchEnd::Close);
            }
            match end {
                BatchEnd::Drained | BatchEnd::Close => return Ok(end),
                BatchEnd::Held(obstacle) => {
                    waited = Box::pin(self.wait_out(obstacle, killed)).await;
                    if waited.is_none() {
                        return Ok(BatchEnd::Close);
                    }
                }
                // After long work for one client, other sessions run first.
                BatchEnd::Continue => {
                    prefetch::disable_briefly();
                    self.turn.give_way(self.state.peer.is_some()).await;
                }
            }
        }
    }

    /// Whether a killed session has something to finish, and time left for it: a command that has begun, or, when the
    /// node stops, all that has arrived. Libraries repeat a pipeline if none of it was answered, but fail if a part was.
    #[cold]
    fn may_go_on(&mut self) -> bool {
        let is_begun = self.resume_at.is_some_and(|from| from > 0);
        let is_draining = self.server.shutdown.is_cancelled() && self.state.peer.is_none();
        (is_begun || is_draining)
            && !self.client.account.is_evicted()
            && Instant::now() < *self.kill_deadline.get_or_insert_with(|| Instant::now() + LINGER)
    }
}

/// Logs why a connection has ended: as a warning if it has exceeded a limit.
fn log_loss(server: &Server, client @ Client { id, address, .. }: &Client, error: &std::io::Error) {
    match error.kind() {
        ErrorKind::QuotaExceeded => {
            server.replica.activity.note_closed(&client.application());
            tracing::warn!(client = id, %address, name = client.application(), %error, "closed a client");
        }
        _ => tracing::debug!(client = id, %address, %error, "connection lost"),
    }
}

/// When to close a client that does not take its replies. No limits for peers: they take them, or are known to be down.
fn output_limits<'a>(server: &'a Server, state: &SessionState) -> Option<&'a RuntimeConfig> {
    state.peer.is_none().then_some(&server.runtime_config)
}
