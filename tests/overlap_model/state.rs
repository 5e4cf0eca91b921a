//! What the replicas and the proposers of the model hold.

use crate::Scenario;

/// 0 is that of a key which nobody has written.
pub(crate) type Version = u8;

/// The ballot of the later update, which is above all others.
pub(crate) const LATER_BALLOT: Version = 7;

/// A set of versions.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
pub(crate) struct Versions(pub(crate) u8);

impl Versions {
    pub(crate) fn has(self, version: Version) -> bool {
        self.0 & 1 << version != 0
    }

    pub(crate) fn add(&mut self, version: Version) {
        self.0 |= 1 << version;
    }

    pub(crate) fn remove(&mut self, version: Version) {
        self.0 &= !(1 << version);
    }

    pub(crate) fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(crate) fn newest(self) -> Version {
        (1..=LATER_BALLOT).rev().find(|&version| self.has(version)).unwrap_or(0)
    }
}

/// The positions of the keys whose bits are set.
pub(crate) fn each_key(keys: u8) -> impl Iterator<Item = usize> + Clone {
    (0..2).filter(move |key| keys & 1 << key != 0)
}

/// A group as the scenario plans it. It writes all its keys.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Proposal {
    pub(crate) proposer: usize,
    pub(crate) ballot: Version,
    pub(crate) keys: u8,
}

impl Proposal {
    pub(crate) fn has_intent(self) -> bool {
        self.keys.count_ones() > 1
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(crate) struct Replica {
    /// For each key, the newest version and those that a revert may restore.
    pub(crate) held: [Versions; 2],
    /// Those that cannot be reverted any more.
    pub(crate) read: Versions,
    pub(crate) entries: Versions,
    pub(crate) intents: Versions,
    /// The intents that admit no children, since they were given up here or restored.
    pub(crate) closed_intents: Versions,
    pub(crate) min_ballot: Version,
    pub(crate) is_down: bool,
}

impl Replica {
    pub(crate) fn newest(self, key: usize) -> Version {
        self.held[key].newest()
    }

    pub(crate) fn end_intent(&mut self, ballot: Version) {
        self.intents.remove(ballot);
        self.closed_intents.remove(ballot);
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(crate) enum Phase {
    #[default]
    Unsent,
    Sent,
    /// Its proposer counts no more acks.
    Reverting,
    Committed,
    FallenBack,
    Unknown,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(crate) enum Vote {
    #[default]
    Awaited,
    Accepted,
    /// The replica has refused or reverted the write, for good.
    Absent,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(crate) struct Group {
    pub(crate) phase: Phase,
    pub(crate) votes: [Vote; 3],
    /// The position of the group that was undecided when this one was computed on its result.
    pub(crate) parent: Option<u8>,
    pub(crate) bases: [Version; 2],
    /// What its entry says: the bases, and the ballots of the groups whose receipts it has.
    pub(crate) entry_bases: [Version; 2],
    pub(crate) receipts: Versions,
}

impl Group {
    pub(crate) fn is_undecided(&self) -> bool {
        matches!(self.phase, Phase::Sent | Phase::Reverting)
    }
}

/// The update under [`LATER_BALLOT`], which has written some keys again as a quorum has shown them.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(crate) struct LaterUpdate {
    pub(crate) keys: u8,
    pub(crate) bases: [Version; 2],
    /// The entries that have won, if it was a decision or has settled transactions.
    pub(crate) verdict: Option<Versions>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(crate) struct State {
    pub(crate) replicas: [Replica; 3],
    /// In the order of the scenario's proposals.
    pub(crate) groups: [Group; 3],
    pub(crate) later: LaterUpdate,
    /// Which replicas have acknowledged the plain write.
    pub(crate) acks: [bool; 3],
    /// The writes whose clients were told that they have taken effect, and those that are carried out again.
    pub(crate) done: Versions,
    pub(crate) repeated: Versions,
    /// The groups whose entries a power cut has taken.
    pub(crate) forgotten: Versions,
    /// A history has one fault and one copy of a record at most.
    pub(crate) has_had_fault: bool,
    pub(crate) has_had_copy: bool,
}

impl State {
    /// The groups that have been sent, with their positions.
    pub(crate) fn sent<'a>(&'a self, scenario: &'a Scenario) -> impl Iterator<Item = (usize, Proposal, Group)> + 'a {
        let all = scenario.proposals.iter().enumerate().map(|(at, &proposal)| (at, proposal, self.groups[at]));
        all.filter(|(.., group)| group.phase != Phase::Unsent)
    }

    /// The ballots under which a node has reserved any of these keys.
    pub(crate) fn reservations(&self, scenario: &Scenario, node: usize, keys: u8) -> Versions {
        let mut ballots = Versions::default();
        for (_, proposal, group) in self.sent(scenario) {
            if proposal.proposer == node && proposal.keys & keys != 0 && group.is_undecided() {
                ballots.add(proposal.ballot);
            }
        }
        ballots
    }

    /// The transactions of any of these keys whose intents a node has.
    pub(crate) fn intents<'a>(
        &self,
        scenario: &'a Scenario,
        node: usize,
        keys: u8,
    ) -> impl Iterator<Item = &'a Proposal> + use<'a> {
        let intents = self.replicas[node].intents;
        scenario.proposals.iter().filter(move |proposal| proposal.keys & keys != 0 && intents.has(proposal.ballot))
    }
}
