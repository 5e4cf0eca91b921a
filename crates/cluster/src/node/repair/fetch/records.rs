//! Reads the records that a peer has listed and this node lacks, and stores them.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use ringkv_base::codec::LARGE_BULK_BYTES;
use ringkv_base::ledger::LedgerQuery;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::record::Record;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::value::Value;
use ringkv_base::version::VERSION_TEXT_BYTES;
use ringkv_peer::{
    LedgerRequest, PeerMessage, PeerReply, PeerRequest, ReadRecord, ReadValue, RecordAccess, ValueChanges,
};
use ringkv_store::{CopyResult, NewValue};

use super::plan::{Plan, WantedRecord};
use super::sizes::value_bytes;
use super::{Fetcher, Purpose};
use crate::node::Node;
use crate::node::repair::large_values::DeltaQuery;
use crate::replica::LargeRecord;

impl Fetcher {
    /// The request for some records of a peer, and the questions for deltas by which it reads the large ones.
    pub(super) fn request_records(&self, wanted: &[WantedRecord]) -> (PeerMessage, Vec<Option<DeltaQuery>>) {
        let mut message = PeerMessage::new();
        let delta_queries: Vec<_> = wanted.iter().map(|record| self.local.large_values.query(&record.listed)).collect();
        for (record, query) in wanted.iter().zip(&delta_queries) {
            let key = &record.listed.key;
            message.push(&match query {
                Some(query) if record.reads_held => PeerRequest::Backlog(query.request(RecordAccess::ReadHeld)),
                Some(query) => PeerRequest::Backlog(query.request(RecordAccess::Read)),
                None if record.reads_held => PeerRequest::ReadHeld { key },
                None => PeerRequest::ReadWhole { key },
            });
        }
        // No record is stored without the entries of its key.
        if !is_on(Mutation::FetchHasNoEntry) {
            let queries =
                wanted.iter().map(|record| LedgerQuery { key: &record.listed.key, ..LedgerQuery::default() }).collect();
            message.push(&PeerRequest::Ledger(LedgerRequest::Show { queries, ballot: None }));
        }
        (message, delta_queries)
    }

    /// Stores the records in the replies to [`Self::request_records`], of which there are all or none.
    pub(super) async fn store_records(
        &mut self,
        plan: &mut Plan,
        wanted: &[WantedRecord],
        queries: Vec<Option<DeltaQuery>>,
        mut replies: Vec<PeerReply>,
    ) {
        if replies.len() > wanted.len() && self.merge_excerpt(replies.pop()).is_none() {
            replies.clear();
        }
        self.records.adjust(wanted.len(), value_bytes(&replies), !replies.is_empty());
        let now = self.replica.wall.now();
        for (position, (record, query)) in wanted.iter().zip(queries).enumerate() {
            let key = &record.listed.key;
            let is_stored = match (replies.get(position), query) {
                (Some(PeerReply::Text(changes)), Some(query)) => self.store_changes(key, query, changes).await,
                (reply, _) => reply.is_some_and(|reply| self.store_record(key, reply, now)),
            };
            if !is_stored {
                plan.fail(record.place);
            }
        }
    }

    /// As [`Self::store_record`], for a reply that has deltas in place of the value.
    async fn store_changes(&self, key: &[u8], query: DeltaQuery, changes: &Bytes) -> bool {
        let Some(changes) = ValueChanges::decode(changes) else { return false };
        if !changes.is_complete() {
            // This node has a later version.
            return !self.replica.store.needs_copy(Slot::of_key(key), key, changes.newest, self.replica.wall.now());
        }
        let Some(LargeRecord { version, expires_at, value }) = query.apply(changes).await else { return false };
        let record = ReadRecord { version, expires_at, value: Some(value.into()) };
        self.store_record(key, &PeerReply::Record(record), self.replica.wall.now())
    }

    /// Stores what the reply to a read shows of `key`. Returns whether nothing of it is missing any more.
    fn store_record(&self, key: &[u8], reply: &PeerReply, now: UnixMs) -> bool {
        match reply {
            PeerReply::Record(record) => match copy_fetched(&self.local, key, record, self.purpose, now) {
                PeerReply::Ok => {
                    self.count(key, record, now);
                    true
                }
                refusal => {
                    tracing::debug!(?refusal, "cannot take a record of another replica");
                    false
                }
            },
            // Reverted in the meantime, or a tombstone that was dropped.
            PeerReply::Missing => true,
            refusal => {
                tracing::debug!(?refusal, "another replica does not show a record");
                false
            }
        }
    }

    fn count(&self, key: &[u8], record: &ReadRecord, now: UnixMs) {
        let value_bytes = record.value.as_ref().map_or(0, ReadValue::byte_len);
        match self.purpose {
            Purpose::Move => _ = self.replica.convergence.records_moved.fetch_add(1, Ordering::Relaxed),
            Purpose::CatchUp => self.local.repairs.count_fetched(key.len() + VERSION_TEXT_BYTES + value_bytes),
            Purpose::Cover(_) => _ = self.replica.convergence.repairs_by_anti_entropy.fetch_add(1, Ordering::Relaxed),
            Purpose::Repair => self.local.repairs.count_repaired(record.version, value_bytes, now),
        }
    }
}

/// Stores a record that this node has requested from another replica.
fn copy_fetched(local: &Node, key: &[u8], record: &ReadRecord, purpose: Purpose, now: UnixMs) -> PeerReply {
    let replica = &local.replica;
    let ReadRecord { version, expires_at, value } = record;
    if let Err(refusal) = replica.observe_version(*version, *expires_at, now) {
        return refusal;
    }
    let value = match value {
        None => None,
        // Unless it came in chunks, its buffer holds other replies, too.
        Some(ReadValue::Whole(Value::String(string))) if !string.is_unique() && string.len() < LARGE_BULK_BYTES => {
            Some(NewValue::Copied(string))
        }
        Some(ReadValue::Whole(value)) => Some(value.into()),
        Some(ReadValue::Summary(_)) => return PeerReply::Refused("ERR a summary cannot be stored".to_owned()),
    };
    let slot = Slot::of_key(key);
    // Without a quorum no refresh could lift a record above the promises here.
    let ignores_promises =
        || !replica.topology.replicas(slot).contains(replica.number) || local.membership.is_recovering();
    let copied = match purpose == Purpose::Move && ignores_promises() {
        true => replica.store.copy_moved(slot, Record::new(key, value, *expires_at), *version, now),
        false => replica.store.copy_fetched(slot, Record::new(key, value, *expires_at), *version, now),
    };
    match copied {
        CopyResult::Conflict(ballot) if purpose == Purpose::Move => PeerReply::Promised(ballot),
        CopyResult::NeedsRefresh(limit) => {
            replica.forwarded.refresh(vec![Bytes::copy_from_slice(key)]);
            PeerReply::Promised(limit)
        }
        CopyResult::Conflict(_) | CopyResult::Newest | CopyResult::Older(_) => PeerReply::Ok,
    }
}
