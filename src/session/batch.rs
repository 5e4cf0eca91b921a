//! Serves one batch of requests. [`Session::serve_batch`] has four steps. It dispatches the commands, runs the work
//! that they have queued, waits for the disk, and sends the replies.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringkv_base::codec::{ProtocolError, Request, reply};
use ringkv_base::time::UnixMs;
use ringkv_base::util::phases::{Phase, PhaseTimer};
use ringkv_cluster::coordinator::{Cost, Operation, pass_throttle};
use ringkv_command::{
    Caller, Flow, Invocation, KillToken, NamedKeys, Obstacle, PauseScope, Plan, ReplyMode, Server, StageResults,
    Stages, Start, Statistics, read_strictly,
};
use ringkv_peer::{HELLO_COMMAND, UpdateResult};
use smallvec::smallvec;
use tokio::time::{Instant, sleep};

use super::admission::{Admission, decode_limits, is_unauthenticated};
use super::durability::{await_disk, reads_only_synced_keys};
use super::read_ahead::InputLimits;
use super::timing::{self, Measured, Waited};
use super::wait::{LoneCommand, until_left};
use super::{BatchEnd, Session, buffers, due_events, login, prefetch, pressure, sampling, turns};

/// A single operation with a shorter value is not throttled. Even if all clients send one at once, each ends in time.
const THROTTLED_BYTES_MIN: usize = (4 << 10) + 1;

/// Why the dispatch of a batch has stopped.
pub(super) enum DispatchEnd {
    /// The batch has all its commands, and this follows it.
    Batch(BatchEnd),
    /// The batch ends with a command that runs on its own.
    LoneCommand(LoneCommand),
}

/// Whether all commands of a batch have been carried out.
#[derive(PartialEq, Eq)]
enum PlanEnd {
    /// All have their replies.
    Complete,
    /// All have their replies, and the results of the plan are on W disks already.
    Durable,
    /// A blocking command has to wait. The next batch begins with it.
    TakenBack,
}

impl Session {
    /// Serves the next batch of the requests that have arrived. The session may have `waited` for its first command.
    pub(super) async fn serve_batch(&mut self, mut waited: Option<Waited>, killed: &KillToken) -> io::Result<BatchEnd> {
        // Decode what has arrived. A busy thread then serves its sessions in turn, and an idle one prefetches the keys
        // of several sessions together. Meanwhile the client may be killed, or its user changed.
        let is_single = self.requests.refill(self.connection.input(), &self.server.replica.store) == 1;
        if turns::must_queue() && !self.is_urgent(is_single) {
            waited.get_or_insert_with(|| Waited { since: Instant::now(), phase: Phase::Throttle });
            Box::pin(turns::wait()).await;
            if killed.is_killed() && !self.may_go_on() {
                return Ok(BatchEnd::Close);
            }
        } else if is_single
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
        let awaits_events = NamedKeys::are_wanted(&self.server, &self.state);
        if awaits_events && !is_single {
            Box::pin(due_events::publish_before_messages(self)).await;
        }

        // Dispatch the commands. Those that need no other node have their replies afterwards.
        let start @ Start { instant: began, now } = Start::at(&self.server);
        // This comes first, so that a new lock of a restore is either seen by the batch or waits for it.
        self.client.progress.begin_using_keys(now);
        self.batch.out = buffers::acquire_output();
        self.batch.begin(&self.server, &mut self.state, now);
        let first_request = self.requests.position();
        // The timer notes what the batch waits for. Most batches wait for nothing, and have none.
        let mut phases = waited.map(|waited| waited.into_timer(&self.client, began));
        let database = self.state.database;
        let mut dispatched = self.dispatch_batch(now);
        let has_lone_command = matches!(dispatched, DispatchEnd::LoneCommand(_));
        let mut asked_events = awaits_events.then(|| due_events::ask(self, first_request, database, has_lone_command));

        // Run the work that the other commands have queued, which completes their replies.
        let has_pending = self.batch.has_pending();
        let mut last_shown = self.server.node.persistence.last_change();
        if has_pending {
            let phases = phases.get_or_insert_with(|| PhaseTimer::new(began, Some(self.client.id)));
            if self.run_work(start, phases, &mut last_shown).await == PlanEnd::TakenBack {
                dispatched = DispatchEnd::Batch(BatchEnd::Continue);
            }
        }
        self.batch.cold.end_batch();
        // No reply shows that a key has expired before its event has left. A deferred command has yet to read its keys.
        let is_deferred = matches!(dispatched, DispatchEnd::LoneCommand(LoneCommand::Deferred(_)));
        if !is_deferred && let Some(events) = asked_events.take() {
            Box::pin(due_events::publish(&self.server, &self.client, events)).await;
        }
        if self.closes_for_quorum_error() {
            dispatched = DispatchEnd::Batch(BatchEnd::Close);
        }

        // No reply leaves before the disk has the changes that it rests on. A peer's session goes on meanwhile, and
        // may keep the acks of notices for its next reply. A command that runs on its own waits for the disk later.
        let may_keep_acks = matches!(dispatched, DispatchEnd::Batch(BatchEnd::Drained)) && !has_pending;
        let keeps_acks = self.batch.acks.end_batch(&mut self.batch.out, may_keep_acks);
        let are_replies_complete = matches!(dispatched, DispatchEnd::Batch(_)) && !keeps_acks;
        if are_replies_complete
            && !self.shows_only_synced_keys(first_request)
            && let Some(hold) = self.server.node.persistence.hold_replies_up_to(last_shown, began)
        {
            if self.serves_while_held() {
                self.held.add_hold(hold);
            } else {
                if !has_pending {
                    self.client.progress.begin_request(began, self.batch.awaited());
                }
                await_disk(hold, phases.get_or_insert_with(|| PhaseTimer::new(began, None))).await?;
            }
        }

        // Count the batch in the statistics. If a command such as BLPOP or KEYS has ended it, that is served now.
        let Self { server, client, state, requests, batch, .. } = self;
        let measured = Measured { began, has_pending };
        let is_activity = timing::record_batch(server, client, state, requests, batch, measured, phases.as_mut());
        let end = match dispatched {
            DispatchEnd::Batch(end) => end,
            DispatchEnd::LoneCommand(command) => {
                let queued = phases.map_or(Duration::ZERO, |phases| began - phases.began);
                let end = Box::pin(self.serve_lone_command(command, began, queued, killed)).await?;
                if let Some(events) = asked_events {
                    Box::pin(due_events::publish(&self.server, &self.client, events)).await;
                }
                end
            }
        };
        if self.resume_at.is_none_or(|argument| argument == 0) {
            self.client.progress.end_using_keys();
        }
        if is_activity {
            sampling::count(&self.server, &self.client, self.state.database, &self.requests, first_request);
        }

        // A client whose commands have met full memory is slowed down.
        if self.batch.timer.pressure.any() {
            sampling::note_error(self, first_request);
            Box::pin(pressure::respond(&self.server, &self.client, &mut self.batch)).await;
        }

        // Let go of the served requests, so that an idle connection keeps no buffer. Then send the replies, and behind
        // them the messages of a subscriber.
        if end == BatchEnd::Drained {
            self.state.detach_transaction();
            self.requests.release();
        }
        if self.state.subscriber.is_some() {
            Box::pin(self.append_pushes()).await?;
        }
        self.send_replies(killed).await.map(|()| end)
    }

    /// Whether the replies of the batch may go ahead of a sync that is due, because they show none of its changes.
    #[inline]
    fn shows_only_synced_keys(&self, first_request: usize) -> bool {
        // A command that continues in the next batch has sent a part of its reply, and is the current request.
        let is_last_begun = self.resume_at.is_some_and(|argument| argument > 0);
        let mut served = first_request..self.requests.position() + usize::from(is_last_begun);
        self.state.peer.is_none()
            && self.server.node.persistence.may_reads_go_ahead()
            && served.all(|position| {
                self.requests.at(position).is_some_and(|request| reads_only_synced_keys(&self.server, &request))
            })
    }

    /// Whether the next batch is served before those of the clients that wait for their turns.
    #[cold]
    fn is_urgent(&self, is_single: bool) -> bool {
        self.state.peer.is_some()
            || is_single && self.requests.current().is_some_and(|(request, _)| turns::is_urgent(&request))
    }

    /// Dispatches commands until none is left or the batch has to end. This is the hottest loop of all, so it is
    /// compiled separately from the state machine around it, with [`ringkv_command::dispatch`] inlined.
    #[inline(never)]
    pub(super) fn dispatch_batch(&mut self, now: UnixMs) -> DispatchEnd {
        use DispatchEnd::Batch;
        self.state.begin_batch(|| self.requests.may_contain_prefix());
        if self.server.replica.topology.has_tags() {
            self.look_up_rules();
        }
        self.batch.conditions.requests_left = self.requests.left();
        let store = &self.server.replica.store;
        let pause = self.server.pause.scope();
        let mut served = 0;
        let end = loop {
            // The batch may have to end before the next request.
            let Some((request, slot)) = self.requests.current() else { break Batch(self.end_after_last_request()) };
            if self.batch.is_full()
                && !self.batch.may_join(&request)
                && !ringkv_command::may_follow_blocking(&self.batch, &self.state, &request)
            {
                break Batch(BatchEnd::Continue);
            }
            let resume_at = self.resume_at.take().unwrap_or_default();
            if let Some(refusal) = self.refusal(&request) {
                Statistics::add(&self.server.statistics.rejected_connections, 1);
                self.batch.out.extend_from_slice(refusal);
                break Batch(BatchEnd::Close);
            }
            if pause.is_some_and(|scope| resume_at == 0 && self.is_paused(scope, &request)) {
                self.resume_at = Some(0);
                break Batch(BatchEnd::Held(Obstacle::Pause));
            }
            if self.state.reply_mode == ReplyMode::SkipNext {
                self.state.reply_mode = ReplyMode::Skipping;
            }

            // The command is dispatched. If it has not ended, the next batch comes back to it.
            let server = &*self.server;
            let state = &mut self.state;
            let login_before = (state.peer, state.authenticated);
            let invocation = Invocation { request: &request, slot, resume_at };
            let flow = ringkv_command::dispatch(server, &self.client, state, invocation, now, &mut self.batch);
            match flow {
                Flow::Next | Flow::EndBatch => {
                    self.batch.timer.track_longest(self.requests.position(), request.frame_len());
                }
                Flow::Tentative => self.batch.place_tentative(self.requests.position(), served),
                Flow::Barrier => {
                    self.resume_at = Some(resume_at);
                    break Batch(BatchEnd::Continue);
                }
                Flow::Hold(obstacle) => {
                    self.resume_at = Some(resume_at);
                    break Batch(BatchEnd::Held(obstacle));
                }
                Flow::Resume(argument) => {
                    self.resume_at = Some(argument);
                    break Batch(BatchEnd::Continue);
                }
                Flow::Defer(_) | Flow::Block(_) | Flow::Wait(_) | Flow::Sync | Flow::Close => {}
            }
            served += 1;
            // A client that has logged in, and a peer that has introduced itself, may send longer requests.
            if (state.peer, state.authenticated) != login_before {
                self.requests.set_limits(decode_limits(server, state), is_unauthenticated(state));
            }

            // The session moves on to the next request, unless the command still needs its own. A command whose reply
            // is skipped ends its batch, since the replies of a batch are sent or dropped together.
            let is_skipped = self.state.reply_mode == ReplyMode::Skipping;
            match flow {
                Flow::Defer(command) => break DispatchEnd::LoneCommand(LoneCommand::Deferred(command)),
                Flow::Block(command) => break DispatchEnd::LoneCommand(LoneCommand::Blocking(command)),
                Flow::Next if !is_skipped => {
                    // This variant owns nothing, and to drop it would be a call for each command.
                    std::mem::forget(flow);
                    self.requests.advance(store);
                }
                flow => {
                    self.requests.advance(store);
                    break match flow {
                        Flow::Tentative if !is_skipped => continue,
                        Flow::Wait(request) => DispatchEnd::LoneCommand(LoneCommand::Wait(request)),
                        Flow::Sync => DispatchEnd::LoneCommand(LoneCommand::Sync),
                        Flow::Close => Batch(BatchEnd::Close),
                        _ => Batch(BatchEnd::Continue),
                    };
                }
            }
        };
        if served > 0 {
            self.batch.served_keys.end_batch();
        }
        // Commands that may be taken back are counted once it is known how many of them stand.
        match self.batch.is_tentative() {
            true => self.batch.count_tentative(served),
            false => Statistics::add(&self.server.statistics.commands, served),
        }
        self.client.record_command(self.state.last_command, now);
        self.client.record_queue(self.state.queue_size());
        end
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

    /// Whether a CLIENT PAUSE with this `scope` makes the request wait.
    fn is_paused(&self, scope: PauseScope, request: &Request<'_>) -> bool {
        self.state.peer.is_none() && scope.holds(request, &self.server, &self.state)
    }

    /// What follows a batch that has dispatched all decoded requests.
    fn end_after_last_request(&mut self) -> BatchEnd {
        // Commands that are taken back would have to be answered before the protocol error behind them.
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

    /// Runs the work that the commands have queued. Raises `last_shown` to the number of the last change at this node
    /// that their replies may rest on.
    async fn run_work(&mut self, start: Start, phases: &mut PhaseTimer, last_shown: &mut u64) -> PlanEnd {
        self.client.progress.begin_request(phases.began, self.batch.awaited());
        let plan = self.batch.take_plan(&self.server, &self.state, start.now);
        let awaits_sync = self.server.node.persistence.syncs_always();
        let written_key = if awaits_sync { plan.written_key().cloned() } else { None };
        let Self { server, state, batch, speculative_retry, .. } = self;
        let coordinator = &server.coordinator;
        let mut end = PlanEnd::Complete;
        match plan {
            Plan::StrictRead(read, quorum) => {
                let reads = std::slice::from_ref(&read);
                let outcomes = phases.measure(pin!(read_strictly(server, batch, quorum, reads, true, start.now))).await;
                batch.finish(outcomes, Vec::new());
            }
            // The single writes of several clients leave in one message.
            Plan::Operation(write, quorum) if prefetch::decide_to_coalesce(coordinator, quorum, &write) => {
                let (outcome, wait) = coordinator.submit(write).await;
                phases.group_wait = Some(wait);
                batch.finish_single(&outcome);
            }
            Plan::Operation(operation, quorum) => {
                let run = async {
                    let (_ticket, start) = throttle(server, &operation, start).await;
                    speculative_retry.set_start(start.instant);
                    let pending = coordinator.start_for(state.client_quorum(quorum), smallvec![operation], start.now);
                    pending.wait_one(speculative_retry).await
                };
                let outcome = phases.measure(pin!(run)).await;
                batch.finish_single(&outcome);
            }
            Plan::LongCommand => {
                phases.measure(Box::pin(batch.unfinished.long_command.run(Arc::clone(coordinator))).as_mut()).await;
            }
            Plan::Stages(stages) => end = phases.measure(pin!(self.run_stages(stages, start))).await,
        }

        // To wait for what other clients have changed meanwhile would cost a second sync.
        let persistence = &self.server.node.persistence;
        *last_shown = match written_key {
            _ if end == PlanEnd::Durable => *last_shown,
            Some(key) => persistence.last_change_of(&key).max(*last_shown),
            None => persistence.last_change(),
        };
        end
    }

    /// Runs the stages of a batch, and then its joined commands.
    async fn run_stages(&mut self, stages: Stages, start: Start) -> PlanEnd {
        let Self { server, state, batch, speculative_retry, .. } = self;
        let caller = Caller { server, state, batch, speculative_retry };
        let StageResults { outcomes, updated, taken_back } = stages.run(caller, start).await;
        let has_only_updates = !updated.is_empty() && outcomes.is_empty() && !self.batch.has_joined();
        let is_durable = has_only_updates && updated.iter().all(UpdateResult::is_durable);
        if self.batch.has_joined() {
            Box::pin(self.serve_joined()).await;
        }
        self.batch.finish(outcomes, updated);

        let Some(position) = taken_back else { return if is_durable { PlanEnd::Durable } else { PlanEnd::Complete } };
        self.requests.go_back(position, &self.server.replica.store);
        // No transaction was open at the blocking command, or that would have been queued.
        self.state.forget_transaction();
        self.resume_at = Some(0);
        PlanEnd::TakenBack
    }

    /// Serves the joined commands: those of one name at the end of the batch, such as WATCH or FT.SEARCH, which share
    /// their requests to other nodes. A client that has only closed its side still gets the replies of short searches.
    async fn serve_joined(&mut self) {
        let Self { server, client, state, batch, connection, .. } = self;
        let limits = InputLimits { server, client, state };
        let connection = Mutex::new(connection);
        let left = async {
            sleep(server.replica.config.request_timeout()).await;
            until_left(&connection, limits, &client.kill_token).await;
        };
        ringkv_command::serve_searches((server, client, state), batch, pin!(left)).await;
        ringkv_command::serve_joined(server, client, state, batch).await;
    }
}

/// Lets a single operation with a long value wait for its turn. Returns the turn, and the moment at which the operation starts.
async fn throttle(server: &Server, operation: &Operation, start: Start) -> (Option<impl Send + use<>>, Start) {
    if operation.value_bytes() < THROTTLED_BYTES_MIN {
        return (None, start);
    }
    let cost = Cost::of(std::slice::from_ref(operation), &[]);
    let (ticket, instant, now) = Box::pin(pass_throttle(&server.coordinator, cost)).await;
    (Some(ticket), Start { instant, now })
}
