//! One key of a proposal: what the replicas have shown of it, and whether it has to be written.

use bytes::Bytes;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::Slot;
use ringkv_base::version::{Hlc, Version};
use ringkv_peer::{ReadRecord, ReadValue};
use ringkv_store::{StoredRecord, is_commit_record};
use smallvec::SmallVec;
use triomphe::Arc;

use super::context::StepContext;
use super::references::Source;
use crate::coordinator::update::compute::content::{KeyContent, SharedContent};
use crate::coordinator::update::two_rounds::key_write::KeyWrite;
use crate::coordinator::update::two_rounds::prepare::{LONG_BYTES, PrepareFlags, PrepareOptions, PreparedKey};
use crate::coordinator::{Completion, Outcome, QuorumError};

/// Keys, each with its slot and a version.
pub(in crate::coordinator::update) type KeyVersions = SmallVec<[(Slot, Bytes, Version); 1]>;

/// A key of a proposal. A large transaction has a million, so what most of these lack is in [`Extras`].
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub(super) struct ProposalKey {
    pub(super) name: Bytes,
    pub(super) slot: Slot,
    pub(super) state: KeyState,
    pub(super) flags: PrepareFlags,
    /// Whether the updates have changed the key, so that it has to be written.
    pub(super) is_changed: bool,
    pub(super) rewrite: Rewrite,
    /// In a large transaction: whether it is settled by itself.
    pub(super) is_settled_alone: bool,
    /// The newest version that the replicas have shown; the smallest of all if they have none.
    pub(super) shown: Version,
    /// Whether the record of that version is kept only as the content of [`KeyState::Seen`].
    is_compact: bool,
    /// Whether the ledgers have to find a receipt of the current attempt by this key.
    pub(super) has_receipt: bool,
    pub(super) result: KeyResult,
    /// Whether this node does not keep the key, and has its value in the value cache.
    pub(super) uses_cache: bool,
    pub(super) extras: Option<Box<Extras>>,
}

#[derive(Default)]
pub(super) struct Extras {
    /// As in [`PrepareOptions`].
    pub(super) wanted: Option<Version>,
    pub(super) oldest_id: Option<Hlc>,
    /// The ballot of its write, if the current attempt is no transaction.
    pub(super) ballot: Version,
    /// The ballot of the last write that this attempt has found for the key in a commit record.
    pub(super) recorded: Version,
    /// The encoded verdict of this attempt, or nothing.
    pub(super) verdict: Box<[u8]>,
    /// What the cache gets if this attempt succeeds.
    pub(super) to_cache: Option<SharedContent>,
    /// What the last attempt has read, for the next computation of a slow update.
    pub(super) last_seen: Option<SharedContent>,
    /// How many attempts have found a long value that this node does not have.
    pub(super) misses: u8,
    /// Whether its base is fetched before the next attempt.
    pub(super) is_to_fetch: bool,
}

/// How the current attempt leaves a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyResult {
    /// That is not known yet, or the attempt does not rely on the key.
    Unused,
    AsShown,
    Written,
}

/// When a key is written although it has not changed and enough replicas have it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rewrite {
    Never,
    /// A replica has asked for the value.
    IfLacking,
    /// A write of unknown outcome has to be superseded.
    Always,
}

/// The progress of a key in the current attempt.
pub(super) enum KeyState {
    /// The key was not read yet.
    Unknown,
    /// The key was read. `content` is its value after the updates that were computed so far.
    Seen { prepared: Arc<PreparedKey>, content: SharedContent },
    /// The result is on its quorum, or the key needed no write.
    Done,
    /// Nothing was done, because of this larger version or ballot.
    Conflict(Version),
    /// Nothing was done, because replicas withheld a record that may still be reverted: the next prepare needs force.
    Unstable,
    /// The same, but only after a pause, because this version is contested.
    Contested(Version),
    /// Nothing was done, because the id of an update is not above this fence.
    Fenced(Hlc),
    /// The updates of it have failed.
    Failed(Arc<QuorumError>),
}

impl ProposalKey {
    pub(super) fn new(slot: Slot, name: Bytes, flags: PrepareFlags) -> Self {
        Self {
            name,
            slot,
            state: KeyState::Unknown,
            flags,
            is_changed: false,
            rewrite: Rewrite::Never,
            is_settled_alone: false,
            shown: Version::default(),
            is_compact: false,
            has_receipt: false,
            result: KeyResult::Unused,
            uses_cache: false,
            extras: None,
        }
    }

    pub(super) fn is_commit_record(&self) -> bool {
        is_commit_record(&self.name)
    }

    /// Forgets all that was of the last attempt.
    pub(super) fn begin_attempt(&mut self) {
        self.state = KeyState::Unknown;
        self.is_changed = false;
        self.is_compact = false;
        self.has_receipt = false;
        self.result = KeyResult::Unused;
        if let Some(extras) = self.extras.as_deref_mut() {
            *extras = Extras { wanted: extras.wanted, misses: extras.misses, ..Extras::default() };
        }
    }

    /// One of its extras.
    pub(super) fn extra<'a, T: Default>(&'a self, field: impl FnOnce(&'a Extras) -> T) -> T {
        self.extras.as_deref().map(field).unwrap_or_default()
    }

    pub(super) fn prepare_options(&self) -> PrepareOptions {
        let (wanted, oldest_id) = self.extra(|extras| (extras.wanted, extras.oldest_id));
        PrepareOptions { flags: self.flags, wanted, oldest_id }
    }

    /// The version on which the current attempt builds: the one that was shown, or that of a recorded write.
    pub(super) fn base(&self) -> Version {
        self.shown.max(self.extra(|extras| extras.recorded))
    }

    pub(super) fn is_written(&self) -> bool {
        self.result == KeyResult::Written
    }

    /// The version with which the current attempt leaves it. That has a `ballot` for all keys if it is a transaction.
    pub(super) fn version(&self, ballot: Option<Version>) -> Version {
        match self.result {
            KeyResult::Unused => Version::default(),
            KeyResult::AsShown => self.shown,
            KeyResult::Written => ballot.unwrap_or_else(|| self.extra(|extras| extras.ballot)),
        }
    }

    /// Notes the result of its prepare or its write.
    pub(super) fn complete(&mut self, completion: Completion) {
        if let Completion::Prepared(prepared) = &completion {
            self.shown = prepared.newest.as_ref().map(|found| found.version).unwrap_or_default();
        }
        self.state = KeyState::from(completion);
        // The tentative prepare was in vain.
        self.flags.force |= matches!(self.state, KeyState::Unstable | KeyState::Contested(_));
    }

    /// After its prepare: keeps the record that was shown only as its content, unless it has to be sent or cached. This node's `own`
    /// record of the same version stands for it. Returns what is left of the prepare, which many keys have in common.
    pub(super) fn compact(&mut self, own: Option<StoredRecord>, needed: usize) -> Option<&mut Arc<PreparedKey>> {
        let is_ordinary = self.rewrite == Rewrite::Never && !self.uses_cache && !self.is_commit_record();
        let KeyState::Seen { prepared, content } = &mut self.state else { return None };
        if !is_ordinary || prepared.holder_count() < needed || prepared.wanted.is_some() {
            return None;
        }
        match (prepared.newest.as_ref().and_then(|newest| newest.value.as_ref()), own) {
            (Some(_), Some(own)) if own.version() == self.shown => *content = SharedContent::Record(own),
            (Some(ReadValue::Summary(_)), _) => return None,
            (Some(ReadValue::Whole(_)) | None, _) => content.detach(),
        }
        Arc::make_mut(prepared).newest = None;
        self.is_compact = true;
        Some(prepared)
    }

    /// What was shown of it, if it is kept nowhere else.
    pub(super) fn compact_content(&mut self) -> Option<&mut SharedContent> {
        let KeyState::Seen { content, .. } = &mut self.state else { return None };
        self.is_compact.then_some(content)
    }

    /// Gives a key that was read another content. A long value that was shown is kept, as the base of a delta.
    /// A cold one is not read for an edit, which has it already, nor for a short value.
    pub(super) fn set_content(&mut self, new: SharedContent) {
        let KeyState::Seen { prepared, content } = &mut self.state else { return };
        let old = std::mem::replace(content, new);
        let needs_no_base = || content.edit_of(self.shown).is_some() || content.byte_len() < LONG_BYTES;
        let stays_on_disk = old.cold_record().is_some() && (self.is_settled_alone || needs_no_base());
        let may_be_delta =
            self.flags.needs_value && !stays_on_disk && content.value().is_some() && old.byte_len() >= LONG_BYTES;
        if std::mem::take(&mut self.is_compact) && may_be_delta {
            let (value, expires_at) = old.into_owned();
            Arc::make_mut(prepared).newest =
                Some(ReadRecord { version: self.shown, expires_at, value: value.map(ReadValue::Whole) });
        }
    }

    /// If its `content` is an edit: reads the new value, and adds the old one to what its prepare has shown. It blocks.
    pub(super) fn read_edit(
        &self,
        prepared: &PreparedKey,
        content: &SharedContent,
    ) -> Option<(PreparedKey, KeyContent)> {
        let (record, edit) = content.edit_of(self.shown)?;
        let (before, after) = edit.read();
        let value = Some(ReadValue::Whole(before));
        let newest = Some(ReadRecord { version: self.shown, expires_at: edit.base().expires_at(), value });
        Some((PreparedKey { newest, ..prepared.clone() }, (Some(after), record.expires_at())))
    }

    /// How much memory the write of this key takes that it does not have yet.
    pub(super) fn unread_bytes(&self) -> usize {
        let KeyState::Seen { content, .. } = &self.state else { return 0 };
        content.cold_record().map_or(0, StoredRecord::value_bytes)
    }

    /// Whether the key has changed, too few replicas have its record, or it is to be written again.
    pub(super) fn must_be_written(&self, prepared: &PreparedKey, needed: usize) -> bool {
        let is_rewritten = match self.rewrite {
            Rewrite::Never => false,
            Rewrite::IfLacking => prepared.replicas.iter().any(|shown| shown.lacks_value),
            Rewrite::Always => true,
        };
        self.is_changed || prepared.holder_count() < needed || is_rewritten
    }

    /// Turns a key that was read into its write. `None`: that takes long, and the thread may not block.
    pub(super) fn take_write(
        &mut self,
        context: &StepContext<'_>,
        sources: &[Source],
        settles: bool,
        may_block: bool,
    ) -> Option<KeyWrite> {
        let KeyState::Seen { prepared, content } = std::mem::replace(&mut self.state, KeyState::Done) else {
            unreachable!("only a key that was read is written");
        };
        if self.uses_cache {
            self.extras.get_or_insert_default().to_cache = Some(content.clone());
        }
        // Bases are stored one by one, so a replica could be left with a part of the transaction that is settled.
        let copies_base = !settles || self.is_settled_alone || is_on(Mutation::SettlingCopiesBases);
        let is_large = |bytes| context.host.is_large_value(bytes);
        let named = (self.slot, self.name.clone(), self.shown);
        let read = self.read_edit(&prepared, &content);
        let (prepared, content) = match &read {
            Some((prepared, content)) => (prepared, content.clone()),
            None => (&*prepared, content.into_owned()),
        };
        let reference = sources.iter().find_map(|source| source.reference_for(&self.name, content.0.as_ref()?));
        KeyWrite::new(&context.cluster, named, (content, reference), prepared, (may_block, copies_base), is_large)
    }

    /// Whether the key has to be written or is that of a transaction, but its newest record is above the ballot.
    pub(super) fn is_above_ballot(&self, needed: usize, is_transaction: bool) -> bool {
        let KeyState::Seen { prepared, .. } = &self.state else { return false };
        (is_transaction && !self.is_settled_alone || self.must_be_written(prepared, needed))
            && self.shown > prepared.ballot
    }

    /// Whether the record has to go to other replicas, but its value was not requested: a long one is missing.
    pub(super) fn lacks_value(&self, needed: usize) -> bool {
        let KeyState::Seen { prepared, .. } = &self.state else { return false };
        let value = prepared.newest.as_ref().and_then(|newest| newest.value.as_ref());
        !self.flags.needs_value && prepared.holder_count() < needed && value.is_some_and(|value| value.byte_len() == 0)
    }
}

/// Adds further keys to sorted ones, without a second copy of either.
pub(super) fn insert_keys(keys: &mut SmallVec<[ProposalKey; 1]>, names: Vec<Bytes>, flags: PrepareFlags) {
    // There is room for a commit record, unless this is one.
    keys.reserve_exact(names.len() + usize::from(names.len() > 1));
    let mut added = names.into_iter().map(|name| ProposalKey::new(Slot::of_key(&name), name, flags));
    if added.len() > 1 {
        keys.extend(added);
        keys.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    } else if let Some(key) = added.next() {
        keys.insert(keys.partition_point(|known| known.name < key.name), key);
    }
}

impl From<Completion> for KeyState {
    fn from(completion: Completion) -> Self {
        match completion {
            Completion::Prepared(prepared) => {
                let newest = prepared.newest.as_ref();
                let content = newest
                    .map(|found| (found.value.as_ref().and_then(ReadValue::whole).cloned(), found.expires_at))
                    .unwrap_or_default();
                Self::Seen { prepared: Arc::new(prepared), content: content.into() }
            }
            Completion::Outcome(Outcome::Written(_)) => Self::Done,
            Completion::Conflict(above) => Self::Conflict(above),
            Completion::Fenced(fence) => Self::Fenced(fence),
            Completion::Unstable { contested } => contested.map_or(Self::Unstable, Self::Contested),
            Completion::Outcome(Outcome::Failed(error)) => Self::Failed(Arc::new(error)),
            Completion::Outcome(Outcome::Read(_)) | Completion::Noted(_) => {
                unreachable!("a key is prepared or written")
            }
        }
    }
}
