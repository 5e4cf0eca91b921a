//! Asks the nodes about one capture, and decides whether enough of them have answered.

use std::time::Duration;

use ringkv_base::ring::NodeNumber;
use ringkv_base::topology::Topology;
use ringkv_base::version::Version;
use ringkv_cluster::replica::{FanOut, Patience};
use ringkv_peer::{PeerMessage, PeerReply, ServerRequest};
use tokio::time::{Instant, sleep};

use super::member::{CAPTURES_MAX, LEASE};
use super::messages::{Answer, Request, Step};
use crate::server::Server;

/// How long to wait before a node is asked again for a step that is under way.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// How long to wait after an obstacle, and for how long in all a request is repeated, if no tool does that.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_PERIOD: Duration = Duration::from_secs(30);

/// Why a request of CAPTURE has failed. Only after `Lost` is it useless to repeat it.
#[derive(PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum CaptureError {
    #[error("NOQUORUM too few replicas of some keys can be reached and are in sync")]
    NoQuorum,
    #[error("LOADING the cluster is a standby, or has only a part of a backup")]
    Restoring,
    #[error("TRYAGAIN {node} {problem}")]
    Obstacle { node: String, problem: &'static str },
    #[error(
        "TRYAGAIN a node has {CAPTURES_MAX} backups and exports under way; one that was killed counts for {} s",
        LEASE.as_secs()
    )]
    Full,
    #[error(
        "NOCAPTURE too few nodes have kept track of the changes, after restarts, a change of members, a large flush, a long delay or a lack of memory"
    )]
    Lost,
}

impl CaptureError {
    /// Waits until the request that first `began` at this time may be repeated.
    ///
    /// # Errors
    /// This error, unless it is an obstacle, which passes soon. After [`RETRY_PERIOD`], also that.
    pub(crate) async fn wait_for_retry(self, began: Instant) -> Result<(), Self> {
        if !matches!(self, Self::Obstacle { .. }) || began.elapsed() >= RETRY_PERIOD {
            return Err(self);
        }
        sleep(RETRY_INTERVAL).await;
        Ok(())
    }
}

/// The answers of the nodes that have given one.
pub(super) type Answers = Vec<(NodeNumber, Answer)>;

/// The nodes of one capture, for the time of one request.
#[derive(Clone, Copy)]
pub(super) struct Cluster<'a> {
    pub(super) server: &'a Server,
    /// Only nodes with this placement answer.
    pub(super) topology: &'a Topology,
    pub(super) id: Version,
}

impl<'a> Cluster<'a> {
    pub(super) fn new(server: &'a Server, id: Version) -> Self {
        Self { server, topology: &server.replica.topology, id }
    }

    /// This node, and then those that it can ask.
    pub(super) fn nodes(self) -> Vec<NodeNumber> {
        std::iter::once(self.server.replica.number).chain(self.server.coordinator.linked_nodes()).collect()
    }

    /// Sends the same step to several nodes.
    pub(super) fn ask_all(self, nodes: &[NodeNumber], step: &Step) -> impl Future<Output = Answers> + use<> {
        self.ask_each(nodes.iter().map(|&node| (node, step.clone())).collect())
    }

    /// Sends each node its step at once. The future only collects the answers, of which this node's is the first.
    pub(super) fn ask_each(self, steps: Vec<(NodeNumber, Step)>) -> impl Future<Output = Answers> + use<> {
        let Server { replica, coordinator, captures, pause, .. } = self.server;
        let mut answers = Answers::new();
        let mut asked = FanOut::default();
        for (node, step) in steps {
            let request = Request { id: self.id, epoch: self.topology.epoch, step };
            if node == replica.number {
                answers.push((node, captures.serve(replica, pause, &request)));
            } else {
                let message = PeerMessage::from(ServerRequest::Capture(&request.encode()));
                asked.send(&*coordinator.peers, node, message.repeatable());
            }
        }
        async move {
            for (node, reply) in asked.replies(Patience::UntilDown).await {
                if let Some(PeerReply::Text(bytes)) = reply {
                    answers.extend(Answer::decode(&bytes).map(|answer| (node, answer)));
                }
            }
            // If this node asks only itself, no other task would get a turn.
            tokio::task::yield_now().await;
            answers
        }
    }

    pub(super) async fn close(self) {
        self.ask_all(&self.nodes(), &Step::Close).await;
    }

    /// Whether these nodes include N - W + 1 replicas of every slot, of which one has each acknowledged write.
    pub(super) fn is_covered_by(self, nodes: &[NodeNumber]) -> bool {
        self.topology.every_slot_keeps(self.topology.quorum.stale_limit(), &|node| !nodes.contains(&node))
    }

    /// Fails unless the nodes that `count` cover every slot. The capture is lost if a new one would find enough nodes.
    pub(super) fn require(
        self,
        answers: &Answers,
        counts: impl Fn(NodeNumber, &Answer) -> bool,
    ) -> Result<(), CaptureError> {
        if self.is_covered_by(&nodes_with(answers, counts)) {
            return Ok(());
        }
        if answers.iter().any(|(_, answer)| *answer == Answer::Full) {
            return Err(CaptureError::Full);
        }
        let able = nodes_with(answers, |_, answer| !matches!(answer, Answer::Busy | Answer::Syncing));
        Err(if self.is_covered_by(&able) { CaptureError::Lost } else { CaptureError::NoQuorum })
    }

    pub(super) fn obstacle(self, node: NodeNumber, problem: &'static str) -> CaptureError {
        CaptureError::Obstacle { node: self.topology.name(node).to_owned(), problem }
    }
}

pub(super) fn nodes_with(answers: &Answers, is_chosen: impl Fn(NodeNumber, &Answer) -> bool) -> Vec<NodeNumber> {
    answers.iter().filter(|(node, answer)| is_chosen(*node, answer)).map(|(node, _)| *node).collect()
}
