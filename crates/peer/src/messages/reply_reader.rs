//! Turns the bytes that a peer sends into replies.
//!
//! Nearly every reply is `+OK`. It is recognised in the buffer, without a frame of its own, which would hold a
//! reference to the buffer's memory. The reply to a read is parsed in one step if it has arrived whole.

use bytes::{Buf, Bytes, BytesMut};
use ringkv_base::codec::{CompleteArray, DecodeLimits, ProtocolError, ReplyDecoder, ReplyFrame};
use tokio_util::codec::Decoder;

use super::steps::STEPS_MAX;
use crate::values::ValueOffer;
use crate::{PeerReply, ReplyError, Steps};

/// The most frequent reply.
const OK: &[u8] = b"+OK\r\n";
/// The reply to the prepare of a new key.
const NULL: &[u8] = b"$-1\r\n";
/// The least free space for a read from the socket.
const READ_BYTES_MIN: usize = 16 << 10;
/// How much space is added when there is less.
const READ_BYTES: usize = 64 << 10;

/// Bytes that are no valid reply of a node. It is the peer's fault.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    /// The framing is broken.
    #[error("protocol error: {0}")]
    Protocol(#[from] ProtocolError),
    /// The frame is no reply that a node sends.
    #[error(transparent)]
    Reply(#[from] ReplyError),
    /// The string with the replies to steps ends within one.
    #[error("the replies to the steps of a round are incomplete")]
    IncompleteSteps,
}

/// The reading side of one connection.
#[derive(Debug)]
pub(crate) struct ReplyReader {
    buffer: BytesMut,
    decoder: ReplyDecoder,
    limits: DecodeLimits,
    array: CompleteArray,
    /// Whether the decoder has already parsed the beginning of `buffer` and remembers its position.
    is_mid_frame: bool,
    /// Values that were offered in place of records. Each has a placeholder among the replies.
    offers: Vec<ValueOffer>,
}

impl ReplyReader {
    pub(crate) fn new(limits: DecodeLimits) -> Self {
        let (buffer, decoder) = (BytesMut::new(), ReplyDecoder::new(limits));
        Self { buffer, decoder, limits, array: CompleteArray::default(), is_mid_frame: false, offers: Vec::new() }
    }

    pub(crate) fn offers(&mut self) -> &mut Vec<ValueOffer> {
        &mut self.offers
    }

    /// The buffer for the next bytes, which always has room. For a long reply the decoder has already reserved enough.
    pub(crate) fn buffer(&mut self) -> &mut BytesMut {
        let (len, room) = (self.buffer.len(), self.buffer.capacity() - self.buffer.len());
        if room < READ_BYTES_MIN && (len < READ_BYTES || room == 0) {
            self.buffer.reserve(READ_BYTES);
            // `reserve` may have reclaimed the whole memory of a large reply that is no longer in use.
            if len < READ_BYTES && self.buffer.capacity() > 4 * READ_BYTES {
                let mut small = BytesMut::with_capacity(2 * READ_BYTES);
                small.extend_from_slice(&self.buffer);
                self.buffer = small;
            }
        }
        &mut self.buffer
    }

    /// Whether the bytes end within a reply.
    pub(crate) fn has_partial_reply(&self) -> bool {
        !self.buffer.is_empty()
    }

    /// The next reply, if it is complete.
    pub(crate) fn next(&mut self) -> Result<Option<PeerReply>, ReadError> {
        if !self.is_mid_frame
            && let Some(reply) = self.next_frequent_reply()?
        {
            return Ok(Some(reply));
        }
        let Some(frame) = self.next_frame()? else { return Ok(None) };
        if let Some(offer) = ValueOffer::from_frame(&frame) {
            let placeholder = offer.placeholder();
            self.offers.push(offer);
            return Ok(Some(placeholder));
        }
        match Steps::frames_in(&frame) {
            Some(frames) => self.step_replies(frames).map(Some),
            None => Ok(Some(PeerReply::from_frame(frame)?)),
        }
    }

    /// Reads the replies to the steps of one request. They have neither offers nor further steps.
    #[inline(never)]
    fn step_replies(&self, frames: &Bytes) -> Result<PeerReply, ReadError> {
        let mut reader = Self { buffer: BytesMut::from(&frames[..]), ..Self::new(self.limits) };
        let mut replies = Vec::with_capacity(STEPS_MAX.min(frames.len() / OK.len()));
        while !reader.buffer.is_empty() {
            replies.push(match reader.next_frequent_reply()? {
                Some(reply) => reply,
                None => PeerReply::from_frame(reader.next_frame()?.ok_or(ReadError::IncompleteSteps)?)?,
            });
        }
        Ok(PeerReply::StepReplies(replies))
    }

    /// The next reply if it needs no frame of its own.
    #[inline]
    fn next_frequent_reply(&mut self) -> Result<Option<PeerReply>, ReplyError> {
        if self.buffer.starts_with(OK) {
            self.buffer.advance(OK.len());
            Ok(Some(PeerReply::Ok))
        } else if self.buffer.starts_with(NULL) {
            self.buffer.advance(NULL.len());
            Ok(Some(PeerReply::Missing))
        } else {
            self.next_read_reply()
        }
    }

    /// The next reply if it belongs to a read and has arrived whole.
    fn next_read_reply(&mut self) -> Result<Option<PeerReply>, ReplyError> {
        let end = self.array.read(&self.buffer, &self.limits);
        let Some(end) = end.filter(|_| PeerReply::is_read_reply(self.array.elements(&self.buffer))) else {
            return Ok(None);
        };
        let frame = self.buffer.split_to(end).freeze();
        PeerReply::from_complete_array(&self.array, frame).map(Some)
    }

    /// The next frame, if it is complete. For the handshake, whose reply is no [`PeerReply`].
    pub(crate) fn next_frame(&mut self) -> Result<Option<ReplyFrame>, ReadError> {
        let frame = self.decoder.decode(&mut self.buffer)?;
        self.is_mid_frame = frame.is_none() && !self.buffer.is_empty();
        Ok(frame)
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::time::UnixMs;
    use ringkv_base::version::Version;

    use super::*;
    use crate::values::encode_offer;
    use crate::{ListedRecord, ReadRecord, ReadResult, ReadResults};

    fn read_in_steps(bytes: &[u8], step: usize) -> Result<Vec<PeerReply>, ReadError> {
        let mut reader = ReplyReader::new(DecodeLimits::default());
        let mut replies = Vec::new();
        for chunk in bytes.chunks(step) {
            reader.buffer().extend_from_slice(chunk);
            while let Some(reply) = reader.next()? {
                replies.push(reply);
            }
        }
        assert!(!reader.has_partial_reply());
        Ok(replies)
    }

    #[test]
    fn memory_of_a_large_reply_is_not_kept() {
        let mut reader = ReplyReader::new(DecodeLimits::default());
        let record = ReadRecord { version: Version::default(), expires_at: None, value: Some(vec![7; 2 << 20].into()) };
        let mut bytes = Vec::new();
        PeerReply::Record(record).encode(&mut bytes);
        let mut rest = bytes.as_slice();
        while !rest.is_empty() {
            let buffer = reader.buffer();
            let room = buffer.capacity() - buffer.len();
            let (next, remaining) = rest.split_at(READ_BYTES.min(room).min(rest.len()));
            buffer.extend_from_slice(next);
            rest = remaining;
            drop(reader.next().unwrap());
        }
        assert!(reader.buffer().capacity() <= 4 * READ_BYTES);
    }

    #[test]
    fn replies_are_the_same_however_they_are_split() {
        let listed = ListedRecord {
            key: b"+OK\r\n".as_slice().into(),
            version: Version::default(),
            is_gone: true,
            value_bytes: 0,
        };
        let record = |value| ReadRecord { version: Version::default(), expires_at: Some(UnixMs(5)), value };
        let (live, gone) = (record(Some("+OK".to_owned().into())), ReadRecord { expires_at: None, ..record(None) });
        let results = vec![
            ReadResult::Record(live.clone()),
            ReadResult::Large,
            ReadResult::Record(gone.clone()),
            ReadResult::Missing,
        ];
        let replies = [
            PeerReply::Ok,
            PeerReply::Missing,
            PeerReply::Ok,
            PeerReply::Refused("+OK".into()),
            PeerReply::Keys { records: vec![listed], next: None },
            PeerReply::Record(live),
            PeerReply::ReadResults(ReadResults(results)),
            PeerReply::Record(gone),
            PeerReply::ReadResults(ReadResults(vec![])),
            PeerReply::Ok,
        ];
        let mut bytes = Vec::new();
        for reply in &replies {
            reply.encode(&mut bytes);
        }
        for step in 1..bytes.len() {
            assert_eq!(read_in_steps(&bytes, step).unwrap(), replies, "step {step}");
        }
    }

    #[test]
    fn an_offered_value_is_refused_until_it_is_fetched() {
        let mut bytes = Vec::new();
        encode_offer(9, 300, (Version::default(), None), crate::Format::String, &mut bytes);
        let mut reader = ReplyReader::new(DecodeLimits::default());
        reader.buffer().extend_from_slice(&bytes);
        assert!(matches!(reader.next().unwrap(), Some(PeerReply::Refused(_))), "and never a tombstone");
        assert_eq!(reader.offers().len(), 1);
    }

    #[test]
    fn invalid_bytes_are_an_error() {
        assert!(matches!(read_in_steps(b"+OK\r\n?what\r\n", 64), Err(ReadError::Protocol(_))));
        assert!(matches!(read_in_steps(b"+PONG\r\n", 64), Err(ReadError::Reply(_))));
        let invalid_reply = b"*3\r\n$7\r\nRECORDS\r\n$1\r\n?\r\n$0\r\n\r\n";
        assert!(matches!(read_in_steps(invalid_reply, 64), Err(ReadError::Reply(_))));
        assert!(matches!(read_in_steps(invalid_reply, 1), Err(ReadError::Reply(_))));
    }
}
