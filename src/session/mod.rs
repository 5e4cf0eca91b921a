//! A session serves one connection, from its first byte to its last.
//!
//! What arrives in one piece is one [`RequestBatch`]: its commands are dispatched, its plan runs (`plan.rs`), and all
//! replies leave in one write. The session serves nothing more of a client before its replies are sent, so a
//! slow reader costs the replies of one batch, and the requests that it sends meanwhile (`read_ahead.rs`).

mod admission;
mod buffers;
mod connection;
mod disconnect;
mod durability;
mod in_memory;
mod login;
mod lookahead;
mod pending_output;
mod plan;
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
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use ringkv_base::codec::{ProtocolError, Request, reply};
use ringkv_base::config::QuorumErrors;
use ringkv_base::memory::job::NO_ROOM;
use ringkv_base::memory::working::Charge;
use ringkv_base::time::UnixMs;
use ringkv_base::util::phases::PhaseTimer;
use ringkv_cluster::coordinator::SpeculativeRetry;
use ringkv_command::{
    BlockingCommand, Client, DeferredCommand, Flow, Invocation, KillToken, PauseScope, ReplyMode, RequestBatch,
    RuntimeConfig, Server, SessionState, Start, Statistics, WaitRequest,
};
use ringkv_peer::HELLO_COMMAND;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};

use admission::{decode_limits, is_unauthenticated};
use buffers::READ_BYTES_MAX;
use connection::{Connection, LINGER, Received};
use durability::{HeldReplies, await_disk};
use lookahead::Lookahead;
use plan::PlanEnd;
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

/// As [`serve`], for a client inside the node. It gets every error as a reply, whatever `quorum_errors` says.
pub(crate) async fn serve_local(server: Arc<Server>, client: Arc<Client>, socket: TcpStream) {
    let mut session = Session::new(server, client, Transport::Plain(socket), Admission::Open);
    session.state.quorum_errors = Some(QuorumErrors::Reply);
    session.serve().await;
}

/// One connection and its state. Between two batches it may move to another thread.
struct Session {
    server: Arc<Server>,
    client: Arc<Client>,
    admission: Admission,
    state: SessionState,
    connection: Connection,
    /// Counts the memory of the connection and of this session, without their buffers.
    _idle_memory: Charge,
    requests: Lookahead,
    /// Set if the next command has begun, or has to wait: the argument at which it continues.
    resume_at: Option<usize>,
    batch: RequestBatch,
    held: HeldReplies,
    speculative_retry: SpeculativeRetry,
    /// When a killed session ends even in the middle of a command or a pipeline. Set once the session finds that it was killed.
    kill_deadline: Option<Instant>,
    /// The thread that serves the session, and whether it should move to another one.
    current_worker: CurrentWorker,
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

/// The reason why a batch ended.
#[derive(PartialEq, Eq)]
enum BatchEnd {
    /// No complete command is left.
    Drained,
    /// There is more to do before the next read.
    Continue,
    /// A command has to ask the whole cluster.
    Deferred(Box<DeferredCommand>),
    /// A command may have to wait for other clients.
    Blocked(Box<BlockingCommand>),
    /// CLIENT PAUSE makes the next command wait.
    Paused,
    /// A WAIT command waits for other replicas.
    Wait(Box<WaitRequest>),
    /// SYNC sends a file.
    Sync,
    /// The connection is to be closed.
    Close,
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
            self.client.set_waiting();
            let refusal = match self.admission {
                Admission::PeersOnly(refusal) if self.state.peer.is_none() => Some(refusal),
                Admission::Open | Admission::PeersOnly(_) => None,
            };
            let received = match (self.gets_pushes(), refusal) {
                _ if !self.held.is_empty() => {
                    match Box::pin(self.receive_while_held(kill_signal.as_mut(), killed)).await? {
                        Some(received) => received,
                        None => continue,
                    }
                }
                (true, _) => self.receive_with_pushes(kill_signal.as_mut(), killed).await?,
                (false, None) => self.connection.receive(kill_signal.as_mut(), killed).await?,
                (false, Some(refusal)) => {
                    match timeout_at(hello_deadline, self.connection.receive(kill_signal.as_mut(), killed)).await {
                        Ok(received) => received?,
                        Err(_) => return self.reject(refusal, killed).await.map(|()| None),
                    }
                }
            };
            self.client.set_busy();
            let count = match received {
                Received::Bytes(count) => count,
                // It has just been sent replies, which it must not lose.
                Received::Killed if self.kill_deadline.is_some() => return self.close().await.map(|()| None),
                Received::Killed | Received::End => return Ok(None),
            };
            Statistics::add(&self.server.statistics.input_bytes, count);
            if self.serve_batches(killed).await? == BatchEnd::Close {
                Box::pin(self.send_held(0, killed)).await?;
                return self.close().await.map(|()| None);
            }
            self.connection.check_input(InputLimits {
                server: &self.server,
                client: &self.client,
                state: &self.state,
            })?;
            if self.connection.has_counted_input()
                && !Box::pin(pressure::wait_for_input_room(
                    &self.server,
                    &self.client,
                    &mut self.state,
                    self.connection.incomplete_bytes(),
                ))
                .await
            {
                return Box::pin(self.refuse_input(killed)).await.map(|()| None);
            }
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

    /// The refusal for `request` if only peers are admitted, and the sender is none and does not introduce itself as
    /// one.
    fn refusal(&self, request: &Request<'_>) -> Option<&'static [u8]> {
        match self.admission {
            Admission::Open => None,
            Admission::PeersOnly(refusal) => {
                let is_node =
                    self.state.peer.is_some() || request.arg(0).eq_ignore_ascii_case(HELLO_COMMAND.as_bytes());
                (!is_node).then_some(refusal)
            }
        }
    }

    /// Serves what has arrived, until it is used up or the connection is to be closed.
    async fn serve_batches(&mut self, killed: &KillToken) -> std::io::Result<BatchEnd> {
        let mut paused_at = None;
        loop {
            let end = self.serve_batch(paused_at.take(), killed).await?;
            // Without this, a client that never stops sending would not notice the kill, and its unread bytes would
            // cost it replies.
            if killed.is_killed() && !self.may_go_on() {
                return Ok(BatchEnd::Close);
            }
            match end {
                BatchEnd::Drained | BatchEnd::Close => return Ok(end),
                BatchEnd::Continue if self.batch.conditions.is_held => {
                    paused_at = Some(Box::pin(self.wait_for_rules(killed)).await);
                }
                BatchEnd::Continue if self.batch.blocked_clients.is_due() => {
                    paused_at = Some(Box::pin(self.wait_for_blocked_clients()).await);
                }
                BatchEnd::Continue if self.batch.cold.is_due() => {
                    paused_at = Some(Box::pin(self.wait_for_values()).await);
                }
                // After long work for one client, other sessions run first.
                BatchEnd::Continue
                | BatchEnd::Deferred(_)
                | BatchEnd::Blocked(_)
                | BatchEnd::Wait(_)
                | BatchEnd::Sync => {
                    prefetch::disable_briefly();
                    self.turn.give_way(self.state.peer.is_some()).await;
                }
                BatchEnd::Paused => {
                    paused_at = Some(timing::begin_pause(&self.client, &self.state, &self.requests));
                    tokio::select! {
                        biased;
                        () = self.server.pause.wait_until_over() => {}
                        () = killed.killed() => return Ok(BatchEnd::Close),
                    }
                }
            }
        }
    }

    /// Whether a killed session has something to finish, and time left for it: a command that has begun, or, when the node stops,
    /// all that has arrived. Libraries send a pipeline again if none of it was answered, but fail if a part was.
    #[cold]
    fn may_go_on(&mut self) -> bool {
        let is_begun = self.resume_at.is_some_and(|from| from > 0);
        let is_draining = self.server.shutdown.is_cancelled() && self.state.peer.is_none();
        (is_begun || is_draining)
            && !self.client.account.is_evicted()
            && Instant::now() < *self.kill_deadline.get_or_insert_with(|| Instant::now() + LINGER)
    }

    /// Dispatches what has arrived, waits for the operations that this starts, and sends the replies.
    async fn serve_batch(&mut self, paused_at: Option<Instant>, killed: &KillToken) -> std::io::Result<BatchEnd> {
        // Decode what has arrived. A busy thread then serves its sessions in turn, and an idle one prefetches their keys together.
        let is_alone = self.requests.refill(self.connection.input(), &self.server.replica.store) == 1;
        let mut queued_at = paused_at;
        if turns::must_queue() && !self.is_urgent(is_alone) {
            queued_at.get_or_insert_with(Instant::now);
            Box::pin(turns::wait()).await;
            if killed.is_killed() && !self.may_go_on() {
                return Ok(BatchEnd::Close);
            }
        } else if is_alone
            && prefetch::is_likely_served_here(&self.server.coordinator, &self.state, &self.batch, &self.requests)
        {
            prefetch::prefetch_single(&self.requests, &self.server.replica.store).await;
            if killed.is_killed() && !self.may_go_on() {
                return Ok(BatchEnd::Close);
            }
        }
        if self.state.login.is_outdated(self.server.users()) && !Box::pin(login::refresh(self, killed)).await {
            return Ok(BatchEnd::Close);
        }

        // Dispatch the commands. Those that need no other node have their replies afterwards.
        let start @ Start { instant: began, now } = Start::at(&self.server);
        // This comes first, so that a new lock of a restore is either seen by the batch or waits for it.
        self.client.progress.begin_using_keys(now);
        self.batch.out = buffers::acquire_output();
        self.batch.begin(&self.server, &mut self.state, now);
        let first = self.requests.position();
        // Most batches wait for nothing, and need no timer.
        let mut phases = queued_at.map(|at| timing::phases_after_turn(&self.client, &self.batch, at, began));
        let mut end = self.dispatch_batch(now);

        // Run what the other commands have queued, which completes their replies.
        let has_pending = self.batch.has_pending();
        if has_pending {
            let phases = phases.get_or_insert_with(|| PhaseTimer::new(began, Some(self.client.id)));
            self.client.progress.begin_request(phases.began, self.batch.awaited());
            let plan = self.batch.take_plan(&self.server, &self.state, now);
            if self.run_plan(plan, start, phases).await == PlanEnd::TakenBack {
                end = BatchEnd::Continue;
            }
        }
        self.batch.cold.end_batch();
        if self.closes_for_quorum_error() {
            end = BatchEnd::Close;
        }

        // No reply leaves before the disk has the changes that it rests on. A peer's session goes on meanwhile.
        let is_complete = matches!(end, BatchEnd::Drained | BatchEnd::Continue | BatchEnd::Paused | BatchEnd::Close);
        let keeps_acks = self.batch.acks.end_batch(&mut self.batch.out, end == BatchEnd::Drained && !has_pending);
        let sends_replies = is_complete && !keeps_acks;
        if sends_replies && let Some(hold) = self.server.node.persistence.hold_replies(began) {
            if self.serves_while_held() {
                self.held.add_hold(hold);
            } else {
                if !has_pending {
                    self.client.progress.begin_request(began, self.batch.awaited());
                }
                await_disk(hold, phases.get_or_insert_with(|| PhaseTimer::new(began, None))).await?;
            }
        }

        // Count the batch. A command that runs on its own, such as BLPOP or KEYS, has ended it and is served now.
        let Self { server, client, state, requests, batch, .. } = self;
        let is_activity =
            timing::record_batch(server, client, state, requests, batch, (began, has_pending), phases.as_mut());
        if !is_complete {
            let queued = phases.map_or(Duration::ZERO, |phases| began - phases.began);
            end = Box::pin(self.serve_last_command(end, (began, queued), killed)).await?;
        }
        self.note_batch_served(first, is_activity);
        if self.batch.timer.pressure.any() {
            sampling::note_error(self, first);
            Box::pin(pressure::respond(&self.server, &self.client, &mut self.batch)).await;
        }

        // Send the replies and a subscriber's messages. Mostly the socket takes them at once.
        if end == BatchEnd::Drained {
            self.release_input();
        }
        if self.state.subscriber.is_some() {
            Box::pin(self.append_pushes()).await?;
        }
        let mut out = std::mem::take(&mut self.batch.out);
        let large = self.batch.take_large();
        let mut sent = Ok(());
        let wants_replies = self.advance_reply_mode();
        if wants_replies && !self.held.is_empty() {
            sent = Box::pin(self.hold(&out, large, killed)).await;
        } else if wants_replies {
            let taken = if large.is_empty() { self.connection.try_send(&out) } else { 0 };
            Statistics::add(&self.server.statistics.output_bytes, taken);
            if taken < out.len() || !large.is_empty() {
                buffers::trim_output(&mut out);
                sent = Box::pin(self.send(&out, taken, large, killed)).await;
                // A peer that has closed its link has given up its requests.
                if self.state.peer.is_none() {
                    sent = sent.or_else(ignore_disconnect);
                }
            }
        }
        buffers::release_output(out);
        sent.map(|()| end)
    }

    /// Notes the end of a batch whose first request has this position.
    #[inline]
    fn note_batch_served(&mut self, first: usize, is_activity: bool) {
        if self.resume_at.is_none_or(|argument| argument == 0) {
            self.client.progress.end_using_keys();
        }
        if is_activity {
            sampling::count(&self.server, &self.client, self.state.database, &self.requests, first);
        }
    }

    /// Lets go of the requests that were served, so that an idle connection keeps no buffer.
    #[inline]
    fn release_input(&mut self) {
        self.state.detach_transaction();
        self.requests.release();
    }

    /// Whether the next batch is served before those of the clients that wait for their turns.
    #[cold]
    fn is_urgent(&self, is_alone: bool) -> bool {
        self.state.peer.is_some()
            || is_alone && self.requests.current().is_some_and(|(request, _)| turns::is_urgent(&request))
    }

    /// Whether the connection is to be closed in place of a NOQUORUM or INDETERMINATE among the batch's replies. If so, only
    /// the replies before that error are left.
    #[inline]
    fn closes_for_quorum_error(&mut self) -> bool {
        self.batch.take_quorum_error().is_some_and(|at| self.closes_at(at))
    }

    #[cold]
    fn closes_at(&mut self, error_at: usize) -> bool {
        let choice = self.state.quorum_errors.unwrap_or_else(|| self.server.runtime_config.quorum_errors());
        if choice == QuorumErrors::Reply || !self.wants_replies() {
            return false;
        }
        tracing::debug!(client = self.client.id, address = %self.client.address, "closing for lack of a quorum");
        self.batch.truncate(error_at);
        // The error may be an element of a long MGET, and a message must not take its place.
        ringkv_command::unsubscribe_from_all(&self.server, &self.client, &mut self.state);
        true
    }

    /// Whether the client wants the replies of the batch that has ended (CLIENT REPLY).
    fn wants_replies(&self) -> bool {
        matches!(self.state.reply_mode, ReplyMode::On | ReplyMode::SkipNext)
    }

    /// Returns the same, and ends a CLIENT REPLY SKIP whose command is complete.
    fn advance_reply_mode(&mut self) -> bool {
        let wants_replies = self.wants_replies();
        if self.state.reply_mode == ReplyMode::Skipping && self.resume_at.is_none() {
            self.state.reply_mode = ReplyMode::On;
        }
        wants_replies
    }

    /// Whether a pause with this `scope` makes the request wait. A command that has begun continues.
    fn is_paused(&self, scope: PauseScope, request: &Request<'_>, from: usize) -> bool {
        from == 0 && self.state.peer.is_none() && scope.holds(request, &self.server, &self.state)
    }

    /// Dispatches commands until none is left or the batch has to end. This is the hottest loop of all, so it is
    /// compiled separately from the state machine around it, with [`ringkv_command::dispatch`] inlined.
    #[inline(never)]
    fn dispatch_batch(&mut self, now: UnixMs) -> BatchEnd {
        self.state.begin_batch(|| self.requests.may_contain_prefix());
        if self.server.replica.topology.has_tags() {
            self.look_up_rules();
        }
        let store = &self.server.replica.store;
        self.batch.conditions.requests_left = self.requests.left();
        let (mut served, pause) = (0, self.server.pause.scope());
        let end = loop {
            let Some((request, slot)) = self.requests.current() else { break self.end_of_batch() };
            if self.batch.is_full()
                && !self.batch.may_join(&request)
                && !ringkv_command::may_follow_blocking(&self.batch, &self.state, &request)
            {
                break BatchEnd::Continue;
            }
            let from = self.resume_at.take().unwrap_or_default();
            if let Some(refusal) = self.refusal(&request) {
                Statistics::add(&self.server.statistics.rejected_connections, 1);
                self.batch.out.extend_from_slice(refusal);
                break BatchEnd::Close;
            }
            if pause.is_some_and(|scope| self.is_paused(scope, &request, from)) {
                self.resume_at = Some(from);
                break BatchEnd::Paused;
            }
            if self.state.reply_mode == ReplyMode::SkipNext {
                self.state.reply_mode = ReplyMode::Skipping;
            }
            let (server, client, state) = (&*self.server, &self.client, &mut self.state);
            let identity = (state.peer, state.authenticated);
            let flow = ringkv_command::dispatch(
                server,
                client,
                state,
                Invocation { request: &request, slot, resume_at: from },
                now,
                &mut self.batch,
            );
            match flow {
                Flow::Next | Flow::Yield => {
                    self.batch.timer.track_longest(self.requests.position(), request.frame_len());
                }
                Flow::Tentative => self.batch.place_tentative(self.requests.position(), served),
                Flow::Barrier => {
                    self.resume_at = Some(from);
                    break BatchEnd::Continue;
                }
                Flow::Resume(argument) => {
                    self.resume_at = Some(argument);
                    break BatchEnd::Continue;
                }
                Flow::Defer(_) | Flow::Block(_) | Flow::Wait(_) | Flow::Sync | Flow::Close => {}
            }
            served += 1;
            if (state.peer, state.authenticated) != identity {
                self.requests.set_limits(decode_limits(server, state), is_unauthenticated(state));
            }
            match flow {
                Flow::Defer(deferred) => break BatchEnd::Deferred(deferred),
                Flow::Block(command) => break BatchEnd::Blocked(command),
                Flow::Next if self.state.reply_mode != ReplyMode::Skipping => {
                    // It owns nothing, and to drop it would be a call for each command.
                    std::mem::forget(flow);
                    self.requests.advance(store);
                }
                flow => {
                    self.requests.advance(store);
                    break match flow {
                        Flow::Tentative if self.state.reply_mode != ReplyMode::Skipping => continue,
                        Flow::Wait(wait_request) => BatchEnd::Wait(wait_request),
                        Flow::Sync => BatchEnd::Sync,
                        Flow::Close => BatchEnd::Close,
                        _ => BatchEnd::Continue,
                    };
                }
            }
        };
        if served > 0 {
            self.batch.blocked_clients.end_batch();
        }
        match self.batch.is_tentative() {
            true => self.batch.count_tentative(served),
            false => Statistics::add(&self.server.statistics.commands, served),
        }
        self.client.record_command(self.state.last_command, now);
        self.client.record_queue(self.state.queue_size());
        end
    }

    /// Why a batch ends after all decoded requests were served.
    fn end_of_batch(&mut self) -> BatchEnd {
        if self.requests.has_error() && self.batch.is_tentative() {
            return BatchEnd::Continue;
        }
        match self.requests.take_error() {
            Some(error) => self.reply_protocol_error(&error),
            None if self.requests.may_have_more() => BatchEnd::Continue,
            None => BatchEnd::Drained,
        }
    }

    /// Replies with a protocol error. Where the next command begins is unknown, so the connection ends.
    fn reply_protocol_error(&mut self, error: &ProtocolError) -> BatchEnd {
        tracing::debug!(client = self.client.id, address = %self.client.address, %error, "broken framing");
        Statistics::add(&self.server.statistics.protocol_errors, 1);
        self.server.metrics.errors.add("ERR");
        reply::error(&mut self.batch.out, &format!("ERR Protocol error: {error}"));
        BatchEnd::Close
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
