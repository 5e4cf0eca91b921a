//! The memory that a search index is going to take. It depends on the words of the documents, so the index is built here.
//!
//! That holds the documents in memory. So only the first ones are indexed, and the rest count as much as the later half of those.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::rdb::{Entry, IndexDefinition};
use ringkv_base::ring::NodeNumber;
use ringkv_base::time::UnixMs;
use ringkv_base::value::Value;
use ringkv_search::{Definition, Index};
use ringkv_store::{Footprint, StoredRecord};

/// The memory of the documents that are indexed here, for all indexes together.
const SAMPLE_BYTES: u64 = 32 << 20;

#[derive(Clone)]
pub(super) struct IndexSize {
    definition: Arc<Definition>,
    sample: Index,
    /// The memory of the documents in the sample, and its limit.
    sampled: u64,
    sampled_max: u64,
    /// That memory and the one of the index, when the sample was half full.
    halfway: (u64, u64),
    /// The memory of all documents, and of those of each node.
    total: u64,
    by_node: BTreeMap<NodeNumber, u64>,
}

impl IndexSize {
    /// One for each of these indexes, without documents.
    pub(super) fn of_all(indexes: &[IndexDefinition]) -> Vec<Self> {
        let empty = |definition: Arc<Definition>| Self {
            sample: Index::new(Arc::clone(&definition)),
            definition,
            sampled: 0,
            sampled_max: SAMPLE_BYTES / indexes.len() as u64,
            halfway: (0, 0),
            total: 0,
            by_node: BTreeMap::new(),
        };
        indexes.iter().filter_map(parse).map(Arc::new).map(empty).collect()
    }

    pub(super) fn covers(&self, entry: &Entry, value: &Value) -> bool {
        entry.database == 0
            && value.as_ref().kind() == self.definition.kind
            && self.definition.prefixes.iter().any(|prefix| entry.key.starts_with(prefix))
    }

    /// Adds a document that these nodes keep, and that stands for `count` such documents.
    pub(super) fn add(&mut self, record: &StoredRecord, replicas: &[NodeNumber], count: u64) {
        let bytes = Footprint::of(record).memory as u64;
        self.total += count * bytes;
        for &node in replicas {
            *self.by_node.entry(node).or_default() += count * bytes;
        }
        if self.sampled < self.sampled_max {
            if self.sampled <= self.sampled_max / 2 {
                self.halfway = (self.sampled, self.sample.memory() as u64);
            }
            self.sample.put(record.clone(), (0, false), UnixMs(0), &mut |_| true);
            self.sampled += bytes;
        }
    }

    /// The memory of the index at a node.
    pub(super) fn memory_at(&self, node: NodeNumber) -> u64 {
        let (measured, (early_documents, early_memory)) = (self.sample.memory() as u64, self.halfway);
        let rest =
            scale(measured.saturating_sub(early_memory), self.total - self.sampled, self.sampled - early_documents);
        scale(measured.saturating_add(rest), self.by_node.get(&node).copied().unwrap_or(0), self.total)
    }
}

/// `None` for an index that ringkv cannot have, which the check of the files has refused.
pub(super) fn parse(index: &IndexDefinition) -> Option<Definition> {
    Definition::parse(index.words.iter().map(|word| Bytes::copy_from_slice(word)).collect()).ok()
}

/// `bytes` times `part` divided by `whole`.
pub(super) fn scale(bytes: u64, part: u64, whole: u64) -> u64 {
    u64::try_from(u128::from(bytes) * u128::from(part) / u128::from(whole.max(1))).unwrap_or(u64::MAX)
}
