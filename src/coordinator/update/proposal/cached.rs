//! Where a proposal gets the long values that replicas leave out of their replies: from this node's own copy, or from its value
//! cache (`store/updates/value_cache.rs`), which it also fills.

use std::sync::atomic::Ordering;

use tokio::time::Instant;

use super::{KeyState, Proposal, ProposalKey, Rewrite};
use crate::codec::LARGE_BULK_BYTES;
use crate::coordinator::UpdateEngine;
use crate::coordinator::update::prepare::{LONG_BYTES, PreparedKey};
use crate::peer::{ReadValue, Summary};
use crate::record::Record;
use crate::value::ValueRef;

impl Proposal {
    /// Whether values have to be fetched before its next attempt.
    pub(in crate::coordinator::update) fn has_values_to_fetch(&self) -> bool {
        self.keys.iter().any(|key| key.to_fetch.is_some())
    }

    /// Fetches them into the value cache, each from one replica. No promise is in anybody's way meanwhile. A value that does not
    /// come is asked for in a prepare.
    pub(in crate::coordinator::update) async fn fetch_values(&mut self, engine: &UpdateEngine) {
        for key in &mut self.keys {
            if let Some(version) = key.to_fetch.take()
                && let Ok(found) = engine.coordinator.fetch_whole(&key.name, version).await
            {
                let record = Record::new(&key.name, found.value.as_ref().and_then(ReadValue::whole), found.expires_at);
                engine.replica.value_cache.put(record, found.version, engine.replica.wall.now());
            }
        }
        self.began = Instant::now();
    }

    /// After an attempt that has succeeded: puts what it has written into the value cache, and announces those keys of a
    /// transaction for which that matters.
    pub(super) fn cache_writes(&mut self, engine: &UpdateEngine) {
        let (cache, now) = (&engine.replica.value_cache, engine.replica.wall.now());
        for key in &mut self.keys {
            if let Some((value, expires_at)) = key.to_cache.take() {
                cache.put(Record::new(&key.name, value.as_ref(), expires_at), key.version, now);
            }
        }
        let Some(&ballot) = self.transaction.as_ref().and_then(|keys| keys.ballot.get()).filter(|_| !self.settles)
        else {
            return;
        };
        let cached = self.keys.iter().filter(|key| key.uses_cache).map(|key| &key.name[..]);
        let announced: Vec<&[u8]> = cached.filter(|key| cache.takes_announcement(key, now)).collect();
        if !announced.is_empty() {
            engine.coordinator.announce_keys(ballot, announced);
        }
    }
}

impl ProposalKey {
    /// Before an attempt: decides whether the value cache is used, and so what the replicas may leave out.
    pub(super) fn plan_cache(&mut self, engine: &UpdateEngine, fills_cache: bool) {
        (self.uses_cache, self.options.is_cached, self.to_cache) = (false, false, None);
        let is_kept_here = engine.replica.topology.is_fully_replicated() || engine.coordinator.is_replica(self.slot);
        if is_kept_here || !self.options.needs_value || self.is_commit_record() {
            return;
        }
        let cached = engine.replica.value_cache.get(&self.name);
        self.uses_cache = fills_cache || cached.is_some() || self.misses > 0;
        // A large collection is left out anyway, and then its summary tells how much a miss has to fetch.
        let is_sent = |value: ValueRef<'_>| value.byte_len() > LONG_BYTES && Summary::of(value).is_none();
        self.options.is_cached = !self.options.needs_tree
            && self.rewrite == Rewrite::Never
            && cached.is_some_and(|record| record.value().is_some_and(is_sent));
    }

    /// After its prepare: takes a value that the replicas have left out from this node. If it is not here, the attempt ends.
    pub(super) fn find_value(&mut self, engine: &UpdateEngine, settles: bool) {
        let KeyState::Seen { prepared: PreparedKey { newest, .. }, content } = &mut self.state else { return };
        let (cache, version) =
            (&engine.replica.value_cache, newest.as_ref().map(|newest| newest.version).unwrap_or_default());
        let is_left_out =
            |value: &&mut ReadValue| value.whole().is_none() || self.options.is_cached && value.byte_len() == 0;
        if let Some(left_out) = newest.as_mut().and_then(|newest| newest.value.as_mut()).filter(is_left_out) {
            let Some(value) = engine.replica.known_value(self.slot, &self.name, version) else {
                let bytes = left_out.byte_len();
                self.misses = self.misses.saturating_add(1);
                if engine.coordinator.is_replica(self.slot) {
                    // To a replica it is most likely on its way, so that asks for all of it only later.
                    self.options.needs_tree = self.misses > 1;
                    self.state = KeyState::Conflict(version);
                } else {
                    // The keys of a transaction that has to be settled cannot be read.
                    let is_fetched =
                        self.misses == 1 && !settles && (LARGE_BULK_BYTES..cache.bytes_max()).contains(&bytes);
                    (self.to_fetch, self.options.needs_tree) = (is_fetched.then_some(version), !is_fetched);
                    self.state = KeyState::Unstable { contested: None };
                    cache.misses.fetch_add(1, Ordering::Relaxed);
                }
                return;
            };
            (*left_out, content.0) = (ReadValue::Whole(value.clone()), Some(value));
            if self.uses_cache {
                cache.hits.fetch_add(1, Ordering::Relaxed);
            }
        }
        if self.uses_cache {
            cache.put(Record::new(&self.name, content.0.as_ref(), content.1), version, engine.replica.wall.now());
            let is_large = content.0.as_ref().is_some_and(|value| value.as_ref().byte_len() >= LARGE_BULK_BYTES);
            // A further attempt should not have it sent again.
            if is_large && self.options.wanted.is_none() && cache.value_at(&self.name, version).is_some() {
                self.options.needs_tree = false;
            }
        }
    }
}
