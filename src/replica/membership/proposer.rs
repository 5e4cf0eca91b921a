//! Asks all members for a step, has them decide the next epoch, and serves the requests of operators.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::messages::{Request, Status, Step, to_json};
use super::progress::{self, Statuses};
use crate::peer::{Exchange, Feature, LinkState, NodeCommunicator, PeerReply, PeerResponse};
use crate::replica::Replica;
use crate::ring::NodeNumber;
use crate::topology::{Attempt, ChangeRequest, ClusterState, MemberState, Quorum, Role, Votes};

/// How long the request of an operator is tried, in `request_timeout`s.
const REQUEST_TIMEOUTS: u32 = 3;
/// The longest state. It is part of a handshake, which may have about 80 KiB.
const STATE_BYTES_MAX: usize = 48 << 10;

/// A node that speaks to all members.
#[derive(Clone, Copy)]
pub struct Proposer<'a> {
    /// The node.
    pub replica: &'a Replica,
    /// Its links.
    pub peers: &'a dyn NodeCommunicator,
}

impl Proposer<'_> {
    /// Has the members agree to carry out `request`, and returns the epoch in which they do. `reached_at` is this node's
    /// address and its TLS address, if its configuration does not tell them.
    ///
    /// # Errors
    ///
    /// The error for the client.
    pub async fn request(
        self,
        request: &ChangeRequest,
        reached_at: Option<(String, Option<String>)>,
    ) -> Result<Arc<ClusterState>, String> {
        let replica = self.replica;
        replica.require(Feature::Membership)?;
        let deadline = Instant::now() + self.timeout() * REQUEST_TIMEOUTS;
        let mut was_proposed = false;
        loop {
            let state = replica.membership.state();
            let statuses = self.survey(&state).await;
            let is_outdated = replica.membership.view.lock().newest().epoch > state.epoch;
            if !is_outdated {
                let next = match (state.after(request), request) {
                    // A node that keeps no slots and is down is removed at once.
                    (Err(_), ChangeRequest::Leave(names))
                        if was_proposed && names.iter().all(|name| state.named(name).is_none()) =>
                    {
                        None
                    }
                    (next, _) => next.map_err(|reason| format!("ERR {reason}"))?,
                };
                let Some(mut next) = next else { return Ok(state) };
                if let ([only], Some(addresses)) = (&state.members[..], &reached_at)
                    && only.number() == replica.number
                {
                    (next.members[0].address, next.members[0].tls_address) = addresses.clone();
                }
                self.register(&mut next, &statuses);
                next.check().map_err(|reason| format!("ERR {reason}"))?;
                if to_json(&next).len() > STATE_BYTES_MAX
                    && (state.epoch == 0 || matches!(request, ChangeRequest::Join(_)))
                {
                    return Err(format!("ERR the list of members would be longer than {STATE_BYTES_MAX} bytes"));
                }
                was_proposed = true;
                if self.decide(&state, next.clone()).await.as_ref() == Some(&next) {
                    return Ok(Arc::new(next));
                }
            }
            if Instant::now() >= deadline {
                let silent = state.members.iter().filter(|member| !statuses.contains_key(&member.number()));
                let silent: Vec<String> = silent.map(|member| format!("; {} does not answer", member.name)).collect();
                return Err(format!("NOQUORUM the members have not agreed on the change{}", silent.concat()));
            }
            sleep(self.tick()).await;
        }
    }

    /// One line about the change that is under way. It begins with `stable` if there is none.
    pub async fn describe(self) -> String {
        let state = self.replica.membership.state();
        let statuses = self.survey(&state).await;
        let mut parts = progress::aims(&state);
        if state.change.is_some() {
            parts.extend(progress::obstacles(&state, &self.replica.topology, &statuses));
        } else if self.replica.membership.is_active() {
            let others = state.members.iter().filter(|member| !statuses.contains_key(&member.number()));
            let others = others.filter(|member| self.is_up(member.number()));
            parts.extend(others.map(|member| format!("{} is in another epoch", member.name)));
        }
        let (Quorum { replicas, write, read }, epoch) = (self.replica.topology.quorum, state.epoch);
        match parts.is_empty() {
            true => {
                format!("stable in epoch {epoch}: nodes = {}, N={replicas}, W={write}, R={read}", state.members.len())
            }
            false => format!("changing in epoch {epoch}: {}", parts.join("; ")),
        }
    }

    pub(super) fn timeout(self) -> Duration {
        self.replica.config.request_timeout()
    }

    /// The time between two attempts. It differs between nodes, so that two proposers do not keep meeting.
    pub(super) fn tick(self) -> Duration {
        self.timeout() * (8 + u32::from(self.replica.number.0 % 8)) / 64
    }

    pub(super) fn is_up(self, node: NodeNumber) -> bool {
        node == self.replica.number || self.peers.link_state(node) == LinkState::Up
    }

    /// Registers the processes that have replied, and does without those that are down and do not stay.
    pub(super) fn register(self, next: &mut ClusterState, statuses: &Statuses) {
        for member in &mut next.members {
            if let Some(status) = statuses.get(&member.number()) {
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
        let replica = self.replica;
        let stays = |member: &MemberState| {
            member.role.stays() && wanted.member(member.number()).is_some_and(|next| next.role.stays())
        };
        let excused = state.members.iter().filter(|member| !stays(member) && !self.is_up(member.number()));
        let excused: Vec<NodeNumber> = excused.map(MemberState::number).collect();
        for member in wanted.members.iter_mut().filter(|member| excused.contains(&member.number())) {
            member.process = None;
        }
        let ballot = replica.change_view(|view| view.acceptor.draw(replica.number, replica.incarnation().get()));
        let attempt = Attempt { state, ballot, excused };
        let promises = self.vote(&attempt, Step::Promise(ballot)).await?;
        let next = Attempt::choose(&votes(&promises), wanted);
        self.vote(&attempt, Step::Accept(ballot, Box::new(next.clone()))).await?;
        replica.change_view(|view| view.offer(&next));
        // It is decided even if this node takes longer to install it.
        let _ = timeout(self.timeout(), replica.membership.until(|state| state.epoch >= next.epoch)).await;
        Some(next)
    }

    /// The votes of a quorum for one phase, this node's first; `None` if there is none.
    async fn vote(self, attempt: &Attempt<'_>, step: Step) -> Option<Statuses> {
        let own = self.replica.take_step(attempt.state.epoch, &step);
        if own.state.epoch != attempt.state.epoch || own.vote.promised() != attempt.ballot {
            return None;
        }
        let has_quorum =
            |statuses: &Statuses| statuses.contains_key(&self.replica.number) && attempt.has_quorum(&votes(statuses));
        let statuses = self.ask(attempt.state, step, Instant::now() + self.timeout(), has_quorum).await;
        if has_quorum(&statuses) {
            return Some(statuses);
        }
        // The next ballot has to be above those of the others.
        let largest = statuses.values().map(|status| status.vote.promised()).max()?;
        self.replica.take_step(attempt.state.epoch, &Step::Promise(largest));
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
        let own = Some(self.replica.take_step(state.epoch, &step)).filter(|own| own.state.epoch == state.epoch);
        let mut statuses: Statuses = own.map(|own| (self.replica.number, own)).into_iter().collect();
        let mut exchanges = self.send(state, step, state.members.iter().map(MemberState::number));
        while !exchanges.is_empty() && !is_enough(&statuses) {
            let Ok((node, response)) = timeout_at(deadline, next_response(&mut exchanges)).await else { break };
            let status = self.receive(node, response).filter(|status| status.state.epoch == state.epoch);
            statuses.extend(status.map(|status| (node, status)));
        }
        statuses
    }

    /// Sends a step to those of `nodes` that know this request, which this node itself does not need.
    pub(super) fn send(
        self,
        state: &ClusterState,
        step: Step,
        nodes: impl Iterator<Item = NodeNumber>,
    ) -> Vec<(NodeNumber, Exchange)> {
        let (incarnation, state) = (self.replica.incarnation().get(), Box::new(state.clone()));
        let message = Request::Step { incarnation, state, step }.message();
        let nodes = nodes.filter(|&node| self.replica.peer_supports(node, Feature::Membership));
        nodes.map(|node| (node, self.peers.exchange(node, message.clone()))).collect()
    }

    /// Learns from the reply to a step; `None` if there is no valid one.
    pub(super) fn receive(self, node: NodeNumber, mut response: PeerResponse) -> Option<Status> {
        let PeerReply::Text(json) = response.replies.pop()? else { return None };
        let status = serde_json::from_slice::<Status>(&json).map_err(|error| error.to_string());
        let status = status.and_then(|status| status.state.check().map(|()| status));
        let status = status.inspect_err(|error| tracing::warn!(%error, "a peer has sent an invalid topology")).ok()?;
        // A former member of the same name may answer at that address.
        status.state.member(node)?;
        self.replica.learn(node, status.incarnation, &status.state);
        Some(status)
    }
}

fn votes(statuses: &Statuses) -> Votes<'_> {
    statuses.iter().map(|(&node, status)| (node, (status.incarnation, &status.vote))).collect()
}

async fn next_response(exchanges: &mut Vec<(NodeNumber, Exchange)>) -> (NodeNumber, PeerResponse) {
    poll_fn(|context| {
        for position in 0..exchanges.len() {
            if let Poll::Ready(response) = Pin::new(&mut exchanges[position].1).poll(context) {
                return Poll::Ready((exchanges.swap_remove(position).0, response));
            }
        }
        Poll::Pending
    })
    .await
}
