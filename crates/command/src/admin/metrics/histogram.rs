//! Histogram of durations. Longer durations have wider buckets, but none is wider than 1/128 of its durations.
//!
//! Buckets and results are those of the histograms in Redis (HDR histograms of two digits), so that tools read the same
//! bounds from both.

use std::sync::atomic::{AtomicU64, Ordering};

/// Buckets for each doubling.
const SUB_BUCKETS: u64 = 128;
/// Durations below this have a bucket each.
const EXACT_END: u64 = 2 * SUB_BUCKETS;
/// Longer durations count as this one: about a minute, in nanoseconds.
const NANOS_MAX: u64 = (1 << 36) - 1;
const BUCKETS: usize = bucket_of(NANOS_MAX) + 1;
/// Start, in nanoseconds, of the bucket that ends at the first bound in [`Histogram::cumulative_counts`].
const FIRST_BOUND: u64 = 1024;

/// A histogram of durations, to which many threads add.
#[derive(Debug)]
pub struct Histogram(Box<[AtomicU64]>);

impl Default for Histogram {
    fn default() -> Self {
        Self((0..BUCKETS).map(|_| AtomicU64::new(0)).collect())
    }
}

impl Histogram {
    /// Records the duration `nanos`, `count` times.
    pub(crate) fn add(&self, nanos: u64, count: u64) {
        self.0[bucket_of(nanos.min(NANOS_MAX))].fetch_add(count, Ordering::Relaxed);
    }

    pub(crate) fn reset(&self) {
        for count in &self.0 {
            count.store(0, Ordering::Relaxed);
        }
    }

    pub(crate) fn total(&self) -> u64 {
        self.counts().map(|(_, count)| count).sum()
    }

    /// The percentile in nanoseconds, rounded up to the end of a bucket; 0 if nothing was recorded.
    #[expect(clippy::cast_precision_loss, clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a share")]
    pub(crate) fn percentile(&self, percent: f64) -> u64 {
        let rank = ((percent / 100.0 * self.total() as f64 + 0.5) as u64).max(1);
        let mut seen = 0;
        let reached = self.counts().find(|(_, count)| {
            seen += count;
            seen >= rank
        });
        reached.map_or(0, |(bucket, _)| bucket_end(bucket))
    }

    /// Upper bounds in microseconds, each about twice the one before, and the number of durations up to each. Bounds
    /// that add nothing are left out.
    pub fn cumulative_counts(&self) -> Vec<(u64, u64)> {
        let mut cumulative = Vec::new();
        let (mut bound, mut seen, mut reported) = (upper_bound(FIRST_BOUND), 0, 0);
        for (bucket, count) in self.counts().filter(|(_, count)| *count > 0) {
            while bucket_end(bucket) > bound {
                if seen > reported {
                    cumulative.push((bound / 1000, seen));
                    reported = seen;
                }
                bound = upper_bound((bound + 1) / (SUB_BUCKETS + 1) * SUB_BUCKETS * 2);
            }
            seen += count;
        }
        if seen > reported {
            cumulative.push((bound / 1000, seen));
        }
        cumulative
    }

    fn counts(&self) -> impl Iterator<Item = (usize, u64)> {
        self.0.iter().map(|count| count.load(Ordering::Relaxed)).enumerate()
    }
}

/// The bucket that `nanos` belongs to.
#[allow(clippy::cast_possible_truncation, reason = "there are a few thousand ranges")]
const fn bucket_of(nanos: u64) -> usize {
    if nanos < EXACT_END {
        return nanos as usize;
    }
    let shift = nanos.ilog2() - SUB_BUCKETS.ilog2();
    (SUB_BUCKETS * shift as u64 + (nanos >> shift)) as usize
}

/// The longest duration of a bucket.
const fn bucket_end(bucket: usize) -> u64 {
    let bucket = bucket as u64;
    if bucket < EXACT_END {
        return bucket;
    }
    let shift = bucket / SUB_BUCKETS - 1;
    ((bucket - SUB_BUCKETS * shift + 1) << shift) - 1
}

/// The longest duration of the bucket that begins at `nanos`, a power of two.
const fn upper_bound(nanos: u64) -> u64 {
    nanos + nanos / SUB_BUCKETS - 1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(micros: &[u64]) -> Histogram {
        let histogram = Histogram::default();
        for micros in micros {
            histogram.add(micros * 1000, 1);
        }
        histogram
    }

    #[test]
    fn buckets_follow_each_other_without_a_gap() {
        for bucket in 0..BUCKETS - 1 {
            assert_eq!((bucket_of(bucket_end(bucket)), bucket_of(bucket_end(bucket) + 1)), (bucket, bucket + 1));
        }
        assert_eq!(bucket_end(BUCKETS - 1), NANOS_MAX);
    }

    #[test]
    fn bounds_are_those_of_redis() {
        // As in LATENCY HISTOGRAM and INFO latencystats of redis-server 7.0.15.
        let histogram = of(&[1, 2, 4, 8, 16, 33, 50, 100, 200, 400, 1000, 2000, 4000, 8000, 16000, 33000, 200_000]);
        let bounds: Vec<u64> = histogram.cumulative_counts().into_iter().map(|(bound, _)| bound).collect();
        assert_eq!(bounds, [1, 2, 4, 8, 16, 33, 66, 132, 264, 528, 1056, 2113, 4227, 8454, 16908, 33816, 270_532]);
        for (micros, shown) in [(4, 4_015), (10, 10_047), (5, 5_023), (60, 60_159)] {
            assert_eq!(of(&[micros]).percentile(50.0), shown);
        }
    }

    #[test]
    fn counts_are_cumulative_and_leave_out_bounds_that_add_nothing() {
        assert_eq!(of(&[3, 5, 7, 9, 9, 12]).cumulative_counts(), [(4, 1), (8, 3), (16, 6)]);
        assert_eq!(of(&[2, 300]).cumulative_counts(), [(2, 1), (528, 2)]);
        assert_eq!(of(&[]).cumulative_counts(), []);
    }

    #[test]
    fn percentiles_are_the_ends_of_buckets() {
        let histogram = Histogram::default();
        histogram.add(1000, 98);
        histogram.add(2000, 1);
        histogram.add(u64::MAX, 1);
        assert_eq!(
            [50.0, 98.0, 99.0, 99.9].map(|percent| histogram.percentile(percent)),
            [1003, 1003, 2007, NANOS_MAX]
        );
        assert_eq!(histogram.total(), 100);
        histogram.reset();
        assert_eq!((histogram.total(), histogram.percentile(50.0)), (0, 0));
    }
}
