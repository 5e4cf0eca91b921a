//! The keys of this node's own updates in one round, from their ballots to their decisions: see `conditional.rs`.

use std::collections::HashMap;

use foldhash::fast::FixedState;
use parking_lot::Mutex;

use crate::mutation::{Mutation, is_on};
use crate::version::Version;

/// How many locks the reservations are spread over.
const SHARDS: usize = 16;

/// The ballot of each reserved key, by the key's hash. Each is used under the lock of its key's slot. There are no more
/// of them than updates under way.
#[derive(Default)]
pub(super) struct Reservations([Mutex<HashMap<u64, Version, FixedState>>; SHARDS]);

impl Reservations {
    pub(super) fn ballot(&self, hash: u64) -> Option<Version> {
        self.shard(hash).lock().get(&hash).copied().filter(|_| !is_on(Mutation::KeyIsNotReserved))
    }

    pub(super) fn insert(&self, hash: u64, ballot: Version) {
        self.shard(hash).lock().insert(hash, ballot);
    }

    pub(super) fn remove(&self, hash: u64) {
        self.shard(hash).lock().remove(&hash);
    }

    fn shard(&self, hash: u64) -> &Mutex<HashMap<u64, Version, FixedState>> {
        &self.0[usize::from(hash.to_le_bytes()[7]) % SHARDS]
    }
}
