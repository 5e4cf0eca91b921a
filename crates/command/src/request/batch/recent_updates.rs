//! The slots that a connection has updated recently, so that its own reads see these updates.
//!
//! A write goes from the coordinator to all replicas, on the same links as the reads after it. An update, however, is
//! carried out by its proposer, which may be another node, so a read may reach a replica before the update does. If the
//! coordinator is a replica itself, it can serve the read: it receives the update before it learns that the update is
//! done. Otherwise the read goes to enough replicas that one of them has the update, for as long as the update may be
//! in flight to the others.
//!
//! A message that the connection publishes must not overtake its updates either. It waits for the last of them only:
//! those before them were sent on the same links, or were answered earlier.

use std::time::Duration;

use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_cluster::coordinator::WrittenSlots;
use smallvec::SmallVec;

/// The slots that a connection has updated, with the time of the latest update and how long that matters.
#[derive(Debug, Default)]
pub struct RecentUpdates {
    slots: WrittenSlots,
    since: UnixMs,
    window_ms: u64,
    /// The slots that were updated last, since the connection has last published a message.
    before_message: UpdatedSlots,
}

/// The slots of as many updates as a message waits for.
pub(crate) type UpdatedSlots = SmallVec<[Slot; UPDATES_BEFORE_MESSAGE]>;
/// Enough for the last update of each proposer, even if several slots share one.
const UPDATES_BEFORE_MESSAGE: usize = 12;

impl RecentUpdates {
    /// Adds slots whose updates have just been acknowledged, with the time for which these may be in flight to some
    /// replicas.
    pub(crate) fn add(&mut self, slots: impl IntoIterator<Item = Slot>, now: UnixMs, in_flight_time: Duration) {
        if !self.is_recent(now) {
            self.slots = WrittenSlots::default();
        }
        for slot in slots {
            self.slots.insert(slot);
            if self.before_message.last() != Some(&slot) {
                if self.before_message.len() == UPDATES_BEFORE_MESSAGE {
                    self.before_message.remove(0);
                }
                self.before_message.push(slot);
            }
            (self.since, self.window_ms) = (now, in_flight_time.as_millis().try_into().unwrap_or(u64::MAX));
        }
    }

    /// The slots for whose updates the next message has to wait. It waits once.
    pub(crate) fn take_before_message(&mut self, now: UnixMs) -> UpdatedSlots {
        let updated = std::mem::take(&mut self.before_message);
        if self.is_recent(now) { updated } else { UpdatedSlots::new() }
    }

    /// Whether any update may still be in flight. Setting the clock back does not extend that time.
    #[inline]
    pub fn is_recent(&self, now: UnixMs) -> bool {
        now.0.abs_diff(self.since.0) < self.window_ms
    }

    /// Whether an update of one of these slots may still be in flight.
    #[inline]
    pub(crate) fn may_concern(&self, slots: &[Slot], now: UnixMs) -> bool {
        self.is_recent(now) && slots.iter().any(|&slot| self.slots.contains(slot))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IN_FLIGHT_TIME: Duration = Duration::from_secs(1);

    fn slot(number: u16) -> Slot {
        Slot::new(number).expect("there are more")
    }

    #[test]
    fn an_update_concerns_reads_of_its_slot_while_it_is_in_flight() {
        let mut updates = RecentUpdates::default();
        assert!(!updates.may_concern(&[slot(1)], UnixMs(0)));
        updates.add([slot(1)], UnixMs(5000), IN_FLIGHT_TIME);
        assert!(updates.may_concern(&[slot(3), slot(1)], UnixMs(5000)));
        assert!(updates.may_concern(&[slot(1)], UnixMs(5999)));
        assert!(!updates.may_concern(&[slot(2)], UnixMs(5000)), "another slot");
        assert!(!updates.may_concern(&[slot(1)], UnixMs(6000)), "it has arrived");
        assert!(!updates.may_concern(&[slot(1)], UnixMs(4000)), "the clock was set back");
    }

    #[test]
    fn a_message_waits_once_for_the_last_updates() {
        let mut updates = RecentUpdates::default();
        let slots = |numbers: std::ops::RangeInclusive<u16>| numbers.map(slot).collect::<Vec<Slot>>();
        updates.add([slot(1), slot(1), slot(2)], UnixMs(5000), IN_FLIGHT_TIME);
        assert_eq!(updates.take_before_message(UnixMs(5000)).to_vec(), slots(1..=2));
        assert!(updates.take_before_message(UnixMs(5000)).is_empty());
        updates.add(slots(1..=14), UnixMs(5000), IN_FLIGHT_TIME);
        assert_eq!(updates.take_before_message(UnixMs(5000)).to_vec(), slots(3..=14));
        updates.add([slot(1)], UnixMs(5000), IN_FLIGHT_TIME);
        assert!(updates.take_before_message(UnixMs(6000)).is_empty(), "it has arrived");
    }

    #[test]
    fn earlier_updates_are_kept_while_any_is_in_flight() {
        let mut updates = RecentUpdates::default();
        updates.add([slot(1)], UnixMs(5000), IN_FLIGHT_TIME);
        updates.add([slot(2)], UnixMs(5900), IN_FLIGHT_TIME);
        assert!(updates.may_concern(&[slot(1)], UnixMs(6500)) && updates.may_concern(&[slot(2)], UnixMs(6500)));
        updates.add([slot(3)], UnixMs(7000), IN_FLIGHT_TIME);
        assert!(!updates.may_concern(&[slot(1), slot(2)], UnixMs(7000)), "they are forgotten");
        assert!(updates.may_concern(&[slot(3)], UnixMs(7000)));
        updates.add([], UnixMs(9000), IN_FLIGHT_TIME);
        assert!(!updates.is_recent(UnixMs(9000)));
    }
}
