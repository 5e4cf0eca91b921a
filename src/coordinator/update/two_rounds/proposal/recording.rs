//! What a distributed transaction puts into its commit record, and what a settling one takes from there.
//!
//! A long value is recorded as a delta, so whoever settles the transaction needs its base. Three rules see to that:
//!
//! * The base is on a write quorum that has promised the ballot. If too few replicas show it, an attempt of its own writes it
//!   again first. These replicas accept nothing older than the ballot, so each later quorum shows the base or something newer
//!   than the transaction.
//! * Another replica may show a write that lies between the two. It was never acknowledged, and cannot be any more. The delta is
//!   not applied to it, and it is not copied over the base.
//! * The base does not expire before the new value, unless it is large and has a while left.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use triomphe::Arc;

use super::{Effect, KeyState, Proposal, ProposalKey, Purpose, Rewrite, Settlement, StepContext};
use crate::codec::LARGE_BULK_BYTES;
use crate::coordinator::TransactionError;
use crate::coordinator::update::compute::content::KeyContent;
use crate::coordinator::update::request::result::refused;
use crate::coordinator::update::transaction::commit_record::{self, RecordedWrite, WRITE_OVERHEAD_BYTES};
use crate::coordinator::update::two_rounds::key_write::delta_of;
use crate::coordinator::update::two_rounds::prepare::{LONG_BYTES, PreparedKey};
use crate::mutation::{Mutation, is_on};
use crate::peer::{Format, Payload, ReadRecord, ReadValue};
use crate::store::Body;
use crate::time::UnixMs;
use crate::value::Value;

/// A value whose expiry is put off is recorded whole, unless it is larger than this and has at least this long to live anyway.
const PROLONGED_BYTES_MAX: usize = 64 << 10;
const PROLONGED_LIFE_MS_MIN: u64 = 60_000;

impl Proposal {
    /// Whether the current attempt may put its writes into a commit record.
    pub(super) fn records_writes(&self) -> bool {
        self.kind.uses_commit_record() && !self.settles()
    }

    /// Ends a single update with an error, and has the members of a group proposed again one by one.
    fn refuse(&mut self, context: &mut StepContext<'_>, error: &TransactionError) {
        if !self.divide(context) {
            let update = self.updates.remove(0);
            let refusal = refused(error, &update.command.action);
            context.effects.push(Effect::Refuse(update.into(), refusal));
            self.computation.latest = None;
        }
        self.end_attempt();
    }

    /// Before the updates are computed: if too few replicas show a long value of a distributed transaction, the attempt only
    /// writes that one again. So it does with any large value, which then needs only an empty delta. Returns whether it does.
    pub(super) fn rewrite_base_first(&mut self, context: &StepContext<'_>, needed: usize) -> bool {
        let is_recorded = self.records_writes() && !is_on(Mutation::RecordedBaseHasNoQuorum);
        let has_rare_base = |key: &ProposalKey| match &key.state {
            KeyState::Seen { prepared, .. } if prepared.holder_count() < needed => {
                let bytes = base_bytes(prepared);
                let is_written_anyway = self.settles() || key.rewrite != Rewrite::Never;
                is_recorded && bytes >= LONG_BYTES || !is_written_anyway && context.host.is_large_value(bytes)
            }
            _ => false,
        };
        let Some(first) = self.keys.iter().position(has_rare_base) else { return false };
        self.keys[first].flags.awaits_holders = true;
        for (_, key) in self.keys.iter_mut().enumerate().filter(|(position, _)| *position != first) {
            key.state = KeyState::Done;
        }
        true
    }

    /// Puts the writes into the commit record, unless the same replicas can accept them all. False: the attempt has ended,
    /// because that is too much, or too much for this thread.
    pub(super) fn fill_commit_record(&mut self, context: &mut StepContext<'_>, needed: usize) -> bool {
        // A commit record alone is refreshed like any other key.
        if self.transaction().is_none() {
            return true;
        }
        let Some(place) = self.keys.iter().position(ProposalKey::is_commit_record) else { return true };
        let written = self.keys.iter().filter_map(|key| match &key.state {
            KeyState::Seen { prepared, content }
                if !key.is_commit_record() && key.must_be_written(prepared, needed) =>
            {
                Some((key, prepared, content))
            }
            _ => None,
        });
        // The entry of the ledger has to reach the replicas of the keys by which its receipts are found.
        let with_receipts = self.keys.iter().filter(|key| key.has_receipt);
        let slots = written.clone().map(|(key, ..)| key).chain(with_receipts).map(|key| key.slot);
        let needs_record =
            written.clone().next().is_some() && (self.is_large() || !context.cluster.have_same_replicas(slots));
        if !needs_record {
            self.keys[place].state = KeyState::Done;
            return true;
        }
        let now = context.now.wall;
        let deltas: Vec<_> = written
            .clone()
            .map(|(_, prepared, content)| recorded_delta(prepared, &content.get(), now).map(Box::new))
            .collect();
        let sizes = written.clone().zip(&deltas).map(|((key, _, content), delta)| match delta {
            Some(delta) => key.name.len() + delta.bytes.len(),
            None => key.name.len() + content.byte_len(),
        });
        let bytes = sizes.sum::<usize>() + deltas.len() * WRITE_OVERHEAD_BYTES;
        let bytes_max = context.cluster.limits.bytes_max.load(Ordering::Relaxed);
        if bytes > bytes_max && self.is_divisible() {
            self.purpose = Purpose::UpdateKeyByKey;
            self.repeat_slowly(context.now.instant);
            return false;
        } else if bytes > bytes_max {
            let error = match context.cluster.have_same_replicas(self.keys.iter().map(|key| key.slot)) {
                true => TransactionError::TooLargeForItsKeys(bytes_max >> 20),
                false => TransactionError::TooLarge(bytes_max >> 20),
            };
            self.refuse(context, &error);
            return false;
        } else if bytes >= LARGE_BULK_BYTES && !self.is_slow() {
            self.repeat_slowly(context.now.instant);
            return false;
        }
        let mut record = Vec::with_capacity(bytes);
        for ((key, prepared, content), delta) in written.zip(deltas) {
            let (value, expires_at) = &*content.get();
            let encoded;
            let body = match (&delta, value) {
                (Some(delta), _) => Body::Delta { base: key.shown, delta: &delta.bytes },
                (None, None) => Body::Tombstone,
                (None, Some(Value::String(bytes))) => Body::String(bytes),
                (None, Some(value)) => {
                    encoded = Payload::of(value);
                    if encoded.format == Format::String {
                        Body::String(&encoded.bytes)
                    } else {
                        Body::Collection(&encoded.bytes)
                    }
                }
            };
            RecordedWrite { key: &key.name, ballot: prepared.ballot, expires_at: *expires_at, body }
                .encode(&mut record);
        }
        self.keys[place].set_content((Some(record.into()), None).into());
        self.keys[place].is_changed = true;
        true
    }
}

impl Settlement {
    /// Gives the keys that are being settled what committed transactions have not written yet. False: the attempt has to end,
    /// and the next one asks for the bases of deltas.
    pub(super) fn apply_commit_records(&mut self, keys: &mut [ProposalKey]) -> bool {
        let records = keys.iter().filter(|key| key.is_commit_record() && !is_on(Mutation::CommitRecordIsIgnored));
        let records: Vec<(Bytes, Bytes)> = records
            .filter_map(|key| match &key.state {
                KeyState::Seen { content, .. } => {
                    Some((key.name.clone(), Payload::of(content.get().0.as_ref()?).bytes))
                }
                _ => None,
            })
            .collect();
        let mut writes = Vec::new();
        self.remainders.clear();
        for (name, record) in &records {
            let Some(recorded) = commit_record::decode(record) else {
                tracing::error!("a commit record is damaged, so its transaction may take effect in part");
                continue;
            };
            let is_left_out =
                |write: &RecordedWrite<'_>| self.keys.left_out.binary_search_by(|key| key[..].cmp(write.key)).is_ok();
            let (left, settled): (Vec<_>, Vec<_>) = recorded.into_iter().partition(is_left_out);
            if !left.is_empty() {
                let mut remainder = Vec::new();
                match is_on(Mutation::ReleasedWritesStayRecorded) {
                    true => remainder.extend_from_slice(record),
                    false => left.iter().for_each(|write| write.encode(&mut remainder)),
                }
                self.remainders.push((name.clone(), remainder.into()));
            }
            writes.extend(settled);
        }
        writes.sort_by_key(|write| write.ballot);
        let mut has_all = true;
        for write in writes {
            if let Ok(place) = keys.binary_search_by(|key| key.name[..].cmp(write.key)) {
                has_all &= keys[place].apply_recorded(&write);
            }
        }
        has_all
    }
}

impl ProposalKey {
    /// Gives the key a recorded write, unless it has something newer. False if the replicas have to be asked for the base.
    fn apply_recorded(&mut self, write: &RecordedWrite<'_>) -> bool {
        let KeyState::Seen { prepared, content } = &mut self.state else { return true };
        let shown = self.shown;
        let extras = self.extras.get_or_insert_default();
        extras.recorded = extras.recorded.max(write.ballot);
        let base = match write.base() {
            _ if shown >= write.ballot => return true,
            Some(base) if shown > base && !is_on(Mutation::RecordedDeltaOnAnyBase) => {
                if extras.wanted != Some(base) {
                    extras.wanted = Some(base);
                    self.flags.needs_tree = true;
                    return false;
                }
                let prepared = Arc::make_mut(prepared);
                let Some(found) = prepared.wanted.take() else {
                    tracing::error!(
                        "no replica has the value that a transaction has changed, so it takes effect in part"
                    );
                    return true;
                };
                // Nothing rests on the newer write, so no replica gets it, or a delta of it.
                prepared.replicas.iter_mut().for_each(|shown| shown.is_holder = true);
                prepared.newest = Some(ReadRecord { version: shown, expires_at: None, value: None });
                found.value.as_ref().and_then(ReadValue::whole).cloned()
            }
            Some(base) if shown < base => {
                // Without a value, the key was flushed or evicted.
                if content.value().is_some() {
                    tracing::error!(
                        "no replica has the value that a transaction has changed, so it takes effect in part"
                    );
                }
                return true;
            }
            _ => content.clone().into_owned().0,
        };
        match write.content(base.as_ref()) {
            Ok(recorded) => {
                self.set_content(recorded.into());
                self.is_changed = true;
            }
            Err(error) => {
                tracing::error!(%error, "a commit record is damaged, so its transaction may take effect in part");
            }
        }
        true
    }
}

fn base_bytes(prepared: &PreparedKey) -> usize {
    prepared.newest.as_ref().and_then(|newest| newest.value.as_ref()).map_or(0, ReadValue::byte_len)
}

/// The delta that stands for a write in the commit record, if one may.
fn recorded_delta(prepared: &PreparedKey, (value, expires_at): &KeyContent, now: UnixMs) -> Option<Payload> {
    let newest = prepared.newest.as_ref()?;
    let (base, value): (&Value, _) = (newest.value.as_ref()?.whole()?, value.as_ref()?);
    let lasts = |base_expires_at: UnixMs| {
        value.as_ref().ends_at(*expires_at).is_some_and(|at| at <= base_expires_at)
            || base_bytes(prepared) > PROLONGED_BYTES_MAX && base_expires_at.0 >= now.0 + PROLONGED_LIFE_MS_MIN
    };
    (base.as_ref().ends_at(newest.expires_at).is_none_or(lasts) || is_on(Mutation::RecordedBaseMayExpire))
        .then(|| delta_of(base, value))?
}
