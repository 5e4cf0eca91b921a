//! How far a change has come, and what it waits for.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::messages::Status;
use crate::mutation::{Mutation, is_on};
use crate::ring::{NodeNumber, Slot};
use crate::topology::{ClusterState, MemberState, Role, Settings, Topology};

/// The replies of the members that have installed the same epoch.
pub(super) type Statuses = BTreeMap<NodeNumber, Status>;

/// The stages that each registered process passes before a switch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Stage {
    /// It catches up after a start.
    Syncing,
    /// It cannot copy more because of its `maxmemory`.
    Full,
    /// It has copied so many percent of its next slots.
    Copying(usize),
    /// It has copied all of them, and follows their writes.
    Copied,
    /// It is paused, and its operations have ended.
    Drained,
    /// It has copied the last writes, durably if it has a log.
    Finished,
}

/// The members that have to reach `stage` and have not, each with what it does instead.
pub(super) fn laggards(state: &ClusterState, statuses: &Statuses, stage: Stage) -> Vec<String> {
    let describe = |member: &MemberState| {
        let what = match statuses.get(&member.number()) {
            None => "does not answer".to_owned(),
            Some(status) if member.process != Some(status.incarnation) => "has just started".to_owned(),
            Some(status) => match status.stage {
                reached if reached >= stage => return None,
                Stage::Syncing => "has not caught up".to_owned(),
                Stage::Full => "has reached its maxmemory".to_owned(),
                Stage::Copying(percent) => format!("has copied {percent} %"),
                Stage::Copied => "has operations in flight".to_owned(),
                Stage::Drained | Stage::Finished => "has not copied the last writes".to_owned(),
            },
        };
        Some(format!("{} {what}", member.name))
    };
    state.members.iter().filter(|member| member.role.stays() || member.process.is_some()).filter_map(describe).collect()
}

/// What has to end before the members are paused for a switch.
pub(super) fn obstacles(state: &ClusterState, topology: &Topology, statuses: &Statuses) -> Vec<String> {
    let mut obstacles = laggards(state, statuses, Stage::Copied);
    let absent: Vec<_> =
        state.with_role(|role| role == Role::Leaving).filter(|member| member.process.is_none()).collect();
    // With W = 1, a dead node could never be removed otherwise.
    let is_given_up = matches!(absent[..], [only] if state.is_replaced(only));
    let may_lose_writes = |slot: Slot| {
        absent.iter().filter(|member| topology.replicas(slot).contains(member.number())).count()
            >= topology.quorum.write.into()
    };
    let is_checked = absent.len() >= topology.quorum.write.into() && !is_given_up;
    if is_checked && Slot::all().any(may_lose_writes) {
        let names: Vec<&str> = absent.iter().map(|member| member.name.as_str()).collect();
        obstacles.push(format!("some writes may be only on {}, which cannot be reached", names.join(" and ")));
    }
    obstacles
}

/// The stage that all have to reach for a switch.
pub(super) fn last_stage() -> Stage {
    if is_on(Mutation::SwitchBeforeLastWrites) { Stage::Drained } else { Stage::Finished }
}

/// What the change is about, in words.
pub(super) fn aims(state: &ClusterState) -> Vec<String> {
    let of_member = |member: &MemberState| match member.role {
        Role::Active => None,
        Role::Joining => Some(format!("{} joins", member.name)),
        Role::Leaving => Some(format!("{} leaves", member.name)),
        Role::Draining => Some(format!("{} keeps no slots and lets its clients go", member.name)),
    };
    let settings = (state.next_settings() != state.settings).then(|| "the settings change".to_owned());
    let keep_all = |role, settings: Settings| state.with_role(role).count() == usize::from(settings.replication_factor);
    let is_split = keep_all(Role::keeps_slots, state.settings) && !keep_all(Role::stays, state.next_settings());
    let note = is_split
        .then(|| "afterwards no node keeps all keys, as CLIENT TRACKING and scripts that list keys need".to_owned());
    state.members.iter().filter_map(of_member).chain(settings).chain(note).collect()
}
