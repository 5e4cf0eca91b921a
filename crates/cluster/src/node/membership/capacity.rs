//! Whether the nodes have the memory for a change. Each needs most right before the switch, with its present and its next slots.

use std::collections::BTreeMap;

use ringkv_base::config::MaxmemoryPolicy;
use ringkv_base::ring::{NodeNumber, Slot, cached_ring};
use ringkv_base::topology::{ClusterState, Role};
use ringkv_base::util::vec_map::VecMap;

use crate::node::{Memory, Node};

/// What one node knows of the memory that a change takes, in bytes: what it holds itself, and its part of what others get.
pub(super) type Forecast = BTreeMap<NodeNumber, u64>;

/// This node's forecast for the change that `next` would begin. Keys that may be evicted do not count.
pub(super) fn forecast(node: &Node, next: &ClusterState) -> Forecast {
    let (replica, kept_percent) = (&*node.replica, kept_percent(node));
    let (topology, after) = (&*replica.topology, cached_ring(next.switched(0).layout()));
    let is_asked = |node: &&NodeNumber| next.member(**node).is_some_and(|member| member.process.is_some());
    let mut forecast = Forecast::new();
    for slot in Slot::all().filter(|&slot| topology.replicas(slot).contains(replica.number)) {
        let (replicas, bytes) = (topology.replicas(slot), replica.store.slot_bytes(slot) as u64 * kept_percent / 100);
        *forecast.entry(replica.number).or_default() += bytes;
        for &node in after.preference_list(slot).iter().filter(|&&node| !replicas.contains(node)) {
            *forecast.entry(node).or_default() += bytes / replicas.iter().filter(is_asked).count().max(1) as u64;
        }
    }
    forecast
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

/// Checks the `maxmemory` of some members against the forecasts of all, and the `further` bytes that each gets.
///
/// # Errors
///
/// The error for the client, with the figures of each node that would get too much.
pub(super) fn check(
    next: &ClusterState,
    limits: &VecMap<NodeNumber, u64>,
    forecasts: &VecMap<NodeNumber, Forecast>,
    further: impl Fn(NodeNumber) -> u64,
) -> Result<(), String> {
    let excess = |(node, &limit): (&NodeNumber, &u64)| {
        let held = forecasts.get(node).and_then(|own| own.get(node)).copied().unwrap_or(0);
        let needed = forecasts
            .values()
            .filter_map(|forecast| forecast.get(node).copied())
            .fold(further(*node), u64::saturating_add);
        let process = Memory::process_share(usize::try_from(limit).unwrap_or(usize::MAX)) as u64;
        let [held, needed] = [held, needed].map(|bytes| bytes.saturating_add(process));
        let name = &next.member(*node).filter(|_| needed > limit.max(held))?.name;
        let [held, needed, limit] = [held, needed, limit].map(amount);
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
