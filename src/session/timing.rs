//! Counts the time of each batch in the node's metrics.

use std::time::Duration;

use ringkv_base::util::phases::{Phase, PhaseTimer};
use ringkv_command::catalog::table;
use ringkv_command::{Client, RequestBatch, Served, Server, SessionState};
use tokio::time::Instant;

use super::lookahead::Lookahead;
use super::turns;

/// How a batch was served.
#[derive(Clone, Copy)]
pub(super) struct Measured {
    /// When its dispatch began.
    pub(super) began: Instant,
    /// Whether its dispatch has left work for other nodes or threads.
    pub(super) has_pending: bool,
}

/// Adds the batch to the node's statistics, and to the slow log if it was slow. A command that was alone in its
/// batch took all the time; the commands of a pipeline share the time that none of them took alone.
/// Returns whether it counts toward the node's activity.
#[inline(never)]
pub(super) fn record_batch(
    server: &Server,
    client: &Client,
    state: &SessionState,
    requests: &Lookahead,
    batch: &mut RequestBatch,
    Measured { began, has_pending }: Measured,
    phases: Option<&mut PhaseTimer>,
) -> bool {
    let timer = &mut batch.timer;
    let commands = timer.command_count();
    let is_activity = state.peer.is_none() && (timer.current().is_of_applications() || commands != 1);
    client.progress.end_request();
    if commands > 0 {
        let elapsed = began.elapsed();
        let phases = phases.map(|phases| {
            phases.end_group_wait(elapsed);
            timer.note_waits(&phases.times);
            &*phases
        });
        let shared = timer.finish(elapsed, &server.metrics);
        let mut took = if commands == 1 { elapsed } else { shared };
        let mut latency = elapsed;
        let mut busy = elapsed;
        if let Some(phases) = phases.filter(|phases| !has_pending || phases.began != began) {
            let queued = began - phases.began;
            took += queued;
            latency += queued;
            busy = elapsed.saturating_sub(Duration::from_micros(phases.times.micros(Phase::Disk)));
        }
        if !has_pending && state.peer.is_none() {
            turns::count_batch(busy);
        }
        if is_activity {
            server.replica.activity.latencies.add(commands, latency, phases.map(|phases| &phases.times));
        }
        if server.metrics.slow_log.is_slow(took)
            && let Some((position, spec)) = timer.longest_request()
            && let Some(request) = &requests.at(position)
        {
            let (database, others) = (Some(state.database), commands - 1);
            let served = Served { spec, request, database, others, took, phases };
            ringkv_command::log_slow(server, client, state, served);
        }
    }
    timer.reset_longest();
    is_activity
}

/// Shows the request that waits for the end of an obstacle. Returns when that wait has begun.
#[cold]
pub(super) fn begin_wait(client: &Client, state: &SessionState, requests: &Lookahead) -> Instant {
    let now = Instant::now();
    if let Some((request, _)) = requests.current()
        && let Ok(spec) = table::resolve(request.args())
    {
        let key = spec.shown_keys(&request, Some(state.database), 1).pop();
        client.progress.begin_request(now, (spec.id, key.as_deref()));
    }
    now
}

/// A wait that has preceded a batch: for its turn, or for the end of an obstacle.
#[derive(Clone, Copy)]
pub(super) struct Waited {
    /// When the wait began.
    pub(super) since: Instant,
    /// The phase under which the slow log and the metrics show it.
    pub(super) phase: Phase,
}

impl Waited {
    /// The timer of the batch, which `began` when the wait ended.
    #[cold]
    pub(super) fn into_timer(self, client: &Client, began: Instant) -> PhaseTimer {
        let mut phases = PhaseTimer::new(self.since, Some(client.id));
        phases.spent_until(self.phase, began);
        phases
    }
}
