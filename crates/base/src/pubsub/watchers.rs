//! The *watchers* of a node: other nodes whose clients track keys, and which are told of the changes of its copies.
//!
//! A watcher has a lease, which it renews. Each lease has a number of its own, and ends early if the watcher may have missed a
//! change. So a watcher that gets the same number again knows that it has been told of everything.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::key_use::KeyState;
use crate::ring::NodeNumber;
use crate::util::vec_map::VecMap;
use crate::version::Incarnation;

/// The memory of the keys that wait to be sent. Beyond it, watchers are told that everything has changed.
const CHANGED_BYTES_MAX: usize = 512 << 10;
/// What a key takes beside its bytes.
const KEY_BYTES: usize = 80;

/// The process of a peer and the number of the lease that it has confirmed; `None` if it has not answered.
type Lease = Option<(Incarnation, u64)>;

/// What watchers have not been told yet.
#[derive(PartialEq, Eq, Debug)]
pub enum Changed {
    /// These keys, each with its state if its last change was a write.
    Keys(BTreeMap<Bytes, Option<KeyState>>),
    /// Any key.
    All,
}

/// Changes that wait to be sent to another node, in bounded memory.
#[derive(Debug, Default)]
pub struct PendingChanges {
    changed: Option<Changed>,
    bytes: usize,
}

impl PendingChanges {
    /// Adds a change of a key, or of all.
    pub(crate) fn add(&mut self, key: Option<&[u8]>, state: Option<KeyState>) {
        let changed = self.changed.get_or_insert_with(|| Changed::Keys(BTreeMap::new()));
        let (Changed::Keys(keys), Some(key)) = (&mut *changed, key) else {
            *changed = Changed::All;
            return;
        };
        if let Some(last) = keys.get_mut(key) {
            *last = state;
        } else if self.bytes + KEY_BYTES + key.len() <= CHANGED_BYTES_MAX {
            self.bytes += KEY_BYTES + key.len();
            keys.insert(Bytes::copy_from_slice(key), state);
        } else {
            *changed = Changed::All;
        }
    }

    /// Removes and returns the pending changes; `None` if there are none.
    pub fn take(&mut self) -> Option<Changed> {
        std::mem::take(self).changed
    }
}

/// The watchers of a node, and what they have to be told.
#[derive(Debug, Default)]
pub struct Watchers {
    state: Mutex<State>,
    /// Notified when there is something for [`Self::take`].
    pub has_changes: Notify,
    /// The other way: this node's leases at its peers, as long as it has tracking clients.
    pub own_leases: Mutex<VecMap<NodeNumber, Lease>>,
}

#[derive(Debug, Default)]
struct State {
    /// The number of each lease, and when it ends.
    leases: VecMap<NodeNumber, (u64, Instant)>,
    last_number: u64,
    pending: PendingChanges,
}

impl Watchers {
    /// Begins or renews the lease of a node, and returns its number. `is_watched` is told if there is a lease, under the lock.
    pub fn renew(&self, node: NodeNumber, until: Instant, is_watched: impl FnOnce(bool)) -> u64 {
        let State { leases, last_number, .. } = &mut *self.state.lock();
        *last_number += 1;
        let (number, ends_at) = leases.get_or_insert_with(node, || (*last_number, until));
        *ends_at = until;
        is_watched(true);
        *number
    }

    /// Ends the leases that have run out, and that of a node which has `missed` a change. `is_watched` is as above.
    pub fn end(&self, missed: Option<NodeNumber>, now: Instant, is_watched: impl FnOnce(bool)) {
        let leases = &mut self.state.lock().leases;
        leases.retain(|&node, (_, ends_at)| Some(node) != missed && now < *ends_at);
        is_watched(!leases.is_empty());
    }

    /// Notes that a key has changed, or all of them.
    pub fn note(&self, key: Option<&[u8]>, state: Option<KeyState>) {
        let pending = &mut self.state.lock().pending;
        if pending.changed.is_none() {
            self.has_changes.notify_one();
        }
        pending.add(key, state);
    }

    /// The changes since the last call, and the nodes to tell.
    pub fn take(&self) -> Option<(Changed, Vec<NodeNumber>)> {
        let mut state = self.state.lock();
        Some((state.pending.take()?, state.leases.keys().copied().collect()))
    }

    /// The memory of the keys that wait to be sent.
    pub fn pending_bytes(&self) -> usize {
        self.state.lock().pending.bytes
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_lease_keeps_its_number_until_it_runs_out_or_a_change_is_missed() {
        let (watchers, node, now) = (Watchers::default(), NodeNumber(1), Instant::now());
        let later = now + Duration::from_secs(1);
        let number_after = |missed, at| {
            watchers.end(missed, at, drop);
            watchers.renew(node, later, drop)
        };
        let ends = [(None, now), (Some(NodeNumber(2)), now), (Some(node), now), (None, later)];
        assert_eq!(ends.map(|(missed, at)| number_after(missed, at)), [1, 1, 3, 4]);
    }

    #[test]
    fn too_many_changes_become_one_of_all_keys() {
        let watchers = Watchers::default();
        (0..100_000).for_each(|_| watchers.note(Some(b"k"), None));
        assert_eq!(watchers.take().unwrap().0, Changed::Keys([("k".into(), None)].into()));
        (0..100_000_u32).for_each(|number| watchers.note(Some(&number.to_be_bytes()), None));
        assert!(watchers.pending_bytes() <= CHANGED_BYTES_MAX);
        assert_eq!((watchers.take().unwrap().0, watchers.take()), (Changed::All, None));
    }
}
