//! Wait queues: the clients of all nodes that wait for a key, in the order in which they began. A plain state machine.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use crate::command::catalog::spec::Awaited;
use crate::ring::NodeNumber;
use crate::value::ValueRef;

/// How long the clients behind a woken one wait for it to take its elements. After that its node is taken to be gone.
pub(super) const WAKE_TIMEOUT: Duration = Duration::from_millis(250);

/// Identifies one wait of a client, and orders it among the others.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct WaiterId {
    /// When it began, in microseconds.
    pub(super) began: u64,
    pub(super) node: NodeNumber,
    pub(super) client: u64,
}

/// A client in the queue of one key.
#[derive(Debug)]
pub(super) struct Waiter {
    pub(super) awaited: Awaited,
    /// When the entry is dropped, unless it is renewed.
    pub(super) expires_at: Instant,
    pub(super) woken_at: Option<Instant>,
}

/// The wait queues that one node keeps.
#[derive(Debug, Default)]
pub(super) struct WaitQueues(HashMap<Bytes, BTreeMap<WaiterId, Waiter>>);

impl WaitQueues {
    /// Adds an entry, or renews it in its place.
    pub(super) fn insert(&mut self, key: Bytes, id: WaiterId, waiter: Waiter) {
        self.0.entry(key).or_default().insert(id, waiter);
    }

    /// Removes an entry. The queue itself goes with the next [`Self::wake`].
    pub(super) fn remove(&mut self, key: &[u8], id: WaiterId) {
        if let Some(queue) = self.0.get_mut(key) {
            queue.remove(&id);
        }
    }

    /// Drops the entries that were not renewed. Returns the keys that may need [`Self::wake`] although they have not
    /// changed.
    pub(super) fn sweep(&mut self, at: Instant) -> Vec<Bytes> {
        let sweep = |(key, queue): (&Bytes, &mut BTreeMap<WaiterId, Waiter>)| {
            queue.retain(|_, waiter| waiter.expires_at > at);
            (queue.is_empty() || queue.values().any(|waiter| waiter.woken_at.is_some())).then(|| key.clone())
        };
        self.0.iter_mut().filter_map(sweep).collect()
    }

    /// The clients to wake if the key holds `current`: all that only read, and of those that take something one at a
    /// time. `None` if no client waits for the key any more.
    pub(super) fn wake(&mut self, key: &[u8], current: Option<ValueRef<'_>>, at: Instant) -> Option<Vec<WaiterId>> {
        let Some(queue) = self.0.get_mut(key).filter(|queue| !queue.is_empty()) else {
            self.0.remove(key);
            return None;
        };
        let (mut woken, mut is_taken) = (Vec::new(), false);
        for (&id, waiter) in queue {
            let takes = waiter.awaited.is_taken();
            if waiter.woken_at.is_none() && !(takes && is_taken) && waiter.awaited.is_met_by(current) {
                waiter.woken_at = Some(at);
                woken.push(id);
            }
            is_taken |= takes && waiter.woken_at.is_some_and(|woken_at| at < woken_at + WAKE_TIMEOUT);
        }
        Some(woken)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::testing::{NOW, TestBench};
    use crate::ring::Slot;

    #[test]
    fn clients_are_woken_in_turn_and_a_silent_one_is_passed_over() {
        let mut bench = TestBench::single_node();
        bench.ask("RPUSH k a");
        let list = bench.server.coordinator.read_local(Slot::of_key(b"k"), b"k", NOW, |lookup| lookup.live().cloned());
        let list = list.flatten().unwrap();
        let (mut queues, start, list) = (WaitQueues::default(), Instant::now(), list.value());
        let id = |began| WaiterId { began, node: NodeNumber(0), client: 0 };
        for (began, awaited) in [(3, Awaited::List), (0, Awaited::SortedSet), (1, Awaited::List), (2, Awaited::List)] {
            queues.insert(
                "k".into(),
                id(began),
                Waiter { awaited, expires_at: start + 4 * WAKE_TIMEOUT, woken_at: None },
            );
        }
        assert_eq!(queues.wake(b"k", None, start), Some(vec![]));
        assert_eq!(queues.wake(b"k", list, start), Some(vec![id(1)]));
        assert_eq!(queues.wake(b"k", list, start), Some(vec![]), "it is the turn of the first");
        queues.remove(b"k", id(1));
        assert_eq!(queues.wake(b"k", list, start), Some(vec![id(2)]));
        assert_eq!(queues.wake(b"k", list, start + WAKE_TIMEOUT), Some(vec![id(3)]));
        assert_eq!(queues.sweep(start + 4 * WAKE_TIMEOUT), ["k"]);
        assert_eq!(queues.wake(b"k", list, start + 4 * WAKE_TIMEOUT), None, "no entry was renewed");
    }
}
