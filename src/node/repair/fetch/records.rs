//! Reads the records that a peer has listed and this node lacks, and stores them.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::sizes::{fitting, value_bytes};
use super::{Fetcher, MergedPage, Purpose, Source};
use crate::ledger::LedgerQuery;
use crate::mutation::{Mutation, is_on};
use crate::node::Node;
use crate::peer::{
    LedgerRequest, ListedRecord, PeerMessage, PeerReply, PeerRequest, PeerResponse, ReadRecord, ReadValue, Release,
};
use crate::record::Record;
use crate::ring::{NodeNumber, Slot};
use crate::sort;
use crate::store::{CopyResult, NewValue};
use crate::time::UnixMs;
use crate::value::Value;
use crate::version::{Incarnation, VERSION_TEXT_BYTES};

impl Fetcher {
    /// Fetches records of any slots from the process that has listed them, at the caller's pace. Returns whether all are here.
    pub(in crate::node) async fn fetch_listed(
        &mut self,
        (node, incarnation): (NodeNumber, Incarnation),
        listed: Vec<ListedRecord>,
    ) -> bool {
        // As in a catch-up, undecided transactions are copied with their intents if there is no quorum to decide them.
        let reads_all_held = self.local.membership.is_recovering();
        self.fetch_all(Source { node, incarnation, is_syncing: reads_all_held }, listed)
            .await
            .is_some_and(|page| page.is_complete)
    }

    /// Fetches records in as many requests as their sizes need; `None` if the peer stopped replying.
    pub(super) async fn fetch_all(&mut self, source: Source, mut wanted: Vec<ListedRecord>) -> Option<MergedPage> {
        sort::by(&mut wanted, |one, other| one.key.cmp(&other.key));
        let mut merged = MergedPage { lacking: wanted.len(), is_complete: true };
        let mut rest = wanted.as_slice();
        while !rest.is_empty() {
            let (part, later) = rest.split_at(fitting(rest).min(self.records.count));
            merged.is_complete &= self.fetch(source, part).await?;
            rest = later;
        }
        Some(merged)
    }

    /// Fetches records at once. Returns whether all could be stored; `None` if not all were answered. What arrived is stored before the rate limit applies: the tombstone GC relies on a limit for how long a record
    /// is in flight.
    async fn fetch(&mut self, source: Source, wanted: &[ListedRecord]) -> Option<bool> {
        let local = Arc::clone(&self.local);
        let in_flight = local.repairs.begin_fetch();
        let mut batch = PeerMessage::new();
        for ListedRecord { key, .. } in wanted {
            batch.push(&match source.is_syncing {
                true => PeerRequest::ReadHeld { key },
                false => PeerRequest::ReadWhole { key },
            });
        }
        // No record is stored without the entries of its key.
        let has_ledger = self.replica.peer_has(source.node, Release::Fourth) && !is_on(Mutation::FetchHasNoEntry);
        if has_ledger {
            let queries =
                wanted.iter().map(|record| LedgerQuery { key: &record.key, ..LedgerQuery::default() }).collect();
            batch.push(&PeerRequest::Ledger(LedgerRequest::Show { queries, ballot: None }));
        }
        let PeerResponse { incarnation, mut replies, .. } = self.peers.exchange(source.node, batch).await;
        if has_ledger && self.merge_excerpt(replies.pop()).is_none() {
            replies.clear();
        }
        // A later process may have lost what was listed, or have loaded an outdated directory.
        if (source.is_syncing || self.purpose == Purpose::Move) && incarnation != source.incarnation {
            return None;
        }
        let is_answered = replies.len() == wanted.len();
        self.records.adjust(wanted.len(), value_bytes(&replies), is_answered);
        let now = self.replica.wall.now();
        let stored =
            wanted.iter().zip(&replies).filter(|(record, reply)| self.store_record(&record.key, reply, now)).count();
        drop(in_flight);
        self.throttle(&replies).await;
        is_answered.then_some(stored == wanted.len())
    }

    /// Stores what the reply to a read shows of `key`. Returns whether nothing of it is missing any more.
    fn store_record(&self, key: &[u8], reply: &PeerReply, now: UnixMs) -> bool {
        match reply {
            PeerReply::Record(record) => match copy_fetched(&self.local, key, record, self.purpose, now) {
                PeerReply::Ok => {
                    self.count(key, record);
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

    fn count(&self, key: &[u8], record: &ReadRecord) {
        match self.purpose {
            Purpose::Move => _ = self.replica.convergence.records_moved.fetch_add(1, Ordering::Relaxed),
            Purpose::CatchUp => {
                let value_bytes = record.value.as_ref().map_or(0, ReadValue::byte_len);
                self.local.repairs.count_fetched(key.len() + VERSION_TEXT_BYTES + value_bytes);
            }
            Purpose::Repair => {
                self.replica.convergence.repairs_by_anti_entropy.fetch_add(1, Ordering::Relaxed);
            }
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
        Some(ReadValue::Whole(Value::String(string))) if !string.is_unique() => Some(NewValue::Copied(string)),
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
