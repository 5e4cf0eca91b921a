//! Serves the requests for this node's ledger, which come from a peer or from this node itself.

use bytes::Bytes;
use ringkv_base::ledger::Excerpt;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::version::{Hlc, Version};
use ringkv_peer::{LedgerRequest, PeerReply};

use super::publications::deliver;
use crate::coordinator::ConsistentHashingKvStore;

/// The reply to a request of the node `from`.
pub fn serve(coordinator: &ConsistentHashingKvStore, from: NodeNumber, request: &LedgerRequest<'_>) -> PeerReply {
    let replica = &coordinator.replica;
    let store = &replica.store;
    match *request {
        LedgerRequest::Show { ref queries, ballot } => {
            // Whoever copies a record asks for its entries.
            store.require_sync_of_transactions();
            PeerReply::Text(store.ledger_view().show(ballot, queries, |slot| replica.may_serve_reads(slot)).encode())
        }
        LedgerRequest::List(from) => PeerReply::Text(store.ledger.page(from).encode()),
        LedgerRequest::Store(excerpt) => match Excerpt::decode(&Bytes::copy_from_slice(excerpt)) {
            Some(excerpt) => {
                store.ledger_view().merge(&excerpt);
                PeerReply::Ok
            }
            None => PeerReply::Refused("ERR this is no excerpt of a ledger".to_owned()),
        },
        LedgerRequest::Mark(ref writes) => {
            let mark = |&(key, version): &(&[u8], Version)| u8::from(replica.mark(Slot::of_key(key), key, version));
            PeerReply::Text(writes.iter().map(mark).collect())
        }
        LedgerRequest::Floor(clock) => match replica.clock.observe(clock, replica.wall.now()) {
            Ok(()) => PeerReply::Integer(floor(coordinator).0),
            Err(drift) => PeerReply::Drift(drift.to_string()),
        },
        LedgerRequest::Floors => PeerReply::Text(coordinator.peer_floors.pass_on()),
        LedgerRequest::Answered(ref ids) => {
            store.ledger.release_replies(ids);
            PeerReply::Ok
        }
        LedgerRequest::Lost => PeerReply::Integer(replica.sent_results.last_lost(from)),
        LedgerRequest::Publish { ballot, messages, number } => {
            if let Some(number) = number {
                coordinator.node.subscriptions.note_arrival(number);
            }
            deliver(coordinator, from, ballot, messages)
        }
    }
}

/// The *floor* of this node: it has no open request with a lower id, and never will have one. The watermark follows as far as it may.
pub(super) fn floor(coordinator: &ConsistentHashingKvStore) -> Hlc {
    let replica = &coordinator.replica;
    // Read first: whatever begins after the look at the open requests gets a later id.
    let next = replica.clock.last().next();
    let oldest_write = coordinator.stamp_lock.lock().oldest().unwrap_or(next);
    let oldest_update = coordinator.open_updates.lock().oldest().unwrap_or(next);
    replica.publish_watermark(oldest_write, replica.wall.now());
    oldest_write.min(oldest_update)
}
