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
//! * If no result comes, the client's node has the update decided by the ledgers, and repeats it if it has had no effect (`recovery.rs`).
//!
//! The proposer is only a preference; correctness does not depend on which node it is. Nodes that disagree about which
//! nodes are alive may both update a key, and so may a proposer that was given up but continues. Then the replicas'
//! promises make one of them start again. So no update is lost and none takes effect twice, as long as write quorums
//! meet (2W > N): a disagreement only costs time. If the write of a failed update is left on a replica that could not be reached, it
//! may take effect late. Therefore replicas never forget a promise, so that nothing older that the update has not seen
//! can have been acknowledged in the meantime (`store/updates/promise.rs`).
//!
//! A replica that must refuse a copy because of that has the key *refreshed*: the coordinator of the same node runs an
//! update that changes nothing, under a ballot above all that was promised.

mod attempt;
mod cluster_view;
mod commit_record;
mod decision;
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
mod recovery;
mod renewals;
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

use super::ledger::floors::FloorGuard;
use crate::coordinator::ConsistentHashingKvStore;
use crate::peer::{ReplyHold, UpdateResult};
use crate::replica::Replica;
use crate::ring::NodeNumber;

use decision::Decision;
use one_round::{Resolution, Schedule};
use queue::KeyQueues;
use queued_update::KeyClaims;
use recovery::{decide, forward_until_done, reword_after_doubt};
use replies::UpdateReply;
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

            held: Mutex::default(),
        }
    }

    /// Proposes updates, until the future is dropped.
    pub async fn run(self: Arc<Self>) {
        self.coordinator.write_finisher.get_or_init(|| Arc::<Self>::downgrade(&self));
        proposer::run(self).await;
    }

    /// Has the peers forward no further updates to this node, and returns when they have the results of the earlier ones.
    pub async fn finish_forwarded(&self) {
        stopping::announce(&self.replica, &*self.coordinator.peers).await;
    }

    /// Carries out updates, each of which names a key, and returns their results in order. Updates of one key take effect in order, unless one of them has to be repeated.
    pub async fn update(self: &Arc<Self>, mut updates: Vec<Update>) -> Vec<UpdateResult> {
        let rewrites = Rewrites::plan(&self.coordinator, &mut updates);
        let _floor = FloorGuard::new(&self.coordinator);
        if !self.allows_one_round() {
            return rewrites.finish(Box::pin(forward_until_done(self, &updates)).await);
        }
        let mut left = Vec::new();
        let mut places = Vec::new();
        let mut in_doubt = Vec::new();
        let result = |(place, resolution)| match resolution {
            Resolution::Ended(result) => result,
            Resolution::Lost => self.unknown_outcome(self.replica.number),
            Resolution::InDoubt(doubt) => {
                let (update, id, result) = *doubt;
                in_doubt.push((place, update, id));
                result
            }
            Resolution::TwoRounds(update, claims) => {
                left.push(*update);
                places.push((place, claims));
                UpdateResult::unchanged("")
            }
        };
        let mut results: Vec<_> = self.try_one_round(updates).await.into_iter().enumerate().map(result).collect();
        if !in_doubt.is_empty() {
            let doubts = in_doubt.iter().map(|(_, update, id)| id.doubt(update)).collect();
            for (decision, (place, update, _)) in decide(self, doubts).await.into_iter().zip(in_doubt.iter().cloned()) {
                match decision {
                    Decision::TookEffect(result) => results[place] = result,
                    Decision::NoEffect => {
                        let position = places.partition_point(|(other, _)| *other < place);
                        left.insert(position, update);
                        places.insert(position, (place, KeyClaims::new()));
                    }
                    Decision::Unknown => self.coordinator.indeterminate_keys.insert(&update.keys[0]),
                }
            }
        }
        if !left.is_empty() {
            for (result, (place, _claims)) in Box::pin(forward_until_done(self, &left)).await.into_iter().zip(places) {
                results[place] = result;
            }
            for (place, ..) in in_doubt {
                reword_after_doubt(&mut results[place]);
            }
        }
        rewrites.finish(results)
    }

    /// As [`Self::update`], for a single one.
    pub async fn update_one(self: &Arc<Self>, update: Update) -> UpdateResult {
        self.update(vec![update]).await.pop().unwrap_or_else(|| self.unknown_outcome(self.replica.number))
    }
}
