//! Asks all members for a step, and has them decide the next epoch.

use std::cell::LazyCell;
use std::time::Duration;

use ringkv_base::config::REQUEST_TIMEOUT_MS;
use ringkv_base::ring::NodeNumber;
use ringkv_base::topology::{Attempt, ClusterState, MemberState, Role, Votes};
use ringkv_peer::{LinkState, NodeCommunicator, PeerReply, PeerResponse};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::messages::{Request, Status, Step, take_step};
use super::progress::Statuses;
use crate::node::Node;
use crate::replica::{FanOut, Patience};

/// Ticks grow with `request_timeout` up to this one.
const TICK_TIMEOUT_MAX: Duration = Duration::from_secs(2);

/// For how many `request_timeout`s a link is awaited. An attempt to connect that is under way may take one.
const RELINK_TIMEOUTS: u32 = 2;

/// A node that speaks to all members.
#[derive(Clone, Copy)]
pub struct Proposer<'a> {
    /// The node.
    pub node: &'a Node,
    /// Its links.
    pub peers: &'a dyn NodeCommunicator,
}

impl Proposer<'_> {
    /// `request_timeout`, or the next one if that is longer: one that is too short for a switch can still be raised.
    pub(super) fn timeout(self) -> Duration {
        let next = self.node.membership.state().next_settings().times.get(REQUEST_TIMEOUT_MS.key).copied();
        self.node.replica.config.request_timeout().max(Duration::from_millis(next.unwrap_or(0)))
    }

    /// The time between two attempts. It differs between nodes, so that two proposers do not keep meeting.
    pub(super) fn tick(self) -> Duration {
        self.timeout().min(TICK_TIMEOUT_MAX) * (8 + u32::from(self.node.replica.number.0 % 8)) / 64
    }

    pub(super) fn is_up(self, node: NodeNumber) -> bool {
        node == self.node.replica.number || self.peers.link_state(node) == LinkState::Up
    }

    /// Waits a while for the links to members that do not stay, if others reach them: the fault may have been this node's own.
    /// Returns whether they have all come up, so that the reports are outdated.
    pub(super) async fn relinks(self, next: &ClusterState, statuses: &Statuses) -> bool {
        let is_reached = |node: NodeNumber| statuses.values().any(|status| status.linked.contains(&node.0));
        let leavers = next.with_role(|role| !role.stays()).map(MemberState::number);
        let missing: Vec<_> = leavers.filter(|&node| !self.is_up(node) && is_reached(node)).collect();
        let deadline = Instant::now() + self.timeout() * RELINK_TIMEOUTS;
        while !missing.is_empty() && Instant::now() < deadline {
            for &node in &missing {
                self.peers.dial_now(node);
            }
            sleep(self.tick()).await;
            if missing.iter().all(|&node| self.is_up(node)) {
                return true;
            }
        }
        false
    }

    /// Registers the processes that have replied, and does without those that are down and do not stay.
    pub(super) fn register(self, next: &mut ClusterState, statuses: &Statuses) {
        let dead = next.dead().to_vec();
        for member in &mut next.members {
            if dead.contains(&member.number()) {
                member.process = None;
            } else if let Some(status) = statuses.get(&member.number()) {
                member.process = Some(status.incarnation);
            } else if !member.role.stays() && !self.is_up(member.number()) {
                member.process = None;
            }
        }
        next.members.retain(|member| member.role != Role::Draining || self.is_up(member.number()));
    }

    /// Tries once to have `wanted` decided as the epoch after `state`. Returns what was decided, which may be the proposal
    /// of another node.
    pub(super) async fn decide(self, state: &ClusterState, mut wanted: ClusterState) -> Option<ClusterState> {
        let replica = &self.node.replica;
        let stays = |member: &MemberState| {
            member.role.stays() && wanted.member(member.number()).is_some_and(|next| next.role.stays())
        };
        let excused = state.members.iter().filter(|member| !stays(member) && !self.is_up(member.number()));
        let dead = [state.dead(), wanted.dead()].concat();
        let excused: Vec<NodeNumber> = excused.map(MemberState::number).chain(dead.iter().copied()).collect();
        for member in wanted.members.iter_mut().filter(|member| excused.contains(&member.number())) {
            member.process = None;
        }
        let ballot =
            self.node.membership.change_view(|view| view.acceptor.draw(replica.number, replica.incarnation().get()));
        let attempt = Attempt { state, ballot, excused, dead };
        let promises = self.vote(&attempt, Step::Promise(ballot)).await?;
        let next = Attempt::choose(&votes(&promises), wanted);
        self.vote(&attempt, Step::Accept(ballot, Box::new(next.clone()))).await?;
        self.node.membership.change_view(|view| view.offer(&next));
        // It is decided even if this node takes longer to install it.
        let _ = timeout(self.timeout(), self.node.membership.until(|state| state.epoch >= next.epoch)).await;
        Some(next)
    }

    /// The votes of a quorum for one phase, this node's first; `None` if there is none.
    async fn vote(self, attempt: &Attempt<'_>, step: Step) -> Option<Statuses> {
        let own = take_step(self.node, attempt.state.epoch, &step);
        if own.state.epoch != attempt.state.epoch || own.vote.promised() != attempt.ballot {
            return None;
        }
        let has_quorum = |statuses: &Statuses| {
            statuses.contains_key(&self.node.replica.number) && attempt.has_quorum(&votes(statuses))
        };
        let statuses = self.ask(attempt.state, step, Instant::now() + self.timeout(), has_quorum).await;
        if has_quorum(&statuses) {
            return Some(statuses);
        }
        // The next ballot has to be above those of the others.
        let largest = statuses.values().map(|status| status.vote.promised()).max()?;
        take_step(self.node, attempt.state.epoch, &Step::Promise(largest));
        None
    }

    /// The reports of all members that reply.
    pub(super) async fn survey(self, state: &ClusterState) -> Statuses {
        self.ask(state, Step::Report, Instant::now() + self.timeout(), |_| false).await
    }

    /// Has all members take a step, and collects their replies until these are enough or the time is up.
    pub(super) async fn ask(
        self,
        state: &ClusterState,
        step: Step,
        deadline: Instant,
        is_enough: impl Fn(&Statuses) -> bool,
    ) -> Statuses {
        self.ask_some(state, step, state.members.iter().map(MemberState::number).collect(), deadline, is_enough).await
    }

    /// The same for this node and `nodes`.
    pub(super) async fn ask_some(
        self,
        state: &ClusterState,
        step: Step,
        nodes: Vec<NodeNumber>,
        deadline: Instant,
        is_enough: impl Fn(&Statuses) -> bool,
    ) -> Statuses {
        let own = Some(take_step(self.node, state.epoch, &step)).filter(|own| own.state.epoch == state.epoch);
        let mut statuses: Statuses = own.map(|own| (self.node.replica.number, own)).into_iter().collect();
        let mut asked = self.send(state, step, nodes.into_iter());
        while !is_enough(&statuses)
            && let Ok(Some((node, response))) = timeout_at(deadline, asked.next(Patience::UntilDown)).await
        {
            let status = self.receive(node, response).filter(|status| status.state.epoch == state.epoch);
            statuses.extend(status.map(|status| (node, status)));
        }
        statuses
    }

    /// Sends a step to those of `nodes` that this node has met.
    pub(super) fn send(self, state: &ClusterState, step: Step, nodes: impl Iterator<Item = NodeNumber>) -> FanOut {
        let incarnation = self.node.replica.incarnation().get();
        let message = LazyCell::new(|| Request::Step { incarnation, state: Box::new(state.clone()), step }.message());
        let mut asked = FanOut::default();
        for node in nodes.filter(|&node| self.node.replica.has_met(node)) {
            asked.send(self.peers, node, message.clone());
        }
        asked
    }

    /// Learns from the reply to a step; `None` if there is no valid one.
    pub(super) fn receive(self, node: NodeNumber, mut response: PeerResponse) -> Option<Status> {
        let PeerReply::Text(json) = response.replies.pop()? else { return None };
        let status = serde_json::from_slice::<Status>(&json).map_err(|error| error.to_string());
        let status = status.and_then(|status| status.state.check().map(|()| status));
        let status = status.inspect_err(|error| tracing::warn!(%error, "a peer has sent an invalid topology")).ok()?;
        // A former member of the same name may answer at that address.
        status.state.member(node)?;
        self.node.membership.learn(node, status.incarnation, &status.state);
        Some(status)
    }
}

fn votes(statuses: &Statuses) -> Votes<'_> {
    statuses.iter().map(|(&node, status)| (node, (status.incarnation, &status.vote))).collect()
}
