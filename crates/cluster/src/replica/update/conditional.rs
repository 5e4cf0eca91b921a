//! A replica's part in updates of one round. `store/updates/conditional.rs` has the rules.

use bytes::Bytes;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;
use ringkv_peer::{ConditionalWrite, PeerReply};
use ringkv_store::ConditionalKey;
use smallvec::SmallVec;

use crate::replica::Replica;
use crate::replica::requests::payloads::{ReceivedValue, Rounds, UnknownValue};

impl Replica {
    /// Whether this node may count toward the quorum of an update's write in one round.
    pub(crate) fn may_vote(&self, slot: Slot, now: UnixMs) -> bool {
        self.may_ack(slot) && self.check_promises_allowed(now).is_ok()
    }

    /// Whether this node stores a peer's write in one round. While its disk is unwell, it leaves the write to a hint if hints are on.
    fn may_store(&self, slot: Slot, now: UnixMs) -> bool {
        let stores_without_vote = || !self.keeps_hints() && self.may_serve_reads(slot) && !self.declines_values();
        self.may_vote(slot, now) || stores_without_vote() && self.check_promises_allowed(now).is_ok()
    }

    /// Serves one group of a peer's round, whose first key has `slot`. After any reply but `Ok` and `Syncing`, its writes are not here.
    pub(super) fn write_if(&self, slot: Slot, group: &[ConditionalWrite<'_>], now: UnixMs) -> PeerReply {
        let mut values = SmallVec::<[Option<ReceivedValue<'_>>; 2]>::with_capacity(group.len());
        let mut has_bases = true;
        let mut checked = Ok(());
        for &ConditionalWrite { record, base, ballot, .. } in group {
            let Some(ballot) = ballot else {
                values.push(None);
                continue;
            };
            // The clock moves first, so that versions stamped here from now on are above the ballot.
            checked = checked.and_then(|()| self.observe_version(ballot, record.expires_at, now));
            values.push(match self.written_value(record, (ballot, base.version), Rounds::One, &[]) {
                Ok(value) => value,
                Err(UnknownValue::Malformed(refusal)) => return refusal,
                Err(UnknownValue::NoBase) => {
                    has_bases = false;
                    None
                }
            });
        }
        let mut keys = SmallVec::<[ConditionalKey<'_>; 2]>::with_capacity(group.len());
        for (write, value) in group.iter().zip(&values) {
            keys.push(ConditionalKey {
                slot: if keys.is_empty() { slot } else { Slot::of_key(write.record.key) },
                record: write.record.with_value(value.as_ref().map(ReceivedValue::as_new)),
                base: write.base,
                is_written: write.ballot.is_some(),
            });
        }
        let Some(ballot) = group.iter().find_map(|write| write.ballot) else {
            let is_confirmed = self.confirm_bases(&keys, now) && self.rely_on(&keys);
            return if is_confirmed || is_on(Mutation::UnchangedIsNotChecked) { PeerReply::Ok } else { self.refusal() };
        };
        let checked = checked.and_then(|()| self.check_incarnation(ballot));
        let is_here = if has_bases && checked.is_ok() && keys.iter().all(|key| self.may_store(key.slot, now)) {
            self.assert_clock_has_reached(ballot);
            self.store.write_if(&keys, ballot, group[0].entry, now)
        } else {
            self.store.refuse_conditional(&keys, ballot, now)
        };
        match checked {
            _ if is_here && keys.iter().all(|key| self.may_ack(key.slot)) => PeerReply::Ok,
            _ if is_here => PeerReply::Syncing,
            Err(refusal) => refusal,
            Ok(()) => {
                self.note_refused(group, ballot);
                self.refusal()
            }
        }
    }

    /// Keeps the deltas of refused writes, which may take effect all the same, and has the values repaired for which no hint will come.
    #[cold]
    fn note_refused(&self, group: &[ConditionalWrite<'_>], ballot: Version) {
        for write in group {
            self.keep_delta(write.record, (ballot, write.base.version), None, &[]);
            if write.is_large || !self.keeps_hints() {
                self.request_repair(write.record.key, ballot, ballot.node());
            }
        }
    }

    /// Whether this replica counts for keys that do not change, and shows their bases.
    pub(crate) fn confirm_bases(&self, keys: &[ConditionalKey<'_>], now: UnixMs) -> bool {
        keys.iter().all(|key| self.may_serve_reads(key.slot)) && self.store.confirm_bases(keys, now)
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

    /// Marks the bases that both replicas of unchanged keys have shown, as far as they need that. False if one cannot be relied on.
    pub(crate) fn rely_on(&self, keys: &[ConditionalKey<'_>]) -> bool {
        let mut open = keys.iter().filter(|key| self.is_open_write(key.record.key, key.base.version));
        is_on(Mutation::UnchangedLeavesNoMark) || open.all(|key| self.mark(key.slot, key.record.key, key.base.version))
    }

    /// Tells the proposer this node's clock, so that its next ballot is above all that was promised here.
    fn refusal(&self) -> PeerReply {
        PeerReply::Promised(Version::new(self.clock.last(), self.number, self.incarnation()))
    }
}
