//! The cluster as one value: its members, which of them keep which slots, and how many replicas an operation needs.
//!
//! A node that needs several of these facts takes them from one snapshot, so that they fit together whatever changes meanwhile. A
//! change of the cluster makes another `Topology`, from the [`ClusterState`] that the members have agreed on. Only the
//! addresses of members that move change in place.

mod addresses;
mod agreement;
mod change;
mod cluster_id;
mod current;
mod file;
mod join_proof;
mod quorum;
mod sealed_secret;
mod settings;
mod shards;
mod state;
mod versioned;

use std::sync::OnceLock;

use smallvec::SmallVec;

pub use self::shards::Shards;
use crate::config::{ClusterConfig, NodeConfig};
use crate::hash_tags::Tagging;
use crate::mutation::{Mutation, is_on};
use crate::ring::{HashRing, NodeId, NodeNumber, PreferenceList, Slot};

pub use addresses::{AddressBook, AddressFile, MemberAddress, MemberKey};
pub use agreement::{Acceptor, Attempt, Ballot, Votes};
pub use change::{ChangeOptions, ChangeRequest, NewMember};
pub use cluster_id::ClusterId;
pub use current::{CurrentTopology, DetachedPermit, Permit};
pub use file::TopologyFile;
pub use join_proof::join_proof;
pub use quorum::{ClientQuorum, Quorum};
pub use settings::{Setting, Settings};
pub use state::{Change, ClusterState, MemberState, Role};
pub use versioned::Versioned;

/// A node of the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Member {
    /// Its number in versions and messages, for as long as the cluster lives.
    pub number: NodeNumber,
    /// Its name and addresses.
    pub node: NodeConfig,
    /// Where it is reached with TLS.
    pub tls_address: Option<String>,
}

impl Member {
    /// Where it is reached by those that use TLS, or by those that do not.
    #[must_use]
    pub fn address(&self, uses_tls: bool) -> &str {
        self.tls_address.as_deref().filter(|_| uses_tls).unwrap_or(self.node.announced())
    }
}

/// The members, and the replicas of each slot.
#[derive(Debug)]
pub struct Topology {
    /// The epoch since which ring and quorums are as they are; 0 for what cluster.toml says.
    pub epoch: u64,
    /// The replicas of each slot.
    pub ring: HashRing,
    /// The rules that give names a hash tag.
    pub tagging: Tagging,
    /// N, W and R as configured.
    pub quorum: Quorum,
    /// Sorted.
    numbers: Box<[NodeNumber]>,
    /// In the same order. Only their addresses change.
    members: Versioned<Box<[Member]>>,
    /// For each number, where its member stands; `None` for a number whose member has left.
    places: Box<[Option<u16>]>,
    shards: OnceLock<Shards>,
}

impl Topology {
    /// The topology that cluster.toml describes: its nodes are numbered in the order of their ids.
    #[must_use]
    pub fn from_config(config: &ClusterConfig) -> Self {
        ClusterState::initial(config).topology(config)
    }

    /// The nodes that keep `slot`.
    #[inline]
    #[must_use]
    pub fn replicas(&self, slot: Slot) -> PreferenceList<'_> {
        self.ring.preference_list(slot)
    }

    /// Whether each slot has at least so many replicas that are not missing. More nodes may be missing than one slot can spare,
    /// such as those of a whole zone.
    pub fn every_slot_keeps(&self, replicas: u16, is_missing: &dyn Fn(NodeNumber) -> bool) -> bool {
        let missing: SmallVec<[NodeNumber; 4]> = self.numbers().filter(|&node| is_missing(node)).collect();
        let spare = usize::from(self.quorum.replicas.saturating_sub(replicas));
        let keeps_enough =
            |(_, nodes): (u16, &[NodeNumber])| nodes.iter().filter(|node| missing.contains(node)).count() <= spare;
        missing.len() <= spare || self.shards().iter().all(keeps_enough) && !is_on(Mutation::AllDeadNodesCount)
    }

    /// The groups of slots that have the same replicas.
    pub fn shards(&self) -> &Shards {
        self.shards.get_or_init(|| Shards::of(&self.ring))
    }

    /// All members, sorted by number.
    #[must_use]
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// Gives the members that have moved their addresses in `book`. Calls must not overlap.
    pub fn follow_moves(&self, book: &AddressBook) {
        let mut members = self.members.to_vec();
        for member in &mut members {
            if let Some(moved) = book.moved(member.number) {
                member.node.announce = Some(moved.address.clone());
                member.tls_address.clone_from(&moved.tls_address);
            }
        }
        if members != self.members() {
            self.members.replace(members.into());
        }
    }

    /// The member with this number; `None` if there is none, or no more.
    #[must_use]
    pub fn member(&self, number: NodeNumber) -> Option<&Member> {
        let place = (*self.places.get(number.as_usize())?)?;
        self.members.get(usize::from(place))
    }

    /// The name of the member with this number, for messages; `?` if there is none.
    #[must_use]
    pub fn name(&self, number: NodeNumber) -> &str {
        self.member(number).map_or("?", |member| member.node.id.as_str())
    }

    /// The number of the member with this name.
    #[must_use]
    pub fn number_of(&self, id: &NodeId) -> Option<NodeNumber> {
        self.members.iter().find(|member| member.node.id == *id).map(|member| member.number)
    }

    /// The numbers of all members.
    pub fn numbers(&self) -> impl Iterator<Item = NodeNumber> {
        self.numbers.iter().copied()
    }

    /// One more than the largest number: the length of a list that is indexed by number.
    #[must_use]
    pub fn number_limit(&self) -> usize {
        self.places.len()
    }

    /// Whether every member keeps every key.
    #[inline]
    #[must_use]
    pub fn is_fully_replicated(&self) -> bool {
        usize::from(self.quorum.replicas) == self.numbers.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::Slot;

    fn node(id: &str) -> NodeConfig {
        NodeConfig { id: NodeId::from(id), addr: format!("{id}:1"), announce: None }
    }

    fn topology(members: &[(u16, &str)]) -> Topology {
        let nodes = members.iter().map(|(_, id)| node(id)).collect();
        let config = ClusterConfig { nodes, replication_factor: 2, ..ClusterConfig::single_node() };
        let mut state = ClusterState::initial(&config);
        for (member, &(number, _)) in state.members.iter_mut().zip(members) {
            (member.number, state.next_number) = (number, number + 1);
        }
        state.topology(&ClusterConfig { nodes: Vec::new(), ..config })
    }

    #[test]
    fn a_file_numbers_its_nodes_in_the_order_of_their_ids() {
        let nodes = ["a", "b", "c"].map(node);
        let config = ClusterConfig { nodes: nodes.into(), ..ClusterConfig::single_node() };
        let topology = Topology::from_config(&config);
        assert_eq!(topology.epoch, 0);
        assert_eq!(topology.numbers().collect::<Vec<_>>(), [0, 1, 2].map(NodeNumber));
        assert_eq!(topology.number_of(&NodeId::from("c")), Some(NodeNumber(2)));
        let ring = config.ring();
        assert_eq!(topology.ring.fingerprint(), ring.fingerprint());
        assert!(Slot::all().all(|slot| topology.replicas(slot) == ring.preference_list(slot)));
    }

    #[test]
    fn members_keep_their_numbers_when_others_come_and_go() {
        let before = topology(&[(0, "b"), (1, "c"), (2, "d")]);
        let after = topology(&[(0, "b"), (2, "d"), (3, "a")]);
        for id in ["b", "d"] {
            assert_eq!(before.number_of(&NodeId::from(id)), after.number_of(&NodeId::from(id)));
        }
        assert_eq!((after.member(NodeNumber(1)), after.name(NodeNumber(1))), (None, "?"));
        assert_eq!((after.name(NodeNumber(3)), after.member(NodeNumber(4))), ("a", None));
        assert_eq!(after.number_limit(), 4);
        assert!(Slot::all().all(|slot| after.replicas(slot).iter().all(|&node| after.member(node).is_some())));
    }

    #[test]
    fn where_keys_lie_depends_on_names_and_not_on_numbers() {
        let (one, other) = (topology(&[(0, "a"), (1, "b"), (2, "c")]), topology(&[(4, "c"), (5, "a"), (9, "b")]));
        let names = |topology: &Topology, slot| {
            topology.replicas(slot).iter().map(|&node| topology.name(node).to_owned()).collect::<Vec<_>>()
        };
        assert!(Slot::all().all(|slot| names(&one, slot) == names(&other, slot)));
        assert_ne!(one.ring.fingerprint(), other.ring.fingerprint(), "their versions would name different nodes");
    }
}
