//! Plain reads, whose replies are only counted: with R = 1 the first record is the outcome, or nil if no reachable
//! replica has one; with R > 1 the replicas that were asked agree.
//!
//! Nearly every read needs no more. At the first reply of another kind, or when a reply takes long, it gets a state
//! machine ([`ReadProgress`]) that knows all that has happened so far.
//!
//! With R > 1 only one replica, this node if possible, is asked for a long string. The reads of the others are brief.

use super::Batch;
use super::replica_choice::{ReplicaMask, asking_order, piggyback_mask};
use crate::coordinator::message_builder::{MessageBuilder, ReplyTarget, RequestKind};
use crate::coordinator::operation_state::{OperationState, Progress};
use crate::coordinator::read::{ReadProgress, ReadReply};
use crate::coordinator::{ConsistentHashingKvStore, Outcome};
use crate::peer::{Feature, Health, LinkFault, PeerReply, ReadRecord};
use crate::ring::{NodeNumber, Slot};
use crate::time::UnixMs;
use crate::topology::Quorum;

/// A read for which replies are only counted.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(in crate::coordinator) struct CountedRead {
    /// Replicas that were asked and have not replied.
    awaited: ReplicaMask,
    /// Replicas that have replied, all with the same version or all without a record.
    replied: ReplicaMask,
    /// The record that they have.
    found: Option<ReadRecord>,
    /// Whether every reachable replica was asked.
    is_exhaustive: bool,
    /// Whether the summary of a long string is enough.
    is_brief: bool,
}

/// What a reply means for a counted read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ReplyEffect {
    /// More replies are needed.
    NeedMore,
    /// The read has its outcome.
    Done,
    /// The read needs a state machine; the reply was not counted.
    Recover,
}

/// A peer's reply to one operation; `None` if the value is so large that it is requested alone.
pub(super) type SingleReply = Option<Result<PeerReply, LinkFault>>;

impl Batch<'_> {
    /// Sends a plain read to as many replicas as it needs.
    pub(super) fn start_read(&mut self, operation: usize, builder: &mut MessageBuilder, now: UnixMs) {
        let (coordinator, quorum) = (self.coordinator, self.read_quorum());
        let OperationState { slot, key, progress } = &mut self.operations[operation];
        let Progress::CountedRead(read) = progress else { return };
        let replicas = self.plan.replicas(*slot);
        // If there is only one replica, its reply alone proves that there is no record.
        read.is_exhaustive = quorum.replicas == 1;
        let here = replicas.iter().position(|&node| node == coordinator.replica.number);
        let is_served_here = here.is_some() && coordinator.replica.may_serve_reads(*slot);
        let local_reply = is_served_here.then(|| coordinator.local_read_reply(quorum, *slot, key, now));
        if let Some((here, reply)) = here.zip(local_reply).filter(|(_, reply)| *reply != ReadReply::Undecided) {
            let found = if let ReadReply::Found(found) = reply { Some(found) } else { None };
            // One of several replicas without a record proves nothing: all others are asked.
            read.is_exhaustive |= quorum.read == 1 && found.is_none();
            if read.check(quorum, found.as_ref()) == ReplyEffect::Done {
                return self.complete_read(operation, found, now);
            }
            read.add_reply(here, found);
        }
        let has_message = |node| builder.has_short_message(node) || coordinator.peers.can_piggyback(node);
        for position in asking_order(replicas.len(), piggyback_mask(replicas, has_message)) {
            if read.asked() >= u32::from(quorum.read) && !read.is_exhaustive {
                return;
            }
            let node = replicas[position];
            let may_ask = match read.is_exhaustive {
                true => coordinator.is_eligible(node, *slot),
                false => coordinator.is_healthy(node, *slot),
            };
            if Some(position) != here && may_ask {
                let is_sent_by_another = quorum.read > 1 && (read.found.is_some() || read.awaited != 0);
                let is_brief = (read.is_brief || is_sent_by_another) && coordinator.reads_briefly(node);
                read.awaited |= 1 << position;
                builder.push_read(node, key, is_brief, ReplyTarget { operation, kind: RequestKind::Read { round: 0 } });
            }
        }
        if read.is_exhaustive && read.replied != 0 && read.awaited == 0 {
            return self.complete_read(operation, None, now);
        }
        if read.asked() < u32::from(quorum.read) {
            // Too few are healthy, so suspects have to be asked as well.
            self.recover_read(operation);
            self.advance_read(operation, builder, now);
        }
    }

    /// Counts the reply of `from` to a plain read. Returns it if the read gets a state machine because of it.
    pub(super) fn count_read(
        &mut self,
        operation: usize,
        from: NodeNumber,
        reply: SingleReply,
        now: UnixMs,
    ) -> Option<SingleReply> {
        let quorum = self.read_quorum();
        let OperationState { slot, progress: Progress::CountedRead(read), .. } = &mut self.operations[operation] else {
            return Some(reply);
        };
        let found = match reply {
            Some(Ok(PeerReply::Record(record))) => Some(record),
            Some(Ok(PeerReply::Missing)) => None,
            other => {
                self.recover_read(operation);
                return Some(other);
            }
        };
        match read.check(quorum, found.as_ref()) {
            ReplyEffect::NeedMore => {
                let position = self.plan.replicas(*slot).iter().position(|&replica| replica == from);
                read.add_reply(position.unwrap_or_default(), found);
            }
            ReplyEffect::Done => {
                let found = read.fuller(found);
                self.complete_read(operation, found, now);
            }
            ReplyEffect::Recover => {
                self.recover_read(operation);
                return Some(Some(Ok(found.map_or(PeerReply::Missing, PeerReply::Record))));
            }
        }
        None
    }

    fn complete_read(&mut self, operation: usize, found: Option<ReadRecord>, now: UnixMs) {
        let OperationState { slot, key, .. } = &self.operations[operation];
        if !found.as_ref().is_some_and(ReadRecord::lacks_string) {
            self.coordinator.sample_read(self.quorum, *slot, key, now);
        }
        self.complete(operation, Outcome::Read(found).into());
    }

    /// Gives a counted read a state machine that knows all that has happened so far.
    pub(super) fn recover_read(&mut self, operation: usize) {
        let (coordinator, quorum) = (self.coordinator, self.read_quorum());
        let OperationState { slot, progress: stage, .. } = &mut self.operations[operation];
        let Progress::CountedRead(CountedRead { awaited, replied, found, is_brief, .. }) = stage else { return };
        let order = coordinator.reading_order(*slot);
        let reachable = order.iter().map(|&node| coordinator.is_eligible(node, *slot));
        let mut progress = Box::new(ReadProgress::new(quorum, reachable));
        progress.is_brief = *is_brief;
        let was_started = *awaited | *replied != 0;
        for (place, node) in self.plan.replicas(*slot).iter().enumerate().filter(|_| was_started) {
            let Some(replica) = order.iter().position(|asked| asked == node) else { continue };
            if *awaited & 1 << place != 0 {
                progress.asked(replica);
            } else if *replied & 1 << place != 0 {
                progress.answered(replica, 0, found.clone().map_or(ReadReply::Missing, ReadReply::Found));
            }
        }
        *stage = Progress::Read { progress, order };
        self.is_counted = false;
    }

    /// How many replicas a read of this client needs, and how many must have its result.
    fn read_quorum(&self) -> Quorum {
        self.quorum.for_read(self.coordinator.quorum())
    }
}

impl ConsistentHashingKvStore {
    /// Whether `node` is eligible and to be asked before suspects.
    pub(super) fn is_healthy(&self, node: NodeNumber, slot: Slot) -> bool {
        self.is_eligible(node, slot) && self.peers.health(node) == Health::Alive
    }

    /// Whether `node` serves brief reads.
    pub(super) fn reads_briefly(&self, node: NodeNumber) -> bool {
        self.replica.peer_supports(node, Feature::VersionReads)
    }

    /// Samples, for read repair, a read that needed no state machine.
    pub(super) fn sample_read(&self, quorum: Quorum, slot: Slot, key: &[u8], now: UnixMs) {
        if quorum.read == 1 {
            self.read_repair.sample(slot, key, now);
        }
    }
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
    pub(super) fn awaiting(position: usize) -> Self {
        Self { awaited: 1 << position, ..Self::default() }
    }

    /// How many replicas were asked.
    fn asked(&self) -> u32 {
        (self.awaited | self.replied).count_ones()
    }

    /// What one more reply with this record, or with none, means.
    fn check(&self, quorum: Quorum, found: Option<&ReadRecord>) -> ReplyEffect {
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
            _ if replies < u32::from(quorum.read) => ReplyEffect::NeedMore,
            // The record has to be written back first.
            Some(_) if quorum.read > 1 && replies < u32::from(quorum.write) => ReplyEffect::Recover,
            _ => ReplyEffect::Done,
        }
    }

    /// Counts a reply that [`Self::check`] has accepted.
    fn add_reply(&mut self, position: usize, found: Option<ReadRecord>) {
        self.awaited &= !(1 << position);
        self.replied |= 1 << position;
        self.found = self.fuller(found);
    }

    /// Of `found` and the equal record that came before it, the one that has the string.
    fn fuller(&mut self, found: Option<ReadRecord>) -> Option<ReadRecord> {
        if found.as_ref().is_some_and(ReadRecord::lacks_string) { self.found.take().or(found) } else { found }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::version::{Hlc, Incarnation, Version};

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
