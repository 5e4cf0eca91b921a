//! Sends requests to the ledgers of several nodes, and takes their replies as they come.

use bytes::Bytes;
use ringkv_base::ledger::{Excerpt, LedgerQuery, Standing};
use ringkv_base::pubsub::Lane;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::version::{Hlc, Version};
use ringkv_peer::{LedgerRequest, PeerMessage, PeerReply, PeerRequest};

use super::serve::serve;
use crate::coordinator::cluster::all_nodes::encode_for_subscribers;
use crate::coordinator::{ConsistentHashingKvStore, Numbering};
use crate::replica::{FanOut, Patience};

/// A message that spreads entries ends with the one with which it has so many bytes.
const MESSAGE_BYTES: usize = 128 << 10;

/// Requests whose answers were not taken yet.
pub(super) struct Questions {
    own_answer: Option<PeerReply>,
    others: FanOut,
}

impl Questions {
    /// Sends a request to each of these nodes that can be reached. This node may be among them.
    pub(super) fn ask<'r>(
        coordinator: &ConsistentHashingKvStore,
        nodes: impl IntoIterator<Item = NodeNumber>,
        request_for: impl Fn(NodeNumber) -> LedgerRequest<'r>,
    ) -> Self {
        let mut questions = Self { own_answer: None, others: FanOut::default() };
        for node in nodes.into_iter().filter(|&node| coordinator.incarnation_of(node).is_some()) {
            if node == coordinator.replica.number {
                questions.own_answer = Some(serve(coordinator, node, &request_for(node)));
            } else {
                let message = PeerMessage::from(PeerRequest::Ledger(request_for(node)));
                questions.others.send(&*coordinator.peers, node, message.repeatable());
            }
        }
        questions
    }

    /// Sends the encoded `messages` of an attempt to each of these nodes. This node may be among them.
    pub(super) fn publish(
        coordinator: &ConsistentHashingKvStore,
        nodes: &[NodeNumber],
        ballot: Version,
        messages: &[u8],
    ) -> Self {
        let mut questions = Self { own_answer: None, others: FanOut::default() };
        let request = |number| LedgerRequest::Publish { ballot, messages, number };
        let numbering = Numbering(coordinator);
        for &node in nodes {
            if node == coordinator.replica.number {
                questions.own_answer = Some(serve(coordinator, node, &request(None)));
                continue;
            }
            numbering.with_next(node, Lane::AfterDisk, |number| {
                let request = PeerRequest::Ledger(request(number));
                if coordinator.incarnation_of(node).is_some() {
                    questions.others.add(node, numbering.send(node, Lane::AfterDisk, encode_for_subscribers(&request)));
                } else if number.is_some() {
                    drop(numbering.send_without_link(node, Lane::AfterDisk, &request));
                }
            });
        }
        questions
    }

    /// The next answer; `None` once the nodes that are left have failed or are silent.
    pub(super) async fn next(&mut self, coordinator: &ConsistentHashingKvStore) -> Option<(NodeNumber, PeerReply)> {
        self.next_with(coordinator, coordinator.until_suspect()).await
    }

    /// The same with another patience for silent nodes.
    pub(super) async fn next_with(
        &mut self,
        coordinator: &ConsistentHashingKvStore,
        patience: Patience<'_>,
    ) -> Option<(NodeNumber, PeerReply)> {
        if let Some(answer) = self.own_answer.take() {
            return Some((coordinator.replica.number, answer));
        }
        loop {
            let (node, mut response) = self.others.next(patience).await?;
            if let Some(answer) = response.replies.pop() {
                return Some((node, answer));
            }
        }
    }
}

/// The excerpt in a reply to so many queries.
pub(super) fn excerpt_in(reply: &PeerReply, queries: usize) -> Option<Excerpt> {
    let PeerReply::Text(bytes) = reply else { return None };
    Excerpt::decode(bytes).filter(|excerpt| excerpt.standings.len() == queries)
}

/// Sends entries to the replicas of these slots, with the time up to which they have to forget. The first message leaves at once.
/// The future says whether a quorum of each slot has stored them all.
pub(in crate::coordinator) fn spread<'a>(
    coordinator: &'a ConsistentHashingKvStore,
    (mut entries, forgotten): (Vec<Bytes>, Hlc),
    slots: &'a [Slot],
) -> impl Future<Output = bool> + use<'a> {
    let send_next = move |entries: &mut Vec<Bytes>| {
        let bytes_before = entries.iter().rev().scan(0, |sum, entry| Some(std::mem::replace(sum, *sum + entry.len())));
        let count = bytes_before.take_while(|&bytes| bytes < MESSAGE_BYTES).count();
        let entries = entries.split_off(entries.len() - count);
        store(coordinator, &Excerpt { forgotten, entries, ..Excerpt::default() }, slots)
    };
    let first = send_next(&mut entries);
    async move {
        let mut is_stored = first.await;
        while is_stored && !entries.is_empty() {
            is_stored = send_next(&mut entries).await;
        }
        is_stored
    }
}

/// Sends one message of [`spread`].
fn store<'a>(
    coordinator: &'a ConsistentHashingKvStore,
    excerpt: &Excerpt,
    slots: &'a [Slot],
) -> impl Future<Output = bool> + use<'a> {
    let bytes = excerpt.encode();
    let nodes = coordinator.replicas_of(slots.iter().copied());
    let mut questions = Questions::ask(coordinator, nodes, |_| LedgerRequest::Store(&bytes));
    async move {
        let mut holders = Vec::new();
        while !slots.iter().all(|&slot| are_quorum(coordinator, &holders, slot)) {
            match questions.next(coordinator).await {
                Some((node, PeerReply::Ok)) => holders.push(node),
                Some(_) => {}
                None => return false,
            }
        }
        true
    }
}

/// Whether a write quorum of a slot is among these nodes.
pub(super) fn are_quorum(coordinator: &ConsistentHashingKvStore, nodes: &[NodeNumber], slot: Slot) -> bool {
    let replicas = coordinator.replica.topology.replicas(slot);
    replicas.iter().filter(|node| nodes.contains(node)).count() >= coordinator.quorum().write.into()
}

/// What a replica has to store before copies of the records that `holder` has shown, by key and version; `None` if that does not answer.
pub(in crate::coordinator) async fn excerpt_for_copies(
    coordinator: &ConsistentHashingKvStore,
    holder: NodeNumber,
    records: Vec<(Bytes, Version)>,
) -> Option<Excerpt> {
    let newest = records.iter().map(|&(_, version)| version).max()?;
    let queries = records.iter().map(|(key, version)| LedgerQuery { key, since: *version, ..LedgerQuery::default() });
    let queries: Vec<_> = queries.collect();
    let request = |_| LedgerRequest::Show { queries: queries.clone(), ballot: None };
    let (_, answer) = Questions::ask(coordinator, [holder], request).next(coordinator).await?;
    // Another holder has synced before it answered.
    if holder == coordinator.replica.number {
        coordinator.replica.until_transactions_are_synced().await;
    }
    let excerpt = excerpt_in(&answer, records.len())?;
    let counts = !excerpt.standings.contains(&Standing::Uncounted);
    counts.then(|| Excerpt { forgotten: excerpt.forgotten.min(newest.hlc()), ..excerpt })
}
