//! Drives a change on, and spreads the epoch.
//!
//! The *driver* is the reachable member with the lowest number that keeps slots and stays. No rule depends on that: each
//! step is a decision, so two drivers only cost time, and any node ends a pause whose driver has vanished.

use std::sync::Arc;
use std::time::Duration;

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::topology::{ClusterState, MemberState, Role};
use tokio::time::{Instant, sleep};

use super::Proposer;
use super::messages::Step;
use super::progress::{Statuses, have_moved, laggards, last_stage, obstacles};
use super::stage::Stage;
use super::view::View;
use crate::replica::Patience;

/// How long to wait before paused members are asked again.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The first pause may take this fraction of `request_timeout`. Each further one may take twice as long, up to all of it.
const FIRST_PAUSE_DIVISOR: u32 = 8;
/// After a pause in vain, clients are served for this many times as long.
const SERVING_FACTOR: u32 = 4;
/// Once in so many ticks one peer is asked for its epoch although it seems to have the same.
const GOSSIP_TICKS: usize = 8;
/// How often in a tick the driver asks whether keys have moved to their hash tags.
const MOVE_POLLS_PER_TICK: u32 = 16;

impl Proposer<'_> {
    /// Runs until it is dropped.
    pub(super) async fn drive(self) {
        let membership = &self.node.membership;
        membership.until(|state| state.epoch > 0).await;
        let first_limit = || self.timeout() / FIRST_PAUSE_DIVISOR;
        let (mut pause_limit, mut next_pause) = (first_limit(), Instant::now());
        loop {
            sleep(self.tick()).await;
            let (state, paused_at) = {
                let view = membership.view.lock();
                (Arc::clone(&view.state), view.held_at.or(view.paused_at))
            };
            if let Some(paused_at) = paused_at {
                if self.is_driver(&state) || paused_at.elapsed() > self.timeout() + self.tick() {
                    self.decide(&state, state.next()).await;
                }
            } else if state.is_stable() || state.change.is_none() && state.former_tags.is_some() {
                pause_limit = first_limit();
            } else if self.is_driver(&state) && self.is_ready(&state).await && Instant::now() >= next_pause {
                if self.switch(&state, pause_limit).await {
                    pause_limit = first_limit();
                } else {
                    next_pause = Instant::now() + pause_limit * SERVING_FACTOR;
                    pause_limit = (2 * pause_limit).min(self.timeout());
                }
            }
        }
    }

    /// Has a proposal decided that this process has accepted, if its proposer does not announce the result. That
    /// proposer may have told the operator that the change has begun, and died. Runs until it is dropped.
    pub(super) async fn finish_proposals(self) {
        let membership = &self.node.membership;
        let open_proposal = |view: &View| {
            let proposal = view.acceptor.accepted()?;
            let is_decided = view.offered.is_some();
            (!is_decided).then(|| (Arc::clone(&view.state), proposal.clone()))
        };
        while !is_on(Mutation::AcceptedChangeLiesDormant) {
            let (state, proposal) = membership.wait_for(open_proposal).await;
            sleep(self.timeout() + self.tick()).await;
            if membership.view.lock().newest().epoch == state.epoch {
                self.decide(&state, proposal).await;
            }
        }
    }

    /// Ends the hold of the keys that move to other hash tags, as soon as they have. Runs until it is dropped.
    pub(super) async fn end_moves(self) {
        let membership = &self.node.membership;
        loop {
            membership.until(|state| state.former_tags.is_some()).await;
            let (state, began) = (membership.state(), Instant::now());
            while state.former_tags.is_some() && membership.state().epoch == state.epoch {
                // The driver may hang, or reach too few nodes.
                let is_driver = self.is_driver(&state);
                if is_driver || began.elapsed() > self.timeout() / 2 {
                    let is_enough = |statuses: &Statuses| have_moved(&self.node.replica.topology, statuses);
                    let statuses = self.ask(&state, Step::Report, Instant::now() + self.timeout() / 2, is_enough).await;
                    if is_enough(&statuses) && self.decide(&state, state.after_moves()).await.is_none() {
                        sleep(self.tick()).await;
                    }
                }
                sleep(if is_driver { self.tick() / MOVE_POLLS_PER_TICK } else { self.tick() }).await;
            }
        }
    }

    /// Exchanges epochs with the peers that are not known to have the same, and now and then with another one. Runs until
    /// it is dropped.
    pub(super) async fn gossip(self) {
        let membership = &self.node.membership;
        membership.until(|state| state.epoch > 0).await;
        for tick in 0_usize.. {
            sleep(self.tick()).await;
            let (state, known) = (membership.state(), membership.view.lock().peers.clone());
            let in_turn = tick
                .is_multiple_of(GOSSIP_TICKS)
                .then(|| state.members[tick / GOSSIP_TICKS % state.members.len()].number());
            let due = state.members.iter().map(MemberState::number).filter(|&node| {
                self.is_up(node)
                    && (in_turn == Some(node) || known.get(&node).is_none_or(|peer| peer.epoch != state.epoch))
            });
            let mut asked = self.send(&state, Step::Report, due);
            while let Some((node, response)) = asked.next(Patience::UntilDown).await {
                self.receive(node, response);
            }
        }
    }

    fn is_driver(self, state: &ClusterState) -> bool {
        let reachable = state.with_role(Role::keeps_slots).filter(|member| self.is_up(member.number()));
        reachable
            .min_by_key(|member| !member.role.stays())
            .is_some_and(|member| member.number() == self.node.replica.number)
    }

    /// Brings the registrations up to date. Returns whether they were, and nothing is in the way of a switch.
    async fn is_ready(self, state: &ClusterState) -> bool {
        let (statuses, mut next) = (self.survey(state).await, state.next());
        self.register(&mut next, &statuses);
        if next.members != state.members {
            if !self.relinks(state, &statuses).await {
                self.decide(state, next).await;
            }
            return false;
        }
        state.change.is_some()
            && obstacles(state, &self.node.replica.topology, &statuses, |node| self.is_up(node)).is_empty()
    }

    /// Pauses the members and has the switch decided. If that takes longer than `limit`, they go on as before. Returns
    /// whether they have switched.
    async fn switch(self, state: &ClusterState, limit: Duration) -> bool {
        let began = Instant::now();
        let finished = async {
            if state.changes_tags() {
                self.reach(state, Step::Hold, Stage::Held, began + limit).await?;
            }
            self.reach(state, Step::Pause, Stage::Drained, began + limit).await?;
            self.reach(state, Step::Finish, last_stage(), began + limit).await
        };
        let next = match finished.await {
            Ok(statuses) => state.switched(statuses.values().map(|status| status.clock).fold(state.clock, u64::max)),
            Err(reasons) => {
                tracing::warn!(reason = reasons.join("; "), ?limit, "the switch to the new topology is put off");
                state.next()
            }
        };
        self.decide(state, next).await.is_some_and(|decided| decided.change.is_none())
    }

    /// Repeats `step` until all members have reached `stage`.
    async fn reach(
        self,
        state: &ClusterState,
        step: Step,
        stage: Stage,
        deadline: Instant,
    ) -> Result<Statuses, Vec<String>> {
        let mut statuses = Statuses::new();
        loop {
            let members = state.members.iter().filter(|member| member.process.is_some()).map(MemberState::number);
            let due = members.filter(|node| statuses.get(node).is_none_or(|status| status.stage < stage)).collect();
            statuses.extend(self.ask_some(state, step.clone(), due, deadline, |_| false).await);
            let laggards = laggards(state, &statuses, stage, |node| self.is_up(node));
            if laggards.is_empty() {
                return Ok(statuses);
            }
            if Instant::now() >= deadline {
                return Err(laggards);
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
