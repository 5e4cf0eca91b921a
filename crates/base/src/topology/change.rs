//! What operators ask for, as plain functions from one epoch to the next, and who has to copy what because of it.
//!
//! There is at most one change. A further request alters its aim, and one that is fulfilled already alters nothing.

use super::sealed_secret::SealedSecret;
use super::{Change, ClusterState, MemberState, Role, Setting, Topology};
use crate::config::Secret;
use crate::hash_tags::RuleChange;
use crate::mutation::{Mutation, is_on};
use crate::ring::{NodeNumber, Slot};

/// How many members that have left are remembered by name.
const LEAVERS_MAX: usize = 16;
/// A recovery skips so many epochs. So it outranks all that the dead may have decided, and they end if they return.
const RECOVERY_EPOCHS: u64 = 1_000_000;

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
    /// Its zone. By default a replacement has that of the replaced.
    pub zone: Option<String>,
    /// Its `maxmemory`; 0 is no limit.
    pub maxmemory: u64,
    /// Its `cold_bytes_max`.
    pub cold_bytes_max: u64,
}

/// A request of an operator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ChangeRequest {
    /// Adds a member.
    Join(NewMember),
    /// Removes the members with these names.
    Leave(Vec<String>),
    /// Changes settings.
    Set(Vec<Setting>),
    /// Changes the rules for hash tags.
    Tags(Vec<RuleChange>),
    /// Removes the members with these names although they may be the majority, or have the only copies of writes.
    Recover(Vec<String>),
    /// Gives up the change that is under way.
    Cancel,
}

/// How a request is carried out.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ChangeOptions {
    /// Whether nodes may get more than their `maxmemory`.
    pub is_forced: bool,
    /// For how long the members that it removes go on serving their clients.
    pub drain_seconds: Option<u32>,
}

/// The next epoch, while a request is applied to it.
struct Draft {
    state: ClusterState,
    change: Change,
    options: ChangeOptions,
}

impl ClusterState {
    /// The next epoch, in which `request` is being carried out; `None` if it is so in this one. `secret` is the one in force.
    ///
    /// # Errors
    ///
    /// Why the request cannot be carried out.
    pub fn after(
        &self,
        request: &ChangeRequest,
        options: ChangeOptions,
        secret: Option<&Secret>,
    ) -> Result<Option<Self>, String> {
        let unchanged = || Change { settings: self.settings.clone(), ..Change::default() };
        let aim = self.change.clone().unwrap_or_else(unchanged);
        let mut draft = Draft { state: self.next(), change: aim.clone(), options };
        match request {
            ChangeRequest::Join(member) => draft.add(member)?,
            ChangeRequest::Leave(names) => names.iter().try_for_each(|name| draft.remove(name))?,
            ChangeRequest::Set(settings) => draft.set(settings, secret)?,
            ChangeRequest::Tags(changes) => draft.change_tags(changes)?,
            ChangeRequest::Recover(names) => draft.recover(names)?,
            ChangeRequest::Cancel if !aim.dead.is_empty() => {
                return Err("a recovery cannot be cancelled; `leave` removes a node that was to join".to_owned());
            }
            ChangeRequest::Cancel => {
                draft.change = unchanged();
                for member in &mut draft.state.members {
                    member.role = if member.role.keeps_slots() { Role::Active } else { Role::Draining };
                    member.drain_seconds.take_if(|_| member.role == Role::Active);
                }
            }
        }
        draft.fit_settings();
        if matches!(request, ChangeRequest::Leave(_)) {
            draft.check_enough_stay()?;
        }
        draft.change.is_forced |= options.is_forced && draft.needs_switch();
        let mut next = match draft.state.members != self.members || draft.change != aim {
            true => draft.finish()?,
            false if draft.state.move_rate != self.move_rate => draft.state,
            false => return Ok(None),
        };
        next.was_cancelled = *request == ChangeRequest::Cancel;
        Ok(Some(next))
    }

    fn no_such_member(&self, name: &str) -> String {
        let names: Vec<&str> = self.members.iter().map(|member| member.name.as_str()).collect();
        format!("no member is named {name}; the members are {}", names.join(", "))
    }
}

impl Draft {
    fn add(&mut self, new: &NewMember) -> Result<(), String> {
        let NewMember { name, address, tls_address, replaces, mut zone, .. } = new.clone();
        match self.state.named(&name) {
            Some(_) if replaces.as_ref() == Some(&name) => {
                return Err(format!("the replacement of {name} needs another name"));
            }
            Some(known) if self.state.has_left(known.number()) => {
                return Err(format!(
                    "{name} is being removed; wait until the cluster is stable, or choose another name"
                ));
            }
            Some(known) if known.address == address => return Ok(()),
            Some(known) => {
                return Err(format!(
                    "{name} is a member at {}; start it with its directory, which it may bring to any address, or choose another name",
                    known.address
                ));
            }
            None => {}
        }
        let label = match replaces {
            Some(replaced) => {
                self.remove(&replaced)?;
                let Some(member) = self.state.named(&replaced) else {
                    return Err(format!("{replaced} was removed already; use `join`"));
                };
                if self.state.is_replaced(member) {
                    return Err(format!("{replaced} has a replacement already"));
                }
                zone = zone.or_else(|| {
                    self.change.settings.zones.get(&replaced).or(self.state.settings.zones.get(&replaced)).cloned()
                });
                Some(member.label().to_owned())
            }
            // Names have no spaces.
            None => self
                .state
                .members
                .iter()
                .any(|member| member.label() == name)
                .then(|| format!("{name} {}", self.state.next_number)),
        };
        if let Some(other) = self.state.with_role(Role::stays).find(|member| member.address == address) {
            return Err(format!(
                "{address} is the address of {}; choose another one, or replace that member",
                other.name
            ));
        }
        let (number, role) = (self.state.next_number, Role::Joining);
        if number >= NodeNumber::LIMIT {
            return Err(format!("the cluster has had {number} members, and has no number left"));
        }
        self.state.next_number = number + 1;
        self.change.settings.zones.extend(zone.map(|zone| (name.clone(), zone)));
        self.state.members.push(MemberState {
            number,
            name,
            address,
            tls_address,
            label,
            role,
            process: None,
            drain_seconds: None,
        });
        Ok(())
    }

    fn remove(&mut self, name: &String) -> Result<(), String> {
        let ClusterState { members, leavers, .. } = &mut self.state;
        let Some(member) = members.iter_mut().find(|member| member.name == *name) else {
            return if leavers.contains(name) { Ok(()) } else { Err(self.state.no_such_member(name)) };
        };
        member.role = if member.role.keeps_slots() { Role::Leaving } else { Role::Draining };
        member.drain_seconds = self.options.drain_seconds.or(member.drain_seconds);
        leavers.retain(|other| other != name);
        leavers.insert(0, name.clone());
        leavers.truncate(LEAVERS_MAX);
        Ok(())
    }

    fn recover(&mut self, names: &[String]) -> Result<(), String> {
        for name in names {
            self.remove(name)?;
            let owner = self.state.named(name).filter(|member| member.role.keeps_slots()).map(MemberState::number);
            let dead = owner.filter(|number| !self.change.dead.contains(number));
            self.change.dead.extend(dead);
        }
        if self.change.dead != self.state.dead() {
            let settings = &mut self.change.settings;
            settings.full_quorum.get_or_insert((settings.replication_factor, settings.write_quorum));
            (self.state.epoch, self.change.is_forced) = (self.state.epoch + RECOVERY_EPOCHS, true);
        }
        Ok(())
    }

    fn set(&mut self, values: &[Setting], secret: Option<&Secret>) -> Result<(), String> {
        let (Self { state, change: Change { settings, secret: sealed, .. }, .. }, mut write_quorum) = (self, None);
        for value in values.iter().cloned() {
            if matches!(value, Setting::ReplicationFactor(_) | Setting::WriteQuorum(_)) {
                (settings.grows, settings.full_quorum) = (false, None);
            }
            match value {
                Setting::ReplicationFactor(replicas) => settings.set_replicas(replicas),
                Setting::WriteQuorum(quorum) => write_quorum = Some(quorum),
                Setting::ReadQuorum(quorum) => settings.read_quorum = Some(quorum),
                Setting::VirtualNodes(count) => settings.virtual_nodes = count.into(),
                Setting::Time(key, millis) => _ = settings.times.insert(key.to_owned(), millis),
                Setting::MoveRate(rate) => state.move_rate = Some(rate),
                Setting::Zone(name, _) if state.named(&name).is_none() => return Err(state.no_such_member(&name)),
                Setting::Zone(name, Some(zone)) => _ = settings.zones.insert(name, zone),
                Setting::Zone(name, None) => _ = settings.zones.remove(&name),
                Setting::Secret(next) if secret == Some(&next) => {
                    (*sealed, settings.secret_epoch) = (None, state.settings.secret_epoch);
                }
                Setting::Secret(next) => {
                    if sealed.as_ref().and_then(|sealed| sealed.open(secret)).as_ref() != Some(&next) {
                        (*sealed, settings.secret_epoch) = (Some(SealedSecret::new(&next, secret)), Some(state.epoch));
                    }
                }
            }
        }
        settings.write_quorum = write_quorum.unwrap_or(settings.write_quorum);
        Ok(())
    }

    fn change_tags(&mut self, changes: &[RuleChange]) -> Result<(), String> {
        let Self { state, change: Change { settings, .. }, .. } = self;
        let rules = settings.hash_tags.after(changes)?;
        if rules == settings.hash_tags {
            return Ok(());
        }
        if !state.is_stable() {
            return Err("another change is under way; `ringkv status --wait stable` waits for its end".to_owned());
        }
        settings.hash_tags = rules;
        settings.tag_changes = Some(settings.tag_changes.unwrap_or(0).saturating_add(1));
        Ok(())
    }

    /// Adapts the settings to the members that stay. Only a recovery lowers N by itself.
    fn fit_settings(&mut self) {
        let Self { state, change, .. } = self;
        let at_least = if change.dead.is_empty() { state.settings.replication_factor } else { 1 };
        change.settings.fit(state.with_role(Role::stays).map(|_| 1).sum(), at_least);
        change.settings.zones.retain(|name, _| state.named(name).is_some_and(|member| member.role.stays()));
    }

    fn check_enough_stay(&self) -> Result<(), String> {
        let (replicas, staying) = (self.change.settings.replication_factor, self.state.with_role(Role::stays).count());
        match (1..replicas.into()).contains(&staying) {
            true => Err(format!(
                "replication_factor is {replicas}, too many for the {staying} nodes that stay; first keep fewer copies with \
                 `ringkv set replication_factor={staying}`, or add a node with `join` or `replace`"
            )),
            false => Ok(()),
        }
    }

    fn needs_switch(&self) -> bool {
        self.change.settings != self.state.settings
            || self.state.members.iter().any(|member| member.role.keeps_slots() != member.role.stays())
    }

    /// The epoch in which the change has its new aim, or has become needless.
    fn finish(mut self) -> Result<ClusterState, String> {
        self.change.settings.overrides.clone_from(&self.state.settings.overrides);
        let change = self.needs_switch().then_some(Change { began: self.state.epoch, ..self.change });
        let mut next = ClusterState { change, ..self.state };
        next.check()?;
        let after = next.switched(0);
        let (replicas, write) = (after.settings.replication_factor, after.settings.write_quorum);
        let has_transactions = 2 * write > replicas && (replicas > 1 || after.with_role(Role::stays).count() == 1);
        if after.former_tags.is_some() && !has_transactions {
            return Err("keys can move to other hash tags only if replication_factor is at least 2, and write_quorum is more than half of it".to_owned());
        }
        let overrides = after.layout().overrides_after(&next.layout(), &after.settings.hash_tags.slots());
        if let Some(change) = &mut next.change {
            change.settings.overrides = overrides;
        }
        Ok(next)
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
