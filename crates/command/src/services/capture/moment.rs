//! Begins a snapshot at all nodes in one moment of the cluster's history: they pause, mark their stores, and resume.

use std::time::Duration;

use bytes::Bytes;
use ringkv_base::ring::NodeNumber;
use ringkv_base::time::UnixMs;
use tokio::time::{Instant, sleep};

use super::cluster::{CaptureError, Cluster, POLL_INTERVAL, nodes_with};
use super::member::pause_limit;
use super::messages::{Answer, Step};
use crate::services::scripting::functions::replication;

const BUSY: &str = "has just paused for a snapshot, or is switching to other members";
const NOT_DRAINED: &str = "has not finished its requests within the pause for the snapshot";
const NOT_MARKED: &str = "has not seen its transactions end within the pause for the snapshot";
const NOT_STILL: &str =
    "has taken writes during the pause for the snapshot, perhaps of a node that this one cannot reach";

/// A snapshot that has begun.
pub(super) struct Moment {
    /// It has no write that was sent after this time.
    pub(super) time: UnixMs,
    /// The texts of the function libraries.
    pub(super) libraries: Vec<Bytes>,
    pub(super) pause: Duration,
    pub(super) nodes: usize,
}

/// Makes one attempt.
pub(super) async fn begin(cluster: Cluster<'_>, pause_max: Duration) -> Result<Moment, CaptureError> {
    replication::catch_up(cluster.server).await;
    // A node that hangs is found out here, while no client waits.
    let answers = cluster.ask_all(&cluster.nodes(), &Step::Check).await;
    if let Some((node, _)) = answers.iter().find(|(_, answer)| *answer == Answer::Busy) {
        return Err(cluster.obstacle(*node, BUSY));
    }
    let is_source = |_, answer: &Answer| *answer == Answer::Done;
    cluster.require(&answers, is_source)?;
    // A single node has no operations in flight, and nobody to agree with on the moment.
    let is_alone = cluster.server.replica.topology.is_single_node();
    let paused = if is_alone { Vec::new() } else { nodes_with(&answers, |_, _| true) };
    let outcome = mark(cluster, &paused, &nodes_with(&answers, is_source), pause_max).await;
    if outcome.is_err() {
        cluster.close().await;
    }
    outcome
}

/// Pauses `all` nodes, and has those begin the snapshot whose records count.
async fn mark(
    cluster: Cluster<'_>,
    all: &[NodeNumber],
    sources: &[NodeNumber],
    pause_max: Duration,
) -> Result<Moment, CaptureError> {
    let began = Instant::now();
    let deadline = began + pause_limit(&cluster.server.replica, pause_max);
    reach(cluster, all, &Step::Pause(pause_max), deadline).await.map_err(|node| cluster.obstacle(node, NOT_DRAINED))?;
    reach(cluster, sources, &Step::Mark, deadline).await.map_err(|node| cluster.obstacle(node, NOT_MARKED))?;
    let libraries = cluster.server.libraries.all();
    let time = cluster.server.replica.wall.now();
    let resume = Step::Resume(all.to_vec());
    reach(cluster, all, &resume, deadline).await.map_err(|node| cluster.obstacle(node, NOT_STILL))?;
    let libraries = libraries.iter().map(|library| Bytes::copy_from_slice(&library.source)).collect();
    Ok(Moment { time, libraries, pause: began.elapsed(), nodes: sources.len() })
}

/// Repeats a step until all nodes have done it. The error is a node that has not.
async fn reach(cluster: Cluster<'_>, nodes: &[NodeNumber], step: &Step, deadline: Instant) -> Result<(), NodeNumber> {
    let mut waiting = nodes.to_vec();
    loop {
        let answers = cluster.ask_all(&waiting, step).await;
        waiting.retain(|&node| !answers.contains(&(node, Answer::Done)));
        if let Some(&failed) = waiting.iter().find(|&&node| !answers.contains(&(node, Answer::NotYet))) {
            return Err(failed);
        }
        let Some(&late) = waiting.first() else { return Ok(()) };
        sleep(POLL_INTERVAL).await;
        if Instant::now() >= deadline {
            return Err(late);
        }
    }
}
