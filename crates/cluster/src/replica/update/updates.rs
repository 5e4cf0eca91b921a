//! A replica's part in updates: what it promises, and which writes it accepts because of that.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use ringkv_base::codec::reply::encoded_error;
use ringkv_base::memory::job::NO_ROOM;
use ringkv_base::memory::working::{Need, SMALL_BYTES};
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::record::Record;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::value::Value;
use ringkv_base::version::{Hlc, Incarnation, Version};
use ringkv_peer::{ArrivedValue, ConditionalWrite, OmittedValues, Payload, PeerReply, UpdateRequest, WireRecord};
use ringkv_store::{
    AcceptResult, CopyResult, Lookup, NewRecord, PrepareResult, StoredRecord, UpdateWrite, WriteResult,
};

use super::forwarded::{ForwardedUpdate, Repair};
use crate::replica::requests::payloads::{ReceivedValue, Rounds, Trees, UnknownValue, encode_lookup, share};
use crate::replica::{LargeRecord, Replica};

/// Up to this length, sending a value costs no more than leaving it out.
const SMALL_VALUE_BYTES: usize = 1 << 10;

/// What a replica leaves to its caller. No reply has been written yet.
pub(crate) enum Unserved<'r> {
    /// A prepare of this key has found a record that is too large to be copied into the reply.
    LargeRecord(&'r [u8], LargeRecord),
    /// An update for the proposer.
    Forwarded(ForwardedUpdate),
}

impl Replica {
    /// Serves one request of the peer `from` for an update.
    ///
    /// Arguments that lie in `values` are stored without a copy; all others are copied.
    pub(crate) fn serve_update<'r>(
        &self,
        from: NodeNumber,
        request: UpdateRequest<'r>,
        values: &[ArrivedValue],
        now: UnixMs,
        out: &mut Vec<u8>,
    ) -> Option<Unserved<'r>> {
        match request {
            UpdateRequest::Prepare { key, ballot, force, omitted, oldest_id } => {
                return self
                    .reply_to_prepare(key, (ballot, force, oldest_id), omitted, now, out)
                    .map(|large| Unserved::LargeRecord(key, large));
            }
            UpdateRequest::Accept { record, ballot, base, entry } => {
                let reply = match self.written_value(*record, (ballot, base), Rounds::Two, values) {
                    Ok(value) => self.accept(
                        record.with_value(value.as_ref().map(ReceivedValue::as_new)),
                        (ballot, base),
                        entry,
                        now,
                    ),
                    Err(UnknownValue::NoBase) => self.refuse_delta(record.key, (ballot, base), now),
                    Err(UnknownValue::Malformed(refusal)) => refusal,
                };
                if reply.has_conflict() {
                    self.repair_unless_hinted(*record, values, ballot);
                }
                reply.encode(out);
            }
            UpdateRequest::BaseRecord { record, version, ballot } => {
                let reply = match record.value.map(|value| ReceivedValue::of(value, values)).transpose() {
                    Ok(value) => self.copy_base(
                        record.with_value(value.as_ref().map(ReceivedValue::as_new)),
                        (version, ballot),
                        now,
                    ),
                    Err(refusal) => refusal,
                };
                reply.encode(out);
            }
            UpdateRequest::Conditional(writes) => {
                let groups: Vec<_> = ConditionalWrite::groups(&writes).collect();
                self.write_each(&groups, |group| group[0].record.key, |slot, group| self.write_if(slot, group, now))
                    .encode(out);
            }

            UpdateRequest::Forward { id, protocol, command } => {
                let command = command.iter().map(|word| share(word, values)).collect();
                return Some(Unserved::Forwarded(ForwardedUpdate { from, id, protocol, command }));
            }
            UpdateRequest::ForwardResult { id, result, versions, times } => {
                for (key, version) in versions {
                    self.expect_version(key, version, now);
                }
                self.forwarded.complete(
                    id,
                    result.with_bytes(self.hold_reply(id, share(result.bytes(), values))),
                    times.as_deref().copied().unwrap_or_default(),
                );
                PeerReply::Ok.encode(out);
            }
            UpdateRequest::Stop(incarnation) => {
                PeerReply::Integer(self.forwarded.note_stop(from, incarnation) as u64).encode(out);
            }
        }
        None
    }

    /// Counts the reply to a forwarded update until its client has it. That of a query gives way to an error if there is no room.
    fn hold_reply(&self, id: u64, reply: Bytes) -> Bytes {
        let need = Need { bytes: reply.len(), growth: 0 };
        if need.bytes > SMALL_BYTES && !self.working_memory.admit_quick_work(need) && self.forwarded.is_query(id) {
            return encoded_error(&NO_ROOM);
        }
        self.working_memory.hold_bytes(reply)
    }

    /// The live record that a key most likely has: this node's copy, or else what its value cache has. No reply or write may
    /// rest on it until a quorum has shown its version.
    pub fn likely_record(&self, slot: Slot, key: &[u8], now: UnixMs) -> Option<StoredRecord> {
        match self.topology.is_fully_replicated() || self.topology.replicas(slot).contains(self.number) {
            true => self.store.peek(slot, key, now),
            false => self.value_cache.get(key).filter(|record| record.is_live(now)),
        }
    }

    /// The value of a key in this version, if this node has it as a replica, in its value cache or in its backlog.
    pub fn known_value(&self, slot: Slot, key: &[u8], version: Version) -> Option<Value> {
        self.store
            .value_at(slot, key, version)
            .or_else(|| self.value_cache.value_at(key, version))
            .or_else(|| Some(self.backlog.derive(&self.store, key, version, self.wall.now())?.value))
    }

    /// Notes that a client of this node is about to be told of an update that has left `key` with this version.
    pub fn expect_version(&self, key: &[u8], version: Version, now: UnixMs) {
        if !self.has_reached(key, version) && !is_on(Mutation::LaggingCopyIsRead) {
            self.lagging_keys.insert(key, version, now);
        }
    }

    /// Whether [`Self::is_lagging`] may be true of any key.
    #[inline]
    pub(crate) fn may_lag(&self) -> bool {
        self.lagging_keys.may_exist()
    }

    /// Whether this node's copy of a key is behind an update that one of its clients was told of.
    #[cold]
    pub(crate) fn is_lagging(&self, key: &[u8]) -> bool {
        self.lagging_keys.contains(key, |version| self.has_reached(key, version))
    }

    pub(crate) fn sweep_lagging_keys(&self, now: UnixMs) {
        self.lagging_keys.sweep(self.config.request_timeout_ms, now, |key, version| self.has_reached(key, version));
    }

    /// Whether this node keeps no copy of the key, or one that will never be older than `version` again.
    fn has_reached(&self, key: &[u8], version: Version) -> bool {
        let slot = Slot::of_key(key);
        !self.topology.replicas(slot).contains(self.number) || self.store.has_reached(slot, key, version)
    }

    /// Promises `ballot` for a key and lets `f` see what the key shows. Without `force` the record is withheld if
    /// another node may still revert it.
    ///
    /// # Errors
    /// The reply to send instead.
    pub(crate) fn prepare<T>(
        &self,
        slot: Slot,
        key: &[u8],
        (ballot, force, oldest_id): (Version, bool, Option<Hlc>),
        now: UnixMs,
        f: impl FnOnce(Lookup<'_>) -> T,
    ) -> Result<T, PeerReply> {
        if !self.may_serve_reads(slot) {
            return Err(PeerReply::Syncing);
        }
        if !self.is_disk_well() && self.needs_acks_of_all_promises() && self.store.is_transaction(ballot) {
            return Err(PeerReply::Syncing);
        }
        // The clock moves first, so that versions stamped here from now on are above what is promised.
        self.observe_version(ballot, None, now)?;
        self.check_incarnation(ballot)?;
        self.check_promises_allowed(now)?;
        if self.backlog.has_withdrawn_from(key) {
            return Err(PeerReply::Promised(ballot));
        }
        self.assert_clock_has_reached(ballot);
        if let Some(disk) = &self.log {
            disk.raise_ceiling(ballot.hlc());
        }
        match self.store.prepare(slot, key, (ballot, force), now, f) {
            PrepareResult::Granted(shown) => {
                // Looked at after the promise, which keeps an earlier decision from raising the fence.
                let fence = self.store.ledger_view().fence(slot);
                let is_fenced = oldest_id.is_some_and(|id| id <= fence) && !is_on(Mutation::PrepareIgnoresFence);
                if is_fenced { Err(PeerReply::Stale(Version::of_writer(fence, 0))) } else { Ok(shown) }
            }
            PrepareResult::Unstable(unstable) => Err(PeerReply::Unstable(unstable)),
            PrepareResult::Conflict(other) => {
                self.settle_conflicts(key, ballot, now);
                Err(PeerReply::Promised(other))
            }
        }
    }

    /// A node that has lost its memory takes the clocks of the others for a bound of all that was promised.
    pub(super) fn assert_clock_has_reached(&self, ballot: Version) {
        debug_assert!(
            ballot.hlc() <= self.clock.last() || is_on(Mutation::ClockIgnoresPeers),
            "no promise is above the clock of the node that gives it"
        );
    }

    /// Whether an update needs as many acks as promises. Then a transaction that rests on the promise of a replica which
    /// cannot ack only ends undecided, and so does each attempt to settle it.
    fn needs_acks_of_all_promises(&self) -> bool {
        let quorum = self.topology.quorum;
        quorum.replicas > 1 && quorum.write == quorum.update_quorum()
    }

    /// The latest incarnation of `peer` that this node knows.
    pub fn last_incarnation_of(&self, peer: NodeNumber) -> Incarnation {
        Incarnation::new(self.peers[peer.as_usize()].latest_incarnation.load(Ordering::Acquire))
    }

    /// Refuses a late request of an update whose proposer has restarted. The new process does not know the ballot, so
    /// the promises made for it protect nothing any more.
    pub(super) fn check_incarnation(&self, ballot: Version) -> Result<(), PeerReply> {
        let latest = match ballot.node() == self.number {
            true => self.incarnation(),
            false => self.last_incarnation_of(ballot.node()),
        };
        match ballot.incarnation() < latest && !is_on(Mutation::EarlierIncarnationIsHeard) {
            true => Err(PeerReply::Refused(format!("ERR the update {ballot} is of an earlier run of its node"))),
            false => Ok(()),
        }
    }

    /// Appends the reply to an [`UpdateRequest::Prepare`]. A large record is returned instead, for the caller to send.
    #[must_use = "the answer lacks it"]
    fn reply_to_prepare(
        &self,
        key: &[u8],
        terms: (Version, bool, Option<Hlc>),
        omitted: OmittedValues,
        now: UnixMs,
        out: &mut Vec<u8>,
    ) -> Option<LargeRecord> {
        let begin = out.len();
        let slot = Slot::of_key(key);
        let prepared = self.prepare(slot, key, terms, now, |lookup| match (lookup, omitted) {
            (Lookup::Live(record), OmittedValues::Known(known)) if record.version() == known => {
                PeerReply::Ok.encode(out);
                None
            }
            (Lookup::Live(record), OmittedValues::Known(known)) if record.version() < known => {
                PeerReply::encode_record(record.version(), None, None, out);
                None
            }
            (Lookup::Live(record), OmittedValues::Long)
                if record.value_bytes() > SMALL_VALUE_BYTES || record.unloaded().is_some() =>
            {
                PeerReply::encode_record(record.version(), record.expires_at(), Some(Payload::string(b"")), out);
                None
            }
            (lookup, OmittedValues::Nothing) => encode_lookup(lookup, Trees::Whole, out),
            // A replica fetches a large string as it does a collection.
            (Lookup::Live(record), _)
                if self.is_large_value(record.value_bytes())
                    && self.topology.replicas(slot).contains(terms.0.node()) =>
            {
                encode_lookup(lookup, Trees::SummarizedWithStrings, out)
            }
            (lookup, _) => encode_lookup(lookup, Trees::Summarized, out),
        });
        prepared.unwrap_or_else(|refusal| {
            out.truncate(begin);
            refusal.encode(out);
            None
        })
    }

    /// Accepts an update's write under its ballot, if nothing newer than its base came in between.
    pub(crate) fn accept(
        &self,
        record: NewRecord<'_>,
        (ballot, base): (Version, Version),
        entry: &[u8],
        now: UnixMs,
    ) -> PeerReply {
        if let Err(refusal) =
            self.observe_version(ballot, record.expires_at, now).and_then(|()| self.check_incarnation(ballot))
        {
            return refusal;
        }
        if record.value.is_some() && self.declines_values() {
            return self.refuse(record.key, (ballot, base), now);
        }
        let slot = Slot::of_key(record.key);
        let write = UpdateWrite { slot, record, base, entry };
        accept_reply(self.store.accept(&write, ballot, now), self.may_ack(slot))
    }

    /// Refuses an update's write that came as a delta of a base whose value is not here.
    pub(super) fn refuse_delta(&self, key: &[u8], (ballot, base): (Version, Version), now: UnixMs) -> PeerReply {
        if let Err(refusal) = self.observe_version(ballot, None, now).and_then(|()| self.check_incarnation(ballot)) {
            return refusal;
        }
        self.request_repair(key, base, ballot.node());
        self.refuse(key, (ballot, base), now)
    }

    /// Refuses an update's write, and ends the promise for it.
    #[cold]
    pub(super) fn refuse(&self, key: &[u8], (ballot, base): (Version, Version), now: UnixMs) -> PeerReply {
        let slot = Slot::of_key(key);
        if self.declines_values() {
            self.note_declined(slot);
        }
        let write = UpdateWrite { slot, record: Record::new(key, None, None), base, entry: &[] };
        accept_reply(self.store.refuse(&write, ballot, now), self.may_ack(slot))
    }

    /// Asks for the repair of a refused write, unless its proposer keeps a hint. There is none for a delta, for a write
    /// with large `values`, or while hints are off.
    #[cold]
    pub(super) fn repair_unless_hinted(&self, record: WireRecord<'_>, values: &[ArrivedValue], ballot: Version) {
        let is_delta = record.value.is_some_and(|value| value.format.needs_stored_value());
        if is_delta || !values.is_empty() || !self.keeps_hints() {
            self.request_repair(record.key, ballot, ballot.node());
        }
    }

    /// Has a key repaired that `proposer` writes, unless this replica has something newer than `lacking`.
    pub(crate) fn request_repair(&self, key: &[u8], lacking: Version, proposer: NodeNumber) {
        let slot = Slot::of_key(key);
        let is_behind = self.store.version_of(slot, key).is_none_or(|newest| newest <= lacking);
        // A catch-up may have passed the slot already. Hints mend that if they are on.
        let needs_repair = is_behind && (self.may_serve_reads(slot) || !self.keeps_hints());
        if needs_repair && !self.declines_values() {
            self.forwarded.repair(key, Repair { lacking, proposer });
        }
    }

    /// Stores the record that an update has seen, which this replica may lack.
    pub(crate) fn copy_base(
        &self,
        record: NewRecord<'_>,
        (version, ballot): (Version, Version),
        now: UnixMs,
    ) -> PeerReply {
        if let Err(refusal) =
            self.observe_version(version, record.expires_at, now).and_then(|()| self.check_incarnation(ballot))
        {
            return refusal;
        }
        // The promise ends, so that the write is refused as well if the disk recovers before it.
        if record.value.is_some() && self.declines_values() {
            return self.refuse(record.key, (ballot, version), now);
        }
        let slot = Slot::of_key(record.key);
        match self.store.copy_base(slot, record, (version, ballot), now) {
            CopyResult::Conflict(other) | CopyResult::NeedsRefresh(other) => PeerReply::Promised(other),
            _ if !self.may_ack(slot) => PeerReply::Syncing,
            CopyResult::Newest => PeerReply::Ok,
            CopyResult::Older(newer) => PeerReply::Stale(newer),
        }
    }
}

/// The reply of a replica to an update's write.
pub(super) fn accept_reply(accepted: AcceptResult, may_ack: bool) -> PeerReply {
    match accepted {
        AcceptResult::Written(WriteResult::Applied { .. }) if !may_ack => PeerReply::Syncing,
        AcceptResult::Written(WriteResult::Applied { .. }) => PeerReply::Ok,
        AcceptResult::Written(WriteResult::Stale(newer)) => PeerReply::Stale(newer),
        AcceptResult::Written(WriteResult::Aborted) => PeerReply::Aborted,
        AcceptResult::Written(WriteResult::Conflict(other)) | AcceptResult::Refused(other) => {
            PeerReply::Promised(other)
        }
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::config::{ClusterConfig, NodeConfig};
    use ringkv_base::ring::NodeId;
    use ringkv_base::time::WallClock;
    use ringkv_base::version::Hlc;

    use super::*;

    fn replica_of_three() -> Replica {
        let node = |number| NodeConfig {
            id: NodeId::from(format!("node-{number}").as_str()),
            addr: format!("127.0.0.1:700{number}"),
            announce: None,
        };
        let cluster = ClusterConfig {
            nodes: [1, 2, 3].map(node).into(),
            replication_factor: 3,
            write_quorum: 2,
            ..ClusterConfig::single_node()
        };
        Replica::new(cluster, NodeNumber(0), WallClock::System)
    }

    #[test]
    fn a_clock_far_ahead_does_not_keep_a_restarted_node_from_accepting_writes() {
        let replica = replica_of_three();
        let now = replica.wall.now();
        let limit_ms = ringkv_base::clock::latest_possible(now).0 - now.0;
        let version =
            |after_ms| Version::new(Hlc::first_of(UnixMs(now.0 + after_ms)), NodeNumber(1), Incarnation::FIRST);
        let write = |version, now| replica.write(Slot::of_key(b"k"), Record::new(b"k", Some(b"v"), None), version, now);

        replica.restore_promises(Hlc::first_of(UnixMs(now.0 + limit_ms + 3_600_000)), now);

        assert!(
            matches!(write(version(limit_ms - 1), now), PeerReply::Promised(_)),
            "what may have been promised is kept"
        );
        let later = UnixMs(now.0 + limit_ms + 1);
        assert!(!matches!(write(version(limit_ms + 1), later), PeerReply::Promised(_)), "and no more than that");
    }
}
