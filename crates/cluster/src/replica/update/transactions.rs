//! A replica's part in transactions: it notes their keys, and accepts or reverts their writes all at once. See
//! `store/updates/intents.rs` for the rules.

use std::time::Duration;

use bytes::Bytes;
use ringkv_base::codec::LARGE_BULK_BYTES;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;
use ringkv_peer::{ArrivedValue, Intent, PeerReply, TransactionRequest, TransactionWrite};
use ringkv_store::{IntentPart, PartResult, RevertResult, UpdateWrite, is_large_record};
use smallvec::SmallVec;
use tokio::time::Instant;

use super::assignments::Term;
use super::forwarded::SettleCause;
use super::updates::accept_reply;
use crate::replica::Replica;
use crate::replica::requests::payloads::{ReceivedValue, Rounds, UnknownValue};

/// A transaction that keeps others waiting is settled once its proposer has been silent for this fraction of
/// `request_timeout`, or at once if that is gone. One that is merely slow has all of that time.
const SETTLE_DIVISOR: u64 = 4;
/// It has a millisecond more for each so many keys.
const KEYS_PER_MS: u64 = 16;
/// While its proposer can be reached, also for each so many bytes of large values, as long as promises last.
const BYTES_PER_MS: u64 = 16 << 10;
/// A node does not interrupt another one that settles for so many round trips more. An attempt takes up to six.
const SETTLING_ROUND_TRIPS: u32 = 8;

impl Replica {
    /// Serves one request of a peer's transaction. Arguments that lie in `values` are stored without a copy.
    pub(crate) fn serve_transaction(
        &self,
        request: TransactionRequest<'_>,
        values: &[ArrivedValue],
        now: UnixMs,
    ) -> PeerReply {
        match request {
            TransactionRequest::Begin { ballot, settles, keys } => {
                self.begin_transaction(ballot, keys.into_iter(), settles, now);
                PeerReply::Ok
            }
            TransactionRequest::Part { ballot, settles, before, total, keys } => {
                let part = IntentPart { ballot, settles, before, total };
                self.note_part(part, keys.into_iter(), now)
            }
            TransactionRequest::Renew { ballot } => {
                self.renew_transaction(ballot, now);
                PeerReply::Ok
            }
            TransactionRequest::Accept { ballot, writes, entry } => {
                self.accept_received(&writes, entry, ballot, values, now)
            }
            TransactionRequest::Revert { ballot, keys } => self.revert_all(keys.into_iter(), ballot, now),
            TransactionRequest::List => list(self.store.undecided_transactions()),
            TransactionRequest::Resolve { ballot, has_settled } => {
                self.resolve_transaction(ballot, has_settled);
                PeerReply::Ok
            }
            TransactionRequest::Settle { keys } => {
                let lacks_value = keys.iter().any(|key| self.backlog.has_withdrawn_from(key));
                if lacks_value || !self.is_disk_well() || !self.reaches_quorums(keys.iter().copied()) {
                    return PeerReply::Refused("ERR this node cannot settle transactions at present".to_owned());
                }
                let cause =
                    if is_on(Mutation::SettlingIsPassedOn) { SettleCause::OwnUpdate } else { SettleCause::PeerRequest };
                self.forwarded.refresh_for(keys.into_iter().map(Bytes::copy_from_slice).collect(), cause);
                PeerReply::Ok
            }
            TransactionRequest::Release { ballot, keys } => {
                self.store.release_keys(ballot, keys.into_iter());
                PeerReply::Ok
            }
            TransactionRequest::Announce { ballot, keys } => {
                self.assign(ballot, &keys, true);
                PeerReply::Ok
            }
            TransactionRequest::Assign { id, keys } => {
                self.assign(id, &keys, false);
                PeerReply::Ok
            }
            TransactionRequest::Ask { version, key } => self.deferred_ack(key, version, now),
        }
    }

    /// Notes an assignment of keys. If they `are_cached` at its proposer, it lasts longer.
    pub(crate) fn assign(&self, id: Version, keys: &[&[u8]], are_cached: bool) {
        let term = match self.topology.is_fully_replicated() {
            _ if are_cached => Term::Cached,
            true => Term::Short,
            false => Term::Distributed,
        };
        self.assignments.note(id, keys, term, self.config.request_timeout(), Instant::now());
    }

    /// Forgets the intent of a transaction of which all or no writes are certain to stay, unless settling needs its keys.
    pub(crate) fn resolve_transaction(&self, ballot: Version, has_settled: bool) {
        if !has_settled
            && self.store.large_intents().is_needed_to_settle(ballot)
            && !is_on(Mutation::LearnedKeysAreForgotten)
        {
            return;
        }
        if self.syncing.count() > 0 {
            self.resolved_ballots.note(ballot);
        }
        self.store.resolve_transaction(ballot, has_settled);
    }

    /// Waits until this node's disk has the transactions whose keys it may send to others one by one.
    pub(crate) async fn until_transactions_are_synced(&self) {
        if let Some(disk) = &self.log {
            disk.until_transactions_are_synced().await;
        }
    }

    /// Notes an intent that another replica has listed, unless its transaction has ended meanwhile.
    pub(crate) fn restore_intent(&self, Intent { ballot, settles, keys }: Intent, now: UnixMs) {
        self.store.restore_transaction(ballot, keys.into_iter(), settles, now);
        // In this order, an end that arrives on another thread is not missed.
        if self.resolved_ballots.contains(ballot) {
            self.store.resolve_transaction(ballot, false);
        }
    }

    /// Notes the keys of a transaction. Requests do not give up while attempts to settle follow each other.
    pub(crate) fn begin_transaction(
        &self,
        ballot: Version,
        keys: impl Iterator<Item = impl AsRef<[u8]>>,
        settles: bool,
        now: UnixMs,
    ) {
        if settles {
            self.progress.note();
        }
        self.store.begin_transaction(ballot, keys, settles, now);
    }

    /// Notes the next keys of a large transaction.
    pub(crate) fn note_part<'k>(
        &self,
        part: IntentPart,
        keys: impl Iterator<Item = &'k [u8]>,
        now: UnixMs,
    ) -> PeerReply {
        // A catch-up may bring further intents, of which the reply has to tell.
        if part.settles && self.syncing.count() > 0 {
            return PeerReply::Syncing;
        }
        if part.settles {
            self.progress.note();
        }
        match self.store.large_intents().add_part(part, keys, now) {
            PartResult::Noted(others) => list(others),
            PartResult::Conflict(other) => PeerReply::Promised(other),
            PartResult::OutOfOrder => PeerReply::Refused("ERR this part of a transaction is out of order".to_owned()),
        }
    }

    /// Notes that the proposer of a large transaction is still at work.
    pub(crate) fn renew_transaction(&self, ballot: Version, now: UnixMs) {
        self.store.large_intents().renew(ballot, now);
        self.progress.note_renewal(ballot.node());
    }

    /// When a large transaction with one of these keys was last known to be at work.
    pub(crate) fn progress_on(&self, keys: &mut dyn Iterator<Item = &Bytes>) -> Option<Instant> {
        let intents = self.store.large_intents();
        let renewed_at = keys.take_while(|_| intents.any()).filter_map(|key| intents.renewed_at(key)).max()?;
        Instant::now().checked_sub(Duration::from_millis(self.wall.now().0.abs_diff(renewed_at.0)))
    }

    /// Tells a coordinator whether the ack of its write is still deferred.
    pub(crate) fn deferred_ack(&self, key: &[u8], version: Version, now: UnixMs) -> PeerReply {
        if !self.may_ack(Slot::of_key(key)) {
            PeerReply::Syncing
        } else if self.defers_ack(key, version) {
            self.settle_for_plain_request(key, now);
            PeerReply::Unstable(version)
        } else {
            PeerReply::Ok
        }
    }

    /// Whether the ack of a plain write that has been stored waits for a transaction.
    #[inline]
    pub(crate) fn defers_ack(&self, key: &[u8], version: Version) -> bool {
        self.store.has_intents() && self.must_defer(key, version) && !is_on(Mutation::AckIsNotDeferred)
    }

    /// The same for a copy, which counts toward the quorum of a read.
    pub(in crate::replica) fn defers_copy(&self, key: &[u8], version: Version) -> bool {
        self.store.has_intents() && self.must_defer(key, version) && !is_on(Mutation::DeferredWriteIsRead)
    }

    /// If write quorums do not meet, nothing is gained.
    #[cold]
    fn must_defer(&self, key: &[u8], version: Version) -> bool {
        let quorum = self.topology.quorum;
        self.store.defers(key, version) && 2 * quorum.write > quorum.replicas
    }

    /// Whether enough replicas of each key are reachable and in sync for an update, as far as known here. The commit record of a
    /// large transaction stands for all its keys, which only a node knows that has its intent and is in sync.
    pub fn reaches_quorums<'k>(&self, mut keys: impl Iterator<Item = &'k [u8]>) -> bool {
        let needed = usize::from(self.topology.quorum.update_quorum());
        let has_quorum = |slot: Slot| {
            let counts = |&&node: &&NodeNumber| match node == self.number {
                true => self.may_ack(slot),
                false => self.is_linked(node) && !self.is_peer_syncing(node),
            };
            self.topology.replicas(slot).iter().filter(counts).count() >= needed
        };
        let have_quorums = |slots: Vec<Slot>| slots.into_iter().all(has_quorum);
        keys.all(|key| match is_large_record(key) {
            true => self.syncing.count() == 0 && self.store.large_intents().slots_of(key).is_some_and(have_quorums),
            // Where all slots are alike, looking one up would only miss the cache.
            false if self.topology.is_fully_replicated() && self.syncing.count() == 0 => has_quorum(Slot::FIRST),
            false => has_quorum(Slot::of_key(key)),
        })
    }

    /// As [`Self::accept_all`], for writes whose values may be deltas.
    fn accept_received(
        &self,
        writes: &[TransactionWrite<'_>],
        entry: &[u8],
        ballot: Version,
        values: &[ArrivedValue],
        now: UnixMs,
    ) -> PeerReply {
        let (mut received, mut refusal) = (SmallVec::<[Option<ReceivedValue<'_>>; 4]>::new(), None);
        let rounds = if self.store.may_settle(ballot) { Rounds::Settling } else { Rounds::Two };
        for &TransactionWrite { record, base } in writes {
            match self.written_value(record, (ballot, base), rounds, values) {
                Ok(value) => received.push(value),
                Err(UnknownValue::NoBase) => refusal = Some(self.refuse_delta(record.key, (ballot, base), now)),
                Err(UnknownValue::Malformed(refusal)) => return refusal,
            }
        }
        if let Some(refusal) = refusal {
            // So the other keys need no repair.
            for write in writes {
                self.keep_delta(write.record, (ballot, write.base), None, values);
            }
            return refusal;
        }
        let mut resolved = SmallVec::<[UpdateWrite<'_>; 4]>::with_capacity(writes.len());
        for (&TransactionWrite { record, base }, value) in writes.iter().zip(&received) {
            let value = value.as_ref().map(ReceivedValue::as_new);
            let entry = if resolved.is_empty() { entry } else { &[] };
            resolved.push(UpdateWrite {
                slot: Slot::of_key(record.key),
                record: record.with_value(value),
                base,
                entry,
            });
        }
        let reply = self.accept_all(&resolved, ballot, now);
        if reply.has_conflict() {
            for write in writes {
                self.repair_unless_hinted(write.record, values, ballot);
            }
        }
        reply
    }

    /// Accepts all writes of a transaction, or none.
    pub(crate) fn accept_all(&self, writes: &[UpdateWrite<'_>], ballot: Version, now: UnixMs) -> PeerReply {
        let mut checks = writes.iter().map(|write| self.observe_version(ballot, write.record.expires_at, now));
        if let Err(refusal) = checks.try_for_each(|check| check).and_then(|()| self.check_incarnation(ballot)) {
            return refusal;
        }
        if self.declines_values() && writes.iter().any(|write| write.record.value.is_some()) {
            let refusals = writes.iter().map(|write| self.refuse(write.record.key, (ballot, write.base), now));
            return refusals.fold(PeerReply::Promised(ballot), |_, refusal| refusal);
        }
        let may_ack = writes.iter().all(|write| self.may_ack(write.slot));
        accept_reply(self.store.accept_all(writes, ballot, now), may_ack)
    }

    /// Reverts all writes of a transaction, or none.
    pub(crate) fn revert_all<'k>(
        &self,
        keys: impl Iterator<Item = &'k [u8]>,
        ballot: Version,
        now: UnixMs,
    ) -> PeerReply {
        let keys: SmallVec<[(Slot, &[u8]); 4]> = keys.map(|key| (Slot::of_key(key), key)).collect();
        let is_syncing = keys.iter().any(|&(slot, _)| self.syncing.contains(slot));
        match self.store.revert_all(&keys, ballot, now) {
            // A restart may have made this node forget that a write was read.
            _ if is_syncing && !is_on(Mutation::SyncingConfirmsRevert) => PeerReply::Syncing,
            // The write may be on a disk that does not get its revert.
            RevertResult::Confirmed if self.is_disk_well() => PeerReply::Ok,
            RevertResult::Confirmed | RevertResult::Refused => PeerReply::NotReverted,
        }
    }

    /// Has the transactions settled that keep an update under `ballot` from `key` and whose proposers have left them.
    pub(in crate::replica) fn settle_conflicts(&self, key: &[u8], ballot: Version, now: UnixMs) {
        let patience_ms = self.config.request_timeout_ms / SETTLE_DIVISOR;
        self.store.large_intents().drop_incomplete(self.is_abandoned(patience_ms, 0, now));
        // Settling takes more rounds than a proposer that is merely slow, so it would be interrupted in its turn.
        let is_abandoned = |ballot: Version, begun_at, keys| {
            let is_at_work = self.silence_ms(ballot.node(), now) < patience_ms;
            let more_ms = if is_at_work { self.config.request_timeout_ms - patience_ms } else { 0 };
            self.is_abandoned(patience_ms, more_ms, now)(ballot, begun_at, keys)
        };
        if let Some(keys) = self.store.keys_to_settle(key, ballot, is_abandoned, now) {
            self.settle(keys, patience_ms, now);
        }
    }

    /// The same for a plain read or write. That does not wait in the queue of the transaction's proposer, as updates do, so
    /// it would interrupt every slow script: a proposer that can be reached has all of `request_timeout`.
    pub(in crate::replica) fn settle_for_plain_request(&self, key: &[u8], now: UnixMs) {
        let patience_ms = self.config.request_timeout_ms / SETTLE_DIVISOR;
        let is_abandoned = self.is_abandoned(patience_ms, self.config.request_timeout_ms - patience_ms, now);
        if let Some(keys) = self.store.keys_to_settle(key, Version::default(), is_abandoned, now) {
            self.settle(keys, patience_ms, now);
        }
    }

    /// Whether another node is at work on settling all these keys, where messages take up to this `round_trip`.
    pub(crate) fn is_settled_elsewhere(&self, keys: &[Bytes], round_trip: Duration) -> bool {
        let patience_ms = self.config.request_timeout_ms / SETTLE_DIVISOR;
        let travel_ms = (round_trip * SETTLING_ROUND_TRIPS).as_millis().try_into().unwrap_or(0);
        let is_abandoned = self.is_abandoned(patience_ms, travel_ms, self.wall.now());
        self.store.running_settlement(keys, is_abandoned).is_some_and(|ballot| ballot.node() != self.number)
    }

    /// Has transactions settled that their proposers have left.
    pub(crate) fn settle_abandoned(&self, now: UnixMs) {
        let patience_ms = self.config.request_timeout_ms;
        self.store.large_intents().drop_incomplete(self.is_abandoned(patience_ms, 0, now));
        self.store.drop_refused_intents();
        for keys in self.store.abandoned_transactions(self.is_abandoned(patience_ms, 0, now), now) {
            self.settle(keys, patience_ms, now);
        }
    }

    /// Has overdue transactions settled, unless they may be sending large values. Settling has to send these as well,
    /// so each attempt would be interrupted by the next.
    fn settle(&self, keys: Vec<Bytes>, patience_ms: u64, now: UnixMs) {
        let size = |key: &[u8]| Some(self.store.peek(Slot::of_key(key), key, now)?.value_bytes());
        let large: Vec<_> =
            keys.iter().filter_map(|key| Some((key, size(key).filter(|&bytes| bytes >= LARGE_BULK_BYTES)?))).collect();
        let bytes: usize = large.iter().map(|(_, bytes)| bytes).sum();
        let sending_ms = (bytes as u64 / BYTES_PER_MS).min(2 * self.config.request_timeout_ms - patience_ms);
        let is_abandoned = self.is_abandoned(patience_ms, sending_ms, now);
        if large.first().is_none_or(|(key, _)| self.store.needs_settling(key, is_abandoned)) {
            self.forwarded.refresh_for(keys, SettleCause::AbandonedIntent);
        }
    }

    /// Tells by ballot, beginning and number of keys whether the proposer of a transaction is gone, or has used up its time. One that can be reached has `sending_ms` more.
    fn is_abandoned(&self, patience_ms: u64, sending_ms: u64, now: UnixMs) -> impl Fn(Version, UnixMs, usize) -> bool {
        move |ballot, begun_at, keys| {
            let proposer = ballot.node();
            // Its own link may be up while this node still waits to dial it.
            let is_heard = self.silence_ms(proposer, now) < patience_ms && !is_on(Mutation::UnlinkedProposerIsGone);
            let is_reachable = proposer == self.number || is_heard || self.is_linked(proposer);
            let allowed_ms = patience_ms + keys as u64 / KEYS_PER_MS + if is_reachable { sending_ms } else { 0 };
            // A large transaction goes on without this node, as long as it renews its intent.
            let is_gone = !is_reachable
                && self.progress.last_renewal(proposer).is_none_or(|at| at.elapsed() > self.config.request_timeout());
            is_gone || now.0.abs_diff(begun_at.0) >= allowed_ms || self.check_incarnation(ballot).is_err()
        }
    }
}

/// The reply that lists these transactions.
fn list(transactions: Vec<(Version, bool, Vec<Bytes>)>) -> PeerReply {
    PeerReply::Intents(
        transactions.into_iter().map(|(ballot, settles, keys)| Intent { ballot, settles, keys }).collect(),
    )
}
