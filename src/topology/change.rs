//! What operators ask for, as plain functions from one epoch to the next, and who has to copy what because of it.
//!
//! There is at most one change. A further request alters its aim, and one that is fulfilled already alters nothing.

use super::{Change, ClusterState, MemberState, Role, Settings, Topology};
use crate::mutation::{Mutation, is_on};
use crate::ring::{NodeNumber, Slot};

/// The N that a cluster grows to by itself if it began as one node.
const GROWN_REPLICAS: usize = 3;

/// A node that wants to join.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NewMember {
    /// Its name.
    pub name: String,
    /// Where it is reached.
    pub address: String,
    /// Where it is reached with TLS.
    pub tls_address: Option<String>,
    /// The member whose positions it takes, and which leaves.
    pub replaces: Option<String>,
}

/// A request of an operator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ChangeRequest {
    /// Adds a member.
    Join(NewMember),
    /// Removes the members with these names.
    Leave(Vec<String>),
    /// Changes settings, by their names in cluster.toml.
    Set(Vec<(String, u16)>),
    /// Gives up the change that is under way.
    Cancel,
}

impl ClusterState {
    /// The next epoch, in which `request` is being carried out; `None` if it is so in this one.
    ///
    /// # Errors
    ///
    /// Why the request cannot be carried out.
    pub fn after(&self, request: &ChangeRequest) -> Result<Option<Self>, String> {
        let (mut next, mut settings) = (self.next(), self.next_settings());
        match request {
            ChangeRequest::Join(member) => next.add(member)?,
            ChangeRequest::Leave(names) => names.iter().try_for_each(|name| next.remove(name))?,
            ChangeRequest::Set(values) => settings.set(values)?,
            ChangeRequest::Cancel => {
                settings = self.settings;
                for member in &mut next.members {
                    member.role = if member.role.keeps_slots() { Role::Active } else { Role::Draining };
                }
            }
        }
        if settings.grows {
            let grown: u16 = next.with_role(Role::stays).take(GROWN_REPLICAS).map(|_| 1).sum();
            settings.set_replicas(grown.max(self.settings.replication_factor));
        }
        settings.check(next.with_role(Role::stays).count())?;
        if next.members == self.members && settings == self.next_settings() {
            return Ok(None);
        }
        let moves_slots = next.members.iter().any(|member| member.role.keeps_slots() != member.role.stays());
        next.change = (moves_slots || settings != self.settings).then_some(Change { began: next.epoch, settings });
        Ok(Some(next))
    }

    fn add(&mut self, new: &NewMember) -> Result<(), String> {
        let NewMember { name, address, tls_address, replaces } = new.clone();
        match self.named(&name) {
            Some(_) if replaces.as_ref() == Some(&name) => {
                return Err(format!("the replacement of {name} needs another name"));
            }
            Some(known) if known.address == address => return Ok(()),
            Some(known) => return Err(format!("{name} is a member at {}; choose another name", known.address)),
            None => {}
        }
        let label = match replaces {
            Some(replaced) => {
                self.remove(&replaced)?;
                let replaced = self.named(&replaced).filter(|&member| !self.is_replaced(member));
                Some(replaced.ok_or("that member has a replacement already")?.label().to_owned())
            }
            // Names have no spaces.
            None => {
                self.members.iter().any(|member| member.label() == name).then(|| format!("{name} {}", self.next_number))
            }
        };
        if let Some(other) = self.with_role(Role::stays).find(|member| member.address == address) {
            return Err(format!(
                "{address} is the address of {}; choose another one, or replace that member",
                other.name
            ));
        }
        let (number, role) = (self.next_number, Role::Joining);
        self.members.push(MemberState { number, name, address, tls_address, label, role, process: None });
        self.next_number = number.checked_add(1).ok_or("the cluster has had 65535 members, and has no number left")?;
        Ok(())
    }

    fn remove(&mut self, name: &str) -> Result<(), String> {
        let Some(member) = self.members.iter_mut().find(|member| member.name == name) else {
            let names: Vec<&str> = self.members.iter().map(|member| member.name.as_str()).collect();
            return Err(format!("no member is named {name}; the members are {}", names.join(", ")));
        };
        member.role = if member.role.keeps_slots() { Role::Leaving } else { Role::Draining };
        Ok(())
    }
}

impl Settings {
    fn set(&mut self, values: &[(String, u16)]) -> Result<(), String> {
        let mut write_quorum = None;
        for &(ref name, value) in values {
            match name.as_str() {
                "replication_factor" => {
                    self.grows = false;
                    self.set_replicas(value);
                }
                "write_quorum" => (write_quorum, self.grows) = (Some(value), false),
                "read_quorum" => self.read_quorum = Some(value),
                "virtual_nodes" => self.virtual_nodes = value.into(),
                _ => {
                    return Err(format!(
                        "{name} cannot be set; write replication_factor, write_quorum, read_quorum or virtual_nodes"
                    ));
                }
            }
        }
        self.write_quorum = write_quorum.unwrap_or(self.write_quorum);
        Ok(())
    }

    /// Sets N. If that changes it, W becomes its majority.
    fn set_replicas(&mut self, replicas: u16) {
        if replicas != self.replication_factor {
            (self.replication_factor, self.write_quorum) = (replicas, replicas / 2 + 1);
        }
    }
}

impl Topology {
    /// Whether `node` has to copy `slot` before `next` is put in force, so that whatever is on a write quorum now is on
    /// one then. New replicas always have to; those that stay only if the new ones are too few for that.
    #[must_use]
    pub fn must_copy(&self, next: &Self, node: NodeNumber, slot: Slot) -> bool {
        let (before, after) = (self.replicas(slot), next.replicas(slot));
        let staying = before.iter().filter(|&&replica| after.contains(replica)).count();
        let holders = usize::from(self.quorum.write).saturating_sub(before.len() - staying) + after.len() - staying;
        let are_too_few = holders < next.quorum.write.into() && !is_on(Mutation::OnlyNewReplicasCopy);
        after.contains(node) && (!before.contains(node) || are_too_few)
    }
}

#[cfg(test)]
#[path = "change_tests.rs"]
pub(super) mod tests;
