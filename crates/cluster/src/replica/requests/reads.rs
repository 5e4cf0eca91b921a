//! Replies of a replica to its peers' reads, of one key or of many.

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::version::{Base, Version};
use ringkv_peer::{
    CheckedKey, Difference, Payload, PayloadRef, PeerReply, ReadResults, ReadResultsWriter, Release, Summary,
};
use ringkv_store::{BriefLookups, Lookup, PREFETCH_KEYS_MAX};

use super::payloads::{Trees, encode_lookup};
use crate::replica::{LargeRecord, Replica};

impl Replica {
    /// Appends the reply to a read of one key by the peer `from` ([`PeerRequest::Read`](ringkv_peer::PeerRequest::Read)).
    /// A large record is returned instead, for the caller to send.
    ///
    /// A record that depends on a transaction that may not be decided is withheld, unless the peer asks for it in order to catch
    /// up, and so gets all keys of the transaction before it counts. The reads of that peer's clients never ask for whole trees.
    #[must_use = "the answer lacks it"]
    pub(crate) fn read(
        &self,
        (from, slot): (NodeNumber, Slot),
        key: &[u8],
        trees: Trees,
        now: UnixMs,
        out: &mut Vec<u8>,
    ) -> Option<LargeRecord> {
        // A slot that has only fallen behind is still a source for repairs, which ask for whole trees.
        if !self.may_serve_reads(slot) && (trees != Trees::Whole || self.syncing.has_forgotten(slot)) {
            PeerReply::Syncing.encode(out);
            return None;
        }
        if self.is_peer_syncing(from) && (trees == Trees::Whole || is_on(Mutation::SyncingNodeReadsUndecided)) {
            return self.store.read_without_use(slot, key, now, |lookup| encode_lookup(lookup, trees, out));
        }
        // Repairs ask for whole trees. If that were a use, a catch-up would save all keys of its node from eviction.
        let is_use = trees != Trees::Whole;
        let read = self.store.read_decided(slot, key, is_use, now, |lookup| match lookup {
            Lookup::Missing | Lookup::Tombstone { .. }
                if !self.may_deny_keys() && trees != Trees::Whole && self.peer_has(from, Release::V0_7) =>
            {
                PeerReply::Unsure(lookup.version().unwrap_or_default()).encode(out);
                None
            }
            lookup => encode_lookup(lookup, trees, out),
        });
        read.unwrap_or_else(|undecided| {
            match self.store.is_transaction(undecided) {
                true => self.settle_conflicts(key, Version::default(), now),
                false => self.settle_for_plain_request(key, now),
            }
            self.accepted_version(slot, key, now)
                .map_or(PeerReply::Unstable(undecided), PeerReply::Promised)
                .encode(out);
            None
        })
    }

    /// The version of a record that is withheld, if a read may count it. It then cannot be reverted any more.
    pub(crate) fn accepted_version(&self, slot: Slot, key: &[u8], now: UnixMs) -> Option<Version> {
        self.decides_doubts().then(|| self.checked_state(slot, key, true, now))?.map(|state| state.version)
    }

    /// As [`Self::read`], for a peer that catches up, whether this node is in sync or not.
    #[must_use = "the answer lacks it"]
    pub(crate) fn read_held(&self, slot: Slot, key: &[u8], now: UnixMs, out: &mut Vec<u8>) -> Option<LargeRecord> {
        self.store.read_without_use(slot, key, now, |lookup| encode_lookup(lookup, Trees::Whole, out))
    }

    /// Appends the reply to [`PeerRequest::ReadDecided`](ringkv_peer::PeerRequest::ReadDecided).
    pub(crate) fn read_own_decision(&self, slot: Slot, key: &[u8], now: UnixMs, out: &mut Vec<u8>) {
        let is_decided = |version: Version| {
            version.node() == self.number
                && version.incarnation() == self.incarnation()
                && (self.decided_ballots.contains(version) || is_on(Mutation::ProposerVouchesForAnyWrite))
        };
        let encode = |lookup: Lookup<'_>| {
            lookup.version().is_some_and(is_decided).then(|| encode_lookup(lookup, Trees::SummarizedWithStrings, out))
        };
        match self.may_serve_reads(slot).then(|| self.store.read_decided(slot, key, false, now, encode)) {
            Some(Ok(Some(None))) => {}
            Some(Ok(Some(Some(large)))) => large.encode(out),
            _ => PeerReply::Missing.encode(out),
        }
    }

    /// Appends the reply to a read that is brief for the keys that `marks` names.
    pub(crate) fn read_brief(&self, from: NodeNumber, marks: &[u8], keys: &[&[u8]], now: UnixMs, out: &mut Vec<u8>) {
        let [key] = keys else { return self.read_many(marks, keys, now, out) };
        if let Some(large) = self.read((from, Slot::of_key(key)), key, Trees::SummarizedWithStrings, now, out) {
            large.encode(out);
        }
    }

    /// Compares keys, in their order, with what a peer has read from its own copies. Open writes that both hold are marked.
    /// Returns the differences, in the order of their keys.
    pub(crate) fn check(&self, keys: &[CheckedKey<'_>], now: UnixMs) -> Vec<Difference> {
        let mut differences = Vec::new();
        let mut read_twice = Vec::with_capacity(keys.iter().filter(|checked| checked.is_read_twice).count());
        let mut slots = [Slot::FIRST; PREFETCH_KEYS_MAX];
        for (chunk, keys) in keys.chunks(PREFETCH_KEYS_MAX).enumerate() {
            self.store.prefetch(keys.iter().map(|checked| checked.key), &mut slots);
            for ((&slot, checked), position) in slots.iter().zip(keys).zip(chunk * PREFETCH_KEYS_MAX..) {
                let shown = self.checked_state(slot, checked.key, checked.is_use, now);
                if shown != Some(checked.state) && !is_on(Mutation::VersionIsNotChecked) {
                    differences.push(Difference { position, shown });
                } else if !self.mark_if_open(slot, checked.key, checked.state.version) {
                    differences.push(Difference { position, shown: None });
                } else if checked.is_read_twice {
                    read_twice.push((position, slot));
                }
            }
        }
        for (position, slot) in read_twice {
            let shown = self.checked_state(slot, keys[position].key, false, now);
            if shown != Some(keys[position].state) && !is_on(Mutation::VersionIsNotChecked) {
                differences.push(Difference { position, shown });
            }
        }
        differences.sort_unstable_by_key(|difference| difference.position);
        differences
    }

    /// What a key holds, if this replica counts for a check of it.
    #[inline]
    pub(crate) fn checked_state(&self, slot: Slot, key: &[u8], is_use: bool, now: UnixMs) -> Option<Base> {
        let state = |lookup: Lookup<'_>| Base {
            version: lookup.version().unwrap_or_default(),
            is_live: lookup.live().is_some(),
        };
        // The read that is checked has been noted.
        let _brief = BriefLookups::begin();
        self.may_serve_reads(slot).then(|| self.store.read_accepted(slot, key, is_use, now, state))?
    }

    /// Whether a key may have changed since this store has given out `count`. The caller has looked at it, and expects
    /// `state`.
    pub(crate) fn is_young(&self, key: &[u8], state: Base, count: u64, now: UnixMs) -> bool {
        // In this order, because a value that has expired is noted when it is freed.
        !state.is_live && self.store.has_expired_value(key, now)
            || self.store.observers().young_keys.contain(key, count)
    }

    /// Notes that W replicas have shown this version to a read. False if the read must not rely on it.
    #[inline]
    pub(crate) fn mark_if_open(&self, slot: Slot, key: &[u8], version: Version) -> bool {
        !self.is_open_write(key, version) || is_on(Mutation::ReadLeavesNoMark) || self.mark(slot, key, version)
    }

    /// Appends the one reply to a read of several keys.
    pub(crate) fn read_many(&self, marks: &[u8], keys: &[&[u8]], now: UnixMs, out: &mut Vec<u8>) {
        let mut results = ReadResultsWriter::new(keys.len(), out);
        let mut slots = [Slot::FIRST; PREFETCH_KEYS_MAX];
        for (chunk, keys) in keys.chunks(PREFETCH_KEYS_MAX).enumerate() {
            self.store.prefetch(keys.iter().copied(), &mut slots);
            for ((&slot, key), position) in slots.iter().zip(keys).zip(chunk * PREFETCH_KEYS_MAX..) {
                if !self.may_serve_reads(slot) {
                    results.push_syncing();
                    continue;
                }
                let read = self.store.read_decided(slot, key, true, now, |lookup| match lookup {
                    // Only the reply for a single key can say that it is unsure.
                    Lookup::Missing | Lookup::Tombstone { .. } if !self.may_deny_keys() => results.push_omitted(),
                    Lookup::Missing => results.push_missing(),
                    Lookup::Tombstone { version } => results.push_record(version, None, None),
                    Lookup::Live(record) if let Some(stub) = record.unloaded() => {
                        match Summary::of_unloaded(stub.info(), ReadResults::is_brief(position, marks))
                            .map(Summary::to_payload)
                        {
                            Some(summary) => {
                                results.push_record(record.version(), record.expires_at(), Some(summary.as_ref()));
                            }
                            // All values were loaded that fit into the reply.
                            None => results.push_omitted(),
                        }
                    }
                    Lookup::Live(record) => {
                        let value = record.value().expect("a live record has a value");
                        let mut push = |value: PayloadRef<'_>| {
                            results.push_record(record.version(), record.expires_at(), Some(value));
                        };
                        match Summary::of_string(value).filter(|_| ReadResults::is_brief(position, marks)) {
                            Some(summary) => push(summary.to_payload().as_ref()),
                            // It would be copied under the lock.
                            None if value.is_paged() => results.push_omitted(),
                            None => Payload::with_brief(value, push),
                        }
                    }
                });
                if read.is_err() {
                    results.push_omitted();
                }
            }
        }
    }
}
