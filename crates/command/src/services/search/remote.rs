//! An order for a searcher at another node.
//!
//! A link is a queue, so no request on it may take long. The searcher accepts the order at once, and sends the outcome as requests of
//! its own, in pieces. Meanwhile the client's node asks now and then whether it is still at work.

use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::ring::NodeNumber;
use ringkv_base::util::lanes::{Lane, Owner};
use ringkv_base::util::phases;
use ringkv_base::util::task::{self, off_thread};
use ringkv_base::version::Version;
use ringkv_cluster::replica::{FanOut, Patience};
use ringkv_peer::{CHUNK_BYTES, PeerReply};
use tokio::time::{Instant, sleep};

use super::indexes::Indexes;
use super::messages::{Failure, Order, Part, Request};
use super::paging;
use super::wire::Wire;

/// So many pieces are under way at a time.
const PIECES_AT_ONCE: usize = 8;
/// An order ends if its node has not asked for it for so many `request_timeout`s.
const ABANDONED_TIMEOUTS: u32 = 3;
/// A larger outcome is encoded and decoded on another thread.
const QUICK_BYTES_MAX: usize = 256 << 10;

/// Has another node carry out an order.
pub(super) async fn ask(indexes: &Indexes, node: NodeNumber, order: Order) -> Result<Part, Failure> {
    let (coordinator, replica) = (&indexes.coordinator, &indexes.coordinator.replica);
    let id = replica.next_id();
    let (_awaited, outcome) = indexes.results.await_outcome(id, replica.working_memory.charge(0));
    let until_gone = async {
        let (silence, mut request) = (coordinator.silence(), Request::Start(id, order));
        loop {
            let response = silence.wait_for(node, coordinator.peers.exchange(node, request.to_message())).await?;
            (response.replies[..] == [PeerReply::Ok]).then_some(())?;
            silence.wait_for(node, pin!(sleep(replica.config.request_timeout() / 2))).await?;
            request = Request::Poll(id);
        }
    };
    let unavailable = |problem| Failure::Unavailable(format!("{}: {problem}", replica.topology.name(node)));
    let bytes = tokio::select! {
        biased;
        Ok(bytes) = outcome => bytes,
        None::<()> = until_gone => return Err(unavailable("has not carried out the search")),
    };
    phases::waited_for(node.0);
    let outcome = if bytes.len() <= QUICK_BYTES_MAX {
        Wire::decode(bytes)
    } else {
        off_thread(Lane::Indexes, || Wire::decode(bytes)).await
    };
    outcome.unwrap_or_else(|| Err(unavailable("its rows are malformed")))
}

/// Begins to carry out the order of a peer.
pub(super) fn start(indexes: &Arc<Indexes>, peer: NodeNumber, id: Version, order: Order) {
    struct Running(Arc<Indexes>, Version);
    impl Drop for Running {
        fn drop(&mut self) {
            self.0.results.running.lock().remove(&self.1);
        }
    }
    indexes.results.running.lock().insert(id, Instant::now());
    let running = Running(Arc::clone(indexes), id);
    tokio::spawn(task::boxed(async move {
        let Running(indexes, _) = &running;
        let outcome = tokio::select! {
            biased;
            outcome = paging::serve(indexes, order, Owner::Peer(peer.0)) => outcome,
            () = until_abandoned(indexes, id) => return,
        };
        let size = outcome.as_ref().map_or(0, Part::byte_len);
        let _charge = indexes.coordinator.replica.working_memory.charge_buffer(2 * size);
        let bytes = if size <= QUICK_BYTES_MAX {
            outcome.encode()
        } else {
            off_thread(Lane::Indexes, move || outcome.encode()).await
        };
        send(indexes, peer, id, bytes.into()).await;
    }));
}

/// Returns once the node of an order no longer asks for it, as when its client has left.
async fn until_abandoned(indexes: &Indexes, id: Version) {
    let patience = indexes.coordinator.replica.config.request_timeout() * ABANDONED_TIMEOUTS;
    let time_left = || patience.checked_sub(indexes.results.running.lock().get(&id)?.elapsed());
    while let Some(time) = time_left().filter(|time| !time.is_zero()) {
        sleep(time).await;
    }
}

/// Sends an outcome until a piece is not taken. The peer then finds by itself that the order is no longer being carried out.
async fn send(indexes: &Indexes, peer: NodeNumber, id: Version, mut bytes: Bytes) {
    let (mut sent, mut under_way) = (FanOut::default(), 0);
    // The last piece follows when all others have arrived, since a new connection may have left one out.
    while !bytes.is_empty() || under_way > 0 {
        let is_last = bytes.len() <= CHUNK_BYTES;
        if !bytes.is_empty() && under_way < if is_last { 1 } else { PIECES_AT_ONCE } {
            let piece = bytes.split_to(bytes.len().min(CHUNK_BYTES));
            sent.send(&*indexes.coordinator.peers, peer, Request::Outcome(id, piece, is_last).to_message());
            under_way += 1;
        } else if sent
            .next(Patience::UntilDown)
            .await
            .is_some_and(|(_, response)| response.replies[..] == [PeerReply::Ok])
        {
            under_way -= 1;
        } else {
            break;
        }
    }
}
