//! Bytes on their way to a socket: many small messages in one segment, large ones without a copy.
//!
//! Small messages are copied one after the other, so one write sends them all. A large value becomes a segment of its
//! own: copied, it would be in memory twice for every replica.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::ops::Deref;

use bytes::{Buf, Bytes};

/// A segment of this size takes no more messages, and a message of this size is not copied.
const SEGMENT_BYTES: usize = 64 << 10;

/// Segments to write, in order.
#[derive(Debug, Default)]
pub(super) struct WriteBuffer {
    /// None is empty.
    segments: VecDeque<WriteSegment>,
    /// How much of the first segment is written. Less than its length.
    written: usize,
    /// Bytes not yet written, over all segments.
    remaining: usize,
    /// Empty; the next small message uses its memory.
    spare: Vec<u8>,
}

#[derive(Debug)]
enum WriteSegment {
    /// Small messages. More are added until it is long.
    Coalesced(Vec<u8>),
    /// A large message, or a part of one, as it was passed in.
    Whole(Bytes),
}

impl Deref for WriteSegment {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Coalesced(bytes) => bytes,
            Self::Whole(bytes) => bytes,
        }
    }
}

/// A message's bytes, for a caller that wants to keep them. A large message is in memory only once.
#[derive(Debug)]
pub(super) enum MessageBytes {
    /// The message, which was copied into a segment.
    Copied(Vec<u8>),
    /// The segment that the message became.
    Shared(Bytes),
}

impl From<MessageBytes> for Bytes {
    fn from(message: MessageBytes) -> Self {
        match message {
            MessageBytes::Copied(bytes) => bytes.into(),
            MessageBytes::Shared(bytes) => bytes,
        }
    }
}

impl WriteBuffer {
    /// Appends a message and returns its bytes, for a caller that wants to keep them.
    pub(crate) fn push(&mut self, bytes: Vec<u8>) -> MessageBytes {
        if bytes.is_empty() {
            return MessageBytes::Copied(bytes);
        }
        self.remaining += bytes.len();
        if bytes.len() >= SEGMENT_BYTES {
            let bytes = Bytes::from(bytes);
            self.segments.push_back(WriteSegment::Whole(bytes.clone()));
            return MessageBytes::Shared(bytes);
        }
        match self.segments.back_mut() {
            Some(WriteSegment::Coalesced(last)) if last.len() < SEGMENT_BYTES => last.extend_from_slice(&bytes),
            _ => {
                let mut segment = std::mem::take(&mut self.spare);
                segment.extend_from_slice(&bytes);
                self.segments.push_back(WriteSegment::Coalesced(segment));
            }
        }
        MessageBytes::Copied(bytes)
    }

    /// Appends the segments of a message with large values.
    pub(super) fn push_segments(&mut self, segments: Vec<Bytes>) {
        self.remaining += segments.iter().map(Bytes::len).sum::<usize>();
        self.segments.extend(segments.into_iter().filter(|segment| !segment.is_empty()).map(WriteSegment::Whole));
    }

    /// Puts `bytes` before everything else. Nothing in the buffer may have been written yet.
    pub(super) fn push_front(&mut self, bytes: Vec<u8>) {
        assert_eq!(self.written, 0, "what goes first must be known before the write");
        self.remaining += bytes.len();
        self.segments.push_front(WriteSegment::Coalesced(bytes));
    }

    /// Moves everything to `written_out`, which must be empty, and takes its spare memory in exchange.
    pub(super) fn swap(&mut self, written_out: &mut Self) {
        assert_eq!(written_out.remaining, 0, "bytes that were not written would be lost");
        std::mem::swap(self, written_out);
    }

    /// Keeps the memory of a written segment for later messages, unless it is large.
    fn recycle(&mut self, segment: WriteSegment) {
        let WriteSegment::Coalesced(mut bytes) = segment else { return };
        if bytes.capacity() <= 2 * SEGMENT_BYTES && bytes.capacity() > self.spare.capacity() {
            bytes.clear();
            self.spare = bytes;
        }
    }
}

impl Buf for WriteBuffer {
    fn remaining(&self) -> usize {
        self.remaining
    }

    fn chunk(&self) -> &[u8] {
        self.segments.front().map_or(&[], |segment| &segment[self.written..])
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let mut used = 0;
        let mut skip = self.written;
        for (slice, segment) in slices.iter_mut().zip(&self.segments) {
            *slice = IoSlice::new(&segment[skip..]);
            skip = 0;
            used += 1;
        }
        used
    }

    fn advance(&mut self, count: usize) {
        assert!(count <= self.remaining, "no more can be written than there is");
        self.remaining -= count;
        self.written += count;
        while self.segments.front().is_some_and(|segment| segment.len() <= self.written) {
            if let Some(segment) = self.segments.pop_front() {
                self.written -= segment.len();
                self.recycle(segment);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(lens: &[usize]) -> (WriteBuffer, Vec<u8>) {
        let mut buffer = WriteBuffer::default();
        let mut all = Vec::new();
        for (index, &len) in lens.iter().enumerate() {
            let bytes = vec![u8::try_from(index).unwrap(); len];
            all.extend_from_slice(&bytes);
            buffer.push(bytes);
        }
        (buffer, all)
    }

    #[test]
    fn bytes_come_out_in_order_however_they_are_taken() {
        let lens = [3, 0, 100_000, 70_000, 5, SEGMENT_BYTES - 1, 1, 1, 200_000];
        for step in [1, 7, 4096, 65_537, 1 << 20] {
            let (mut buffer, all) = filled(&lens);
            buffer.push_front(b"mark".to_vec());
            let mut taken = Vec::new();
            while buffer.has_remaining() {
                let mut slices = [IoSlice::new(&[]); 4];
                let used = buffer.chunks_vectored(&mut slices);
                let seen: Vec<u8> = slices[..used].iter().flat_map(|slice| slice.iter().copied()).take(step).collect();
                taken.extend_from_slice(&seen);
                buffer.advance(seen.len());
            }
            assert_eq!(taken, [b"mark".as_slice(), &all].concat(), "step {step}");
        }
    }

    #[test]
    fn small_messages_share_a_segment_and_large_ones_are_not_copied() {
        let (mut buffer, _) = filled(&[10, 20, 30]);
        assert_eq!(buffer.segments.len(), 1);
        let large = vec![1; SEGMENT_BYTES];
        let address = large.as_ptr();
        let message = Bytes::from(buffer.push(large));
        assert_eq!(buffer.segments.back().map(|segment| segment.as_ptr()), Some(address));
        assert_eq!(message.as_ptr(), address, "not for who keeps them either");
    }

    #[test]
    fn segments_of_a_message_go_out_in_order() {
        let (mut buffer, before) = filled(&[10]);
        let value = Bytes::from(vec![b'v'; SEGMENT_BYTES]);
        let segments = vec![Bytes::from_static(b"head"), value.clone(), Bytes::new(), Bytes::from_static(b"tail")];
        let message = segments.concat();
        buffer.push_segments(segments);
        assert!(buffer.segments.iter().any(|segment| segment.as_ptr() == value.as_ptr()), "the value is not copied");
        assert_eq!(buffer.remaining(), before.len() + message.len());
        assert_eq!(buffer.copy_to_bytes(buffer.remaining()), [before, message].concat());
    }

    #[test]
    fn memory_of_a_written_segment_is_used_again() {
        let (mut buffer, _) = filled(&[1000]);
        buffer.advance(1000);
        let spare = buffer.spare.as_ptr();
        let mut waiting = WriteBuffer::default();
        waiting.swap(&mut buffer);
        waiting.push(vec![7; 10]);
        assert_eq!(waiting.segments.front().map(|segment| segment.as_ptr()), Some(spare));
    }
}
