//! Writes the records that reads have found back to the replicas that lack them, behind the entries of the ledger that they need.
//!
//! One entry names all keys of a transaction. So records that go the same way share one excerpt, or the cost would be quadratic.

use std::pin::Pin;
use std::task::{Context, Poll};

use ringkv_base::codec::LARGE_BULK_BYTES;
use ringkv_base::ledger::Excerpt;
use ringkv_base::record::Record;
use ringkv_base::ring::NodeNumber;
use ringkv_base::time::UnixMs;
use ringkv_peer::{LedgerRequest, Payload, PeerRequest, ReadRecord, ReadValue};
use smallvec::SmallVec;

use super::convert::write_back_reply;
use super::message_builder::{MessageBuilder, ReplyTarget, RequestKind};
use super::operation_state::{OperationState, Progress};
use crate::coordinator::ConsistentHashingKvStore;
use crate::coordinator::ledger::questions::excerpt_for_copies;
use crate::coordinator::reads::read::WriteBackReply;
use crate::coordinator::update::two_rounds::key_write::split;
use crate::replica::Replica;

/// The record that one round of a read has found.
pub(super) struct WriteBack {
    pub(crate) operation: usize,
    pub(crate) round: u8,
    pub(crate) record: ReadRecord,
}

/// Records that one replica has shown, and that the same others lack.
pub(super) struct WriteBacks<'a> {
    holder: NodeNumber,
    targets: SmallVec<[NodeNumber; 5]>,
    records: Vec<WriteBack>,
    /// `None` until the holder is asked.
    excerpt: Option<Pin<Box<dyn Future<Output = Option<Excerpt>> + Send + Sync + 'a>>>,
}

impl<'a> WriteBacks<'a> {
    pub(super) fn new(first: WriteBack, holder: NodeNumber, mut targets: SmallVec<[NodeNumber; 5]>) -> Self {
        targets.sort_unstable();
        Self { holder, targets, records: vec![first], excerpt: None }
    }

    /// Takes over the records of `other` if they go the same way, and the holder has not been asked yet. Returns whether it has.
    pub(super) fn absorb(&mut self, other: &mut Self) -> bool {
        let fits = self.excerpt.is_none() && self.holder == other.holder && self.targets == other.targets;
        if fits {
            self.records.append(&mut other.records);
        }
        fits
    }

    /// Drops the records of rounds that are over, and returns whether any is left.
    pub(super) fn retain_current(&mut self, operations: &[OperationState]) -> bool {
        self.records.retain(|&WriteBack { operation, round, .. }| {
            matches!(&operations[operation].progress, Progress::Read { progress, .. } if progress.round() == round)
        });
        !self.records.is_empty()
    }

    /// The entries that the records need; `None` if the holder does not show them.
    pub(super) fn poll_excerpt(
        &mut self,
        coordinator: &'a ConsistentHashingKvStore,
        operations: &[OperationState],
        context: &mut Context<'_>,
    ) -> Poll<Option<Excerpt>> {
        let excerpt = self.excerpt.get_or_insert_with(|| {
            let copies = self.records.iter().map(|copy| (operations[copy.operation].key.clone(), copy.record.version));
            Box::pin(excerpt_for_copies(coordinator, self.holder, copies.collect()))
        });
        excerpt.as_mut().poll(context)
    }

    /// The reads that wait for these records.
    pub(super) fn operations(&self) -> impl Iterator<Item = usize> {
        self.records.iter().map(|copy| copy.operation)
    }

    /// Writes the records back behind these entries. Without entries, their reads start over.
    pub(super) fn write(
        &self,
        own: &Replica,
        operations: &mut [OperationState],
        excerpt: Option<&Excerpt>,
        builder: &mut MessageBuilder,
        now: UnixMs,
    ) {
        let is_needed = |excerpt: &&Excerpt| {
            !excerpt.entries.is_empty()
                || self.records.iter().any(|copy| excerpt.forgotten >= copy.record.version.hlc())
        };
        let entries = excerpt.filter(is_needed).map(Excerpt::encode);
        for &node in &self.targets {
            match excerpt {
                None => self.records.iter().for_each(|copy| copy.answer(operations, node, WriteBackReply::Newer)),
                Some(excerpt) if node == own.number => self.store(own, operations, excerpt, now),
                Some(_) => self.send(node, operations, entries.as_deref(), builder),
            }
        }
    }

    fn store(&self, own: &Replica, operations: &mut [OperationState], excerpt: &Excerpt, now: UnixMs) {
        own.store.ledger_view().merge(excerpt);
        for copy in &self.records {
            let ReadRecord { version, expires_at, value } = &copy.record;
            let payload = value.as_ref().map(ReadValue::to_brief);
            let key = &operations[copy.operation].key;
            let reply = own.copy(Record::new(key, payload.as_ref().map(Payload::as_ref), *expires_at), *version, now);
            copy.answer(operations, own.number, write_back_reply(Ok(reply)));
        }
    }

    /// Each message has the entries once, before its first record. A large record has a message of its own.
    fn send(
        &self,
        to: NodeNumber,
        operations: &[OperationState],
        entries: Option<&[u8]>,
        builder: &mut MessageBuilder,
    ) {
        let mut unsent_entries = entries;
        for &WriteBack { operation, round, record: ReadRecord { version, expires_at, ref value } } in &self.records {
            let payload = value.as_ref().map(ReadValue::to_brief);
            let is_large = payload.as_ref().is_some_and(|payload| payload.bytes.len() >= LARGE_BULK_BYTES);
            let (value, last) = split(payload.as_ref(), is_large);
            let target = |kind| ReplyTarget { operation, kind };
            let entries = if is_large { entries } else { unsent_entries.take() };
            let store = entries.map(|entries| PeerRequest::Ledger(LedgerRequest::Store(entries)));
            let store = store.map(|request| (request, &[][..], target(RequestKind::Preliminary)));
            let record = Record { key: &operations[operation].key, value, expires_at };
            let copy = (PeerRequest::Copy { record, version }, last, target(RequestKind::WriteBack { round }));
            let requests = store.into_iter().chain([copy]);
            match is_large {
                true => builder.push_after_values(to, requests),
                false => requests.for_each(|(request, _, target)| builder.push(to, &request, target)),
            }
        }
    }
}

impl WriteBack {
    /// Gives its read the reply of a node.
    fn answer(&self, operations: &mut [OperationState], node: NodeNumber, reply: WriteBackReply) {
        if let Progress::Read { progress, order } = &mut operations[self.operation].progress
            && let Some(replica) = order.iter().position(|&replica| replica == node)
        {
            progress.written_back(replica, self.round, reply);
        }
    }
}
