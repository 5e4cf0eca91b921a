//! The writes of this node that it may still revert, and the watermark below which it will revert none.
//!
//! Replicas keep an uncommitted record beside the one below it, so they must learn soon that it is committed. To tell
//! them of each write would double the messages. One number is enough for all: every version of this incarnation below
//! it is committed.

use std::collections::VecDeque;

use ringkv_base::version::Hlc;

/// An unfinished batch of writes. Must be passed to [`InFlightWrites::finish`] exactly once.
#[derive(Debug, PartialEq, Eq)]
#[must_use]
pub(crate) struct BatchId(u64);

/// The unfinished batches of one coordinator, oldest first. Protected by the stamp lock.
#[derive(Debug, Default)]
pub(crate) struct InFlightWrites {
    /// The first version of each batch, `None` once it is finished. The versions ascend, because batches are stamped
    /// and added under one lock.
    batches: VecDeque<Option<Hlc>>,
    /// The number in the [`BatchId`] of the queue's front.
    front: u64,
    /// The largest version stamped so far.
    last: Hlc,
}

impl InFlightWrites {
    /// Adds a batch whose versions lie within `first..=last`, above those of all earlier batches.
    pub(crate) fn begin(&mut self, first: Hlc, last: Hlc) -> BatchId {
        assert!(first > self.last && last >= first, "batches are stamped in order");
        self.last = last;
        self.batches.push_back(Some(first));
        BatchId(self.front + self.batches.len() as u64 - 1)
    }

    /// The first version of the oldest unfinished batch.
    pub(crate) fn oldest(&self) -> Option<Hlc> {
        self.batches.front().copied().flatten()
    }

    /// Notes the new stamp of a write in an unfinished batch, above all earlier stamps.
    pub(crate) fn restamped(&mut self, version: Hlc) {
        assert!(version > self.last && !self.batches.is_empty(), "only an open write is stamped anew");
        self.last = version;
    }

    /// Finishes a batch: none of its writes will be reverted any more. Returns the watermark: every version of this
    /// incarnation below it is committed.
    ///
    /// The watermark never exceeds an uncommitted version. It is the lowest uncommitted one or, if there is none, just
    /// above the last stamp, which later stamps exceed.
    pub(crate) fn finish(&mut self, batch: &BatchId) -> Hlc {
        let position = usize::try_from(batch.0 - self.front).expect("a ticket is closed once, so it is still queued");
        assert!(self.batches[position].take().is_some(), "a ticket is closed once");
        while self.batches.front() == Some(&None) {
            self.batches.pop_front();
            self.front += 1;
        }
        self.oldest().unwrap_or(self.last.next())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watermark_waits_for_the_oldest_unfinished_batch() {
        let mut in_flight = InFlightWrites::default();
        let first = in_flight.begin(Hlc(10), Hlc(12));
        let second = in_flight.begin(Hlc(13), Hlc(13));
        let third = in_flight.begin(Hlc(20), Hlc(29));

        assert_eq!(in_flight.finish(&second), Hlc(10));
        assert_eq!(in_flight.finish(&first), Hlc(20));
        assert_eq!(in_flight.finish(&third), Hlc(30), "everything stamped is decided");

        let fourth = in_flight.begin(Hlc(30), Hlc(30));
        in_flight.restamped(Hlc(40));
        assert_eq!(in_flight.finish(&fourth), Hlc(41), "and so is what was stamped anew");
    }
}
