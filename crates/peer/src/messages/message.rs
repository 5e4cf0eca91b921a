//! The requests that go to one peer together.
//!
//! They are encoded where they are created, so that handing the message to the link only moves bytes. Large values are
//! not copied: the message shares their memory, and the link decides how to send them (see `values`).
//!
//! A message takes only [`PeerRequest`]s. The frequent ones can also be put together from parts that were encoded once for
//! several peers.

use std::time::Duration;

use bytes::Bytes;
use ringkv_base::codec::{LARGE_BULK_BYTES, reply};
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::record::Record;
use ringkv_base::version::Version;
use smallvec::SmallVec;

use super::request;
use super::value_request::{ValueRequest, encode_use};
use crate::{BatchedWrite, ConditionalWrite, PeerRequest, ReadResults, ServerRequest, StepWriter};

/// How long a message with [`Departure::WithNext`] waits. A tick would be too long, since other updates may wait for it.
pub(crate) const WAIT_FOR_NEXT_MAX: Duration = Duration::from_millis(1);

/// When a message leaves. It takes all with it that were queued before.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Departure {
    /// Once the tasks that are ready have added their messages.
    #[default]
    Soon,
    /// When its sender calls [`send_now`](crate::NodeCommunicator::send_now), which it has to do at once.
    OnCall,
    /// With the next message, or after a millisecond.
    WithNext,
}

/// Encoded requests to one peer.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a choice of its own")]
pub struct PeerMessage {
    bytes: Vec<u8>,
    /// Values that belong between these bytes, in order. Boxed, because hardly any message has one.
    large: Option<Box<LargeValues>>,
    /// Requests in `bytes`.
    count: u32,
    /// Whether one of them is a [notice](PeerRequest::is_notice).
    has_notices: bool,
    departure: Departure,
    /// Whether the sender wants the bytes back if not all requests are answered.
    returns_unacked: bool,
    /// Whether later messages may overtake this one while its large values are being transferred.
    allows_reordering: bool,
    /// Whether it keeps its place among the messages for subscribers (`values/publish_queue.rs`).
    keeps_publish_order: bool,
    /// Whether it is sent again if a reset leaves it without all its replies.
    is_repeatable: bool,
}

/// Values that are sent without being copied.
type LargeValues = SmallVec<[LargeValue; 1]>;

/// A value that belongs between the other bytes of a message.
#[derive(Clone, PartialEq, Eq, Debug)]
struct LargeValue {
    value: Bytes,
    /// The value's place in the message's `bytes`.
    at: usize,
    /// Where its request begins, and which argument of that request it is.
    request_start: usize,
    argument: usize,
}

/// The index of the value among the arguments of a new write, after the command name and the key.
const WRITE_VALUE_INDEX: usize = 2;
const EMPTY_BULK: &[u8] = b"$0\r\n\r\n";

impl PeerMessage {
    /// An empty message.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// An empty message with room for `bytes` bytes.
    #[must_use]
    pub fn with_capacity(bytes: usize) -> Self {
        Self { bytes: Vec::with_capacity(bytes), ..Self::default() }
    }

    /// Appends a request.
    pub fn push(&mut self, request: &PeerRequest<'_>) {
        request.encode(&mut self.bytes);
        self.count += 1;
        self.has_notices |= request.is_notice();
    }

    /// The same message with another time of departure.
    #[must_use]
    pub fn departing(self, departure: Departure) -> Self {
        Self { departure, ..self }
    }

    pub(crate) fn departure(&self) -> Departure {
        self.departure
    }

    /// Whether the peer may keep its replies until a later request needs one.
    pub(crate) fn has_notices(&self) -> bool {
        self.has_notices
    }

    /// Appends a new write ([`PeerRequest::Write`]). A large value is not copied: the message shares its memory.
    pub fn push_write(&mut self, record: Record<'_, &Bytes>, version: Version) {
        let Record { key, value, expires_at } = record;
        if value.len() < LARGE_BULK_BYTES {
            return self.push(&PeerRequest::Write { record: Record::new(key, Some(value), expires_at), version });
        }
        let (request_start, argument) = (self.bytes.len(), WRITE_VALUE_INDEX);
        let at = request::encode_set_without_value(value.len(), (key, version, expires_at), &mut self.bytes);
        self.large.get_or_insert_default().push(LargeValue { value: value.clone(), at, request_start, argument });
        self.count += 1;
    }

    /// Appends a request whose last arguments are `last`. In `request` these are empty. Large ones are not copied.
    pub fn push_with_args(&mut self, request: &PeerRequest<'_>, last: &[Bytes]) {
        let begin = self.bytes.len();
        self.push(request);
        self.bytes.truncate(self.bytes.len() - last.len() * EMPTY_BULK.len());
        let (arguments, _) = read_array_header(&self.bytes[begin..]);
        for (argument, value) in (arguments - last.len()..).zip(last) {
            if value.len() < LARGE_BULK_BYTES {
                reply::bulk(&mut self.bytes, value);
                continue;
            }
            reply::bulk_header(&mut self.bytes, value.len());
            let (value, at) = (value.clone(), self.bytes.len());
            self.large.get_or_insert_default().push(LargeValue { value, at, request_start: begin, argument });
            reply::line_end(&mut self.bytes);
        }
    }

    /// The complete message, which the link sends again if a reset leaves it without all its replies. So it must do no harm if it
    /// is served twice. One with large values is not sent again, since these belong to the connection.
    #[must_use]
    pub fn repeatable(self) -> Self {
        debug_assert!(!self.returns_unacked, "the link keeps its bytes for one purpose");
        Self { is_repeatable: !self.has_large() && !is_on(Mutation::ResetRepeatsNothing), ..self }
    }

    pub(crate) fn is_repeatable(&self) -> bool {
        self.is_repeatable
    }

    /// Lets later messages overtake this one, which then may leave once its large values have arrived.
    pub fn allow_reordering(&mut self) {
        self.allows_reordering = true;
    }

    /// Lets it leave only after the earlier messages with this mark, and once its large values have arrived. Messages without the
    /// mark may overtake it.
    pub fn keep_publish_order(&mut self) {
        self.keeps_publish_order = true;
    }

    #[inline]
    pub(crate) fn keeps_publish_order(&self) -> bool {
        self.keeps_publish_order
    }

    /// Whether a link that is down for a moment holds it (`transport/held_messages.rs`).
    #[inline]
    pub(crate) fn outlasts_cut(&self) -> bool {
        self.is_repeatable && self.keeps_publish_order
    }

    /// A message that [outlasts a cut](Self::outlasts_cut), from the `bytes` of its `count` requests.
    pub(crate) fn taken_back(bytes: Vec<u8>, count: u32) -> Self {
        Self { bytes, count, is_repeatable: true, keeps_publish_order: true, ..Self::default() }
    }

    pub(crate) fn allows_reordering(&self) -> bool {
        self.allows_reordering
    }

    /// The large values of its requests.
    pub(crate) fn large_values(&self) -> impl Iterator<Item = &Bytes> {
        self.large.iter().flat_map(|large| large.iter()).map(|large| &large.value)
    }

    /// The request that sends a chunk of a large value. The chunk is not copied.
    pub(crate) fn value_chunk(number: u64, bytes: usize, chunk: Bytes) -> Self {
        let mut message = Self::new();
        message.push(&PeerRequest::Value(ValueRequest::Put { number, bytes, chunk: b"" }));
        message.bytes.truncate(message.bytes.len() - EMPTY_BULK.len());
        reply::bulk_header(&mut message.bytes, chunk.len());
        let at = message.bytes.len();
        reply::line_end(&mut message.bytes);
        message.large.get_or_insert_default().push(LargeValue { value: chunk, at, request_start: 0, argument: 0 });
        message
    }

    /// Appends a [`PeerRequest::Write`] of a `record` from [`BatchedWrite::encode_record`].
    #[inline]
    pub fn push_single_write(&mut self, record: &[u8], version: Version) {
        BatchedWrite::encode_single(record, version, &mut self.bytes);
        self.count += 1;
    }

    /// Appends a [`PeerRequest::WriteMany`]. `add_records` appends one from [`BatchedWrite::encode_record`] for each version.
    #[inline]
    pub fn push_writes(
        &mut self,
        versions: impl ExactSizeIterator<Item = Version> + Clone,
        add_records: impl FnOnce(&mut Vec<u8>),
    ) {
        BatchedWrite::encode_head(versions, &mut self.bytes);
        add_records(&mut self.bytes);
        self.count += 1;
    }

    /// Appends the request that reads `count` keys from [`ReadResults::encode_key`].
    #[inline]
    pub fn push_reads(&mut self, count: usize, marks: &[u8], keys: &[u8]) {
        ReadResults::encode_request(count, marks, keys, &mut self.bytes);
        self.count += 1;
    }

    /// Appends the request for `count` encoded [`ConditionalWrite`]s.
    #[inline]
    pub fn push_conditional_writes(&mut self, count: usize, entries: &[u8]) {
        ConditionalWrite::encode_request(count, entries, &mut self.bytes);
        self.count += 1;
    }

    /// Appends the request for the steps that were collected.
    pub fn push_steps(&mut self, steps: &mut StepWriter) {
        steps.finish(&mut self.bytes);
        self.count += 1;
    }

    /// Appends an encoded [`PeerRequest::Copy`], as a hint keeps it.
    pub fn push_hint(&mut self, copy: &[u8]) {
        debug_assert!(copy[read_array_header(copy).1..].starts_with(b"$5\r\nRCOPY\r\n"));
        self.bytes.extend_from_slice(copy);
        self.count += 1;
    }

    /// Appends the last request of `other`, which begins at `start` in its [`bytes`](Self::bytes) and has no large values.
    #[inline]
    pub fn push_last_of(&mut self, other: &Self, start: usize) {
        self.bytes.extend_from_slice(&other.bytes[start..]);
        self.count += 1;
    }

    /// Appends so many bytes in place of a request.
    #[cfg(test)]
    pub(crate) fn push_filler(&mut self, bytes: usize) {
        self.bytes.resize(self.bytes.len() + bytes, b'x');
        self.count += 1;
    }

    /// Has the link return the requests if not all of them are answered: in
    /// [`PeerResponse::unacked`](crate::PeerResponse::unacked), or, if nobody waits for the response, to
    /// [`LocalNode::message_unacked`](crate::LocalNode::message_unacked).
    pub fn return_unacked(&mut self) {
        self.returns_unacked = true;
    }

    /// The number of requests.
    #[must_use]
    pub fn len(&self) -> usize {
        self.count as usize
    }

    /// Whether there is no request.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The encoded requests without the large values.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The encoded requests in segments, with all values in their places. `None` if there are no large values.
    #[inline]
    pub(crate) fn take_segments(&mut self) -> Option<Vec<Bytes>> {
        self.large.take().map(|large| self.split_at_values(*large))
    }

    /// Whether there are large values, which are sent without being copied.
    #[inline]
    #[must_use]
    pub fn has_large(&self) -> bool {
        self.large.is_some()
    }

    /// Replaces the large values by the numbers under which the peer knows them. `None`, and nothing has changed, if
    /// one has no number.
    #[cold]
    pub(crate) fn refer_to_values(&mut self, number_of: impl Fn(&Bytes) -> Option<u64>) -> Option<()> {
        let large = self.large.as_deref()?;
        let numbers: SmallVec<[u64; 1]> = large.iter().map(|large| number_of(&large.value)).collect::<Option<_>>()?;
        let (mut bytes, mut from, mut numbers) = (Vec::with_capacity(self.bytes.len()), 0, numbers.into_iter());
        for of_request in large.chunk_by(|one, next| one.request_start == next.request_start) {
            let request = of_request[0].request_start;
            let places: SmallVec<[(u64, usize); 1]> =
                numbers.by_ref().zip(of_request.iter().map(|large| large.argument)).take(of_request.len()).collect();
            let (arguments, head_bytes) = read_array_header(&self.bytes[request..]);
            bytes.extend_from_slice(&self.bytes[from..request]);
            encode_use(&places, arguments, &mut bytes);
            from = request + head_bytes;
            for LargeValue { value, at, .. } in of_request {
                bytes.extend_from_slice(&self.bytes[from..at - bulk_header_bytes(value.len())]);
                reply::bulk_header(&mut bytes, 0);
                from = *at;
            }
        }
        bytes.extend_from_slice(&self.bytes[from..]);
        (self.bytes, self.large) = (bytes, None);
        Some(())
    }

    #[cold]
    fn split_at_values(&mut self, large: LargeValues) -> Vec<Bytes> {
        let small = Bytes::from(std::mem::take(&mut self.bytes));
        let (mut segments, mut from) = (Vec::with_capacity(2 * large.len() + 1), 0);
        for LargeValue { at, value, .. } in large {
            segments.extend([small.slice(from..at), value]);
            from = at;
        }
        segments.push(small.slice(from..));
        segments
    }

    pub(crate) fn returns_unacked(&self) -> bool {
        self.returns_unacked
    }

    /// The encoded requests, with all values.
    #[inline]
    pub(crate) fn into_bytes(mut self) -> Vec<u8> {
        match self.take_segments() {
            None => self.bytes,
            Some(segments) => segments.concat(),
        }
    }

    /// The encoded requests, to be returned to the sender. Without large values, which would have to be copied: a
    /// replica that lacks one gets it by anti-entropy.
    pub(crate) fn into_unacked(mut self) -> Vec<u8> {
        if self.has_large() {
            // No value ever has the number 0.
            self.refer_to_values(|_| Some(0));
        }
        self.bytes
    }
}

impl From<ServerRequest<'_>> for PeerMessage {
    fn from(request: ServerRequest<'_>) -> Self {
        PeerRequest::Server(request).into()
    }
}

impl From<PeerRequest<'_>> for PeerMessage {
    fn from(request: PeerRequest<'_>) -> Self {
        let mut message = Self::new();
        message.push(&request);
        message
    }
}

/// The number of elements of the array at the start of `bytes`, and the length of its header.
fn read_array_header(bytes: &[u8]) -> (usize, usize) {
    let digits = bytes[1..].iter().take_while(|byte| byte.is_ascii_digit());
    let (count, length) =
        digits.fold((0, 0), |(count, length), digit| (10 * count + usize::from(digit - b'0'), length + 1));
    (count, length + b"*\r\n".len())
}

/// The length of the header of a bulk string of `bytes` bytes.
fn bulk_header_bytes(bytes: usize) -> usize {
    itoa::Buffer::new().format(bytes).len() + b"$\r\n".len()
}

#[cfg(test)]
mod tests {
    use ringkv_base::codec::Protocol;
    use ringkv_base::ring::NodeNumber;
    use ringkv_base::time::UnixMs;
    use ringkv_base::version::{Hlc, Incarnation};

    use super::*;
    use crate::UpdateRequest;
    use crate::testing::decode_requests;

    #[test]
    fn encoded_requests_can_be_shared_between_messages() {
        let version = Version::new(Hlc(1), NodeNumber(1), Incarnation::new(1));
        let request = PeerRequest::Write { record: Record::new(b"k", Some(b"v"), None), version };
        let (mut one, mut other) = (PeerMessage::new(), PeerMessage::new());
        assert!(one.is_empty());

        one.push(&request);
        other.push_last_of(&one, 0);

        assert_eq!(one, other);
        assert_eq!(one.len(), 1);
    }

    #[test]
    fn a_large_value_is_the_same_on_the_wire_and_not_copied() {
        let version = Version::new(Hlc(1), NodeNumber(1), Incarnation::new(1));
        let (large, small) = (Bytes::from(vec![b'l'; LARGE_BULK_BYTES]), Bytes::from_static(b"s"));
        let (mut message, mut expected) = (PeerMessage::new(), PeerMessage::new());
        for (value, expires_at) in [(&large, None), (&small, None), (&large, Some(UnixMs(9)))] {
            message.push_write(Record::new(b"k", value, expires_at), version);
            expected.push(&PeerRequest::Write { record: Record::new(b"k", Some(value), expires_at), version });
        }
        assert_eq!((message.len(), message.clone().into_bytes()), (3, expected.into_bytes()));
        let segments = message.take_segments().unwrap();
        assert_eq!(segments.iter().filter(|segment| segment.as_ptr() == large.as_ptr()).count(), 2);
    }

    #[test]
    fn large_values_that_the_peer_has_are_referred_to() {
        let version = Version::new(Hlc(1), NodeNumber(1), Incarnation::new(1));
        let values = [b'a', b'b'].map(|byte| Bytes::from(vec![byte; LARGE_BULK_BYTES]));
        let small = || PeerRequest::Write { record: Record::new(b"s", Some(b"small"), None), version };
        let mut message = PeerMessage::new();
        message.push(&small());
        message.push_write(Record::new(b"a", &values[0], None), version);
        message.push(&small());
        message.push_write(Record::new(b"b", &values[1], Some(UnixMs(9))), version);
        let before = message.clone();

        assert_eq!(message.refer_to_values(|value| (*value == values[0]).then_some(7)), None);
        assert_eq!(message, before, "one of them is not there");
        message.refer_to_values(|value| Some(if *value == values[0] { 7 } else { 8 })).unwrap();

        assert!(!message.has_large() && message.len() == 4);
        let decoded = decode_requests(message.bytes());
        let requests: Vec<Vec<&[u8]>> = decoded.iter().map(|request| request.args().collect()).collect();
        let text = version.to_text();
        assert_eq!(requests[1], [b"RVALUE".as_slice(), b"USE", b"7:2", b"RSET", b"a", b"", &text]);
        assert_eq!(requests[3], [b"RVALUE".as_slice(), b"USE", b"8:2", b"RSET", b"b", b"", &text, b"PXAT", b"9"]);
        for number in [0, 2] {
            assert_eq!(PeerRequest::parse_args(&requests[number]), Ok(small()));
        }
    }

    #[test]
    fn requests_that_end_with_large_arguments_are_the_same_on_the_wire() {
        let large = [b'a', b'b'].map(|byte| Bytes::from(vec![byte; LARGE_BULK_BYTES]));
        let arguments = [Bytes::from_static(b"MSETNX"), large[0].clone(), Bytes::from_static(b""), large[1].clone()];
        let forward =
            |command| PeerRequest::Update(UpdateRequest::Forward { id: 7, protocol: Protocol::Resp2, command });
        let (mut message, mut expected) = (PeerMessage::new(), PeerMessage::new());
        message.push_with_args(&forward(arguments.iter().map(|_| b"".as_slice()).collect()), &arguments);
        expected.push(&forward(arguments.iter().map(|word| &**word).collect()));
        assert_eq!(message.clone().into_bytes(), expected.into_bytes());

        assert_eq!(message.large_values().count(), 2);
        message.refer_to_values(|value| Some(if *value == large[0] { 1 } else { 2 })).unwrap();
        let decoded = decode_requests(message.bytes());
        let args: Vec<&[u8]> = decoded.first().args().collect();
        let expected = [b"RVALUE".as_slice(), b"USE", b"1:4,2:6", b"RCALL", b"7", b"2", b"MSETNX", b"", b"", b""];
        assert_eq!(args, expected);
    }

    #[test]
    fn what_is_unacked_has_no_large_values_and_as_many_requests() {
        let (version, large) = (Version::default(), Bytes::from(vec![b'l'; LARGE_BULK_BYTES]));
        let mut message = PeerMessage::new();
        message.push_write(Record::new(b"k", &large, None), version);
        message.push(&PeerRequest::Clock);
        let unacked = message.into_unacked();
        assert!(unacked.len() < 200 && decode_requests(&unacked).iter().count() == 2);
    }
}
