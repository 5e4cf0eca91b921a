//! What a session waits for between two batches, and the commands that run on their own.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringkv_base::codec::reply;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::topology::Quorum;
use ringkv_base::util::phases::{Phase, PhaseTimer};
use ringkv_command::{
    BlockingCommand, DeferredCommand, DeferredContext, KillToken, LargeValue, RdbStream, Served, WaitRequest,
};
use ringkv_command::{Obstacle, Purpose, await_blocked_clients, holding};
use tokio::time::{Instant, sleep};

use super::connection::{Connection, Received};
use super::durability::{HELD_BYTES_MAX, await_disk};
use super::read_ahead::InputLimits;
use super::timing::Waited;
use super::{BatchEnd, Session, log_loss, timing};

/// A command that ends its batch, and runs on its own once the commands before it have their replies.
pub(super) enum LoneCommand {
    /// It has to ask the whole cluster, as KEYS does.
    Deferred(Box<DeferredCommand>),
    /// It may have to wait for other clients, as BLPOP does.
    Blocking(Box<BlockingCommand>),
    /// WAIT waits for other replicas.
    Wait(Box<WaitRequest>),
    /// SYNC sends a file.
    Sync,
}

impl Session {
    /// Notes what the rules for hash tags mean for the next batch.
    #[inline(never)]
    pub(super) fn look_up_rules(&mut self) {
        if self.state.peer.is_some() {
            self.batch.conditions.change_of_rules = None;
            return;
        }
        // A hold of all keys ends only after new rules are in force, so it is read first.
        self.batch.conditions.change_of_rules = self.server.node.membership.tags.hold();
        let rules = &self.server.replica.topology.tagging.rules;
        let mut requests = (self.requests.position()..).map_while(|position| self.requests.at(position));
        self.state.may_qualify = self.state.may_qualify
            || self.batch.conditions.change_of_rules.is_some()
            || requests.any(|request| request.args().skip(1).any(|word| rules.tag_of(word).is_some()));
    }

    /// Waits until the obstacle of the next request is gone. `None` if the session is killed during CLIENT PAUSE.
    pub(super) async fn wait_out(&mut self, obstacle: Obstacle, killed: &KillToken) -> Option<Waited> {
        let Self { server, client, state, requests, batch, .. } = self;
        let since = timing::begin_wait(client, state, requests);
        let ahead = (requests.position()..).map_while(|position| requests.at(position));
        let phase = match obstacle {
            Obstacle::Pause => tokio::select! {
                biased;
                () = server.pause.wait_until_over() => Phase::Throttle,
                () = killed.killed() => return None,
            },
            Obstacle::ChangeOfRules => tokio::select! {
                biased;
                () = holding::wait(server, batch.conditions.change_of_rules) => Phase::Throttle,
                () = killed.killed(), if !killed.is_killed() => Phase::Throttle,
            },
            Obstacle::BlockedClients => {
                batch.served_keys = await_blocked_clients(server, state, ahead).await;
                Phase::Queue
            }
            Obstacle::ColdValues => {
                batch.cold.wait(server, state, client.id, ahead).await;
                Phase::Disk
            }
        };
        Some(Waited { since, phase })
    }

    /// The quorum with which a read of any key sees the connection's own updates.
    fn read_quorum(&self) -> Quorum {
        let coordinator = &self.server.coordinator;
        match self.batch.recent_updates.is_recent(coordinator.replica.wall.now()) {
            true => self.state.quorum.after_updates(coordinator.quorum()),
            false => self.state.quorum,
        }
    }

    /// Whether the session goes on while the replies of its batch wait for the disk.
    pub(super) fn serves_while_held(&self) -> bool {
        self.state.peer.is_some()
            && self.server.node.persistence.disk().is_some_and(|disk| disk.has_room_in_next_sync())
            && !is_on(Mutation::LinkWaitsForEachSync)
    }

    /// Puts the replies of a batch behind those that are held.
    pub(super) async fn hold(&mut self, out: &[u8], large: Vec<LargeValue>, killed: &KillToken) -> io::Result<()> {
        self.held.append(out, large);
        self.send_held(HELD_BYTES_MAX, killed).await
    }

    /// Waits for the disk and sends held replies, until at most `bytes_left` are held.
    pub(super) async fn send_held(&mut self, bytes_left: usize, killed: &KillToken) -> io::Result<()> {
        while self.held.bytes() > bytes_left {
            let replies = poll_fn(|context| self.held.poll_release(context)).await?;
            self.send(&replies.out, 0, replies.large, killed).await?;
        }
        Ok(())
    }

    /// Waits for input. Returns `None` if it has sent held replies instead. Before the session ends, it sends them all.
    pub(super) async fn receive_while_held(
        &mut self,
        kill_signal: Pin<&mut impl Future<Output = ()>>,
        killed: &KillToken,
    ) -> io::Result<Option<Received>> {
        tokio::select! {
            biased;
            replies = poll_fn(|context| self.held.poll_release(context)) => {
                let replies = replies?;
                self.send(&replies.out, 0, replies.large, killed).await.map(|()| None)
            }
            received = self.connection.receive(kill_signal, killed) => {
                if let Ok(Received::End | Received::Killed) = received {
                    self.send_held(0, killed).await?;
                    self.close().await?;
                    return Ok(Some(Received::End));
                }
                received.map(Some)
            }
        }
    }

    /// Serves the command at which a batch has ended, and waits for the disk. The batch `began` after it had been
    /// `queued` for so long.
    pub(super) async fn serve_lone_command(
        &mut self,
        command: LoneCommand,
        began: Instant,
        queued: Duration,
        killed: &KillToken,
    ) -> io::Result<BatchEnd> {
        self.send_held(0, killed).await?;
        if !holding::uses_keys(self.batch.timer.current()) {
            self.client.progress.end_using_keys();
        }
        let end = match command {
            LoneCommand::Deferred(command) => return self.run_deferred(*command, began, queued).await,
            LoneCommand::Blocking(command) => Box::pin(self.block(*command, killed)).await,
            LoneCommand::Sync => Box::pin(self.sync(killed)).await,
            LoneCommand::Wait(request) => Box::pin(self.wait(*request, killed)).await,
        };
        if let Some(hold) = self.server.node.persistence.hold_replies(began) {
            await_disk(hold, &mut PhaseTimer::new(began, None)).await?;
        }
        Ok(end)
    }

    /// Runs the command that was dispatched last, which has to ask the whole cluster. It is timed alone.
    async fn run_deferred(
        &mut self,
        command: DeferredCommand,
        batch_began: Instant,
        queued: Duration,
    ) -> io::Result<BatchEnd> {
        let quorum = self.read_quorum();
        let spec = self.batch.timer.current();
        let reply_at = self.batch.out.len();
        let Self { server, client, state, batch, requests, .. } = self;
        let request = requests.current().map(|(request, _)| request);
        let database = Some(state.database);
        let key = request.as_ref().and_then(|request| ringkv_command::first_key(state, (spec, request), database));
        let mut phases = PhaseTimer::new(Instant::now(), Some(client.id));
        phases.times.add(Phase::Throttle, queued);
        client.progress.begin_request(phases.began, (spec.id, key.as_deref()));
        phases.measure(pin!(command.run(DeferredContext { server, client, state, quorum, batch }))).await;
        if let Some(hold) = server.node.persistence.hold_replies(batch_began) {
            await_disk(hold, &mut phases).await?;
        }
        client.progress.end_request();
        let took = phases.began.elapsed();
        server.metrics.add_deferred(spec.id, took, &batch.out[reply_at..]);
        if let Some(error) = batch.out[reply_at..].strip_prefix(b"-") {
            batch.timer.pressure.note_error(Some(spec), ringkv_command::error_code(error));
        }
        let took = took + queued;
        if spec.is_of_applications() {
            server.replica.activity.latencies.add(1, took, Some(&phases.times));
        }
        if let Some(request) = request.as_ref().filter(|_| server.metrics.slow_log.is_slow(took)) {
            let served = Served { spec, request, database, others: 0, took, phases: Some(&phases) };
            ringkv_command::log_slow(server, client, state, served);
        }
        self.requests.advance(&self.server.replica.store);
        Ok(if self.closes_for_quorum_error() { BatchEnd::Close } else { BatchEnd::Continue })
    }

    /// Serves a blocking command: until it is done, or the client leaves or is killed. As in Redis, the wait counts
    /// neither as the command's time nor for the slow log.
    async fn block(&mut self, command: BlockingCommand, killed: &KillToken) -> BatchEnd {
        let quorum = self.read_quorum();
        let mut slots = command.updated_slots();
        // Sentinel tells by its last key which application a client belongs to.
        self.client.progress.begin_request(Instant::now(), (self.batch.timer.current().id, Some(command.first_key())));
        self.client.progress.end_request();
        let tag_changes = self.server.replica.topology.tagging.changes;
        let limits = InputLimits { server: &self.server, client: &self.client, state: &self.state };
        // The command has left the query buffer, and counts by itself while it waits.
        if let Err(error) = self.connection.check_input(limits) {
            log_loss(&self.server, &self.client, &error);
            return BatchEnd::Close;
        }
        let _charge = self.client.account.charge(
            Purpose::Arguments,
            self.requests.current().map_or(0, |(request, _)| request.frame_len()),
            0,
        );
        let connection = Mutex::new(&mut self.connection);
        let left = || until_left(&connection, limits, killed);
        let Some(reply) = ringkv_command::serve_blocking(&self.server, &self.client, quorum, command, left).await
        else {
            return BatchEnd::Close;
        };
        let tagging = &self.server.replica.topology.tagging;
        if let Some((request, _)) = self.requests.current().filter(|_| tagging.changes != tag_changes) {
            slots.extend(request.args().map(|word| tagging.rules.slot_of(word)));
        }
        self.batch.record_updates(&self.server.coordinator, &slots);
        self.server.metrics.add_deferred(self.batch.timer.current().id, Duration::ZERO, &reply.bytes);
        self.client.record_command(self.state.last_command, self.server.replica.wall.now());
        self.batch.push_encoded(&reply);
        self.requests.advance(&self.server.replica.store);
        if self.closes_for_quorum_error() { BatchEnd::Close } else { BatchEnd::Continue }
    }

    /// Serves SYNC, no faster than the client reads. A file that cannot be completed lacks its end.
    async fn sync(&mut self, killed: &KillToken) -> BatchEnd {
        let began = Instant::now();
        let mut file = RdbStream::new(Arc::clone(&self.server), self.state.sync_options);
        let mut has_begun = false;
        let sent = async {
            while let Some(piece) = file.next_piece().await? {
                if let Some(hold) = self.server.node.persistence.hold_replies(began)
                    && !hold.await
                {
                    return Err(io::Error::other("ERR the disk has failed"));
                }
                if killed.is_killed() {
                    break;
                }
                has_begun |= piece != RdbStream::KEEP_ALIVE;
                self.send(&piece, 0, Vec::new(), killed).await?;
                tokio::task::yield_now().await;
            }
            Ok(())
        };
        match sent.await {
            Ok(()) => {}
            Err(error) if has_begun => tracing::warn!(client = self.client.id, %error, "cannot complete an RDB file"),
            Err(error) => reply::error(&mut self.batch.out, &error.to_string()),
        }
        self.server.metrics.add_deferred(self.batch.timer.current().id, began.elapsed(), &self.batch.out);
        BatchEnd::Close
    }

    /// Serves WAIT, which may take for ever: until it is done, or the client leaves or is killed. If the client has left, the
    /// replicas still get the time to reply, since the requests behind a WAIT that need not block are carried out.
    async fn wait(&mut self, request: WaitRequest, killed: &KillToken) -> BatchEnd {
        let began = Instant::now();
        let limits = InputLimits { server: &self.server, client: &self.client, state: &self.state };
        let connection = Mutex::new(&mut self.connection);
        let given_up = async {
            until_left(&connection, limits, killed).await;
            sleep(limits.server.replica.config.request_timeout()).await;
        };
        tokio::select! {
            biased;
            () = ringkv_command::wait(&self.server, request, &mut self.batch) => {
                self.server.metrics.add_deferred(self.batch.timer.current().id, began.elapsed(), &[]);
                BatchEnd::Continue
            }
            () = killed.killed() => BatchEnd::Close,
            () = given_up => BatchEnd::Close,
        }
    }
}

/// Reads ahead for a client that waits, until it leaves, exceeds a limit or is killed. The lock lets one wait ask several times.
pub(super) async fn until_left(connection: &Mutex<&mut Connection>, limits: InputLimits<'_>, killed: &KillToken) {
    tokio::select! {
        biased;
        () = killed.killed() => {}
        closed = poll_fn(|context| connection.lock().poll_closed(context, limits)) => {
            if let Err(error) = closed {
                log_loss(limits.server, limits.client, &error);
                killed.kill();
            }
        }
    }
}
