//! This node's share of a SCAN: the keys of the slots for which the coordinator relies on it.

use bytes::Bytes;
use ringkv_base::ring::{NodeNumber, SLOT_COUNT, ScanPosition, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;
use ringkv_peer::{PeerReply, PeerScanReply, PeerScanRequest, ScannedKey};
use ringkv_store::RECORDS_PER_CALL;

use crate::replica::Replica;

/// Checking an empty slot costs as much as checking so many records.
const RECORDS_PER_SLOT: usize = 8;
const _: () = assert!(RECORDS_PER_SLOT * SLOT_COUNT as usize <= RECORDS_PER_CALL, "an empty cluster is one question");
/// Bytes of keys after which a reply does not continue with another slot.
const REPLY_BYTES: usize = 1 << 20;

impl Replica {
    /// Returns keys of this node's share from a position on: as many as requested, or as it finds in some milliseconds.
    /// They count as read. A slot with an overdue transaction makes the reply `Unstable`.
    pub(crate) fn scan(&self, request: &PeerScanRequest, now: UnixMs) -> PeerReply {
        let share = self.share(&request.nodes);
        let flush_markers = self.store.applied_markers();
        let mut reply = PeerScanReply { flush_markers, stop: None, keys: Vec::new(), left_out: 0 };
        let (mut left, mut bytes) = (RECORDS_PER_CALL, 0);
        let first = request.from.slot();
        let overdue = self.store.overdue_slots(now);
        // A slot of a node that is syncing may be unused although it has keys, and a sync may end or begin meanwhile.
        let lacks_nothing = overdue.is_empty() && self.syncing.count() == 0;
        let has_no_keys = |slot| lacks_nothing && self.store.is_unused(slot) && self.syncing.count() == 0;
        let slots = (first.number()..request.end_slot).filter_map(Slot::new);
        for slot in slots.filter(|&slot| !has_no_keys(slot) && share(slot)) {
            if self.syncing.contains(slot) {
                return PeerReply::Syncing;
            }
            let from = if slot == first { request.from.hash() } else { 0 };
            let wanted = request.count.saturating_sub(reply.keys.len() + reply.left_out);
            let is_enough = wanted == 0 || bytes >= REPLY_BYTES || left == 0;
            if is_enough && slot > first {
                reply.stop = Some(ScanPosition::new(slot, 0));
                break;
            }
            if overdue.binary_search(&slot).is_ok() {
                return PeerReply::Unstable(Version::default());
            }
            let page = self.store.scan(slot, request.database, request.filter.as_deref(), from, wanted, now);
            reply.left_out += page.left_out;
            left = left.saturating_sub(page.scanned + RECORDS_PER_SLOT);
            bytes += page.keys.iter().map(|found| found.key.len()).sum::<usize>();
            let to_scanned_key = |found: ringkv_store::ScanEntry| ScannedKey {
                key: found.key,
                version: found.version,
                is_gone: found.is_gone,
            };
            reply.keys.extend(page.keys.into_iter().map(to_scanned_key));
            if page.end < ScanPosition::HASHES {
                reply.stop = Some(ScanPosition::new(slot, page.end));
                break;
            }
        }
        PeerReply::Scan(reply)
    }

    /// A random key of the slots that this node counts if `nodes` are reachable, all about equally likely. `None` if
    /// none is hit.
    pub(crate) fn random_key(
        &self,
        [slot_draw, key_draw]: [u64; 2],
        nodes: &[NodeNumber],
        now: UnixMs,
    ) -> Option<Bytes> {
        if self.counts_all_slots(nodes) {
            return self.store.random_key(self.store.draw_slot(slot_draw)?, key_draw, now);
        }
        let mut left = slot_draw.checked_rem(self.count_keys(nodes))?;
        let mut counted = self.counted_slots(nodes);
        let hit = counted.find(|&slot| {
            let count = self.store.live_keys(slot) as u64;
            let is_hit = left < count;
            left = left.saturating_sub(count);
            is_hit
        });
        self.store.random_key(hit?, key_draw, now)
    }

    /// The reply to a peer that asks for a random key.
    pub(crate) fn random_key_for_peer(&self, random: [u64; 2], nodes: &[NodeNumber], now: UnixMs) -> PeerReply {
        let key = self.random_key(random, nodes, now);
        let to_scanned_key = |key| ScannedKey { key, version: Version::default(), is_gone: false };
        let flush_markers = self.store.applied_markers();
        PeerReply::Scan(PeerScanReply {
            flush_markers,
            stop: None,
            keys: key.into_iter().map(to_scanned_key).collect(),
            left_out: 0,
        })
    }

    /// Whether this node is among the first N-W+1 of a slot's replicas that are in `nodes`.
    fn share(&self, nodes: &[NodeNumber]) -> impl Fn(Slot) -> bool {
        let mut is_named = vec![false; self.topology.number_limit()];
        for node in nodes {
            if let Some(flag) = is_named.get_mut(node.as_usize()) {
                *flag = true;
            }
        }
        let needed = usize::from(self.topology.quorum.stale_limit());
        move |slot| {
            let named = self.topology.replicas(slot).as_slice().iter().filter(|node| is_named[node.as_usize()]);
            named.take(needed).any(|&node| node == self.number)
        }
    }
}
