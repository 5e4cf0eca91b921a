//! How many requests to one peer are in flight at a time.
//!
//! Too few leave a long link idle, and too many make the other messages of the link wait. So the window grows while replies
//! come about as quickly as the quickest one did, and shrinks while they come later, as that of TCP Vegas does.

use std::ops::RangeInclusive;
use std::time::Duration;

/// A number of requests that follows the round trip.
#[derive(Debug)]
pub struct Window {
    size: usize,
    sizes: RangeInclusive<usize>,
    /// The shortest one since the link was last idle.
    round_trip: Option<Duration>,
    queueing_divisor: u32,
    queueing_max: Duration,
}

impl Window {
    /// A window of the smallest of these sizes. A reply is late if it has waited behind others for longer than a fraction of the
    /// round trip, or than `queueing_max`.
    #[must_use]
    pub fn new(sizes: RangeInclusive<usize>, queueing_divisor: u32, queueing_max: Duration) -> Self {
        Self { size: *sizes.start(), sizes, round_trip: None, queueing_divisor, queueing_max }
    }

    /// How many requests may be in flight.
    #[must_use]
    pub fn size(&self) -> usize {
        self.size
    }

    /// The shortest round trip since the link was last idle; `None` if no reply has arrived since.
    #[must_use]
    pub fn round_trip(&self) -> Option<Duration> {
        self.round_trip
    }

    /// Notes that nothing is ahead of the next reply. The round trip may have become another one.
    pub fn note_idle(&mut self) {
        self.round_trip = None;
    }

    /// Notes how long a reply has taken.
    pub fn note_reply(&mut self, latency: Duration) {
        let round_trip = *self.round_trip.insert(self.round_trip.map_or(latency, |shortest| shortest.min(latency)));
        let is_prompt = latency <= round_trip + (round_trip / self.queueing_divisor).min(self.queueing_max);
        let size = if is_prompt { self.size + 1 } else { self.size.saturating_sub(1) };
        self.size = size.clamp(*self.sizes.start(), *self.sizes.end());
    }

    /// Begins again with the smallest size.
    pub fn note_failure(&mut self) {
        self.size = *self.sizes.start();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLISECOND: Duration = Duration::from_millis(1);

    /// The size after many replies on a link of 50 ms that needs so long for each.
    fn settled(reply_micros: u64, queueing_max: Duration) -> usize {
        let mut window = Window::new(6..=128, 4, queueing_max);
        window.note_reply(50 * MILLISECOND);
        for _ in 0..1000 {
            window.note_reply(Duration::from_micros((window.size() as u64 * reply_micros).max(50_000)));
        }
        window.size()
    }

    #[test]
    fn it_fills_a_link_and_keeps_its_queue_short() {
        assert_eq!(settled(10, Duration::MAX), 128);
        assert!((62..=63).contains(&settled(1000, Duration::MAX)));
        assert!((52..=53).contains(&settled(1000, 2 * MILLISECOND)));
        assert_eq!(settled(20_000, Duration::MAX), 6);
    }

    #[test]
    fn it_grows_again_on_a_link_that_has_become_slower_while_it_was_idle() {
        let mut window = Window::new(1..=10, 1, Duration::MAX);
        window.note_reply(MILLISECOND);
        window.note_reply(50 * MILLISECOND);
        assert_eq!(window.size(), 1);
        window.note_idle();
        window.note_reply(50 * MILLISECOND);
        assert_eq!(window.size(), 2);
    }
}
