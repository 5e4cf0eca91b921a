//! Requests from clients and peers: an array of bulk strings, or an inline line.
//!
//! Empty requests (`*0`, `*-1`, a line without words) are skipped without a reply, as in Redis: `redis-cli --pipe` sends
//! an empty line between commands.

use bytes::BytesMut;
use memchr::memchr;
use tokio_util::codec::Decoder;

use super::bulk_array::BulkArrayReader;
use super::requests::Requests;
use super::{DecodeLimits, ProtocolError, fast_path, inline};

/// The part of a request that the buffer begins with.
#[derive(Clone, Copy, Debug)]
enum DecodeStage {
    /// A new request; its first byte tells the form.
    Start,
    /// An array whose count is not read yet.
    Count,
    /// An array whose count is read.
    Bulks,
    /// A line without an end in the first `searched` bytes.
    Line { searched: usize },
}

/// The result of parsing the buffer.
enum Parsed {
    /// More bytes are needed.
    Incomplete,
    /// An empty request of this length.
    Skip(usize),
    /// The reader has a complete array.
    Array,
    /// A line of `words` bytes, `frame` with its end.
    Line { words: usize, frame: usize },
}

/// Decodes a client's byte stream into requests. One per connection.
///
/// As a [`Decoder`] it yields one request at a time, each in a batch of its own; [`Self::decode_up_to`] yields many. After an
/// error it discards all further bytes and yields nothing: the connection is to be closed.
///
/// ```
/// # use ringkv_base as ringkv;
/// use bytes::BytesMut;
/// use ringkv::codec::{DecodeLimits, RequestDecoder};
/// use tokio_util::codec::Decoder;
/// let mut decoder = RequestDecoder::new(DecodeLimits::default());
/// let mut buffer = BytesMut::from("*2\r\n$3\r\nGET\r\n$1\r\nk\r\nSET k 'a ");
/// let get = decoder.decode(&mut buffer)?.expect("the first request has arrived");
/// assert_eq!(get.first().args().collect::<Vec<_>>(), [b"GET".as_slice(), b"k"]);
/// assert!(decoder.decode(&mut buffer)?.is_none());
/// buffer.extend_from_slice(b"b'\r\n");
/// let set = decoder.decode(&mut buffer)?.expect("now the second one has, too");
/// assert_eq!(set.first().arg(2), b"a b");
/// # Ok::<(), ringkv::codec::ProtocolError>(())
/// ```
#[derive(Debug)]
pub struct RequestDecoder {
    limits: DecodeLimits,
    stage: DecodeStage,
    array: BulkArrayReader,
    /// The framing broke: nothing after it can be trusted.
    broken: bool,
}

impl RequestDecoder {
    /// A decoder at the start of a connection.
    #[must_use]
    pub fn new(limits: DecodeLimits) -> Self {
        Self { limits, stage: DecodeStage::Start, array: BulkArrayReader::default(), broken: false }
    }

    /// Changes the limits, once a client has logged in or turned out to be a node.
    pub fn set_limits(&mut self, limits: DecodeLimits) {
        self.limits = limits;
    }

    /// Bytes and arguments looked at so far.
    #[cfg(test)]
    pub(super) fn work(&self) -> usize {
        self.array.work
    }

    /// Parses until a request is complete or more bytes are needed.
    #[inline]
    fn parse(&mut self, buffer: &[u8]) -> Result<Parsed, ProtocolError> {
        loop {
            match self.stage {
                DecodeStage::Start => match buffer.first() {
                    None => return Ok(Parsed::Incomplete),
                    Some(b'*') => self.stage = DecodeStage::Count,
                    Some(_) => self.stage = DecodeStage::Line { searched: 0 },
                },
                DecodeStage::Count => match self.array.read_count(buffer, &self.limits)? {
                    None => return Ok(Parsed::Incomplete),
                    Some(..=0) => return Ok(Parsed::Skip(self.array.frame_bytes())),
                    Some(_) => self.stage = DecodeStage::Bulks,
                },
                DecodeStage::Bulks => {
                    let complete = self.array.read_bulks(buffer, &self.limits)?;
                    return Ok(if complete { Parsed::Array } else { Parsed::Incomplete });
                }
                DecodeStage::Line { searched } => return self.parse_line(buffer, searched),
            }
        }
    }

    fn parse_line(&mut self, buffer: &[u8], searched: usize) -> Result<Parsed, ProtocolError> {
        let found = memchr(b'\n', &buffer[searched..]);
        let line_bytes = found.map_or(buffer.len(), |index| searched + index);
        #[cfg(test)]
        {
            self.array.work += line_bytes - searched;
        }
        if line_bytes > self.limits.inline_bytes_max {
            return Err(ProtocolError::InlineTooLong);
        }
        if found.is_none() {
            self.stage = DecodeStage::Line { searched: line_bytes };
            return Ok(Parsed::Incomplete);
        }
        let carriage_return = usize::from(buffer[..line_bytes].ends_with(b"\r"));
        Ok(Parsed::Line { words: line_bytes - carriage_return, frame: line_bytes + 1 })
    }

    /// Moves requests that have arrived whole, `requests_max` at most, from `buffer` to `requests`, which it empties
    /// first.
    ///
    /// # Errors
    /// The framing broke behind the requests that were decoded; nothing after it can be trusted.
    // Once per batch, and a function of its own in profiles: scripts/budget.sh counts it.
    #[inline(never)]
    pub fn decode_up_to(
        &mut self,
        requests_max: usize,
        buffer: &mut BytesMut,
        requests: &mut Requests,
    ) -> Result<(), ProtocolError> {
        requests.clear();
        if self.broken {
            buffer.clear();
            return Ok(());
        }
        let mut used = 0;
        let read = self.read_up_to(requests_max, buffer, &mut used, requests);
        if used > 0 {
            requests.set_buffer(buffer.split_to(used).freeze());
        }
        match read {
            Ok(()) => self.array.reserve(buffer),
            Err(_) => {
                self.broken = true;
                buffer.clear();
            }
        }
        read
    }

    /// Reads requests from the offset `used` on, and moves `used` behind them.
    #[inline]
    fn read_up_to(
        &mut self,
        requests_max: usize,
        buffer: &mut BytesMut,
        used: &mut usize,
        requests: &mut Requests,
    ) -> Result<(), ProtocolError> {
        while requests.len() < requests_max && *used < buffer.len() {
            if matches!(self.stage, DecodeStage::Start)
                && let Some(end) = fast_path::read(buffer, *used, &self.limits, requests.spans())
            {
                requests.end_request(end - *used).ok_or(ProtocolError::FrameTooLong)?;
                *used = end;
            } else if !self.read_slow_path(buffer, used, requests)? {
                break;
            }
        }
        Ok(())
    }

    /// Reads a request for which the fast path does not apply. False if more bytes are needed.
    #[inline(never)]
    fn read_slow_path(
        &mut self,
        buffer: &mut BytesMut,
        used: &mut usize,
        requests: &mut Requests,
    ) -> Result<bool, ProtocolError> {
        let start = *used;
        let (frame_bytes, spans) = match self.parse(&buffer[start..])? {
            Parsed::Incomplete => return Ok(false),
            Parsed::Skip(bytes) => (bytes, self.array.finish()),
            Parsed::Array => (self.array.frame_bytes(), self.array.finish()),
            Parsed::Line { words, frame } => (frame, inline::split(&mut buffer[start..start + words])?),
        };
        self.stage = DecodeStage::Start;
        *used += frame_bytes;
        if !spans.is_empty() {
            for span in spans {
                requests.spans().push(span.shifted(start).ok_or(ProtocolError::FrameTooLong)?);
            }
            requests.end_request(frame_bytes).ok_or(ProtocolError::FrameTooLong)?;
        }
        Ok(true)
    }
}

impl Decoder for RequestDecoder {
    type Item = Requests;
    type Error = ProtocolError;

    fn decode(&mut self, buffer: &mut BytesMut) -> Result<Option<Requests>, ProtocolError> {
        let mut requests = Requests::default();
        self.decode_up_to(1, buffer, &mut requests)?;
        Ok((!requests.is_empty()).then_some(requests))
    }
}
