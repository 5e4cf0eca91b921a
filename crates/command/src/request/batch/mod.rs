//! A batch: requests of one client that arrived together and are dispatched before anything is awaited.
//!
//! Replies keep the order of the requests, although all remote work of the batch runs concurrently. Replies that are
//! known during dispatch are written to [`RequestBatch::out`]. For every other reply, a [`PendingReply`] holds its
//! position and the number of operations whose outcomes it is made from. When all operations have completed,
//! [`RequestBatch::finish`] puts the replies together.

mod acks;
pub(crate) mod expected_replies;
mod finish;
pub(crate) mod joined;
pub(crate) mod large_values;
pub(crate) mod long_command;
pub(crate) mod messages;
mod multi_key;
mod order;
mod postponed;
mod queries;
pub(crate) mod quorum_errors;
pub(crate) mod read_window;
pub(crate) mod read_your_writes;
pub(crate) mod recent_updates;
mod replies;
pub(crate) mod reply_writer;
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
    ConsistentHashingKvStore, Operation, OperationKind, Operations, Outcomes, PendingPublish, Update, WrittenSlots,
};
use ringkv_cluster::handler::StreamedReplies;
use ringkv_cluster::node::membership::Hold;
use ringkv_peer::UpdateResult;
use ringkv_store::StoredRecord;
use smallvec::SmallVec;

use crate::request::cold_values::ColdWait;

use joined::{Joined, JoinedCommand};
use large_values::{LargeValue, PieceSource};
use messages::QueuedMessage;
use quorum_errors::{EncodedReply, FirstQuorumError};
use read_window::ReadWindow;
use read_your_writes::ReadYourWrites;
use recent_updates::RecentUpdates;
use reply_writer::{push_encoded, push_large};

use crate::admin::client::own_writes::OwnWrites;
use crate::admin::metrics::BatchTimer;
use crate::catalog::spec::CommandId;

use multi_key::MultiKeyResult;
use replies::{PendingReply, ReadTotals};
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

/// What orders the updates of a batch with its other commands.
#[derive(Debug, Default, Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub struct UpdateOrder {
    /// Whether they have to wait until the operations have ended.
    pub waits: bool,
    /// Whether the pipeline goes on behind a command that has to wait for one of them.
    pub(crate) goes_on: bool,
    /// Whether one of them may use any key.
    pub is_open: bool,
    /// Whether one of them is a blocking command, so that it and all later commands may be taken back.
    pub is_tentative: bool,
}

/// The requests of one batch: their operations, and the replies as far as they are known.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub struct RequestBatch {
    /// Whether the node refused some writes or published events when the batch began, so that each command is checked.
    pub checks_writes: bool,
    /// Whether the plain writes of some slots had to be updates when the batch began.
    pub has_contended_slots: bool,
    /// Whether its connection is strict. Then each command has to follow all before it, except within a run. So its operations
    /// are reads, or a run of plain writes, and its updates come after them.
    pub is_strict: bool,
    /// Whether `ordered_pipelines` was set when the batch began, so that a strict connection has no runs.
    pub is_ordered: bool,
    /// Whether its reply becomes an element of the reply to EXEC, among which no message may stand.
    pub(crate) is_within_exec: bool,
    /// Set once a tracking client has sent a write or a script.
    pub(crate) own_writes: Option<Box<OwnWrites>>,
    /// Replies that are known during dispatch; after [`Self::finish`], all replies.
    pub out: Vec<u8>,
    /// The replies to a peer's notices, which may wait for a later batch.
    pub acks: acks::Acks,
    /// Large values that belong between the bytes of `out`, in order, and their total size.
    large: Vec<LargeValue>,
    large_bytes: usize,
    /// The large replies of its transactions. Later batches use it again for as long as it stays empty.
    streamed: Option<Arc<StreamedReplies>>,
    /// The first NOQUORUM or INDETERMINATE in `out`.
    quorum_error: FirstQuorumError,
    /// The commands of the batch and their times, for the statistics.
    pub timer: BatchTimer,
    replies: Vec<PendingReply>,
    pub(crate) operations: Operations,
    /// The part of its room that is left to other clients.
    unused_room: usize,
    /// Reads that are answered by writes of the same batch.
    own_reads: ReadYourWrites,
    /// Updates, in order.
    updates: Vec<Update>,
    /// What orders the updates with the other commands of the batch.
    pub order: UpdateOrder,
    /// How many updates may have large replies.
    large_replies: usize,
    pub(crate) expected_replies: expected_replies::ExpectedReplies,
    /// The same for searches, which few connections send.
    pub(crate) expected_searches: Option<Box<expected_replies::ExpectedReplies>>,
    /// The slots of the keys that they name.
    updated_slots: SmallVec<[Slot; 4]>,
    /// The request that the next batch continues, with keys in place of names.
    pub(crate) qualified: Option<Box<Requests>>,
    /// Whether the request that is being dispatched has them.
    pub(crate) is_qualified: bool,
    /// Which requests have to wait for a change of the rules for hash tags.
    pub hold: Option<Hold>,
    /// Whether the batch has ended at one of them.
    pub is_held: bool,
    /// The connection's wait for values that have to be loaded from disk.
    pub cold: ColdWait,
    /// Queries whose keys are among the reads, and then their replies.
    pub(crate) queries: Vec<Update>,
    pub(crate) query_replies: VecDeque<(EncodedReply, Option<Box<PieceSource>>)>,
    /// The reads behind the first run of a strict batch, each with the position of its pending reply.
    repeatable: Vec<(usize, Update)>,
    pub(crate) joined: Option<Box<Joined>>,
    tentative: Option<Box<Tentative>>,
    /// How many requests had been decoded and not served when the batch began.
    pub requests_left: usize,
    /// Messages that wait for earlier commands.
    pub(crate) messages: Vec<QueuedMessage>,
    /// Messages that were sent to other nodes, whose subscribers are still to be counted.
    pub(crate) publishes: Vec<PendingPublish>,
    /// The numbers of subscribers that have got these messages.
    pub(crate) receiver_counts: VecDeque<u64>,
    /// The number of updates that belong to the pending replies so far.
    assigned_updates: usize,
    /// The slots of the reads and of the writes among the operations.
    read_slots: Vec<Slot>,
    write_slots: Vec<Slot>,
    /// Limits the number of reads, depending on the size of earlier replies.
    read_window: ReadWindow,
    /// The slots that this connection has written since WAIT last found all replicas equal.
    pub(crate) written_slots: WrittenSlots,
    /// The slots that this connection has updated recently.
    pub recent_updates: RecentUpdates,
    /// The result of a command with many keys, kept across its batches. It changes only while replies are put together,
    /// in order.
    multi_key: MultiKeyResult,
    /// The records of an MGET on a single node that are still to be replied with.
    pub(crate) snapshot: std::vec::IntoIter<Option<StoredRecord>>,
    /// The work of a command with very many keys, which runs on another thread between two batches.
    pub long_command: long_command::LongCommand,
}

impl RequestBatch {
    /// Queues a read of `key`. Its outcome belongs to the next pending reply. If it `is_brief`, the summary of a long
    /// string is enough.
    pub(crate) fn push_read(&mut self, slot: Slot, key: Bytes, is_brief: bool) {
        let kind = if is_brief { OperationKind::ReadBrief } else { OperationKind::Read };
        self.read_slots.push(slot);
        self.operations.push(Operation { slot, key, kind });
    }

    /// Answers a read of `key` from a write of the same batch, if there is one. The outcome belongs to the next pending
    /// reply.
    #[inline]
    pub(crate) fn try_read_own(&mut self, slot: Slot, key: &[u8], now: UnixMs) -> bool {
        !self.write_slots.is_empty() && self.read_own_write(slot, key, now)
    }

    #[inline(never)]
    fn read_own_write(&mut self, slot: Slot, key: &[u8], now: UnixMs) -> bool {
        self.write_slots.contains(&slot) && self.own_reads.try_add(&self.operations, key, now)
    }

    /// Queues a write of `key`. Its outcome belongs to the next pending reply.
    #[inline(always)]
    #[allow(clippy::inline_always, reason = "an operation is made where it stays, and not moved there")]
    pub(crate) fn push_write(&mut self, slot: Slot, key: Bytes, value: Option<Bytes>, expires_at: Option<UnixMs>) {
        self.write_slots.push(slot);
        self.operations.push(Operation { slot, key, kind: OperationKind::Write { value, expires_at } });
    }

    /// The updates that are queued.
    pub(crate) fn updates(&self) -> &[Update] {
        &self.updates
    }

    /// Queues an update and adds its reply.
    pub(crate) fn push_update_with_reply(&mut self, update: Update) {
        let protocol = update.protocol;
        self.push_update(update);
        self.push_reply(0, ReplyKind::Updated, protocol);
    }

    /// Queues an update. Its reply belongs to the next pending reply.
    pub(crate) fn push_update(&mut self, mut update: Update) {
        if let Some(own_writes) = &mut self.own_writes {
            own_writes.add_update(self.updates.len(), &mut update);
        }
        match &update.keys[..] {
            [] | [_] => self.updated_slots.push(update.slot),
            _ => self.updated_slots.extend(update.slots()),
        }
        self.order.is_open |= update.is_open();
        self.updates.push(update);
    }

    /// Whether everything that the connection has written before has been sent, so that a message may follow.
    pub(crate) fn may_publish(&self) -> bool {
        self.write_slots.is_empty()
            && (!self.is_strict || self.read_slots.is_empty())
            && self.updates.is_empty()
            && self.publishes.len() < OPERATIONS_MAX
    }

    /// Queues a message behind the commands so far. If it has a `place`, it is part of the last update.
    pub(crate) fn queue_message(&mut self, is_sharded: bool, [channel, payload]: [Bytes; 2], place: Option<usize>) {
        let position = self.updates.len() - usize::from(place.is_some());
        let follows_writes = self.has_writes();
        self.messages.push(QueuedMessage { is_sharded, channel, payload, position, place, follows_writes });
    }

    /// Whether it has room for another such message.
    pub(crate) fn has_room_for_message(&self) -> bool {
        self.messages.len() + self.publishes.len() < OPERATIONS_MAX
    }

    /// Whether any message is queued.
    #[inline]
    pub fn has_messages(&self) -> bool {
        !self.messages.is_empty()
    }

    /// Adds the reply to a message that was sent to other nodes.
    pub(crate) fn push_publish(&mut self, pending: PendingPublish, protocol: Protocol) {
        self.publishes.push(pending);
        self.push_reply(0, ReplyKind::Published, protocol);
    }

    /// Waits until other nodes have counted the subscribers that got the messages of this batch.
    pub async fn count_receivers(&mut self, coordinator: &ConsistentHashingKvStore) {
        for pending in std::mem::take(&mut self.publishes) {
            let count = coordinator.count_receivers(pending).await;
            self.receiver_counts.push_back(count);
        }
    }

    /// Whether [`Self::count_receivers`] has anything to wait for.
    pub fn has_publishes(&self) -> bool {
        !self.publishes.is_empty()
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

    /// As [`RequestBatch::push_reply`], for a reply that counts keys, `counted` of them already. This count must not be
    /// added to [`RequestBatch::multi_key`] yet, because the replies before this one are not made yet.
    #[inline]
    pub(crate) fn push_counted_reply(&mut self, operations: usize, counted: i64, kind: ReplyKind, protocol: Protocol) {
        let command = self.timer.current().id;
        let updates = self.updates.len() - self.assigned_updates;
        self.assigned_updates = self.updates.len();
        self.replies.push(PendingReply { command, at: self.out.len(), operations, updates, counted, kind, protocol });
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
        self.replies.insert(first, PendingReply { command, at, operations: 0, updates: 0, counted: 0, kind, protocol });
    }

    /// Counts an update whose reply may be large, like a read. Returns whether another one fits.
    pub(crate) fn has_room_for_large_reply(&mut self) -> bool {
        self.large_replies += 1;
        self.large_replies < self.read_window.reads_max()
    }

    /// Whether the batch has no replies and no operations yet.
    pub(crate) fn is_empty(&self) -> bool {
        self.out.is_empty() && self.replies.is_empty() && self.operations.is_empty() && self.updates.is_empty()
    }

    /// How many more operations fit into this batch.
    pub(crate) fn room(&self) -> usize {
        OPERATIONS_MAX.saturating_sub(self.operations.len() + self.own_reads.len() + self.updates.len())
    }

    /// Shortens the batch if so many clients are throttled, so that each gets its turn soon.
    #[inline]
    pub fn share_with(&mut self, clients: usize) {
        self.unused_room = match clients {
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
        self.unused_room = OPERATIONS_MAX;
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
                && self.read_slots.len() < self.read_window.reads_max()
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
        self.room() <= self.unused_room
            || self.read_slots.len() >= self.read_window.reads_max()
            || self.out.len() + self.large_bytes + self.own_reads.value_bytes() >= REPLY_BYTES_MAX
    }

    /// Whether operations have to be started or pending replies made.
    #[inline]
    pub fn has_pending(&self) -> bool {
        !self.replies.is_empty() || !self.operations.is_empty() || self.long_command.is_due()
    }

    /// The command and the key by which the batch is shown while it waits: those of its first update, or else of its first operation.
    #[inline]
    pub fn awaited(&self) -> (CommandId, Option<&[u8]>) {
        let (reply, key) = match self.updates.first() {
            Some(update) => (self.replies.iter().find(|reply| reply.updates > 0), update.keys.first()),
            None => (self.replies.first(), self.operations.first().map(|operation| &operation.key)),
        };
        (reply.map_or(self.timer.current().id, |reply| reply.command), key.map(|key| &key[..]))
    }

    /// The quorum for the operations of this batch, given the client's `own` one. It is larger if a read has to see a
    /// recent update of the same connection.
    #[inline]
    pub fn quorum(&self, own: Quorum, configured: Quorum, now: UnixMs) -> Quorum {
        if self.recent_updates.may_concern(&self.read_slots, now) { own.after_updates(configured) } else { own }
    }

    /// Takes the operation of a batch that consists of one operation and its reply, as those of a client without
    /// pipelining do. Then there is nothing to put together, and [`RequestBatch::finish_single`] makes the reply.
    pub fn take_single(&mut self) -> Option<Operation> {
        let is_single = self.operations.len() == 1
            && self.replies.len() == 1
            && self.updates.is_empty()
            && self.queries.is_empty()
            && self.own_reads.is_unused()
            && self.out.is_empty()
            && self.large.is_empty();
        if !is_single {
            return None;
        }
        self.read_slots.clear();
        self.write_slots.drain(..).for_each(|slot| self.written_slots.insert(slot));
        self.order.goes_on = false;
        self.operations.pop()
    }

    /// Takes the operations that have to be started.
    pub fn take_operations(&mut self) -> Operations {
        self.own_reads.complete(&self.operations);
        self.read_slots.clear();
        self.write_slots.drain(..).for_each(|slot| self.written_slots.insert(slot));
        let empty = Operations::with_capacity(self.operations.len());
        std::mem::replace(&mut self.operations, empty)
    }

    /// Takes the updates that have to be started, and the slots of their keys.
    pub fn take_updates(&mut self) -> (Vec<Update>, SmallVec<[Slot; 4]>) {
        (self.assigned_updates, self.order) = (0, UpdateOrder::default());
        let empty = Vec::with_capacity(self.updates.len());
        (std::mem::replace(&mut self.updates, empty), std::mem::take(&mut self.updated_slots))
    }

    /// As [`Self::record_updates`], for updates that have named these slots and ended with these results.
    pub fn record_results(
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

    /// The reads that replicas have to answer after all, because the write that should have answered them failed.
    /// `outcomes` are those of the operations.
    pub fn reads_to_retry(&self, outcomes: &Outcomes) -> Operations {
        self.own_reads.reads_to_retry(outcomes, self.read_window.reads_max())
    }

    /// Adds the outcomes of the reads that writes have answered to those of the operations, and adapts the read window.
    /// `retried` are the outcomes of [`RequestBatch::reads_to_retry`].
    pub fn merge_own_reads(&mut self, outcomes: Outcomes, retried: Outcomes) -> Outcomes {
        let totals = ReadTotals::of(&outcomes);
        self.read_window.adapt(totals.reads, totals.bytes, OPERATIONS_MAX);
        self.own_reads.merge(outcomes, retried)
    }
}

#[cfg(test)]
mod tests;
