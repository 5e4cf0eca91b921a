//! Replies of a proposer to the nodes that have forwarded the updates.
//! Each is sent once. `replica/update/sent_results.rs` says what happens if it is lost.

use std::slice;
use std::time::Duration;

use bytes::Bytes;
use ringkv_base::codec::LARGE_BULK_BYTES;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::util::phases::{Phase, PhaseTimes};
use ringkv_base::version::Version;
use ringkv_peer::{Departure, NodeCommunicator, PeerMessage, PeerRequest, Reason, UpdateRequest, UpdateResult};
use smallvec::SmallVec;

use super::queued_update::{QueuedUpdate, ReplyTo};
use crate::coordinator::update::forwarding::batch_results::Resolution;
use crate::coordinator::update::request::result::note_answer;
use crate::replica::{Replica, TimedResult};

/// About what is sent of a short reply.
const REPLY_BYTES: usize = 192;

/// The reply to an update that a peer has forwarded.
pub(in crate::coordinator::update) struct UpdateReply {
    /// The peer's id of the update.
    pub(in crate::coordinator::update) id: u64,
    pub(super) result: UpdateResult,
    versions: KeyVersions,
    pub(super) times: PhaseTimes,
}

/// Keys, and the versions with which an update has left them.
type KeyVersions = SmallVec<[(Bytes, Version); 1]>;

impl UpdateReply {
    /// The request that carries it, with `reply` in place of its bytes.
    fn request<'a>(&'a self, reply: &'a [u8]) -> PeerRequest<'a> {
        let versions = self.versions.iter().map(|(key, version)| (&**key, *version)).collect();
        PeerRequest::Update(UpdateRequest::ForwardResult {
            id: self.id,
            result: self.result.with_bytes(reply),
            versions,
            times: Some(Box::new(self.times)),
        })
    }
}

/// The replies of a round, by the nodes that have forwarded the updates.
#[derive(Default)]
pub(in crate::coordinator::update) struct PeerReplies(pub(super) Vec<(NodeNumber, Vec<UpdateReply>)>);

impl PeerReplies {
    pub(in crate::coordinator::update) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Passes on the result of an update, which has left its keys with these versions. A session of this node gets it at once.
    #[inline]
    pub(in crate::coordinator::update) fn answer(
        &mut self,
        replica: &Replica,
        update: &mut QueuedUpdate,
        result: UpdateResult,
        versions: &[(Slot, Bytes, Version)],
    ) {
        let has_lost = matches!(result, UpdateResult::NotDone { reason: Reason::InUseAt(_) | Reason::Contended, .. });
        if !versions.is_empty() && matches!(update.reply_to, ReplyTo::Batch(..) | ReplyTo::Session(_)) {
            let now = replica.wall.now();
            for (_, key, version) in versions {
                replica.expect_version(key, *version, now);
            }
        }
        match std::mem::replace(&mut update.reply_to, ReplyTo::Discard) {
            ReplyTo::Batch(results, position) => {
                note_answer(replica, update.id, &result);
                let resolution = match result.is_done() {
                    true => Resolution::Ended(result),
                    false => Resolution::Returned(Box::new((update.command.clone(), update.id, result))),
                };
                results.set(position, resolution);
                results.leave(|| (final_times(replica, update, has_lost), update.command.keys.first().cloned()));
            }
            // The session may have ended.
            ReplyTo::Session(session) => drop(session.send((result, final_times(replica, update, has_lost)))),
            ReplyTo::Peer(node, id) => {
                self.push(replica, (node, id), (result, final_times(replica, update, has_lost)), versions);
            }
            ReplyTo::Discard => {}
        }
    }

    /// Adds the result of the update that `node` has forwarded under this id, and has left its keys with these versions.
    pub(in crate::coordinator::update) fn push(
        &mut self,
        replica: &Replica,
        (node, id): (NodeNumber, u64),
        (result, times): TimedResult,
        versions: &[(Slot, Bytes, Version)],
    ) {
        let kept = versions.iter().filter(|&&(slot, ..)| replica.topology.replicas(slot).contains(node));
        let versions = kept.map(|(_, key, version)| (key.clone(), *version)).collect();
        let reply = UpdateReply { id, result, versions, times };
        match self.0.iter_mut().find(|(to, _)| *to == node) {
            Some((_, replies)) => replies.push(reply),
            None => self.0.push((node, vec![reply])),
        }
    }
}

/// The times of an update that ends now. Its wait for other requests counts toward the contention of its keys.
#[inline(never)]
fn final_times(replica: &Replica, update: &QueuedUpdate, has_lost: bool) -> PhaseTimes {
    let times = update.timing.so_far(update.arrived_at, has_lost);
    let waited = Duration::from_micros(times.micros(Phase::Queue) + times.micros(Phase::Conflicts));
    replica.activity.note_wait(update.key_names(), waited);
    times
}

/// Sends replies to the node that has forwarded the updates.
pub(in crate::coordinator::update) fn send(
    replica: &Replica,
    peers: &dyn NodeCommunicator,
    to: NodeNumber,
    replies: &[UpdateReply],
    departure: Departure,
) {
    let is_large = |reply: &&UpdateReply| reply.result.bytes().len() >= LARGE_BULK_BYTES;
    let small = replies.iter().filter(|reply| !is_large(reply));
    if let Some(last) = small.clone().map(|reply| reply.id).max() {
        let mut message = PeerMessage::with_capacity(replies.len() * REPLY_BYTES).departing(departure);
        small.for_each(|reply| message.push(&reply.request(reply.result.bytes())));
        replica.sent_results.note(to, peers.exchange(to, message.repeatable()), last);
    }
    // Each of these has its own message, so that no other reply waits for it.
    for reply in replies.iter().filter(is_large) {
        let mut message = PeerMessage::new();
        message.push_with_args(&reply.request(b""), slice::from_ref(reply.result.bytes()));
        message.allow_reordering();
        replica.sent_results.note(to, peers.exchange(to, message), reply.id);
    }
}
