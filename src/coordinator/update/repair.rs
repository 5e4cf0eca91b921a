//! Brings a replica up to date that cannot apply the deltas of a key, because it has missed one.
//!
//! If it fetched the value of a busy key, it would miss the deltas that come meanwhile, and never catch up. So it
//! forwards an update that changes nothing, `RSYNC key`, to the proposer. That takes its turn among the key's other
//! updates: the prepare waits for the replica and finds it behind, the write brings it the whole value, and the next
//! delta follows only then.

use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;
use tokio::time::timeout;

use super::attempt::push_update;
use super::queued_update::REPLY_TIMEOUTS;
use super::{Update, UpdateEngine};
use crate::peer::{PeerMessage, PeerReply};
use crate::ring::NodeNumber;

/// Waits for the repairs of the keys of these updates, which this node has forwarded. It may have refused their deltas, and
/// their clients must not read its copies before they are whole.
pub(super) async fn wait_for_local_copies(engine: &UpdateEngine, updates: &[Update]) {
    let keys: SmallVec<[&Bytes; 4]> = updates.iter().flat_map(|update| &update.keys).collect();
    let repaired = engine.replica.forwarded.until_repaired(&keys);
    if timeout(engine.replica.config.request_timeout() * REPLY_TIMEOUTS, repaired).await.is_err() {
        tracing::debug!("an update is answered before this node's copy has it");
    }
}

/// Asks the node that has last proposed a key for a repair, or else its preferred proposer. If the repair fails, the
/// next delta or anti-entropy starts another one.
pub(super) async fn request(engine: Arc<UpdateEngine>, key: Bytes, proposer: NodeNumber) {
    let replica = &engine.replica;
    let (pending, done) = replica.forwarded.begin(proposer);
    let (update, mut message) = (Update::repair(key.clone()), PeerMessage::new());
    push_update(&mut message, pending.id, update.protocol, &update.to_words());
    let is_accepted =
        proposer != replica.number && engine.send_to_proposer(proposer, message).await.replies == [PeerReply::Ok];
    let reply = match is_accepted {
        true => timeout(replica.config.request_timeout() * REPLY_TIMEOUTS, done).await.ok().and_then(Result::ok),
        false => engine.forward(&[update]).await.pop(),
    };
    tracing::debug!(?reply, "asked for a value whose delta could not be applied");
    replica.forwarded.end_repair(&key);
}
