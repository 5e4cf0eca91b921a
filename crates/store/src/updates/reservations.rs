//! The keys of this node's own updates in one round, from their ballots to their decisions: see `conditional.rs`.

use std::collections::hash_map::Entry;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::version::Version;
use smallvec::SmallVec;

use super::FixedMap;
use super::held_base::HeldBase;

/// How many locks the reservations are spread over.
const SHARDS: usize = 16;

/// The ballots of each reserved key, by the key's hash. Each is used under the lock of its key's slot. There are no more
/// of them than updates under way.
#[derive(Default)]
pub(crate) struct Reservations([Shard; SHARDS]);

#[derive(Default)]
struct Shard {
    /// Where rounds overlap, a key has several, in ascending order.
    ballots: Mutex<FixedMap<u64, SmallVec<[Version; 1]>>>,
    /// Whether there are any. The lock of a slot makes that visible for the keys of this slot.
    is_used: AtomicBool,
}

impl Reservations {
    /// The largest ballot under which a key is reserved.
    #[inline]
    pub(crate) fn ballot(&self, hash: u64) -> Option<Version> {
        let shard = self.shard(hash);
        let is_used = shard.is_used.load(Ordering::Relaxed) && !is_on(Mutation::KeyIsNotReserved);
        is_used.then(|| shard.ballots.lock().get(&hash)?.last().copied())?
    }

    /// Whether a key is reserved under this ballot.
    pub(crate) fn contains(&self, hash: u64, ballot: Version) -> bool {
        self.shard(hash).ballots.lock().get(&hash).is_some_and(|ballots| ballots.contains(&ballot))
    }

    pub(crate) fn insert(&self, base: HeldBase<'_>, ballot: Version) {
        let hash = base.key().hash;
        let shard = self.shard(hash);
        let mut all = shard.ballots.lock();
        let ballots = all.entry(hash).or_default();
        debug_assert!(ballots.last() < Some(&ballot), "a key is reserved above its other reservations");
        ballots.push(ballot);
        shard.is_used.store(true, Ordering::Relaxed);
    }

    /// Ends the reservation of a key under this ballot. Returns whether there was one.
    pub(crate) fn remove(&self, hash: u64, ballot: Version) -> bool {
        let shard = self.shard(hash);
        let mut all = shard.ballots.lock();
        let Entry::Occupied(mut ballots) = all.entry(hash) else { return false };
        let Some(position) = ballots.get().iter().position(|&reserved| reserved == ballot) else { return false };
        if ballots.get().len() > 1 {
            ballots.get_mut().remove(position);
        } else {
            ballots.remove();
            shard.is_used.store(!all.is_empty(), Ordering::Relaxed);
        }
        true
    }

    fn shard(&self, hash: u64) -> &Shard {
        &self.0[usize::from(hash.to_le_bytes()[7]) % SHARDS]
    }
}
