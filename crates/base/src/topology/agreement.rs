//! How the members decide the next epoch: single-decree Paxos (Lamport, "Paxos Made Simple", 2001), as plain state
//! machines.
//!
//! Votes are kept in memory alone, so a vote belongs to a process and not to a node. A quorum is either
//!
//! * a majority of the members that keep slots, counting only the processes that the current epoch has registered; or
//! * all members, in whatever process. A proposer votes first and gives up if it cannot, so whatever any living process
//!   has learned or may still learn is among these votes.
//!
//! The second kind does without members that are *excused*: unreachable, and removed by an operator. A majority has to
//! vote all the same, but members that an operator has declared dead are not counted.

use serde::{Deserialize, Serialize};

use super::{ClusterState, MemberState, Role};
use crate::ring::NodeNumber;
use crate::util::vec_map::VecMap;

/// Orders the attempts to decide one epoch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct Ballot {
    round: u64,
    node: u16,
    incarnation: u64,
}

/// What one process has promised and accepted for the next epoch. A copy of it is its reply to both requests.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Acceptor {
    promised: Ballot,
    accepted: Option<(Ballot, ClusterState)>,
}

/// The replies to one request, each with the incarnation of its process.
pub type Votes<'a> = VecMap<NodeNumber, (u64, &'a Acceptor)>;

impl Acceptor {
    /// Draws and promises a ballot for this acceptor's own process.
    pub fn draw(&mut self, node: NodeNumber, incarnation: u64) -> Ballot {
        self.promised = Ballot { round: self.promised.round.saturating_add(1), node: node.0, incarnation };
        self.promised
    }

    /// The largest ballot that it has promised.
    #[must_use]
    pub fn promised(&self) -> Ballot {
        self.promised
    }

    /// The latest proposal that it has accepted. It may be decided already.
    #[must_use]
    pub fn accepted(&self) -> Option<&ClusterState> {
        self.accepted.as_ref().map(|(_, next)| next)
    }

    /// Promises `ballot` unless a larger one was promised.
    pub fn promise(&mut self, ballot: Ballot) {
        self.promised = self.promised.max(ballot);
    }

    /// Accepts `next` unless a larger ballot was promised. Returns whether it has.
    pub fn accept(&mut self, ballot: Ballot, next: &ClusterState) -> bool {
        self.promise(ballot);
        if self.promised == ballot {
            self.accepted = Some((ballot, next.clone()));
        }
        self.promised == ballot
    }
}

/// One attempt to decide the epoch after `state`.
#[derive(Debug)]
pub struct Attempt<'a> {
    /// The current epoch.
    pub state: &'a ClusterState,
    /// The proposer's ballot.
    pub ballot: Ballot,
    /// The members that need not vote.
    pub excused: Vec<NodeNumber>,
    /// Those among them that are declared dead, in the current epoch or by the proposal.
    pub dead: Vec<NodeNumber>,
}

impl Attempt<'_> {
    /// Whether those that have promised, or accepted, are a quorum.
    #[must_use]
    pub fn has_quorum(&self, votes: &Votes<'_>) -> bool {
        let voter = |member: &MemberState| {
            votes.get(&member.number()).filter(|(_, vote)| vote.promised == self.ballot).map(|&(process, _)| process)
        };
        let is_majority = |dead: &[NodeNumber], counts: &dyn Fn(&MemberState) -> bool| {
            let owners = || self.state.with_role(Role::keeps_slots).filter(|member| !dead.contains(&member.number()));
            2 * owners().filter(|member| voter(member).is_some() && counts(member)).count() > owners().count()
        };
        let is_heard = |member: &MemberState| voter(member).is_some() || self.excused.contains(&member.number());
        is_majority(self.state.dead(), &|member| voter(member) == member.process)
            || is_majority(&self.dead, &|_| true) && self.state.members.iter().all(is_heard)
    }

    /// What has to be proposed after a quorum of promises: the latest accepted state, or else `wanted`.
    #[must_use]
    pub fn choose(promises: &Votes<'_>, wanted: ClusterState) -> ClusterState {
        let accepted = promises.values().filter_map(|(_, vote)| vote.accepted.as_ref());
        accepted.max_by_key(|(ballot, _)| *ballot).map_or(wanted, |(_, state)| state.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::change::tests::config;

    #[derive(Default)]
    struct Process {
        incarnation: u64,
        acceptor: Acceptor,
        /// Its ballot, and its value in the second phase.
        asking: Option<Request>,
        votes: VecMap<NodeNumber, (u64, Acceptor)>,
        learned: Option<u64>,
    }

    type Request = (Ballot, Option<ClusterState>);

    /// Runs a random schedule with loss, repetition and restarts. Returns what the living processes have learned, as soon
    /// as that differs.
    fn run(seed: u64, state: &ClusterState, counts_restarts: bool) -> Vec<u64> {
        let (mut rng, nodes) = (fastrand::Rng::with_seed(seed), state.next_number);
        let mut processes: Vec<Process> = (0..nodes).map(|_| Process::default()).collect();
        let (mut requests, mut replies, mut learned) = (Vec::<Request>::new(), Vec::new(), Vec::new());
        for step in 1..200 {
            let node = NodeNumber(rng.u16(..nodes));
            let process = &mut processes[node.as_usize()];
            let (action, age) = (rng.u8(..40), rng.usize(..4));
            if action == 0 {
                *process = Process { incarnation: if counts_restarts { step } else { 0 }, ..Process::default() };
            } else if action < 4 && process.learned.is_none() {
                let ballot = process.acceptor.draw(node, step);
                process.ask(node, (ballot, None), &mut requests);
            } else if action < 18
                && let Some(request) = requests.iter().rev().nth(age / 2)
            {
                match request {
                    (ballot, None) => process.acceptor.promise(*ballot),
                    (ballot, Some(next)) => _ = process.acceptor.accept(*ballot, next),
                }
                replies.push((request.clone(), node, (process.incarnation, process.acceptor.clone())));
            } else if let Some((request, from, vote)) = replies.iter().rev().nth(age)
                && process.asking.as_ref() == Some(request)
            {
                process.votes.insert(*from, vote.clone());
                process.advance(node, ClusterState { clock: step, ..state.clone() }, &mut requests);
                learned = processes.iter().filter_map(|process| process.learned).collect();
                learned.dedup();
                if learned.len() > 1 {
                    break;
                }
            }
        }
        learned
    }

    impl Process {
        fn ask(&mut self, node: NodeNumber, request: Request, requests: &mut Vec<Request>) {
            self.votes = VecMap::from_iter([(node, (self.incarnation, self.acceptor.clone()))]);
            self.asking = Some(request.clone());
            requests.push(request);
        }

        fn advance(&mut self, node: NodeNumber, wanted: ClusterState, requests: &mut Vec<Request>) {
            let (ballot, value) = self.asking.clone().unwrap();
            let votes = self.votes.iter().map(|(node, (process, vote))| (*node, (*process, vote))).collect();
            if !(Attempt { state: &wanted, ballot, excused: Vec::new(), dead: Vec::new() }).has_quorum(&votes) {
                return;
            }
            let next = Attempt::choose(&votes, wanted);
            (self.asking, self.learned) = (None, value.map(|value| value.clock));
            if self.learned.is_none() && self.acceptor.accept(ballot, &next) {
                self.ask(node, (ballot, Some(next)), requests);
            }
        }
    }

    #[test]
    fn living_processes_agree_unless_votes_outlive_restarts() {
        let mut state = ClusterState::initial(&config(3));
        state.members.iter_mut().for_each(|member| member.process = Some(0));
        let learned: Vec<usize> = (0..3000).map(|seed| run(seed, &state, true).len()).collect();
        assert_eq!(learned.iter().position(|&values| values > 1), None);
        assert!(learned.iter().sum::<usize>() > 300, "many schedules come to a decision");
        assert!((0..3000).any(|seed| run(seed, &state, false).len() > 1));
    }
}
