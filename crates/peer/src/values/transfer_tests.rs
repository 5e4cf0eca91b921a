//! Transfers chunk by chunk, without a link.

use ringkv_base::time::UnixMs;
use ringkv_base::version::{Hlc, Incarnation, Version};

use super::*;
use crate::LinkFault;
use crate::testing::decode_requests;

/// The transfers of a connection, and the values that its peer has.
#[derive(Default)]
struct Bench {
    transfers: Transfers,
    remote: RemoteValues,
}

fn version(hlc: u64) -> Version {
    Version::new(Hlc(hlc), ringkv_base::ring::NodeNumber(1), Incarnation::FIRST)
}

fn response(reply: PeerReply) -> PeerResponse {
    PeerResponse { incarnation: Incarnation::FIRST, replies: vec![reply], fault: None, unacked: None }
}

fn fault() -> PeerResponse {
    PeerResponse { incarnation: Incarnation::FIRST, replies: vec![], fault: Some(LinkFault::TimedOut), unacked: None }
}

fn record(hlc: u64, value: Option<&[u8]>) -> PeerReply {
    let value = value.map(Bytes::copy_from_slice);
    PeerReply::Record(ReadRecord { version: version(hlc), expires_at: Some(UnixMs(5)), value: value.map(Into::into) })
}

fn offer(number: u64, hlc: u64, bytes: usize) -> ValueOffer {
    let PeerReply::Record(record) = record(hlc, None) else { unreachable!("that is a record") };
    ValueOffer { format: crate::Format::String, number, bytes, record }
}

/// The placeholder for the value of this number.
fn placeholder(number: u64) -> PeerReply {
    offer(number, 0, 0).placeholder()
}

impl Bench {
    fn put(&mut self, value: &Bytes) -> oneshot::Receiver<RemoteValueGuard> {
        let (done, arrived) = oneshot::channel();
        self.transfers.add(Transfer::put(value.clone(), done), &mut self.remote);
        arrived
    }

    fn get(&mut self, replies: Vec<PeerReply>, offers: &mut Vec<ValueOffer>) -> oneshot::Receiver<PeerResponse> {
        let (sender, receiver) = oneshot::channel();
        let response = PeerResponse { incarnation: Incarnation::FIRST, replies, fault: None, unacked: None };
        let transfer =
            Transfer::get(FinishedExchange::new(sender.into(), response), offers).expect("something is missing");
        self.transfers.add(transfer, &mut self.remote);
        receiver
    }

    /// The ticket and the arguments of the next message.
    fn next(&mut self) -> Option<(u64, Vec<Vec<u8>>)> {
        let (ticket, mut message) = self.transfers.next_message()?;
        let bytes = match message.take_segments() {
            Some(segments) => segments.concat(),
            None => message.bytes().to_vec(),
        };
        let decoded = decode_requests(&bytes);
        let arguments = decoded.iter().flat_map(|request| request.args().map(<[u8]>::to_vec).collect::<Vec<_>>());
        Some((ticket, arguments.collect()))
    }
}

#[test]
fn a_value_arrives_when_its_last_chunk_was_taken() {
    let (mut bench, value) = (Bench::default(), Bytes::from(vec![b'v'; 2 * CHUNK_BYTES + 1]));
    let mut arrived = bench.put(&value);
    let messages: Vec<_> = std::iter::from_fn(|| bench.next()).collect();
    assert_eq!(messages.iter().map(|(_, words)| words[4].len()).collect::<Vec<_>>(), [CHUNK_BYTES, CHUNK_BYTES, 1]);
    for (taken, (ticket, _)) in messages.into_iter().enumerate() {
        let completed = bench.transfers.handle_response(ticket, response(PeerReply::Ok));
        assert_eq!(completed.is_some(), taken == 2);
        if let Some(TransferOutcome::Delivered(DeliveredValue { number, guard, done })) = completed {
            bench.remote.complete(number);
            done.send(guard).unwrap();
        }
    }
    let guard = arrived.try_recv().unwrap();
    assert!(bench.remote.number_of(&value).is_some() && bench.remote.take_unused().is_empty());
    drop(guard);
    assert_eq!(bench.remote.take_unused().len(), 1);
}

#[test]
fn a_chunk_that_is_not_taken_ends_its_value_and_no_other() {
    let (mut bench, value) = (Bench::default(), Bytes::from(vec![b'v'; 2 * CHUNK_BYTES]));
    let (mut one, mut other) = (bench.put(&value), bench.put(&value));
    let (first, second) = (bench.next().unwrap().0, bench.next().unwrap().0);
    assert_ne!(first, second, "they take turns");
    assert!(bench.transfers.handle_response(first, fault()).is_none());
    assert!(one.try_recv().is_err_and(|error| error == oneshot::error::TryRecvError::Closed));
    assert!(bench.transfers.handle_response(second, response(PeerReply::Ok)).is_none());
    assert_eq!(other.try_recv().unwrap_err(), oneshot::error::TryRecvError::Empty);
    assert_eq!(bench.next().map(|(ticket, _)| ticket), Some(second));
    assert_eq!(bench.remote.take_unused().len(), 1, "the peer may forget the one");
}

#[test]
fn abandoned_transfers_end() {
    let (mut bench, value) = (Bench::default(), Bytes::from(vec![b'v'; 2 * CHUNK_BYTES]));
    drop(bench.put(&value));
    assert!(bench.next().is_none());
    drop(bench.get(vec![placeholder(9)], &mut vec![offer(9, 3, 10)]));
    assert_eq!(bench.next().unwrap().1, [b"RVALUE".as_slice(), b"DECLINE", b"9"]);
    assert!(bench.next().is_none());
}

#[test]
fn releases_are_repeated_until_they_are_acknowledged() {
    let (mut bench, value) = (Bench::default(), Bytes::from(vec![b'v'; 10]));
    drop(bench.put(&value));
    assert!(bench.next().is_none(), "nobody waits");
    let requests = bench.remote.take_unused();
    bench.transfers.add(Transfer::release(requests.clone()), &mut bench.remote);
    let (ticket, words) = bench.next().unwrap();
    assert_eq!(words[..2], [b"RVALUE".as_slice(), b"DROP"]);
    assert!(bench.next().is_none(), "once at a time");
    let Some(TransferOutcome::Unsent(unsent)) = bench.transfers.handle_response(ticket, fault()) else {
        panic!("it is lost")
    };
    bench.remote.send_later(unsent);
    assert_eq!(bench.remote.take_unused(), requests);

    bench.transfers.add(Transfer::release(requests), &mut bench.remote);
    let ticket = bench.next().unwrap().0;
    assert!(bench.transfers.handle_response(ticket, response(PeerReply::Ok)).is_none());
    assert!(bench.next().is_none() && bench.remote.take_unused().is_empty());
}

#[test]
fn a_late_chunk_is_not_taken_for_the_reply_to_a_decline() {
    let mut bench = Bench::default();
    let got = bench.get(vec![placeholder(9)], &mut vec![offer(9, 3, 3 * CHUNK_BYTES)]);
    let old_ticket = bench.next().unwrap().0;
    drop(got);
    let (declining, words) = bench.next().unwrap();
    assert_eq!(words, [b"RVALUE".as_slice(), b"DECLINE", b"9"]);
    assert!(bench.transfers.handle_response(old_ticket, response(record(3, Some(b"part")))).is_none());
    let unsent = bench.transfers.handle_response(declining, fault());
    assert!(
        matches!(unsent, Some(TransferOutcome::Unsent(requests)) if requests == [ValueRequest::Decline { number: 9 }])
    );
}

#[test]
fn replies_get_the_values_that_they_lack() {
    let (mut bench, first) = (Bench::default(), vec![b'a'; CHUNK_BYTES + 1]);
    let mut offers = vec![offer(1, 3, first.len()), offer(2, 4, 2), offer(3, 5, 2)];
    let replies = vec![placeholder(1), PeerReply::Missing, record(7, None), placeholder(2)];
    let mut got = bench.get(replies, &mut offers);
    assert_eq!(offers, [offer(3, 5, 2)], "that one is for others");
    for chunk in [&first[..CHUNK_BYTES], &first[CHUNK_BYTES..]] {
        let (ticket, words) = bench.next().unwrap();
        assert_eq!(words, [b"RVALUE".as_slice(), b"GET", b"1", chunk.len().to_string().as_bytes()]);
        assert!(got.try_recv().is_err());
        bench.transfers.handle_response(ticket, response(record(3, Some(chunk))));
    }
    let (ticket, words) = bench.next().unwrap();
    assert_eq!(words, [b"RVALUE".as_slice(), b"GET", b"2", b"2"]);
    bench.transfers.handle_response(ticket, response(record(4, Some(b"bb"))));
    let replies = got.try_recv().unwrap().replies;
    assert_eq!(replies, [record(3, Some(&first)), PeerReply::Missing, record(7, None), record(4, Some(b"bb"))]);
}

#[test]
fn a_value_that_does_not_arrive_is_refused_and_declined() {
    for reply in [fault(), response(PeerReply::Refused("ERR gone".into())), response(record(8, Some(b"x")))] {
        let mut bench = Bench::default();
        let mut got = bench.get(vec![PeerReply::Ok, placeholder(1)], &mut vec![offer(1, 3, 2)]);
        let (ticket, _) = bench.next().unwrap();
        bench.transfers.handle_response(ticket, reply);
        let response = got.try_recv().unwrap();
        assert!(matches!(&response.replies[..], [PeerReply::Ok, PeerReply::Refused(_)]) && response.fault.is_none());
        assert_eq!(bench.next().unwrap().1, [b"RVALUE".as_slice(), b"DECLINE", b"1"]);
    }
}

#[test]
fn a_connection_that_ends_leaves_nobody_waiting() {
    let mut bench = Bench::default();
    let mut got = bench.get(vec![placeholder(1)], &mut vec![offer(1, 3, 2)]);
    drop(bench);
    assert!(matches!(got.try_recv().unwrap().replies[..], [PeerReply::Refused(_)]));
}

#[test]
fn replies_that_lack_nothing_are_left_alone() {
    let (sender, _receiver) = oneshot::channel();
    let finished = FinishedExchange::new(sender.into(), response(record(3, None)));
    let mut offers = vec![offer(1, 4, 2)];
    assert!(Transfer::get(finished, &mut offers).is_err());
    assert_eq!(offers.len(), 1);
}

#[test]
fn a_chunk_of_zeros_is_only_named() {
    let value = Bytes::from([vec![0; 2 * CHUNK_BYTES], vec![0, 1]].concat());
    let mut bench = Bench::default();
    let _arrived = bench.put(&value);
    for word in ["ZEROS", "ZEROS", "PUT"] {
        assert!(bench.next().unwrap().1.contains(&word.into()), "{word}");
    }
    assert!(bench.next().is_none());
}
