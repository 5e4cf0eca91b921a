//! How many chunks are in flight at a time.
//!
//! Too few leave a long link idle, and too many make the other messages of the link wait. So the window grows while replies
//! come about as quickly as the quickest one did, and shrinks while they come later, as that of TCP Vegas does.

use std::time::Duration;

/// The smallest window, which fills a link within a data centre.
const CHUNKS_MIN: usize = 6;
/// A reply is late if it takes this fraction of the shortest round trip longer than that.
const DELAY_DIVISOR: u32 = 4;

/// The window of the transfers from or to one peer.
#[derive(Debug)]
pub(crate) struct ChunkWindow {
    chunks: usize,
    shortest_round_trip: Duration,
}

impl Default for ChunkWindow {
    fn default() -> Self {
        Self { chunks: CHUNKS_MIN, shortest_round_trip: Duration::MAX }
    }
}

impl ChunkWindow {
    /// The largest window: 8 MiB, or 160 MB a second at a round trip of 50 ms.
    pub(crate) const CHUNKS_MAX: usize = 128;

    /// How many chunks may be in flight.
    pub(crate) fn chunks(&self) -> usize {
        self.chunks
    }

    /// Notes that nothing is in flight. The round trip may be another one by the next transfer.
    pub(super) fn rest(&mut self) {
        self.shortest_round_trip = Duration::MAX;
    }

    /// Notes how long the reply to a chunk has taken.
    pub(crate) fn note_reply(&mut self, round_trip: Duration) {
        let shortest = self.shortest_round_trip.min(round_trip);
        let chunks = if round_trip <= shortest + shortest / DELAY_DIVISOR { self.chunks + 1 } else { self.chunks - 1 };
        *self = Self { chunks: chunks.clamp(CHUNKS_MIN, Self::CHUNKS_MAX), shortest_round_trip: shortest };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The window after many replies on a link of 50 ms that needs so long for each chunk.
    fn settled(chunk_micros: u64) -> usize {
        let mut window = ChunkWindow::default();
        window.note_reply(Duration::from_millis(50));
        for _ in 0..1000 {
            window.note_reply(Duration::from_micros((window.chunks() as u64 * chunk_micros).max(50_000)));
        }
        window.chunks()
    }

    #[test]
    fn the_window_fills_a_link_and_keeps_its_queue_short() {
        assert_eq!(settled(10), ChunkWindow::CHUNKS_MAX);
        assert!((50..=63).contains(&settled(1000)));
        assert_eq!(settled(20_000), CHUNKS_MIN);
    }
}
