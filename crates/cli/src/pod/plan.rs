//! The decisions of a pod, as plain functions: how it starts, and which members have to leave.

/// What a pod finds in its directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Volume {
    Empty,
    /// Data without a list of members, as a founder has until the cluster first changes.
    Data,
    /// The data of a node that was a member in this epoch.
    Member(u64),
    /// What is left of a node that has handed all its keys to the others.
    HandedOver,
    /// The data of a node that has learned that the cluster went on without it.
    Removed,
}

/// What the running node with the latest epoch says.
#[derive(Clone, Copy, Debug)]
pub(super) struct Members {
    pub(super) epoch: u64,
    pub(super) has_this_pod: bool,
}

/// The next step of a pod that starts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    ServeAsFounder,
    /// With the list of members in its directory, or else with that of a running node.
    ServeAsMember,
    Join,
    Erase,
    /// The directory may hold writes that no member has.
    SetAside,
    /// No node answers yet.
    Wait,
}

/// The stateful set that a pod belongs to.
#[derive(Clone, Debug)]
pub(super) struct StatefulSet {
    pub(super) name: String,
    /// How many of its pods are nodes of cluster.toml.
    pub(super) founders: usize,
}

impl StatefulSet {
    /// The number of the pod `name`, if that is one of this set.
    pub(super) fn ordinal(&self, name: &str) -> Option<usize> {
        let digits = name.strip_prefix(&self.name)?.strip_prefix('-')?;
        digits.parse().ok().filter(|number: &usize| number.to_string() == digits)
    }

    pub(super) fn is_founder(&self, name: &str) -> bool {
        self.ordinal(name).is_some_and(|number| number < self.founders)
    }

    /// Whether the member `name` has to leave a set of so many `replicas`, in a cluster with so many `copies` of each key.
    /// A set that is too small for the founders or the copies, such as one of 0, only stops nodes.
    pub(super) fn must_leave(&self, name: &str, replicas: usize, copies: u16) -> bool {
        replicas >= self.founders.max(copies.into()) && self.ordinal(name).is_some_and(|number| number >= replicas)
    }

    /// What the pod `name` does next; `members` is `None` if no node answers.
    pub(super) fn next_step(&self, name: &str, volume: Volume, members: Option<Members>) -> Step {
        let is_founder = self.is_founder(name);
        let is_removed_after = |epoch| members.is_some_and(|members| members.epoch > epoch && !members.has_this_pod);
        match (volume, members) {
            (Volume::HandedOver, _) => Step::Erase,
            (Volume::Member(epoch), _) if !is_removed_after(epoch) => Step::ServeAsMember,
            (Volume::Data, _) if is_founder && !is_removed_after(0) => Step::ServeAsFounder,
            (Volume::Member(_) | Volume::Data | Volume::Removed, _) => Step::SetAside,
            (Volume::Empty, None | Some(Members { epoch: 0, .. })) if is_founder => Step::ServeAsFounder,
            (Volume::Empty, Some(Members { has_this_pod: true, .. })) => Step::ServeAsMember,
            (Volume::Empty, Some(_)) => Step::Join,
            (Volume::Empty, None) => Step::Wait,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set() -> StatefulSet {
        StatefulSet { name: "kv".to_owned(), founders: 3 }
    }

    #[test]
    fn a_pod_starts_as_in_the_table() {
        let with_it = |epoch| Some(Members { epoch, has_this_pod: true });
        let without_it = |epoch| Some(Members { epoch, has_this_pod: false });
        for (what, name, volume, members, step) in [
            ("the first start", "kv-0", Volume::Empty, None, Step::ServeAsFounder),
            ("a late founder", "kv-2", Volume::Empty, with_it(0), Step::ServeAsFounder),
            ("an early fourth pod", "kv-3", Volume::Empty, None, Step::Wait),
            ("a new pod", "kv-3", Volume::Empty, without_it(0), Step::Join),
            ("a founder without its volume", "kv-0", Volume::Empty, with_it(4), Step::ServeAsMember),
            ("another pod without its volume", "kv-3", Volume::Empty, with_it(4), Step::ServeAsMember),
            ("a founder restarts", "kv-0", Volume::Data, None, Step::ServeAsFounder),
            ("all restart", "kv-3", Volume::Member(4), None, Step::ServeAsMember),
            ("only a node that is behind answers", "kv-3", Volume::Member(4), without_it(0), Step::ServeAsMember),
            ("it was removed while down", "kv-3", Volume::Member(4), without_it(7), Step::SetAside),
            ("a founder was removed", "kv-0", Volume::Data, without_it(7), Step::SetAside),
            ("that founder comes back", "kv-0", Volume::Empty, without_it(7), Step::Join),
            ("a crash at its first start", "kv-3", Volume::Data, with_it(1), Step::SetAside),
            ("it was declared dead", "kv-3", Volume::Removed, None, Step::SetAside),
            ("it has left in order", "kv-3", Volume::HandedOver, None, Step::Erase),
        ] {
            assert_eq!(set().next_step(name, volume, members), step, "{what}");
        }
    }

    #[test]
    fn only_own_pods_leave_and_only_if_enough_stay() {
        let names = ["kv-2", "kv-3", "kv-10", "kv-04", "kv-b-7", "other-9"];
        let leaving = |replicas, copies| -> Vec<_> {
            names.into_iter().filter(|name| set().must_leave(name, replicas, copies)).collect()
        };
        assert_eq!(leaving(3, 3), ["kv-3", "kv-10"]);
        assert_eq!(leaving(4, 3), ["kv-10"]);
        for (replicas, copies) in [(11, 3), (0, 3), (2, 2), (4, 5)] {
            assert_eq!(leaving(replicas, copies), [""; 0], "{replicas} {copies}");
        }
    }
}
