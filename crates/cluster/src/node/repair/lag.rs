//! Decides whether a node is so far behind its peers that clients should read elsewhere.
//!
//! Digests do not say which of two replicas is behind, so a node goes by what anti-entropy brings it.

/// A node that gets so many missed records in one round of anti-entropy is far behind.
const RECORDS_MIN: usize = 1000;
/// A value counts as one more record for each so many bytes.
const RECORD_BYTES: usize = 16 << 10;

/// What anti-entropy has brought lately.
#[derive(Debug, Default)]
pub(super) struct Lag {
    /// The missed records of this round.
    records: usize,
    /// Whether the last round brought many, and had no time for all slots.
    has_backlog: bool,
}

impl Lag {
    /// Notes a missed record whose value has so many bytes.
    pub(super) fn add(&mut self, value_bytes: usize) {
        self.records += 1 + value_bytes / RECORD_BYTES;
    }

    /// Ends a round that has left so many slots to the next one.
    pub(super) fn end_round(&mut self, slots_left: usize) {
        *self = Self { records: 0, has_backlog: slots_left > 0 && self.records >= RECORDS_MIN };
    }

    pub(super) fn is_far_behind(&self) -> bool {
        self.has_backlog || self.records >= RECORDS_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_far_behind_until_a_round_brings_little_or_leaves_nothing() {
        let mut lag = Lag::default();
        // (records, slots left, far behind before and after the end of the round)
        for (records, slots_left, expected) in
            [(999, 9, [false, false]), (1000, 9, [true, true]), (5, 9, [true, false]), (5000, 0, [true, false])]
        {
            (0..records).for_each(|_| lag.add(100));
            let before = lag.is_far_behind();
            lag.end_round(slots_left);
            assert_eq!([before, lag.is_far_behind()], expected, "{records} records");
        }
    }
}
