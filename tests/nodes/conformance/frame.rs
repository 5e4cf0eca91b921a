//! Replies as received: their bytes and, for those that are not compared byte for byte, the parsed values.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::TcpStream;

use crate::harness::{TIMEOUT, command};

/// By how many percent numbers may differ and still match, such as a time to live that one server reads a moment later.
const NEAR_PERCENT: i64 = 2;
/// By how much small numbers may differ.
const NEAR_MIN: i64 = 2;

/// One value of RESP2 or RESP3.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Frame {
    /// Its first byte, which is its type.
    pub(crate) kind: u8,
    /// Its text or bytes; for an aggregate, the number of its children; `-1` for both nils of RESP2.
    pub(crate) content: Vec<u8>,
    pub(crate) children: Vec<Frame>,
}

impl Frame {
    fn is_aggregate(&self) -> bool {
        matches!(self.kind, b'*' | b'%' | b'~' | b'>')
    }

    /// A copy in which the members of every aggregate are sorted and sets are arrays.
    pub(crate) fn sorted(&self) -> Self {
        let mut sorted: Vec<Self> = self.children.iter().map(Self::sorted).collect();
        if self.kind == b'%' {
            let mut pairs: Vec<&[Self]> = sorted.chunks(2).collect();
            pairs.sort();
            sorted = pairs.concat();
        } else {
            sorted.sort();
        }
        let kind = if self.kind == b'~' { b'*' } else { self.kind };
        Self { kind, children: sorted, ..self.clone() }
    }

    /// A copy in which pairs are sorted: those of a map, arrays of two, or neighbours in a flat array.
    pub(crate) fn with_sorted_pairs(&self) -> Self {
        let is_nested = self.children.first().is_some_and(Self::is_aggregate);
        let mut pairs: Vec<&[Self]> = self.children.chunks(if is_nested { 1 } else { 2 }).collect();
        pairs.sort();
        Self { kind: self.kind, content: self.content.clone(), children: pairs.concat() }
    }

    /// Whether both have the same structure, equal texts and nearly equal numbers.
    ///
    /// `other` was given `age_seconds` ago. Since then the time until a fixed date has shrunk, and a date counted from now has grown.
    pub(crate) fn is_near(&self, other: &Self, age_seconds: i64) -> bool {
        if self.kind != other.kind || self.children.len() != other.children.len() {
            return false;
        }
        let contents = self.content == other.content || (self.kind == b':' && numbers_near(self, other, age_seconds));
        contents && self.children.iter().zip(&other.children).all(|(one, other)| one.is_near(other, age_seconds))
    }

    pub(crate) fn number(&self) -> Option<i64> {
        std::str::from_utf8(&self.content).ok()?.parse().ok()
    }
}

fn numbers_near(one: &Frame, other: &Frame, age_seconds: i64) -> bool {
    let (Some(one), Some(other)) = (one.number(), other.number()) else { return false };
    let tolerance = (one / 100 * NEAR_PERCENT).max(NEAR_MIN).unsigned_abs();
    let is_near = |per_second: i64| one.abs_diff(other.saturating_add(per_second * age_seconds)) <= tolerance;
    // Negative numbers have a meaning of their own, so they must be equal.
    one >= 0 && other >= 0 && [0, 1, -1, 1000, -1000].into_iter().any(is_near)
}

/// A reply: its bytes and its value.
#[derive(Clone, Debug)]
pub(crate) struct RawReply {
    pub(crate) bytes: Vec<u8>,
    pub(crate) frame: Frame,
}

impl RawReply {
    /// Bytes that need not be one reply.
    pub(crate) fn unparsed(bytes: Vec<u8>) -> Self {
        Self { bytes, frame: Frame { kind: b'$', content: Vec::new(), children: Vec::new() } }
    }

    pub(crate) fn read(reader: &mut impl BufRead) -> io::Result<Self> {
        let mut bytes = Vec::new();
        let frame = read_frame(reader, &mut bytes)?;
        Ok(Self { bytes, frame })
    }
}

/// A connection that keeps the bytes of its replies.
pub(crate) struct RawConnection {
    stream: TcpStream,
    reader: BufReader<TcpStream>,
}

impl RawConnection {
    /// Connects to a port of this machine and speaks this version of the protocol.
    pub(crate) fn connect(port: u16, protocol: u8) -> io::Result<Self> {
        let stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        let reader = BufReader::new(stream.try_clone()?);
        let mut connection = Self { stream, reader };
        if protocol == 3 {
            connection.ask(&["HELLO", "3"])?;
        }
        Ok(connection)
    }

    pub(crate) fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes)
    }

    pub(crate) fn ask<T: AsRef<[u8]>>(&mut self, words: &[T]) -> io::Result<RawReply> {
        self.send(&command(words))?;
        self.read_reply()
    }

    pub(crate) fn read_reply(&mut self) -> io::Result<RawReply> {
        RawReply::read(&mut self.reader)
    }

    /// All bytes before `end`, or all until the connection is closed, with a note of that.
    pub(crate) fn bytes_until(&mut self, end: &[u8]) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        while !bytes.ends_with(end) {
            let mut byte = [0];
            match self.reader.read(&mut byte) {
                Ok(1) => bytes.push(byte[0]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    let so_far = bytes.escape_ascii();
                    return Err(io::Error::new(ErrorKind::TimedOut, format!("nothing more comes after \"{so_far}\"")));
                }
                // A reset is a close as well: the server did not read everything that was sent.
                _ => return Ok([&bytes[..], b"<closed>"].concat()),
            }
        }
        bytes.truncate(bytes.len() - end.len());
        Ok(bytes)
    }
}

fn read_frame(reader: &mut impl BufRead, bytes: &mut Vec<u8>) -> io::Result<Frame> {
    let line = read_line(reader, bytes)?;
    let (&kind, content) = line.split_first().ok_or_else(|| malformed(&line))?;
    let mut frame = Frame { kind, content: content.to_vec(), children: Vec::new() };
    match kind {
        b'$' | b'=' | b'!' if content != b"-1" => frame.content = read_bulk(reader, &frame, bytes)?,
        b'+' | b'-' | b':' | b'$' | b'_' | b',' | b'#' | b'(' => {}
        _ if frame.is_aggregate() => {
            // RESP2's nil array has none.
            let count = frame.number().ok_or_else(|| malformed(&line))?.max(0);
            let count = if kind == b'%' { count * 2 } else { count };
            // Scripts nest their replies deeply. Without optimisation, `collect` takes too much stack for each level.
            for _ in 0..count {
                frame.children.push(read_frame(reader, bytes)?);
            }
        }
        _ => return Err(malformed(&line)),
    }
    Ok(frame)
}

fn read_bulk(reader: &mut impl BufRead, head: &Frame, bytes: &mut Vec<u8>) -> io::Result<Vec<u8>> {
    let length = head.number().and_then(|number| usize::try_from(number).ok());
    let length = length.ok_or_else(|| malformed(&head.content))?;
    let mut content = vec![0; length + 2];
    reader.read_exact(&mut content)?;
    bytes.extend_from_slice(&content);
    content.truncate(length);
    Ok(content)
}

fn read_line(reader: &mut impl BufRead, bytes: &mut Vec<u8>) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    reader.read_until(b'\n', &mut line)?;
    bytes.extend_from_slice(&line);
    if !line.ends_with(b"\r\n") {
        return Err(io::Error::new(ErrorKind::UnexpectedEof, format!("ended after {line:?}")));
    }
    line.truncate(line.len() - 2);
    Ok(line)
}

fn malformed(line: &[u8]) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("no reply: {:?}", String::from_utf8_lossy(line)))
}
