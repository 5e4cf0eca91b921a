//! A replica's part in updates of one round. `store/updates/conditional.rs` has the rules.

use crate::mutation::{Mutation, is_on};
use crate::peer::{ConditionalWrite, PeerReply};
use crate::record::Record;
use crate::replica::Replica;
use crate::replica::requests::payloads::{ReceivedValue, Rounds, UnknownValue};
use crate::ring::Slot;
use crate::store::UpdateWrite;
use crate::time::UnixMs;
use crate::version::Version;
use bytes::Bytes;

impl Replica {
    /// Whether this node may count toward the quorum of an update's write in one round.
    pub(crate) fn may_vote(&self, slot: Slot, now: UnixMs) -> bool {
        self.may_ack(slot) && self.check_promises_allowed(now).is_ok()
    }

    /// Serves one key of a peer's round. After any reply but `Ok` and `Syncing`, its write is not here.
    pub(super) fn write_if(&self, slot: Slot, write: &ConditionalWrite<'_>, now: UnixMs) -> PeerReply {
        let &ConditionalWrite { record, base, entry, .. } = write;
        let Record { key, expires_at, .. } = record;
        let Some(ballot) = write.ballot else {
            let is_confirmed = self.may_serve_reads(slot)
                && self.store.confirm_base(slot, key, base, now)
                && self.rely_on(slot, key, base.version);
            return if is_confirmed || is_on(Mutation::UnchangedIsNotChecked) { PeerReply::Ok } else { self.refusal() };
        };
        // The clock moves first, so that versions stamped here from now on are above the ballot.
        let checked = self.observe_version(ballot, expires_at, now).and_then(|()| self.check_incarnation(ballot));
        let value = self.written_value(record, (ballot, base.version), Rounds::One, &[]);
        let is_here = match value {
            Err(UnknownValue::Malformed(refusal)) => return refusal,
            Ok(value) if checked.is_ok() && self.may_vote(slot, now) => {
                self.assert_clock_has_reached(ballot);
                let value = value.as_ref().map(ReceivedValue::as_new);
                self.store.write_if(
                    &UpdateWrite { slot, record: record.with_value(value), base: base.version, entry },
                    base,
                    ballot,
                    now,
                )
            }
            Ok(_) | Err(UnknownValue::NoBase) => self.store.refuse_conditional(slot, key, ballot, now),
        };
        match checked {
            _ if is_here && self.may_ack(slot) => PeerReply::Ok,
            _ if is_here => PeerReply::Syncing,
            Err(refusal) => refusal,
            Ok(()) => {
                if write.is_large {
                    self.request_repair(key, ballot, ballot.node());
                }
                self.refusal()
            }
        }
    }

    /// Whether a reply may rely on this version only after W replicas have marked it.
    pub(crate) fn is_open_write(&self, key: &[u8], version: Version) -> bool {
        let ledger = self.store.ledger_view();
        let writer = version.node();
        // A restart closes a write whose repetition may still be under way. The catch-up outlasts the reads that have found it.
        let is_open = !ledger.is_closed(version)
            || self.is_peer_syncing(writer) && version.incarnation() < self.last_incarnation_of(writer);
        is_open
            && version != Version::default()
            && self.topology.quorum.keeps_ledgers()
            && self.topology.member(writer).is_some()
            && !ledger.is_of_update(key, version)
    }

    /// Notes that W replicas have held a plain write. Returns whether this mark counts.
    pub(crate) fn mark(&self, slot: Slot, key: &[u8], version: Version) -> bool {
        let is_marked = self.store.ledger_view().mark(slot, key, version);
        if !is_marked && self.store.version_of(slot, key) <= Some(version) {
            // The node that has begun to decide it may have died.
            self.forwarded.refresh(vec![Bytes::copy_from_slice(key)]);
        }
        is_marked
    }

    /// Marks the base that both replicas of an unchanged key have shown, if it needs that. False if it cannot be relied on.
    pub(crate) fn rely_on(&self, slot: Slot, key: &[u8], base: Version) -> bool {
        !self.is_open_write(key, base) || is_on(Mutation::UnchangedLeavesNoMark) || self.mark(slot, key, base)
    }

    /// Tells the proposer this node's clock, so that its next ballot is above all that was promised here.
    fn refusal(&self) -> PeerReply {
        PeerReply::Promised(Version::new(self.clock.last(), self.number, self.incarnation()))
    }
}
