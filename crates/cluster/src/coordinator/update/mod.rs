//! Updates: commands whose outcome depends on the current value of the key, such as INCR.
//!
//! What such a command does to a key is a plain function of the current value, which the [`Executor`] calls.
//! The [`UpdateEngine`] determines where and how often:
//!
//! * A key with one replica is changed there, under the lock of its slot (`compute/local.rs`).
//! * Otherwise a *proposer* carries it out. That is mostly its client's node (`forwarding/assigner.rs`). If it is another one, the command
//!   is forwarded there (`forwarding/`). If a proposer cannot reach the others and has done nothing, the next one is
//!   asked. A DEL must not fail because another node does, so its coordinator is the proposer until another update gets
//!   in its way.
//! * At the proposer (`proposer/`), the updates of a key wait for one another (`proposer/queue.rs`), so that they hardly ever
//!   conflict at the replicas. Those that would wait for each other form a *group*: they are computed one after
//!   the other (`compute/workspace.rs`), and the net result is written as one update (`two_rounds/proposal/`).
//! * With the default quorums, a replica tries a group in one round (`one_round/`).
//! * Otherwise the proposer reads the key from the replicas and writes the result (`two_rounds/round.rs`), under a ballot that they have
//!   promised (`store/updates/promise.rs`). Keys that are updated at the same time share messages, but none waits for another.
//! * If no result comes, the client's node has the update decided by the ledgers, and repeats it if it has had no effect (`recovery/`).
//!
//! The proposer is only a preference; correctness does not depend on which node it is. Nodes that disagree about which
//! nodes are alive may both update a key, and so may a proposer that was given up but continues. Then the replicas'
//! promises make one of them start again. So no update is lost and none takes effect twice, as long as write quorums
//! meet (2W > N): a disagreement only costs time. If the write of a failed update is left on a replica that could not be reached, it
//! may take effect late. Therefore replicas never forget a promise, so that nothing older that the update has not seen
//! can have been acknowledged in the meantime (`store/updates/promise.rs`).
//!
//! A replica that must refuse a copy because of that has the key *refreshed*: it sends the key's proposer an
//! update that changes nothing, under a ballot above all that was promised.

mod cluster_view;
mod compute;
mod forwarding;
mod one_round;
mod proposer;
mod recovery;
mod request;
pub(super) mod transaction;
pub(super) mod two_rounds;

use std::sync::Arc;

use parking_lot::Mutex;
use ringkv_base::ring::NodeNumber;
use ringkv_base::util::admission::{Admission, Ticket};
use ringkv_base::util::phases;
use ringkv_base::util::task::BoxedFuture;
use ringkv_base::util::wakeups::BatchSizes;
use ringkv_peer::{Place, ReplyHold, UpdateResult};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::deadline::Deadline;
use super::ledger::floors::FloorGuard;
use crate::coordinator::ConsistentHashingKvStore;
use crate::replica::Replica;

use compute::script_history::ScriptHistories;
use forwarding::Target;
use forwarding::assigner::{Assigner, allows_one_round};
use forwarding::batch_results::{BatchResults, OwnResults, Resolution};
use forwarding::crowding::Crowding;
use forwarding::recent_proposers::RecentProposers;
use forwarding::rewrites::Rewrites;
use forwarding::scripts::ForwardedScripts;
use one_round::{Departures, MissedKeys, Overlaps, RoundDeadlines};
use proposer::key_limit::KEYS_IN_FLIGHT_MAX;
use proposer::queue::{KeyQueues, UpdateGroup};
use proposer::queued_update::{QueuedUpdate, ReplyTo};
use proposer::replies::UpdateReply;
use proposer::waves::Waves;
use recovery::settling::Settling;
use recovery::{finish_returned, forward_until_done};
use request::RequestId;

pub(crate) use compute::executor::KeyListings;
pub use compute::executor::{ClusterReader, Executor, GroupKey, GroupKeys, KeyListing, RunScope};
pub use compute::guesses::Guess;
pub use compute::local::LocalResult;
pub use compute::script_history::ScriptHistory;
pub use request::result::KILLED;
pub use request::watched::WatchedKey;
pub use request::watched::{Registration, Seen};
pub use request::word_list::{Word, WordList};
pub use request::{
    Action, CalledLibrary, Keys, ScriptCall, ScriptCode, ScriptMode, ScriptOrigin, Step, StepRef, Traits, Transaction,
    Update, UpdateRef, YIELDED,
};

/// Carries out the updates of this node's clients, and those that other nodes forward to it.
pub struct UpdateEngine {
    /// Reads and writes the replicas.
    pub coordinator: Arc<ConsistentHashingKvStore>,
    replica: Arc<Replica>,
    /// Knows the commands.
    pub executor: Arc<dyn Executor>,
    /// The updates that wait for their keys.
    queues: KeyQueues,
    /// The groups that have their keys and need two rounds, until these begin.
    for_two_rounds: Mutex<Vec<UpdateGroup>>,
    /// How many updates the last rounds have had.
    round_sizes: BatchSizes,
    round_is_scheduled: Notify,
    round_deadlines: RoundDeadlines,
    departures: Departures,
    missed_keys: MissedKeys,
    crowding: Crowding,
    overlaps: Overlaps,
    waves: Mutex<Waves<QueuedUpdate>>,
    recent_proposers: RecentProposers,
    scripts: ForwardedScripts,
    script_histories: ScriptHistories,
    settling: Settling,
    /// For groups with open updates, for slow updates, and for settling. None of them waits for the others.
    open_keys: Arc<Admission>,
    slow_keys: Arc<Admission>,
    settled_keys: Arc<Admission>,
    /// Replies to peers that wait for the disk, and have no task yet.
    held: Mutex<Vec<(ReplyHold, NodeNumber, Vec<UpdateReply>)>>,
}

impl UpdateEngine {
    /// The engine of a node. It needs [`Self::run`] for all but local updates.
    #[must_use]
    pub fn new(coordinator: Arc<ConsistentHashingKvStore>, executor: Arc<dyn Executor>) -> Self {
        Self {
            replica: Arc::clone(&coordinator.replica),
            open_keys: Admission::with_limit(KEYS_IN_FLIGHT_MAX),
            slow_keys: Admission::with_limit(KEYS_IN_FLIGHT_MAX),
            settled_keys: Admission::with_limit(KEYS_IN_FLIGHT_MAX),
            coordinator,
            executor,
            for_two_rounds: Mutex::default(),
            round_sizes: BatchSizes::default(),
            round_is_scheduled: Notify::new(),
            round_deadlines: RoundDeadlines::default(),
            departures: Departures::default(),
            missed_keys: MissedKeys::default(),
            crowding: Crowding::default(),
            overlaps: Overlaps::default(),
            waves: Mutex::default(),
            scripts: ForwardedScripts::default(),
            script_histories: ScriptHistories::default(),
            recent_proposers: RecentProposers::default(),
            queues: KeyQueues::default(),
            settling: Settling::default(),

            held: Mutex::default(),
        }
    }

    /// Proposes updates, until the future is dropped.
    pub fn run(self: Arc<Self>) -> BoxedFuture<'static> {
        Box::pin(async move {
            self.coordinator.write_finisher.get_or_init(|| Arc::<Self>::downgrade(&self));
            let _tasks = one_round::spawn_tasks(&self);
            proposer::run(self).await;
        })
    }

    /// Whether this node is the proposer of no update at present.
    pub fn is_idle(&self) -> bool {
        self.queues.is_empty() && self.overlaps.is_empty()
    }

    /// Has the peers forward no further updates to this node, and returns when they have the results of the earlier ones.
    pub async fn finish_forwarded(&self) {
        proposer::stopping::announce(&self.replica, &*self.coordinator.peers).await;
    }

    /// Carries out updates, each of which names a key, and returns their results in order. Updates of one key take effect in order, unless one of them has to be repeated.
    pub fn update(self: &Arc<Self>, updates: Vec<Update>) -> impl Future<Output = Vec<UpdateResult>> {
        self.update_within(updates, Deadline::default())
    }

    /// The same for updates whose request may have its deadline already.
    async fn update_within(self: &Arc<Self>, mut updates: Vec<Update>, mut deadline: Deadline) -> Vec<UpdateResult> {
        let rewrites = Rewrites::plan(&self.coordinator, &mut updates);
        let _floor = FloorGuard::new(&self.coordinator);
        let (own, (positions, others)) = self.propose_own(updates);
        let mut forwarded = Vec::new();
        if !others.is_empty() {
            // The first attempts of this node's own updates may end much later.
            let mut deadline = deadline;
            forwarded = Box::pin(forward_until_done(self, &others, Vec::new(), &mut deadline)).await;
        }
        let Some((results, resolved)) = own else { return rewrites.finish(forwarded) };
        for (position, result) in positions.into_iter().zip(forwarded) {
            results.set(position, Resolution::Ended(result));
        }
        drop(results);
        let mut positions = Vec::new();
        let mut returned = Vec::new();
        let result = |(position, resolution)| match resolution {
            Resolution::Ended(result) => result,
            Resolution::Missing => self.unknown_outcome(self.replica.number),
            Resolution::Returned(update) => {
                positions.push(position);
                returned.push(*update);
                UpdateResult::unchanged("")
            }
        };
        let resolved = resolved.await.unwrap_or_default();
        if let Some((times, key)) = &resolved.last {
            phases::waited_for_update(times, key.as_ref(), None);
        }
        let mut results: Vec<_> = resolved.each.into_iter().enumerate().map(result).collect();
        if !returned.is_empty() {
            let finished = Box::pin(finish_returned(self, returned, &mut deadline)).await;
            for (position, result) in positions.into_iter().zip(finished) {
                results[position] = result;
            }
        }
        rewrites.finish(results)
    }

    /// Queues the updates of which this node is the proposer, without a copy for a further attempt. Returns where their results go
    /// if there are any, and the other updates with their positions.
    fn propose_own(self: &Arc<Self>, updates: Vec<Update>) -> (Option<OwnResults>, (Vec<usize>, Vec<Update>)) {
        let replica = &*self.replica;
        let count = updates.len();
        if !allows_one_round(replica) {
            return (None, (Vec::new(), updates));
        }
        let arrived_at = Instant::now();
        let assigner = Assigner::new(&self.coordinator, arrived_at);
        let is_own = |update: &Update| update.has_effect() && assigner.proposer_of(update) == Some(replica.number);
        let Some(first_own) = updates.iter().position(is_own) else { return (None, (Vec::new(), updates)) };
        let now = replica.wall.now_at(arrived_at);
        let (results, resolved) = BatchResults::new(count);
        let mut own = Vec::with_capacity(count - first_own);
        let mut others = (Vec::new(), Vec::new());
        for (position, update) in updates.into_iter().enumerate() {
            if position == first_own || position > first_own && is_own(&update) {
                let id = Some(RequestId::new(replica.next_id_at(now)));
                let reply_to = ReplyTo::Batch(Arc::clone(&results), position);
                own.push(QueuedUpdate { id, ..QueuedUpdate::arrived(update, reply_to, arrived_at) });
            } else {
                others.extend([(position, update)]);
            }
        }
        self.queues.submit(own);
        one_round::schedule(self);
        (Some((results, resolved)), others)
    }

    /// Waits until groups with open updates may be computed.
    async fn wait_for_open_keys(&self, turn: Option<Ticket>) -> Ticket {
        let _throttled = self.coordinator.throttle.count_wait();
        self.open_keys.wait_for_turn(turn).await
    }

    /// As [`Self::update_one`], for a pop that has a place in a wave at this proposer. Its keys can be updated at once.
    pub async fn update_in_wave(&self, update: Update, proposer: NodeNumber, place: Place) -> UpdateResult {
        let mut updates = [update];
        let rewrites = Rewrites::plan(&self.coordinator, &mut updates);
        let _floor = FloorGuard::new(&self.coordinator);
        let target = Some(Target::Wave(proposer, place));
        let results = forward_until_done(self, &updates, vec![target], &mut Deadline::default()).await;
        rewrites.finish(results).pop().unwrap_or_else(|| self.unknown_outcome(proposer))
    }

    /// As [`Self::update`], for a single one.
    pub async fn update_one(self: &Arc<Self>, update: Update) -> UpdateResult {
        self.update(vec![update]).await.pop().unwrap_or_else(|| self.unknown_outcome(self.replica.number))
    }
}
