//! Wait queues: the clients of all nodes that wait for a key, in the order in which they began. A plain state machine.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use crate::command::catalog::spec::{CommandId, CommandSpec, Group};
use crate::coordinator::UpdateCommand;
use crate::handler::CurrentValue;
use crate::ring::NodeNumber;
use crate::time::UnixMs;
use crate::value::Kind;

use super::command::is_nil;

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
    pub(super) spec: &'static CommandSpec,
    /// Its command for this key alone.
    pub(super) command: UpdateCommand,
    /// When the entry is dropped, unless it is renewed.
    pub(super) expires_at: Instant,
    pub(super) woken_at: Option<Instant>,
}

impl Waiter {
    /// Whether its command would end if the key held `current`. As in Redis, a value of another kind ends only the wait
    /// of a consumer group, whose stream is gone then.
    fn is_ready(&self, current: Option<CurrentValue<'_>>, now: UnixMs) -> bool {
        let kind = current.map(|current| current.value.kind());
        match self.spec.group {
            Group::List => kind == Some(Kind::List),
            Group::SortedSet => kind == Some(Kind::SortedSet),
            _ if kind != Some(Kind::Stream) => self.spec.id == CommandId::XReadGroup,
            _ => {
                let mut reply = Vec::new();
                self.command.evaluate(&[current], now, &mut reply);
                !is_nil(&reply)
            }
        }
    }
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
    pub(super) fn wake(
        &mut self,
        key: &[u8],
        current: Option<CurrentValue<'_>>,
        now: UnixMs,
        at: Instant,
    ) -> Option<Vec<WaiterId>> {
        let Some(queue) = self.0.get_mut(key).filter(|queue| !queue.is_empty()) else {
            self.0.remove(key);
            return None;
        };
        let (mut woken, mut is_taken) = (Vec::new(), false);
        for (&id, waiter) in queue {
            let takes = waiter.spec.id != CommandId::XRead;
            if waiter.woken_at.is_none() && !(takes && is_taken) && waiter.is_ready(current, now) {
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
    use crate::codec::Protocol;
    use crate::command::catalog::table;
    use crate::command::parse_update;
    use crate::command::testing::{NOW, TestBench};
    use crate::ring::Slot;

    #[test]
    fn clients_are_woken_in_turn_and_a_silent_one_is_passed_over() {
        let mut bench = TestBench::single_node();
        bench.ask("RPUSH k a");
        let list = bench.server.coordinator.read_local(Slot::of_key(b"k"), b"k", NOW, |lookup| lookup.live().cloned());
        let list = list.flatten().unwrap();
        let (mut queues, start, list) = (WaitQueues::default(), Instant::now(), CurrentValue::of(&list));
        let id = |began| WaiterId { began, node: NodeNumber(0), client: 0 };
        for (began, name) in [(3, "BLPOP"), (0, "BZPOPMIN"), (1, "BLPOP"), (2, "BRPOP")] {
            let command = parse_update([name, "k", "0"].map(Bytes::from).into(), Protocol::Resp2).unwrap();
            let spec = table::lookup(name.as_bytes()).unwrap();
            queues.insert(
                "k".into(),
                id(began),
                Waiter { spec, command, expires_at: start + 4 * WAKE_TIMEOUT, woken_at: None },
            );
        }
        assert_eq!(queues.wake(b"k", None, NOW, start), Some(vec![]));
        assert_eq!(queues.wake(b"k", list, NOW, start), Some(vec![id(1)]));
        assert_eq!(queues.wake(b"k", list, NOW, start), Some(vec![]), "it is the turn of the first");
        queues.remove(b"k", id(1));
        assert_eq!(queues.wake(b"k", list, NOW, start), Some(vec![id(2)]));
        assert_eq!(queues.wake(b"k", list, NOW, start + WAKE_TIMEOUT), Some(vec![id(3)]));
        assert_eq!(queues.sweep(start + 4 * WAKE_TIMEOUT), ["k"]);
        assert_eq!(queues.wake(b"k", list, NOW, start + 4 * WAKE_TIMEOUT), None, "no entry was renewed");
    }
}
