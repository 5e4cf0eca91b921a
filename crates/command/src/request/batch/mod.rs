//! A batch: requests of one client that arrived together and are dispatched before anything is awaited.
//!
//! A batch goes through four steps:
//!
//! 1. [`RequestBatch::begin`] looks up what holds for all its commands (`conditions.rs`).
//! 2. Each command is dispatched. It writes its reply to [`RequestBatch::out`], or queues work in the order that `order.rs`
//!    allows. A [`PendingReply`] then holds the position of its reply, and says which outcomes that is made from.
//! 3. [`RequestBatch::take_plan`] turns the work into a plan (`plan.rs`), which the session runs.
//! 4. [`RequestBatch::finish`] puts the replies together, in the order of the requests (`finish.rs`).

mod acks;
pub(crate) mod conditions;
pub(crate) mod expected_replies;
mod finish;
pub(crate) mod joined;
pub(crate) mod large_values;
pub(crate) mod long_command;
pub(crate) mod messages;
mod multi_key;
mod order;
pub(crate) mod plan;
mod postponed;
mod queries;
pub(crate) mod quorum_errors;
pub(crate) mod read_window;
pub(crate) mod recent_updates;
mod replies;
pub(crate) mod reply_writer;
mod strict_commands;
mod tentative;

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::codec::{Protocol, Request, Requests};
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::topology::Quorum;
use ringkv_base::value::Value;
use ringkv_cluster::coordinator::{
    ConsistentHashingKvStore, Operation, OperationKind, PendingPublish, Update, WrittenSlots,
};
use ringkv_cluster::handler::StreamedReplies;
use ringkv_peer::UpdateResult;
use ringkv_store::StoredRecord;
use smallvec::SmallVec;

use crate::request::cold_values::ColdWait;

use conditions::Conditions;
use expected_replies::ExpectedReplies;
use joined::{Joined, JoinedCommand};
use large_values::{LargeValue, PieceSource};
use messages::{Messages, QueuedMessage};
use plan::Work;
use quorum_errors::{EncodedReply, FirstQuorumError};
use read_window::ReadWindow;
use recent_updates::RecentUpdates;
use reply_writer::{push_encoded, push_large};

use crate::admin::client::own_writes::OwnWrites;
use crate::admin::client::state::SessionState;
use crate::admin::metrics::BatchTimer;
use crate::catalog::spec::CommandId;
use crate::server::Server;
use crate::services::blocking::ServedKeys;

use multi_key::MultiKeyResult;
use replies::PendingReply;
use tentative::Tentative;

pub(crate) use multi_key::PartialReply;
pub(crate) use replies::ReplyKind;

/// Maximum number of operations in one batch. The remaining requests wait for the next batch, so that one client's
/// pipeline cannot occupy the node, nor its replies the memory.
const OPERATIONS_MAX: usize = 1024;
/// While clients are throttled they share that number, but each gets so many.
const SHARED_OPERATIONS_MIN: usize = 64;

/// Bytes of replies after which a batch ends, so that they are sent before more are made.
const REPLY_BYTES_MAX: usize = 1 << 20;

/// The requests of one batch: what is left to do for them, and their replies as far as they are known.
///
/// A connection uses one such value for all its batches, so some fields outlast a batch.
#[derive(Debug, Default)]
pub struct RequestBatch {
    /// What holds for all commands of the batch.
    pub conditions: Conditions,
    /// The reads, writes and updates that dispatch has queued, until [`Self::take_plan`] takes them.
    pub(crate) work: Work,
    /// The messages that the batch publishes.
    pub(crate) messages: Messages,
    /// The joined commands: several of one name, such as WATCH, that end the batch and ask the other nodes together.
    pub(crate) joined: Option<Box<Joined>>,
    /// The blocking commands of the batch, which may be taken back. It is set from the connection's first one on.
    tentative: Option<Box<Tentative>>,
    /// What limits the number of commands in the batch.
    pub(crate) room: Room,
    /// What a command that takes several batches has left for the next one.
    pub unfinished: Unfinished,

    /// The replies that are known during dispatch; after [`Self::finish`], all replies.
    pub out: Vec<u8>,
    /// The replies that are not known yet, in the order of their requests.
    replies: Vec<PendingReply>,
    /// The replies of the queries and joined commands among the pending ones, once they are made.
    pub(crate) query_replies: VecDeque<(EncodedReply, Option<Box<PieceSource>>)>,
    /// The large values that belong between the bytes of `out`, in order.
    large: Vec<LargeValue>,
    /// The total size of the large values that dispatch has added.
    large_bytes: usize,
    /// The large replies of the batch's transactions. Later batches use it again for as long as it stays empty.
    streamed: Option<Arc<StreamedReplies>>,
    /// The first NOQUORUM or INDETERMINATE in `out`.
    quorum_error: FirstQuorumError,
    /// The replies to a peer's notices, which may wait for a later batch.
    pub acks: acks::Acks,

    /// The commands of the batch and their times, for the statistics.
    pub timer: BatchTimer,
    /// What the writes and scripts of a tracking client have done with their keys. It is set from the first such command on.
    pub(crate) own_writes: Option<Box<OwnWrites>>,
    /// The connection's wait for values that have to be loaded from disk.
    pub cold: ColdWait,
    /// The keys on which the commands of this batch cannot overtake blocked clients, because the session has waited.
    pub served_keys: ServedKeys,
    /// The slots that the connection has written since WAIT last found all replicas equal.
    pub(crate) written_slots: WrittenSlots,
    /// The slots that the connection has updated recently.
    pub recent_updates: RecentUpdates,
}

/// What limits the number of commands in a batch.
#[derive(Debug, Default)]
pub(crate) struct Room {
    /// How many of [`OPERATIONS_MAX`] operations the batch must leave unused, such as the share of throttled clients.
    unused: usize,
    /// How many reads a batch may have, given the size of earlier replies.
    read_window: ReadWindow,
    /// How many updates of the batch may have large replies. They count as reads.
    large_replies: usize,
    /// The memory that the replies of the batch's updates and queries are expected to take.
    pub(crate) expected_replies: ExpectedReplies,
    /// The memory that the replies of its searches are expected to take. It is set from the connection's first search on.
    pub(crate) expected_searches: Option<Box<ExpectedReplies>>,
}

/// What a command of many keys carries from one batch to the next.
#[derive(Debug, Default)]
pub struct Unfinished {
    /// The request that the next batch continues, with keys in place of names.
    pub(crate) qualified: Option<Box<Requests>>,
    /// Whether the request that is being dispatched has keys in place of names.
    pub(crate) is_qualified: bool,
    /// The count or the failure so far. It changes only while replies are put together, in order.
    multi_key: MultiKeyResult,
    /// The records of an MGET on a single node that are still to be replied with.
    pub(crate) snapshot: std::vec::IntoIter<Option<StoredRecord>>,
    /// The work of a command with very many keys, which runs on another thread between two batches.
    pub long_command: long_command::LongCommand,
}

impl RequestBatch {
    /// Prepares the dispatch of the next batch.
    #[inline]
    pub fn begin(&mut self, server: &Server, state: &mut SessionState, now: UnixMs) {
        let topology = &server.replica.topology;
        if topology.has_changed() {
            state.follow_quorum(topology.quorum);
        }
        self.conditions.look_up(server, state, now);
        self.acks.begin_batch(&mut self.out);
        self.cold.begin_batch(server);
        self.share_with(server.coordinator.throttle.waiting());
    }

    /// Queues a read of `key`. Its outcome belongs to the next pending reply. If it `is_brief`, the summary of a long
    /// string is enough.
    pub(crate) fn push_read(&mut self, slot: Slot, key: Bytes, is_brief: bool) {
        let kind = if is_brief { OperationKind::ReadBrief } else { OperationKind::Read };
        self.work.read_slots.push(slot);
        self.work.operations.push(Operation { slot, key, kind });
    }

    /// Queues a write of `key`. Its outcome belongs to the next pending reply.
    #[inline(always)]
    #[allow(clippy::inline_always, reason = "an operation is made where it stays, and not moved there")]
    pub(crate) fn push_write(&mut self, slot: Slot, key: Bytes, value: Option<Bytes>, expires_at: Option<UnixMs>) {
        self.work.write_slots.push(slot);
        self.work.operations.push(Operation { slot, key, kind: OperationKind::Write { value, expires_at } });
    }

    /// The updates that are queued.
    pub(crate) fn updates(&self) -> &[Update] {
        &self.work.updates
    }

    /// Queues an update and adds its reply.
    pub(crate) fn push_update_with_reply(&mut self, mut update: Update) {
        if let Some(own_writes) = &mut self.own_writes {
            own_writes.add_update(self.work.updates.len(), &mut update);
        }
        match &update.keys[..] {
            [] | [_] => self.work.updated_slots.push(update.slot),
            _ => self.work.updated_slots.extend(update.slots()),
        }
        self.work.has_open_update |= update.is_open();
        self.push_reply(0, ReplyKind::Updated, update.protocol);
        self.work.updates.push(update);
    }

    /// Whether everything that the connection has written before has been sent, so that a message may follow.
    pub(crate) fn may_publish(&self) -> bool {
        !self.has_changes()
            && (!self.conditions.reads_strictly || self.work.read_slots.is_empty())
            && self.messages.sent.len() < OPERATIONS_MAX
    }

    /// Queues a message behind the commands so far. If it has a `place`, it is part of the last update.
    pub(crate) fn queue_message(&mut self, is_sharded: bool, [channel, payload]: [Bytes; 2], place: Option<usize>) {
        let position = self.work.updates.len() - usize::from(place.is_some());
        let follows_writes = !self.work.write_slots.is_empty();
        self.messages.queued.push(QueuedMessage { is_sharded, channel, payload, position, place, follows_writes });
    }

    /// Whether it has room for another such message.
    pub(crate) fn has_room_for_message(&self) -> bool {
        self.messages.queued.len() + self.messages.sent.len() < OPERATIONS_MAX
    }

    /// Adds the reply to a message that was sent to other nodes.
    pub(crate) fn push_publish(&mut self, pending: PendingPublish, protocol: Protocol) {
        self.messages.sent.push(pending);
        self.push_reply(0, ReplyKind::Published, protocol);
    }

    /// Waits until other nodes have counted the subscribers that got the messages of this batch.
    pub(crate) async fn count_receivers(&mut self, coordinator: &ConsistentHashingKvStore) {
        for pending in std::mem::take(&mut self.messages.sent) {
            let count = coordinator.count_receivers(pending).await;
            self.messages.receiver_counts.push_back(count);
        }
    }

    /// Replies with a string that is too large to be copied.
    #[cold]
    pub(crate) fn push_large_value(&mut self, value: Value) {
        self.large_bytes += value.as_ref().byte_len();
        push_large(&mut self.out, &mut self.large, value);
    }

    /// Adds bytes to the replies that are made piece by piece while they are sent.
    pub(crate) fn push_pieces(&mut self, source: PieceSource) {
        self.large.push(LargeValue::in_pieces(self.out.len(), source));
    }

    /// Where a transaction of this batch may put its large replies.
    pub(crate) fn streamed_replies(&mut self) -> Arc<StreamedReplies> {
        Arc::clone(self.streamed.get_or_insert_default())
    }

    /// Adds the encoded reply of a deferred command. A large one is sent without a copy.
    pub fn push_encoded(&mut self, reply: &EncodedReply) {
        if reply.is_quorum_error {
            self.note_quorum_error();
        }
        push_encoded(&mut self.out, &mut self.large, &reply.bytes);
    }

    /// Notes that the next reply in [`Self::out`] is NOQUORUM or INDETERMINATE, or has such an element.
    pub(crate) fn note_quorum_error(&mut self) {
        self.quorum_error.note(self.out.len());
    }

    /// Takes the position in [`Self::out`] of the first such reply.
    #[inline]
    pub fn take_quorum_error(&mut self) -> Option<usize> {
        self.quorum_error.0.take()
    }

    /// Drops the finished replies from byte `at` on.
    pub fn truncate(&mut self, at: usize) {
        self.out.truncate(at);
        // Pieces may end the reply before that byte.
        self.large.retain(|large| large.at <= at);
    }

    /// Takes the large values, which are sent between the bytes of [`RequestBatch::out`].
    pub fn take_large(&mut self) -> Vec<LargeValue> {
        self.large_bytes = 0;
        std::mem::take(&mut self.large)
    }

    /// Adds a reply that is made from the outcomes of the last `operations` operations queued.
    #[inline]
    pub(crate) fn push_reply(&mut self, operations: usize, kind: ReplyKind, protocol: Protocol) {
        self.push_counted_reply(operations, 0, kind, protocol);
    }

    /// Adds a pending reply that counts keys, `counted` of them already. This count must not be
    /// added to [`Unfinished::multi_key`] yet, because the replies before this one are not made yet.
    #[inline]
    pub(crate) fn push_counted_reply(&mut self, operations: usize, counted: i64, kind: ReplyKind, protocol: Protocol) {
        let command = self.timer.current().id;
        let at = self.out.len();
        self.replies.push(PendingReply { command, at, draft_bytes: 0, operations, counted, kind, protocol });
    }

    /// Makes the bytes behind the position of the last pending reply its draft.
    #[inline]
    pub(crate) fn keep_draft(&mut self) {
        let pending = self.replies.last_mut().expect("a draft has a pending reply");
        pending.draft_bytes = self.out.len() - pending.at;
    }

    /// The index of the next pending reply, for [`RequestBatch::group_replies`].
    pub(crate) fn reply_count(&self) -> usize {
        self.replies.len()
    }

    /// Makes one reply of everything since byte `at` and pending reply `first`: if one of the operations fails, the
    /// client gets only the error.
    pub(crate) fn group_replies(&mut self, at: usize, first: usize, protocol: Protocol) {
        let kind = ReplyKind::Group { end: self.out.len(), members: self.replies.len() - first };
        let command = self.timer.current().id;
        self.replies
            .insert(first, PendingReply { command, at, draft_bytes: 0, operations: 0, counted: 0, kind, protocol });
    }

    /// Counts an update whose reply may be large, like a read. Returns whether another one fits.
    pub(crate) fn has_room_for_large_reply(&mut self) -> bool {
        self.room.large_replies += 1;
        self.room.large_replies < self.room.read_window.reads_max()
    }

    /// Whether the batch has no replies and no operations yet.
    pub(crate) fn is_empty(&self) -> bool {
        self.out.is_empty()
            && self.replies.is_empty()
            && self.work.operations.is_empty()
            && self.work.updates.is_empty()
    }

    /// How many more operations fit into this batch.
    pub(crate) fn room(&self) -> usize {
        OPERATIONS_MAX.saturating_sub(self.work.operations.len() + self.work.updates.len())
    }

    /// Shortens the batch if so many clients are throttled, so that each gets its turn soon.
    #[inline]
    fn share_with(&mut self, clients: usize) {
        self.room.unused = match clients {
            0 => 0,
            _ => OPERATIONS_MAX - SHARED_OPERATIONS_MIN.max(OPERATIONS_MAX / clients),
        };
    }

    /// Adds a command that is served after all others of the batch. Only commands of that name may follow it.
    pub(crate) fn join(&mut self, request: &Request<'_>, command: JoinedCommand, protocol: Protocol) {
        self.take_only_more_of(request).commands.push(command);
        self.push_reply(0, ReplyKind::Query, protocol);
    }

    /// Makes the batch full, except for commands with the name of this one.
    pub(crate) fn take_only_more_of(&mut self, request: &Request<'_>) -> &mut Joined {
        self.room.unused = OPERATIONS_MAX;
        let joined = self.joined.get_or_insert_default();
        joined.name = request.bytes(0);
        joined.arguments += request.len();
        joined
    }

    /// Whether a batch that is full still takes this request.
    #[cold]
    pub fn may_join(&self, request: &Request<'_>) -> bool {
        self.joined.as_ref().is_some_and(|joined| {
            joined.arguments < OPERATIONS_MAX
                && self.work.read_slots.len() < self.room.read_window.reads_max()
                && self.out.len() < REPLY_BYTES_MAX
                && joined.is_continued_by(request)
        })
    }

    /// Whether it ends with commands of one name that ask other nodes and are served together.
    #[inline]
    pub fn has_joined(&self) -> bool {
        self.joined.is_some()
    }

    /// Whether the batch should end before the next command.
    pub fn is_full(&self) -> bool {
        self.room() <= self.room.unused
            || self.work.read_slots.len() >= self.room.read_window.reads_max()
            || self.out.len() + self.large_bytes >= REPLY_BYTES_MAX
    }

    /// Whether operations have to be started or pending replies made.
    #[inline]
    pub fn has_pending(&self) -> bool {
        !self.replies.is_empty() || !self.work.operations.is_empty() || self.unfinished.long_command.is_due()
    }

    /// The command and the key by which the batch is shown while it waits: those of its first update, or else of its first operation.
    #[inline]
    pub fn awaited(&self) -> (CommandId, Option<&[u8]>) {
        let (reply, key) = match self.work.updates.first() {
            Some(update) => (self.replies.iter().find(|reply| reply.kind == ReplyKind::Updated), update.keys.first()),
            None => (self.replies.first(), self.work.operations.first().map(|operation| &operation.key)),
        };
        (reply.map_or(self.timer.current().id, |reply| reply.command), key.map(|key| &key[..]))
    }

    /// The quorum for the operations of this batch, given the client's `own` one. It is larger if a read has to see a
    /// recent update of the same connection.
    #[inline]
    pub(crate) fn quorum(&self, own: Quorum, configured: Quorum, now: UnixMs) -> Quorum {
        if self.recent_updates.may_concern(&self.work.read_slots, now) { own.after_updates(configured) } else { own }
    }

    /// Calls [`Self::record_updates`] with the `slots` that updates have named, and those that their results say they have changed.
    pub(crate) fn record_results(
        &mut self,
        coordinator: &ConsistentHashingKvStore,
        mut slots: SmallVec<[Slot; 4]>,
        results: &[UpdateResult],
    ) {
        for result in results {
            if let UpdateResult::Done { changed_slots, .. } = result {
                slots.extend_from_slice(changed_slots);
            }
        }
        self.record_updates(coordinator, &slots);
    }

    /// Makes the connection's later reads, messages and WAIT see updates of these slots, which were answered just now. A
    /// replica that has not received them after `request_timeout` is known to be down.
    pub fn record_updates(&mut self, coordinator: &ConsistentHashingKvStore, slots: &[Slot]) {
        for &slot in slots {
            self.written_slots.insert(slot);
        }
        coordinator.unconfirmed_slots.note_writes(&coordinator.replica, slots.iter().copied());
        self.recent_updates.add(
            slots.iter().copied(),
            coordinator.replica.wall.now(),
            coordinator.replica.config.request_timeout(),
        );
    }
}

#[cfg(test)]
mod tests;
