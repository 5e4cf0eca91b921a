//! Watches the memory of the nodes: it stays within its margin, and about as much is evicted as is written.

use std::time::Duration;

use ringkv::database::Database;
use ringkv::ring::Slot;
use tokio::time::Instant;

use super::excuses::{Begun, Excuse};
use super::features::Feature;
use super::plan::ALLOWANCE_BYTES;
use super::site::Site;
use crate::checker::Violation;
use crate::support::cluster::ClusterNode;

pub(super) const LOOK_MS: u64 = 50;
/// The pages of the cache are counted at each such look.
const LOOKS_PER_COUNT: u64 = 10;
/// A node may exceed its limit by so many allowances, as a real one by 192 MiB.
const MARGIN_ALLOWANCES: usize = 3;
/// From this percentage of its limit on, a node may refuse writes: the ledger and the requests in flight need the rest.
const FULL_PERCENT: usize = 88;
/// Only keys that fill a node for so many looks count, so that a peak of work in progress excuses no `OOM`.
const FULL_LOOKS: u32 = 12;
/// Loaded values may fill the whole memory of a node for fewer than so many looks.
const LOADED_LOOKS: u32 = 20;
/// A node that evicts stays above this percentage of its limit.
const AT_LIMIT_PERCENT: usize = 99;
/// At rest, no node is above this percentage of its limit.
const REST_PERCENT: usize = 103;
/// The pages have one size, so a cache that is written to keeps their number. It may shrink to this percentage, and by so
/// many pages more for the other workloads.
const KEPT_PERCENT: usize = 70;
const DISPLACED_PAGES: usize = 30;
/// A node that has got more keys has evicted pages for them after this time.
const SHRINKING_TIME: Duration = Duration::from_secs(2);

/// Runs until it is dropped.
pub(super) async fn watch(site: &Site) {
    let mut full_looks = 0;
    let mut fullness: Option<Begun> = None;
    let mut most_pages = 0;
    let mut loaded_looks = 0;
    for look in 0.. {
        let nodes: Vec<_> = site.cluster.running().into_iter().map(|node| (node, site.cluster.node(node))).collect();
        for (node, process) in &nodes {
            check_margin(site, *node, process);
        }
        loaded_looks = if nodes.iter().any(|(_, process)| is_filled_by_loads(process)) { loaded_looks + 1 } else { 0 };
        if loaded_looks == LOADED_LOOKS {
            let loaded: Vec<_> =
                nodes.iter().map(|(_, process)| process.replica().store.cold().loaded_bytes()).collect();
            site.fail(format!("loaded values stay in memory:\nthe nodes have {loaded:?} bytes of them"));
        }
        let is_full = !site.plan.has(Feature::EvictsAllKeys) && nodes.iter().any(|(_, process)| is_full(process));
        full_looks = if is_full { full_looks + 1 } else { 0 };
        if full_looks == FULL_LOOKS {
            site.log("a node is full".to_owned());
            fullness = Some(site.excuses.begin(Excuse::FullMemory));
        } else if let Some(begun) = fullness.take_if(|_| !is_full) {
            site.excuses.end(begun);
        }
        if look % LOOKS_PER_COUNT == 0 && site.plan.features.evicts() && !nodes.is_empty() {
            most_pages = check_cache(site, &nodes, most_pages);
        }
        drop(nodes);
        site.cluster.sleep_ms(LOOK_MS).await;
    }
}

/// The memory of the keys, their indexes and their tombstones; 0 if the node has no limit.
fn key_bytes(process: &ClusterNode) -> usize {
    let memory = &process.local().memory;
    if memory.limit() == 0 { 0 } else { memory.usage().total - memory.working_bytes() }
}

/// Whether so many bytes are more than the limit and the margin of a node.
pub(super) fn exceeds_margin(process: &ClusterNode, bytes: usize) -> bool {
    let limit = process.local().memory.limit();
    limit > 0 && bytes > limit + MARGIN_ALLOWANCES * ALLOWANCE_BYTES
}

pub(super) fn check_margin(site: &Site, node: usize, process: &ClusterNode) {
    let memory = &process.local().memory;
    // A result that waits for its acks is among the keys and in the reservation of its job, but exists only once.
    let counted_twice = process.replica().working_memory.growth().pending().min(memory.working_bytes());
    let bytes = key_bytes(process) + memory.working_bytes() - counted_twice;
    if exceeds_margin(process, bytes) {
        let working = memory.working_bytes();
        site.fail(format!("a node exceeds its margin:\nnode {node} has {bytes} bytes, {working} of them for work"));
    }
}

fn is_filled_by_loads(process: &ClusterNode) -> bool {
    process.replica().store.cold().loaded_bytes() > process.local().memory.limit()
}

/// Whether the keys that cannot move to the disk nearly fill a node that counts toward write quorums.
fn is_full(process: &ClusterNode) -> bool {
    process.replica().is_disk_well() && 100 * immovable_bytes(process) > FULL_PERCENT * process.local().memory.limit()
}

/// Whether a node is at its limit although all its pages can move to the disk. A page then takes only the memory of
/// its key, so any other write rightly displaces many of them.
fn is_filled_without_values(process: &ClusterNode) -> bool {
    let limit = process.local().memory.limit();
    room_on_disk(process) > limit && 100 * immovable_bytes(process) > AT_LIMIT_PERCENT * limit
}

fn immovable_bytes(process: &ClusterNode) -> usize {
    let store = &process.replica().store;
    key_bytes(process).saturating_sub(store.cold().loaded_bytes() + store.movable_bytes().min(room_on_disk(process)))
}

fn room_on_disk(process: &ClusterNode) -> usize {
    let cold = process.replica().store.cold();
    if cold.has_failed() { 0 } else { cold.bytes_max().saturating_sub(cold.bytes()) }
}

/// Returns the most pages that the cache has had since the operator has last had a reason to shrink it.
fn check_cache(site: &Site, nodes: &[(usize, ClusterNode)], most_pages: usize) -> usize {
    let is_kept = |name: &String| {
        nodes.iter().map(|(_, process)| process.replica()).any(|replica| {
            // A node that has just started without its disk does not know the rules of the others yet.
            let key = replica.topology.tagging.rules.key_of(Database::DEFAULT, name.as_bytes());
            replica.store.peek(Slot::of_key(&key), &key, replica.wall.now()).is_some()
        })
    };
    let names = site.writes().keys();
    let pages = names.iter().filter(|name| name.starts_with("page:") && is_kept(name)).count();
    let now = Instant::now();
    let excuses = site.excuses.at(&(now - SHRINKING_TIME..=now));
    if [Excuse::ChangeOfMembers, Excuse::ChangeOfRules, Excuse::Lock].iter().any(|excuse| excuses.contains(excuse)) {
        return 0;
    }
    if nodes.iter().any(|(_, process)| is_filled_without_values(process)) {
        return pages;
    }
    if pages + DISPLACED_PAGES < most_pages * KEPT_PERCENT / 100 {
        site.fail(format!("far more is evicted than was written:\n{pages} of {most_pages} pages are left"));
    }
    // The pages that a burst of writes has added beyond the limit have still to be evicted.
    let is_evicting = nodes.iter().any(|(_, process)| percent_of_limit(process) > REST_PERCENT);
    if is_evicting { most_pages } else { most_pages.max(pages) }
}

/// How much of its limit the keys of a node take; 0 if it has none.
fn percent_of_limit(process: &ClusterNode) -> usize {
    (100 * key_bytes(process)).checked_div(process.local().memory.limit()).unwrap_or(0)
}

/// Whether some node could lack the memory for a second copy of its keys.
pub(super) fn is_any_node_half_full(site: &Site) -> bool {
    site.cluster.running().into_iter().any(|node| percent_of_limit(&site.cluster.node(node)) > 50)
}

/// Waits until each node of a cluster without clients is within its limit.
pub(super) async fn check_at_rest(site: &Site) -> Result<(), Violation> {
    let excess = |node: usize| {
        let percent = percent_of_limit(&site.cluster.node(node));
        (percent > REST_PERCENT).then(|| format!("a node stays above its limit:\nnode {node} is at {percent} %"))
    };
    let mut violation = None;
    for _ in 0..100 {
        violation = site.cluster.running().into_iter().find_map(excess);
        if violation.is_none() {
            break;
        }
        site.cluster.sleep_ms(LOOK_MS).await;
    }
    violation.map_or(Ok(()), Err)
}
