//! Groups of updates that name cold values. They keep their keys while these are loaded, and the other groups go ahead.

use ringkv_base::memory::job::NO_ROOM;
use ringkv_base::ring::Slot;
use ringkv_base::util::phases::Phase;

use crate::coordinator::update::request::result::{refused_with, too_much_at_once};
use crate::coordinator::update::{Action, UpdateEngine};
use crate::node::{Loaded, Unloaded};

use super::queue::UpdateGroup;
use super::queued_update::Company;

/// Groups that share one load.
pub(in crate::coordinator::update) struct ColdGroups {
    groups: Vec<UpdateGroup>,
    values: Unloaded,
}

impl ColdGroups {
    /// Takes those out of `groups` that have to wait for the disk.
    #[inline(never)]
    pub(in crate::coordinator::update) fn take(engine: &UpdateEngine, groups: &mut Vec<UpdateGroup>) -> Vec<Self> {
        let (mut loads, now) = (Vec::<Self>::new(), engine.replica.wall.now());
        for mut group in std::mem::replace(groups, Vec::with_capacity(groups.len())) {
            let mut values = Unloaded::default();
            // A slow script or transaction has a thread of its own, on which it reads only the values that it looks at.
            let updates =
                group.updates.iter().filter(|update| update.company != Company::Slow || !update.command.is_program());
            let members = updates.flat_map(|update| update.command.members());
            for key in members.filter(|update| !update.ignores_values()).flat_map(|update| &update.keys) {
                values.add(&engine.replica.store, Slot::of_key(key), key, now);
            }
            if values.try_load(&engine.coordinator.node.memory) {
                groups.push(group);
                continue;
            }
            group.updates.iter_mut().for_each(|update| update.begin_wait(Phase::Disk));
            if let Some(last) = loads.last_mut()
                && last.values.try_merge(&mut values)
            {
                last.groups.push(group);
            } else {
                loads.push(Self { groups: vec![group], values });
            }
        }
        loads
    }

    /// Returns the groups once their values are loaded. `None` if these do not fit into memory at once: the updates
    /// are then queued again or refused.
    pub(in crate::coordinator::update) async fn load(
        self,
        engine: &UpdateEngine,
    ) -> Option<(Vec<UpdateGroup>, Loaded)> {
        let owner = self.groups[0].updates[0].owner();
        if let Some(loaded) = self.values.load(&engine.coordinator.node.memory, owner).await {
            return Some((self.groups, loaded));
        }
        for mut group in self.groups {
            // Each member may fit alone.
            if group.updates.len() > 1 {
                group.updates.iter_mut().for_each(|update| update.company = Company::Alone);
                engine.queues.put_back(group.updates.drain(..));
            } else if group.updates[0].command.is_program() {
                group.updates[0].company = Company::Slow;
                engine.queues.put_back(group.updates.drain(..));
            } else if let Some(update) = group.updates.pop() {
                let is_series = matches!(update.command.action, Action::Series(_));
                engine.end(update, if is_series { too_much_at_once() } else { refused_with(NO_ROOM) });
            }
            engine.release_keys(&group.keys, false);
        }
        None
    }
}
