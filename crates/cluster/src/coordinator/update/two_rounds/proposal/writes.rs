//! Which keys an attempt writes, and how: one alone, several together, or through a commit record (`recording.rs`).

use std::sync::atomic::Ordering;

use bytes::Bytes;
use ringkv_base::codec::LARGE_BULK_BYTES;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::value::Value;
use ringkv_base::version::Version;
use ringkv_peer::{Format, Payload};
use ringkv_store::{Body, is_commit_record};

use super::key::{KeyResult, KeyState, ProposalKey, Rewrite};
use super::kind::{Kind, Phase};
use super::proof::receipts;
use super::recording::{base_bytes, recorded_delta};
use super::references;
use super::{Effect, Next, PositionedWrite, Proposal, StepContext};
use crate::coordinator::TransactionError;
use crate::coordinator::update::request::result::refused;
use crate::coordinator::update::transaction::commit_record::{RecordedWrite, WRITE_OVERHEAD_BYTES};
use crate::coordinator::update::two_rounds::key_write::KeyWrite;
use crate::coordinator::update::two_rounds::prepare::LONG_BYTES;
use crate::node::Unloaded;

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
        let Some(first) = self.keys.iter().position(|key| self.has_rare_base(key, context, needed)) else {
            return false;
        };
        self.keys[first].flags.awaits_holders = true;
        for (_, key) in self.keys.iter_mut().enumerate().filter(|(position, _)| *position != first) {
            key.state = KeyState::Done;
        }
        true
    }

    /// Whether a key has such a value.
    #[inline]
    pub(super) fn has_rare_base(&self, key: &ProposalKey, context: &StepContext<'_>, needed: usize) -> bool {
        match &key.state {
            KeyState::Seen { prepared, .. } if prepared.holder_count() < needed => {
                let is_recorded = self.records_writes() && !is_on(Mutation::RecordedBaseHasNoQuorum);
                let (bytes, is_written_anyway) =
                    (base_bytes(prepared), self.settles() || key.rewrite != Rewrite::Never);
                is_recorded && bytes >= LONG_BYTES || !is_written_anyway && context.host.is_large_value(bytes)
            }
            _ => false,
        }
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
            .map(|(key, prepared, content)| match key.read_edit(prepared, content) {
                Some((prepared, content)) => recorded_delta(&prepared, &content, now).map(Box::new),
                None => recorded_delta(prepared, &content.get(), now).map(Box::new),
            })
            .collect();
        let sizes = written.clone().zip(&deltas).map(|((key, _, content), delta)| match delta {
            Some(delta) => key.name.len() + delta.bytes.len(),
            None => key.name.len() + content.byte_len(),
        });
        let bytes = sizes.sum::<usize>() + deltas.len() * WRITE_OVERHEAD_BYTES;
        let bytes_max = context.cluster.limits.bytes_max.load(Ordering::Relaxed);
        if bytes > bytes_max {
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
            let whole = delta.is_none().then(|| content.get());
            let encoded;
            let body = match (&delta, whole.as_ref().and_then(|whole| whole.0.as_ref())) {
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
            RecordedWrite { key: &key.name, ballot: prepared.ballot, expires_at: content.expires_at(), body }
                .encode(&mut record);
        }
        self.keys[place].set_content((Some(record.into()), None).into());
        self.keys[place].is_changed = true;
        true
    }

    /// Whether the attempt is a large transaction that writes a commit record.
    fn writes_in_parts(&self) -> bool {
        self.is_large() && self.keys.iter().any(|key| key.is_changed && key.is_commit_record())
    }

    /// The writes of changed keys, and of records that too few replicas have to be relied on, except those that are left to
    /// [`Self::next_writes`]. The other keys are done.
    /// `None`: the attempt has ended, perhaps because no key needs a write.
    pub(super) fn make_writes(&mut self, context: &StepContext<'_>, needed: usize) -> Option<Vec<PositionedWrite>> {
        let may_block = self.is_slow();
        let settles = self.settles();
        let mut ballot = Version::default();
        let has_parts = self.writes_in_parts();
        let mut writes = Vec::with_capacity(if has_parts { 1 } else { self.keys.len() });
        let sources = references::sources(self, context, needed);
        for (position, key) in self.keys.iter_mut().enumerate() {
            let KeyState::Seen { prepared, .. } = &key.state else {
                key.state = KeyState::Done;
                continue;
            };
            ballot = prepared.ballot;
            if !key.must_be_written(prepared, needed) {
                key.result = KeyResult::AsShown;
                key.state = KeyState::Done;
                continue;
            }
            key.result = KeyResult::Written;
            if let Kind::SingleKey = self.kind {
                key.extras.get_or_insert_default().ballot = ballot;
            }
            // The entry of the commit record has the keys with receipts.
            if has_parts && !key.is_commit_record() && !key.has_receipt && (!settles || key.is_settled_alone) {
                continue;
            }
            let Some(write) = key.take_write(context, &sources, settles, may_block) else {
                self.repeat_slowly(context.now.instant);
                return None;
            };
            writes.push((position, write));
        }
        let changes = writes.iter().filter(|(position, _)| self.keys[*position].is_changed);
        if self.transaction().is_some()
            && self.turns_out_large(changes.map(|(_, write)| write.changed_bytes()).sum(), context)
        {
            self.repeat_slowly(context.now.instant);
            return None;
        }
        if let (Phase::Writing, Some(computed)) = (self.phase, &self.computation.latest) {
            self.proof.keep_messages(ballot, &self.updates, computed);
        }
        (!writes.is_empty()).then_some(writes)
    }

    /// Says how these writes are sent, and awaits their results.
    pub(super) fn begin_writes(&mut self, mut writes: Vec<PositionedWrite>) -> Next {
        // The write of a commit record decides the transaction, so it carries the entry.
        if let Some(record) = writes.iter().position(|(_, write)| is_commit_record(&write.key)) {
            writes[..=record].rotate_right(1);
        }
        let ballot = writes[0].1.ballot;
        let written = writes.iter().map(|&(position, _)| &self.keys[position]);
        let read = self.keys.iter().filter(|key| key.has_receipt && !key.is_written());
        let computed = if self.phase == Phase::Writing { self.computation.latest.as_ref() } else { None };
        let receipts =
            computed.into_iter().flat_map(|computed| receipts(&self.updates, computed)).map(|(_, receipt)| receipt);
        writes[0].1.entry = self.proof.entry(ballot, written.chain(read), receipts);
        self.awaited = 1;
        if self.transaction().is_none() {
            debug_assert_eq!(self.keys.len(), 1, "several keys are written only by a transaction");
            return Next::WriteSingleKey(Box::new(writes.remove(0).1));
        }
        let writes: Vec<_> = writes.into_iter().map(|(_, write)| write).collect();
        match self.kind.uses_commit_record() && self.settles() || is_commit_record(&writes[0].key) {
            true => Next::WriteInSteps(writes),
            false => Next::WriteTogether(writes),
        }
    }

    /// The next writes of a large transaction whose commit record is written; none after the last. They are made only now, since
    /// a write takes more memory than its key.
    pub(in crate::coordinator::update) fn next_writes(&mut self, context: &StepContext<'_>) -> Vec<KeyWrite> {
        let settles = self.settles();
        let count = context.cluster.part_len(std::iter::repeat(0));
        let mut writes = Vec::with_capacity(count);
        let mut read_bytes = 0;
        while writes.len() < count
            && read_bytes < Unloaded::SHARED_BYTES_MAX
            && let Some(key) = self.keys.get_mut(self.next_written)
        {
            self.next_written += 1;
            if let KeyState::Seen { .. } = key.state {
                read_bytes += key.unread_bytes();
                writes.push(
                    key.take_write(context, &[], settles, true).expect("a thread that may block makes any write"),
                );
            }
        }
        writes
    }

    /// Gives writes that a settling attempt has accepted together an entry of their own.
    pub(in crate::coordinator::update) fn add_settling_entry(&self, writes: &mut [KeyWrite]) {
        for write in &mut *writes {
            write.entry.clear();
        }
        let keys = writes.iter().filter_map(|write| self.position_of(&write.key)).map(|position| &self.keys[position]);
        writes[0].entry = self.proof.entry(writes[0].ballot, keys, std::iter::empty());
    }

    /// The entries with the verdicts on the keys that the settling attempt under `ballot` does not write.
    pub(in crate::coordinator::update) fn entries_of_unwritten(&self, ballot: Version) -> Vec<Bytes> {
        let unwritten: Vec<_> = self.keys.iter().filter(|key| !key.is_written()).collect();
        let parts = unwritten.chunks(self.proof.keys_at_once());
        parts.map(|keys| self.proof.entry(ballot, keys.iter().copied(), std::iter::empty()).into()).collect()
    }
}
