//! Which other nodes have lately proposed the updates of this node's clients, slot by slot.
//!
//! A message needs no wait for the earlier updates of its connection if their proposer sends it, since links keep their order.

use std::time::Duration;

use foldhash::HashMap;
use parking_lot::Mutex;
use ringkv_base::ring::{NodeNumber, Slot};
use smallvec::SmallVec;
use tokio::time::Instant;

/// The proposers of one slot, each with the time of its last result.
type Results = SmallVec<[(NodeNumber, Instant); 1]>;

#[derive(Default)]
pub(in crate::coordinator::update) struct RecentProposers(Mutex<HashMap<Slot, Results>>);

impl RecentProposers {
    pub(in crate::coordinator::update) fn note(&self, slots: &[Slot], proposer: NodeNumber, now: Instant) {
        let mut by_slot = self.0.lock();
        for &slot in slots {
            let results = by_slot.entry(slot).or_default();
            results.retain(|(node, _)| *node != proposer);
            results.push((proposer, now));
        }
    }

    /// The proposers of these slots within the last `window`, in order. A slot for which none is noted counts for `own`.
    pub(in crate::coordinator::update) fn of(
        &self,
        slots: &[Slot],
        own: NodeNumber,
        window: Duration,
        now: Instant,
    ) -> Vec<NodeNumber> {
        let by_slot = self.0.lock();
        let mut nodes = Vec::new();
        for slot in slots {
            let before = nodes.len();
            nodes.extend(
                by_slot.get(slot).into_iter().flatten().filter(|(_, at)| now < *at + window).map(|(node, _)| *node),
            );
            if nodes.len() == before {
                nodes.push(own);
            }
        }
        nodes.sort_unstable();
        nodes.dedup();
        nodes
    }
}
