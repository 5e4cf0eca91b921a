//! What nodes ask each other so that WATCH notices a key that has come and gone (`store/changes/watched_keys.rs`).

use foldhash::{HashMap, HashSet};
use ringkv_base::binary::{put_version, take_all, take_version};
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::util::vec_map::VecMap;
use ringkv_base::version::Version;
use ringkv_peer::{PeerReply, RemovalRequest};
use ringkv_store::watch_hash;

use super::{REQUEST_BYTES_MAX, RemovalReply, Removals};
use crate::replica::Replica;

const REQUEST_HASHES_MAX: usize = REQUEST_BYTES_MAX / size_of::<u64>();

impl Removals<'_> {
    /// The hashes of those of these keys that the clients of any member watch, except those of the `absent` members.
    /// `None` if a member has not replied.
    pub(in crate::node) async fn watched_among(self, keys: &[&[u8]], absent: &[NodeNumber]) -> Option<HashSet<u64>> {
        let replica = &self.node.replica;
        let is_asked = |node: &NodeNumber| *node == replica.number || !absent.contains(node);
        let mut watched = HashSet::default();
        for keys in keys.chunks(REQUEST_HASHES_MAX) {
            let request = RemovalRequest::Watched(keys.iter().copied().map(watch_hash).collect());
            let sent: Vec<_> =
                replica.topology.numbers().filter(is_asked).map(|node| self.ask(node, request.clone())).collect();
            for sent in sent {
                let PeerReply::Text(hashes) = sent.await?.reply else { return None };
                watched.extend(hashes.as_chunks().0.iter().copied().map(u64::from_le_bytes));
            }
        }
        Some(watched)
    }

    /// Has other nodes stamp these keys, of which they are the only replicas. Returns the stamps that have come, by hash.
    pub async fn stamp(self, keys: &[&[u8]]) -> HashMap<u64, Version> {
        let replica = &self.node.replica;
        let mut by_node = VecMap::<_, Vec<_>>::new();
        for key in keys {
            let node = replica.topology.replicas(Slot::of_key(key)).as_slice()[0];
            by_node.get_or_insert_default(node).push(watch_hash(key));
        }
        let mut sent = Vec::new();
        for (&node, hashes) in &by_node {
            for hashes in hashes.chunks(REQUEST_HASHES_MAX) {
                sent.push((hashes, self.ask(node, RemovalRequest::Stamp(hashes.to_vec()))));
            }
        }
        let mut stamps = HashMap::default();
        for (hashes, sent) in sent {
            if let Some(RemovalReply { reply: PeerReply::Text(text), .. }) = sent.await {
                stamps.extend(hashes.iter().copied().zip(take_all(&text, take_version).unwrap_or_default()));
            }
        }
        stamps
    }
}

/// Serves [`RemovalRequest::Watched`].
pub(super) fn watched(replica: &Replica, mut hashes: Vec<u64>) -> PeerReply {
    replica.store.observers().with_watched_keys(|keys| hashes.retain(|&hash| keys.contains(hash)));
    PeerReply::Text(hashes.into_iter().flat_map(u64::to_le_bytes).collect())
}

/// Serves [`RemovalRequest::Stamp`].
pub(super) fn stamp(replica: &Replica, hashes: &[u64], now: UnixMs) -> PeerReply {
    let until = now.after(replica.config.watch_time_max());
    let mut stamps = Vec::new();
    for &hash in hashes {
        let fresh = replica.next_id();
        put_version(replica.store.observers().with_watched_keys(|keys| keys.lease(hash, fresh, until)), &mut stamps);
    }
    PeerReply::Text(stamps.into())
}
