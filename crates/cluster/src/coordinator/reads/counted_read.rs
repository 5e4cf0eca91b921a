//! The state of a read whose replies are only counted, and the plain rule for what each reply means.

use ringkv_base::topology::Quorum;
use ringkv_peer::ReadRecord;

use super::replica_choice::ReplicaMask;

/// A read for which replies are only counted.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(in crate::coordinator) struct CountedRead {
    /// Replicas that were asked and have not replied.
    pub(in crate::coordinator) awaited: ReplicaMask,
    /// Replicas that have replied, all with the same version or all without a record.
    pub(in crate::coordinator) replied: ReplicaMask,
    /// The record that they have.
    pub(in crate::coordinator) found: Option<ReadRecord>,
    /// Whether every reachable replica was asked.
    pub(in crate::coordinator) is_exhaustive: bool,
    /// Whether the summary of a long string is enough.
    pub(in crate::coordinator) is_brief: bool,
    /// With R = 1: how many replies it needs all the same (`unconfirmed_slots.rs`).
    pub(in crate::coordinator) replies_min: u16,
}

/// What a reply means for a counted read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::coordinator) enum ReplyEffect {
    /// More replies are needed.
    NeedMore,
    /// The read has its outcome.
    Done,
    /// The read needs a state machine; the reply was not counted.
    Recover,
}

impl CountedRead {
    /// Whether the masks have room for all replicas. With more replicas, each read has a state machine from the start.
    pub(in crate::coordinator) fn supports(quorum: Quorum) -> bool {
        u32::from(quorum.replicas) <= ReplicaMask::BITS
    }

    /// A read for which the summary of a long string is enough.
    pub(in crate::coordinator) fn brief() -> Self {
        Self { is_brief: true, ..Self::default() }
    }

    /// A read that has asked only the replica at this position.
    pub(in crate::coordinator) fn awaiting(position: usize) -> Self {
        Self { awaited: 1 << position, ..Self::default() }
    }

    /// How many replicas were asked.
    pub(in crate::coordinator) fn asked(&self) -> u32 {
        (self.awaited | self.replied).count_ones()
    }

    /// What one more reply with this record, or with none, means.
    pub(in crate::coordinator) fn check(&self, quorum: Quorum, found: Option<&ReadRecord>) -> ReplyEffect {
        // Where a value has expired by a clock that was ahead, its version is left without it.
        let shown = |found: &ReadRecord| (found.version, found.value.is_some());
        let is_same = self.found.as_ref().map(shown) == found.map(shown);
        if self.replied != 0 && !is_same {
            return ReplyEffect::Recover;
        }
        let replies = self.replied.count_ones() + 1;
        match found {
            // All reachable replicas have to reply that they have none.
            None if quorum.read == 1 && !self.is_exhaustive => ReplyEffect::Recover,
            None if quorum.read == 1 && self.awaited.count_ones() != 1 => ReplyEffect::NeedMore,
            _ if replies < u32::from(quorum.read.max(self.replies_min)) => ReplyEffect::NeedMore,
            // The record has to be written back first.
            Some(_) if quorum.read > 1 && replies < u32::from(quorum.write) => ReplyEffect::Recover,
            _ => ReplyEffect::Done,
        }
    }

    /// Counts a reply that [`Self::check`] has accepted.
    pub(in crate::coordinator) fn add_reply(&mut self, position: usize, found: Option<ReadRecord>) {
        self.awaited &= !(1 << position);
        self.replied |= 1 << position;
        self.found = self.fuller(found);
    }

    /// Of `found` and the equal record that came before it, the one that has the string.
    pub(in crate::coordinator) fn fuller(&mut self, found: Option<ReadRecord>) -> Option<ReadRecord> {
        if found.as_ref().is_some_and(ReadRecord::lacks_string) { self.found.take().or(found) } else { found }
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::ring::NodeNumber;
    use ringkv_base::version::{Hlc, Incarnation, Version};

    use super::*;

    /// A record of this version; none for 0.
    fn record(hlc: u64) -> Option<ReadRecord> {
        let version = Version::new(Hlc(hlc), NodeNumber(0), Incarnation::FIRST);
        (hlc > 0).then_some(ReadRecord { version, expires_at: None, value: None })
    }

    /// What these replies, one after the other, mean for a read that has asked as many replicas.
    fn effects(read: u16, is_exhaustive: bool, replies: &[u64]) -> Vec<ReplyEffect> {
        let awaited = (1 << replies.len()) - 1;
        let mut pending = CountedRead { awaited, is_exhaustive, ..CountedRead::default() };
        let check_next = |(position, &hlc): (usize, &u64)| {
            let effect = pending.check(Quorum { replicas: 5, write: 3, read }, record(hlc).as_ref());
            if effect != ReplyEffect::Recover {
                pending.add_reply(position, record(hlc));
            }
            effect
        };
        replies.iter().enumerate().map(check_next).collect()
    }

    #[test]
    fn an_expired_copy_and_its_value_do_not_agree() {
        let expired = record(1);
        let value = expired.clone().map(|found| ReadRecord { value: Some("value".to_owned().into()), ..found });
        for (first, second) in [(&expired, &value), (&value, &expired)] {
            let mut pending = CountedRead { awaited: 0b11, ..CountedRead::default() };
            pending.add_reply(0, first.clone());
            let quorum = Quorum { replicas: 2, write: 2, read: 2 };
            assert_eq!(pending.check(quorum, second.as_ref()), ReplyEffect::Recover);
            assert_eq!(pending.check(quorum, first.as_ref()), ReplyEffect::Done);
        }
    }

    #[test]
    fn with_r_1_the_first_record_is_the_outcome() {
        assert_eq!(effects(1, false, &[1]), [ReplyEffect::Done]);
    }

    #[test]
    fn with_r_1_nil_needs_a_reply_from_every_reachable_replica() {
        assert_eq!(effects(1, false, &[0]), [ReplyEffect::Recover], "the others have to be asked");
        assert_eq!(effects(1, true, &[0]), [ReplyEffect::Done]);
        assert_eq!(effects(1, true, &[0, 0, 0]), [ReplyEffect::NeedMore, ReplyEffect::NeedMore, ReplyEffect::Done]);
        assert_eq!(
            effects(1, true, &[0, 1]),
            [ReplyEffect::NeedMore, ReplyEffect::Recover],
            "a stale replica is to be counted"
        );
    }

    #[test]
    fn with_r_1_this_node_alone_does_not_prove_that_there_is_no_record() {
        let pending = CountedRead { is_exhaustive: true, ..CountedRead::default() };
        assert_eq!(pending.check(Quorum { replicas: 3, write: 2, read: 1 }, None), ReplyEffect::NeedMore);
    }

    #[test]
    fn with_more_equal_replies_are_the_outcome_if_they_are_a_write_quorum() {
        assert_eq!(effects(3, false, &[1, 1, 1]), [ReplyEffect::NeedMore, ReplyEffect::NeedMore, ReplyEffect::Done]);
        assert_eq!(
            effects(2, false, &[1, 1]),
            [ReplyEffect::NeedMore, ReplyEffect::Recover],
            "it has to be written back"
        );
        assert_eq!(
            effects(2, false, &[0, 0]),
            [ReplyEffect::NeedMore, ReplyEffect::Done],
            "nothing needs no write-back"
        );
    }

    #[test]
    fn with_more_different_replies_need_a_state_machine() {
        assert_eq!(effects(3, false, &[1, 2]), [ReplyEffect::NeedMore, ReplyEffect::Recover]);
        assert_eq!(effects(3, false, &[2, 1]), [ReplyEffect::NeedMore, ReplyEffect::Recover]);
        assert_eq!(effects(3, false, &[0, 1]), [ReplyEffect::NeedMore, ReplyEffect::Recover]);
        assert_eq!(effects(3, false, &[1, 0]), [ReplyEffect::NeedMore, ReplyEffect::Recover]);
    }

    #[test]
    fn a_counted_reply_is_no_longer_awaited() {
        let mut pending = CountedRead { awaited: 0b110, ..CountedRead::default() };
        assert_eq!(pending.asked(), 2);
        pending.add_reply(1, record(1));
        assert_eq!((pending.awaited, pending.replied, pending.asked()), (0b100, 0b010, 2));
        assert_eq!(pending.found, record(1));
    }
}
