//! How far a change has come, and what it waits for.

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{NodeNumber, SLOT_COUNT, Slot};
use ringkv_base::topology::{ClusterState, MemberState, Role, Settings, Topology};
use ringkv_base::util::vec_map::VecMap;

use super::capacity::amount;
use super::messages::Status;
use super::speed::Speed;
use super::stage::Stage;

/// The replies of the members that have installed the same epoch.
pub(super) type Statuses = VecMap<NodeNumber, Status>;

/// The members that have to reach `stage` and have not, each with what it does instead. One that `is_up` has no status
/// while it is in another epoch, as right after a decision.
pub(super) fn laggards(
    state: &ClusterState,
    statuses: &Statuses,
    stage: Stage,
    is_up: impl Fn(NodeNumber) -> bool,
) -> Vec<String> {
    let describe = |member: &MemberState| {
        let what = match statuses.get(&member.number()) {
            None if is_up(member.number()) => "has not reported yet".to_owned(),
            None => "does not answer".to_owned(),
            Some(status) if member.process != Some(status.incarnation) => "has just started".to_owned(),
            Some(status) => match status.stage {
                reached if reached >= stage => return None,
                Stage::Syncing => "has not caught up".to_owned(),
                Stage::Full => "has reached its maxmemory".to_owned(),
                Stage::Copying(_) | Stage::Copied | Stage::Drained if status.is_disk_unwell => {
                    "cannot write its copies to its disk".to_owned()
                }
                Stage::Copying(percent) => {
                    format!("has copied {percent} %{}", status.speed.map(speed).unwrap_or_default())
                }
                Stage::Busy => "has a request that takes long".to_owned(),
                Stage::Copied | Stage::Held => "has operations in flight".to_owned(),
                Stage::Drained | Stage::Finished => "has not copied the last writes".to_owned(),
            },
        };
        Some(format!("{} {what}", member.name))
    };
    state.members.iter().filter(|member| member.role.stays() || member.process.is_some()).filter_map(describe).collect()
}

fn speed(Speed { keys_per_second, bytes_per_second, seconds_left }: Speed) -> String {
    let left = match seconds_left {
        None => String::new(),
        Some(seconds @ ..120) => format!(", {seconds} s left"),
        Some(seconds) => format!(", {} min left", seconds / 60),
    };
    format!(" ({keys_per_second} keys/s, {}/s{left})", amount(bytes_per_second))
}

/// What has to end before the members are paused for a switch.
pub(super) fn obstacles(
    state: &ClusterState,
    topology: &Topology,
    statuses: &Statuses,
    is_up: impl Fn(NodeNumber) -> bool,
) -> Vec<String> {
    let mut obstacles = laggards(state, statuses, Stage::Copied, is_up);
    let absent: Vec<_> =
        state.with_role(|role| role == Role::Leaving).filter(|member| member.process.is_none()).collect();
    // With W = 1, a dead node could never be removed otherwise.
    let is_given_up = matches!(absent[..], [only] if state.is_replaced(only))
        || absent.iter().all(|member| state.dead().contains(&member.number()));
    let numbers: Vec<_> = absent.iter().map(|member| member.number()).collect();
    if !is_given_up && slots_on(topology, &numbers, topology.quorum.write) > 0 {
        let names: Vec<&str> = absent.iter().map(|member| member.name.as_str()).collect();
        obstacles.push(format!(
            "some writes may be only on {}, which cannot be reached (`recover --dead` gives them up)",
            names.join(" and ")
        ));
    }
    obstacles
}

/// How many slots have `at_least` so many of their replicas among `nodes`.
fn slots_on(topology: &Topology, nodes: &[NodeNumber], at_least: u16) -> usize {
    let among = |slot| topology.replicas(slot).iter().filter(|node| nodes.contains(node)).count();
    if nodes.len() < at_least.into() { 0 } else { Slot::all().filter(|&slot| among(slot) >= at_least.into()).count() }
}

/// What a recovery gives up, in words.
pub(super) fn losses(state: &ClusterState, topology: &Topology) -> Option<String> {
    let [some, all] =
        [topology.quorum.write, topology.quorum.replicas].map(|copies| slots_on(topology, state.dead(), copies));
    (some > 0)
        .then(|| format!("of {SLOT_COUNT} slots, {all} lose all keys and {} may lose their latest writes", some - all))
}

/// Whether all values have left their former keys: each was on one of the nodes that have moved theirs.
pub(super) fn have_moved(topology: &Topology, statuses: &Statuses) -> bool {
    let is_missing = |node| !statuses.get(&node).is_some_and(|status| status.has_moved);
    topology.every_slot_keeps(topology.quorum.replicas - topology.quorum.write + 1, &is_missing)
}

/// Who has yet to move keys, in words.
pub(super) fn movers(state: &ClusterState, statuses: &Statuses) -> Option<String> {
    state.former_tags.as_ref()?;
    let left =
        state.members.iter().filter(|member| !statuses.get(&member.number()).is_some_and(|status| status.has_moved));
    let parts = left.map(|member| format!("{} has not moved its keys yet", member.name));
    Some(["keys move to other hash tags".to_owned()].into_iter().chain(parts).collect::<Vec<_>>().join("; "))
}

/// The stage that all have to reach for a switch.
pub(super) fn last_stage() -> Stage {
    if is_on(Mutation::SwitchBeforeLastWrites) { Stage::Drained } else { Stage::Finished }
}

/// What the change is about, in words.
pub(super) fn aims(state: &ClusterState, topology: &Topology) -> Vec<String> {
    let of_member = |member: &MemberState| match member.role {
        Role::Active => None,
        Role::Joining => Some(format!("{} joins", member.name)),
        Role::Leaving if state.has_left(member.number()) => Some(format!("{} is declared dead", member.name)),
        Role::Leaving => Some(format!("{} leaves", member.name)),
        Role::Draining => Some(format!("{} keeps no slots and lets its clients go", member.name)),
    };
    let settings = changed_settings(&state.settings, state.next_settings());
    let note = state
        .begins_to_divide_keys()
        .then(|| "afterwards no node keeps all keys, so transactions of several keys take more rounds".to_owned());
    state.members.iter().filter_map(of_member).chain(losses(state, topology)).chain(settings).chain(note).collect()
}

fn changed_settings(now: &Settings, next: &Settings) -> Vec<String> {
    let numbers = |settings: &Settings| {
        let mut numbers = settings.times.clone();
        numbers.insert("replication_factor".to_owned(), settings.replication_factor.into());
        numbers.insert("write_quorum".to_owned(), settings.write_quorum.into());
        numbers.insert("virtual_nodes".to_owned(), settings.virtual_nodes.into());
        numbers.extend(settings.read_quorum.map(|quorum| ("read_quorum".to_owned(), quorum.into())));
        numbers
    };
    let before = numbers(now);
    let numbers = numbers(next).into_iter().filter(|(key, value)| before.get(key) != Some(value));
    let zones = next.zones.iter().filter(|&(name, zone)| now.zones.get(name) != Some(zone));
    (numbers.map(|(key, value)| format!("{key} becomes {value}")))
        .chain(zones.map(|(name, zone)| format!("{name} goes to zone {zone}")))
        .chain((next.tag_changes != now.tag_changes).then(|| "the rules for hash tags change".to_owned()))
        .chain((next.secret_epoch != now.secret_epoch).then(|| "the secret changes".to_owned()))
        .collect()
}
