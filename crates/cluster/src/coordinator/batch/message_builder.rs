//! Builds the messages of a batch: one for each peer, with all requests for it.

use std::slice;

use bytes::Bytes;
use ringkv_base::codec::LARGE_BULK_BYTES;
use ringkv_base::record::Record;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;
use ringkv_peer::{BatchedWrite, PeerMessage, PeerRequest, ReadResults, StepWriter};
use smallvec::SmallVec;

use super::replica_plan::ReplicaPlan;
use crate::replica::MissedWrites;

/// Approximate size of a request without its key and value.
const MESSAGE_BYTES: usize = 80;

/// A message with fewer operations is short. With so many, it costs little compared to its operations.
const SHORT_MESSAGE_OPERATIONS: usize = 32;

/// The longest value that shares its request. A longer one has its own reply, which shows that it has arrived.
pub(in crate::coordinator) const SHARING_VALUE_BYTES_MAX: usize = 4 << 10;
/// Once the records or keys in a request have so many bytes, the next one starts another request.
pub(in crate::coordinator) const SHARED_BYTES_MAX: usize = 32 << 10;

/// Approximate size of a message with this key and value. A large value is not copied into it.
pub(in crate::coordinator) fn message_bytes(key: &Bytes, value: Option<&Bytes>) -> usize {
    MESSAGE_BYTES + key.len() + value.map_or(0, Bytes::len).min(LARGE_BULK_BYTES)
}

/// Whether a write of this value may share its request with others.
pub(super) fn may_share(value: &[u8], expires_at: Option<UnixMs>) -> bool {
    expires_at.is_none() && value.len() <= SHARING_VALUE_BYTES_MAX
}

/// Adds a write that an unreachable replica misses. Large values are left to anti-entropy.
pub(super) fn push_missed(missed: &mut MissedWrites, record: Record<'_>, version: Version) {
    if record.value.is_none_or(|value| value.len() < LARGE_BULK_BYTES) {
        missed.push(record, version);
    }
}

/// What kind of request a reply belongs to.
#[derive(Clone, Copy)]
pub(super) enum RequestKind {
    Write {
        attempt: usize,
    },
    Revert,
    Read {
        round: u8,
    },
    WriteBack {
        round: u8,
    },
    /// The question of a read to the proposer of its key.
    ReadDecided,
    Prepare,
    Part,
    /// What precedes another request of the same operation. The reply is ignored.
    Preliminary,
}

/// The operation and the request that a reply belongs to.
#[derive(Clone, Copy)]
pub(super) struct ReplyTarget {
    pub(in crate::coordinator) operation: usize,
    pub(in crate::coordinator) kind: RequestKind,
}

/// The message to one peer.
pub(super) struct OutgoingMessage {
    pub(in crate::coordinator) to: NodeNumber,
    pub(in crate::coordinator) requests: PeerMessage,
    pub(super) targets: Vec<ReplyTarget>,
    /// The requests for several operations.
    pub(in crate::coordinator) shared: SharedRequests,
    /// Writes that will share the next request, as positions in [`MessageBuilder::writes`]. Their targets are the last.
    waiting: Vec<usize>,
    waiting_bytes: usize,
    /// How many keys the next request will read, and these. Their targets are the last then.
    read_count: usize,
    read_keys: Vec<u8>,
    /// Which of these reads are brief.
    read_marks: Vec<u8>,
    /// The steps of updates that will share the next request. Their targets are the last then. Boxed, since plain reads and
    /// writes have none.
    steps: Option<Box<StepWriter>>,
    /// It waits for large values, so nothing else may be added.
    awaits_values: bool,
}

/// Requests for several operations each: the position of the first target, and how many.
pub(super) type SharedRequests = SmallVec<[(usize, usize); 1]>;

/// A write that may share its request with others.
struct EncodedWrite {
    version: Version,
    /// Where its record ends in [`MessageBuilder::records`]; it begins where the one before ends.
    end: usize,
}

/// The unfinished messages, one for each peer.
#[derive(Default)]
pub(super) struct MessageBuilder {
    messages: SmallVec<[OutgoingMessage; 4]>,
    /// The writes that unreachable replicas miss.
    unsent: Vec<(NodeNumber, MissedWrites)>,
    /// How many requests, and bytes of them, a message is expected to have.
    capacity: (usize, usize),
    /// Writes that share requests: each is encoded once.
    writes: Vec<EncodedWrite>,
    /// Their records.
    records: Vec<u8>,
    /// Whether the steps of updates share requests.
    shares_steps: bool,
}

impl MessageBuilder {
    /// For messages with about these operations, each with a key and perhaps a value.
    pub(super) fn with_capacity_for<'b>(operations: impl Iterator<Item = (&'b Bytes, Option<&'b Bytes>)>) -> Self {
        let add = |(count, bytes), (key, value)| (count + 1, bytes + message_bytes(key, value));
        Self { capacity: operations.fold((0, 0), add), ..Self::default() }
    }

    /// From now on, the steps of updates that go to one peer share a request.
    pub(super) fn share_steps(&mut self) {
        self.shares_steps = true;
    }

    pub(in crate::coordinator) fn push(&mut self, to: NodeNumber, request: &PeerRequest<'_>, target: ReplyTarget) {
        let position = self.position(to);
        if !(self.shares_steps && self.push_step(position, request)) {
            self.finish_request(position);
            self.messages[position].requests.push(request);
        }
        self.messages[position].targets.push(target);
    }

    /// Adds a request to the steps that share the next one, if it can be a step. The caller adds its target.
    fn push_step(&mut self, position: usize, request: &PeerRequest<'_>) -> bool {
        let waiting = self.messages[position].steps.as_deref();
        if waiting.is_none_or(|steps| steps.is_empty() || steps.is_full(SHARED_BYTES_MAX)) {
            self.finish_request(position);
        }
        let steps = self.messages[position].steps.get_or_insert_default();
        if steps.is_empty() {
            steps.reserve(self.capacity.1.min(SHARED_BYTES_MAX));
        }
        match request {
            PeerRequest::Transaction(request) => steps.push_transaction(request),
            PeerRequest::Update(request) => steps.push_update(request),
            _ => false,
        }
    }

    /// Whether there is already a message for this node, with few operations.
    pub(super) fn has_short_message(&self, to: NodeNumber) -> bool {
        self.messages.iter().any(|message| {
            message.to == to && !message.awaits_values && message.targets.len() < SHORT_MESSAGE_OPERATIONS
        })
    }

    /// Adds a read of `key` to the message for a node. It shares its request with others.
    pub(super) fn push_read(&mut self, to: NodeNumber, key: &[u8], is_brief: bool, target: ReplyTarget) {
        let position = self.position(to);
        let message = &self.messages[position];
        if !message.waiting.is_empty() || message.has_steps() || message.read_keys.len() > SHARED_BYTES_MAX {
            self.finish_request(position);
        }
        let message = &mut self.messages[position];
        if message.read_count == 0 {
            message.read_keys.reserve(self.capacity.1);
        }
        ReadResults::encode_key(key, &mut message.read_keys);
        if is_brief {
            ReadResults::mark_brief(message.read_count, &mut message.read_marks);
        }
        message.read_count += 1;
        message.targets.push(target);
    }

    /// Adds a stamped write to the messages for the other replicas of its slot, or to what these miss. A large value is not copied.
    #[inline]
    pub(super) fn push_write(
        &mut self,
        plan: &mut ReplicaPlan<'_>,
        slot: Slot,
        (record, version): (Record<'_, Option<&Bytes>>, Version),
        may_insert_below: bool,
        target: ReplyTarget,
    ) {
        let (Record { key, expires_at, .. }, replica) = (record, plan.own_replica());
        let borrowed = record.with_value(record.value.map(AsRef::as_ref));
        let others = plan.replicas(slot).iter().copied().filter(|&node| node != replica.number);
        let to = others.filter(|&node| plan.peer(node).incarnation.is_some());
        let retry = |value| PeerRequest::RetryWrite { record: Record { key, value, expires_at }, version };
        match record.value {
            Some(large) if large.len() >= LARGE_BULK_BYTES => to.for_each(|node| {
                let position = self.position(node);
                self.finish_request(position);
                let OutgoingMessage { requests, targets, .. } = &mut self.messages[position];
                match may_insert_below {
                    true => requests.push_with_args(&retry(b""), slice::from_ref(large)),
                    false => requests.push_write(record.with_value(large), version),
                }
                requests.return_unacked();
                targets.push(target);
            }),
            Some(value) if may_insert_below => self.push_single(to, &retry(value), target),
            Some(value) if may_share(value, expires_at) => {
                self.push_batched(to, &BatchedWrite { key, value, version }, target);
            }
            _ => self.push_single(to, &PeerRequest::Write { record: borrowed, version }, target),
        }
        if plan.has_unreachable() && replica.hints.is_enabled() {
            plan.unreachable(slot).for_each(|node| push_missed(self.unsent(node), borrowed, version));
        }
    }

    /// Adds a separate message for requests with large values, which is sent once these have arrived. Each has empty
    /// values in place of its last arguments.
    pub(super) fn push_after_values<'r>(
        &mut self,
        to: NodeNumber,
        requests: impl IntoIterator<Item = (PeerRequest<'r>, &'r [Bytes], ReplyTarget)>,
    ) {
        let mut message = OutgoingMessage { awaits_values: true, ..OutgoingMessage::new(to, (0, 0)) };
        for (request, values, target) in requests {
            message.requests.push_with_args(&request, values);
            message.targets.push(target);
        }
        message.requests.allow_reordering();
        self.messages.push(message);
    }

    /// Adds the write of an update, behind the requests that copy its bases. If `is_large`, each request has placeholders
    /// for its last arguments, which are sent first.
    pub(super) fn push_accept<'r>(
        &mut self,
        to: NodeNumber,
        bases: impl IntoIterator<Item = (PeerRequest<'r>, &'r [Bytes])>,
        (accept, values): (PeerRequest<'r>, &'r [Bytes]),
        is_large: bool,
        target: ReplyTarget,
    ) {
        let preliminary = ReplyTarget { kind: RequestKind::Preliminary, ..target };
        if is_large {
            let bases = bases.into_iter().map(|(request, values)| (request, values, preliminary));
            return self.push_after_values(to, bases.chain([(accept, values, target)]));
        }
        for (request, _) in bases {
            self.push(to, &request, preliminary);
        }
        self.push(to, &accept, target);
        let position = self.position(to);
        self.messages[position].requests.return_unacked();
    }

    fn push_single(&mut self, to: impl Iterator<Item = NodeNumber>, request: &PeerRequest<'_>, target: ReplyTarget) {
        let mut encoded: Option<(usize, usize)> = None;
        for node in to {
            let position = self.position(node);
            self.finish_request(position);
            match encoded {
                None => {
                    let from = self.messages[position].requests.bytes().len();
                    self.messages[position].requests.push(request);
                    encoded = Some((position, from));
                }
                Some((first, from)) => {
                    if let Ok([source, copy]) = self.messages.get_disjoint_mut([first, position]) {
                        copy.requests.push_last_of(&source.requests, from);
                    }
                }
            }
            let message = &mut self.messages[position];
            message.requests.return_unacked();
            message.targets.push(target);
        }
    }

    fn push_batched(&mut self, to: impl Iterator<Item = NodeNumber>, write: &BatchedWrite<'_>, target: ReplyTarget) {
        let from = self.records.len();
        if self.writes.is_empty() {
            self.writes.reserve(self.capacity.0);
            self.records.reserve(self.capacity.1);
        }
        BatchedWrite::encode_record(write.key, write.value, &mut self.records);
        let index = self.writes.len();
        self.writes.push(EncodedWrite { version: write.version, end: self.records.len() });
        for node in to {
            let position = self.position(node);
            let last = self.messages[position].waiting.last().map(|&last| self.writes[last].version);
            let is_full = self.messages[position].waiting_bytes > SHARED_BYTES_MAX;
            let has_others = self.messages[position].read_count > 0 || self.messages[position].has_steps();
            if is_full || has_others || last.is_some_and(|last| !BatchedWrite::may_follow(write.version, last)) {
                self.finish_request(position);
            }
            let message = &mut self.messages[position];
            if message.waiting.is_empty() {
                message.waiting.reserve(self.capacity.0);
            }
            message.waiting.push(index);
            message.waiting_bytes += self.records.len() - from;
            message.targets.push(target);
        }
    }

    /// Encodes the request for the writes, the keys to read or the steps that have waited to share it.
    fn finish_request(&mut self, position: usize) {
        let Self { messages, writes, records, .. } = self;
        let OutgoingMessage {
            requests,
            targets,
            shared,
            waiting,
            waiting_bytes,
            read_count,
            read_keys,
            read_marks,
            steps,
            ..
        } = &mut messages[position];
        if let Some(steps) = steps.as_deref_mut().filter(|steps| !steps.is_empty()) {
            shared.push((targets.len() - steps.len(), steps.len()));
            return requests.push_steps(steps);
        }
        if *read_count > 0 {
            requests.push_reads(*read_count, read_marks, read_keys);
            if *read_count > 1 {
                shared.push((targets.len() - *read_count, *read_count));
            }
            *read_count = 0;
            read_marks.clear();
            return read_keys.clear();
        }
        let record =
            |index: usize| &records[index.checked_sub(1).map_or(0, |before| writes[before].end)..writes[index].end];
        match waiting.as_slice() {
            [] => return,
            &[index] => {
                requests.push_single_write(record(index), writes[index].version);
            }
            indices => {
                shared.push((targets.len() - indices.len(), indices.len()));
                requests.push_writes(indices.iter().map(|&place| writes[place].version), |out| {
                    for &index in indices {
                        out.extend_from_slice(record(index));
                    }
                });
            }
        }
        requests.return_unacked();
        waiting.clear();
        *waiting_bytes = 0;
    }

    /// The finished messages, and the writes that unreachable replicas miss.
    pub(in crate::coordinator) fn finish(
        mut self,
    ) -> (SmallVec<[OutgoingMessage; 4]>, Vec<(NodeNumber, MissedWrites)>) {
        (0..self.messages.len()).for_each(|position| self.finish_request(position));
        (self.messages, self.unsent)
    }

    /// The writes that `node` misses, because it is unreachable.
    pub(super) fn unsent(&mut self, node: NodeNumber) -> &mut MissedWrites {
        let position = self.unsent.iter().position(|(to, _)| *to == node).unwrap_or_else(|| {
            self.unsent.push((node, MissedWrites::default()));
            self.unsent.len() - 1
        });
        &mut self.unsent[position].1
    }

    /// The position of the message for `to`, which is added if missing.
    fn position(&mut self, to: NodeNumber) -> usize {
        self.messages.iter().position(|message| message.to == to && !message.awaits_values).unwrap_or_else(|| {
            self.messages.push(OutgoingMessage::new(to, self.capacity));
            self.messages.len() - 1
        })
    }
}

impl OutgoingMessage {
    /// An empty message with room for so many targets and bytes.
    fn new(to: NodeNumber, (target_count, bytes): (usize, usize)) -> Self {
        Self {
            to,
            requests: PeerMessage::with_capacity(bytes),
            targets: Vec::with_capacity(target_count),
            shared: SharedRequests::new(),
            waiting: Vec::new(),
            waiting_bytes: 0,
            read_count: 0,
            read_keys: Vec::new(),
            read_marks: Vec::new(),
            steps: None,
            awaits_values: false,
        }
    }

    fn has_steps(&self) -> bool {
        self.steps.as_ref().is_some_and(|steps| !steps.is_empty())
    }
}
