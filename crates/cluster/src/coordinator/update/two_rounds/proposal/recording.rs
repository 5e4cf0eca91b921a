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

use bytes::Bytes;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::time::UnixMs;
use ringkv_base::value::Value;
use ringkv_peer::{Payload, ReadRecord, ReadValue};
use ringkv_store::{EditedRecord, StoredRecord};
use triomphe::Arc;

use super::{KeyState, ProposalKey, Settlement};
use crate::coordinator::update::compute::content::{KeyContent, SharedContent};
use crate::coordinator::update::transaction::commit_record::{self, RecordedWrite, base_lasts};
use crate::coordinator::update::two_rounds::key_write::delta_of;
use crate::coordinator::update::two_rounds::prepare::PreparedKey;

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
        let cold =
            content.cold_record().filter(|record| record.version() == shown && Some(shown) == write.base()).cloned();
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
            Some(_) if let Some(record) = &cold => record.to_value_once(),
            Some(_) => content.clone().into_owned().0,
            None => None,
        };
        match write.content(base.as_ref()) {
            Ok(recorded) => {
                let edited = cold.zip(base).and_then(|(record, base)| edit_of(&record, &base, &recorded));
                self.set_content(edited.unwrap_or_else(|| recorded.into()));
                self.is_changed = true;
            }
            Err(error) => {
                tracing::error!(%error, "a commit record is damaged, so its transaction may take effect in part");
            }
        }
        true
    }
}

/// The recorded content of a cold key as an edit. A transaction may have changed more such values than fit into memory.
fn edit_of(record: &StoredRecord, base: &Value, (value, expires_at): &KeyContent) -> Option<SharedContent> {
    let edited = EditedRecord::new(record, base.as_ref(), value.as_ref()?.as_ref(), *expires_at)?;
    Some(SharedContent::Record(edited.record().clone()))
}

pub(super) fn base_bytes(prepared: &PreparedKey) -> usize {
    prepared.newest.as_ref().and_then(|newest| newest.value.as_ref()).map_or(0, ReadValue::byte_len)
}

/// The delta that stands for a write in the commit record, if one may.
pub(super) fn recorded_delta(prepared: &PreparedKey, (value, expires_at): &KeyContent, now: UnixMs) -> Option<Payload> {
    let newest = prepared.newest.as_ref()?;
    let (base, value): (&Value, _) = (newest.value.as_ref()?.whole()?, value.as_ref()?);
    let (base_ends_at, ends_at) = (base.as_ref().ends_at(newest.expires_at), value.as_ref().ends_at(*expires_at));
    base_lasts(base_bytes(prepared), base_ends_at, ends_at, now).then(|| delta_of(base, value))?
}
