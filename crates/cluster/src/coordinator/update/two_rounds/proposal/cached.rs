//! Where a proposal gets the long values that replicas leave out of their replies: from this node's own copy, or from its value
//! cache (`store/updates/value_cache.rs`), which it also fills.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use ringkv_base::codec::LARGE_BULK_BYTES;
use ringkv_base::record::Record;
use ringkv_base::value::ValueRef;
use ringkv_peer::{ReadRecord, ReadValue, Summary};
use triomphe::Arc;

use super::{Effect, KeyState, Proposal, ProposalKey, Rewrite, StepContext};
use crate::coordinator::update::compute::content::SharedContent;
use crate::coordinator::update::two_rounds::prepare::LONG_BYTES;
use crate::coordinator::{Traits, Update};

/// A series fetches no value of this size that its members would not fetch one by one.
const SERIES_FETCH_BYTES: usize = 4 << 20;

/// Whether a proposal has a series that is better divided, because a large value would travel only to keep its members together.
pub(super) fn fetches_for_series(proposal: &Proposal, context: &StepContext<'_>) -> bool {
    let cluster = &context.cluster;
    let is_missing = |key: &ProposalKey| {
        let KeyState::Seen { prepared, content: SharedContent::Absent } = &key.state else { return false };
        prepared.newest.as_ref().is_some_and(|found| {
            found.value.as_ref().is_some_and(|value| value.byte_len() >= SERIES_FETCH_BYTES)
                && !cluster.is_replica(key.slot)
                && context.host.known_value(key.slot, &key.name, found.version).is_none()
        })
    };
    let is_distributed = |update: &Update| update.is_open() || !cluster.have_same_replicas(update.slots());
    let fetches_alone = |member: &Update| is_distributed(member) && !member.traits.contains(Traits::DIVIDED);
    let is_loose = |update: &Update| is_distributed(update) && !update.members().iter().any(fetches_alone);
    proposal.keys.iter().any(is_missing) && proposal.updates.iter().any(|update| is_loose(&update.command))
}

/// After an attempt that has succeeded: puts what it has written into the value cache, and announces those keys of a
/// transaction for which that matters.
pub(super) fn cache_writes(proposal: &mut Proposal, context: &mut StepContext<'_>) {
    let cache = context.cache;
    let now = context.now.wall;
    for key in &mut proposal.keys {
        if let Some(content) = key.extras.as_mut().and_then(|extras| extras.to_cache.take()) {
            let (value, expires_at) = content.into_owned();
            cache.put(Record::new(&key.name, value.as_ref(), expires_at), key.version(proposal.kind.ballot()), now);
        }
    }
    if proposal.settles() || proposal.kind.ballot().is_none() {
        return;
    }
    let announced = proposal.keys.iter().filter(|key| key.uses_cache && cache.takes_announcement(&key.name, now));
    let keys: Vec<Bytes> = announced.map(|key| key.name.clone()).collect();
    if !keys.is_empty() {
        context.effects.push(Effect::KeepCached(keys));
    }
}

impl ProposalKey {
    /// Before an attempt: decides whether the value cache is used, and so what the replicas may leave out.
    pub(super) fn plan_cache(&mut self, context: &StepContext<'_>, fills_cache: bool) {
        self.uses_cache = false;
        self.flags.is_cached = false;
        if context.cluster.is_replica(self.slot) || !self.flags.needs_value || self.is_commit_record() {
            return;
        }
        let cached = context.cache.get(&self.name);
        self.uses_cache = fills_cache || cached.is_some() || self.extra(|extras| extras.misses) > 0;
        // A large collection is left out anyway, and then its summary tells how much a miss has to fetch.
        let is_sent = |value: ValueRef<'_>| value.byte_len() > LONG_BYTES && Summary::of(value).is_none();
        self.flags.is_cached = !self.flags.needs_tree
            && self.rewrite == Rewrite::Never
            && cached.is_some_and(|record| record.value().is_some_and(is_sent));
    }

    /// After its prepare: takes a value that the replicas have left out from this node. If it is not here, the attempt ends.
    /// One that the `needed` replicas have may stay on disk.
    pub(super) fn find_value(&mut self, context: &mut StepContext<'_>, settles: bool, needed: usize) {
        if let KeyState::Seen { prepared, .. } = &self.state
            && let Some(ReadRecord { value: Some(ReadValue::Summary(_)), .. }) = prepared.newest
            && let Some(own) = context.host.likely_record(self.slot, &self.name, context.now.wall)
            && own.unloaded().is_some()
        {
            self.compact(Some(own), needed);
        }
        let KeyState::Seen { prepared, content } = &mut self.state else { return };
        let cache = context.cache;
        let version = self.shown;
        let is_left_out = |value: &&ReadValue| value.whole().is_none() || self.flags.is_cached && value.byte_len() == 0;
        if let Some(newest) = &prepared.newest
            && let Some(left_out) = newest.value.as_ref().filter(is_left_out)
        {
            let Some(value) = context.host.known_value(self.slot, &self.name, version) else {
                let bytes = left_out.byte_len();
                let extras = self.extras.get_or_insert_default();
                extras.misses = extras.misses.saturating_add(1);
                if context.cluster.is_replica(self.slot) {
                    if context.host.is_large_value(bytes) {
                        context.effects.push(Effect::Repair(self.name.clone(), version));
                    } else {
                        // A smaller value is most likely on its way, so all of it is asked for only later.
                        self.flags.needs_tree = extras.misses > 1;
                    }
                    self.state = KeyState::Conflict(version);
                } else {
                    // The keys of a transaction that has to be settled cannot be read.
                    let is_fetched =
                        extras.misses == 1 && !settles && (LARGE_BULK_BYTES..cache.bytes_max()).contains(&bytes);
                    extras.is_to_fetch = is_fetched;
                    self.flags.needs_tree = !is_fetched;
                    self.state = KeyState::Unstable;
                    cache.misses.fetch_add(1, Ordering::Relaxed);
                }
                return;
            };
            let expires_at = newest.expires_at;
            *content = (Some(value.clone()), expires_at).into();
            Arc::make_mut(prepared).newest = Some(ReadRecord { version, expires_at, value: Some(value.into()) });
            if self.uses_cache {
                cache.hits.fetch_add(1, Ordering::Relaxed);
            }
        }
        if self.uses_cache {
            let (value, expires_at) = &*content.get();
            cache.put(Record::new(&self.name, value.as_ref(), *expires_at), version, context.now.wall);
            let is_large = content.byte_len() >= LARGE_BULK_BYTES;
            // A further attempt should not have it sent again.
            if is_large
                && self.extras.as_ref().is_none_or(|extras| extras.wanted.is_none())
                && cache.value_at(&self.name, version).is_some()
            {
                self.flags.needs_tree = false;
            }
        }
    }
}
