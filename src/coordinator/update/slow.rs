//! Updates and queries that take too long for a thread that serves clients. Their run is dropped, and repeated on
//! another thread.

use std::sync::Arc;

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};

use super::UpdateCommand;
use super::proposal::Proposal;
use super::round::Retries;
use super::run::RunResult;
use super::scope::{KeyListings, RunScope};
use crate::coordinator::ConsistentHashingKvStore;
use crate::handler::{CurrentValue, UpdateContext};
use crate::time::UnixMs;

/// The slow updates that a process runs at a time. Each may take the memory of a script; further ones wait.
static THREADS: Semaphore = Semaphore::const_new(8);

/// Does `work` on a thread that serves no clients.
pub async fn off_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let _permit = THREADS.acquire().await;
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime is stopping, and drops this task next.
        Err(_) => std::future::pending().await,
    }
}

/// Carries out one attempt of a slow proposal. It keeps its keys, so only updates of these wait for it.
pub(super) async fn propose(coordinator: Arc<ConsistentHashingKvStore>, proposal: Proposal, retries: Retries) {
    let (_running, dropped) = oneshot::channel::<()>();
    off_thread(move || {
        if coordinator.replica.topology.is_unreplicated() {
            let (keys, mut updates) = proposal.into_parts();
            coordinator.apply_local(&mut updates, true);
            return coordinator.release_keys(&keys, false);
        }
        Handle::current().block_on(async {
            tokio::select! {
                biased;
                _ = dropped => {}
                () = coordinator.run_round(vec![proposal], &retries) => {}
            }
        });
    })
    .await;
}

impl UpdateCommand {
    /// The reply of a query on these values, or the further keys that it needs; `None` if that takes long.
    pub(super) fn evaluate_quickly(
        &self,
        current: &[Option<CurrentValue<'_>>],
        now: UnixMs,
    ) -> Option<(Vec<u8>, Vec<Bytes>)> {
        let mut out = Vec::new();
        let more_keys = self.with_ref(|query| {
            let mut context = UpdateContext::new(query.args, query.keys, current, now, self.protocol, &mut out);
            context.is_interruptible = true;
            (self.update_fn)(&mut context, None);
            context.interruption.is_none().then_some(context.more_keys)
        })?;
        Some((out, more_keys))
    }

    /// The same on a thread that serves no clients, for the values of these records.
    pub(crate) async fn evaluate_slowly<R: Send + 'static>(
        self,
        records: Vec<Option<R>>,
        value_of: fn(&R) -> Option<CurrentValue<'_>>,
        now: UnixMs,
    ) -> (Vec<u8>, Vec<Bytes>) {
        off_thread(move || {
            let current: Vec<_> = records.iter().map(|record| value_of(record.as_ref()?)).collect();
            let mut out = Vec::new();
            let more_keys = self.evaluate(&current, now, &mut out);
            (out, more_keys)
        })
        .await
    }
}

impl ConsistentHashingKvStore {
    /// Carries out an open update that names no key, and returns its reply.
    ///
    /// # Errors
    /// It needs these keys, as far as this node's own copies show. Nothing was done.
    pub async fn update_without_keys(self: &Arc<Self>, command: &UpdateCommand) -> Result<Bytes, Vec<Bytes>> {
        let (mut result, mut out) = self.run_without_keys(command, false);
        if result.is_too_slow() {
            let (coordinator, command) = (Arc::clone(self), command.clone());
            (result, out) = off_thread(move || coordinator.run_without_keys(&command, true)).await;
        }
        if !result.more_keys.is_empty() {
            return Err(result.more_keys);
        }
        self.publish_all(&result.messages);
        Ok(out.into())
    }

    /// Carries out an update that uses no key and runs no script, and appends its reply to `out`.
    pub fn update_without_keys_now(&self, command: &UpdateCommand, out: &mut Vec<u8>) {
        let (result, reply) = self.run_without_keys(command, true);
        self.publish_all(&result.messages);
        out.extend_from_slice(&reply);
    }

    fn run_without_keys(&self, command: &UpdateCommand, may_block: bool) -> (RunResult, Vec<u8>) {
        let (listings, mut out) = (&KeyListings::default(), Vec::new());
        let scope = RunScope::new(self, may_block, listings);
        (command.with_ref(|update| update.run(&[], scope, self.replica.wall.now(), &mut out)), out)
    }
}
