//! Serves the requests of operators: checks them, has them decided, and says how far they have come.

use std::sync::Arc;
use std::time::Duration;

use ringkv_base::ring::Overrides;
use ringkv_base::topology::{ChangeOptions, ChangeRequest, ClusterState, Quorum};
use ringkv_base::util::vec_map::VecMap;
use ringkv_store::Footprint;
use tokio::time::{Instant, sleep};

use super::capacity;
use super::messages::Step;
use super::progress::{self, Statuses};
use super::proposer::Proposer;
use super::state::to_json;
use crate::node::Limits;

/// How long a request is tried, in `request_timeout`s.
const REQUEST_TIMEOUTS: u32 = 3;
/// The longest state. It is part of a handshake, which may have about 80 KiB.
const STATE_BYTES_MAX: usize = 48 << 10;
/// How long members may take to say how far they have come.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(1);
/// Part of the line about a stable cluster whose last change was not carried out.
pub const CANCELLED: &str = ", after a cancel";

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
        options: ChangeOptions,
        reached_at: Option<(String, Option<String>)>,
    ) -> Result<Arc<ClusterState>, String> {
        let replica = &self.node.replica;
        let deadline = Instant::now() + self.timeout() * REQUEST_TIMEOUTS;
        loop {
            let state = self.node.membership.state();
            let statuses = self.survey(&state).await;
            let is_outdated = self.node.membership.view.lock().newest().epoch > state.epoch;
            if !is_outdated {
                self.check_dead(&state, request)?;
                // An epoch that is decided anyway brings the addresses up to date, for the nodes that join.
                let present = state.with_moves(&self.node.addresses.book());
                let next = present.after(request, options, replica.config.secret.as_ref());
                let Some(mut next) = next.map_err(|reason| format!("ERR {reason}"))? else {
                    return Ok(Arc::new(present));
                };
                if let ([only], Some(addresses)) = (&state.members[..], &reached_at)
                    && only.number() == replica.number
                {
                    (next.members[0].address, next.members[0].tls_address) = addresses.clone();
                }
                if self.relinks(&next, &statuses).await && Instant::now() < deadline {
                    continue;
                }
                self.register(&mut next, &statuses);
                Self::fit_to_links(&state, &mut next, request)?;
                self.check_memory(&state, &next, request, &statuses).await?;
                if self.decide(&state, next.clone()).await.as_ref() == Some(&next) {
                    return Ok(Arc::new(next));
                }
            }
            if Instant::now() >= deadline {
                return Err(no_quorum(&state, &statuses));
            }
            sleep(self.tick()).await;
        }
    }

    /// One line about what `request` would do, and which writes it would give up. Nothing changes.
    ///
    /// # Errors
    ///
    /// The error for the client, if the request would be refused.
    pub fn preview(self, request: &ChangeRequest) -> Result<String, String> {
        let (state, topology) = (self.node.membership.state(), &*self.node.replica.topology);
        self.check_dead(&state, request)?;
        let next = state.after(request, ChangeOptions::default(), self.node.replica.config.secret.as_ref());
        let next = next.map_err(|reason| format!("ERR {reason}"))?;
        let next = next.as_ref().unwrap_or(&state);
        let mut parts = progress::aims(next, topology);
        if progress::losses(next, topology).is_none() {
            parts.push("no acknowledged write is lost".to_owned());
        }
        Ok(parts.join("; "))
    }

    fn check_dead(self, state: &ClusterState, request: &ChangeRequest) -> Result<(), String> {
        let ChangeRequest::Recover(names) = request else { return Ok(()) };
        match names.iter().filter_map(|name| state.named(name)).find(|member| self.is_up(member.number())) {
            Some(alive) => Err(format!("ERR {} is not dead; `leave` removes it without a loss", alive.name)),
            None => Ok(()),
        }
    }

    /// Sees to it that all members can receive `next`. Overrides only save moves, so they are the first to go.
    fn fit_to_links(state: &ClusterState, next: &mut ClusterState, request: &ChangeRequest) -> Result<(), String> {
        let is_too_long = |next: &ClusterState| to_json(next).len() > STATE_BYTES_MAX;
        if is_too_long(next)
            && let Some(change) = next.change.as_mut().filter(|change| change.began > state.epoch)
        {
            change.settings.overrides = Overrides::default();
        }
        let adds = matches!(request, ChangeRequest::Join(_) | ChangeRequest::Tags(_))
            || next.next_settings().zones.len() > state.settings.zones.len();
        if (adds || state.epoch == 0) && is_too_long(next) {
            return Err(format!("ERR the list of members would be longer than {STATE_BYTES_MAX} bytes"));
        }
        Ok(())
    }

    /// Refuses a new aim that would take a node above its `maxmemory`.
    async fn check_memory(
        self,
        state: &ClusterState,
        next: &ClusterState,
        request: &ChangeRequest,
        statuses: &Statuses,
    ) -> Result<(), String> {
        let mut limits: VecMap<_, _> = statuses.iter().map(|(&node, status)| (node, status.limits())).collect();
        if let ChangeRequest::Join(new) = request {
            let of_new = Limits { maxmemory: new.maxmemory, cold_bytes_max: new.cold_bytes_max };
            limits.extend(next.named(&new.name).map(|member| (member.number(), of_new)));
        }
        limits.retain(|&node, limits| limits.maxmemory > 0 && !capacity::may_exceed(next, node));
        let is_checked = next.change.as_ref().is_some_and(|change| change.began == next.epoch);
        if limits.is_empty() || !is_checked {
            return Ok(());
        }
        let replies =
            self.ask(state, Step::Forecast(Box::new(next.clone())), Instant::now() + self.timeout(), |_| false).await;
        capacity::check(next, &limits, &replies, |_| Footprint::default())
            .inspect_err(|error| self.node.membership.note_refusal(error))
    }

    /// One line about the change that is under way. It begins with `stable` if there is none.
    pub async fn describe(self) -> String {
        let (state, topology) = (self.node.membership.state(), &*self.node.replica.topology);
        let statuses = self.ask(&state, Step::Report, Instant::now() + PROGRESS_TIMEOUT, |_| false).await;
        let mut parts = progress::aims(&state, topology);
        parts.extend(progress::movers(&state, &statuses));
        if state.change.is_some() {
            parts.extend(progress::obstacles(&state, topology, &statuses, |node| self.is_up(node)));
            if parts.is_empty() {
                parts.push("the settings change".to_owned());
            }
        } else if has_open_proposal(&statuses) {
            parts.push("the members have yet to agree on a proposed change".to_owned());
        } else if self.node.membership.knows_later_epoch() {
            let others = state.members.iter().filter(|member| !statuses.contains_key(&member.number()));
            let others = others.filter(|member| self.is_up(member.number()));
            parts.extend(others.map(|member| format!("{} is in another epoch", member.name)));
        }
        let (Quorum { replicas, write, read }, epoch, nodes) = (topology.quorum, state.epoch, state.members.len());
        let cancelled = if state.was_cancelled { CANCELLED } else { "" };
        match parts.is_empty() {
            true => format!("stable in epoch {epoch}{cancelled}: nodes = {nodes}, N={replicas}, W={write}, R={read}"),
            false => format!("changing in epoch {epoch}: {}", parts.join("; ")),
        }
    }
}

/// Whether a member has accepted a proposal for the next epoch. The members go on trying to decide it.
fn has_open_proposal(statuses: &Statuses) -> bool {
    statuses.values().any(|status| status.vote.accepted().is_some())
}

fn no_quorum(state: &ClusterState, statuses: &Statuses) -> String {
    let silent = state.members.iter().filter(|member| !statuses.contains_key(&member.number()));
    let remedy = match &silent.map(|member| member.name.as_str()).collect::<Vec<_>>()[..] {
        [] => "try again".to_owned(),
        [name] if state.members.len() > 2 => {
            format!("{name} does not answer; start it, or remove it with `leave` or `replace`")
        }
        names => format!(
            "no answer from {}; start what can be started, and name all that is lost for good in `recover --dead`, \
             whose --dry-run tells what that gives up",
            names.join(", ")
        ),
    };
    let outlook = if has_open_proposal(statuses) { " yet, and may still do so" } else { "" };
    format!("NOQUORUM the members have not agreed on the change{outlook}; {remedy}")
}
