//! The requests of a repair that are in flight, and their limit.

use std::time::Duration;

use ringkv_base::util::window::Window;

/// Requests in flight at most.
const REQUESTS_MAX: usize = 32;
/// A reply may wait behind others for one round trip, but at most for this fraction of `request_timeout`.
const QUEUEING_DIVISOR: u32 = 8;
/// One page of a list in this time is more than the rate limit lets a node fetch.
const PAGE_TIME: Duration = Duration::from_millis(5);
/// Pages of one list that are requested at once, at most.
pub(in crate::node) const PAGES_MAX: u32 = 16;

#[derive(Debug)]
pub(super) struct InFlight {
    window: Window,
    requests: usize,
    bytes: usize,
    /// No request is added once the replies in flight are expected to have so many bytes.
    bytes_max: usize,
}

/// The part of the window that one request takes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Share {
    bytes: usize,
    is_first: bool,
}

impl InFlight {
    pub(super) fn new(request_timeout: Duration, bytes_max: usize) -> Self {
        let window = Window::new(1..=REQUESTS_MAX, 1, request_timeout / QUEUEING_DIVISOR);
        Self { window, requests: 0, bytes: 0, bytes_max }
    }

    /// The bytes that one reply should have at most, so that another one can be on its way.
    pub(super) fn reply_bytes(&self) -> usize {
        self.bytes_max / 2
    }

    pub(super) fn has_room(&self) -> bool {
        self.requests < self.window.size() && self.bytes < self.bytes_max
    }

    /// Notes a request whose reply is expected to have so many bytes.
    pub(super) fn add(&mut self, bytes: usize) -> Share {
        let share = Share { bytes: bytes.min(self.bytes_max), is_first: self.requests == 0 };
        self.requests += 1;
        self.bytes += share.bytes;
        share
    }

    /// Notes that a request was answered after `latency`; `None` if it has failed.
    pub(super) fn remove(&mut self, share: Share, latency: Option<Duration>) {
        self.requests -= 1;
        self.bytes -= share.bytes;
        let Some(latency) = latency else { return self.window.note_failure() };
        if share.is_first {
            self.window.note_idle();
        }
        self.window.note_reply(latency);
    }

    /// How many pages of one list it takes to fill a round trip.
    pub(super) fn pages(&self) -> u32 {
        let pages = self.window.round_trip().unwrap_or_default().as_micros() / PAGE_TIME.as_micros();
        u32::try_from(pages).unwrap_or(PAGES_MAX).clamp(1, PAGES_MAX)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const MILLISECOND: Duration = Duration::from_millis(1);
    const BYTES_MAX: usize = 8 << 20;

    /// The most requests in flight to a peer that is `round_trip` away and needs a millisecond for each.
    fn most_in_flight(round_trip: Duration, bytes: usize) -> usize {
        let mut window = InFlight::new(1000 * MILLISECOND, BYTES_MAX);
        let mut in_flight = VecDeque::new();
        let mut now = Duration::ZERO;
        let mut most = 0;
        for _ in 0..1000 {
            while window.has_room() {
                in_flight.push_back((window.add(bytes), now));
            }
            most = most.max(in_flight.len());
            let (share, sent_at) = in_flight.pop_front().unwrap();
            now = now.max(sent_at + round_trip) + MILLISECOND;
            window.remove(share, now.checked_sub(sent_at));
        }
        most
    }

    #[test]
    fn the_window_is_large_only_for_a_distant_peer_and_small_replies() {
        assert_eq!(most_in_flight(50 * MILLISECOND, 1000), REQUESTS_MAX);
        assert!(most_in_flight(Duration::ZERO, 1000) <= 6);
        assert_eq!(most_in_flight(50 * MILLISECOND, BYTES_MAX / 2), 2);
        assert_eq!(most_in_flight(50 * MILLISECOND, usize::MAX), 1);
    }

    #[test]
    fn after_a_failure_one_request_is_in_flight() {
        let mut window = InFlight::new(MILLISECOND, BYTES_MAX);
        (0..REQUESTS_MAX).for_each(|_| window.window.note_reply(MILLISECOND));
        let [failed, _] = [window.add(0), window.add(0)];
        window.remove(failed, None);
        assert!(!window.has_room());
    }
}
