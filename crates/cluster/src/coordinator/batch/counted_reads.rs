//! Plain reads, whose replies are only counted: with R = 1 the first record is the outcome, or nil if no reachable
//! replica has one; with R > 1 the replicas that were asked agree.
//!
//! Nearly every read needs no more. At the first reply of another kind, or when a reply takes long, it gets a state
//! machine ([`ReadProgress`]) that knows all that has happened so far.
//!
//! With R > 1 only one replica, this node if possible, is asked for a long string. The reads of the others are brief.

use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::topology::Quorum;
use ringkv_peer::{Health, LinkFault, PeerReply, ReadRecord, Release, Summary};

use super::Batch;
use crate::coordinator::batch::message_builder::{MessageBuilder, ReplyTarget, RequestKind};
use crate::coordinator::batch::operation_state::{OperationState, Progress};
use crate::coordinator::reads::counted_read::{CountedRead, ReplyEffect};
use crate::coordinator::reads::read::{ReadProgress, ReadReply};
use crate::coordinator::reads::replica_choice::{asking_order, piggyback_mask};
use crate::coordinator::{ConsistentHashingKvStore, Outcome};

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
        if quorum.read == 1 && !is_served_here {
            read.replies_min = coordinator.unconfirmed_slots.replies_needed(&coordinator.replica, *slot);
        }
        let needed = u32::from(quorum.read.max(read.replies_min));
        // What one replica answers alone is never written back.
        let summary = |info| if needed == 1 { Some(Summary::from(info)) } else { Summary::of_unloaded(info, true) };
        let summary = |info| summary(info).filter(|_| read.is_brief);
        let local_reply = is_served_here.then(|| coordinator.local_read_reply(quorum, *slot, key, summary, now));
        let is_unsure = matches!(local_reply, Some(ReadReply::Unsure(_)));
        if let Some((here, reply)) =
            here.zip(local_reply).filter(|(_, reply)| matches!(reply, ReadReply::Found(_) | ReadReply::Missing))
        {
            let found = if let ReadReply::Found(found) = reply { Some(found) } else { None };
            // One of several replicas without a record proves nothing: all others are asked.
            read.is_exhaustive |= quorum.read == 1 && found.is_none();
            if read.check(quorum, found.as_ref()) == ReplyEffect::Done {
                return self.complete_read(operation, found, now);
            }
            read.add_reply(here, found);
        }
        if is_unsure || read.is_exhaustive && !coordinator.replica.slow_nodes.is_empty() {
            // The state machine knows what an unsure reply is worth, and when it can do without slow replicas.
            self.recover_read(operation);
            return self.advance_read(operation, builder, now);
        }
        let has_message = |node| builder.has_short_message(node) || coordinator.peers.can_piggyback(node);
        for position in asking_order(replicas.len(), piggyback_mask(replicas, has_message)) {
            if read.asked() >= needed && !read.is_exhaustive {
                return;
            }
            let node = replicas[position];
            let may_ask = match read.is_exhaustive {
                true => coordinator.is_eligible(node, *slot),
                false => coordinator.is_healthy(node, *slot),
            };
            if Some(position) != here && may_ask {
                let is_sent_by_another = needed > 1 && (read.found.is_some() || read.awaited != 0);
                let is_brief = read.is_brief || is_sent_by_another;
                read.awaited |= 1 << position;
                builder.push_read(node, key, is_brief, ReplyTarget { operation, kind: RequestKind::Read { round: 0 } });
            }
        }
        if read.is_exhaustive && read.replied != 0 && read.awaited == 0 {
            return self.complete_read(operation, None, now);
        }
        if read.asked() < needed {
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
        if self.quorum.read == 1 && !found.as_ref().is_some_and(ReadRecord::lacks_string) {
            self.coordinator.sample_for_repair(*slot, key, now);
        }
        self.complete(operation, Outcome::Read(found).into());
    }

    /// Gives a counted read a state machine that knows all that has happened so far.
    pub(super) fn recover_read(&mut self, operation: usize) {
        let (coordinator, quorum) = (self.coordinator, self.read_quorum());
        let OperationState { slot, progress: stage, .. } = &mut self.operations[operation];
        let Progress::CountedRead(CountedRead { awaited, replied, found, is_brief, replies_min, .. }) = stage else {
            return;
        };
        let order = coordinator.reading_order(*slot);
        let reachable = order.iter().map(|&node| coordinator.is_eligible(node, *slot));
        let mut progress = Box::new(ReadProgress::new(quorum, reachable));
        progress.is_brief = *is_brief;
        progress.replies_min = if CountedRead::supports(quorum) { *replies_min } else { quorum.catch_up_quorum() };
        let slow = (0..order.len()).filter(|&replica| coordinator.replica.slow_nodes.contains(order[replica]));
        progress.set_slow(slow, self.quorum.write.min(coordinator.quorum().write));
        progress
            .set_behind((0..order.len()).filter(|&replica| coordinator.replica.behind.contains(*slot, order[replica])));
        let is_proposer = |&(_, node): &(usize, NodeNumber)| {
            node != coordinator.replica.number
                && coordinator.is_healthy(node, *slot)
                && coordinator.replica.peer_has(node, Release::V0_7)
        };
        if quorum.read > 1 && coordinator.replica.decides_doubts() {
            progress.set_proposers(order.iter().copied().enumerate().filter(is_proposer));
        }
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
    /// Whether `node` is eligible and to be asked before suspects and slow nodes.
    pub(in crate::coordinator) fn is_healthy(&self, node: NodeNumber, slot: Slot) -> bool {
        self.is_eligible(node, slot)
            && self.peers.health(node) == Health::Alive
            && !self.replica.slow_nodes.contains(node)
    }
}
