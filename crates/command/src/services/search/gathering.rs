//! The client's node gives each shard to one searcher, and gathers their parts. The shards of one that fails go to others.

use std::sync::Arc;

use ringkv_base::memory::job::NO_ROOM;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::NodeNumber;
use ringkv_base::topology::{Shards, Topology};
use ringkv_base::util::lanes::Owner;
use ringkv_base::util::task::{boxed, join_all};
use ringkv_cluster::coordinator::{Deadline, QuorumError};
use ringkv_search::{Plan, SearchError, Shard};
use tokio::time::sleep;

use super::definitions::Defined;
use super::held_parts::HeldParts;
use super::indexes::{Indexes, require_quorum};
use super::messages::{Failure, Order, Part, Task};
use super::{remote, searcher};
use crate::errors::CommandError;
use crate::request::batch::quorum_errors::EncodedReply;

/// Why a request has no result.
pub(super) enum Unserved {
    /// This is its reply.
    Error(EncodedReply),
    /// The definition or the epoch has changed, so it has to begin again.
    Outdated,
}

impl From<CommandError> for Unserved {
    fn from(error: CommandError) -> Self {
        Self::Error(error.into())
    }
}

impl From<QuorumError> for Unserved {
    fn from(error: QuorumError) -> Self {
        Self::Error(error.into())
    }
}

impl From<SearchError> for Unserved {
    fn from(error: SearchError) -> Self {
        CommandError::text(error.to_string()).into()
    }
}

/// One attempt of a request on an index, in one epoch.
pub(super) struct Gathering<'a> {
    pub(super) indexes: &'a Indexes,
    pub(super) index: Defined,
    pub(super) topology: &'a Topology,
    pub(super) deadline: &'a mut Deadline,
}

impl<'a> Gathering<'a> {
    pub(super) fn new(indexes: &'a Indexes, index: Defined, deadline: &'a mut Deadline) -> Self {
        Self { indexes, index, topology: &indexes.coordinator.replica.topology, deadline }
    }

    /// Has a task carried out for each shard once. `plan` is that of its search.
    ///
    /// Parts wait here for each other, and their sizes are not known beforehand. If they find no room, they are dropped, and gathered
    /// again when it is the turn of this request. So no request keeps memory while it waits for more.
    pub(super) async fn gather(&mut self, task: &Task, plan: Option<&Arc<Plan>>) -> Result<Vec<Part>, Unserved> {
        let (indexes, memory) = (self.indexes, &self.indexes.coordinator.replica.working_memory);
        let held = HeldParts::new(memory, true);
        let parts = self.attempt(task, plan, &held).await?;
        let Some(need) = held.into_lack() else { return Ok(parts) };
        drop(parts);
        let _turn = indexes.large_gathering.lock().await;
        if !memory.empty_reservation().wait_for(need).await {
            return Err(CommandError::text(NO_ROOM).into());
        }
        Box::pin(self.attempt(task, plan, &HeldParts::new(memory, false))).await
    }

    /// The parts that `held` has kept.
    async fn attempt(
        &mut self,
        task: &Task,
        plan: Option<&Arc<Plan>>,
        held: &HeldParts,
    ) -> Result<Vec<Part>, Unserved> {
        let (indexes, shards) = (self.indexes, self.topology.shards());
        let mut left: Vec<Shard> = shards.iter().map(|(shard, _)| shard).collect();
        let (mut parts, mut failed, mut building) = (Vec::new(), Vec::new(), Vec::new());
        let (mut waits, mut reason) = (self.topology.members().len() == 1, None);
        while !left.is_empty() {
            let mut nodes = self.able_nodes(reason.as_ref())?;
            nodes.retain(|node| !failed.contains(node) && !building.contains(node));
            let Some(assigned) = assign(shards, &left, &nodes) else {
                if building.is_empty() {
                    self.pause(reason.as_ref()).await?;
                    failed.clear();
                }
                waits |= !std::mem::take(&mut building).is_empty();
                continue;
            };
            let ask = |(node, shards): &(NodeNumber, Vec<Shard>)| {
                let index = (self.index.name.clone(), self.index.version);
                let order =
                    Order { epoch: self.topology.epoch, index, shards: shards.clone(), waits, task: task.clone() };
                match *node == indexes.coordinator.replica.number {
                    true => boxed(searcher::serve(indexes, order, plan.cloned(), Owner::current())),
                    false => boxed(remote::ask(indexes, *node, order)),
                }
            };
            // The job of this node has reserved room for its part, and for a reply that needs no other.
            let is_alone =
                parts.is_empty() && matches!(assigned[..], [(node, _)] if node == indexes.coordinator.replica.number);
            let keep = |part: Part| (is_alone || held.add(part.byte_len())).then_some(part);
            let asked: Vec<_> =
                assigned.iter().map(ask).map(|outcome| boxed(async { outcome.await.map(keep) })).collect();
            let outcomes = join_all(asked).await;
            left.clear();
            for ((node, shards), outcome) in assigned.into_iter().zip(outcomes) {
                match outcome {
                    Ok(part) => {
                        parts.extend(part);
                        continue;
                    }
                    Err(Failure::Refused(error)) => return Err(CommandError::text(error).into()),
                    Err(Failure::Building) => building.push(node),
                    Err(Failure::Outdated) => {
                        indexes.catch_up().await;
                        reason = Some(format!("{} has other members or indexes", self.topology.name(node)));
                        failed.push(node);
                    }
                    Err(Failure::Unavailable(_)) if is_on(Mutation::FailedSearcherIsLeftOut) && !parts.is_empty() => {
                        continue;
                    }
                    Err(Failure::Unavailable(why)) => {
                        reason = Some(why);
                        failed.push(node);
                    }
                }
                left.extend(shards);
            }
        }
        Ok(parts)
    }

    /// The nodes that can be searchers, the preferred ones first. Fails if too few replicas of some shard can be reached.
    fn able_nodes(&mut self, reason: Option<&String>) -> Result<Vec<NodeNumber>, Unserved> {
        let (coordinator, replica) = (&self.indexes.coordinator, &self.indexes.coordinator.replica);
        let version = self.indexes.definitions.read().get(&self.index.name).map(|(version, _)| version);
        if replica.topology.epoch != self.topology.epoch || version != Some(self.index.version) {
            return Err(if self.deadline.has_passed(coordinator, []) {
                self.no_quorum(reason)
            } else {
                Unserved::Outdated
            });
        }
        let mut nodes = coordinator.in_sync_nodes(&[]);
        require_quorum(self.topology, &nodes)?;
        // Each node prefers those behind it, so that all get a share of the searches.
        let is_late = |node| coordinator.silence().may_give_up(node) || replica.slow_nodes.contains(node);
        nodes.sort_unstable_by_key(|&node| {
            (!coordinator.is_reached_by(node), is_late(node), node < replica.number, node)
        });
        Ok(nodes)
    }

    /// Waits a little before all searchers are tried again, unless the request has to give up.
    async fn pause(&mut self, reason: Option<&String>) -> Result<(), Unserved> {
        let coordinator = &self.indexes.coordinator;
        if self.deadline.has_passed(coordinator, []) {
            return Err(self.no_quorum(reason));
        }
        sleep(coordinator.silence().check_interval()).await;
        Ok(())
    }

    fn no_quorum(&self, reason: Option<&String>) -> Unserved {
        QuorumError::TooFewForRead { answers: 0, needed: self.topology.quorum.stale_limit(), reason: reason.cloned() }
            .into()
    }
}

/// Gives each of some shards to the first of these nodes that keeps it. `None` if none keeps one of them.
fn assign(shards: &Shards, wanted: &[Shard], nodes: &[NodeNumber]) -> Option<Vec<(NodeNumber, Vec<Shard>)>> {
    let mut assigned: Vec<_> = nodes.iter().map(|&node| (node, Vec::new())).collect();
    for &shard in wanted {
        assigned.iter_mut().find(|(node, _)| shards.replicas(shard).contains(node))?.1.push(shard);
    }
    assigned.retain(|(_, shards)| !shards.is_empty());
    Some(assigned)
}
