//! Wait queues: the clients of all nodes that wait for a key, in the order in which they began. A plain state machine.
//!
//! The clients of a key that wait for the same thing form a *line*. A change of the key costs one test for each line,
//! however many clients are in it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use crate::command::catalog::spec::Awaited;
use crate::handler::CurrentValue;
use crate::mutation::{Mutation, is_on};
use crate::ring::NodeNumber;
use crate::version::Version;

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

/// The wait queues that one node keeps.
#[derive(Debug, Default)]
pub(super) struct WaitQueues {
    by_key: BTreeMap<Bytes, Queue>,
    /// The keys whose queues may be waiting for a woken client.
    with_turns: BTreeSet<Bytes>,
}

/// The clients that wait for one key.
#[derive(Debug, Default)]
struct Queue {
    entries: BTreeMap<WaiterId, Entry>,
    lines: BTreeMap<Awaited, Line>,
    /// The version of the key's value at the last [`WaitQueues::wake`]; `None` if it had none.
    seen: Option<Version>,
}

#[derive(Debug)]
struct Entry {
    awaited: Awaited,
    /// When it is dropped, unless it is renewed.
    expires_at: Instant,
    is_woken: bool,
}

/// The clients that wait for the same thing.
#[derive(Debug, Default)]
struct Line {
    /// Those that have not been woken.
    waiting: BTreeSet<WaiterId>,
    /// The woken client that may take it, and until when the others wait for that.
    turn: Option<(WaiterId, Instant)>,
}

/// What has become of an entry that was to be renewed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Renewal {
    Renewed,
    /// The entry is missing, or its client was woken long ago and has not acted. It has to be added again.
    Lost,
}

impl WaitQueues {
    /// Adds an entry, or lets a woken client wait in its place again.
    pub(super) fn insert(&mut self, key: Bytes, id: WaiterId, awaited: Awaited, expires_at: Instant) {
        let queue = self.by_key.entry(key).or_default();
        queue.remove(id);
        queue.lines.entry(awaited.clone()).or_default().waiting.insert(id);
        queue.entries.insert(id, Entry { awaited, expires_at, is_woken: false });
    }

    /// Keeps an entry until `expires_at`.
    pub(super) fn renew(&mut self, key: &[u8], id: WaiterId, expires_at: Instant) -> Renewal {
        let Some(Queue { entries, lines, .. }) = self.by_key.get_mut(key) else { return Renewal::Lost };
        let has_turn = |entry: &Entry| lines.get(&entry.awaited).is_some_and(|line| line.is_turn_of(id));
        match entries.get_mut(&id) {
            Some(entry) if !entry.is_woken || has_turn(entry) => {
                entry.expires_at = expires_at;
                Renewal::Renewed
            }
            Some(_) | None => Renewal::Lost,
        }
    }

    /// Removes an entry. The queue itself goes with the next [`Self::wake`].
    pub(super) fn remove(&mut self, key: &[u8], id: WaiterId) {
        if let Some(queue) = self.by_key.get_mut(key) {
            queue.remove(id);
        }
    }

    /// The keys that need [`Self::wake`] although they have not changed, because a turn may be over.
    pub(super) fn take_keys_with_turns(&mut self) -> BTreeSet<Bytes> {
        std::mem::take(&mut self.with_turns)
    }

    /// All keys that have a queue.
    pub(super) fn keys(&self) -> Vec<Bytes> {
        self.by_key.keys().cloned().collect()
    }

    /// Drops the entries of a key that were not renewed. Returns whether the key needs [`Self::wake`]: an entry was
    /// dropped, or the key's `version` has changed without a report.
    pub(super) fn sweep(&mut self, key: &[u8], version: Option<Version>, at: Instant) -> bool {
        let Some(queue) = self.by_key.get_mut(key) else { return false };
        let expired = queue.entries.iter().filter(|(_, entry)| entry.expires_at <= at);
        let expired: Vec<WaiterId> = expired.map(|(&id, _)| id).collect();
        for &id in &expired {
            queue.remove(id);
        }
        !expired.is_empty() || queue.seen != version
    }

    /// The clients to wake if the key holds `current`: all that only read, and of those that take the same thing one at
    /// a time. `None` if no client waits for the key any more.
    pub(super) fn wake(
        &mut self,
        key: &Bytes,
        current: Option<CurrentValue<'_>>,
        at: Instant,
    ) -> Option<Vec<WaiterId>> {
        let Some(queue) = self.by_key.get_mut(key).filter(|queue| !queue.entries.is_empty()) else {
            self.by_key.remove(key);
            return None;
        };
        queue.seen = current.map(|current| current.version);
        let mut woken = Vec::new();
        for (awaited, line) in &mut queue.lines {
            line.turn.take_if(|(_, ends_at)| *ends_at <= at);
            let is_met = || awaited.is_met_by(current.map(|current| current.value));
            if line.turn.is_none() && !line.waiting.is_empty() && is_met() {
                line.wake(awaited, &mut queue.entries, at, &mut woken);
            }
            if line.turn.is_some() {
                self.with_turns.insert(key.clone());
            }
        }
        Some(woken)
    }
}

impl Queue {
    fn remove(&mut self, id: WaiterId) {
        let Some(Entry { awaited, .. }) = self.entries.remove(&id) else { return };
        let Some(line) = self.lines.get_mut(&awaited) else { return };
        line.waiting.remove(&id);
        line.turn.take_if(|(woken, _)| *woken == id && !is_on(Mutation::TurnOutlastsWaiter));
        if line.waiting.is_empty() && line.turn.is_none() {
            self.lines.remove(&awaited);
        }
    }
}

impl Line {
    fn is_turn_of(&self, id: WaiterId) -> bool {
        self.turn.is_some_and(|(woken, _)| woken == id)
    }

    fn pop_next(&mut self) -> Option<WaiterId> {
        if is_on(Mutation::LastWaiterIsWoken) { self.waiting.pop_last() } else { self.waiting.pop_first() }
    }

    /// Adds the first client to `woken`, or all if they take nothing. Those whose entries have expired are passed over.
    fn wake(
        &mut self,
        awaited: &Awaited,
        entries: &mut BTreeMap<WaiterId, Entry>,
        at: Instant,
        woken: &mut Vec<WaiterId>,
    ) {
        while self.turn.is_none()
            && let Some(id) = self.pop_next()
        {
            let entry = entries.get_mut(&id).expect("a client in a line has an entry");
            entry.is_woken = true;
            if at < entry.expires_at {
                woken.push(id);
                self.turn = awaited.is_taken().then_some((id, at + WAKE_TIMEOUT));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::testing::{NOW, TestBench};
    use crate::ring::Slot;
    use crate::value::stream::StreamId;

    const KEY: Bytes = Bytes::from_static(b"k");
    const LIFE: Duration = Duration::from_secs(3);

    /// The queue of one key, and a node that holds the key.
    struct Bench {
        node: TestBench,
        queues: WaitQueues,
        start: Instant,
    }

    impl Bench {
        fn new(waiters: impl IntoIterator<Item = (u64, Awaited)>) -> Self {
            let (mut queues, start) = (WaitQueues::default(), Instant::now());
            for (began, awaited) in waiters {
                queues.insert(KEY, id(began), awaited, start + LIFE);
            }
            Self { node: TestBench::single_node(), queues, start }
        }

        /// The clients that are woken so long after the start.
        fn wake(&mut self, after: Duration) -> Option<Vec<u64>> {
            let record = self.node.server.replica.store.peek(Slot::of_key(&KEY), &KEY, NOW);
            let woken = self.queues.wake(&KEY, record.as_ref().and_then(CurrentValue::of), self.start + after)?;
            Some(woken.iter().map(|id| id.began).collect())
        }

        fn wake_after(&mut self, request: &str) -> Vec<u64> {
            assert!(!self.node.ask(request).starts_with('-'), "{request}");
            self.wake(Duration::ZERO).unwrap()
        }
    }

    fn id(began: u64) -> WaiterId {
        WaiterId { began, node: NodeNumber(0), client: 0 }
    }

    #[test]
    fn clients_are_woken_in_turn_and_a_silent_one_is_passed_over() {
        let mut bench =
            Bench::new([(3, Awaited::List), (0, Awaited::SortedSet), (1, Awaited::List), (2, Awaited::List)]);
        assert_eq!(bench.wake(Duration::ZERO), Some(vec![]));
        assert!(bench.queues.take_keys_with_turns().is_empty());
        assert_eq!(bench.wake_after("RPUSH k a"), [1]);
        assert_eq!(bench.wake(Duration::ZERO), Some(vec![]), "it is the turn of the first");
        bench.queues.remove(&KEY, id(1));
        assert_eq!(bench.wake(Duration::ZERO), Some(vec![2]));
        assert_eq!(bench.queues.take_keys_with_turns(), [KEY].into());
        assert_eq!(bench.wake(WAKE_TIMEOUT), Some(vec![3]));
        assert!(bench.queues.sweep(&KEY, None, bench.start + LIFE));
        assert_eq!(bench.wake(LIFE), None, "no entry was renewed");
    }

    #[test]
    fn an_entry_wakes_one_consumer_of_each_group_and_all_readers() {
        let consumers =
            (0..1000).map(|began| (began, Awaited::EntryForGroup(["g", "h"][usize::from(began >= 500)].into())));
        let readers =
            [(1000, 0), (1001, 0), (1002, 5)].map(|(began, ms)| (began, Awaited::EntryAbove(StreamId::new(ms, 0))));
        let mut bench = Bench::new(consumers.chain(readers));
        bench.node.ask("XGROUP CREATE k g $ MKSTREAM");
        assert!(bench.wake_after("XGROUP CREATE k h $").is_empty());
        assert_eq!(bench.wake_after("XADD k 1-0 f v"), [1000, 1001, 0, 500]);
        bench.queues.remove(&KEY, id(0));
        assert!(bench.wake_after("XREADGROUP GROUP g c STREAMS k >").is_empty());
        assert_eq!(bench.wake_after("XADD k 2-0 f v"), [1], "the other group has not taken its entry yet");
        bench.queues.remove(&KEY, id(500));
        assert_eq!(bench.wake_after("XGROUP DESTROY k h"), [501]);
    }

    #[test]
    fn a_renewal_keeps_an_entry_and_finds_those_that_are_lost() {
        let mut bench = Bench::new((0..4).map(|began| (began, Awaited::List)));
        let later = bench.start + 2 * LIFE;
        assert_eq!(bench.wake_after("RPUSH k a"), [0]);
        assert_eq!(bench.wake(WAKE_TIMEOUT), Some(vec![1]));
        let renewals = [0, 1, 3, 4].map(|began| bench.queues.renew(&KEY, id(began), later));
        assert_eq!(renewals, [Renewal::Lost, Renewal::Renewed, Renewal::Renewed, Renewal::Lost]);
        assert_eq!(bench.queues.renew(b"other", id(3), later), Renewal::Lost);
        assert_eq!(bench.wake(LIFE), Some(vec![3]), "the entry before it has expired");
        bench.queues.insert(KEY, id(0), Awaited::List, later);
        bench.queues.remove(&KEY, id(3));
        assert_eq!(bench.wake(LIFE), Some(vec![0]), "a client that was passed over keeps its place");
    }

    #[test]
    fn a_sweep_notices_a_change_that_was_not_reported() {
        let mut bench = Bench::new([(0, Awaited::EntryForGroup("g".into()))]);
        assert!(bench.wake_after("XGROUP CREATE k g $ MKSTREAM").is_empty());
        let version = bench.queues.by_key[&KEY].seen;
        assert!(version.is_some() && !bench.queues.sweep(&KEY, version, bench.start));
        assert!(bench.queues.sweep(&KEY, None, bench.start));
    }
}
