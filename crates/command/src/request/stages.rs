//! Runs the stages of a batch: its reads or plain writes, then its updates, and then its messages.

use ringkv_base::time::UnixMs;
use ringkv_base::topology::Quorum;
use ringkv_base::util::phases::{self, Phase};
use ringkv_cluster::coordinator::{Cost, Operation, Operations, Outcomes, SpeculativeRetry, Update, pass_throttle};
use ringkv_peer::UpdateResult;
use tokio::time::Instant;

use super::batch::RequestBatch;
use super::batch::plan::Stages;
use super::strict_reads::read_strictly;
use super::updates::{run_batch, run_chain};
use crate::admin::client::state::SessionState;
use crate::admin::metrics::Statistics;
use crate::server::Server;
use crate::services::pubsub::in_order::{messages_with_updates, publish_rest, run_with_messages};

/// The moment at which a batch or a part of its work begins, by both clocks.
#[derive(Clone, Copy)]
pub struct Start {
    /// The moment for timeouts.
    pub instant: Instant,
    /// The moment for expiries and versions.
    pub now: UnixMs,
}

impl Start {
    /// The present moment at this server.
    #[inline]
    pub fn at(server: &Server) -> Self {
        let instant = Instant::now();
        Self { instant, now: server.replica.wall.now_at(instant) }
    }
}

/// The connection whose batch is run.
pub struct Caller<'a> {
    /// The node that it is connected to.
    pub server: &'a Server,
    /// What its commands have set up.
    pub state: &'a SessionState,
    /// The batch, which collects the replies.
    pub batch: &'a mut RequestBatch,
    /// Its timer for reads that a slow replica holds up.
    pub speculative_retry: &'a mut SpeculativeRetry,
}

/// What the stages of a batch have come to.
pub struct StageResults {
    /// One outcome for each operation.
    pub outcomes: Outcomes,
    /// One result for each update that was not taken back.
    pub updated: Vec<UpdateResult>,
    /// The position of a blocking command that has to wait. It and all later requests have to be dispatched again.
    pub taken_back: Option<usize>,
}

impl Stages {
    /// Runs the stages one after the other, and publishes the messages that follow them.
    pub async fn run(self, mut caller: Caller<'_>, mut start: Start) -> StageResults {
        let Self { operations, quorum, updates, updated_slots, has_open_update } = self;
        let server = caller.server;
        let coordinator = &server.coordinator;

        // A node with more work than it can finish in time lets the batch wait here, where that fails no request.
        let cost = Cost::of(&operations, &updates);
        let _ticket = if let Some(ticket) = coordinator.throttle.try_enter(cost, start.instant) {
            ticket
        } else {
            let (ticket, instant, now) = Box::pin(pass_throttle(coordinator, cost)).await;
            start = Start { instant, now };
            ticket
        };

        // The operations come first. Dispatch has made an update of each one that has to follow another command.
        let outcomes = match operations.is_empty() {
            true => Outcomes::new(),
            false => caller.run_operations(operations, quorum, !updates.is_empty(), start).await,
        };

        // The updates follow. If a blocking command among them finds nothing, they end before it.
        let updated = match updates.is_empty() {
            true => Vec::new(),
            false => Box::pin(run_updates(server, caller.batch, updates)).await,
        };
        let batch = caller.batch;
        let mut taken_back = None;
        if batch.is_tentative() {
            let end = batch.end_tentative(updated.len());
            Statistics::add(&server.statistics.commands, end.served);
            taken_back = end.taken_back;
        }
        if !updated_slots.is_empty() {
            batch.record_results(coordinator, updated_slots, if has_open_update { &updated } else { &[] });
        }

        // The messages that no update has carried leave last, so that their subscribers find what was written.
        if !batch.messages.queued.is_empty() {
            Box::pin(publish_rest(server, batch)).await;
        }
        if !batch.messages.sent.is_empty() {
            Box::pin(batch.count_receivers(coordinator)).await;
        }
        StageResults { outcomes, updated, taken_back }
    }
}

impl Caller<'_> {
    /// Runs reads or plain writes side by side, and answers the queries whose keys are among the reads.
    async fn run_operations(
        &mut self,
        operations: Operations,
        quorum: Quorum,
        have_updates_behind: bool,
        start: Start,
    ) -> Outcomes {
        let Self { server, state, batch, speculative_retry } = self;
        if batch.conditions.reads_strictly && operations[0].is_read() {
            phases::spent(Phase::Work);
            return Box::pin(read_strictly(server, batch, quorum, &operations, !have_updates_behind, start.now)).await;
        }
        let only_reads = batch.has_queries() && !have_updates_behind && operations.iter().all(Operation::is_read);
        let pending = server.coordinator.start_for(state.client_quorum(quorum), operations, start.now);
        phases::spent(Phase::Work);
        speculative_retry.set_start(start.instant);
        let outcomes = pending.wait_with(speculative_retry).await;
        batch.note_reads(&outcomes);
        if batch.has_queries() {
            Box::pin(batch.answer_queries(server, quorum, &outcomes, only_reads)).await;
        }
        outcomes
    }
}

/// Runs the updates of a batch in their order, together with the messages that stand between them.
async fn run_updates(server: &Server, batch: &mut RequestBatch, updates: Vec<Update>) -> Vec<UpdateResult> {
    phases::spent(Phase::Work);
    match messages_with_updates(server, batch, &updates) {
        0 if batch.is_tentative() => run_chain(server, updates, false).await,
        0 => run_batch(server, updates, batch.conditions.order).await,
        count => run_with_messages(server, batch, updates, count).await,
    }
}
