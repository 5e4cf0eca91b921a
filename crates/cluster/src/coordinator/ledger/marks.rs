//! Leaves proof on a quorum that a reply relies on plain writes whose coordinators have not finished them.

use bytes::Bytes;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::version::Version;
use ringkv_peer::{LedgerRequest, PeerReply};

use super::questions::Questions;
use crate::coordinator::ConsistentHashingKvStore;

/// A plain write that W replicas have shown.
pub(in crate::coordinator) struct OpenWrite {
    pub(in crate::coordinator) slot: Slot,
    pub(in crate::coordinator) key: Bytes,
    pub(in crate::coordinator) version: Version,
}

/// Returns for each write whether W replicas have marked it. If not, its key has to be read again.
pub(in crate::coordinator) async fn mark(coordinator: &ConsistentHashingKvStore, writes: &[OpenWrite]) -> Vec<bool> {
    let kept_by = |node: NodeNumber| {
        (0..writes.len())
            .filter(move |&position| coordinator.replica.topology.replicas(writes[position].slot).contains(node))
    };
    let named = |position: usize| (&writes[position].key[..], writes[position].version);
    let nodes = coordinator.replicas_of(writes.iter().map(|write| write.slot));
    let mut questions =
        Questions::ask(coordinator, nodes, |node| LedgerRequest::Mark(kept_by(node).map(named).collect()));
    let needed = coordinator.quorum().write;
    let mut counts = vec![0; writes.len()];
    while counts.iter().any(|&count| count < needed)
        && let Some((node, answer)) = questions.next(coordinator).await
    {
        let PeerReply::Text(marked) = answer else { continue };
        for (place, position) in kept_by(node).enumerate() {
            counts[position] += u16::from(marked.get(place) == Some(&1));
        }
    }
    counts.into_iter().map(|count| count >= needed).collect()
}
