//! Which proposer gets each update, and which updates are given to another one: a plain state machine.

pub(super) mod assigner;
pub(super) mod attempt;
pub(super) mod batch_results;
pub(super) mod crowding;
mod forward;
mod query;
pub(super) mod recent_proposers;
pub(super) mod rewrites;
pub(super) mod scripts;

use std::collections::BTreeSet;

use bytes::Bytes;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_peer::{Place, Reason, UpdateResult};
use smallvec::SmallVec;

use super::request::Update;

/// What the choice of a proposer depends on.
pub(super) trait Proposers {
    /// This node.
    fn own(&self) -> NodeNumber;
    /// The node that should propose an update, among those that have not refused.
    fn preferred(&self, update: &Update, refused_by: &[NodeNumber]) -> Option<NodeNumber>;
    /// Whether an update can be sent to this node.
    fn is_linked(&self, node: NodeNumber) -> bool;
    /// Whether this node can propose updates of a slot in place of their preferred proposer.
    fn may_stand_in(&self, slot: Slot) -> bool;
    /// The result of an update for which there is no proposer.
    fn none_left(&self) -> UpdateResult;
}

/// Where an update goes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Target {
    /// To this proposer, which may be this node.
    Proposer(NodeNumber),

    /// To the proposer of its wave, where it has this place.
    Wave(NodeNumber, Place),
}

/// Updates on their way to a proposer that carries them out.
pub(super) struct Forwarding<'a> {
    updates: &'a [Update],
    /// The latest result of each update.
    results: Vec<Option<UpdateResult>>,
    /// The positions of the updates for the next attempt.
    left: Vec<usize>,
    /// Those that a proposer has accepted in this attempt and has not done.
    returned: Vec<usize>,
    refused_by: SmallVec<[NodeNumber; 4]>,
    /// Where the first attempt of each update goes, as far as that is given.
    pub(super) first_targets: Vec<Option<Target>>,
}

impl<'a> Forwarding<'a> {
    /// Begins with the results of the updates that cannot be carried out at all.
    pub(super) fn new(updates: &'a [Update], results: Vec<Option<UpdateResult>>) -> Self {
        let left = (0..updates.len()).filter(|&position| results[position].is_none()).collect();
        Self { updates, results, left, returned: Vec::new(), refused_by: SmallVec::new(), first_targets: Vec::new() }
    }

    /// Begins after an attempt in which one proposer has given these results.
    pub(super) fn after(
        updates: &'a [Update],
        proposer: NodeNumber,
        results: impl Iterator<Item = UpdateResult>,
    ) -> Self {
        let mut forwarding = Self { left: Vec::new(), ..Self::new(updates, vec![None; updates.len()]) };
        results.enumerate().for_each(|(position, result)| forwarding.answered(position, proposer, result));
        forwarding.end_attempt(|| false);
        forwarding
    }

    /// Whether no update is left for another attempt.
    pub(super) fn has_ended(&self) -> bool {
        self.left.is_empty()
    }

    /// Begins an attempt: the positions of its updates, in order, and where each goes.
    pub(super) fn next_attempt(&mut self, proposers: &impl Proposers) -> Vec<(usize, Target)> {
        let left = std::mem::take(&mut self.left);
        let named = |&position: &usize| match self.results[position] {
            Some(UpdateResult::NotDone { reason: Reason::InUseAt(other), .. }) => {
                Some((self.updates[position].slot, other))
            }
            _ => None,
        };
        let named: Vec<(Slot, NodeNumber)> = left.iter().filter_map(named).collect();
        let mut targets = Vec::with_capacity(left.len());
        for position in left {
            let given = self.first_targets.get_mut(position).and_then(Option::take);
            match given.or_else(|| self.target_of(&self.updates[position], &named, proposers)) {
                Some(target) => targets.push((position, target)),
                None => _ = self.results[position].get_or_insert_with(|| proposers.none_left()),
            }
        }
        targets
    }

    /// `named` are the proposers in whose hands the keys of some slots were.
    fn target_of(&self, update: &Update, named: &[(Slot, NodeNumber)], proposers: &impl Proposers) -> Option<Target> {
        let other = named.iter().find(|(slot, _)| *slot == update.slot).map(|(_, other)| *other);
        // Any proposer that reaches the other one would send the update there again. This node claims the keys instead.
        let stand_in = || proposers.may_stand_in(update.slot).then(|| proposers.own());
        let next = other.and_then(|other| if proposers.is_linked(other) { Some(other) } else { stand_in() });
        let next = next.filter(|node| !self.refused_by.contains(node));
        next.or_else(|| proposers.preferred(update, &self.refused_by)).map(Target::Proposer)
    }

    /// Notes that a proposer has certainly not accepted an update.
    pub(super) fn rejected(&mut self, position: usize, proposer: NodeNumber) {
        self.left.push(position);
        self.exclude(proposer);
    }

    /// Notes the result of an update at a proposer.
    pub(super) fn answered(&mut self, position: usize, proposer: NodeNumber, result: UpdateResult) {
        if let UpdateResult::NotDone {
            reason: reason @ (Reason::Unavailable | Reason::InUseAt(_) | Reason::UnknownScript),
            ..
        } = result
        {
            self.returned.push(position);
            if reason == Reason::Unavailable {
                self.exclude(proposer);
            }
        }
        self.results[position] = Some(result);
    }

    fn exclude(&mut self, proposer: NodeNumber) {
        if !self.refused_by.contains(&proposer) {
            self.refused_by.push(proposer);
        }
    }

    /// Ends an attempt whose updates were all rejected or answered. Those that were not done get another one,
    /// unless it `is_late`, or a later update of their keys has been carried out: they would take effect after it.
    pub(super) fn end_attempt(&mut self, is_late: impl FnOnce() -> bool) {
        if self.left.is_empty() && self.returned.is_empty() {
            return;
        }
        let mut returned = std::mem::take(&mut self.returned);
        returned.sort_unstable();
        if is_late() {
            return self.left.retain(|&position| self.results[position].is_none());
        }
        if returned.is_empty() {
            return;
        }
        let mut done = BTreeSet::<&Bytes>::new();
        for (position, Update { keys, .. }) in self.updates.iter().enumerate().rev() {
            let is_in_order = || !keys.iter().any(|key| done.contains(key));
            if returned.binary_search(&position).is_ok() && is_in_order() {
                self.left.push(position);
            } else if self.results[position].is_some() && !self.left.contains(&position) {
                done.extend(keys);
            }
        }
        self.left.sort_unstable();
    }

    /// The results of all updates, once no attempt is left.
    pub(super) fn into_results(self) -> Vec<UpdateResult> {
        self.results.into_iter().map(|result| result.expect("an update without a result is left")).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::update::proposer::queue::tests::command;

    /// Node 2 of three, of which the one with the lowest number is preferred.
    struct ThreeNodes;

    impl Proposers for ThreeNodes {
        fn own(&self) -> NodeNumber {
            NodeNumber(2)
        }

        fn preferred(&self, _: &Update, refused_by: &[NodeNumber]) -> Option<NodeNumber> {
            (0..3).map(NodeNumber).find(|node| !refused_by.contains(node))
        }

        fn is_linked(&self, node: NodeNumber) -> bool {
            node.0 < 3
        }

        fn may_stand_in(&self, _: Slot) -> bool {
            true
        }

        fn none_left(&self) -> UpdateResult {
            not_done(Reason::Refused)
        }
    }

    fn not_done(reason: Reason) -> UpdateResult {
        UpdateResult::NotDone { reason, message: Bytes::new() }
    }

    fn to(node: u16) -> Target {
        Target::Proposer(NodeNumber(node))
    }

    /// The attempt that follows one in which node 0 has given these answers; `None` is a rejection.
    fn second_attempt(updates: &[Update], answers: &[Option<UpdateResult>], is_late: bool) -> Vec<(usize, Target)> {
        let mut forwarding = Forwarding::new(updates, vec![None; updates.len()]);
        assert!(forwarding.next_attempt(&ThreeNodes).iter().all(|(_, target)| *target == to(0)));
        for (position, answer) in answers.iter().cloned().enumerate() {
            match answer {
                Some(result) => forwarding.answered(position, NodeNumber(0), result),
                None => forwarding.rejected(position, NodeNumber(0)),
            }
        }
        forwarding.end_attempt(|| is_late);
        forwarding.next_attempt(&ThreeNodes)
    }

    #[test]
    fn only_an_update_that_had_no_effect_goes_to_another_proposer() {
        for (answer, is_late, next) in [
            (Some(UpdateResult::unchanged("-NOQUORUM of a script\r\n")), false, None),
            (Some(UpdateResult::Unknown { message: Bytes::new() }), false, None),
            (Some(not_done(Reason::Contended)), false, None),
            (Some(not_done(Reason::TooLarge)), false, None),
            (Some(not_done(Reason::Unavailable)), false, Some(to(1))),
            (Some(not_done(Reason::Unavailable)), true, None),
            (Some(not_done(Reason::InUseAt(NodeNumber(2)))), false, Some(to(2))),
            (Some(not_done(Reason::InUseAt(NodeNumber(7)))), false, Some(to(2))),
            (Some(not_done(Reason::UnknownScript)), false, Some(to(0))),
            (None, false, Some(to(1))),
            (None, true, Some(to(1))),
        ] {
            let attempt = second_attempt(&[command("a")], std::slice::from_ref(&answer), is_late);
            assert_eq!(attempt.first().map(|(_, target)| *target), next, "{answer:?}");
        }
    }

    #[test]
    fn an_update_is_not_repeated_after_a_later_one_of_its_key() {
        let (done, failed) = (Some(UpdateResult::unchanged("")), Some(not_done(Reason::Unavailable)));
        let answers = [failed.clone(), failed, done.clone(), done];
        assert_eq!(second_attempt(&["a", "b", "a", "c"].map(command), &answers, false), [(1, to(1))]);
    }

    #[test]
    fn the_last_error_stays_when_no_proposer_is_left() {
        let updates = [command("a")];
        let mut forwarding = Forwarding::new(&updates, vec![None]);
        for node in 0..3 {
            assert_eq!(forwarding.next_attempt(&ThreeNodes), [(0, to(node))]);
            forwarding.answered(0, NodeNumber(node), not_done(Reason::Unavailable));
            forwarding.end_attempt(|| false);
        }
        assert_eq!(forwarding.next_attempt(&ThreeNodes), []);
        assert_eq!(forwarding.into_results(), [not_done(Reason::Unavailable)]);
    }
}
