//! The messages for one subscriber that its session has not sent yet.
//!
//! No publisher waits for a subscriber: a message is queued here until the subscriber's session takes it. What a client
//! does not read is bounded as in Redis: one that has more bytes to take than the hard limit, or more than the soft limit
//! for too long, gets nothing more and is closed.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::message::EncodedMessage;
use super::meter::Meter;
use crate::codec::Protocol;
use crate::config::OutputLimit;

/// Small messages are joined up to this size, because each write costs a system call and wakes the client.
const OUTPUT_BYTES_MAX: usize = 64 << 10;
/// Messages of this size are not copied to be joined.
const LARGE_MESSAGE_BYTES: usize = 16 << 10;
/// How often the soft limit is checked while a client takes nothing.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Why a client gets no more messages, so that its connection has to be closed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FeedClosed {
    /// It has left too much unread.
    #[error("it did not take its messages in time")]
    OutputLimit,
    /// Its node has missed messages of another one.
    #[error("this node has missed messages that it may have subscribed to")]
    Gap,
    /// Its node is cut off from the others.
    #[error("this node is cut off, and would miss its messages and invalidations")]
    CutOff,
}

/// What is still to be sent to one subscriber.
#[derive(Debug)]
pub struct MessageFeed {
    /// The client's id, which is unique on this node.
    pub(super) client: u64,
    state: Mutex<FeedState>,
    /// Notified when there is something to send, or the client has to be closed.
    changed: Notify,
}

#[derive(Debug)]
struct FeedState {
    protocol: Protocol,
    has_subscriptions: bool,
    queue: VecDeque<Bytes>,
    /// How many were ever added at its end.
    pushed: usize,
    /// That count when each [`Hold`] began, by the number of the hold.
    holds: BTreeMap<u64, usize>,
    next_hold: u64,
    /// The bytes in `queue`.
    queued: usize,
    /// The bytes that the session is sending.
    sending: usize,
    meter: Box<dyn Meter>,
    limit: OutputLimit,
    /// Since when the unsent bytes have been above the soft limit.
    over_soft_limit_since: Option<Instant>,
    /// Set once the client gets nothing more.
    closed: Option<FeedClosed>,
}

/// Until it is dropped, the client is sent no later message or reply, because these must not overtake an invalidation.
#[derive(Debug)]
pub(super) struct Hold(Arc<MessageFeed>, u64);

impl Drop for Hold {
    fn drop(&mut self) {
        self.0.state.lock().holds.remove(&self.1);
        self.0.changed.notify_one();
    }
}

impl MessageFeed {
    /// The feed of a client that uses `protocol`.
    #[must_use]
    pub fn new(client: u64, protocol: Protocol, limit: OutputLimit, meter: Box<dyn Meter>) -> Self {
        let state = FeedState {
            protocol,
            has_subscriptions: false,
            queue: VecDeque::new(),
            pushed: 0,
            holds: BTreeMap::new(),
            next_hold: 0,
            queued: 0,
            sending: 0,
            meter,
            limit,
            over_soft_limit_since: None,
            closed: None,
        };
        Self { client, state: Mutex::new(state), changed: Notify::new() }
    }

    pub(super) fn protocol(&self) -> Protocol {
        self.state.lock().protocol
    }

    /// Sets the protocol of later messages.
    pub(crate) fn set_protocol(&self, protocol: Protocol) {
        self.state.lock().protocol = protocol;
    }

    /// Notes whether the client is subscribed to anything.
    pub fn set_subscribed(&self, has_subscriptions: bool) {
        self.state.lock().has_subscriptions = has_subscriptions;
    }

    /// Whether the client can tell a message from a reply.
    pub(super) fn expects_messages(&self) -> bool {
        let state = self.state.lock();
        state.protocol == Protocol::Resp3 || state.has_subscriptions
    }

    /// Queues something that is encoded already.
    pub fn push(&self, encoded: Bytes) {
        self.push_with(|_| encoded);
    }

    /// Queues a message. Returns false if the client gets nothing more.
    pub(super) fn push_message(&self, message: &mut EncodedMessage<'_>) -> bool {
        self.push_shared(|protocol, meter| message.bytes(protocol, meter))
    }

    pub(super) fn push_with(&self, encoded: impl FnOnce(Protocol) -> Bytes) -> bool {
        self.push_shared(|protocol, meter| meter.share(encoded(protocol)))
    }

    fn push_shared(&self, encoded: impl FnOnce(Protocol, &dyn Meter) -> Bytes) -> bool {
        let mut state = self.state.lock();
        if state.closed.is_some() {
            return false;
        }
        let encoded = encoded(state.protocol, &*state.meter);
        let queued = state.queued + encoded.len();
        state.queue.push_back(encoded);
        state.set_queued(queued);
        state.pushed = state.pushed.wrapping_add(1);
        let is_open = state.check_limit();
        drop(state);
        self.changed.notify_one();
        is_open
    }

    pub(super) fn hold(self: &Arc<Self>) -> Hold {
        let state = &mut *self.state.lock();
        state.holds.insert(state.next_hold, state.pushed);
        state.next_hold += 1;
        Hold(Arc::clone(self), state.next_hold - 1)
    }

    /// Queues an invalidation, before the messages that are held back.
    pub(super) fn push_invalidation(&self, encoded: Bytes) {
        let state = &mut *self.state.lock();
        if state.closed.is_none() {
            let queued = state.queued + encoded.len();
            state.queue.insert(state.ready(), state.meter.share(encoded));
            state.set_queued(queued);
            state.check_limit();
            self.changed.notify_one();
        }
    }

    /// Waits until the holds that exist now have ended.
    pub async fn wait_for_holds(&self) {
        let end = self.state.lock().next_hold;
        while self.state.lock().holds.range(..end).next().is_some() {
            self.changed.notified().await;
        }
    }

    /// Waits for messages and takes the first ones. `limit` applies from now on.
    ///
    /// # Errors
    /// Why the client has to be closed.
    pub async fn next_output(&self, limit: impl Fn() -> OutputLimit) -> Result<Bytes, FeedClosed> {
        loop {
            {
                let mut state = self.state.lock();
                if let Some(reason) = state.closed {
                    return Err(reason);
                }
                state.limit = limit();
                if let Some(output) = state.take_output() {
                    return Ok(output);
                }
            }
            self.changed.notified().await;
        }
    }

    /// Takes all messages that have arrived.
    #[must_use]
    pub fn take_all(&self) -> Vec<Bytes> {
        let state = &mut *self.state.lock();
        if state.ready() < state.queue.len() {
            state.holds.values_mut().for_each(|pushed| *pushed = state.pushed);
        }
        state.take_ready()
    }

    /// Takes those that are not held back.
    pub fn take_ready(&self) -> Vec<Bytes> {
        self.state.lock().take_ready()
    }

    /// The bytes of the messages that are not held back. Nothing is ever put before these.
    pub fn ready_bytes(&self) -> usize {
        let state = self.state.lock();
        state.queued - state.queue.range(state.ready()..).map(Bytes::len).sum::<usize>()
    }

    /// Counts `bytes` that the session begins to send. They count until [`Self::end_sending`].
    pub fn begin_sending(&self, bytes: usize) {
        self.state.lock().sending += bytes;
    }

    /// The client has taken `bytes`.
    pub fn end_sending(&self, bytes: usize) {
        let mut state = self.state.lock();
        state.sending -= bytes;
        state.check_limit();
    }

    /// Drops the messages of a client that is being closed, and takes no more.
    pub fn close(&self, reason: FeedClosed) {
        self.state.lock().close(reason);
        self.changed.notify_one();
    }

    /// Waits until the client has to be closed, for a session that sends and does not get on.
    pub async fn limit_exceeded(&self, limit: impl Fn() -> OutputLimit) -> FeedClosed {
        loop {
            sleep(CHECK_INTERVAL).await;
            let mut state = self.state.lock();
            state.limit = limit();
            state.check_limit();
            if let Some(reason) = state.closed {
                return reason;
            }
        }
    }
}

impl FeedState {
    /// Notes how many bytes the queue has after a change.
    fn set_queued(&mut self, bytes: usize) {
        self.queued = bytes;
        self.meter.set_queued(self.queue.len(), bytes);
    }

    fn close(&mut self, reason: FeedClosed) {
        self.closed.get_or_insert(reason);
        self.queue = VecDeque::new();
        self.set_queued(0);
    }

    /// How many messages at the front of the queue are not held back.
    fn ready(&self) -> usize {
        let held = self.holds.values().next().map_or(0, |&before| self.pushed.wrapping_sub(before));
        self.queue.len().saturating_sub(held)
    }

    fn take_ready(&mut self) -> Vec<Bytes> {
        let held = self.queue.split_off(self.ready());
        let taken: Vec<Bytes> = std::mem::replace(&mut self.queue, held).into();
        self.set_queued(self.queued - taken.iter().map(Bytes::len).sum::<usize>());
        taken
    }

    /// The first messages: a large one, or small ones joined.
    fn take_output(&mut self) -> Option<Bytes> {
        let held = self.queue.len() - self.ready();
        let first = (self.queue.len() > held).then(|| self.queue.pop_front())??;
        let is_small = |next: &Bytes| next.len() < LARGE_MESSAGE_BYTES;
        let output = match self.queue.front() {
            Some(next) if is_small(&first) && is_small(next) => {
                let mut joined = Vec::with_capacity(self.queued.min(OUTPUT_BYTES_MAX));
                joined.extend_from_slice(&first);
                while self.queue.len() > held
                    && let Some(next) =
                        self.queue.pop_front_if(|next| is_small(next) && joined.len() + next.len() <= OUTPUT_BYTES_MAX)
                {
                    joined.extend_from_slice(&next);
                }
                self.meter.share(joined.into())
            }
            _ => first,
        };
        if self.queue.is_empty() && self.queue.capacity() * size_of::<Bytes>() > OUTPUT_BYTES_MAX {
            self.queue = VecDeque::new();
        }
        self.set_queued(self.queued - output.len());
        Some(output)
    }

    /// Closes the feed if its client has left too much unread. Returns whether it is open.
    fn check_limit(&mut self) -> bool {
        let OutputLimit { hard_bytes, soft_bytes, soft_seconds } = self.limit;
        let reaches = |limit: u64| limit > 0 && (self.queued + self.sending) as u64 >= limit;
        let is_overdue = if reaches(soft_bytes) {
            let since = *self.over_soft_limit_since.get_or_insert_with(Instant::now);
            since.elapsed().as_secs() > soft_seconds
        } else {
            self.over_soft_limit_since = None;
            false
        };
        if reaches(hard_bytes) || is_overdue {
            self.close(FeedClosed::OutputLimit);
        }
        self.closed.is_none()
    }
}

/// Feeds are equal only if they are the same one.
impl PartialEq for MessageFeed {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for MessageFeed {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pubsub::meter::Unmetered;

    const NO_LIMIT: OutputLimit = OutputLimit { hard_bytes: 0, soft_bytes: 0, soft_seconds: 0 };

    fn feed(limit: OutputLimit) -> MessageFeed {
        MessageFeed::new(1, Protocol::Resp2, limit, Box::new(Unmetered))
    }

    fn bytes(length: usize) -> Bytes {
        vec![b'x'; length].into()
    }

    #[tokio::test]
    async fn small_messages_are_joined_and_large_ones_are_not_copied() {
        let feed = feed(NO_LIMIT);
        let large = bytes(LARGE_MESSAGE_BYTES);
        for message in [Bytes::from_static(b"a"), Bytes::from_static(b"b"), large.clone(), Bytes::from_static(b"c")] {
            feed.push(message);
        }
        assert_eq!(feed.next_output(|| NO_LIMIT).await.unwrap(), "ab");
        assert_eq!(feed.next_output(|| NO_LIMIT).await.unwrap().as_ptr(), large.as_ptr());
        assert_eq!(feed.next_output(|| NO_LIMIT).await.unwrap(), "c");
        let (output, ()) = tokio::join!(feed.next_output(|| NO_LIMIT), async { feed.push(Bytes::from_static(b"d")) });
        assert_eq!(output.unwrap(), "d");
        assert_eq!(feed.state.lock().queued, 0);
    }

    #[test]
    fn messages_that_an_invalidation_may_overtake_are_not_ready() {
        let feed = Arc::new(feed(NO_LIMIT));
        feed.push(bytes(1));
        let hold = feed.hold();
        feed.push(bytes(10));
        assert_eq!(feed.ready_bytes(), 1);
        drop(hold);
        assert_eq!(feed.ready_bytes(), 11);
    }

    #[tokio::test]
    async fn joined_messages_are_bounded() {
        let feed = feed(NO_LIMIT);
        (0..100).for_each(|_| feed.push(bytes(1000)));
        assert_eq!(feed.next_output(|| NO_LIMIT).await.unwrap().len(), 65_000);
        assert_eq!(feed.next_output(|| NO_LIMIT).await.unwrap().len(), 35_000);
    }

    #[tokio::test]
    async fn at_the_hard_limit_the_feed_is_closed_and_emptied() {
        let limit = OutputLimit { hard_bytes: 100, ..NO_LIMIT };
        let feed = feed(limit);
        feed.begin_sending(50);
        assert!(feed.push_with(|_| bytes(49)));
        assert!(!feed.push_with(|_| bytes(1)), "what is being sent counts, too");
        assert!(!feed.push_with(|_| bytes(1)));
        let left = |state: &FeedState| (state.queued + state.sending, state.queue.capacity());
        assert_eq!(left(&feed.state.lock()), (50, 0));
        assert_eq!(feed.next_output(|| limit).await, Err(FeedClosed::OutputLimit));
    }

    #[tokio::test(start_paused = true)]
    async fn above_the_soft_limit_it_is_closed_if_that_lasts() {
        let limit = OutputLimit { soft_bytes: 10, soft_seconds: 5, ..NO_LIMIT };
        let feed = feed(limit);
        feed.push(bytes(10));
        sleep(Duration::from_secs(5)).await;
        assert_eq!(feed.take_all().len(), 1);
        feed.end_sending(0);
        let began = Instant::now();
        feed.begin_sending(10);
        assert!(feed.push_with(|_| bytes(1)), "it starts anew");
        assert_eq!(feed.limit_exceeded(|| limit).await, FeedClosed::OutputLimit);
        assert_eq!(began.elapsed().as_secs(), 6);
    }
}
