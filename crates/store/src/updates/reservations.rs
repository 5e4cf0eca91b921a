//! The keys of this node's own updates in one round, from their ballots to their decisions: see `conditional.rs`.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};

use foldhash::fast::FixedState;
use parking_lot::Mutex;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::version::Version;

use super::held_base::HeldBase;

/// How many locks the reservations are spread over.
const SHARDS: usize = 16;

/// The ballot of each reserved key, by the key's hash. Each is used under the lock of its key's slot. There are no more
/// of them than updates under way.
#[derive(Default)]
pub(crate) struct Reservations([Shard; SHARDS]);

#[derive(Default)]
struct Shard {
    ballots: Mutex<HashMap<u64, Version, FixedState>>,
    /// Whether there are any. The lock of a slot makes that visible for the keys of this slot.
    is_used: AtomicBool,
}

impl Reservations {
    #[inline]
    pub(crate) fn ballot(&self, hash: u64) -> Option<Version> {
        let shard = self.shard(hash);
        let is_used = shard.is_used.load(Ordering::Relaxed) && !is_on(Mutation::KeyIsNotReserved);
        is_used.then(|| shard.ballots.lock().get(&hash).copied())?
    }

    pub(crate) fn insert(&self, base: HeldBase<'_>, ballot: Version) {
        let hash = base.key().hash;
        let shard = self.shard(hash);
        let mut ballots = shard.ballots.lock();
        let replaced = ballots.insert(hash, ballot);
        debug_assert!(replaced.is_none() || is_on(Mutation::KeyIsNotReserved), "a key has one reservation at most");
        shard.is_used.store(true, Ordering::Relaxed);
    }

    /// Ends the reservation of a key, and returns its ballot if there was one.
    pub(crate) fn remove(&self, hash: u64) -> Option<Version> {
        let shard = self.shard(hash);
        let mut ballots = shard.ballots.lock();
        let ballot = ballots.remove(&hash);
        shard.is_used.store(!ballots.is_empty(), Ordering::Relaxed);
        ballot
    }

    fn shard(&self, hash: u64) -> &Shard {
        &self.0[usize::from(hash.to_le_bytes()[7]) % SHARDS]
    }
}
