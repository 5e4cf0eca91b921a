//! Shards: the groups of slots that have the same replicas. All nodes of an epoch give them the same numbers.

use fnv::FnvHashMap;

use crate::ring::{HashRing, NodeNumber, Slot};

/// The slots of a ring, grouped into numbered shards by their sets of replicas.
#[derive(Clone, Debug)]
pub struct Shards {
    /// The replicas of each shard, sorted.
    replicas: Vec<Vec<NodeNumber>>,
    of_slots: Box<[u16]>,
}

impl Shards {
    pub(super) fn of(ring: &HashRing) -> Self {
        let (mut replicas, mut numbers) = (Vec::new(), FnvHashMap::default());
        let shard_of = |slot| {
            let mut nodes = ring.preference_list(slot).as_slice().to_vec();
            nodes.sort_unstable();
            *numbers.entry(nodes).or_insert_with_key(|nodes| {
                replicas.push(nodes.clone());
                u16::try_from(replicas.len() - 1).expect("there are no more shards than slots")
            })
        };
        let of_slots = Slot::all().map(shard_of).collect();
        Self { replicas, of_slots }
    }

    /// Each shard with its replicas.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (u16, &[NodeNumber])> {
        (0..u16::MAX).zip(self.replicas.iter().map(Vec::as_slice))
    }

    /// The number of the shard that contains `slot`.
    #[must_use]
    pub fn of_slot(&self, slot: Slot) -> u16 {
        self.of_slots[slot.as_usize()]
    }

    /// The sorted replicas of `shard`, which must exist.
    #[must_use]
    pub fn replicas(&self, shard: u16) -> &[NodeNumber] {
        &self.replicas[usize::from(shard)]
    }
}
