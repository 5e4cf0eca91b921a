//! Stores plain writes, copies and reverts, and lists the versions that are stored.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use ringkv_base::clock::latest_possible;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::record::Record;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::version::{Hlc, Version};
use ringkv_peer::{BatchedWrite, Format, ListedRecord, PeerReply, WireRecord};
use ringkv_store::{
    CopyResult, LocalKvStore, PREFETCH_KEYS_MAX, Prior, RecordMeta, RecordPage, RevertResult, WriteResult,
};

use super::payloads::ReceivedValue;
use crate::replica::Replica;

impl Replica {
    /// Refuses a version or expiry that no record of this cluster can have; otherwise the clock follows the version.
    pub(crate) fn observe_version(
        &self,
        version: Version,
        expires_at: Option<UnixMs>,
        now: UnixMs,
    ) -> Result<(), PeerReply> {
        // A node may have joined in an epoch that is not installed here yet.
        if version.node().as_usize() >= self.config.first().nodes.len() && !self.has_later_epoch.load(Ordering::Acquire)
        {
            return Err(PeerReply::Refused(format!("ERR version {version} is of no node of this cluster")));
        }
        if expires_at.is_some_and(|at| i64::try_from(at.0).is_err()) {
            return Err(PeerReply::Refused("ERR no record expires that late".to_owned()));
        }
        self.clock.observe(version.hlc(), now).map_err(|drift| PeerReply::Drift(drift.to_string()))
    }

    pub(crate) fn write_many(&self, writes: &[BatchedWrite<'_>], now: UnixMs) -> PeerReply {
        self.write_each(
            writes,
            |write| write.key,
            |slot, write| self.write(slot, Record::new(write.key, Some(write.value), None), write.version, now),
        )
    }

    /// Serves the writes of one request, whose keys are prefetched together. The reply is one `OK` if that of each is.
    pub(in crate::replica) fn write_each<W>(
        &self,
        writes: &[W],
        key_of: impl Fn(&W) -> &[u8],
        serve: impl Fn(Slot, &W) -> PeerReply,
    ) -> PeerReply {
        let mut replies = Vec::new();
        let mut slots = [Slot::FIRST; PREFETCH_KEYS_MAX];
        for (chunk, writes) in writes.chunks(PREFETCH_KEYS_MAX).enumerate() {
            self.store.prefetch(writes.iter().map(&key_of), &mut slots);
            for (index, (&slot, write)) in slots.iter().zip(writes).enumerate() {
                let reply = serve(slot, write);
                if reply != PeerReply::Ok {
                    replies.resize(chunk * PREFETCH_KEYS_MAX + index, PeerReply::Ok);
                    replies.push(reply);
                }
            }
        }
        if replies.is_empty() {
            return PeerReply::Ok;
        }
        replies.resize(writes.len(), PeerReply::Ok);
        PeerReply::WriteReplies(replies)
    }

    /// Keeps promises that an earlier incarnation of this node may have made to updates: fresh writes and ballots below
    /// `clock` are refused. If the replica with this `clock` made the same promise, its clock is not below the ballot.
    /// The limit goes no further than this node's clock may follow.
    pub(crate) fn restore_promises(&self, clock: Hlc, now: UnixMs) {
        let min_ballot = clock.min(Hlc::first_of(latest_possible(now)));
        self.store.raise_min_ballot(min_ballot);
        // Versions that this node stamps must be above it, too.
        let _ = self.clock.observe(min_ballot, now);
    }

    /// Has the hybrid clock and the ceiling of the log pass the time of a turn. A time beyond `max_clock_drift_ms` is
    /// not kept. Its turn goes on all the same, since an operator may need it to mend such a cluster.
    pub(crate) fn keep_promised_time(&self, time: Hlc) {
        if self.clock.observe(time, self.wall.now()).is_ok()
            && let Some(disk) = &self.log
        {
            disk.raise_ceiling(time);
        }
    }

    pub(crate) fn write(&self, slot: Slot, record: Record<'_>, version: Version, now: UnixMs) -> PeerReply {
        let is_delete = record.value.is_none();
        let write = |store: &LocalKvStore| store.write(slot, record, version, now);
        self.apply_write((slot, record.key), (version, record.expires_at, now), is_delete, write)
    }

    /// Runs `write` and makes the reply, unless the version or the expiry is refused.
    #[inline]
    pub(super) fn apply_write(
        &self,
        (slot, key): (Slot, &[u8]),
        (version, expires_at, now): (Version, Option<UnixMs>, UnixMs),
        is_delete: bool,
        write: impl FnOnce(&LocalKvStore) -> WriteResult,
    ) -> PeerReply {
        if let Err(refusal) = self.observe_version(version, expires_at, now) {
            return refusal;
        }
        // Checked before the write: a slot knows the promises of an earlier incarnation only once it is in sync.
        let may_ack = self.may_ack(slot);
        if !may_ack && !is_delete && self.declines_values() {
            return self.decline(slot);
        }
        match write(&self.store) {
            WriteResult::Applied { .. } if may_ack && self.defers_ack(key, version) => PeerReply::Unstable(version),
            WriteResult::Stale(newer) if self.may_be_adopted(slot, version) => PeerReply::Promised(newer),
            written => write_reply(written, may_ack, is_delete),
        }
    }

    /// Refuses a value of `slot`, since this node [declines values](Self::declines_values).
    #[cold]
    fn decline(&self, slot: Slot) -> PeerReply {
        self.note_declined(slot);
        PeerReply::Refused("a replica has no memory left, and its disk takes no writes".to_owned())
    }

    /// Whether an update may have built on a write that comes too late here, and that it has found on another replica. Then
    /// the write is not called stale, which would have it stamped again at once: it has to be reverted or decided first.
    #[cold]
    fn may_be_adopted(&self, slot: Slot, version: Version) -> bool {
        self.store.may_have_promised_above(slot, version) && !is_on(Mutation::AdoptedWriteIsStale)
    }

    /// Serves a [`PeerRequest::Write`](ringkv_peer::PeerRequest::Write) of a large value. It is stored without a copy, so the whole buffer around it
    /// stays in memory.
    pub fn write_large(&self, slot: Slot, record: Record<'_, Bytes>, version: Version, now: UnixMs) -> PeerReply {
        let Record { key, expires_at, .. } = record;
        let write = |store: &LocalKvStore| store.write_external(slot, record, version, now);
        self.apply_write((slot, key), (version, expires_at, now), false, write)
    }

    pub(crate) fn retry_write(&self, record: Record<'_, &[u8]>, version: Version, now: UnixMs) -> PeerReply {
        let slot = Slot::of_key(record.key);
        let write = |store: &LocalKvStore| store.write_again(slot, record, version, now);
        self.apply_write((slot, record.key), (version, record.expires_at, now), false, write)
    }

    pub(crate) fn copy(&self, record: WireRecord<'_>, version: Version, now: UnixMs) -> PeerReply {
        if let Err(refusal) = self.observe_version(version, record.expires_at, now) {
            return refusal;
        }
        let slot = Slot::of_key(record.key);
        if record.value.is_some() && self.declines_values() {
            return self.decline(slot);
        }
        let received = record.value.map(|value| match value.format {
            Format::Summary => self.summarized_value(slot, record.key, version),
            _ => ReceivedValue::of(value, &[]),
        });
        let value = match received.transpose() {
            Ok(value) => value,
            Err(refusal) => return refusal,
        };
        match self.store.copy(slot, record.with_value(value.as_ref().map(ReceivedValue::as_new)), version, now) {
            CopyResult::Conflict(ballot) => PeerReply::Promised(ballot),
            CopyResult::NeedsRefresh(limit) => {
                self.forwarded.refresh(vec![Bytes::copy_from_slice(record.key)]);
                PeerReply::Promised(limit)
            }
            _ if !self.may_ack(slot) => PeerReply::Syncing,
            CopyResult::Newest if self.defers_copy(record.key, version) => PeerReply::Unstable(version),
            CopyResult::Newest => PeerReply::Ok,
            CopyResult::Older(newer) => PeerReply::Stale(newer),
        }
    }

    /// This replica's own value of a large collection that a read writes back by its summary. Without it, the read has
    /// to start over.
    fn summarized_value(&self, slot: Slot, key: &[u8], version: Version) -> Result<ReceivedValue<'static>, PeerReply> {
        self.known_value(slot, key, version).map(ReceivedValue::Owned).ok_or_else(|| {
            self.request_repair(key, version, version.node());
            PeerReply::Promised(version)
        })
    }

    pub(crate) fn revert(&self, key: &[u8], version: Version, now: UnixMs) -> PeerReply {
        let slot = Slot::of_key(key);
        match self.store.revert(slot, key, version, now) {
            // A restart may have made this node forget that the write was read.
            _ if self.syncing.contains(slot) && !is_on(Mutation::SyncingConfirmsRevert) => PeerReply::Syncing,
            // The write may be on a disk that does not get its revert.
            RevertResult::Confirmed if self.is_disk_well() => PeerReply::Ok,
            RevertResult::Confirmed | RevertResult::Refused => PeerReply::NotReverted,
        }
    }

    pub(crate) fn keys(&self, slot: Slot, from: u32, now: UnixMs) -> PeerReply {
        match self.syncing.has_forgotten(slot) {
            // `SYNCING` would say that there is nothing to fetch.
            true if self.syncing.is_loaded() => {
                PeerReply::Refused("LOADING this node has not caught up yet".to_owned())
            }
            true => PeerReply::Syncing,
            false => {
                let RecordPage { records, next } = self.store.page(slot, from, now);
                PeerReply::Keys { records: listed(records), next }
            }
        }
    }
}

/// The reply of a replica to a fresh write.
fn write_reply(written: WriteResult, may_ack: bool, is_delete: bool) -> PeerReply {
    match written {
        WriteResult::Applied { .. } if !may_ack => PeerReply::Syncing,
        WriteResult::Applied { prior: Prior { version, live } } if is_delete && version != Version::default() => {
            PeerReply::Prior { version, live }
        }
        WriteResult::Applied { .. } => PeerReply::Ok,
        WriteResult::Stale(_) if is_on(Mutation::NoStaleRule) => PeerReply::Ok,
        WriteResult::Stale(newer) if !may_ack => PeerReply::StaleSyncing(newer),
        WriteResult::Stale(newer) => PeerReply::Stale(newer),
        WriteResult::Aborted => PeerReply::Aborted,
        WriteResult::Conflict(ballot) => PeerReply::Promised(ballot),
    }
}

/// The records of a page, as a reply lists them.
pub(crate) fn listed(records: Vec<RecordMeta>) -> Vec<ListedRecord> {
    let listed =
        |RecordMeta { key, version, is_gone, value_bytes }| ListedRecord { key, version, is_gone, value_bytes };
    records.into_iter().map(listed).collect()
}
