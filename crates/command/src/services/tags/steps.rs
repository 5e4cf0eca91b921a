//! The steps by which values move to the keys that new rules give their names.
//!
//! 1. A transaction copies each value to its new key, unless that has one.
//! 2. A write quorum of the new key's replicas syncs its logs.
//! 3. The former key is deleted.
//!
//! The two keys are on different disks, which sync at different times. So one transaction that did both could leave neither
//! key after a power cut. Any replica may take or repeat these steps, and no request sees both keys, since requests wait.

use bytes::Bytes;
use ringkv_base::codec::{Protocol, is_error};
use ringkv_base::database::name_of;
use ringkv_base::hash_tags::HashTags;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::timeouts::DEADLINE_TIMEOUTS;
use ringkv_base::util::task::{boxed, join_all};
use ringkv_base::util::vec_map::VecMap;
use ringkv_base::version::Incarnation;
use ringkv_cluster::coordinator::{Operation, OperationKind, Outcome};
use ringkv_cluster::node::LogReports;
use ringkv_peer::{DiskReport, UpdateResult};
use ringkv_store::{RecordMeta, ascending_slots};
use tokio::time::Instant;

use crate::request::updates::{self, parse_update};
use crate::server::Server;

const NOT_SYNCED: &str = "too few replicas have synced the new keys to their disks";

/// The outcome of the first step.
pub(super) struct Copies {
    /// The former keys of the values that have their new ones now, and those of the others.
    pub(super) done: Vec<RecordMeta>,
    pub(super) failed: Vec<RecordMeta>,
    pub(super) error: Option<Bytes>,
    /// The process of each member before that step.
    processes: VecMap<NodeNumber, Incarnation>,
}

/// Takes the first step, with a transaction for each part.
pub(super) async fn copy_parts(server: &Server, rules: &HashTags, parts: Vec<Vec<RecordMeta>>) -> Copies {
    let mut copies = Copies { done: Vec::new(), failed: Vec::new(), error: None, processes: processes(server) };
    let outcomes = join_all(parts.iter().map(|part| boxed(copy(server, rules, part))).collect()).await;
    for (part, outcome) in parts.into_iter().zip(outcomes) {
        match outcome {
            Ok(()) => copies.done.extend(part),
            Err(error) => {
                copies.failed.extend(part);
                copies.error = Some(error);
            }
        }
    }
    copies
}

/// Takes the other two steps for the values that were copied.
pub(super) async fn delete_former_keys(server: &Server, rules: &HashTags, copies: &Copies) -> Result<(), Bytes> {
    if copies.done.is_empty() {
        return Ok(());
    }
    let slots = ascending_slots(copies.done.iter().map(|record| rules.slot_of(name_of(&record.key))));
    // With R = 1, a replica that lacks the new key would say that it does not exist.
    server.coordinator.wait_for_updates(slots.iter().copied()).await;
    if !is_on(Mutation::FormerKeyGoesBeforeSync) && !sync(server, &slots, &copies.processes).await {
        return Err(NOT_SYNCED.into());
    }
    delete(server, &copies.done).await
}

/// The process of each member, as far as known here.
fn processes(server: &Server) -> VecMap<NodeNumber, Incarnation> {
    let Server { replica, coordinator, .. } = server;
    let incarnation =
        |node| if node == replica.number { replica.incarnation() } else { coordinator.peers.incarnation(node) };
    replica.topology.numbers().map(|node| (node, incarnation(node))).collect()
}

async fn copy(server: &Server, rules: &HashTags, records: &[RecordMeta]) -> Result<(), Bytes> {
    let words = words_of(rules, records.iter().map(|record| &record.key));
    match updates::run(server, parse_update(words, Protocol::Resp2)?).await {
        UpdateResult::Done { reply, .. } if !is_error(&reply) => Ok(()),
        failure => Err(failure.bytes().clone()),
    }
}

/// Whether a write quorum of each slot has synced. A process that has started since the copy may have lost it, and does not count.
async fn sync(server: &Server, slots: &[Slot], processes: &VecMap<NodeNumber, Incarnation>) -> bool {
    let Server { node, replica, coordinator, .. } = server;
    let topology = &*replica.topology;
    let is_enough = |reports: &[(NodeNumber, DiskReport)]| {
        let is_same =
            |(node, report): &&(NodeNumber, DiskReport)| processes.get(node) == Some(&report.current.incarnation);
        let synced: Vec<NodeNumber> = reports.iter().filter(is_same).map(|(node, _)| *node).collect();
        let holders = |slot| topology.replicas(slot).iter().filter(|node| synced.contains(node)).count();
        slots.iter().all(|&slot| holders(slot) >= topology.quorum.write.into())
    };
    let is_replica = |&node: &NodeNumber| slots.iter().any(|&slot| topology.replicas(slot).contains(node));
    let replicas: Vec<NodeNumber> = topology.numbers().filter(is_replica).collect();
    let deadline = Instant::now() + replica.config.request_timeout() * DEADLINE_TIMEOUTS;
    is_enough(&LogReports { node, peers: &*coordinator.peers }.sync_until(&replicas, deadline, is_enough).await)
}

async fn delete(server: &Server, records: &[RecordMeta]) -> Result<(), Bytes> {
    let deletion = |RecordMeta { key, .. }: &RecordMeta| Operation {
        slot: Slot::of_key(key),
        key: key.clone(),
        kind: OperationKind::Write { value: None, expires_at: None },
    };
    let deletions: Vec<Operation> = records.iter().map(deletion).collect();
    for outcome in server.coordinator.start(deletions, server.replica.wall.now()).wait().await {
        if let Outcome::Failed(error) = outcome {
            return Err(error.to_string().into());
        }
    }
    Ok(())
}

/// The update that names these keys, each followed by its new one.
fn words_of<'k>(rules: &HashTags, keys: impl Iterator<Item = &'k Bytes>) -> Vec<Bytes> {
    let pair = |key: &Bytes| {
        let mut pair = [key.clone(), key.clone()];
        rules.place(&mut pair[1]);
        pair
    };
    ["RCOPYTAG".into()].into_iter().chain(keys.flat_map(pair)).collect()
}

#[cfg(test)]
mod tests {
    use ringkv_peer::messages::golden::forwarded_words;

    use super::*;

    #[test]
    fn a_move_keeps_its_golden_bytes() {
        let words = words_of(&"mail=k".parse().unwrap(), [&"k".into()].into_iter());
        assert_eq!(words, forwarded_words("tags:copy"));
    }
}
