//! What the members agree on: who they are, their settings, and the change that is under way.
//!
//! It is small, because the ring follows from it. So it always travels whole, as JSON, whose names never change.

use std::sync::OnceLock;

use serde::{Deserialize, Serialize};

use super::sealed_secret::SealedSecret;
use super::settings::Settings;
use super::{AddressBook, Member, Quorum, Topology, Versioned};
use crate::config::{ClusterConfig, NODES_MAX, NodeConfig, Secret, read_quorum_for};
use crate::hash_tags::{HashTags, Tagging};
use crate::ring::{Layout, NodeId, NodeNumber, RingNode, cached_ring};

/// The cluster in one epoch.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ClusterState {
    /// 0 for what cluster.toml says; one more with each decision, and many more with a recovery.
    pub epoch: u64,
    /// The epoch since which placement and quorums are as they are.
    pub switched_at: u64,
    /// A reading of the hybrid clock above all versions and ballots from before that epoch.
    pub clock: u64,
    /// The number of the next node that joins.
    pub next_number: u16,
    /// Sorted by number.
    pub members: Vec<MemberState>,
    /// The settings in force. Stored states may have them under either alias.
    #[serde(alias = "extended_settings", alias = "tagged_settings")]
    pub settings: Settings,
    /// The rules for hash tags before their last change, until all keys have moved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub former_tags: Option<HashTags>,
    /// The change that is under way.
    pub change: Option<Change>,
    /// The `move_rate` that outranks that of cluster.toml. It needs no switch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub move_rate: Option<u64>,
    /// The last members that were told to leave, so that a repeated request can be told from a mistyped one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) leavers: Vec<String>,
    /// Whether the last request has cancelled a change.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_cancelled: bool,
}

/// One member.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MemberState {
    pub(super) number: u16,
    /// Its name.
    pub name: String,
    /// Where it is reached.
    pub address: String,
    /// Where it is reached with TLS.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls_address: Option<String>,
    /// What its positions on the ring are hashed from, if not its name. A replacement takes this over.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) label: Option<String>,
    /// Its part in the change.
    pub role: Role,
    /// The incarnation of its *registered* process: the one that votes, and that alone may serve during a change.
    pub process: Option<u64>,
    /// For how many seconds it serves its clients after it has left, if an operator has said so.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drain_seconds: Option<u32>,
}

/// Whether a member keeps slots, now and after the change.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Not yet.
    Joining,
    /// Now and afterwards.
    Active,
    /// Until the change is done.
    Leaving,
    /// No more. It serves its last clients, and is removed when its process has ended.
    Draining,
}

/// Where a change leads, together with the roles of the members.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Change {
    /// The epoch since which it has had this aim.
    pub began: u64,
    /// The settings afterwards.
    pub settings: Settings,
    /// The secret afterwards, if it is another one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) secret: Option<SealedSecret>,
    /// Whether nodes copy beyond their `maxmemory`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_forced: bool,
    /// The members that an operator has declared dead. They have no vote, and what they alone had is given up.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) dead: Vec<NodeNumber>,
}

impl Role {
    /// Whether the member keeps slots now.
    #[must_use]
    pub fn keeps_slots(self) -> bool {
        matches!(self, Self::Active | Self::Leaving)
    }

    /// Whether the member keeps slots after the change.
    #[must_use]
    pub fn stays(self) -> bool {
        matches!(self, Self::Active | Self::Joining)
    }
}

impl MemberState {
    /// Its number in versions and messages.
    #[must_use]
    pub fn number(&self) -> NodeNumber {
        NodeNumber(self.number)
    }

    pub(super) fn label(&self) -> &str {
        self.label.as_deref().unwrap_or(&self.name)
    }
}

impl ClusterState {
    /// Epoch 0.
    #[must_use]
    pub fn initial(config: &ClusterConfig) -> Self {
        let member = |(number, node): (NodeNumber, &NodeConfig)| MemberState {
            number: number.0,
            name: node.id.to_string(),
            address: node.announced().to_owned(),
            tls_address: config.tls_address(number),
            label: None,
            role: Role::Active,
            process: None,
            drain_seconds: None,
        };
        let members: Vec<_> = config.node_numbers().zip(&config.nodes).map(member).collect();
        let next_number = members.last().map_or(0, |last| last.number + 1);
        Self { next_number, members, settings: Settings::of(config), ..Self::default() }
    }

    /// Checks a state that comes from outside.
    ///
    /// # Errors
    ///
    /// Why no node could work with it.
    pub fn check(&self) -> Result<(), String> {
        if self.members.len() > NODES_MAX {
            return Err(format!("a cluster has at most {NODES_MAX} members"));
        }
        let numbers = self.members.iter().map(|member| member.number).chain([self.next_number]);
        if !numbers.is_sorted_by(|a, b| a < b) || i64::try_from(self.epoch).is_err() {
            return Err("the epoch or the numbers of the members are invalid".to_owned());
        }
        if self.with_role(Role::keeps_slots).all(|member| self.dead().contains(&member.number())) {
            return Err("no member that keeps keys would be left; restore a backup into a new cluster".to_owned());
        }
        let names = |role| self.with_role(role).map(|member| member.name.as_str()).collect::<Vec<_>>();
        self.settings.check(&names(Role::keeps_slots))?;
        self.next_settings().check(&names(Role::stays))
    }

    /// The epoch since which the change has had its aim.
    #[must_use]
    pub fn change_began(&self) -> Option<u64> {
        self.change.as_ref().map(|change| change.began)
    }

    /// The members that are declared dead, while the cluster recovers from that.
    #[must_use]
    pub fn dead(&self) -> &[NodeNumber] {
        self.change.as_ref().map_or(&[], |change| &change.dead)
    }

    /// Whether `node` is no member any more, or is declared dead.
    #[must_use]
    pub fn has_removed(&self, node: NodeNumber) -> bool {
        self.member(node).is_none() && node.0 < self.next_number || self.dead().contains(&node)
    }

    /// The secret that the change leads to, for a node that has the `present` one.
    #[must_use]
    pub fn next_secret(&self, present: Option<&Secret>) -> Option<Secret> {
        self.change.as_ref()?.secret.as_ref()?.open(present)
    }

    /// The member with this number.
    #[must_use]
    pub fn member(&self, number: NodeNumber) -> Option<&MemberState> {
        self.members.iter().find(|member| member.number() == number)
    }

    /// The member with this name.
    #[must_use]
    pub fn named(&self, name: &str) -> Option<&MemberState> {
        self.members.iter().find(|member| member.name == name)
    }

    /// The members whose role is wanted.
    pub fn with_role(&self, is_wanted: fn(Role) -> bool) -> impl Iterator<Item = &MemberState> {
        self.members.iter().filter(move |member| is_wanted(member.role))
    }

    /// Whether this is the registered process of a member.
    #[must_use]
    pub fn is_registered(&self, node: NodeNumber, incarnation: u64) -> bool {
        self.member(node).is_some_and(|member| member.process == Some(incarnation))
    }

    /// Whether another member takes the positions of this one.
    #[must_use]
    pub fn is_replaced(&self, member: &MemberState) -> bool {
        !member.role.stays() && self.with_role(Role::stays).any(|other| other.label() == member.label())
    }

    /// Whether a node keeps no slots and never will again.
    #[must_use]
    pub fn has_left(&self, node: NodeNumber) -> bool {
        self.member(node).is_none_or(|member| member.role == Role::Draining) || self.dead().contains(&node)
    }

    /// Whether nothing is left to do.
    #[must_use]
    pub fn is_stable(&self) -> bool {
        self.change.is_none()
            && self.former_tags.is_none()
            && self.members.iter().all(|member| member.role == Role::Active)
    }

    /// Whether the change leads to other rules for hash tags.
    #[must_use]
    pub fn changes_tags(&self) -> bool {
        self.next_settings().tag_changes != self.settings.tag_changes
    }

    /// Whether every node keeps all keys now, and none does after the change.
    pub fn begins_to_divide_keys(&self) -> bool {
        let keep_all =
            |role, settings: &Settings| self.with_role(role).count() == usize::from(settings.replication_factor);
        keep_all(Role::keeps_slots, &self.settings) && !keep_all(Role::stays, self.next_settings())
    }

    /// The settings after the change, if there is one.
    #[must_use]
    pub fn next_settings(&self) -> &Settings {
        self.change.as_ref().map_or(&self.settings, |change| &change.settings)
    }

    /// The same epoch, with the addresses in `book` for the members that have moved.
    #[must_use]
    pub fn with_moves(&self, book: &AddressBook) -> Self {
        let mut state = self.clone();
        for member in &mut state.members {
            if let Some(moved) = book.moved(member.number()) {
                (member.address, member.tls_address) = (moved.address.clone(), moved.tls_address.clone());
            }
        }
        state
    }

    /// The next epoch, in which nothing else differs.
    #[must_use]
    pub fn next(&self) -> Self {
        Self { epoch: self.epoch + 1, ..self.clone() }
    }

    /// The next epoch, in which the change is in force. No hybrid clock is above `clock`.
    #[must_use]
    pub fn switched(&self, clock: u64) -> Self {
        let settings = self.next_settings().clone();
        let mut next = Self { switched_at: self.epoch + 1, clock, settings, change: None, ..self.next() };
        if self.changes_tags() {
            next.former_tags = Some(self.settings.hash_tags.clone());
        }
        next.members.retain(|member| !self.dead().contains(&member.number()));
        for member in &mut next.members {
            member.role = if member.role.stays() { Role::Active } else { Role::Draining };
        }
        next
    }

    /// The next epoch, in which all keys have moved to their hash tags.
    #[must_use]
    pub fn after_moves(&self) -> Self {
        Self { former_tags: None, ..self.next() }
    }

    /// The ring in force.
    #[must_use]
    pub fn layout(&self) -> Layout {
        let Settings { virtual_nodes, replication_factor, ref zones, ref overrides, .. } = self.settings;
        let node = |member: &MemberState| RingNode {
            number: member.number(),
            label: member.label().to_owned(),
            zone: zones.get(&member.name).cloned(),
        };
        let nodes = self.with_role(Role::keeps_slots).map(node).collect();
        Layout { nodes, virtual_nodes, replication_factor, overrides: overrides.clone() }
    }

    /// The topology in force. For the nodes of `config`, its addresses count.
    #[must_use]
    pub fn topology(&self, config: &ClusterConfig) -> Topology {
        let member = |member: &MemberState| {
            let (number, id) = (member.number(), NodeId::from(member.name.as_str()));
            let configured = config.nodes.get(number.as_usize());
            let joined = || NodeConfig { id, addr: member.address.clone(), announce: None };
            let tls_address = configured.and_then(|_| config.tls_address(number)).or(member.tls_address.clone());
            Member { number, node: configured.cloned().unwrap_or_else(joined), tls_address }
        };
        let Settings { replication_factor: replicas, write_quorum: write, read_quorum, .. } = self.settings;
        let mut places = vec![None; self.next_number.into()];
        for (place, member) in (0..).zip(&self.members) {
            places[member.number().as_usize()] = Some(place);
        }
        Topology {
            epoch: self.switched_at,
            ring: cached_ring(self.layout()),
            tagging: Tagging {
                rules: self.settings.hash_tags.clone(),
                changes: self.settings.tag_changes.unwrap_or(0),
                former: self.former_tags.clone(),
            },
            quorum: Quorum {
                replicas,
                write,
                read: read_quorum_for(replicas, write, read_quorum.or(config.read_quorum)),
            },
            numbers: self.members.iter().map(MemberState::number).collect(),
            members: Versioned::new(self.members.iter().map(member).collect()),
            places: places.into(),
            shards: OnceLock::new(),
        }
    }
}
