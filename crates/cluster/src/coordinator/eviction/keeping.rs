//! Saves keys that are in use from an eviction by age, by writing them again.
//!
//! A key's age is the same on all replicas, but each knows only of the reads that it has served. So the node that evicts
//! asks all nodes to write theirs again, also those that have room, and waits for them.

use std::sync::Arc;
use std::time::Duration;

use ringkv_base::config::MaxmemoryPolicy;
use ringkv_base::version::Version;
use ringkv_peer::RemovalRequest;
use ringkv_store::{EvictionCursor, Selection};
use tokio::time::{Instant, sleep};

use super::choice::reads_to_keep;
use super::{CHECK_INTERVAL, DELETE_SAMPLE, Evictor, HORIZON_SAMPLE};
use crate::node::Removals;

/// An eviction waits for the nodes for so many `request_timeout`s at most, and only until the memory beyond the limit has
/// grown by this fraction of the limit, or writes begin to wait.
const WAITING_TIMEOUTS: u32 = 30;
const GROWTH_DIVISOR: usize = 4;
/// The wait also ends after so long if a write is waiting for room. That write may have a key that is to be written again.
const WRITE_DELAY_MAX: Duration = Duration::from_millis(200);

/// How the wait for the nodes has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Keeping {
    /// The keys that were read are safe from the horizon.
    Done,
    /// Memory has run short, or a new horizon has come.
    Overtaken,
    /// A write needs room first.
    DelaysWrite,
}

impl Evictor {
    /// Has all nodes write the keys again that were read there, up to `needed` at least. Nodes that are down
    /// are left out.
    pub(super) async fn keep_everywhere(&self, needed: Version, up_to: Version) -> Keeping {
        let (replica, excess) = (&self.coordinator.replica, self.bytes_above(100));
        let node = &self.coordinator.node;
        let requests = replica.topology.numbers().map(|node| (node, RemovalRequest::Keep { needed, up_to })).collect();
        let began = Instant::now();
        let deadline = began + replica.config.request_timeout() * WAITING_TIMEOUTS;
        let was_behind = node.memory.is_eviction_behind();
        let is_urgent = || {
            self.bytes_above(100) > excess + node.memory.key_limit() / GROWTH_DIVISOR
                || !was_behind && node.memory.is_eviction_behind()
        };
        let interruption = async {
            while !is_urgent() && self.new_horizon().is_none() {
                if began.elapsed() >= WRITE_DELAY_MAX && replica.working_memory.has_waiting_write() {
                    return Keeping::DelaysWrite;
                }
                sleep(CHECK_INTERVAL).await;
            }
            Keeping::Overtaken
        };
        tokio::select! {
            biased;
            _ = Removals { node, peers: &*self.coordinator.peers }.ask_until_ready(requests, deadline) => Keeping::Done,
            keeping = interruption => keeping,
        }
    }

    /// Does what evicting nodes ask for, this one included, until the future is dropped.
    pub(super) async fn serve_keep_requests(mut self) {
        let node = Arc::clone(&self.coordinator.node);
        loop {
            let (up_to, policy) = (node.memory.keeping.next().await, node.memory.policy());
            let is_volatile = !policy.covers_all_keys() && policy != MaxmemoryPolicy::NoEviction;
            let mut reads = 0;
            if policy.is_lfu() {
                let selection = if is_volatile { Selection::Volatile } else { Selection::All };
                reads = reads_to_keep(&mut self.sample((selection, false), HORIZON_SAMPLE).await);
            }
            self.rewrite(Selection::ReadUpTo { up_to, reads, is_volatile }).await;
            node.memory.keeping.finish(up_to);
        }
    }

    /// Writes the selected keys again. One for which that fails is evicted.
    async fn rewrite(&mut self, selection: Selection) {
        let replica = Arc::clone(&self.coordinator.replica);
        let (first, now) = (EvictionCursor::at(self.cursor.slot), replica.wall.now());
        let (mut cursor, mut keys, mut is_done) = (first, Vec::new(), false);
        while !is_done {
            self.pace(replica.store.find_candidates(&mut cursor, (selection, false), now, &mut keys)).await;
            is_done = cursor == first;
            if is_done || keys.len() >= DELETE_SAMPLE {
                is_done |= self.change(std::mem::take(&mut keys), "KEEP").await.is_none();
            }
        }
    }
}
