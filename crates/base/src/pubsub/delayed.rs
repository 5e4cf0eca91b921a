//! The invalidations of strict connections that wait until a read of a quorum finds their change.
//!
//! A replica reports a write when it stores it, which may be before any other has. A client that is told then could read the old
//! value at another node, and keep it. Meanwhile its messages and replies are held back, so that none makes it use the old value.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;
use std::sync::Arc;

use bytes::Bytes;
use foldhash::fast::RandomState;
use smallvec::SmallVec;
use tokio::sync::Notify;

use super::feed::Hold;
use crate::version::Version;

/// The memory of all that waits. Clients are told of further changes at once.
const BYTES_MAX: usize = 16 << 20;

/// What a change takes beside its key, and for each client.
const CHANGE_BYTES: usize = 256;
const CLIENT_BYTES: usize = 64;

/// So many of the newest changes that a quorum has shown are remembered.
const READABLE_MAX: usize = 4096;

/// A key, and the version that a replica has stored.
pub type StoredChange = (Bytes, Version);

/// The clients that wait for a change, in the order of their ids.
type Clients = SmallVec<[(u64, Option<Hold>); 1]>;

/// The changes of which clients are still to be told.
#[derive(Debug, Default)]
pub(super) struct DelayedChanges {
    clients: BTreeMap<StoredChange, Clients>,
    bytes: usize,
    /// Those changes, by their versions and the hashes of their keys.
    readable: BTreeSet<(Version, u64)>,
    hasher: RandomState,
    /// Those that nobody reads yet.
    pub(super) new: Vec<StoredChange>,
    pub(super) has_new: Arc<Notify>,
}

impl DelayedChanges {
    /// Returns whether there was room.
    pub(super) fn add(&mut self, client: u64, key: &[u8], version: Version, hold: Option<Hold>) -> bool {
        if self.bytes + key.len() > BYTES_MAX {
            return false;
        }
        let clients = self.clients.entry((Bytes::copy_from_slice(key), version)).or_insert_with_key(|change| {
            self.bytes += CHANGE_BYTES + key.len();
            self.new.push(change.clone());
            self.has_new.notify_one();
            SmallVec::new()
        });
        if let Err(position) = clients.binary_search_by_key(&client, |(client, _)| *client) {
            self.bytes += CLIENT_BYTES;
            clients.insert(position, (client, hold));
        }
        true
    }

    pub(super) fn note_readable(&mut self, key: &[u8], version: Version) {
        if self.readable.len() == READABLE_MAX {
            self.readable.pop_first();
        }
        self.readable.insert((version, self.hasher.hash_one(key)));
    }

    /// Whether every read from now on is known to find this change.
    pub(super) fn is_readable(&self, key: &[u8], version: Version) -> bool {
        self.readable.contains(&(version, self.hasher.hash_one(key)))
    }

    /// Takes the clients that wait for a change.
    pub(super) fn take(&mut self, change: &StoredChange) -> Clients {
        let Some(clients) = self.clients.remove(change) else { return SmallVec::new() };
        self.bytes -= CHANGE_BYTES + change.0.len() + CLIENT_BYTES * clients.len();
        clients
    }

    /// Ends the holds of a client for all changes of a key. Returns whether it waits for any.
    pub(super) fn end_holds_of(&mut self, client: u64, key: &Bytes) -> bool {
        let changes =
            self.clients.range_mut((key.clone(), Version::default())..).take_while(|((other, _), _)| other == key);
        let mut is_waiting = false;
        for (_, hold) in changes.flat_map(|(_, clients)| clients).filter(|(other, _)| *other == client) {
            *hold = None;
            is_waiting = true;
        }
        is_waiting
    }

    pub(super) fn end_holds(&mut self, change: &StoredChange) {
        self.clients.get_mut(change).into_iter().flatten().for_each(|(_, hold)| *hold = None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_take_bounded_memory_and_give_it_back() {
        let mut delayed = DelayedChanges::default();
        let key = Bytes::from(vec![0; BYTES_MAX / 2]);
        assert!(delayed.add(1, &key, Version::default(), None) && !delayed.add(2, &key, Version::default(), None));

        assert!(delayed.end_holds_of(1, &key) && !delayed.end_holds_of(2, &key));
        let change = delayed.new.pop().unwrap();
        assert_eq!(delayed.take(&change)[0].0, 1);
        assert_eq!(delayed.bytes, 0);
    }
}
