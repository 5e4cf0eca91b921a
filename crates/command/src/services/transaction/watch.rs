//! WATCH: EXEC does nothing if a watched key has changed since.
//!
//! A key has changed if its record has another version. So WATCH reads the versions, and EXEC compares them within its
//! update. What the client reads in between must not be older than what WATCH has seen: else it would compute from an
//! old value, and EXEC would find no change. Therefore a connection that watches keys reads as WATCH does, from enough
//! replicas that one of them has every acknowledged write, until the transaction ends.
//!
//! A missing key is registered before it is read, so that a write leaves a trace even if the key is deleted again.

use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::hash_tags::HashTags;
use ringkv_base::ring::Slot;
use ringkv_base::topology::Quorum;
use ringkv_cluster::coordinator::{
    ConsistentHashingKvStore, Operation, OperationKind, Outcome, QuorumError, Registration, Seen, StrictReads,
    WatchedKey,
};
use ringkv_cluster::node::Removals;
use ringkv_store::watch_hash;

use crate::admin::client::state::SessionState;
use crate::errors::CommandError;
use crate::limits::WATCHED_MAX;
use crate::request::batch::quorum_errors::EncodedReply;

/// The keys that a connection watches.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Watch {
    pub(super) keys: Vec<WatchedKey>,
    /// The memory of these.
    pub(crate) bytes: usize,
    /// The quorum that the connection has chosen, and gets back at the end.
    quorum: Quorum,
}

impl SessionState {
    /// The quorum that the connection has chosen.
    pub(crate) fn chosen_quorum(&self) -> Quorum {
        self.watch.as_ref().map_or(self.quorum, |watch| watch.quorum)
    }

    /// Chooses a quorum. `configured` is that of the cluster.
    pub(crate) fn choose_quorum(&mut self, chosen: Quorum, configured: Quorum) {
        self.quorum = chosen;
        if let Some(watch) = &mut self.watch {
            watch.quorum = chosen;
            self.quorum = watching_quorum(chosen, configured);
        }
    }

    /// Ends the watch. Returns the keys that were watched.
    pub(crate) fn unwatch(&mut self) -> Vec<WatchedKey> {
        self.quorum = self.chosen_quorum();
        self.watch.take().map(|watch| watch.keys).unwrap_or_default()
    }
}

/// The quorum of a connection that watches keys: its reads see every write that was acknowledged before, and none sees
/// less than one before it. The latter takes two replicas, where there are two.
fn watching_quorum(chosen: Quorum, configured: Quorum) -> Quorum {
    let quorum = chosen.after_updates(configured);
    Quorum { read: quorum.read.max(quorum.replicas.min(2)), ..quorum }
}

/// Serves several WATCH commands with one read of all their keys, and returns their replies.
pub(crate) async fn watch_all(
    coordinator: &Arc<ConsistentHashingKvStore>,
    state: &mut SessionState,
    commands: Vec<Vec<Bytes>>,
) -> Vec<EncodedReply> {
    if commands.is_empty() {
        return Vec::new();
    }
    let quorum = watching_quorum(state.chosen_quorum(), coordinator.quorum());
    let mut found = look_at(coordinator, commands.concat(), quorum).await.into_iter();
    let reply = |keys: Vec<Bytes>| {
        let found = found.by_ref().take(keys.len()).collect();
        watch(state, found, quorum).err().unwrap_or_else(|| Bytes::from_static(b"+OK\r\n").into())
    };
    commands.into_iter().map(reply).collect()
}

/// Finds out for each key what EXEC has to compare.
async fn look_at(
    coordinator: &Arc<ConsistentHashingKvStore>,
    keys: Vec<Bytes>,
    quorum: Quorum,
) -> Vec<Result<WatchedKey, QuorumError>> {
    let replica = &coordinator.replica;
    let registrations: Vec<_> = keys.iter().map(|key| Registration::new(replica, key)).collect();
    let time = replica.clock.last();
    let is_unreplicated = replica.topology.is_unreplicated();
    let needs_stamp_of_peer = |key: &[u8]| is_unreplicated && !coordinator.is_replica(Slot::of_key(key));
    let of_peers: Vec<_> = keys.iter().map(|key| &key[..]).filter(|key| needs_stamp_of_peer(key)).collect();
    let stamps = Removals { node: &coordinator.node, peers: &*coordinator.peers }.stamp(&of_peers).await;

    let read = |key: &Bytes| Operation { slot: Slot::of_key(key), key: key.clone(), kind: OperationKind::ReadBrief };
    let reads: Vec<_> = keys.iter().map(read).collect();
    let outcomes = StrictReads::new(coordinator, quorum, &reads).read(false, replica.wall.now()).await;
    let watched = |((key, registration), outcome): ((Bytes, Registration), Outcome)| {
        let seen = match outcome.into_read()? {
            Some(found) if found.value.is_some() => return Ok(WatchedKey::new(key, Seen::Value(found.version), None)),
            _ if needs_stamp_of_peer(&key) => {
                stamps.get(&watch_hash(&key)).copied().map_or_else(Seen::nothing, Seen::Stamp)
            }
            _ if is_unreplicated => Seen::Stamp(registration.stamp),
            found => Seen::Tombstone { version: found.map(|found| found.version).unwrap_or_default(), time },
        };
        Ok(WatchedKey::new(key, seen, Some(registration)))
    };
    keys.into_iter().zip(registrations).zip(outcomes).map(watched).collect()
}

/// Watches keys with the versions that a read of this quorum has found. A key that was watched before is so twice: neither
/// version may have changed.
///
/// # Errors
/// The reply if a read has failed or the keys are too many. Nothing more is watched than before.
fn watch(
    state: &mut SessionState,
    found: Vec<Result<WatchedKey, QuorumError>>,
    read_with: Quorum,
) -> Result<(), EncodedReply> {
    check_room(state, found.len())?;
    let added = found.into_iter().collect::<Result<Vec<_>, _>>()?;
    let quorum = state.chosen_quorum();
    let watch = state.watch.get_or_insert_with(|| Box::new(Watch { keys: Vec::new(), bytes: 0, quorum }));
    watch.bytes += added.iter().map(WatchedKey::memory_len).sum::<usize>();
    watch.keys.extend(added);
    state.quorum = read_with;
    Ok(())
}

/// Lets the keys that were watched under earlier rules for hash tags count as changed.
pub(super) fn fail_misplaced(watched: &mut [WatchedKey], rules: &HashTags) {
    for watched in watched.iter_mut().filter(|watched| rules.is_misplaced(&watched.key)) {
        *watched = WatchedKey::new(watched.key.clone(), Seen::nothing(), None);
    }
}

/// Fails if a connection that watches some keys may not watch `more`.
pub(super) fn check_room(state: &SessionState, more: usize) -> Result<(), CommandError> {
    let watched = state.watch.as_ref().map_or(0, |watch| watch.keys.len());
    if watched + more > WATCHED_MAX { Err(CommandError::TooManyWatched) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestBench;

    #[test]
    fn reads_of_a_watching_connection_meet_every_write_and_each_other() {
        for (replicas, write, read) in
            [(1, 1, 1), (2, 1, 2), (2, 2, 2), (3, 1, 3), (3, 2, 2), (3, 3, 2), (5, 3, 3), (5, 4, 2)]
        {
            let configured = Quorum { replicas, write, read: 1 };
            assert_eq!(watching_quorum(configured, configured).read, read, "N = {replicas}, W = {write}");
            assert_eq!(watching_quorum(Quorum { read: replicas, ..configured }, configured).read, replicas);
        }
    }

    #[test]
    fn a_connection_gets_its_own_quorum_back() {
        let mut bench = TestBench::three_nodes();
        let (configured, shown) = (bench.state.quorum, bench.ask("QUORUM"));
        bench.state.watch = Some(Box::new(Watch { keys: Vec::new(), bytes: 0, quorum: configured }));
        assert_eq!(bench.ask("QUORUM"), shown);
        bench.ask("QUORUM WRITE 3");
        assert_eq!((bench.state.quorum.read, bench.state.quorum.write), (2, 3));
        bench.ask("UNWATCH");
        assert_eq!(bench.state.quorum, Quorum { write: 3, ..configured });
    }
}
