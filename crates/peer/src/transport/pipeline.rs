//! The queues of one connection: which reply belongs to which exchange, and when an exchange times out.
//!
//! A plain state machine without sockets, locks or clocks: the link moves the bytes and reports what happened, and
//! ticks are its only time. A new connection begins with nothing sent, so a late reply is never matched to a newer
//! request.
//!
//! Messages are in `queued` until the writer takes their bytes, then in `sent`. Only the latter may have reached the
//! peer, which a coordinator must know to report what became of a write.
//!
//! The slow transfer of a large message is no hung peer: while bytes of the first exchange flow, its
//! timeout and those of all exchanges behind it are suspended, up to [`TRANSFER_TICKS_MAX`].

use std::collections::VecDeque;

use bytes::{Buf, Bytes};
use ringkv_base::codec::LARGE_BULK_BYTES;
use ringkv_base::util::wakeups::BatchSizes;
use ringkv_base::version::Incarnation;

use super::health::{EXCHANGE_TIMEOUT_TICKS, HEARTBEAT_TICKS, Liveness, LivenessInputs, TICKS_PER_TIMEOUT};
use super::write_buffer::{MessageBytes, WriteBuffer};
use crate::exchange::Recipient;
use crate::values::RemoteValues;
use crate::{Departure, Health, LinkFault, LinkState, PeerMessage, PeerReply, PeerResponse, ValueRequest};

/// An exchange takes no longer than ten timeouts, even if its bytes flow.
const TRANSFER_TICKS_MAX: u64 = 10 * TICKS_PER_TIMEOUT as u64;
/// With fewer bytes per tick than this, nothing counts as flowing.
const FLOW_BYTES_MIN: usize = 64 << 10;
/// From this size on, queued bytes attract no further requests: spreading these over the replicas is then worth more
/// than saving a message. A peer that has stopped reading attracts no more than this.
const COALESCED_BYTES_MAX: usize = 4 << 10;
/// Requests that may wait for their replies on one link. At this limit a message is refused as overloaded.
const REQUESTS_MAX: usize = 1 << 20;

/// The queues of one connection.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(crate) struct Pipeline {
    /// The incarnation of the peer's process.
    incarnation: Incarnation,
    /// Bytes that the writer has not taken: exactly those of `queued`.
    outgoing: WriteBuffer,
    /// Messages of which nothing was sent.
    queued: VecDeque<PendingExchange>,
    /// Messages that may have reached the peer, oldest first. The next reply belongs to the first one.
    sent: VecDeque<PendingExchange>,
    /// Bytes accepted but not written, including those that the writer has taken.
    unwritten: usize,
    /// Bytes accepted after the last message with a large value, if one was queued since everything was last written.
    bytes_after_large: Option<usize>,
    /// Bytes written since the connection was made.
    written: u64,
    /// Requests without a reply, over both queues.
    requests: usize,
    /// Whether the writer was woken and has not yet taken what is queued.
    writer_woken: bool,
    /// Whether the writer must not wait for more: the senders have already let others join.
    is_urgent: bool,
    /// How many messages the last writes have had.
    write_sizes: BatchSizes,
    /// Whether the timer runs for messages that wait for the next one.
    is_timer_running: bool,
    /// Whether the last message has a notice, so that the peer may be keeping replies.
    ends_with_notice: bool,
    /// Whether the next write must include the watermark even if it has not changed.
    watermark_due: bool,
    /// When the writer last took a watermark.
    watermark_sent_at: u64,
    /// Ticks since the connection was made.
    now: u64,
    /// When the writer last took anything.
    last_taken_at: u64,
    /// When the first exchange of `sent` became the first.
    head_since: u64,
    /// When bytes last flowed, for any exchange.
    last_flow_at: u64,
    /// When bytes last flowed for the first exchange of `sent`.
    head_flow_at: u64,
    /// When a reply last came.
    last_reply_at: u64,
    /// Bytes read since the last tick, and bytes written for the first exchange of `sent`.
    flowed_bytes: usize,
    /// The part of `flowed_bytes` since the first exchange of `sent` became the first.
    head_flowed_bytes: usize,
    /// The large values that the peer has.
    remote_values: RemoteValues,
}

/// A message that waits for its replies.
#[derive(Debug)]
struct PendingExchange {
    /// Where the response goes; `None` for a watermark or after a timeout: the replies are dropped.
    recipient: Option<Recipient>,
    replies: Vec<PeerReply>,
    /// The message, if it is repeatable, or if its sender wants it back in case of a fault.
    message: Option<MessageBytes>,
    is_repeatable: bool,
    outlasts_cut: bool,
    /// The number of replies that have not come.
    missing: usize,
    /// The length of the message. Once the writer has taken it, the value of [`Pipeline::written`] at its end.
    end: u64,
    queued_at: u64,
}

/// An exchange that is over. Its response is sent after the lock is released.
#[derive(Debug)]
pub(crate) struct FinishedExchange {
    recipient: Recipient,
    pub(crate) response: PeerResponse,
}

#[derive(Debug, Default)]
pub(crate) struct TickResult {
    /// Exchanges that have timed out.
    pub(crate) finished: Vec<FinishedExchange>,
    /// The peer's health. If it is down, the connection must be closed.
    pub(crate) health: Health,
    pub(crate) wake: Wake,
    /// Whether the peer has to be asked for the replies that it keeps.
    pub(crate) needs_heartbeat: bool,
    /// Requests that release values which the peer need not hold any more.
    pub(super) unused_values: Vec<ValueRequest<'static>>,
}

/// The part of the link's task that has to be woken.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Wake {
    #[default]
    Nobody,
    Writer,
    /// The timer for messages that wait for the next one.
    Timer,
}

/// A reply came that belongs to no request. It is the peer's fault.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct UnexpectedReply;

impl FinishedExchange {
    #[cfg(test)]
    pub(crate) fn new(recipient: Recipient, response: PeerResponse) -> Self {
        Self { recipient, response }
    }

    /// Whether the sender no longer waits for the response.
    pub(crate) fn is_abandoned(&self) -> bool {
        self.recipient.is_gone()
    }

    /// Sends the response to its recipient. If that is gone, returns responses with
    /// `unacked` requests.
    pub(crate) fn send(self) -> Option<PeerResponse> {
        self.recipient.send(self.response).err().filter(|response| response.unacked.is_some())
    }
}

impl Pipeline {
    /// The queues of a new connection.
    pub(crate) fn new(incarnation: Incarnation) -> Self {
        Self {
            incarnation,
            remote_values: RemoteValues::default(),
            bytes_after_large: None,
            head_flow_at: 0,
            outgoing: WriteBuffer::default(),
            queued: VecDeque::new(),
            sent: VecDeque::new(),
            unwritten: 0,
            written: 0,
            requests: 0,
            writer_woken: false,
            is_urgent: false,
            write_sizes: BatchSizes::default(),
            is_timer_running: false,
            ends_with_notice: false,
            watermark_due: false,
            watermark_sent_at: 0,
            now: 0,
            last_taken_at: 0,
            head_since: 0,
            last_flow_at: 0,
            last_reply_at: 0,
            flowed_bytes: 0,
            head_flowed_bytes: 0,
        }
    }

    /// The state of the queues, for INFO.
    pub(crate) fn liveness(&self) -> Liveness {
        let oldest_request_ticks = self.sent.front().map(|first| self.now - first.queued_at);
        Liveness { requests: self.requests, oldest_request_ticks, last_reply_ticks: self.now - self.last_reply_at }
    }

    /// Whether one more message may be queued. Its own size does not matter, so that the largest value passes on a busy
    /// link, and small messages may wait behind that. So the limit is twice `queue_bytes_max` and one message.
    pub(crate) fn has_room(&self, queue_bytes_max: usize) -> bool {
        let has_room =
            self.unwritten < queue_bytes_max || self.bytes_after_large.is_some_and(|bytes| bytes < queue_bytes_max);
        has_room && self.requests < REQUESTS_MAX
    }

    pub(crate) fn remote_values(&mut self) -> &mut RemoteValues {
        &mut self.remote_values
    }

    /// Whether the first exchange of `sent` has some of its replies.
    pub(crate) fn has_partial_response(&self) -> bool {
        self.sent.front().is_some_and(|first| !first.replies.is_empty())
    }

    /// Whether something is queued for the writer, and the unwritten bytes are few.
    pub(crate) fn can_piggyback(&self) -> bool {
        !self.queued.is_empty() && self.unwritten < COALESCED_BYTES_MAX
    }

    /// Lets what is due leave without waiting for more. True if the caller has to write it, since the writer was not woken.
    pub(super) fn send_now(&mut self) -> bool {
        self.is_urgent |= self.writer_woken && !self.queued.is_empty();
        self.is_urgent && !self.writer_woken
    }

    /// The timer has run out, so the messages are due that still wait for the next one.
    pub(super) fn end_wait_for_next(&mut self) {
        self.is_timer_running = false;
        self.is_urgent = !self.queued.is_empty();
    }

    /// How many messages are queued, if there are any and they may wait for more.
    pub(super) fn joinable_messages(&self) -> Option<usize> {
        let may_wait = !self.is_urgent && self.write_sizes.is_worth_waiting();
        Some(self.queued.len()).filter(|&count| may_wait && count > 0)
    }

    fn wake_writer(&mut self) -> Wake {
        if std::mem::replace(&mut self.writer_woken, true) { Wake::Nobody } else { Wake::Writer }
    }

    pub(super) fn queued_messages(&self) -> usize {
        self.queued.len()
    }

    /// Queues a message.
    pub(crate) fn push(&mut self, message: PeerMessage, recipient: (Recipient, Vec<PeerReply>)) -> Wake {
        let (recipient, replies) = recipient;
        let departure = message.departure();
        self.ends_with_notice = message.has_notices();
        let (missing, returns_unacked) = (message.len(), message.returns_unacked());
        let is_repeatable = message.is_repeatable();
        let outlasts_cut = message.outlasts_cut();
        let before = self.outgoing.remaining();
        let pushed = match message.has_large() {
            false => self.outgoing.push(message.into_bytes()),
            true => self.push_large(message),
        };
        let bytes = self.outgoing.remaining() - before;
        if bytes >= LARGE_BULK_BYTES {
            self.bytes_after_large = Some(0);
        } else if let Some(bytes_after) = &mut self.bytes_after_large {
            *bytes_after += bytes;
        }
        self.requests += missing;
        self.unwritten += bytes;
        let end = bytes as u64;
        self.queued.push_back(PendingExchange {
            recipient: Some(recipient),
            replies,
            message: (returns_unacked | is_repeatable).then_some(pushed),
            is_repeatable,
            outlasts_cut,
            missing,
            end,
            queued_at: self.now,
        });
        self.is_urgent |= departure == Departure::OnCall;
        match departure {
            Departure::Soon => self.wake_writer(),
            Departure::WithNext if !std::mem::replace(&mut self.is_timer_running, true) => Wake::Timer,
            Departure::WithNext | Departure::OnCall => Wake::Nobody,
        }
    }

    #[cold]
    fn push_large(&mut self, mut message: PeerMessage) -> MessageBytes {
        let unacked = if message.returns_unacked() { message.clone().into_unacked() } else { Vec::new() };
        self.outgoing.push_segments(message.take_segments().unwrap_or_default());
        MessageBytes::Copied(unacked)
    }

    pub(super) fn watermark_due(&self) -> bool {
        self.watermark_due
    }

    /// Moves everything queued to `into`, which must be written out, after `watermark` if there is one.
    pub(super) fn take_queued(&mut self, watermark: Option<&[u8]>, into: &mut WriteBuffer) {
        // An urgent message has many requests, so it does not show that the link has little to do.
        if !self.is_urgent || self.queued.len() > 1 {
            self.write_sizes.note(self.queued.len());
        }
        self.writer_woken = false;
        self.is_urgent = false;
        self.outgoing.swap(into);
        if self.sent.is_empty() {
            self.head_since = self.now;
            self.head_flowed_bytes = 0;
        }
        let mut end = self.written;
        if let Some(watermark) = watermark {
            end += watermark.len() as u64;
            self.queue_watermark(watermark, end, into);
        }
        for mut exchange in self.queued.drain(..) {
            end += exchange.end;
            exchange.end = end;
            self.sent.push_back(exchange);
        }
        self.last_taken_at = self.now;
        debug_assert_eq!(end, self.written + self.unwritten as u64, "every byte belongs to a waiter");
    }

    fn queue_watermark(&mut self, watermark: &[u8], end: u64, into: &mut WriteBuffer) {
        into.push_front(watermark.to_vec());
        self.watermark_due = false;
        self.watermark_sent_at = self.now;
        self.unwritten += watermark.len();
        self.requests += 1;
        let (replies, queued_at) = (Vec::new(), self.now);
        self.sent.push_back(PendingExchange {
            recipient: None,
            replies,
            message: None,
            is_repeatable: false,
            outlasts_cut: false,
            missing: 1,
            end,
            queued_at,
        });
    }

    /// The socket accepted `count` bytes. They are activity only if the first exchange is not written out: those of
    /// later ones may just be in a buffer of this machine.
    pub(super) fn wrote(&mut self, count: usize) {
        let first_unwritten = self.sent.front().is_some_and(|exchange| exchange.end > self.written);
        self.written += count as u64;
        self.unwritten -= count;
        self.bytes_after_large = self.bytes_after_large.filter(|_| self.unwritten > 0);
        if first_unwritten {
            self.add_flow(count);
        }
    }

    /// `count` bytes were read from the socket, or written for the first exchange.
    pub(super) fn add_flow(&mut self, count: usize) {
        self.flowed_bytes += count;
        self.head_flowed_bytes += count;
    }

    /// Adds a reply to the first exchange of `sent`. If that is complete, it moves to `finished`.
    pub(super) fn handle_reply(
        &mut self,
        reply: PeerReply,
        finished: &mut Vec<FinishedExchange>,
    ) -> Result<(), UnexpectedReply> {
        let first = self.sent.front_mut().ok_or(UnexpectedReply)?;
        first.missing -= 1;
        self.requests -= 1;
        self.last_reply_at = self.now;
        if first.recipient.is_some() {
            first.replies.push(reply);
        }
        if first.missing == 0 {
            self.head_since = self.now;
            self.head_flowed_bytes = 0;
            finished.extend(self.sent.pop_front().and_then(|exchange| exchange.finish(None, self.incarnation)));
        }
        Ok(())
    }

    /// Advances the time by one tick, an eighth of the timeout.
    pub(crate) fn tick(&mut self) -> TickResult {
        self.now += 1;
        self.update_flow();
        let health = self.health();
        if health == Health::Down {
            return TickResult { health, ..TickResult::default() };
        }
        // The peer may have read older data after the last watermark, from a `HelloReply` that was written before it.
        self.watermark_due |= self.now - self.watermark_sent_at >= HEARTBEAT_TICKS;
        let unused_values = self.remote_values.take_unused();
        let needs_heartbeat = self.ends_with_notice && self.requests > 0;
        TickResult {
            finished: self.expire_overdue(),
            health,
            wake: self.wake_if_idle(),
            needs_heartbeat,
            unused_values,
        }
    }

    fn update_flow(&mut self) {
        if self.flowed_bytes >= FLOW_BYTES_MIN {
            self.last_flow_at = self.now;
        }
        if self.head_flowed_bytes >= FLOW_BYTES_MIN && !self.sent.is_empty() {
            self.head_flow_at = self.now;
        }
        self.flowed_bytes = 0;
        self.head_flowed_bytes = 0;
    }

    /// Down if the first exchange is overdue and nothing flows, or if it has been flowing for too long.
    fn health(&self) -> Health {
        if !self.sent.is_empty() && self.now - self.head_since >= TRANSFER_TICKS_MAX {
            return Health::Down;
        }
        let oldest_request_at = self.sent.front().map(|first| first.queued_at.max(self.head_flow_at));
        Health::evaluate(
            LinkState::Up,
            LivenessInputs { oldest_request_at, last_activity_at: self.last_flow_at },
            self.now,
        )
    }

    /// Ends overdue exchanges. They keep their place in the queue for the replies that may still come.
    fn expire_overdue(&mut self) -> Vec<FinishedExchange> {
        let (now, incarnation, head_flow_at) = (self.now, self.incarnation, self.head_flow_at);
        let overdue = |exchange: &&mut PendingExchange| {
            now - exchange.queued_at.max(head_flow_at) >= EXCHANGE_TIMEOUT_TICKS
                || now - exchange.queued_at >= TRANSFER_TICKS_MAX
        };
        let exchanges = self.sent.iter_mut().chain(&mut self.queued);
        exchanges.filter(overdue).filter_map(|exchange| exchange.time_out(incarnation)).collect()
    }

    /// An idle link sends a watermark. No message stays queued beyond a tick either, whatever has become of its sender.
    fn wake_if_idle(&mut self) -> Wake {
        let is_idle = self.requests == 0 && self.now - self.last_taken_at >= HEARTBEAT_TICKS;
        self.watermark_due |= is_idle;
        if is_idle || !self.queued.is_empty() { self.wake_writer() } else { Wake::Nobody }
    }

    /// The connection was reset, and a redial begins. What is queued may name large values of that connection, so it ends as not
    /// sent unless it is repeatable. What was sent ends with the redial, so that its sender finds the link either usable or down.
    pub(super) fn interrupt(&mut self) -> Vec<FinishedExchange> {
        let (repeatable, others): (Vec<_>, Vec<_>) = self.queued.drain(..).partition(|exchange| exchange.is_repeatable);
        self.sent.extend(repeatable);
        self.requests = self.sent.iter().map(|exchange| exchange.missing).sum();
        self.head_since = self.now;
        self.outgoing = WriteBuffer::default();
        self.unwritten = 0;
        self.bytes_after_large = None;
        self.remote_values = RemoteValues::default();
        others
            .into_iter()
            .filter_map(|exchange| exchange.finish(Some(LinkFault::Down), Incarnation::default()))
            .collect()
    }

    /// The redial has succeeded. Repeatable messages are queued again before all others, and keep their timeouts. The other
    /// exchanges that were sent end with `fault`. The writer must be woken.
    pub(super) fn resume(&mut self, fault: &LinkFault) -> Vec<FinishedExchange> {
        let (repeated, lost): (Vec<_>, Vec<_>) =
            self.sent.drain(..).partition(|exchange| exchange.is_repeatable && exchange.recipient.is_some());
        for mut exchange in repeated.into_iter().rev() {
            let bytes = Bytes::from(exchange.message.take().expect("a repeatable message is kept"));
            self.outgoing.push_front(bytes.to_vec());
            exchange.missing += exchange.replies.len();
            exchange.replies.clear();
            exchange.end = bytes.len() as u64;
            exchange.message = Some(MessageBytes::Shared(bytes));
            self.queued.push_front(exchange);
        }
        self.requests = self.queued.iter().map(|exchange| exchange.missing).sum();
        self.unwritten = self.outgoing.remaining();
        self.writer_woken = true;
        self.is_timer_running = false;
        self.ends_with_notice = true;
        lost.into_iter().filter_map(|exchange| exchange.finish(Some(fault.clone()), self.incarnation)).collect()
    }

    /// Takes the messages for subscribers that are neither answered nor overdue, in their order. The connection must be
    /// closed next.
    pub(super) fn take_back_for_subscribers(&mut self) -> impl Iterator<Item = PeerMessage> {
        let open = self.sent.iter_mut().chain(&mut self.queued).filter(|exchange| exchange.recipient.is_some());
        open.filter(|exchange| exchange.outlasts_cut).filter_map(|exchange| {
            let count = u32::try_from(exchange.missing + exchange.replies.len()).ok()?;
            Some(PeerMessage::taken_back(Bytes::from(exchange.message.take()?).into(), count))
        })
    }

    /// Closes the connection. Exchanges that were sent end with `fault`, the others as not sent.
    pub(crate) fn close(self, fault: &LinkFault) -> Vec<FinishedExchange> {
        debug_assert!(fault.was_sent());
        let incarnation = self.incarnation;
        let sent = self.sent.into_iter().filter_map(|exchange| exchange.finish(Some(fault.clone()), incarnation));
        let unsent = self.queued.into_iter();
        sent.chain(unsent.filter_map(|exchange| exchange.finish(Some(LinkFault::Down), Incarnation::default())))
            .collect()
    }
}

impl PendingExchange {
    /// The message, if its sender wants it back.
    fn take_unacked(&mut self) -> Option<MessageBytes> {
        self.message.take_if(|_| !self.is_repeatable)
    }

    fn finish(mut self, fault: Option<LinkFault>, incarnation: Incarnation) -> Option<FinishedExchange> {
        let replies = std::mem::take(&mut self.replies);
        let response = PeerResponse::new(incarnation, replies, fault).with_unacked(self.take_unacked());
        self.recipient.map(|recipient| FinishedExchange { recipient, response })
    }

    fn time_out(&mut self, incarnation: Incarnation) -> Option<FinishedExchange> {
        let replies = std::mem::take(&mut self.replies);
        let response =
            PeerResponse::new(incarnation, replies, Some(LinkFault::TimedOut)).with_unacked(self.take_unacked());
        self.recipient.take().map(|recipient| FinishedExchange { recipient, response })
    }
}

#[cfg(test)]
#[path = "pipeline_tests.rs"]
mod tests;
