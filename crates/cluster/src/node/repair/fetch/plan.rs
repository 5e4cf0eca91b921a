//! What is still to be requested from a peer, and what has come of each slot so far.

use std::collections::VecDeque;

use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::version::{Hlc, Incarnation};
use ringkv_peer::ListedRecord;

use super::sizes::fitting;

/// The end of the positions in the list of a slot.
const LIST_END: u64 = 1 << u32::BITS;

/// The work of one transfer.
pub(super) struct Plan {
    pub(super) node: NodeNumber,
    /// The process that has replied first. No other counts: it has other positions, and may have lost what was listed.
    pub(super) incarnation: Option<Incarnation>,
    /// Records before this time are summed up instead of listed.
    pub(super) since: Hlc,
    /// The slots that were begun, in order.
    pub(super) begun: Vec<SlotProgress>,
    /// The other slots, each with the process that has shown it while syncing, or 0.
    pub(super) waiting: VecDeque<(Slot, Incarnation)>,
    ranges: VecDeque<ListRange>,
    pub(super) wanted: VecDeque<WantedRecord>,
    /// Whether nothing has failed.
    pub(super) is_complete: bool,
}

/// What has come of one slot.
#[derive(Clone, Copy, Debug)]
pub(super) struct SlotProgress {
    pub(super) slot: Slot,
    /// The process that has shown it before while syncing, or 0.
    pub(super) merged: Incarnation,
    /// How many of its records were missing here.
    pub(super) lacking: usize,
    /// The peer's sum of the records that it has not listed.
    pub(super) older_sum: u64,
    pub(super) is_syncing: bool,
    pub(super) has_failed: bool,
}

/// Positions in the list of a slot that are still to be listed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct ListRange {
    /// The place of the slot in [`Plan::begun`].
    pub(super) place: usize,
    pub(super) from: u32,
    end: u64,
}

/// A record that is missing here.
pub(super) struct WantedRecord {
    pub(super) listed: ListedRecord,
    /// The place of its slot in [`Plan::begun`], if this transfer has listed it.
    pub(super) place: Option<usize>,
    /// Whether the peer is to show it even if it is syncing, or the record's transaction is undecided.
    pub(super) reads_held: bool,
}

impl Plan {
    pub(super) fn new(node: NodeNumber, incarnation: Option<Incarnation>) -> Self {
        Self {
            node,
            incarnation,
            since: Hlc::default(),
            begun: Vec::new(),
            waiting: VecDeque::new(),
            ranges: VecDeque::new(),
            wanted: VecDeque::new(),
            is_complete: true,
        }
    }

    pub(super) fn has_requests(&self) -> bool {
        !(self.wanted.is_empty() && self.ranges.is_empty() && self.waiting.is_empty())
    }

    /// Takes up to `count` records that fit into a reply of `reply_bytes`.
    pub(super) fn take_records(&mut self, count: usize, reply_bytes: usize) -> Vec<WantedRecord> {
        let count = fitting(self.wanted.iter().take(count).map(|record| &record.listed), reply_bytes);
        self.wanted.drain(..count).collect()
    }

    /// Takes up to `count` ranges. It begins further slots only if the others have too few.
    pub(super) fn take_ranges(&mut self, count: usize) -> Vec<ListRange> {
        while self.ranges.len() < count
            && let Some((slot, merged)) = self.waiting.pop_front()
        {
            self.ranges.push_back(ListRange { place: self.begun.len(), from: 0, end: LIST_END });
            self.begun.push(SlotProgress {
                slot,
                merged,
                lacking: 0,
                older_sum: 0,
                is_syncing: false,
                has_failed: false,
            });
        }
        self.ranges.drain(..count.min(self.ranges.len())).collect()
    }

    /// Goes on with a range whose page has ended before `next`.
    ///
    /// The first page of a slot shows how wide its pages are. The rest is then divided into `parts` that are listed side by
    /// side. If the width changes, some records are listed twice.
    pub(super) fn continue_range(&mut self, range: ListRange, next: u32, parts: u32) {
        if next <= range.from {
            return self.fail(Some(range.place));
        }
        let step = match range.from {
            0 => (LIST_END / u64::from(parts)).next_multiple_of(next.into()),
            _ => LIST_END,
        };
        let mut position = u64::from(next);
        while position < range.end
            && let Ok(from) = u32::try_from(position)
        {
            position += step;
            self.ranges.push_back(ListRange { from, end: position.min(range.end), ..range });
        }
    }

    /// Notes that something is still missing here, of the slot at `place` if there is one.
    pub(super) fn fail(&mut self, place: Option<usize>) {
        self.is_complete = false;
        if let Some(place) = place {
            self.begun[place].has_failed = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_pages_of_a_slot_leave_no_gap_and_overlap_only_if_their_width_changes(
            widths in prop::collection::vec(1_u64 << 24..=LIST_END, 1..4),
            parts in 1_u32..=16,
        ) {
            let mut plan = Plan::new(NodeNumber(0), None);
            plan.waiting.push_back((Slot::FIRST, Incarnation::default()));
            let mut pages = Vec::new();
            while let Some(range) = plan.take_ranges(1).pop() {
                let end = u64::from(range.from) + widths[pages.len() % widths.len()];
                pages.push((u64::from(range.from), end));
                if let Ok(next) = u32::try_from(end) {
                    plan.continue_range(range, next, parts);
                }
            }
            pages.sort_unstable();
            let mut covered = 0;
            for (from, end) in pages {
                prop_assert!(from == covered || from < covered && widths.len() > 1);
                covered = end.max(covered);
            }
            prop_assert!(covered >= LIST_END);
        }
    }
}
