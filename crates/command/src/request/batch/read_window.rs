//! Limits how many reads of other nodes' keys a session may have in flight.
//!
//! The size of the replies is unknown until they arrive, and all of them are in memory at once. A thousand reads of
//! values of a megabyte would take a gigabyte; but if reads were sent one by one, small values would take a round trip
//! each. So a session begins with a few reads at a time, doubles their number as long as the replies are small, and
//! otherwise derives it from their mean size.

/// The size that the values read in one batch should not exceed.
const REPLY_BYTES_TARGET: usize = 4 << 20;
/// Maximum number of reads in a session's first batch.
const READS_INITIAL: usize = 16;

/// The limit on the reads that one session has in flight.
#[derive(Debug)]
pub(crate) struct ReadWindow {
    reads_max: usize,
}

impl Default for ReadWindow {
    fn default() -> Self {
        Self { reads_max: READS_INITIAL }
    }
}

impl ReadWindow {
    /// Maximum number of reads in the next batch: at least one.
    pub(crate) fn reads_max(&self) -> usize {
        self.reads_max
    }

    /// Adapts the limit after a batch whose `reads` have returned `bytes` of values. It never exceeds `reads_limit`.
    pub(crate) fn adapt(&mut self, reads: usize, bytes: usize, reads_limit: usize) {
        if reads == 0 {
            return;
        }
        let fitting = REPLY_BYTES_TARGET / (bytes / reads).max(1);
        self.reads_max = match fitting < reads {
            true => fitting.max(1),
            // The batch shows nothing about more reads than it had, but twice as many may be tried.
            false => self.reads_max.max((2 * reads).min(fitting)),
        };
        self.reads_max = self.reads_max.min(reads_limit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: usize = 1024;

    fn after(batches: &[(usize, usize)]) -> usize {
        let mut window = ReadWindow::default();
        for &(reads, bytes) in batches {
            window.adapt(reads, bytes, LIMIT);
        }
        window.reads_max()
    }

    #[test]
    fn small_replies_double_the_limit_up_to_the_maximum() {
        assert_eq!(after(&[]), READS_INITIAL);
        assert_eq!(after(&[(64, 0)]), 128);
        assert_eq!(after(&[(64, 6400), (128, 12_800), (256, 0), (512, 0), (1024, 0)]), LIMIT);
        assert_eq!(after(&[(1, 64)]), READS_INITIAL, "a short turn shows nothing about a long one");
    }

    #[test]
    fn large_replies_set_the_limit_by_their_mean_size() {
        assert_eq!(after(&[(64, 64 << 20)]), 4);
        assert_eq!(after(&[(64, 64 << 20), (4, 4 << 20)]), 4);
        assert_eq!(after(&[(64, 64 << 30)]), 1);
        assert_eq!(after(&[(1, 64 << 20)]), 1);
    }

    #[test]
    fn the_limit_recovers_when_replies_are_small_again() {
        assert_eq!(after(&[(64, 64 << 20), (4, 40), (8, 80), (16, 160)]), 32);
    }
}
