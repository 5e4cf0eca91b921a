//! Brings a replica up to date that cannot apply the deltas of a key, because it has missed one.
//!
//! A fetched copy of a busy key is outdated when it arrives. So the replica forwards an update that changes nothing,
//! `RSYNC key`, to the proposer. That takes its turn among the key's other updates: the prepare waits for the replica and finds
//! it behind, the key is written again, and the next delta follows only then.
//!
//! That write brings a small value whole. A large one is staged beforehand, while the updates go on
//! (`node/repair/large_values`), and the write is an empty delta.

use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::ring::Slot;
use tokio::time::sleep;

use crate::coordinator::deadline::Deadline;
use crate::coordinator::update::forwarding::Target;
use crate::coordinator::update::{Update, UpdateEngine};
use crate::replica::Repair;

/// Repairs a key, by the node that has last proposed it or else by its preferred proposer. If that fails, the next delta or
/// anti-entropy starts another repair.
pub(in crate::coordinator::update) async fn request(
    engine: Arc<UpdateEngine>,
    key: Bytes,
    Repair { lacking, proposer }: Repair,
) {
    let UpdateEngine { replica, coordinator, .. } = &*engine;
    let slot = Slot::of_key(&key);
    // A replica that catches up would refuse the repair, too. Even if the catch-up brings `lacking`, the repair is
    // needed, because it also stands for the writes of the key that are refused meanwhile.
    while replica.syncing.contains(slot) {
        sleep(coordinator.silence().check_interval()).await;
    }
    for source in coordinator.reading_order(slot) {
        if source != replica.number
            && engine.is_linked(source)
            && coordinator.node.large_values.stage(&*coordinator.peers, source, &key).await >= Some(lacking)
        {
            break;
        }
    }
    let target = (proposer != replica.number).then_some(Target::Proposer(proposer));
    let reply = engine.forward(&[Update::repair(key.clone())], vec![target], &mut Deadline::default()).await;
    tracing::debug!(?reply, "asked for a value whose delta could not be applied");
    replica.forwarded.end_repair(&key);
}
