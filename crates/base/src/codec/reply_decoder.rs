//! Decodes peers' replies: a line, a bulk string, or an array of bulk strings.
//!
//! A peer may be any process that listens on its port, so the limits are the same as for requests, and anything that a
//! peer never sends is an error.

use bytes::{Buf, Bytes, BytesMut};
use memchr::memchr;
use tokio_util::codec::Decoder;

use super::bulk_array::BulkArrayReader;
use super::{DecodeLimits, ProtocolError, integer};

/// One reply. Text and values keep the read buffer alive.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReplyFrame {
    /// `+text`
    Simple(Bytes),
    /// `-text`
    Error(Bytes),
    /// `:number`
    Integer(i64),
    /// `$length`, then the bytes.
    Bulk(Bytes),
    /// `$-1`, `*-1` or `_`
    Null,
    /// `*count`, then the bulk strings, none of them null.
    Array(Vec<Bytes>),
}

/// The part of a reply that the buffer begins with.
#[derive(Clone, Copy, Debug)]
enum DecodeStage {
    /// A new reply; its first byte tells the type.
    Start,
    /// A line without a carriage return in the first `searched` bytes.
    Line { searched: usize },
    /// An array whose count is not read yet.
    Count,
    /// An array whose count is read.
    Elements,
    /// `$`, and whether a null follows is not known yet.
    BulkOrNull,
    /// A bulk string.
    Bulk,
}

/// The result of parsing the buffer.
enum Parsed {
    /// More bytes are needed.
    Incomplete,
    /// A line of this length, without its end.
    Line(usize),
    /// The reader has a complete bulk string.
    Bulk,
    /// The reader has a complete array.
    Array,
    /// An array of negative length.
    NullArray,
}

/// Decodes a peer's byte stream into replies. One per link.
///
/// After an error it discards all further bytes and yields nothing more: the link is to be closed.
#[derive(Debug)]
pub struct ReplyDecoder {
    limits: DecodeLimits,
    stage: DecodeStage,
    array: BulkArrayReader,
    /// The framing broke: nothing after it can be trusted.
    broken: bool,
}

impl ReplyDecoder {
    /// A decoder at the start of a link.
    #[must_use]
    pub fn new(limits: DecodeLimits) -> Self {
        Self { limits, stage: DecodeStage::Start, array: BulkArrayReader::default(), broken: false }
    }

    /// Bytes and elements looked at so far.
    #[cfg(test)]
    pub(super) fn work(&self) -> usize {
        self.array.work
    }

    /// Parses until a reply is complete or more bytes are needed.
    fn parse(&mut self, buffer: &[u8]) -> Result<Parsed, ProtocolError> {
        loop {
            match self.stage {
                DecodeStage::Start => match buffer.first() {
                    None => return Ok(Parsed::Incomplete),
                    Some(first) => self.stage = stage_after(*first)?,
                },
                DecodeStage::Line { searched } => return self.parse_line(buffer, searched),
                DecodeStage::Count => match self.array.read_count(buffer, &self.limits)? {
                    None => return Ok(Parsed::Incomplete),
                    Some(-1) => return Ok(Parsed::NullArray),
                    Some(..-1) => return Err(ProtocolError::ArrayLength),
                    Some(0..) => self.stage = DecodeStage::Elements,
                },
                DecodeStage::Elements => {
                    let complete = self.array.read_bulks(buffer, &self.limits)?;
                    return Ok(if complete { Parsed::Array } else { Parsed::Incomplete });
                }
                DecodeStage::BulkOrNull => match buffer.get(1) {
                    None => return Ok(Parsed::Incomplete),
                    Some(b'-') => self.stage = DecodeStage::Line { searched: 0 },
                    Some(_) => {
                        self.array.expect_one();
                        self.stage = DecodeStage::Bulk;
                    }
                },
                DecodeStage::Bulk => {
                    let complete = self.array.read_bulks(buffer, &self.limits)?;
                    return Ok(if complete { Parsed::Bulk } else { Parsed::Incomplete });
                }
            }
        }
    }

    fn parse_line(&mut self, buffer: &[u8], searched: usize) -> Result<Parsed, ProtocolError> {
        let found = memchr(b'\r', &buffer[searched..]);
        let line_bytes = found.map_or(buffer.len(), |index| searched + index);
        #[cfg(test)]
        {
            self.array.work += line_bytes - searched;
        }
        if line_bytes > self.limits.inline_bytes_max {
            return Err(ProtocolError::ReplyLine);
        }
        self.stage = DecodeStage::Line { searched: line_bytes };
        match buffer.get(line_bytes + 1) {
            None => Ok(Parsed::Incomplete),
            Some(b'\n') => Ok(Parsed::Line(line_bytes)),
            Some(_) => Err(ProtocolError::ReplyLine),
        }
    }

    fn next_reply(&mut self, buffer: &mut BytesMut) -> Result<Option<ReplyFrame>, ProtocolError> {
        let reply = match self.parse(buffer)? {
            Parsed::Incomplete => {
                self.array.reserve(buffer);
                return Ok(None);
            }
            Parsed::Line(line_bytes) => {
                let mut line = buffer.split_to(line_bytes + 2).freeze();
                line.truncate(line_bytes);
                line_reply(line)?
            }
            Parsed::Bulk => {
                let frame = buffer.split_to(self.array.frame_bytes()).freeze();
                let spans = self.array.finish();
                ReplyFrame::Bulk(spans[0].slice(&frame))
            }
            Parsed::Array => {
                let frame = buffer.split_to(self.array.frame_bytes()).freeze();
                let spans = self.array.finish();
                ReplyFrame::Array(spans.iter().map(|span| span.slice(&frame)).collect())
            }
            Parsed::NullArray => {
                buffer.advance(self.array.frame_bytes());
                self.array.finish();
                ReplyFrame::Null
            }
        };
        self.stage = DecodeStage::Start;
        Ok(Some(reply))
    }
}

impl Decoder for ReplyDecoder {
    type Item = ReplyFrame;
    type Error = ProtocolError;

    fn decode(&mut self, buffer: &mut BytesMut) -> Result<Option<ReplyFrame>, ProtocolError> {
        if self.broken {
            buffer.clear();
            return Ok(None);
        }
        self.next_reply(buffer).inspect_err(|_| {
            self.broken = true;
            buffer.clear();
        })
    }
}

fn stage_after(first: u8) -> Result<DecodeStage, ProtocolError> {
    match first {
        b'+' | b'-' | b':' | b'_' => Ok(DecodeStage::Line { searched: 0 }),
        b'$' => Ok(DecodeStage::BulkOrNull),
        b'*' => Ok(DecodeStage::Count),
        other => Err(ProtocolError::ReplyType(other)),
    }
}

/// Parses the reply in `line`, which has no line end.
fn line_reply(mut line: Bytes) -> Result<ReplyFrame, ProtocolError> {
    match line.get_u8() {
        b'+' => Ok(ReplyFrame::Simple(line)),
        b'-' => Ok(ReplyFrame::Error(line)),
        b':' => integer::parse(&line).map(ReplyFrame::Integer).ok_or(ProtocolError::ReplyLine),
        b'_' if line.is_empty() => Ok(ReplyFrame::Null),
        b'$' if line == "-1" => Ok(ReplyFrame::Null),
        b'$' => Err(ProtocolError::BulkLength),
        _ => Err(ProtocolError::ReplyLine),
    }
}
