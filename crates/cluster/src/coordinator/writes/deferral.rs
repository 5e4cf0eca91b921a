//! Plain writes that meet a transaction: a replica stores such a write at once, but its ack is *deferred* until the
//! transaction is decided (`store/updates/intents.rs`).
//!
//! Replies on a link keep the order of the requests, and the transaction's own messages come on such links. So the replica
//! does not hold its reply back. It replies that the write does not count yet, and the coordinator asks again.

use std::time::Duration;

use bytes::Bytes;
use ringkv_base::ring::NodeNumber;
use ringkv_base::version::{Incarnation, Version};
use ringkv_peer::{PeerMessage, PeerReply, PeerRequest, TransactionRequest};
use tokio::time::{Instant, sleep};

use super::write::WriteReply;
use crate::coordinator::batch::convert::refusal_reason;
use crate::coordinator::{ConsistentHashingKvStore, ReplacedRecord};

/// A question is repeated so many times without a pause, since a transaction mostly ends within a round trip or two.
const REPEATS_WITHOUT_PAUSE: u32 = 2;
/// The pauses after that, at first and at most, as fractions of `request_timeout`.
const PAUSE_DIVISOR_FIRST: u32 = 1000;
const PAUSE_DIVISOR_MIN: u32 = 20;

/// How long to wait before a question that was asked so many times is asked again.
pub(in crate::coordinator) fn pause(asked: u32, request_timeout: Duration) -> Duration {
    let Some(pauses) = asked.checked_sub(REPEATS_WITHOUT_PAUSE + 1) else { return Duration::ZERO };
    let doubled = (request_timeout / PAUSE_DIVISOR_FIRST).saturating_mul(2_u32.saturating_pow(pauses / 2));
    doubled.min(request_timeout / PAUSE_DIVISOR_MIN)
}

/// Waits for [`pause`], without a timer if there is none.
pub(in crate::coordinator) async fn wait_before_asking(asked: u32, request_timeout: Duration) {
    let pause = pause(asked, request_timeout);
    if !pause.is_zero() {
        sleep(pause).await;
    }
}

impl ConsistentHashingKvStore {
    /// Waits for the deferred ack of the process that has stored a write. The time is enough to settle the transaction of a
    /// proposer that hangs, and ends while the write can still be reverted.
    pub(in crate::coordinator) async fn await_ack(
        &self,
        holder: (NodeNumber, Incarnation),
        key: Bytes,
        version: Version,
    ) -> WriteReply {
        let (node, request_timeout) = (holder.0, self.replica.config.request_timeout());
        let (deadline, mut asked) = (Instant::now() + request_timeout * 3 / 2, 0);
        while Instant::now() < deadline {
            wait_before_asking(asked, request_timeout).await;
            asked += 1;
            match self.ask_for_ack(node, &key, version).await {
                Some((_, incarnation)) if incarnation != holder.1 => {
                    return WriteReply::Lost(format!("{} restarted meanwhile", self.name(node)));
                }
                Some((PeerReply::Ok, _)) => return WriteReply::Acked(ReplacedRecord::default()),
                Some((PeerReply::Unstable(_), _)) => {}
                Some((other, _)) => return WriteReply::Uncounted(refusal_reason(&other)),
                None => return WriteReply::Lost(format!("{} does not answer", self.name(node))),
            }
        }
        WriteReply::Uncounted(self.blocked_by_dead_nodes().unwrap_or_else(|| UNDECIDED.to_owned()))
    }

    /// Asks a node, which may be this one, for the deferred ack of a write. Returns its reply, if any, and its incarnation.
    async fn ask_for_ack(&self, node: NodeNumber, key: &[u8], version: Version) -> Option<(PeerReply, Incarnation)> {
        let replica = &self.replica;
        if node == replica.number {
            return Some((replica.deferred_ack(key, version, replica.wall.now()), replica.incarnation()));
        }
        let message = PeerMessage::from(PeerRequest::Transaction(TransactionRequest::Ask { version, key }));
        let mut response = self.peers.exchange(node, message).await;
        Some((response.replies.pop()?, response.incarnation))
    }

    pub(in crate::coordinator) fn longest_round_trip(&self) -> Duration {
        let links = self.linked_nodes().filter_map(|node| self.peers.status(node));
        links.map(|link| link.recent_round_trip).max().unwrap_or_default()
    }

    /// Why a transaction stays undecided, if the nodes that are down leave some keys without a quorum.
    pub(in crate::coordinator) fn blocked_by_dead_nodes(&self) -> Option<String> {
        let (topology, is_down) = (&self.replica.topology, |node| self.incarnation_of(node).is_none());
        (!topology.every_slot_keeps(self.quorum().update_quorum(), &is_down)).then(|| {
            let down: Vec<&str> = topology.numbers().filter(|&node| is_down(node)).map(|node| self.name(node)).collect();
            let names = down.join(",");
            format!("{UNDECIDED}, and it needs nodes that are down; start {names}, or if they are lost run: ringkv recover --dead {names}")
        })
    }
}

const UNDECIDED: &str = "a transaction of the key is not decided";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_begin_after_some_round_trips_and_grow_to_a_limit() {
        let pauses = [0, 2, 3, 4, 5, 7, 20, u32::MAX].map(|asked| pause(asked, Duration::from_secs(1)).as_millis());
        assert_eq!(pauses, [0, 0, 1, 1, 2, 4, 50, 50]);
    }
}
