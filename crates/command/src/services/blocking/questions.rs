//! Asks wait queues whether their clients are served. A queue holds back its answer until they are.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::Slot;
use ringkv_base::topology::Quorum;
use ringkv_base::version::Version;
use ringkv_cluster::coordinator::{Operation, OperationKind, Outcome, Outcomes};
use ringkv_peer::WaitQueueRequest;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use crate::server::Server;

use super::entries::{queue_node, silent_nodes};
use super::messages::Outbox;

/// Waits until the queues of these keys have served their clients. The node of a queue may not have got the last push yet.
/// So a strict connection also reads the keys, and asks again while that node lacks the version which a quorum has shown first.
pub(super) async fn await_queues(server: &Server, keys: BTreeSet<Bytes>, is_strict: bool) {
    let deadline = Instant::now() + server.replica.config.request_timeout();
    let mut awaited: BTreeMap<Bytes, Option<Version>> = keys.into_iter().map(|key| (key, None)).collect();
    while !awaited.is_empty() && Instant::now() < deadline && !is_on(Mutation::CommandOvertakesWaiters) {
        let keys: Vec<Bytes> = awaited.keys().cloned().collect();
        let read = if is_strict && !is_on(Mutation::LaggingQueueIsBelieved) { &keys[..] } else { &[] };
        let (seen, records) =
            tokio::join!(ask_queues(server, &keys, deadline), read_briefly(server, server.coordinator.quorum(), read));
        let is_behind = |((key, seen), outcome): ((Bytes, Option<Version>), Outcome)| {
            let newest = outcome.into_read().ok()?.filter(|record| record.value.is_some())?.version;
            (seen? < newest && awaited[&key].is_none_or(|first| first == newest)).then_some((key, Some(newest)))
        };
        awaited = keys.into_iter().zip(seen).zip(records).filter_map(is_behind).collect();
    }
}

/// A question to a queue, whose answer is awaited until this is dropped.
struct Question<'a> {
    server: &'a Server,
    number: u64,
}

impl Drop for Question<'_> {
    fn drop(&mut self) {
        self.server.clients.blocked.followers.lock().remove(&self.number);
    }
}

/// Asks the queue of each key once. Returns the version with which it has answered.
async fn ask_queues(server: &Server, keys: &[Bytes], deadline: Instant) -> Vec<Option<Version>> {
    let blocked = &server.clients.blocked;
    let (silent, mut outbox) = (silent_nodes(server), Outbox::new(server));
    let ask = |key: &Bytes| {
        let node = queue_node(server, &silent, key).filter(|&node| server.coordinator.is_reached_by(node))?;
        let (number, (sender, answer)) = (blocked.last_began.fetch_add(1, Ordering::Relaxed), oneshot::channel());
        blocked.followers.lock().insert(number, sender);
        outbox.add(node, WaitQueueRequest::Await(number, key));
        Some((node, Question { server, number }, answer))
    };
    let questions: Vec<_> = keys.iter().map(ask).collect();
    drop(outbox);
    let mut versions = vec![None; keys.len()];
    for (version, question) in versions.iter_mut().zip(questions) {
        let Some((node, _question, answer)) = question else { continue };
        // If no answer comes, the updates only overtake the blocked clients.
        if let Ok(Some(Ok(seen))) = timeout_at(deadline, server.coordinator.silence().wait_for(node, answer)).await {
            *version = Some(seen);
        }
    }
    versions
}

/// Reads keys so that every acknowledged update is found, without their long values.
pub(super) async fn read_briefly(server: &Server, quorum: Quorum, keys: &[Bytes]) -> Outcomes {
    if keys.is_empty() {
        return Outcomes::new();
    }
    let read = |key: &Bytes| Operation { slot: Slot::of_key(key), key: key.clone(), kind: OperationKind::ReadBrief };
    let quorum = quorum.after_updates(server.coordinator.quorum());
    server.coordinator.start_with(quorum, keys.iter().map(read).collect(), server.replica.wall.now()).wait().await
}
