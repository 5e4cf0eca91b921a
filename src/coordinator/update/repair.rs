//! Brings a replica up to date that cannot apply the deltas of a key, because it has missed one.
//!
//! If it fetched the value of a busy key, it would miss the deltas that come meanwhile, and never catch up. So it
//! forwards an update that changes nothing, `RSYNC key`, to the proposer. That takes its turn among the key's other
//! updates: the prepare waits for the replica and finds it behind, the write brings it the whole value, and the next
//! delta follows only then.

use std::sync::Arc;

use bytes::Bytes;
use smallvec::{SmallVec, smallvec};
use tokio::time::timeout;

use super::UpdateCommand;
use super::forward::REPLY_TIMEOUTS;
use crate::codec::{Protocol, reply};
use crate::coordinator::ConsistentHashingKvStore;
use crate::peer::{PeerMessage, PeerReply, PeerRequest, UpdateRequest};
use crate::ring::{NodeNumber, Slot};

const NAME: &[u8] = b"RSYNC";

/// Whether these are the words of a repair.
pub(super) fn is_repair(args: &[Bytes]) -> bool {
    matches!(args, [name, _] if name == NAME)
}

/// The update that repairs a key.
pub(super) fn command(key: Bytes) -> UpdateCommand {
    UpdateCommand {
        slot: Slot::of_key(&key),
        args: vec![Bytes::from_static(NAME), key.clone()],
        keys: smallvec![key],
        protocol: Protocol::Resp2,
        update_fn: |context, _| reply::ok(context.out),
        propose_locally: false,
    }
}

/// Waits for the repairs of the keys of these updates, which this node has forwarded. It may have refused their deltas, and
/// their clients must not read its copies before they are whole.
pub(super) async fn wait_for_local_copies(coordinator: &ConsistentHashingKvStore, updates: &[UpdateCommand]) {
    let keys: SmallVec<[&Bytes; 4]> = updates.iter().flat_map(|update| &update.keys).collect();
    let repaired = coordinator.replica.forwarded.until_repaired(&keys);
    if timeout(coordinator.replica.config.request_timeout() * REPLY_TIMEOUTS, repaired).await.is_err() {
        tracing::debug!("an update is answered before this node's copy has it");
    }
}

/// Asks the node that has last proposed a key for a repair, or else its preferred proposer. If the repair fails, the
/// next delta or anti-entropy starts another one.
pub(super) async fn request(coordinator: Arc<ConsistentHashingKvStore>, key: Bytes, proposer: NodeNumber) {
    let replica = &coordinator.replica;
    let (pending, done) = replica.forwarded.begin();
    let forward = UpdateRequest::Forward { id: pending.id, protocol: Protocol::Resp2, command: smallvec![NAME, &*key] };
    let mut message = PeerMessage::new();
    message.push(&PeerRequest::Update(forward));
    let reply = match proposer != replica.number
        && coordinator.peers.exchange(proposer, message).await.replies == [PeerReply::Ok]
    {
        true => timeout(replica.config.request_timeout() * REPLY_TIMEOUTS, done)
            .await
            .ok()
            .and_then(|done| Some(done.ok()?.reply)),
        false => coordinator.forward_updates(&[command(key.clone())]).await.pop(),
    };
    tracing::debug!(?reply, "asked for a value whose delta could not be applied");
    replica.forwarded.end_repair(&key);
}
