//! Whether the nodes have the memory for a change. Each needs most right before the switch, with its present and its next slots.

use std::collections::BTreeMap;

use ringkv_base::config::MaxmemoryPolicy;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{NodeNumber, Slot, cached_ring};
use ringkv_base::topology::{ClusterState, Role};
use ringkv_base::util::vec_map::VecMap;
use ringkv_store::Footprint;

use super::messages::Status;
use super::progress::Statuses;
use crate::node::{Limits, Node};

/// So many bytes for each node.
pub(super) type BytesByNode = BTreeMap<NodeNumber, u64>;

/// What one node knows of the memory that a change takes: what it holds itself, and its part of what others get.
#[derive(Default)]
pub(super) struct Forecast {
    pub(super) total: BytesByNode,
    /// The part of that which cannot move to a disk.
    pub(super) unmovable: BytesByNode,
}

/// This node's forecast for the change that `next` would begin. Keys that may be evicted do not count.
pub(super) fn forecast(node: &Node, next: &ClusterState) -> Forecast {
    let replica = &*node.replica;
    let topology = &*replica.topology;
    let kept_percent = kept_percent(node);
    let indexed_percent = indexed_percent(node);
    let index_bytes_of = index_share(node);
    let after = cached_ring(next.switched(0).layout());
    let is_asked = |node: &&NodeNumber| next.member(**node).is_some_and(|member| member.process.is_some());
    let mut forecast = Forecast::default();
    for slot in Slot::all().filter(|&slot| topology.replicas(slot).contains(replica.number)) {
        let keys = replica.store.slot_footprint(slot);
        let index_bytes = index_bytes_of(keys.total());
        let unmovable = keys.unmovable() + keys.movable * indexed_percent / 100 + index_bytes;
        let mut add = |node: NodeNumber, reporters: usize| {
            let share = |bytes: usize| bytes as u64 * kept_percent / 100 / reporters as u64;
            *forecast.total.entry(node).or_default() += share(keys.total() + index_bytes);
            *forecast.unmovable.entry(node).or_default() += share(unmovable);
        };
        add(replica.number, 1);
        let replicas = topology.replicas(slot);
        for &node in after.preference_list(slot).iter().filter(|&&node| !replicas.contains(node)) {
            add(node, replicas.iter().filter(is_asked).count().max(1));
        }
    }
    forecast
}

/// The share of this node's large values in memory that search indexes keep there.
fn indexed_percent(Node { replica, .. }: &Node) -> usize {
    let large = replica.store.movable_bytes();
    100 * large.saturating_sub(replica.store.footprint().movable) / large.max(1)
}

/// The memory of the search indexes that belongs to so many bytes of this node's keys, on average.
fn index_share(Node { replica, memory, .. }: &Node) -> impl Fn(usize) -> usize {
    let indexes = memory.indexes.bytes();
    let all_keys = Slot::all().map(|slot| replica.store.slot_footprint(slot).total()).sum::<usize>().max(1);
    move |keys| usize::try_from(indexes as u128 * keys as u128 / all_keys as u128).unwrap_or(indexes)
}

/// The footprint of so many bytes, as other nodes have reported them.
pub(super) fn footprint(total: u64, unmovable: u64) -> Footprint {
    let [memory, unmovable] = [total, unmovable].map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
    let unmovable = if is_on(Mutation::AllKeysCanMoveToDisk) { 0 } else { unmovable };
    Footprint { memory, movable: memory.saturating_sub(unmovable), cold: 0 }
}

/// The share of this node's keys that its policy cannot evict.
fn kept_percent(Node { replica, memory, .. }: &Node) -> u64 {
    match memory.policy() {
        MaxmemoryPolicy::NoEviction => 100,
        policy if policy.covers_all_keys() => 0,
        _ => {
            let (counts, now) = (replica.store.counts(), replica.wall.now());
            let databases = counts.live_keys_by_database.keys();
            let expiring: u64 = databases.map(|&database| replica.store.expiry_stats(database, now).keys).sum();
            let all = counts.live_keys as u64;
            (100 * all.saturating_sub(expiring)).div_ceil(all.max(1))
        }
    }
}

/// Whether `node` may exceed its `maxmemory` for the change of `state`. When members are only added, an old one may get a few
/// slots, but it loses more at the switch. If it waited for room, a full cluster could not grow.
pub(super) fn may_exceed(state: &ClusterState, node: NodeNumber) -> bool {
    let Some(change) = &state.change else { return false };
    let has = |role| state.members.iter().any(|member| member.role == role);
    let only_grows = has(Role::Joining)
        && !has(Role::Leaving)
        && change.settings.replication_factor == state.settings.replication_factor;
    change.is_forced || only_grows && state.member(node).is_some_and(|member| member.role == Role::Active)
}

/// Checks the limits of some members against the forecasts of all, and the `further` keys that each gets.
///
/// # Errors
///
/// The error for the client, with the figures of each node that would get too much.
pub(super) fn check(
    next: &ClusterState,
    limits: &VecMap<NodeNumber, Limits>,
    statuses: &Statuses,
    further: impl Fn(NodeNumber) -> Footprint,
) -> Result<(), String> {
    let excess = |(node, limits): (&NodeNumber, &Limits)| {
        let reported = |status: &Status| {
            let [total, unmovable] = [&status.forecast, &status.unmovable].map(|bytes| bytes.get(node).copied());
            footprint(total.unwrap_or(0), unmovable.unwrap_or(0))
        };
        let member = next.member(*node)?;
        // A new member takes no writes until the switch. So it can replace a full node that has the same limit.
        let needed_for =
            |keys| if member.role == Role::Joining { limits.needed(keys) } else { limits.needed_in_use(keys) };
        let held = needed_for(statuses.get(node).map(reported).unwrap_or_default());
        let needed = needed_for(statuses.values().map(reported).sum::<Footprint>() + further(*node));
        if needed <= limits.maxmemory.max(held) {
            return None;
        }
        let name = &member.name;
        let [held, needed, limit] = [held, needed, limits.maxmemory].map(amount);
        Some(format!("{name} would go from {held} to {needed}, above its maxmemory of {limit}"))
    };
    match limits.iter().filter_map(excess).collect::<Vec<_>>().join("; ").as_str() {
        "" => Ok(()),
        excess => Err(format!(
            "OOM {excess}; raise maxmemory, choose a maxmemory_policy that evicts, use more nodes, or repeat with --anyway (ANYWAY)"
        )),
    }
}

/// A number of bytes, for people.
pub(super) fn amount(bytes: u64) -> String {
    let (shift, unit) =
        [(30, "GiB"), (20, "MiB")].into_iter().find(|(shift, _)| bytes >> shift > 0).unwrap_or((10, "KiB"));
    let tenths = (10 * u128::from(bytes)) >> shift;
    format!("{}.{} {unit}", tenths / 10, tenths % 10)
}
