//! One key of a proposal: what the replicas have shown of it, and whether it has to be written.

use bytes::Bytes;
use smallvec::SmallVec;

use super::context::StepContext;
use crate::coordinator::batch::operation_state::Completion;
use crate::coordinator::update::key_write::{KeyContent, KeyWrite};
use crate::coordinator::update::prepare::{PrepareOptions, PreparedKey};
use crate::coordinator::{Outcome, QuorumError};
use crate::mutation::{Mutation, is_on};
use crate::peer::ReadValue;
use crate::ring::Slot;
use crate::version::{Hlc, Version};

/// Keys, each with its slot and a version.
pub(in crate::coordinator::update) type KeyVersions = SmallVec<[(Slot, Bytes, Version); 1]>;

/// A key of a proposal. A large transaction has a million, so what is rare is boxed.
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub(super) struct ProposalKey {
    pub(super) name: Bytes,
    pub(super) slot: Slot,
    pub(super) state: KeyState,
    pub(super) options: PrepareOptions,
    /// Whether the updates have changed the key, so that it has to be written.
    pub(super) is_changed: bool,
    pub(super) rewrite: Rewrite,
    /// In a large transaction: whether other writes were in its way in an earlier attempt, and whether it is settled by itself.
    pub(super) is_contended: bool,
    pub(super) is_settled_alone: bool,
    /// The version on which the current attempt builds: the one that was shown, or that of a recorded write.
    pub(super) base: Version,
    /// The encoded verdict of that attempt, or nothing.
    pub(super) verdict: Box<[u8]>,
    /// Whether the ledgers have to find a receipt of that attempt by this key.
    pub(super) has_receipt: bool,
    /// The version with which the current attempt leaves it.
    pub(super) version: Version,
    /// How many attempts have found a long value that this node does not have.
    pub(super) misses: u8,
    /// Whether this node does not keep the key, and has its value in the value cache.
    pub(super) uses_cache: bool,
    /// Whether its base is fetched before the next attempt.
    pub(super) is_to_fetch: bool,
    /// What the cache gets if the current attempt succeeds.
    pub(super) to_cache: Option<Box<KeyContent>>,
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
    /// The key was read. `content` is its value after the updates that were computed so far. `prepared` is freed when the key is
    /// written, which makes room for what this node's own replica then keeps.
    Seen { prepared: Box<PreparedKey>, content: KeyContent },
    /// The result is on its quorum, or the key needed no write.
    Done,
    /// Nothing was done, because of this larger version or ballot.
    Conflict(Version),
    /// Nothing was done, because replicas withheld a record that may still be reverted: the next prepare needs force,
    /// after a pause if a version is contested.
    Unstable { contested: Option<Version> },
    /// Nothing was done, because the id of an update is not above this fence.
    Fenced(Hlc),
    /// The updates of it have failed.
    Failed(QuorumError),
}

impl ProposalKey {
    pub(super) fn new(slot: Slot, name: Bytes, options: PrepareOptions) -> Self {
        let (state, rewrite, version) = (KeyState::Unknown, Rewrite::Never, Version::default());
        Self {
            name,
            slot,
            state,
            options,
            is_changed: false,
            rewrite,
            is_contended: false,
            is_settled_alone: false,
            version,
            base: version,
            verdict: Box::default(),
            has_receipt: false,
            misses: 0,
            uses_cache: false,
            is_to_fetch: false,
            to_cache: None,
        }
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
    pub(super) fn take_write(&mut self, context: &StepContext<'_>, settles: bool, may_block: bool) -> Option<KeyWrite> {
        let KeyState::Seen { prepared, content } = std::mem::replace(&mut self.state, KeyState::Done) else {
            unreachable!("only a key that was read is written");
        };
        self.to_cache = self.uses_cache.then(|| Box::new(content.clone()));
        // Bases are stored one by one, so a replica could be left with a part of the transaction that is settled.
        let copies_base = !settles || self.is_settled_alone || is_on(Mutation::SettlingCopiesBases);
        let is_large = |bytes| context.host.is_large_value(bytes);
        let named = (self.slot, self.name.clone());
        KeyWrite::new(&context.cluster, named, content, &prepared, (may_block, copies_base), is_large)
    }

    /// Whether the key has to be written or is that of a transaction, but its newest record is above the ballot.
    pub(super) fn is_above_ballot(&self, needed: usize, is_transaction: bool) -> bool {
        let KeyState::Seen { prepared, .. } = &self.state else { return false };
        (is_transaction && !self.is_settled_alone || self.must_be_written(prepared, needed))
            && prepared.base() > prepared.ballot
    }

    /// Whether the record has to go to other replicas, but its value was not requested: a long one is missing.
    pub(super) fn lacks_value(&self, needed: usize) -> bool {
        let KeyState::Seen { prepared, .. } = &self.state else { return false };
        let value = prepared.newest.as_ref().and_then(|newest| newest.value.as_ref());
        !self.options.needs_value
            && prepared.holder_count() < needed
            && value.is_some_and(|value| value.byte_len() == 0)
    }
}

/// Adds further keys to sorted ones, without a second copy of either.
pub(super) fn insert_keys(keys: &mut SmallVec<[ProposalKey; 1]>, names: Vec<Bytes>, options: PrepareOptions) {
    // There is room for a commit record, unless this is one.
    keys.reserve_exact(names.len() + usize::from(names.len() > 1));
    let mut added = names.into_iter().map(|name| ProposalKey::new(Slot::of_key(&name), name, options));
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
                Self::Seen { prepared: Box::new(prepared), content }
            }
            Completion::Outcome(Outcome::Written(_)) => Self::Done,
            Completion::Conflict(above) => Self::Conflict(above),
            Completion::Fenced(fence) => Self::Fenced(fence),
            Completion::Unstable { contested } => Self::Unstable { contested },
            Completion::Outcome(Outcome::Failed(error)) => Self::Failed(error),
            Completion::Outcome(Outcome::Read(_)) => unreachable!("a write ends as a write"),
        }
    }
}
