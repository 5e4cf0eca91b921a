//! The memory that a node holds for its clients. Whoever holds some for a client keeps a [`ClientCharge`] for as long.
//!
//! It counts in two sums. `maxmemory` limits what is allocated, so a message that many clients wait for is working memory
//! once. `maxmemory-clients` finds the subscribers that lag, so there it counts for each of them, as in Redis. A large value counts
//! once in both sums (`held_values.rs`).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use ringkv_base::pubsub::Meter;
use ringkv_cluster::replica::{Charge, WorkingMemory};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::held_values::HeldValues;
use super::input_turns::InputTurns;

/// About what the allocations of a message take beside its bytes.
const MESSAGE_OVERHEAD_BYTES: usize = 160;
/// A lower limit has the effect of this one, as in Redis, so that it leaves clients room for ordinary commands.
const LIMIT_BYTES_MIN: usize = 128 << 10;

/// The sum of the accounts of a node's clients, and its limit.
#[derive(Debug, Default)]
pub struct ClientMemory {
    pub(super) working: WorkingMemory,
    total: AtomicUsize,
    /// `maxmemory-clients` in bytes; 0 is no limit.
    limit: AtomicUsize,
    /// The turns of long requests.
    pub input_turns: InputTurns,
    /// Notified when the total may exceed the limit, or the node may be crowded.
    pub(super) exceeded: Notify,
    /// The large values that are being sent.
    pub(super) held_values: Mutex<HeldValues>,
}

impl ClientMemory {
    pub(super) fn new(working: WorkingMemory) -> Self {
        Self { working, ..Self::default() }
    }

    pub(crate) fn set_limit(&self, bytes: Option<u64>) {
        let limit = bytes.map_or(0, |bytes| usize::try_from(bytes).unwrap_or(usize::MAX).max(LIMIT_BYTES_MIN));
        self.limit.store(limit, Ordering::Relaxed);
        self.exceeded.notify_one();
    }

    /// The limit, if the clients have more than that.
    pub(super) fn exceeded_limit(&self) -> Option<usize> {
        let limit = self.limit.load(Ordering::Relaxed);
        (limit > 0 && self.total.load(Ordering::Relaxed) > limit).then_some(limit)
    }

    /// Whether the clients hold half of the working memory. Then those that have stalled are closed.
    pub(super) fn is_crowded(&self) -> bool {
        let total = self.total.load(Ordering::Relaxed);
        total > LIMIT_BYTES_MIN && total.min(self.working.bytes_with_shared()) > self.working.room().capacity / 2
    }
}

/// What a client's memory is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Purpose {
    /// Requests that are not served yet, also those of a transaction, and the names that the client watches or is subscribed to.
    Input,
    /// The command in which it is blocked.
    Arguments,
    /// Replies and messages that it has not read.
    Output,
}

/// The sum of one client's charges.
#[derive(Debug, Default)]
pub struct Account {
    memory: Arc<ClientMemory>,
    usage: Mutex<Usage>,
}

#[derive(Debug, Default)]
struct Usage {
    /// For each [`Purpose`].
    bytes: [usize; 3],
    values: ValueBytes,
    is_exempt: bool,
    is_evicted: bool,
    changed_at: Option<Instant>,
}

/// The large values in the replies of a client, which other clients may wait for, too.
#[derive(Debug, Default)]
pub(super) struct ValueBytes {
    /// What the client is sent of them.
    pub(super) held: usize,
    /// The part of `held` that counts for this client, and for no other.
    pub(super) counted: usize,
}

impl Usage {
    fn counted(&self) -> usize {
        if self.is_exempt || self.is_evicted { 0 } else { self.bytes.iter().sum::<usize>() + self.values.counted }
    }
}

impl Account {
    pub(super) fn new(memory: Arc<ClientMemory>) -> Self {
        Self { memory, usage: Mutex::default() }
    }

    /// Counts bytes for this client until the result is dropped. The `shared` ones are working memory already.
    pub fn charge(self: &Arc<Self>, purpose: Purpose, own: usize, shared: usize) -> ClientCharge {
        let working = self.memory.working.charge_buffer(0);
        let mut charge = ClientCharge { account: Arc::clone(self), purpose, working, bytes: 0 };
        charge.resize(own, shared);
        charge
    }

    /// The bytes of its input, its arguments and its output.
    pub(crate) fn bytes(&self) -> [usize; 3] {
        let usage = self.usage.lock();
        let [input, arguments, output] = usage.bytes;
        [input, arguments, output + usage.values.held]
    }

    /// The sums of the client's node.
    pub(super) fn memory(&self) -> &ClientMemory {
        &self.memory
    }

    pub(super) fn change_values(&self, change: impl FnOnce(&mut ValueBytes)) {
        self.change(|usage| change(&mut usage.values));
    }

    /// What counts toward `maxmemory-clients`.
    pub(super) fn counted_bytes(&self) -> usize {
        self.usage.lock().counted()
    }

    /// For how long its charges have stayed the same.
    pub(super) fn unchanged_time(&self) -> Duration {
        self.usage.lock().changed_at.map(|at| at.elapsed()).unwrap_or_default()
    }

    pub(super) fn set_exempt(&self, is_exempt: bool) {
        self.change(|usage| usage.is_exempt = is_exempt);
    }

    /// Notes that the client is being closed, so that no other one is closed for its memory.
    pub(super) fn set_evicted(&self) {
        self.change(|usage| usage.is_evicted = true);
    }

    /// Whether the session has to free its memory at once, without waiting for the client.
    pub fn is_evicted(&self) -> bool {
        self.usage.lock().is_evicted
    }

    fn change(&self, change: impl FnOnce(&mut Usage)) {
        let mut usage = self.usage.lock();
        let before = usage.counted();
        change(&mut usage);
        usage.changed_at = Some(Instant::now());
        self.memory.total.fetch_add(usage.counted().wrapping_sub(before), Ordering::Relaxed);
        if usage.counted() > before && (self.memory.exceeded_limit().is_some() || self.memory.is_crowded()) {
            self.memory.exceeded.notify_one();
        }
    }
}

/// Bytes that count for a client.
#[derive(Debug)]
pub struct ClientCharge {
    account: Arc<Account>,
    purpose: Purpose,
    working: Charge,
    bytes: usize,
}

impl ClientCharge {
    /// A charge grows in steps of this size, so that ordinary requests and messages change no sum that threads share.
    pub const STEP_BYTES: usize = 1 << 10;

    /// Counts these bytes in place of the present ones.
    pub fn resize(&mut self, own: usize, shared: usize) {
        let bytes = (own + shared) / Self::STEP_BYTES * Self::STEP_BYTES;
        let before = std::mem::replace(&mut self.bytes, bytes);
        if bytes != before {
            self.working.resize(own.min(bytes));
            let purpose = self.purpose as usize;
            self.account.change(|usage| usage.bytes[purpose] = usage.bytes[purpose] - before + bytes);
        }
    }
}

impl Drop for ClientCharge {
    fn drop(&mut self) {
        self.resize(0, 0);
    }
}

impl Meter for ClientCharge {
    fn share(&self, encoded: Bytes) -> Bytes {
        self.account.memory.working.charge_buffer(encoded.len() + MESSAGE_OVERHEAD_BYTES).attach_to(encoded)
    }

    fn set_queued(&mut self, messages: usize, bytes: usize) {
        self.resize(messages * size_of::<Bytes>(), bytes + messages * MESSAGE_OVERHEAD_BYTES);
    }
}
