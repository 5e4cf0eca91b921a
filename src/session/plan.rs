//! Runs the plan of a batch, which is all that its commands need from other nodes and threads.

use std::pin::pin;
use std::sync::Arc;

use parking_lot::Mutex;
use ringkv_base::util::phases::PhaseTimer;
use ringkv_cluster::coordinator::{Cost, Operation, StrictReads, pass_throttle};
use ringkv_command::{Caller, Plan, Server, StageResults, Stages, Start};
use smallvec::smallvec;
use tokio::time::sleep;

use super::read_ahead::InputLimits;
use super::wait::until_left;
use super::{Session, prefetch};

/// A lone operation with a shorter value is not throttled: one of each client that a node allows ends in time.
const THROTTLED_BYTES_MIN: usize = (4 << 10) + 1;

/// Whether all commands of a batch have been carried out.
#[derive(PartialEq, Eq)]
pub(super) enum PlanEnd {
    Complete,
    /// A blocking command has to wait. The next batch begins with it.
    TakenBack,
}

impl Session {
    /// Runs the plan, and completes the replies of the batch.
    pub(super) async fn run_plan(&mut self, plan: Plan, start: Start, phases: &mut PhaseTimer) -> PlanEnd {
        let Self { server, state, batch, speculative_retry, .. } = self;
        let coordinator = &server.coordinator;
        match plan {
            Plan::StrictRead(read, quorum) => {
                let mut reads = StrictReads::new(coordinator, quorum, std::slice::from_ref(&read));
                let outcomes = phases.measure(pin!(reads.read(false, start.now))).await;
                batch.finish_single(&outcomes[0]);
            }
            // The lone writes of several clients leave in one message.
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
            Plan::Stages(stages) => return phases.measure(pin!(self.run_stages(stages, start))).await,
        }
        PlanEnd::Complete
    }

    /// Runs the stages of a batch, and then the commands at its end that ask other nodes.
    async fn run_stages(&mut self, stages: Stages, start: Start) -> PlanEnd {
        let Self { server, state, batch, speculative_retry, .. } = self;
        let caller = Caller { server, state, batch, speculative_retry };
        let StageResults { outcomes, updated, taken_back } = stages.run(caller, start).await;
        if self.batch.has_joined() {
            Box::pin(self.serve_joined()).await;
        }
        self.batch.finish(outcomes, updated);

        let Some(position) = taken_back else { return PlanEnd::Complete };
        self.requests.go_back(position, &self.server.replica.store);
        // No transaction was open at the blocking command, or that would have been queued.
        self.state.forget_transaction();
        self.resume_at = Some(0);
        PlanEnd::TakenBack
    }

    /// Serves the commands at the end of the batch. A client that has only closed its side still gets the replies of short searches.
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

/// Lets a lone operation with a long value wait for its turn. Returns the turn, and the moment at which the operation starts.
async fn throttle(server: &Server, operation: &Operation, start: Start) -> (Option<impl Send + use<>>, Start) {
    if operation.value_bytes() < THROTTLED_BYTES_MIN {
        return (None, start);
    }
    let cost = Cost::of(std::slice::from_ref(operation), &[]);
    let (ticket, instant, now) = Box::pin(pass_throttle(&server.coordinator, cost)).await;
    (Some(ticket), Start { instant, now })
}
