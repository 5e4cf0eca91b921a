//! Updates: commands whose outcome depends on the current value of the key, such as INCR.
//!
//! What such a command does to a key is a plain function of the current value, which the [`Executor`] calls.
//! The [`UpdateEngine`] determines where and how often:
//!
//! * A key with one replica is changed there, under the lock of its slot (`local.rs`).
//! * With the default quorums, a replica tries an update of one key in one round (`one_round/`).
//! * Otherwise the command is forwarded to the key's *proposer*, the first replica of its preference list that is
//!   reachable and in sync (`forwarding.rs`). If that one cannot reach the others and has done nothing, the next one is
//!   asked. A DEL must not fail because another node does, so its coordinator is the proposer until another update gets
//!   in its way.
//! * At the proposer (`proposer.rs`), the updates of a key wait for one another (`queue.rs`), so that they hardly ever
//!   conflict at the replicas. Those that would wait for each other form a *group*: they are computed one after
//!   the other (`workspace.rs`), and the net result is written as one update (`proposal/`).
//! * The proposer reads the key from the replicas and writes the result (`round.rs`), under a ballot that they have
//!   promised (`store/updates/promise.rs`). Keys that are updated at the same time share messages, but none waits for another.
//! * The reply is kept until the node that forwarded the update has it (`replies.rs`): the link to that node may be
//!   about to come up.
//!
//! The proposer is only a preference; correctness does not depend on which node it is. Nodes that disagree about which
//! nodes are alive may both update a key, and so may a proposer that was given up but continues. Then the replicas'
//! promises make one of them start again. So no update is lost and none takes effect twice, as long as write quorums
//! meet (2W > N): a disagreement only costs time. An update whose proposer dies, or that cannot be reverted with
//! certainty, ends as INDETERMINATE, as any write does. If its write is left on a replica that could not be reached, it
//! may take effect late. Therefore replicas never forget a promise, so that nothing older that the update has not seen
//! can have been acknowledged in the meantime (`store/updates/promise.rs`).
//!
//! A replica that must refuse a copy because of that has the key *refreshed*: the coordinator of the same node runs an
//! update that changes nothing, under a ballot above all that was promised.

mod cluster_view;
mod commit_record;
mod distributed;
mod driver;
mod executor;
mod forward;
mod forwarding;
pub(super) mod key_write;
mod local;
mod one_round;
mod parts;
pub(super) mod prepare;
mod proposal;
mod proposer;
mod query;
mod queue;
mod queued_update;
mod repair;
mod replies;
mod request;
mod result;
mod rewrites;
mod round;
mod run;
mod settling;
mod slow;
mod stopping;
mod time_readings;
pub(super) mod transaction;
mod words;
mod working_copy;
mod workspace;

use std::sync::Arc;

use parking_lot::Mutex;

use crate::coordinator::ConsistentHashingKvStore;
use crate::peer::{ReplyHold, UpdateResult};
use crate::replica::Replica;
use crate::ring::NodeNumber;

use one_round::{Resolution, Schedule};
use queue::KeyQueues;
use replies::{UnconfirmedReplies, UpdateReply};
use rewrites::Rewrites;
use settling::Settling;

pub use executor::{ClusterReader, Executor, GroupKeys, KeyListing, KeyListings, Reading, RunScope};
pub use local::LocalResult;
pub use request::{
    Action, Keys, ScriptCall, ScriptCode, ScriptMode, ScriptOrigin, Step, StepRef, Traits, Transaction, Update,
    UpdateRef, WatchedKey,
};

/// Carries out the updates of this node's clients, and those that other nodes forward to it.
pub struct UpdateEngine {
    /// Reads and writes the replicas.
    pub coordinator: Arc<ConsistentHashingKvStore>,
    replica: Arc<Replica>,
    /// Knows the commands.
    pub executor: Arc<dyn Executor>,
    one_round: Mutex<Schedule>,
    /// The updates that wait for two rounds.
    queues: KeyQueues,
    settling: Settling,
    replies: UnconfirmedReplies,
    /// Replies to peers that wait for the disk, and have no task yet.
    held: Mutex<Vec<(ReplyHold, NodeNumber, Vec<UpdateReply>)>>,
}

impl UpdateEngine {
    /// The engine of a node. It needs [`Self::run`] for all but local updates.
    #[must_use]
    pub fn new(coordinator: Arc<ConsistentHashingKvStore>, executor: Arc<dyn Executor>) -> Self {
        Self {
            replica: Arc::clone(&coordinator.replica),
            coordinator,
            executor,
            one_round: Mutex::default(),
            queues: KeyQueues::default(),
            settling: Settling::default(),
            replies: UnconfirmedReplies::default(),
            held: Mutex::default(),
        }
    }

    /// Proposes updates, until the future is dropped.
    pub async fn run(self: Arc<Self>) {
        proposer::run(self).await;
    }

    /// Has the peers forward no further updates to this node, and returns when they have the results of the earlier ones.
    pub async fn finish_forwarded(&self) {
        stopping::announce(&self.replica, &*self.coordinator.peers).await;
    }

    /// Carries out updates, each of which names a key, and returns their results in order. Updates of one key take effect
    /// in order, unless a node fails meanwhile.
    pub async fn update(self: &Arc<Self>, mut updates: Vec<Update>) -> Vec<UpdateResult> {
        let rewrites = Rewrites::plan(&self.coordinator, &mut updates);
        if !self.allows_one_round() {
            return rewrites.finish(Box::pin(self.forward(&updates)).await);
        }
        let (mut left, mut places) = (Vec::new(), Vec::new());
        let result = |(place, resolution)| match resolution {
            Resolution::Ended(result) => result,
            Resolution::Lost => self.unknown_outcome(self.replica.number),
            Resolution::TwoRounds(update, claims) => {
                left.push(*update);
                places.push((place, claims));
                UpdateResult::unchanged("")
            }
        };
        let mut results: Vec<_> = self.try_one_round(updates).await.into_iter().enumerate().map(result).collect();
        if !left.is_empty() {
            for (result, (place, _claims)) in Box::pin(self.forward(&left)).await.into_iter().zip(places) {
                results[place] = result;
            }
            Box::pin(repair::wait_for_local_copies(self, &left)).await;
        }
        rewrites.finish(results)
    }

    /// As [`Self::update`], for a single one.
    pub async fn update_one(self: &Arc<Self>, update: Update) -> UpdateResult {
        self.update(vec![update]).await.pop().unwrap_or_else(|| self.unknown_outcome(self.replica.number))
    }
}
