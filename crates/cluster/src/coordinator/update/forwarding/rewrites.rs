//! Has the updates of a client supersede earlier writes of unknown outcome (`writes/indeterminate_keys.rs`).

use ringkv_peer::UpdateResult;

use crate::coordinator::ConsistentHashingKvStore;
use crate::coordinator::update::cluster_view::ClusterView;
use crate::coordinator::update::{Traits, Update};
use crate::coordinator::writes::indeterminate_keys::{IndeterminateKeys, IndeterminateWrite};

/// The writes of unknown outcome that some updates supersede if they succeed.
pub(in crate::coordinator::update) struct Rewrites<'a> {
    keys: &'a IndeterminateKeys,
    /// Each write with the position of its update.
    writes: Vec<(usize, IndeterminateWrite)>,
}

impl<'a> Rewrites<'a> {
    /// Gives [`Traits::REWRITE`] to the updates that name such a key. A large transaction does not get it, since to write all its
    /// keys might take it beyond its limit.
    #[inline]
    pub(in crate::coordinator::update) fn plan(
        coordinator: &'a ConsistentHashingKvStore,
        updates: &mut [Update],
    ) -> Self {
        let (keys, mut writes) = (&coordinator.indeterminate_keys, Vec::new());
        if !keys.is_empty() {
            for (position, update) in updates
                .iter_mut()
                .enumerate()
                .filter(|(_, update)| !ClusterView::of(&coordinator.replica).is_large(update.keys.len()))
            {
                for write in update.keys.iter().filter_map(|key| keys.get(key)) {
                    update.traits |= Traits::REWRITE;
                    writes.push((position, write));
                }
            }
        }
        Self { keys, writes }
    }

    /// Forgets the writes whose updates are done, and passes the results on.
    #[inline]
    pub(in crate::coordinator::update) fn finish(self, results: Vec<UpdateResult>) -> Vec<UpdateResult> {
        for &(position, write) in &self.writes {
            if let Some(UpdateResult::Done { .. }) = results.get(position) {
                self.keys.remove(write);
            }
        }
        results
    }
}
