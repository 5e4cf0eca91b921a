//! All that can happen next in a state.

use crate::judge::{Finding, findings};
use crate::state::{
    Group, LATER_BALLOT, LaterUpdate, Phase, Proposal, Replica, State, Version, Versions, Vote, each_key,
};
use crate::{Mistake, Scenario};

#[derive(Clone, Copy, Debug)]
#[expect(dead_code, reason = "the fields are shown in the way to a fault")]
pub(crate) enum Step {
    Send(Version),
    Deliver { ballot: Version, to: usize },
    Revert { ballot: Version, at: usize },
    Commit(Version),
    FallBack(Version),
    GiveUp(Version),
    Resolve { ballot: Version, at: usize },
    PlainWrite { at: usize },
    Copy { key: usize, from: usize, to: usize },
    LaterUpdate { quorum: [usize; 2], decides: bool },
    Crash(usize),
    CatchUp(usize),
    PowerCut,
}

pub(crate) fn successors(scenario: &Scenario, state: &State) -> Vec<(Step, State)> {
    let mut all = Vec::new();
    let mut try_step = |step: Step, take: &dyn Fn(&mut Model<'_>) -> bool| {
        let mut model = Model { scenario, state: *state };
        if take(&mut model) && model.simplified() != *state {
            all.push((step, model.simplified()));
        }
    };
    for (group, &Proposal { ballot, .. }) in scenario.proposals.iter().enumerate() {
        try_step(Step::Commit(ballot), &|model| model.commit(group));
        try_step(Step::FallBack(ballot), &|model| model.fall_back(group));
    }
    // A quorum has promised the largest ballot, so all that matters from then on is what the proposers still tell their clients.
    if state.later.keys != 0 {
        return all;
    }
    for (group, &Proposal { ballot, .. }) in scenario.proposals.iter().enumerate() {
        try_step(Step::Send(ballot), &|model| model.send(group));
        try_step(Step::GiveUp(ballot), &|model| model.give_up(group));
    }
    for node in (0..3).filter(|&node| !state.replicas[node].is_down) {
        for (group, Proposal { ballot, .. }, _) in state.sent(scenario).filter(|(_, sent, _)| sent.proposer != node) {
            try_step(Step::Deliver { ballot, to: node }, &|model| model.deliver(group, node));
            try_step(Step::Revert { ballot, at: node }, &|model| model.revert(group, node));
            try_step(Step::Resolve { ballot, at: node }, &|model| model.resolve(group, node));
        }
        let sources = [0, 1].into_iter().flat_map(|key| (0..3).map(move |from| (key, from)));
        for (key, from) in sources.filter(|_| !state.has_had_copy) {
            try_step(Step::Copy { key, from, to: node }, &|model| model.copy(key, from, node));
        }
        try_step(Step::PlainWrite { at: node }, &|model| model.write(node));
    }
    for finding in &findings(scenario, state) {
        for decides in [finding.settles, true] {
            try_step(Step::LaterUpdate { quorum: finding.quorum, decides }, &|model| model.update(finding, decides));
        }
    }
    for node in 0..3 {
        try_step(Step::Crash(node), &|model| model.crash(node));
        try_step(Step::CatchUp(node), &|model| model.catch_up(node));
    }
    try_step(Step::PowerCut, &|model| model.cut_power());
    all
}

/// Each method takes one step, or returns false if that is not possible.
struct Model<'a> {
    scenario: &'a Scenario,
    state: State,
}

impl Model<'_> {
    fn group(&self, position: usize) -> (Proposal, Group) {
        (self.scenario.proposals[position], self.state.groups[position])
    }

    /// The state without what no later step looks at, so that the search meets equal states as one.
    fn simplified(&self) -> State {
        let mut state = self.state;
        let mut undecided = Versions::default();
        for (proposal, group) in self.scenario.proposals.iter().zip(&mut state.groups) {
            if group.is_undecided() {
                undecided.add(proposal.ballot);
            } else {
                group.votes = group.votes.map(|vote| if vote == Vote::Accepted { Vote::Absent } else { vote });
            }
        }
        if state.later.keys != 0 {
            state.has_had_copy = true;
            state.has_had_fault = true;
            state.acks = [false; 3];
            state.replicas.iter_mut().for_each(|replica| replica.min_ballot = LATER_BALLOT);
            undecided = Versions::default();
            for group in &mut state.groups {
                *group = if group.is_undecided() { *group } else { Group { votes: [Vote::Absent; 3], ..*group } };
            }
        }
        for replica in &mut state.replicas {
            replica.read.0 &= undecided.0;
            for held in &mut replica.held {
                let may_be_restored = held.0 & undecided.0 != 0;
                *held = if may_be_restored { *held } else { Versions(1 << held.newest() & !1) };
            }
        }
        state
    }

    /// Whether no intent and no minimum ballot of a node is in the way of a group.
    fn is_free_for(&self, proposal: Proposal, node: usize) -> bool {
        let replica = &self.state.replicas[node];
        let admits = |other: &Proposal| {
            other.proposer == proposal.proposer
                && other.ballot < proposal.ballot
                && !replica.closed_intents.has(other.ballot)
        };
        proposal.ballot > replica.min_ballot && self.state.intents(self.scenario, node, proposal.keys).all(admits)
    }

    fn store(&mut self, position: usize, node: usize) {
        let proposal = self.scenario.proposals[position];
        let replica = &mut self.state.replicas[node];
        each_key(proposal.keys).for_each(|key| replica.held[key].add(proposal.ballot));
        replica.entries.add(proposal.ballot);
    }

    /// Lets the bases of a group count as read at a node, and notes its intent there.
    fn promise(&mut self, position: usize, node: usize) {
        let (proposal, group) = self.group(position);
        let replica = &mut self.state.replicas[node];
        each_key(proposal.keys).for_each(|key| replica.read.add(group.bases[key]));
        if proposal.has_intent() {
            replica.intents.add(proposal.ballot);
        }
    }

    fn send(&mut self, position: usize) -> bool {
        let (proposal, mut group) = self.group(position);
        let own = self.state.replicas[proposal.proposer];
        let is_own = |other: &usize| self.scenario.proposals[*other].proposer == proposal.proposer;
        let is_next = (0..position).filter(is_own).all(|other| self.state.groups[other].phase != Phase::Unsent);
        if group.phase != Phase::Unsent || !is_next || own.is_down || !self.is_free_for(proposal, proposal.proposer) {
            return false;
        }
        for key in each_key(proposal.keys) {
            let reserved = self.state.reservations(self.scenario, proposal.proposer, 1 << key).newest();
            if reserved > 0 && own.newest(key) > reserved && !self.scenario.has(Mistake::ChildIgnoresNewerWrite) {
                return false;
            }
            group.bases[key] = if reserved > 0 { reserved } else { own.newest(key) };
        }
        let last = self.state.reservations(self.scenario, proposal.proposer, proposal.keys).newest();
        let parent = self.scenario.proposals.iter().position(|other| other.ballot == last);
        group.parent = parent.map(|parent| parent.try_into().expect("there are three groups"));
        group.phase = Phase::Sent;
        group.entry_bases = group.bases;
        group.receipts.add(proposal.ballot);
        if self.scenario.has(Mistake::ProposerNotesParent) {
            parent.inspect(|_| self.state.replicas[proposal.proposer].entries.add(last));
        } else if !self.scenario.has(Mistake::ChildOmitsReceipts) && !proposal.has_intent() {
            self.add_ancestors_to_entry(&mut group);
        }
        self.state.groups[position] = group;
        self.promise(position, proposal.proposer);
        group.bases.iter().all(|&base| base < proposal.ballot)
    }

    fn add_ancestors_to_entry(&self, child: &mut Group) {
        let mut next = child.parent;
        while let Some((proposal, ancestor)) = next.map(|position| self.group(position.into()))
            && ancestor.phase != Phase::Committed
            && !proposal.has_intent()
        {
            child.entry_bases = ancestor.bases;
            child.receipts.add(proposal.ballot);
            next = ancestor.parent;
        }
    }

    fn deliver(&mut self, position: usize, node: usize) -> bool {
        let (proposal, group) = self.group(position);
        let replica = self.state.replicas[node];
        let needs_no_base = group.parent.is_some() && self.scenario.has(Mistake::ChildNeedsNoParent);
        let shows_base =
            |key| replica.newest(key) == group.bases[key] || needs_no_base && replica.newest(key) < proposal.ballot;
        let accepts = each_key(proposal.keys).all(shows_base)
            && self.is_free_for(proposal, node)
            && self.state.reservations(self.scenario, node, proposal.keys).newest() == 0;
        if accepts {
            self.promise(position, node);
            self.store(position, node);
        }
        self.state.groups[position].votes[node] = if accepts { Vote::Accepted } else { Vote::Absent };
        group.votes[node] == Vote::Awaited
    }

    /// The proposer may do so whatever the replica has replied, since that reply may be lost.
    fn revert(&mut self, position: usize, node: usize) -> bool {
        let (proposal, group) = self.group(position);
        let replica = &mut self.state.replicas[node];
        if !group.is_undecided() || group.votes[node] == Vote::Absent || replica.read.has(proposal.ballot) {
            return false;
        }
        replica.held.iter_mut().for_each(|held| held.remove(proposal.ballot));
        replica.entries.remove(proposal.ballot);
        self.state.groups[position].votes[node] = Vote::Absent;
        self.state.groups[position].phase = Phase::Reverting;
        true
    }

    /// The phase of a group's parent. One without a parent is like one whose parent is committed.
    fn phase_of_parent(&self, group: Group) -> Phase {
        match group.parent {
            Some(parent) if !self.scenario.has(Mistake::ChildOvertakesParent) => self.group(parent.into()).1.phase,
            _ => Phase::Committed,
        }
    }

    fn may_end(&self, group: Group) -> bool {
        group.is_undecided() && !matches!(self.phase_of_parent(group), Phase::Sent | Phase::Reverting)
    }

    fn commit(&mut self, position: usize) -> bool {
        let (proposal, group) = self.group(position);
        self.store(position, proposal.proposer);
        self.state.replicas[proposal.proposer].end_intent(proposal.ballot);
        self.state.groups[position].phase = Phase::Committed;
        self.state.done.add(proposal.ballot);
        group.phase == Phase::Sent
            && group.votes.contains(&Vote::Accepted)
            && self.phase_of_parent(group) == Phase::Committed
    }

    fn fall_back(&mut self, position: usize) -> bool {
        let (proposal, group) = self.group(position);
        let own = &mut self.state.replicas[proposal.proposer];
        own.end_intent(proposal.ballot);
        own.entries.remove(proposal.ballot);
        self.state.groups[position].phase = Phase::FallenBack;
        self.state.repeated.add(proposal.ballot);
        self.may_end(group) && group.votes.iter().filter(|&&vote| vote == Vote::Absent).count() == 2
    }

    fn give_up(&mut self, position: usize) -> bool {
        let (proposal, group) = self.group(position);
        let own = &mut self.state.replicas[proposal.proposer];
        if group.parent.is_none() || !self.scenario.has(Mistake::ChildLeavesNoMinBallot) {
            own.min_ballot = own.min_ballot.max(proposal.ballot);
        }
        if own.intents.has(proposal.ballot) && !self.scenario.has(Mistake::AbandonedIntentAdmitsChildren) {
            own.closed_intents.add(proposal.ballot);
        }
        self.state.groups[position].phase = Phase::Unknown;
        self.may_end(group)
    }

    fn resolve(&mut self, position: usize, node: usize) -> bool {
        let (proposal, group) = self.group(position);
        self.state.replicas[node].end_intent(proposal.ballot);
        matches!(group.phase, Phase::Committed | Phase::FallenBack)
    }

    /// The plain write arrives, or its coordinator asks again for an ack that was deferred.
    fn write(&mut self, node: usize) -> bool {
        let Some((version, key)) = self.scenario.plain_write else { return false };
        let reserved = self.state.reservations(self.scenario, node, 1 << key).newest();
        let is_deferred = self.state.intents(self.scenario, node, 1 << key).any(|other| other.ballot < version);
        let replica = &mut self.state.replicas[node];
        let is_accepted =
            replica.held[key].has(version) || version > replica.min_ballot.max(reserved).max(replica.newest(key));
        replica.held[key].add(version);
        self.state.acks[node] |= !is_deferred;
        if self.state.acks.iter().filter(|&&has_acked| has_acked).count() >= 2 {
            self.state.done.add(version);
        }
        is_accepted
    }

    /// A hint, a repair or the write-back of a read. It brings the record's own entry, and no other.
    fn copy(&mut self, key: usize, from: usize, to: usize) -> bool {
        let source = self.state.replicas[from];
        let version = source.newest(key);
        let is_withheld = self.state.intents(self.scenario, from, 1 << key).any(|other| other.ballot <= version);
        let reserved = self.state.reservations(self.scenario, to, 1 << key);
        self.state.has_had_copy = true;
        self.state.replicas[from].read.add(version);
        let target = &mut self.state.replicas[to];
        let is_accepted = version > target.newest(key).max(target.min_ballot)
            && (reserved.has(version) || version > reserved.newest());
        target.held[key].add(version);
        target.read.add(version);
        if source.entries.has(version) {
            target.entries.add(version);
        }
        is_accepted && !is_withheld && !source.is_down
    }

    /// An update in two rounds. If it `decides`, it spreads all entries that it follows, and otherwise only those of its bases.
    fn update(&mut self, finding: &Finding, decides: bool) -> bool {
        let &Finding { quorum, keys, newest, winners, receipts, .. } = finding;
        let mut spread = if decides { winners } else { Versions::default() };
        each_key(keys).filter(|&key| winners.has(newest[key])).for_each(|key| spread.add(newest[key]));
        for node in quorum {
            for settled in self.state.intents(self.scenario, node, keys) {
                self.state.replicas[node].end_intent(settled.ballot);
            }
            let replica = &mut self.state.replicas[node];
            for key in each_key(keys) {
                replica.read.add(replica.newest(key));
                replica.held[key].add(LATER_BALLOT);
            }
            replica.entries = replica.entries.and(spread);
            replica.read = replica.read.and(spread);
        }
        let before = self.state;
        for (_, Proposal { ballot, keys: own, .. }, _) in before.sent(self.scenario) {
            if decides && own & keys != 0 && !before.forgotten.has(ballot) {
                let told = if receipts.has(ballot) { &mut self.state.done } else { &mut self.state.repeated };
                told.add(ballot);
            }
        }
        self.state.later = LaterUpdate { keys, bases: newest, verdict: decides.then_some(winners) };
        true
    }

    fn begin_fault(&mut self) -> bool {
        self.scenario.has_fault && !std::mem::replace(&mut self.state.has_had_fault, true)
    }

    /// The process ends. Its groups end without any rule, and its acks of an unfinished plain write count no more.
    fn stop(&mut self, node: usize) {
        for (proposal, group) in self.scenario.proposals.iter().zip(&mut self.state.groups) {
            if proposal.proposer == node && group.is_undecided() {
                group.phase = Phase::Unknown;
            }
        }
        self.state.acks[node] = false;
    }

    fn crash(&mut self, node: usize) -> bool {
        self.stop(node);
        self.state.replicas[node] = Replica { is_down: true, ..Replica::default() };
        self.begin_fault()
    }

    /// All that the replicas hold, as a node has it after its catch-up. No ballot that has reached a node is above its clock.
    fn merged(&self) -> Replica {
        let mut merged = Replica { read: Versions(u8::MAX), ..Replica::default() };
        for replica in &self.state.replicas {
            merged.held = [0, 1].map(|key| merged.held[key].and(replica.held[key]));
            merged.entries = merged.entries.and(replica.entries);
            merged.intents = merged.intents.and(replica.intents);
            merged.min_ballot = merged.min_ballot.max(replica.min_ballot).max(replica.newest(0)).max(replica.newest(1));
        }
        merged.closed_intents = merged.intents;
        merged
    }

    /// The messages that a node has sent before its restart are refused from now on.
    fn drop_messages_of(&mut self, node: usize) {
        for (proposal, group) in self.scenario.proposals.iter().zip(&mut self.state.groups) {
            if proposal.proposer == node && group.phase != Phase::Unsent {
                group.votes = group.votes.map(|vote| if vote == Vote::Awaited { Vote::Absent } else { vote });
            }
        }
    }

    /// A node waits for the rounds that count its ack, and then copies from both others.
    fn catch_up(&mut self, node: usize) -> bool {
        let counts_ack = |group: &Group| group.is_undecided() && group.votes[node] == Vote::Accepted;
        if !self.state.replicas[node].is_down || self.state.groups.iter().any(counts_ack) {
            return false;
        }
        let mut merged = self.merged();
        let before = self.state;
        for (_, proposal, _) in before.sent(self.scenario).filter(|(_, proposal, _)| proposal.proposer != node) {
            merged.min_ballot = merged.min_ballot.max(proposal.ballot);
        }
        for from in (0..3).filter(|&from| from != node) {
            let source = &mut self.state.replicas[from];
            source.read = source.read.and(source.held[0]).and(source.held[1]);
        }
        self.state.replicas[node] = merged;
        self.drop_messages_of(node);
        true
    }

    /// Each log has all that its node has acknowledged, with the intents but without the ledger. Then all nodes catch up.
    fn cut_power(&mut self) -> bool {
        let before = self.state;
        before.sent(self.scenario).for_each(|(_, proposal, _)| self.state.forgotten.add(proposal.ballot));
        self.state.replicas = [Replica { entries: Versions::default(), ..self.merged() }; 3];
        for node in 0..3 {
            self.stop(node);
            self.drop_messages_of(node);
        }
        self.begin_fault()
    }
}
