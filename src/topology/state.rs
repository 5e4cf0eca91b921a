//! What the members agree on: who they are, their settings, and the change that is under way.
//!
//! It is small, because the ring follows from it. So it always travels whole, as JSON, whose names never change.

use serde::{Deserialize, Serialize};

use super::{Member, Quorum, Topology};
use crate::config::{ClusterConfig, NODES_MAX, NodeConfig, VIRTUAL_NODES};
use crate::ring::{HashRing, Layout, NodeId, NodeNumber, Overrides, RingNode};

/// The cluster in one epoch.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClusterState {
    /// 0 for what cluster.toml says; one more with each decision.
    pub epoch: u64,
    /// The epoch since which placement and quorums are as they are.
    pub switched_at: u64,
    /// A reading of the hybrid clock above all versions and ballots from before that epoch.
    pub clock: u64,
    /// The number of the next node that joins.
    pub next_number: u16,
    /// Sorted by number.
    pub members: Vec<MemberState>,
    /// The settings in force.
    pub settings: Settings,
    /// The change that is under way.
    pub change: Option<Change>,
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

/// The settings that can be changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Settings {
    /// N.
    pub replication_factor: u16,
    /// W.
    pub write_quorum: u16,
    /// R; until it is set, each node has that of its own configuration.
    pub read_quorum: Option<u16>,
    /// The positions of each node on the ring.
    pub virtual_nodes: u32,
    /// Whether N and W grow with the members, as in a cluster that began as one node.
    pub grows: bool,
}

/// Where a change leads, together with the roles of the members.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Change {
    /// The epoch since which it has had this aim.
    pub began: u64,
    /// The settings afterwards.
    pub settings: Settings,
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

impl Settings {
    /// Checks the settings for so many nodes that keep slots.
    pub(super) fn check(self, nodes: usize) -> Result<(), String> {
        let replicas = self.replication_factor;
        if !(1..=nodes).contains(&replicas.into()) {
            return Err(format!(
                "replication_factor would be {replicas}, but must be from 1 to the {nodes} nodes that stay"
            ));
        }
        for (name, quorum) in [("write_quorum", self.write_quorum), ("read_quorum", self.read_quorum.unwrap_or(1))] {
            if !(1..=replicas).contains(&quorum) {
                return Err(format!("{name} would be {quorum}, but must be from 1 to replication_factor, {replicas}"));
            }
        }
        let range = VIRTUAL_NODES.range();
        match range.contains(&self.virtual_nodes.into()) {
            true => Ok(()),
            false => Err(format!("virtual_nodes must be from {} to {}", range.start(), range.end())),
        }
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
        };
        let members: Vec<_> = config.node_numbers().zip(&config.nodes).map(member).collect();
        let ClusterConfig { replication_factor, write_quorum, virtual_nodes, .. } = *config;
        let grows = members.len() == 1;
        let settings = Settings { replication_factor, write_quorum, read_quorum: None, virtual_nodes, grows };
        let next_number = members.last().map_or(0, |last| last.number + 1);
        Self { epoch: 0, switched_at: 0, clock: 0, next_number, members, settings, change: None }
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
        self.settings.check(self.with_role(Role::keeps_slots).count())?;
        self.next_settings().check(self.with_role(Role::stays).count())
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
        self.member(node).is_none_or(|member| member.role == Role::Draining)
    }

    /// Whether nothing is left to do.
    #[must_use]
    pub fn is_stable(&self) -> bool {
        self.change.is_none() && self.members.iter().all(|member| member.role == Role::Active)
    }

    /// The settings after the change, if there is one.
    #[must_use]
    pub fn next_settings(&self) -> Settings {
        self.change.map_or(self.settings, |change| change.settings)
    }

    /// The next epoch, in which nothing else differs.
    #[must_use]
    pub fn next(&self) -> Self {
        Self { epoch: self.epoch + 1, ..self.clone() }
    }

    /// The next epoch, in which the change is in force. No hybrid clock is above `clock`.
    #[must_use]
    pub fn switched(&self, clock: u64) -> Self {
        let settings = self.next_settings();
        let mut next = Self { switched_at: self.epoch + 1, clock, settings, change: None, ..self.next() };
        for member in &mut next.members {
            member.role = if member.role.stays() { Role::Active } else { Role::Draining };
        }
        next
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
        let Settings { replication_factor: replicas, write_quorum: write, read_quorum, virtual_nodes, .. } =
            self.settings;
        let node = |member: &MemberState| RingNode { number: member.number(), label: member.label().into(), zone: None };
        let nodes = self.with_role(Role::keeps_slots).map(node).collect();
        let layout = Layout { nodes, virtual_nodes, replication_factor: replicas, overrides: Overrides::default() };
        let mut places = vec![None; self.next_number.into()];
        for (place, member) in (0..).zip(&self.members) {
            places[member.number().as_usize()] = Some(place);
        }
        Topology {
            epoch: self.switched_at,
            ring: HashRing::of(&layout),
            quorum: Quorum { replicas, write, read: read_quorum.unwrap_or(config.read_quorum).min(replicas) },
            members: self.members.iter().map(member).collect(),
            places: places.into(),
        }
    }
}
