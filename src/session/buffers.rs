//! Buffers that the sessions of one thread share, so that an idle connection needs none.

use std::cell::RefCell;
use std::collections::VecDeque;

use bytes::BytesMut;
use ringkv_base::codec::{LARGE_BULK_BYTES, Requests};

/// The initial size of a session's input buffer.
const INPUT_BYTES: usize = 64 << 10;
/// Bytes per read. Other sessions run before the next one, so a large value blocks them no longer than a few dozen
/// small ones.
pub(super) const READ_BYTES_MAX: usize = 32 << 10;
/// A read needs at least this much room.
const READ_BYTES_MIN: usize = 16 << 10;
/// Buffers of each kind that a thread keeps. Further ones are freed.
const POOLED_MAX: usize = 64;
/// Output buffers that are larger are freed instead of kept.
const POOLED_OUTPUT_BYTES_MAX: usize = 64 << 10;

thread_local! {
    /// The last one is used first. Those that were still shared stand in front, the newest first.
    static INPUTS: RefCell<VecDeque<BytesMut>> = const { RefCell::new(VecDeque::new()) };
    static OUTPUTS: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
    static BATCHES: RefCell<Vec<Requests>> = const { RefCell::new(Vec::new()) };
}

/// An empty input buffer with room for a read.
pub(super) fn acquire_input() -> BytesMut {
    let mut buffer = INPUTS.with_borrow_mut(VecDeque::pop_back).unwrap_or_default();
    buffer.reserve(INPUT_BYTES);
    buffer
}

/// Makes room for a read after an incomplete request. The decoder may have moved the request to a buffer of just its
/// size, because earlier requests still shared the large one. Longer requests have got the room that they need.
pub(super) fn make_room(buffer: &mut BytesMut) {
    let (len, room) = (buffer.len(), buffer.capacity() - buffer.len());
    if room < READ_BYTES_MIN && len < INPUT_BYTES {
        buffer.reserve(INPUT_BYTES - len);
    }
}

/// The address at which a buffer ends. It stays the same while requests are split off, and changes when the buffer grows.
pub(super) fn end_of(buffer: &BytesMut) -> usize {
    buffer.as_ptr().addr() + buffer.capacity()
}

/// Returns an input buffer to the pool, unless it has grown. `acquired_end` is where it ended when it was acquired.
///
/// Requests often still share it, since a write is answered before its last replica has replied. By its next use they have mostly ended.
pub(super) fn release_input(mut buffer: BytesMut, acquired_end: usize) {
    if buffer.capacity() == 0 {
        return;
    }
    buffer.clear();
    let is_free = buffer.try_reclaim(INPUT_BYTES);
    let has_grown = if is_free { buffer.capacity() > 2 * INPUT_BYTES } else { end_of(&buffer) != acquired_end };
    INPUTS.with_borrow_mut(|kept| match is_free {
        _ if has_grown || kept.len() == POOLED_MAX => {}
        true => kept.push_back(buffer),
        false => kept.push_front(buffer),
    });
}

/// An empty batch of requests to decode into.
#[inline]
pub(super) fn acquire_requests() -> Requests {
    BATCHES.with_borrow_mut(Vec::pop).unwrap_or_default()
}

/// Returns a batch of requests to the pool, and releases the input buffer that they share.
#[inline]
pub(super) fn release_requests(mut requests: Requests) {
    requests.clear();
    BATCHES.with_borrow_mut(|kept| {
        if kept.len() < POOLED_MAX {
            kept.push(requests);
        }
    });
}

/// An empty buffer for replies.
pub(super) fn acquire_output() -> Vec<u8> {
    OUTPUTS.with_borrow_mut(Vec::pop).unwrap_or_default()
}

/// Frees what a large buffer has beyond its replies, before these wait for their client.
pub(super) fn trim_output(buffer: &mut Vec<u8>) {
    if buffer.capacity() - buffer.len() > LARGE_BULK_BYTES {
        buffer.shrink_to_fit();
    }
}

/// Returns an output buffer to the pool after its replies were sent.
pub(super) fn release_output(mut buffer: Vec<u8>) {
    if buffer.capacity() <= POOLED_OUTPUT_BYTES_MAX {
        buffer.clear();
        OUTPUTS.with_borrow_mut(|kept| {
            if kept.len() < POOLED_MAX {
                kept.push(buffer);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_torn_request_in_a_small_buffer_gets_room_for_a_whole_read() {
        let mut buffer = BytesMut::from("*3\r\n$3\r\nSET");
        make_room(&mut buffer);
        assert!(buffer.capacity() - buffer.len() >= READ_BYTES_MIN);
        assert_eq!(buffer, "*3\r\n$3\r\nSET");
    }

    /// Releases a buffer that has got room for so many bytes while a request shares it. Returns that request.
    fn release_shared(room: usize) -> BytesMut {
        let mut buffer = acquire_input();
        let end = end_of(&buffer);
        buffer.reserve(room);
        buffer.extend_from_slice(b"PING");
        let request = buffer.split();
        release_input(buffer, end);
        request
    }

    #[test]
    fn a_shared_buffer_is_used_again_only_after_its_requests_have_ended() {
        let request = release_shared(0);
        let address = request.as_ptr();
        drop(request);
        assert_eq!(INPUTS.with_borrow(VecDeque::len), 1);
        assert_eq!(acquire_input().as_ptr(), address);

        let request = release_shared(0);
        let mut next = acquire_input();
        next.extend_from_slice(b"QUIT");
        assert!(next.capacity() >= INPUT_BYTES);
        assert_eq!(request, "PING");
    }

    #[test]
    fn a_shared_buffer_that_has_grown_is_not_kept() {
        let _request = release_shared(16 * INPUT_BYTES);
        assert!(INPUTS.with_borrow(VecDeque::is_empty));
    }

    #[test]
    fn a_buffer_that_has_grown_for_a_large_value_is_left_alone() {
        let mut buffer = BytesMut::zeroed(INPUT_BYTES);
        let capacity = buffer.capacity();
        make_room(&mut buffer);
        assert_eq!(buffer.capacity(), capacity);
    }
}
