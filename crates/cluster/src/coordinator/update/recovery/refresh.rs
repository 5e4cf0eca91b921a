//! Has single keys written again unchanged, under a ballot above all that this node has promised.
//!
//! A refresh goes to the proposer of its key, like any update. If each replica proposed its own, they would interrupt each other,
//! and the promises of each failed attempt would refuse further copies, which ask for further refreshes.

use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::util::task;
use tokio::task::{AbortHandle, JoinSet};

use crate::coordinator::deadline::Deadline;
use crate::coordinator::update::forwarding::Target;
use crate::coordinator::update::{Update, UpdateEngine};

/// How many keys are refreshed at a time. A replica that is behind may refuse thousands of copies in a second.
const RUNNING_MAX: usize = 64;

/// The refreshes that are under way, one for each key at most.
#[derive(Default)]
pub(in crate::coordinator::update) struct Refreshes(Vec<(Bytes, AbortHandle)>);

impl Refreshes {
    /// Begins as many of those that wait as it may. Call again when one of the `tasks` has ended.
    pub(in crate::coordinator::update) fn begin_waiting(
        &mut self,
        engine: &Arc<UpdateEngine>,
        tasks: &mut JoinSet<()>,
    ) {
        self.0.retain(|(_, task)| !task.is_finished());
        let is_running = |key: &Bytes| self.0.iter().any(|(running, _)| running == key);
        for key in engine.replica.forwarded.drain_refreshes(RUNNING_MAX - self.0.len(), is_running) {
            self.0.push((key.clone(), tasks.spawn(task::boxed(refresh(Arc::clone(engine), key)))));
        }
    }
}

/// If it fails, the next copy that is refused asks for another one.
async fn refresh(engine: Arc<UpdateEngine>, key: Bytes) {
    let target = is_on(Mutation::ReplicaProposesItsRefresh).then_some(Target::Proposer(engine.replica.number));
    let results = engine.forward(&[Update::refresh(key)], vec![target], &mut Deadline::default()).await;
    tracing::debug!(?results, "asked for the refresh of a key");
}
