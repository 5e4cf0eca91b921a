//! Tests of a connection's queues, tick by tick.

use bytes::Buf;
use ringkv_base::codec::DecodeLimits;
use ringkv_base::version::Version;

use tokio::sync::oneshot;

use super::*;
use crate::messages::reply_reader::ReplyReader;
use crate::{PeerRequest, encode_offer};

/// A pipeline with its writer.
struct Bench {
    pipeline: Pipeline,
    writing: WriteBuffer,
}

impl Bench {
    fn new() -> Self {
        Self { pipeline: Pipeline::new(Incarnation::new(5)), writing: WriteBuffer::default() }
    }

    /// Queues a message of `count` requests of `bytes` bytes each.
    fn push(&mut self, count: usize, bytes: usize) -> oneshot::Receiver<PeerResponse> {
        self.push_message(PeerMessage::new(), count, bytes)
    }

    /// As [`Self::push`], for a sender that wants the requests back.
    fn push_returning_unacked(&mut self, count: usize, bytes: usize) -> oneshot::Receiver<PeerResponse> {
        let mut message = PeerMessage::new();
        message.return_unacked();
        self.push_message(message, count, bytes)
    }

    fn push_message(
        &mut self,
        mut message: PeerMessage,
        count: usize,
        bytes: usize,
    ) -> oneshot::Receiver<PeerResponse> {
        for _ in 0..count {
            message.push_filler(bytes);
        }
        let (sender, receiver) = oneshot::channel();
        self.pipeline.push(message, (sender.into(), Vec::new()));
        receiver
    }

    fn take(&mut self) {
        self.pipeline.take_queued(None, &mut self.writing);
    }

    fn write(&mut self, count: usize) {
        self.writing.advance(count);
        self.pipeline.wrote(count);
    }

    fn write_out(&mut self) {
        self.take();
        self.write(self.writing.remaining());
    }

    fn reply(&mut self) -> Result<(), UnexpectedReply> {
        let mut finished = Vec::new();
        let result = self.pipeline.handle_reply(PeerReply::Ok, &mut finished);
        finished.into_iter().map(FinishedExchange::send).for_each(drop);
        result
    }

    /// Ticks until the link is dead, at most `ticks` times. Returns how many ticks it survived.
    fn tick(&mut self, ticks: u64) -> u64 {
        self.tick_with(ticks, |_| ())
    }

    fn tick_with(&mut self, ticks: u64, mut before: impl FnMut(&mut Self)) -> u64 {
        for alive in 0..ticks {
            before(self);
            let tick = self.pipeline.tick();
            tick.finished.into_iter().map(FinishedExchange::send).for_each(drop);
            if tick.health == Health::Down {
                return alive;
            }
        }
        ticks
    }
}

fn fault(receiver: &mut oneshot::Receiver<PeerResponse>) -> Option<LinkFault> {
    receiver.try_recv().ok().and_then(|response| response.fault)
}

#[test]
fn replies_go_to_messages_in_order() {
    let mut bench = Bench::new();
    let (mut one, mut two) = (bench.push(2, 5), bench.push(1, 5));
    bench.write_out();

    bench.reply().unwrap();
    assert!(one.try_recv().is_err());
    bench.reply().unwrap();
    assert_eq!(one.try_recv().unwrap().replies.len(), 2);
    assert!(two.try_recv().is_err());
    bench.reply().unwrap();
    let response = two.try_recv().unwrap();

    assert_eq!((response.replies.len(), response.fault, response.incarnation.get()), (1, None, 5));
    assert_eq!(bench.pipeline.liveness().requests, 0);
    assert_eq!(bench.reply(), Err(UnexpectedReply));
}

#[test]
fn the_writer_is_woken_once_until_it_takes_what_waits() {
    let mut bench = Bench::new();
    let push = |bench: &mut Bench| {
        let mut message = PeerMessage::new();
        message.push(&PeerRequest::Clock);
        bench.pipeline.push(message, (oneshot::channel().0.into(), Vec::new()))
    };
    assert_eq!(push(&mut bench), Wake::Writer);
    assert_eq!(push(&mut bench), Wake::Nobody);
    bench.take();
    bench.write(bench.writing.remaining());
    assert_eq!(push(&mut bench), Wake::Writer);
}

#[test]
fn the_reply_to_a_watermark_is_dropped() {
    let mut bench = Bench::new();
    let mut one = bench.push(1, 5);
    bench.pipeline.take_queued(Some(b"mark"), &mut bench.writing);
    assert_eq!(bench.writing.chunk(), b"mark");
    bench.reply().unwrap();
    assert!(one.try_recv().is_err());
    bench.reply().unwrap();
    assert!(one.try_recv().is_ok());
}

#[test]
fn a_silent_peer_is_dead_within_the_timeout() {
    let mut bench = Bench::new();
    let mut sent = bench.push(2, 5);
    bench.write_out();
    bench.reply().unwrap();
    let mut unsent = bench.push(1, 5);

    assert_eq!(bench.tick(100), EXCHANGE_TIMEOUT_TICKS - 1);

    let finished = bench.pipeline.close(&LinkFault::TimedOut);
    finished.into_iter().map(FinishedExchange::send).for_each(drop);
    let response = sent.try_recv().unwrap();
    assert_eq!((response.replies.len(), response.fault), (1, Some(LinkFault::TimedOut)));
    assert_eq!(fault(&mut unsent), Some(LinkFault::Down));
}

#[test]
fn an_offered_value_is_no_record_if_the_link_breaks_before_the_other_replies() {
    let mut offer = Vec::new();
    encode_offer(9, 2 << 20, (Version::default(), None), crate::Format::String, &mut offer);
    let mut reader = ReplyReader::new(DecodeLimits::default());
    reader.buffer().extend_from_slice(&offer);
    let reply = reader.next().unwrap().unwrap();

    let mut bench = Bench::new();
    let mut receiver = bench.push(2, 5);
    bench.write_out();
    let mut finished = Vec::new();
    bench.pipeline.handle_reply(reply, &mut finished).unwrap();
    assert!(finished.is_empty() && bench.pipeline.has_partial_response());
    finished = bench.pipeline.close(&LinkFault::Lost(String::new()));
    finished.into_iter().map(FinishedExchange::send).for_each(drop);

    let response = receiver.try_recv().unwrap();
    assert_eq!(response.fault, Some(LinkFault::Lost(String::new())));
    // Reads and catch-up take a record without a value for a tombstone, but a refusal for a missing reply.
    assert!(matches!(response.replies[..], [PeerReply::Refused(_)]), "{response:?}");
}

#[test]
fn writes_into_a_buffer_are_no_activity() {
    let mut bench = Bench::new();
    let _first = bench.push(1, 5);
    bench.write_out();
    let alive = bench.tick_with(100, |bench| {
        let _next = bench.push(1, 2 * FLOW_BYTES_MIN);
        bench.write_out();
    });
    assert_eq!(alive, EXCHANGE_TIMEOUT_TICKS - 1);
}

#[test]
fn a_large_request_may_take_longer_and_so_may_those_behind_it() {
    let mut bench = Bench::new();
    let mut large = bench.push(1, 20 * FLOW_BYTES_MIN);
    let mut behind = bench.push(1, 5);
    bench.take();

    assert_eq!(bench.tick_with(19, |bench| bench.write(FLOW_BYTES_MIN)), 19);
    bench.write(bench.writing.remaining());
    bench.reply().unwrap();
    bench.reply().unwrap();

    assert_eq!((large.try_recv().unwrap().fault, behind.try_recv().unwrap().fault), (None, None));
    assert_eq!(bench.pipeline.liveness().requests, 0);
}

#[test]
fn exchanges_behind_a_stalled_large_request_time_out_as_usual() {
    let mut bench = Bench::new();
    let _large = bench.push(1, 20 * FLOW_BYTES_MIN);
    bench.take();
    bench.tick_with(5, |bench| bench.write(FLOW_BYTES_MIN));
    assert_eq!(bench.tick(100), EXCHANGE_TIMEOUT_TICKS - 1);
}

#[test]
fn a_large_reply_may_take_longer_but_not_for_ever() {
    let mut bench = Bench::new();
    let mut large = bench.push(1, 5);
    bench.write_out();
    let alive = bench.tick_with(1000, |bench| bench.pipeline.add_flow(FLOW_BYTES_MIN));
    assert_eq!(alive, TRANSFER_TICKS_MAX - 1);
    assert!(large.try_recv().is_err());
}

#[test]
fn a_trickle_is_no_flow() {
    let mut bench = Bench::new();
    let _one = bench.push(1, 5);
    bench.write_out();
    assert_eq!(bench.tick_with(100, |bench| bench.pipeline.add_flow(FLOW_BYTES_MIN - 6)), EXCHANGE_TIMEOUT_TICKS - 1);
}

#[test]
fn flow_of_a_finished_exchange_gives_the_next_no_time() {
    let mut bench = Bench::new();
    let _large = bench.push(1, 5);
    bench.write_out();
    bench.tick_with(5, |bench| bench.pipeline.add_flow(FLOW_BYTES_MIN));
    let mut small = bench.push(1, 5);
    bench.write_out();
    bench.pipeline.add_flow(FLOW_BYTES_MIN);
    bench.reply().unwrap();

    assert_eq!(bench.tick(EXCHANGE_TIMEOUT_TICKS - 1), EXCHANGE_TIMEOUT_TICKS - 1);
    assert!(small.try_recv().is_err());
    bench.tick(1);

    assert_eq!(fault(&mut small), Some(LinkFault::TimedOut));
}

#[test]
fn an_idle_link_sends_a_watermark() {
    let mut bench = Bench::new();
    let wakes: Vec<bool> = (0..=HEARTBEAT_TICKS).map(|_| bench.pipeline.tick().wake == Wake::Writer).collect();
    assert_eq!(wakes, [false, false, false, true, false]);
    assert!(bench.pipeline.watermark_due());
    bench.pipeline.take_queued(Some(b"mark"), &mut bench.writing);
    assert!(!bench.pipeline.watermark_due());
    assert_eq!(bench.tick(100), EXCHANGE_TIMEOUT_TICKS - 1);
}

#[test]
fn a_busy_link_repeats_its_watermark() {
    let mut bench = Bench::new();
    for tick in 1..=HEARTBEAT_TICKS {
        let _exchange = bench.push(1, 5);
        bench.write_out();
        bench.reply().unwrap();
        assert_eq!(bench.pipeline.tick().wake, Wake::Nobody, "it is not idle");
        assert_eq!(bench.pipeline.watermark_due(), tick == HEARTBEAT_TICKS);
    }
    bench.pipeline.take_queued(Some(b"mark"), &mut bench.writing);
    assert!(!bench.pipeline.watermark_due());
}

#[test]
fn small_messages_may_wait_behind_a_large_one() {
    let mut bench = Bench::new();
    let _large = bench.push(1, LARGE_BULK_BYTES);
    assert!(bench.pipeline.has_room(100));
    let _small = bench.push(1, 100);
    assert!(!bench.pipeline.has_room(100), "no more than that");
    bench.write_out();
    assert!(bench.pipeline.has_room(100));
    let _other = bench.push(1, 100);
    assert!(!bench.pipeline.has_room(100), "nothing large waits any more");
}

#[test]
fn the_queue_is_bounded_until_it_is_written() {
    let mut bench = Bench::new();
    let _one = bench.push(1, 99);
    assert!(bench.pipeline.has_room(100));
    let _two = bench.push(1, 1000);
    assert!(!bench.pipeline.has_room(100));
    bench.take();
    bench.write(999);
    assert!(!bench.pipeline.has_room(100));
    bench.write(1);
    assert!(bench.pipeline.has_room(100));
}

/// How many bytes of requests the response returns.
fn unacked_bytes(receiver: &mut oneshot::Receiver<PeerResponse>) -> Option<usize> {
    receiver.try_recv().ok()?.unacked.map(|bytes| bytes.len())
}

#[test]
fn unacked_bytes_come_back_with_a_fault_and_only_then() {
    let mut bench = Bench::new();
    let mut answered = bench.push_returning_unacked(1, 10);
    let mut partial = bench.push_returning_unacked(2, 10);
    let mut large = bench.push_returning_unacked(1, 200_000);
    let mut unwanted = bench.push(1, 10);
    bench.write_out();
    assert_eq!(bench.reply(), Ok(()));
    assert_eq!(bench.reply(), Ok(()));
    let mut unsent = bench.push_returning_unacked(1, 10);
    let finished = bench.pipeline.close(&LinkFault::Lost(String::new()));
    for finished in finished {
        assert_eq!(finished.send(), None, "somebody waits");
    }

    assert_eq!(unacked_bytes(&mut answered), None);
    assert_eq!(unacked_bytes(&mut partial), Some(20), "the answered request too");
    assert_eq!(unacked_bytes(&mut large), Some(200_000));
    assert_eq!(unacked_bytes(&mut unwanted), None);
    assert_eq!(unacked_bytes(&mut unsent), Some(10));
}

#[test]
fn unacked_bytes_are_returned_if_nobody_waits_for_the_response() {
    let mut bench = Bench::new();
    let _before: Vec<_> = (0..=EXCHANGE_TIMEOUT_TICKS).map(|_| bench.push(1, 10)).collect();
    drop(bench.push_returning_unacked(2, 10));
    drop(bench.push(2, 10));
    bench.write_out();
    let mut reported = Vec::new();
    for _ in 0..EXCHANGE_TIMEOUT_TICKS {
        bench.pipeline.add_flow(FLOW_BYTES_MIN);
        bench.reply().unwrap();
        reported.extend(bench.pipeline.tick().finished.into_iter().filter_map(FinishedExchange::send));
    }
    let [response] = reported.as_slice() else { panic!("once: {reported:?}") };
    assert_eq!((response.unacked.as_ref().map(|bytes| bytes.len()), response.replies.len()), (Some(20), 0));
    assert_eq!(response.fault, Some(LinkFault::TimedOut));
}

#[test]
fn a_message_coalesces_until_the_writer_takes_it_or_it_is_long() {
    let mut bench = Bench::new();
    assert!(!bench.pipeline.can_piggyback(), "nothing leaves");
    let _first = bench.push(1, 100);
    assert!(bench.pipeline.can_piggyback());
    let _second = bench.push(1, COALESCED_BYTES_MAX);
    assert!(!bench.pipeline.can_piggyback(), "it is long");

    bench.take();
    let _third = bench.push(1, 100);
    assert!(!bench.pipeline.can_piggyback(), "the socket takes nothing");
    bench.write(bench.writing.remaining());
    assert!(bench.pipeline.can_piggyback(), "the third leaves next");
    bench.write_out();
    assert!(!bench.pipeline.can_piggyback(), "it has left");
}

#[test]
fn only_what_was_queued_before_is_urgent() {
    let mut bench = Bench::new();
    assert!(!bench.pipeline.send_now());
    let _one = bench.push(1, 10);
    assert_eq!(bench.pipeline.joinable_messages(), Some(1), "nothing had been queued");
    assert!(!bench.pipeline.send_now(), "the writer has been woken");
    assert_eq!(bench.pipeline.joinable_messages(), None);
    bench.take();
    let _other = bench.push(1, 10);
    assert_eq!(bench.pipeline.joinable_messages(), Some(1), "the writer has taken what was");
}

#[test]
fn a_message_waits_for_the_next_one_or_for_the_timer() {
    let mut bench = Bench::new();
    let push = |bench: &mut Bench, departure| {
        let message = PeerMessage::from(PeerRequest::Heartbeat).departing(departure);
        bench.pipeline.push(message, (oneshot::channel().0.into(), Vec::new()))
    };
    assert_eq!([Departure::WithNext; 2].map(|departure| push(&mut bench, departure)), [Wake::Timer, Wake::Nobody]);
    assert!(!bench.pipeline.send_now());
    assert_eq!(push(&mut bench, Departure::OnCall), Wake::Nobody);
    assert!(bench.pipeline.send_now());
    bench.write_out();
    bench.pipeline.end_wait_for_next();
    assert!(!bench.pipeline.send_now(), "they have left");

    assert_eq!(push(&mut bench, Departure::WithNext), Wake::Timer);
    bench.pipeline.end_wait_for_next();
    assert!(bench.pipeline.send_now());
    assert_eq!(bench.pipeline.tick().wake, Wake::Writer, "nobody has written it");
}

#[test]
fn a_tick_asks_for_the_replies_to_notices() {
    let mut bench = Bench::new();
    let resolve = crate::TransactionRequest::Resolve { ballot: Version::default(), has_settled: false };
    let _notice = bench.push_message(PeerRequest::Transaction(resolve).into(), 0, 0);
    bench.write_out();
    assert!(bench.pipeline.tick().needs_heartbeat);
    let _request = bench.push(1, 10);
    assert!(!bench.pipeline.tick().needs_heartbeat, "the reply to this request brings the other one");
}

#[test]
fn after_a_redial_repeatable_messages_go_first_and_the_others_have_ended() {
    let mut bench = Bench::new();
    let fault = LinkFault::Lost("reset".to_owned());
    let mut repeated = bench.push_message(PeerMessage::new().repeatable(), 2, 10);
    let mut lost = bench.push(1, 100);
    bench.write_out();
    bench.reply().unwrap();
    let mut unsent = bench.push(1, 1000);

    bench.pipeline.interrupt().into_iter().map(FinishedExchange::send).for_each(drop);
    assert_eq!(unsent.try_recv().unwrap().fault, Some(LinkFault::Down));
    assert!(lost.try_recv().is_err());
    let mut later = bench.push(1, 1);
    bench.pipeline.resume(&fault).into_iter().map(FinishedExchange::send).for_each(drop);
    assert_eq!(lost.try_recv().unwrap().fault, Some(fault));

    bench.take();
    assert_eq!(bench.writing.remaining(), 21);
    bench.write(21);
    (0..2).for_each(|_| bench.reply().unwrap());
    assert_eq!(repeated.try_recv().unwrap().replies, [PeerReply::Ok, PeerReply::Ok]);
    assert!(later.try_recv().is_err());
    bench.reply().unwrap();
    assert_eq!(later.try_recv().unwrap().fault, None);
    assert_eq!(bench.pipeline.liveness().requests, 0);
}

#[test]
fn a_message_that_has_waited_for_a_failed_redial_was_not_sent() {
    let mut bench = Bench::new();
    assert!(bench.pipeline.interrupt().is_empty());
    let mut waiting = bench.push_message(PeerMessage::new().repeatable(), 1, 1);
    bench.pipeline.close(&LinkFault::TimedOut).into_iter().map(FinishedExchange::send).for_each(drop);
    assert_eq!(
        waiting.try_recv().unwrap(),
        PeerResponse::new(Incarnation::default(), Vec::new(), Some(LinkFault::Down))
    );
}
