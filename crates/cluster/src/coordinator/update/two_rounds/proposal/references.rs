//! Finds the writes whose large value is that of another key of the transaction, as after RENAME, COPY or MOVE.
//!
//! The replicas are sent the name and the version of that key in place of the value. Equal versions of a key mean equal values, so
//! each takes the value from its own copy. One that lacks the version refuses the write and repairs the key, as after a delta.

use bytes::Bytes;
use ringkv_base::value::{Value, sharing};
use ringkv_base::version::Version;
use ringkv_peer::{Payload, Reference};

use super::key::{KeyState, ProposalKey};
use super::{Proposal, StepContext};

/// A key with a large value that enough replicas have.
pub(super) struct Source {
    name: Bytes,
    version: Version,
    value: Value,
}

impl Source {
    /// What is sent of the new `value` of the key `name`, if that is the value of this other key.
    pub(super) fn reference_for(&self, name: &[u8], value: &Value) -> Option<Payload> {
        let is_copy = self.name != name && sharing::are_same(self.value.as_ref(), value.as_ref());
        is_copy.then(|| Reference { key: &self.name, version: self.version }.to_payload())
    }
}

/// The keys to which the writes of the present attempt may refer. A commit record has to have all values itproposal.
#[inline]
pub(super) fn sources(proposal: &Proposal, context: &StepContext<'_>, needed: usize) -> Vec<Source> {
    let has_record = || proposal.keys.iter().any(|key| key.is_changed && key.is_commit_record());
    if proposal.keys.len() == 1 || proposal.transaction().is_none() || proposal.settles() {
        return Vec::new();
    }
    let source = |key: &ProposalKey| {
        let KeyState::Seen { prepared, .. } = &key.state else { return None };
        let value = prepared.newest.as_ref()?.value.as_ref()?.whole()?;
        let is_held = context.host.is_large_value(value.as_ref().byte_len()) && prepared.holder_count() >= needed;
        is_held.then(|| Source { name: key.name.clone(), version: key.shown, value: value.clone() })
    };
    let mut sources: Vec<_> = proposal.keys.iter().filter_map(source).collect();
    let slots = proposal.keys.iter().filter(|key| !key.is_commit_record()).map(|key| key.slot);
    if !sources.is_empty() && (has_record() || !context.cluster.allows_references(slots)) {
        sources.clear();
    }
    sources
}
