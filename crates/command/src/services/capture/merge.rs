//! Finds the newest record of each key in the listings of several nodes.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringkv_base::flush::MarkerSet;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::topology::Topology;
use ringkv_base::version::Version;
use ringkv_store::RecordMeta;

use super::messages::Listing;

/// Where the value of a key is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Located {
    pub(super) key: Bytes,
    /// The first node that shows the newest value, and its version; `None` if the key has no value.
    pub(super) newest: Option<(NodeNumber, Version)>,
    pub(super) value_bytes: usize,
    /// Whether W replicas agree, or all that have answered. If not, the write may still vanish with its node.
    pub(super) is_stable: bool,
}

/// What the replicas show of each key.
pub(super) struct Merged<'a> {
    topology: &'a Topology,
    nodes: Vec<NodeNumber>,
    markers: MarkerSet,
    records: BTreeMap<Bytes, Vec<(NodeNumber, RecordMeta)>>,
}

impl<'a> Merged<'a> {
    pub(super) fn new(topology: &'a Topology) -> Self {
        Self { topology, nodes: Vec::new(), markers: MarkerSet::default(), records: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, node: NodeNumber, listing: Listing) {
        self.nodes.push(node);
        self.markers.extend(listing.markers.iter());
        for record in listing.records {
            // Around a change of members, a node has records of slots that it does not keep.
            if self.topology.replicas(Slot::of_key(&record.key)).contains(node) {
                self.records.entry(record.key.clone()).or_default().push((node, record));
            }
        }
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.records.keys()
    }

    pub(super) fn locate(&self, key: &Bytes) -> Located {
        let shown = self.records.get(key).map_or(&[][..], Vec::as_slice);
        let flushed = self.markers.of_key(key);
        let version = shown.iter().map(|(_, record)| record.version).max().unwrap_or_default();
        let values = || shown.iter().filter(|(_, record)| !record.is_gone && record.version > flushed);
        let holders = || values().filter(|(_, record)| record.version == version);
        let replicas = self.topology.replicas(Slot::of_key(key));
        let answered = self.nodes.iter().filter(|&&node| replicas.contains(node)).count();
        let first = holders().next();
        let agreeing = if first.is_some() { holders().count() } else { answered.saturating_sub(values().count()) };
        Located {
            key: key.clone(),
            newest: first.map(|(node, _)| (*node, version)),
            value_bytes: first.map_or(0, |(_, record)| record.value_bytes),
            is_stable: agreeing >= answered.min(self.topology.quorum.write.into()),
        }
    }
}
