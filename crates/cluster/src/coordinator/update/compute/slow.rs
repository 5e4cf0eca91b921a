//! Updates and queries that take too long for a thread that serves clients. Their run is dropped, and repeated on
//! another thread.

use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::codec::reply;
use ringkv_base::memory::job::{self, Halt, Job};
use ringkv_base::time::UnixMs;
use ringkv_base::timeouts::RENEWALS_PER_TIMEOUT;
use ringkv_base::util::lanes::{Lane, Owner};
use ringkv_base::util::phases::Phase;
use ringkv_base::util::task::block_on;
use ringkv_store::StoredRecord;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::executor::{KeyListings, RunScope};
use super::guesses::{Guesses, may_fail_on_guess};
use super::run::RunResult;
use crate::coordinator::UpdateEngine;
use crate::coordinator::update::proposer::queued_update::QueuedUpdate;
use crate::coordinator::update::proposer::renewals::report_progress;
use crate::coordinator::update::two_rounds::proposal::Proposal;
use crate::coordinator::update::two_rounds::round::Retries;
use crate::coordinator::update::{LocalResult, Update};
use crate::handler::CurrentValue;

/// Carries out one attempt of a slow proposal. It keeps its keys, so only updates of these wait for it.
pub(in crate::coordinator::update) async fn propose(
    engine: Arc<UpdateEngine>,
    mut proposal: Proposal,
    retries: Retries,
) {
    if proposal.pause().is_zero() {
        proposal.begin_wait(Phase::Throttle);
    }
    let owner = proposal.updates().first().map_or(Owner::Unknown, QueuedUpdate::owner);
    let job =
        proposal.job.get_or_insert_with(|| Job::new(&engine.replica.working_memory, Lane::Updates, owner)).clone();
    if engine.replica.topology.is_unreplicated() {
        let (keys, mut updates) = proposal.into_parts();
        let apply = move || {
            engine.apply_local(&mut updates, true);
            if updates.is_empty() {
                engine.release_keys(&keys, false);
            }
        };
        return job.complete(apply).await;
    }
    let postponed_at = (job.halt() == Some(Halt::Postponed)).then(Instant::now);
    let arrived_at = proposal.updates().iter().map(|update| update.arrived_at).min();
    let coordinator = Arc::clone(&engine.coordinator);
    let (_running, dropped) = oneshot::channel::<()>();
    let attempt = job.run(move || {
        if let Some(at) = postponed_at {
            proposal.extend_time_limit(at.elapsed());
        }
        block_on(async {
            tokio::select! {
                biased;
                _ = dropped => {}
                () = engine.run_round(vec![proposal], &retries, None) => {}
            }
        });
    });
    // A wait for memory can outlast the patience of the clients' nodes, whose decisions would then wait behind it.
    let reports = async {
        while let (Some(arrived_at), Some(Halt::Postponed)) = (arrived_at, job.halt()) {
            report_progress(&coordinator, arrived_at.elapsed());
            sleep(coordinator.replica.config.request_timeout() / RENEWALS_PER_TIMEOUT).await;
        }
        std::future::pending::<()>().await;
    };
    tokio::select! {
        biased;
        () = attempt => {}
        () = reports => {}
    }
}

impl UpdateEngine {
    /// Carries out an open update that names no key, and returns its reply.
    ///
    /// # Errors
    /// It needs these keys, as far as this node's own copies show. Nothing was done.
    pub async fn update_without_keys(self: &Arc<Self>, command: &Update) -> Result<Bytes, Vec<Bytes>> {
        let is_slow = |result: &RunResult| match self.replica.topology.is_unreplicated() || result.more_keys.is_empty()
        {
            true => result.is_too_slow(),
            // The proposer of its first keys finds the others.
            false => may_fail_on_guess(&self.coordinator, &[], &result.more_keys),
        };
        let (result, reply) = self.run_unqueued(command, &[], self.replica.wall.now(), is_slow).await;
        if result.final_error().is_some() {
            return Ok(reply);
        }
        if !result.more_keys.is_empty() {
            return Err(result.more_keys);
        }
        let must_wait = self.coordinator.would_leave(&result.messages);
        self.coordinator.publish_all(&result.messages);
        if must_wait {
            self.coordinator.arrival_of_messages().await;
        }
        Ok(reply)
    }

    /// Runs an update on these records of its keys, and once more on another thread if it `is_slow`. Nothing is written.
    pub(super) async fn run_unqueued(
        self: &Arc<Self>,
        command: &Update,
        records: &[Option<StoredRecord>],
        now: UnixMs,
        is_slow: impl FnOnce(&RunResult) -> bool,
    ) -> (RunResult, Bytes) {
        let (mut result, mut out) = self.run_on_records(command, records, now, false);
        if is_slow(&result) {
            let (engine, command, records) = (Arc::clone(self), command.clone(), records.to_vec());
            let job = Job::new(&self.replica.working_memory, Lane::Updates, Owner::current());
            (result, out) = job.complete(move || engine.run_on_records(&command, &records, now, true)).await;
        }
        let reply = match result.final_error() {
            Some(error) => reply::encoded_error(&error),
            None => self.replica.working_memory.hold(out),
        };
        (result, reply)
    }

    /// Carries out an update that uses no key and runs no script, and appends its reply to `out`. If the reply has to wait for its
    /// messages, it is left to [`Self::update_without_keys`].
    pub fn update_without_keys_now(&self, command: &Update, out: &mut Vec<u8>) -> LocalResult {
        let (result, reply) = self.run_on_records(command, &[], self.replica.wall.now(), true);
        if self.coordinator.would_leave(&result.messages) {
            return LocalResult::NotHere;
        }
        self.coordinator.publish_without_keys(&result.messages);
        out.extend_from_slice(&reply);
        LocalResult::Done
    }

    fn run_on_records(
        &self,
        command: &Update,
        records: &[Option<StoredRecord>],
        now: UnixMs,
        may_block: bool,
    ) -> (RunResult, Vec<u8>) {
        let listings = &KeyListings::default();
        let current: Vec<_> = records.iter().map(|record| CurrentValue::of(record.as_ref()?)).collect();
        let guesses = (may_block && command.is_open() && !self.replica.topology.is_unreplicated())
            .then(|| Guesses::new(&self.coordinator, false, now));
        let scope = RunScope { guesses: guesses.as_ref(), ..self.scope(may_block, listings) };
        loop {
            let mut out = Vec::new();
            let mut result = command.with_ref(|update| self.run_on(update, &current, scope, now, &mut out));
            // Its changes are never written, and a later run must not wait for them.
            result.pending_growth = None;
            if result.final_error().is_some()
                || job::halt() == Some(Halt::Postponed)
                || scope
                    .guesses
                    .is_none_or(|guesses| guesses.end_run(&command.keys, &mut result.more_keys, &mut result.peeked))
            {
                return (result, out);
            }
        }
    }
}
