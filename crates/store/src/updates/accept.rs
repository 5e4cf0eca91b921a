//! Accepts the writes of updates: of one key, or of all keys of a transaction in one step.
//!
//! Which writes are accepted follows from the promises: see `promise.rs`. A transaction's writes are accepted all or not
//! at all, under the locks of all their slots.

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;
use smallvec::SmallVec;

use super::edit::{LockedSlot, find_slot};
use super::intents::is_commit_record;
use super::promise::PromiseEnd;
use crate::changes::journal::Journal;
use crate::outcome::{AcceptResult, Prior, RevertResult, WriteResult};
use crate::records::external::{NewRecord, build_record};
use crate::records::record::StoredRecord;
use crate::records::slot_table::{HashedKey, SlotTable};
use crate::writes::commit::SlotContext;
use crate::{LocalKvStore, ascending_slots};

/// The write of one key by an update.
#[derive(Clone, Copy, Debug)]
pub struct UpdateWrite<'a> {
    /// The key's slot.
    pub slot: Slot,
    /// What it writes.
    pub record: NewRecord<'a>,
    /// The newest version that the update has read.
    pub base: Version,
    /// The encoded entry of the ledger that is stored with it, or nothing.
    pub entry: &'a [u8],
}

/// What becomes of an update's write.
#[derive(Clone, Copy)]
enum Acceptance {
    /// It becomes the newest record of its key.
    Newest,
    /// A newer write has come since the promise. The update has seen all that was here before, so it goes right below.
    Below,
    /// It is here already. A refusal would say that it never was.
    Repeated,
    Refused(AcceptResult),
}

/// The write is here. What it replaced is not told.
fn applied() -> AcceptResult {
    AcceptResult::Written(WriteResult::Applied { prior: Prior::default() })
}

fn is_applied(result: AcceptResult) -> bool {
    matches!(result, AcceptResult::Written(WriteResult::Applied { .. }))
}

impl LocalKvStore {
    /// Stores the write of the update under `ballot`, as a write that may be reverted, if `ballot` was promised here
    /// and nothing came between its base and `ballot`. In any case the promise ends.
    pub fn accept(&self, write: &UpdateWrite<'_>, ballot: Version, now: UnixMs) -> AcceptResult {
        let key = self.hashed(write.record.key);
        let record = self.record_of(write, ballot, now);
        // A large transaction writes its keys after its commit record, so it needs no revert, and their old records can go.
        let is_decided = self.intents.is_large(ballot) && !is_commit_record(key.bytes);
        let (accepted, is_committed) = self.change(write.slot, now, |table, context| {
            let acceptance = self.check_acceptance(table, key, (ballot, write.base), context);
            self.assert_may_store(table, write, ballot, acceptance);
            let accepted = self.apply(table, (key, record), write, (ballot, acceptance), context);
            (accepted, is_decided && table.pending.commit_leading(ballot, context))
        });
        if !is_committed {
            self.index_uncommitted(write.slot, ballot, accepted, now);
        }
        self.require_sync_if_distributed(ballot);
        accepted
    }

    /// As [`Self::accept`], for the writes of a transaction: all of them, or none.
    pub fn accept_all(&self, writes: &[UpdateWrite<'_>], ballot: Version, now: UnixMs) -> AcceptResult {
        let records: SmallVec<[StoredRecord; 4]> =
            writes.iter().map(|write| self.record_of(write, ballot, now)).collect();
        let mut locked = self.lock_all(&ascending_slots(writes.iter().map(|write| write.slot)), now);
        let check = |write: &UpdateWrite<'_>| {
            let LockedSlot { table, context, .. } = &locked[find_slot(&locked, write.slot)];
            let acceptance = self.check_acceptance(table, self.hashed(write.record.key), (ballot, write.base), context);
            self.assert_may_store(table, write, ballot, acceptance);
            acceptance
        };
        let mut acceptances: SmallVec<[Acceptance; 4]> = writes.iter().map(check).collect();
        let is_refused = |acceptance: &&Acceptance| matches!(acceptance, Acceptance::Refused(_));
        if let Some(&refusal) = acceptances.iter().find(is_refused)
            && !is_on(Mutation::PartOfTransactionIsAccepted)
        {
            acceptances.fill(refusal);
        }
        let _group = self.journal().map(Journal::group);
        let mut result = applied();
        let mut refusals = 0;
        for ((write, record), acceptance) in writes.iter().zip(records).zip(acceptances) {
            let at = find_slot(&locked, write.slot);
            let LockedSlot { table, context, .. } = &mut locked[at];
            let accepted =
                self.apply(table, (self.hashed(write.record.key), record), write, (ballot, acceptance), context);
            if !is_applied(accepted) {
                result = accepted;
                refusals += 1;
            }
        }
        debug_assert!(
            refusals == 0 || refusals == writes.len() || is_on(Mutation::PartOfTransactionIsAccepted),
            "a replica accepts all writes of a transaction or none"
        );
        self.unlock_all(locked);
        for write in writes {
            self.index_uncommitted(write.slot, ballot, result, now);
        }
        // The proposer may keep no copy that it could sync before it sends these writes as hints.
        if let Some(journal) = self.journal() {
            journal.require_sync_of_step();
        }
        result
    }

    /// Refuses the write of an update whose value is not known here, because it came as a delta of a base that this
    /// replica lacks. The result is that of [`Self::accept`] if that would not need the value.
    pub fn refuse(&self, write: &UpdateWrite<'_>, ballot: Version, now: UnixMs) -> AcceptResult {
        let key = self.hashed(write.record.key);
        self.change(write.slot, now, |table, context| {
            let refusal = match self.check_acceptance(table, key, (ballot, write.base), context) {
                Acceptance::Repeated => return applied(),
                Acceptance::Newest | Acceptance::Below => AcceptResult::Refused(ballot),
                Acceptance::Refused(refusal) => refusal,
            };
            if self.promises.ballot(key.hash) == Some(ballot) {
                self.promises.raise_min_ballot(write.slot, key.hash, ballot);
                self.promises.remove(key.hash, ballot, PromiseEnd::Unused);
            }
            refusal
        })
    }

    /// Reverts the writes of a transaction, whether they have arrived yet or not: all of them, or none.
    pub fn revert_all(&self, keys: &[(Slot, &[u8])], version: Version, now: UnixMs) -> RevertResult {
        let mut locked = self.lock_all(&ascending_slots(keys.iter().map(|(slot, _)| *slot)), now);
        let may_revert = |&(slot, key): &(Slot, &[u8])| {
            let LockedSlot { table, context, .. } = &locked[find_slot(&locked, slot)];
            table.may_revert(self.hashed(key), version, context)
        };
        let withdraw = |&(_, key): &(Slot, &[u8])| self.ledger.withdraw(self.hashed(key).hash, version);
        let result = if keys.iter().all(may_revert) && keys.iter().all(withdraw) {
            RevertResult::Confirmed
        } else {
            RevertResult::Refused
        };
        if result == RevertResult::Confirmed {
            let _group = self.journal().map(Journal::group);
            for &(slot, key) in keys {
                let at = find_slot(&locked, slot);
                let LockedSlot { table, context, .. } = &mut locked[at];
                self.revert_in(table, (slot, self.hashed(key)), version, context);
            }
        }
        self.unlock_all(locked);
        result
    }

    fn record_of(&self, write: &UpdateWrite<'_>, ballot: Version, now: UnixMs) -> StoredRecord {
        let is_uncommitted = self.context(write.slot, now).arrives_uncommitted(ballot);
        build_record(write.record, now, |content| match is_uncommitted {
            true => StoredRecord::uncommitted(content, ballot),
            false => StoredRecord::committed(content, ballot),
        })
    }

    fn index_uncommitted(&self, slot: Slot, ballot: Version, accepted: AcceptResult, now: UnixMs) {
        if is_applied(accepted) && self.context(slot, now).arrives_uncommitted(ballot) {
            self.uncommitted.push(ballot, slot, now);
        }
    }

    /// What becomes of the write of an update under `ballot` that has read `base`. Nothing changes.
    fn check_acceptance(
        &self,
        table: &SlotTable,
        key: HashedKey<'_>,
        (ballot, base): (Version, Version),
        context: &SlotContext<'_>,
    ) -> Acceptance {
        let promise = self.promises.active(key.hash, context.now);
        let promised = promise.map(|promise| promise.ballot);
        if promised != Some(ballot) && table.has_accepted_update(key, ballot) {
            return Acceptance::Repeated;
        }
        if promised != Some(ballot) && !is_on(Mutation::PromiseIsIgnored) {
            return Acceptance::Refused(AcceptResult::Refused(promised.unwrap_or_default()));
        }
        // A reservation may have kept the base out, which a revert has to restore.
        if let Some(reserved) = self.promises.reservations.ballot(key.hash)
            && (table.version_of(key)..reserved).contains(&base)
            && table.version_of(key) != base
        {
            return Acceptance::Refused(AcceptResult::Refused(reserved));
        }
        let has_seen_all = base < ballot && promise.is_some_and(|promise| promise.newest <= base);
        // This does not count as a read: the reply tells only the version.
        let newest = table.version_of(key);
        if newest > base && newest < ballot {
            return Acceptance::Refused(AcceptResult::Refused(newest));
        }
        if table.pending.is_aborted(key.hash, ballot, context) && !is_on(Mutation::AbortMarkerIsIgnored) {
            return Acceptance::Refused(AcceptResult::Written(WriteResult::Aborted));
        }
        // A tombstone that was dropped may have been newer.
        match newest > ballot || table.newest(key).is_none() && ballot <= table.gc_version() {
            false if newest == ballot => Acceptance::Repeated,
            false => Acceptance::Newest,
            true if has_seen_all && table.newest(key).is_some() => Acceptance::Below,
            true if table.has_accepted_update(key, ballot) => Acceptance::Repeated,
            // The update reads the key again, so no newer record has to stay for it.
            true => Acceptance::Refused(AcceptResult::Written(WriteResult::Stale(table.superseding_version(key)))),
        }
    }

    /// In debug builds, checks the rules for a write that is about to be stored.
    #[inline]
    fn assert_may_store(&self, table: &SlotTable, write: &UpdateWrite<'_>, ballot: Version, acceptance: Acceptance) {
        let is_stored = matches!(acceptance, Acceptance::Newest | Acceptance::Below);
        if !cfg!(debug_assertions) || !is_stored || is_on(Mutation::PromiseIsIgnored) {
            return;
        }
        let key = self.hashed(write.record.key);
        let is_promised = match self.promises.ballot(key.hash) {
            Some(promised) => promised == ballot,
            // The sweep does not lock the slot, so it may have ended the promise just now.
            None => self.promises.min_ballots.get(write.slot, key.hash) >= ballot.hlc(),
        };
        assert!(is_promised, "an update's write is stored only under the promised ballot");
        let newest = table.version_of(key);
        assert!(newest <= write.base || newest > ballot, "an update overwrites nothing that it has not read");
        let reserved = self.promises.reservations.ballot(key.hash);
        assert!(reserved <= Some(ballot), "no update's write is stored below a reservation");
    }

    /// Does what was decided of an update's write, and ends its promise.
    fn apply(
        &self,
        table: &mut SlotTable,
        (key, record): (HashedKey<'_>, StoredRecord),
        write: &UpdateWrite<'_>,
        (ballot, acceptance): (Version, Acceptance),
        context: &SlotContext<'_>,
    ) -> AcceptResult {
        let accepted = match acceptance {
            Acceptance::Refused(refusal) => refusal,
            Acceptance::Repeated => applied(),
            Acceptance::Below => {
                let committed =
                    build_record(write.record, context.now, |content| StoredRecord::committed(content, ballot));
                table.insert_below(key, committed, context);
                applied()
            }
            Acceptance::Newest => {
                let written = table.write_if_newer(key, record, context);
                debug_assert!(matches!(written, Some(WriteResult::Applied { .. })), "{written:?} was checked before");
                written.map_or_else(applied, AcceptResult::Written)
            }
        };
        if is_applied(accepted) {
            table.pending.mark_update(key.hash, ballot);
            self.ledger_view().add_accepted(write.entry, ballot);
            self.observers().note_base(key.bytes, write.base, ballot);
            self.awaited_keys.note_change(key.bytes);
            self.promises.remove(key.hash, ballot, PromiseEnd::Written);
        } else if self.promises.ballot(key.hash) == Some(ballot) {
            self.promises.raise_min_ballot(write.slot, key.hash, ballot);
            self.promises.remove(key.hash, ballot, PromiseEnd::Unused);
        }
        accepted
    }
}
