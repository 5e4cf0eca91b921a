//! The requests of `RMEMBER`, and a node's replies to them. They are few, so they are JSON.
//!
//! Requests and replies carry the sender's whole state. That is all the gossip there is.

use std::num::NonZeroU64;

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::NodeNumber;
use ringkv_base::topology::{Acceptor, Ballot, ClusterState};
use ringkv_peer::{PeerMessage, PeerReply, PeerRequest};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::capacity::{BytesByNode, Forecast, forecast};
use super::feeds::{Pull, serve_pull};
use super::speed::Speed;
use super::stage::Stage;
use super::state::to_json;
use super::tags::forecast::{MoveForecast, Question};
use super::tags::state::{KeyUsers, MoveProgress};
use crate::node::{Limits, Node};

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Request {
    /// The reply is a [`Status`]. The step is taken only if the receiver has installed the same epoch.
    Step {
        incarnation: u64,
        state: Box<ClusterState>,
        step: Step,
    },
    Pull(Pull),
}

/// Each may be repeated.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Step {
    /// Only report.
    Report,
    /// Report what memory the change in this epoch, which is not proposed yet, would take.
    Forecast(Box<ClusterState>),
    /// Report what other rules for hash tags would move, once that is known.
    ForecastMoves(Question),
    Promise(Ballot),
    Accept(Ballot, Box<ClusterState>),
    /// Begin no more requests with keys in this epoch.
    Hold,
    /// Begin no more operations in this epoch.
    Pause,
    /// All are drained: copy the last writes.
    Finish,
}

/// What a process says about itself.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Status {
    pub(super) incarnation: u64,
    pub(super) state: ClusterState,
    pub(super) vote: Acceptor,
    pub(super) stage: Stage,
    /// Its hybrid clock.
    pub(super) clock: u64,
    /// The sum of its limits; 0 is no limit.
    maxmemory: u64,
    /// The part of `maxmemory` that is on its disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    cold_bytes_max: Option<NonZeroU64>,
    #[serde(default, skip_serializing_if = "BytesByNode::is_empty")]
    pub(super) forecast: BytesByNode,
    /// The part of `forecast` that cannot move to a disk.
    #[serde(default, skip_serializing_if = "BytesByNode::is_empty")]
    pub(super) unmovable: BytesByNode,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) speed: Option<Speed>,
    /// The numbers of the other members to which it has a link.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) linked: Vec<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) moves: Option<MoveForecast>,
    /// While keys move to other hash tags: whether it has moved all of its own.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_moved: bool,
    /// While keys move to other hash tags: how far it has come.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) move_progress: Option<MoveProgress>,
    /// Whether it keeps data on its disk.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) keeps_data: bool,
    /// Whether it cannot write to that disk.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_disk_unwell: bool,
}

impl Status {
    pub(super) fn limits(&self) -> Limits {
        let cold_bytes_max = self.cold_bytes_max.map_or(0, NonZeroU64::get);
        Limits { maxmemory: self.maxmemory.saturating_sub(cold_bytes_max), cold_bytes_max }
    }
}

impl Request {
    pub(super) fn message(&self) -> PeerMessage {
        PeerMessage::from(PeerRequest::Membership(&to_json(self)))
    }
}

/// Serves a [`PeerRequest::Membership`] of `from`. The fence must not be held meanwhile.
pub(in crate::node) fn serve(local: &Node, from: NodeNumber, json: &[u8]) -> PeerReply {
    let serve = |request| match request {
        Request::Pull(pull) => Ok(serve_pull(local, from, &pull)),
        Request::Step { incarnation, state, step } => {
            state.check()?;
            if let Step::Accept(_, next) | Step::Forecast(next) = &step {
                next.check()?;
            }
            local.membership.learn(from, incarnation, &state);
            Ok(PeerReply::Text(to_json(&take_step(local, state.epoch, &step)).into()))
        }
    };
    let reply = serde_json::from_slice(json).map_err(|error| error.to_string()).and_then(serve);
    reply.unwrap_or_else(|reason| PeerReply::Refused(format!("ERR invalid RMEMBER: {}", reason.escape_debug())))
}

pub(super) fn take_step(local: &Node, epoch: u64, step: &Step) -> Status {
    local.membership.change_view(|view| match step {
        _ if view.state.epoch != epoch => {}
        Step::Report | Step::Forecast(_) | Step::ForecastMoves(_) => {}
        Step::Hold => _ = view.held_at.get_or_insert_with(Instant::now),
        Step::Promise(ballot) => view.acceptor.promise(*ballot),
        Step::Accept(ballot, next) => _ = view.acceptor.accept(*ballot, next),
        Step::Pause => _ = view.paused_at.get_or_insert_with(Instant::now),
        Step::Finish => view.is_finishing = view.paused_at.is_some(),
    });
    let forecast = if let Step::Forecast(next) = step { forecast(local, next) } else { Forecast::default() };
    let limits = local.memory.limits();
    let others = local.replica.topology.numbers().filter(|&node| node != local.replica.number);
    let linked = others.filter(|&node| local.replica.is_linked(node)).map(|node| node.0).collect();
    let tags = &local.membership.tags;
    let moves = if let Step::ForecastMoves(question) = step { tags.forecasts.ask(question) } else { None };
    let longest_use =
        tags.key_users().filter(|_| local.membership.state().changes_tags()).and_then(KeyUsers::longest_use);
    let disk = local.persistence.disk();
    let keeps_data = disk.is_some_and(|disk| disk.keeps_data());
    let is_disk_unwell = disk.is_some_and(|disk| disk.is_failing());
    let view = local.membership.view.lock();
    let is_drained = local.replica.topology.is_drained() || is_on(Mutation::SwitchWithoutDraining);
    let stage = match view.stage {
        _ if local.replica.syncing.has_forgotten_any() => Stage::Syncing,
        // A node that has only fallen behind holds up no switch, so it can leave. But it moves no keys.
        _ if local.replica.syncing.count() > 0 && view.state.former_tags.is_some() => Stage::Syncing,
        Stage::Copied if view.paused_at.is_some() && is_drained => Stage::Drained,
        Stage::Copied if matches!(step, Step::Hold) && longest_use.is_none() => Stage::Held,
        Stage::Copied if longest_use > Some(local.replica.config.request_timeout()) => Stage::Busy,
        stage => stage,
    };
    let (state, vote) = (ClusterState::clone(&view.state), view.acceptor.clone());
    Status {
        incarnation: local.replica.incarnation().get(),
        moves,
        has_moved: state.former_tags.is_some() && tags.has_moved(state.switched_at),
        move_progress: state.former_tags.is_some().then(|| tags.progress(state.switched_at)),
        keeps_data,
        is_disk_unwell,
        state,
        vote,
        stage,
        clock: local.replica.clock.last().0,
        maxmemory: limits.sum(),
        cold_bytes_max: NonZeroU64::new(limits.cold_bytes_max),
        forecast: forecast.total,
        unmovable: forecast.unmovable,
        speed: view.speed,
        linked,
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::config::ClusterConfig;
    use ringkv_base::time::WallClock;

    use super::*;
    use crate::replica::Replica;

    const STATE: &str = concat!(
        r#"{"epoch":2,"switched_at":1,"clock":7,"next_number":2,"members":[{"number":1,"name":"b","address":"b:1","#,
        r#""tls_address":"b:2","label":"a","role":"active","process":5}],"settings":{"replication_factor":1,"#,
        r#""write_quorum":1,"read_quorum":null,"virtual_nodes":8,"grows":false},"change":null}"#
    );

    fn step(state: &str, step: &str) -> String {
        format!(r#"{{"step":{{"incarnation":5,"state":{state},"step":{step}}}}}"#)
    }

    #[test]
    fn requests_keep_their_bytes() {
        let pull = r#"{"pull":{"change":1,"feed":2,"batch":3,"is_final":true}}"#.to_owned();
        let steps = [r#""report""#, r#""pause""#, r#""finish""#, r#"{"promise":{"round":1,"node":2,"incarnation":3}}"#];
        for json in steps.map(|name| step(STATE, name)).into_iter().chain([pull]) {
            assert_eq!(to_json(&serde_json::from_str::<Request>(&json).unwrap()), json.as_bytes());
        }
    }

    #[test]
    fn an_invalid_state_is_refused_and_changes_nothing() {
        let node = Node::new(Replica::new(ClusterConfig::single_node(), NodeNumber(0), WallClock::System));
        for (right, wrong) in [
            ("next_number\":2", "next_number\":1"),
            ("next_number\":2", "next_number\":99999"),
            (":8", ":0"),
            ("active", "joining"),
            ("{", "["),
        ] {
            let reply = serve(&node, NodeNumber(1), step(&STATE.replace(right, wrong), r#""report""#).as_bytes());
            assert!(matches!(reply, PeerReply::Refused(_)) && !node.membership.is_active(), "{wrong}");
        }
    }
}
