//! Plays the transcripts of `tests.rs` and `overlap_tests.rs` to the engine of node 0, whose two peers answer as the transcript says.

use std::collections::VecDeque;
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use ringkv_base::codec::{DecodeLimits, Protocol, RequestDecoder, Requests};
use ringkv_base::config::{ClusterConfig, NodeConfig};
use ringkv_base::ring::{NodeId, NodeNumber, Slot};
use ringkv_base::time::WallClock;
use ringkv_base::version::{Incarnation, Version};
use ringkv_peer::{
    Exchange, LinkState, LinkStatus, NodeCommunicator, PeerMessage, PeerReply, PeerRequest, PeerResponse, SyncState,
    TransactionRequest, UpdateRequest, UpdateResult,
};
use tokio::sync::oneshot;

use crate::coordinator::update::proposer::queued_update::{QueuedUpdate, ReplyTo};
use crate::coordinator::{Action, ConsistentHashingKvStore, Executor, Keys, RunScope, Traits, Update, UpdateEngine};
use crate::handler::{Change, UpdateContext};
use crate::node::Node;
use crate::replica::{FastPaths, Replica};

/// The other nodes, and the commands.
#[derive(Default)]
struct Surroundings {
    /// What the node has done, and the transcript has not shown yet.
    output: Mutex<VecDeque<String>>,
    unanswered: Mutex<Vec<(NodeNumber, oneshot::Sender<PeerResponse>)>>,
}

/// Checks that the node does all that the transcript shows, and nothing else.
pub(super) async fn play(transcript: &str) {
    play_with(FastPaths::ALL, transcript).await;
}

/// The same for a node whose rounds overlap from the first one on.
pub(super) async fn play_overlapping(transcript: &str) {
    play_with(FastPaths { overlap_after: Duration::ZERO, ..FastPaths::ALL }, transcript).await;
}

async fn play_with(fast_paths: FastPaths, transcript: &str) {
    let around = Arc::new(Surroundings::default());
    let engine = engine_in(&around, fast_paths);
    let _tasks = super::spawn_tasks(&engine);
    for line in transcript.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let next = around.output.lock().pop_front();
        let Some(input) = line.strip_prefix("> ") else {
            assert_eq!(next.as_deref(), Some(line));
            continue;
        };
        assert_eq!(next, None, "before `{line}`");
        match input.split(' ').collect::<Vec<_>>()[..] {
            [millis, "ms", "pass"] => tokio::time::sleep(Duration::from_millis(millis.parse().unwrap())).await,
            ["node", node, verb] => around.answer(NodeNumber(node.parse().unwrap()), verb),
            ref words => propose(&engine, &around, words),
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
        let mut output = around.output.lock();
        // Messages on different links have no order.
        for sent in output.make_contiguous().chunk_by_mut(|a, b| a.starts_with("to ") && b.starts_with("to ")) {
            sent.sort_by(|a, b| a.split(':').next().cmp(&b.split(':').next()));
        }
        output.extend(engine.for_two_rounds.lock().drain(..).map(|_| "take two rounds".to_owned()));
    }
    assert_eq!(around.output.lock().pop_front(), None, "at the end");
}

fn engine_in(around: &Arc<Surroundings>, fast_paths: FastPaths) -> Arc<UpdateEngine> {
    let node = |number| NodeConfig {
        id: NodeId::from(format!("node-{number}").as_str()),
        addr: format!("127.0.0.1:700{number}"),
        announce: None,
    };
    let cluster = ClusterConfig {
        nodes: [0, 1, 2].map(node).into(),
        replication_factor: 3,
        write_quorum: 2,
        ..ClusterConfig::single_node()
    };
    let replica = Replica::new(cluster, NodeNumber(0), WallClock::System).with_fast_paths(fast_paths);
    Slot::all().for_each(|slot| replica.syncing.set_in_sync(slot));
    for peer in [1, 2] {
        replica.set_peer_sync_state(NodeNumber(peer), SyncState::InSync);
    }
    let node = Arc::new(Node::new(replica));
    Arc::new(UpdateEngine::new(Arc::new(ConsistentHashingKvStore::new(node, around.clone())), around.clone()))
}

fn propose(engine: &Arc<UpdateEngine>, around: &Arc<Surroundings>, words: &[&str]) {
    let words: Vec<Bytes> = words.iter().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
    let update = Update::new(Action::Command(words.clone()), words[1..].into(), Traits::empty(), Protocol::Resp2);
    let (sender, result) = oneshot::channel();
    engine.queues.submit(vec![QueuedUpdate::new(update, ReplyTo::Session(sender))]);
    super::schedule(engine);
    let around = Arc::clone(around);
    tokio::spawn(async move {
        let line = result.await.map(|(result, _)| match result {
            UpdateResult::Done { reply, .. } => format!("reply {}", reply.escape_ascii()),
            UpdateResult::NotDone { reason, .. } => format!("reply not done: {reason:?}"),
            UpdateResult::Unknown { .. } => "reply unknown".to_owned(),
        });
        around.output.lock().extend(line);
    });
}

impl Surroundings {
    /// Answers the first message to `node` whose response is awaited.
    fn answer(&self, node: NodeNumber, verb: &str) {
        let replies = match verb {
            "accepts" | "confirms" => vec![PeerReply::Ok],
            "refuses" => vec![PeerReply::Promised(Version::default())],
            "fails" => Vec::new(),
            _ => panic!("`{verb}` is no answer"),
        };
        let mut unanswered = self.unanswered.lock();
        let position = unanswered.iter().position(|(to, sender)| *to == node && !sender.is_closed()).unwrap();
        assert!(unanswered.remove(position).1.send(PeerResponse::new(Incarnation::FIRST, replies, None)).is_ok());
    }
}

impl NodeCommunicator for Surroundings {
    fn exchange(&self, to: NodeNumber, message: PeerMessage) -> Exchange {
        let mut requests = Requests::default();
        RequestDecoder::new(DecodeLimits::between_nodes())
            .decode_up_to(message.len(), &mut BytesMut::from(message.bytes()), &mut requests)
            .unwrap();
        let lines =
            requests.iter().map(|request| format!("to {}:{}", to.0, show(&PeerRequest::parse(&request).unwrap())));
        self.output.lock().extend(lines);
        let (sender, response) = oneshot::channel();
        self.unanswered.lock().push((to, sender));
        Exchange::waiting(response)
    }

    fn link_state(&self, _: NodeNumber) -> LinkState {
        LinkState::Up
    }

    fn incarnation(&self, _: NodeNumber) -> Incarnation {
        Incarnation::FIRST
    }

    fn status(&self, _: NodeNumber) -> Option<LinkStatus> {
        None
    }
}

fn show(request: &PeerRequest<'_>) -> String {
    match request {
        PeerRequest::Update(UpdateRequest::Conditional(writes)) => {
            writes.iter().fold(String::new(), |mut line, write| {
                let key = write.record.key.escape_ascii();
                match write.record.value {
                    Some(value) => write!(line, " write {key}={}", value.bytes.escape_ascii()).unwrap(),
                    None => write!(line, " check {key}").unwrap(),
                }
                line
            })
        }
        PeerRequest::Transaction(TransactionRequest::Revert { .. }) => " revert".to_owned(),
        PeerRequest::Transaction(TransactionRequest::Resolve { .. }) => " resolve".to_owned(),
        PeerRequest::Transaction(TransactionRequest::Assign { .. }) => " assign".to_owned(),
        other => format!(" {other:?}"),
    }
}

impl Executor for Surroundings {
    fn describe(&self, _: &Action) -> Result<(Keys, Traits), String> {
        Err("nothing is forwarded".to_owned())
    }

    /// `append` adds an `x` to the first key, and any command replies with the length of that key.
    fn run(&self, _: Option<&Action>, context: &mut UpdateContext<'_>, _: Option<RunScope<'_>>) {
        let mut length = context.current[0].map_or(0, |current| current.value.byte_len());
        if context.args[0] == b"append" {
            length += 1;
            context.changes.push((0, Change::Put { value: "x".repeat(length).into(), expires_at: None }));
        }
        context.out.extend(length.to_string().bytes());
    }
}
