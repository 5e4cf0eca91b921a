//! Wait queues: the clients of all nodes that wait for a key, in the order in which they began. A plain state machine.
//!
//! The clients of a key that wait for the same thing form a *line*. A change of the key costs one test for each line,
//! however many clients are in it. As many of them as the key has elements for are woken together, as a *wave*. The next wave
//! begins when these have acted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use foldhash::HashMap;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::NodeNumber;
use ringkv_base::time::UnixMs;
use ringkv_base::value::{Kind, ValueRef};
use ringkv_base::version::Version;
use ringkv_cluster::handler::CurrentValue;
use tokio::time::Instant;

use crate::catalog::spec::{Awaited, Claimable};

use super::blocked_keys::blocked_name;

/// The most clients that are woken together. Their pops fit into one group.
const WAVE_MAX: usize = 1024;
/// How long the clients behind a wave wait for one of its clients to act. After that, those who have not are passed over.
pub(super) const WAKE_TIMEOUT: Duration = Duration::from_millis(250);

/// Identifies one wait of a client, and orders it among the others.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct WaiterId {
    /// When it began, in microseconds.
    pub(super) began: u64,
    pub(super) node: NodeNumber,
    pub(super) client: u64,
}

/// What a client waits for.
#[derive(Debug)]
pub(super) struct Wish {
    pub(super) awaited: Awaited,
    /// How many elements it takes at most.
    pub(super) takes: usize,
    /// When its wait times out, if the queue is not going to be told.
    pub(super) ends_at: Option<Instant>,
}

/// A request that waits until blocked clients are served: its node, and its number there.
pub(super) type Follower = (NodeNumber, u64);

/// The wait queues that one node keeps.
#[derive(Debug, Default)]
pub(super) struct WaitQueues {
    by_key: BTreeMap<Bytes, Queue>,
    /// The keys whose queues may be waiting for woken clients, or for a silent node.
    with_turns: BTreeSet<Bytes>,
    /// The keys for which consumers with CLAIM wait, each with the time at which an entry may become idle enough.
    alarms: BTreeMap<Bytes, UnixMs>,
}

/// The clients that wait for one key.
#[derive(Debug, Default)]
struct Queue {
    entries: HashMap<WaiterId, Entry>,
    lines: BTreeMap<Awaited, Line>,
    /// The version of the key's value at the last [`WaitQueues::wake`]; `None` if it had none.
    seen: Option<Version>,
    /// How far the queue has got.
    progress: Progress,
    /// The followers, each with the progress before it came.
    followers: Vec<(Follower, Progress)>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    /// How many waves of clients that take elements have begun.
    waves: u64,
    /// How often [`WaitQueues::wake`] has looked at the key.
    looks: u64,
}

#[derive(Debug)]
struct Entry {
    wish: Wish,
    /// When it is dropped, unless it is renewed.
    expires_at: Instant,
    is_woken: bool,
}

impl Entry {
    fn is_over(&self, now: Instant) -> bool {
        self.expires_at <= now || self.wish.ends_at.is_some_and(|ends_at| ends_at <= now)
    }
}

/// The clients that wait for the same thing.
#[derive(Debug, Default)]
struct Line {
    /// The clients that have not been woken.
    waiting: BTreeSet<WaiterId>,
    /// The clients that have been woken and have not acted yet.
    woken: BTreeSet<WaiterId>,
    /// How many woken clients there were at the last count, and until when the others wait for one more to act.
    patience: Option<(usize, Instant)>,
    /// The number of the look since which some of its clients have been woken and have not acted.
    woken_since: u64,
    /// The last client for which the key has had too few elements. The clients up to it are *blocked*.
    last_blocked: Option<WaiterId>,
    /// If its clients claim entries, the time before which none is idle enough.
    claimable_from: UnixMs,
}

/// What has become of an entry that was to be renewed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Renewal {
    Renewed,
    /// The entry is missing, or its client was woken long ago and has not acted. It has to be added again.
    Lost,
}

/// What a queue knows of its cluster when it wakes clients.
pub(super) struct Circumstances<'a> {
    pub(super) at: Instant,
    /// The same time by the clock that stamps deliveries.
    pub(super) wall: UnixMs,
    /// The clients of these nodes are passed over, and keep their places.
    pub(super) silent_nodes: &'a [NodeNumber],
}

/// What follows from a look at a key.
#[derive(Default, PartialEq, Eq, Debug)]
pub(super) struct Wakeup {
    /// The clients to wake. Those of one list have to pop in its order.
    pub(super) waves: Vec<Vec<WaiterId>>,
    /// The followers that may go on.
    pub(super) followers: Vec<Follower>,
    /// For the key and its groups, by [`blocked_name`]: true if clients are blocked, and false if elements are left over. Others are left out.
    pub(super) blocked: Vec<(Bytes, bool)>,
    /// Whether no client waits for the key any more.
    pub(super) is_gone: bool,
}

impl WaitQueues {
    /// Adds an entry, or lets a woken client wait in its place again.
    pub(super) fn insert(&mut self, key: Bytes, id: WaiterId, wish: Wish, expires_at: Instant) {
        let queue = self.by_key.entry(key).or_default();
        queue.remove(id);
        queue.lines.entry(wish.awaited.clone()).or_default().waiting.insert(id);
        queue.entries.insert(id, Entry { wish, expires_at, is_woken: false });
    }

    /// Has [`Self::wake`] name a follower once the clients are served for which the key has elements now.
    pub(super) fn add_follower(&mut self, key: Bytes, follower: Follower) {
        let queue = self.by_key.entry(key).or_default();
        queue.followers.push((follower, queue.progress));
    }

    /// Keeps an entry until `expires_at`.
    pub(super) fn renew(&mut self, key: &[u8], id: WaiterId, expires_at: Instant) -> Renewal {
        let Some(Queue { entries, lines, .. }) = self.by_key.get_mut(key) else { return Renewal::Lost };
        let has_turn = |entry: &Entry| lines.get(&entry.wish.awaited).is_some_and(|line| line.woken.contains(&id));
        match entries.get_mut(&id) {
            Some(entry) if !entry.is_woken || has_turn(entry) => {
                entry.expires_at = expires_at;
                Renewal::Renewed
            }
            Some(_) | None => Renewal::Lost,
        }
    }

    /// Removes an entry. Returns whether the key needs [`Self::wake`], with which the queue itself goes.
    /// It does not if a client leaves a line that stays blocked, and in which nobody has a turn.
    pub(super) fn remove(&mut self, key: &[u8], id: WaiterId) -> bool {
        let Some(queue) = self.by_key.get_mut(key) else { return true };
        let unwoken = queue.remove(id).filter(|entry| !entry.is_woken);
        let line = unwoken.and_then(|entry| queue.lines.get(&entry.wish.awaited));
        !line.is_some_and(|line| line.woken.is_empty() && line.is_blocked())
    }

    /// Whether some key may need [`Self::wake`] merely because time passes.
    pub(super) fn depends_on_time(&self) -> bool {
        !self.with_turns.is_empty() || !self.alarms.is_empty()
    }

    /// The keys that need [`Self::wake`] although they have not changed: a turn may be over, or an entry idle enough.
    pub(super) fn take_due_keys(&mut self, now: UnixMs) -> BTreeSet<Bytes> {
        let mut keys = std::mem::take(&mut self.with_turns);
        keys.extend(self.alarms.extract_if(.., |_, at| *at <= now).map(|(key, _)| key));
        keys
    }

    /// All keys that have a queue.
    pub(super) fn keys(&self) -> Vec<Bytes> {
        self.by_key.keys().cloned().collect()
    }

    /// The names under which clients of a key are blocked.
    pub(super) fn blocked_names(&self, key: &Bytes) -> Vec<Bytes> {
        let Some(queue) = self.by_key.get(key) else { return Vec::new() };
        let groups = queue.lines.iter().filter(|(awaited, line)| awaited.group().is_some() && line.is_blocked());
        let names = groups.map(|(awaited, _)| blocked_name(key, awaited.group()));
        names.chain(queue.is_key_blocked().then(|| key.clone())).collect()
    }

    /// Whether a client of a key that holds `value` is being served, or is about to be.
    pub(super) fn has_clients_to_serve(&self, key: &[u8], value: Option<ValueRef<'_>>) -> bool {
        let mut lines = self.by_key.get(key).into_iter().flat_map(|queue| &queue.lines);
        lines.any(|(awaited, line)| !line.woken.is_empty() || awaited.elements_in(value) > 0)
    }

    /// Drops the entries of a key that have timed out or were not renewed. Returns whether the key needs [`Self::wake`]: an entry was
    /// dropped, or the key's `version` has changed without a report.
    pub(super) fn sweep(&mut self, key: &[u8], version: Option<Version>, at: Instant) -> bool {
        let Some(queue) = self.by_key.get_mut(key) else { return false };
        let expired = queue.entries.iter().filter(|(_, entry)| entry.is_over(at));
        let expired: Vec<WaiterId> = expired.map(|(&id, _)| id).collect();
        for &id in &expired {
            queue.remove(id);
        }
        !expired.is_empty() || queue.seen != version
    }

    /// What is to be done if the key holds `current`.
    pub(super) fn wake(&mut self, key: &Bytes, current: Option<CurrentValue<'_>>, now: &Circumstances<'_>) -> Wakeup {
        let mut wakeup = Wakeup::default();
        let Some(queue) = self.by_key.get_mut(key) else { return Wakeup { is_gone: true, ..wakeup } };
        queue.seen = current.map(|current| current.version);
        queue.progress.looks += 1;

        // Each line wakes the clients for which the key has something. Those who take it wait for the wave before them.
        for (awaited, line) in &mut queue.lines {
            line.pass_over_late(now);
            let takes = awaited.is_taken();
            let mut elements = 0;
            if line.woken.is_empty() {
                line.woken_since = queue.progress.looks;
            }
            if (line.woken.is_empty() || !takes) && !line.waiting.is_empty() {
                let value = current.map(|current| current.value);
                elements = awaited.elements_in(value);
                if let Some(Claimable { count, from }) = awaited.claimable_in(value, now.wall, line.claimable_from) {
                    elements += count;
                    line.claimable_from = from;
                    let alarm = self.alarms.entry(key.clone()).or_insert(from);
                    *alarm = from.min(*alarm);
                }
                let (wave, left) = line.next_wave(awaited, elements, &mut queue.entries, now);
                if takes && left == 0 {
                    line.last_blocked = line.last_blocked.max(line.waiting.last().copied());
                }
                if left > 0 && !line.waiting.is_empty() {
                    self.with_turns.insert(key.clone());
                }
                queue.progress.waves += u64::from(takes && !wave.is_empty());
                match takes {
                    true => wakeup.waves.extend((!wave.is_empty()).then_some(wave)),
                    false => wakeup.waves.extend(wave.into_iter().map(|id| vec![id])),
                }
            }
            if !line.woken.is_empty() {
                self.with_turns.insert(key.clone());
            }
            if awaited.group().is_some() && (line.is_blocked() || elements > 0) {
                wakeup.blocked.push((blocked_name(key, awaited.group()), line.is_blocked()));
            }
        }

        // The readers of a stream come and go with each entry, so their absence is told only once it has cost a wait.
        let is_blocked = queue.is_key_blocked();
        let is_free =
            current.is_some_and(|current| current.value.kind() != Kind::Stream || !queue.followers.is_empty());
        if is_blocked || is_free {
            wakeup.blocked.push((key.clone(), is_blocked));
        }
        wakeup.followers = queue.release_followers();
        wakeup.is_gone = queue.entries.is_empty() && queue.followers.is_empty();
        if wakeup.is_gone {
            self.by_key.remove(key);
            self.alarms.remove(key);
        }
        wakeup
    }
}

impl Queue {
    /// Whether clients are blocked on its list or sorted set, or any wait for its stream.
    fn is_key_blocked(&self) -> bool {
        self.lines.iter().any(|(awaited, line)| awaited.popped_kind().is_none() || line.is_blocked())
    }

    /// Removes the followers that can no longer overtake a client for which the key had something when they came.
    fn release_followers(&mut self) -> Vec<Follower> {
        if self.followers.is_empty() {
            return Vec::new();
        }
        let serving = || self.lines.iter().filter(|(_, line)| !line.woken.is_empty());
        let has_wave = serving().any(|(awaited, _)| awaited.is_taken());
        let readers = serving().filter(|(awaited, _)| !awaited.is_taken());
        let readers_woken_since = readers.map(|(_, line)| line.woken_since).min();
        let is_over = |(_, before): &mut (Follower, Progress)| {
            // The wave that was under way may have begun before the push, but not the next one.
            let are_waves_over = !has_wave || self.progress.waves >= before.waves + 2;
            are_waves_over && readers_woken_since.is_none_or(|look| look > before.looks + 1)
        };
        self.followers.extract_if(.., is_over).map(|(follower, _)| follower).collect()
    }

    fn remove(&mut self, id: WaiterId) -> Option<Entry> {
        let entry = self.entries.remove(&id)?;
        let Some(line) = self.lines.get_mut(&entry.wish.awaited) else { return Some(entry) };
        line.waiting.remove(&id);
        if !is_on(Mutation::TurnOutlastsWaiter) {
            line.woken.remove(&id);
        }
        if line.waiting.is_empty() && line.woken.is_empty() {
            self.lines.remove(&entry.wish.awaited);
        }
        Some(entry)
    }
}

impl Line {
    fn is_blocked(&self) -> bool {
        self.waiting.first().into_iter().chain(self.woken.first()).any(|&id| Some(id) <= self.last_blocked)
    }

    /// Stops waiting for the woken clients of silent nodes, and for all if none has acted for long.
    fn pass_over_late(&mut self, now: &Circumstances<'_>) {
        if !now.silent_nodes.is_empty() {
            self.woken.retain(|id| !now.silent_nodes.contains(&id.node));
        }
        match self.patience {
            Some((count, _)) if self.woken.len() < count => {
                self.patience = Some((self.woken.len(), now.at + WAKE_TIMEOUT));
            }
            Some((_, ends_at)) if ends_at <= now.at => self.woken.clear(),
            _ => {}
        }
    }

    /// Wakes the first clients until they have taken so many elements, or all if they take nothing. Those whose entries are over
    /// are passed over. Also returns how many elements are left.
    fn next_wave(
        &mut self,
        awaited: &Awaited,
        mut elements: usize,
        entries: &mut HashMap<WaiterId, Entry>,
        now: &Circumstances<'_>,
    ) -> (Vec<WaiterId>, usize) {
        let (mut wave, mut expired) = (Vec::new(), Vec::new());
        let mut waiting = self.waiting.iter().copied().filter(|id| !now.silent_nodes.contains(&id.node));
        while elements > 0
            && (wave.len() < WAVE_MAX || !awaited.is_taken())
            && let Some(id) = if is_on(Mutation::LastWaiterIsWoken) { waiting.next_back() } else { waiting.next() }
        {
            let entry = entries.get_mut(&id).expect("a client in a line has an entry");
            entry.is_woken = true;
            if entry.is_over(now.at) {
                expired.push(id);
                continue;
            }
            wave.push(id);
            if awaited.is_taken() {
                elements = elements.saturating_sub(entry.wish.takes);
            }
        }
        for id in wave.iter().chain(&expired) {
            self.waiting.remove(id);
        }
        if !wave.is_empty() {
            self.woken.extend(&wave);
            self.patience = Some((self.woken.len(), now.at + WAKE_TIMEOUT));
        }
        (wave, elements)
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::ring::Slot;
    use ringkv_base::value::stream::StreamId;

    use super::*;
    use crate::testing::{NOW, TestBench};

    const KEY: Bytes = Bytes::from_static(b"k");
    const LIFE: Duration = Duration::from_secs(3);

    /// The queue of one key, and a node that holds the key.
    struct Bench {
        node: TestBench,
        queues: WaitQueues,
        start: Instant,
        silent_nodes: Vec<NodeNumber>,
    }

    impl Bench {
        fn new(waiters: impl IntoIterator<Item = (u64, Awaited)>) -> Self {
            let (mut queues, start) = (WaitQueues::default(), Instant::now());
            for (began, awaited) in waiters {
                queues.insert(KEY, id(began), Wish { awaited, takes: 1, ends_at: None }, start + LIFE);
            }
            Self { node: TestBench::single_node(), queues, start, silent_nodes: Vec::new() }
        }

        fn look(&mut self, after: Duration) -> Wakeup {
            let record = self.node.server.replica.store.peek(Slot::of_key(&KEY), &KEY, NOW);
            let wall = UnixMs(NOW.0 + u64::try_from(after.as_millis()).unwrap());
            let now = Circumstances { at: self.start + after, wall, silent_nodes: &self.silent_nodes };
            self.queues.wake(&KEY, record.as_ref().and_then(CurrentValue::of), &now)
        }

        /// The clients that are woken so long after the start; `None` if none waits any more.
        fn wake(&mut self, after: Duration) -> Option<Vec<u64>> {
            let Wakeup { waves, is_gone, .. } = self.look(after);
            (!is_gone).then(|| waves.iter().flatten().map(|id| id.began).collect())
        }

        fn wake_after(&mut self, request: &str) -> Vec<u64> {
            assert!(!self.node.ask(request).starts_with('-'), "{request}");
            self.wake(Duration::ZERO).unwrap()
        }
    }

    fn id(began: u64) -> WaiterId {
        WaiterId { began, node: NodeNumber(u16::from(began >= 2000)), client: 0 }
    }

    #[test]
    fn clients_are_woken_in_turn_and_a_silent_one_is_passed_over() {
        let mut bench =
            Bench::new([(3, Awaited::List), (0, Awaited::SortedSet), (1, Awaited::List), (2, Awaited::List)]);
        assert_eq!(bench.wake(Duration::ZERO), Some(vec![]));
        assert!(bench.queues.take_due_keys(NOW).is_empty());
        assert_eq!(bench.wake_after("RPUSH k a"), [1]);
        assert_eq!(bench.wake(Duration::ZERO), Some(vec![]), "it is the turn of the first");
        bench.queues.remove(&KEY, id(1));
        assert_eq!(bench.wake(Duration::ZERO), Some(vec![2]));
        assert_eq!(bench.queues.take_due_keys(NOW), [KEY].into());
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
        assert_eq!(bench.wake_after("XGROUP DESTROY k h"), (501..1000).collect::<Vec<_>>());
    }

    #[test]
    fn a_consumer_that_claims_is_woken_when_an_entry_is_idle_or_released() {
        let claiming = Awaited::EntryToClaim { group: "g".into(), min_idle_ms: 1000 };
        let mut bench = Bench::new([(0, Awaited::EntryForGroup("g".into())), (1, claiming.clone()), (2, claiming)]);
        for request in ["XADD k 1-0 f v", "XADD k 2-0 f v", "XGROUP CREATE k g 0"] {
            bench.node.ask(request);
        }
        assert!(bench.wake_after("XREADGROUP GROUP g c STREAMS k >").is_empty());
        assert_eq!(bench.wake_after("XNACK k g FAIL IDS 1 2-0"), [1]);
        bench.queues.remove(&KEY, id(1));
        assert!(bench.wake_after("XACK k g 2-0").is_empty());
        bench.queues.take_due_keys(NOW);
        assert_eq!(bench.wake(Duration::from_millis(10)), Some(vec![]));
        assert!(bench.queues.take_due_keys(UnixMs(NOW.0 + 999)).is_empty());
        assert_eq!(bench.queues.take_due_keys(UnixMs(NOW.0 + 1000)), [KEY].into());
        assert_eq!(bench.wake(Duration::from_secs(1)), Some(vec![2]));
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
        bench.queues.insert(KEY, id(0), Wish { awaited: Awaited::List, takes: 1, ends_at: None }, later);
        bench.queues.remove(&KEY, id(3));
        assert_eq!(bench.wake(LIFE), Some(vec![0]), "a client that was passed over keeps its place");
    }

    #[test]
    fn an_entry_that_has_timed_out_is_neither_woken_nor_kept() {
        let mut bench = Bench::new([(2, Awaited::List)]);
        for (began, lasts) in [(0, Duration::ZERO), (1, WAKE_TIMEOUT)] {
            let wish = Wish { awaited: Awaited::List, takes: 1, ends_at: Some(bench.start + lasts) };
            bench.queues.insert(KEY, id(began), wish, bench.start + LIFE);
        }
        assert_eq!(bench.wake_after("RPUSH k a b c"), [1, 2]);
        assert!(bench.queues.sweep(&KEY, None, bench.start + WAKE_TIMEOUT));
        assert_eq!(bench.queues.by_key[&KEY].entries.keys().collect::<Vec<_>>(), [&id(2)]);
    }

    #[test]
    fn a_wave_has_as_many_clients_as_the_elements_serve() {
        let mut bench = Bench::new([0, 1, 3, 4, 5].map(|began| (began, Awaited::List)));
        bench.queues.insert(KEY, id(2), Wish { awaited: Awaited::List, takes: 3, ends_at: None }, bench.start + LIFE);
        assert_eq!(bench.wake_after("RPUSH k a b c d e f"), [0, 1, 2, 3]);
        bench.queues.remove(&KEY, id(0));
        assert_eq!(bench.wake(WAKE_TIMEOUT), Some(vec![]), "one of the wave has acted");
        assert_eq!(bench.wake(2 * WAKE_TIMEOUT), Some(vec![4, 5]));
    }

    #[test]
    fn the_clients_of_a_silent_node_are_passed_over_together_and_keep_their_places() {
        let mut bench = Bench::new([0, 1, 2, 2000, 2001].map(|began| (began, Awaited::List)));
        assert_eq!(bench.wake_after("RPUSH k a"), [0]);
        bench.silent_nodes.push(NodeNumber(0));
        assert_eq!(bench.wake(Duration::ZERO), Some(vec![2000]));
        bench.silent_nodes.clear();
        bench.queues.remove(&KEY, id(2000));
        assert_eq!(bench.wake(Duration::ZERO), Some(vec![1]));
    }

    #[test]
    fn a_key_is_blocked_until_those_who_have_found_it_empty_are_served_and_so_long_followers_wait() {
        let mut bench = Bench::new([(0, Awaited::List)]);
        assert_eq!(bench.look(Duration::ZERO).blocked, [(KEY, true)]);
        assert_eq!(bench.wake_after("RPUSH k a b c"), [0]);
        let follower = (NodeNumber(1), 7);
        bench.queues.add_follower(KEY, follower);
        assert_eq!(bench.look(Duration::ZERO), Wakeup { blocked: vec![(KEY, true)], ..Wakeup::default() });
        bench.queues.remove(&KEY, id(0));
        let served =
            Wakeup { waves: Vec::new(), followers: vec![follower], blocked: vec![(KEY, false)], is_gone: true };
        assert_eq!(bench.look(Duration::ZERO), served);
    }

    #[test]
    fn a_client_that_leaves_needs_a_look_unless_the_others_stay_blocked() {
        let mut bench = Bench::new([0, 1, 2, 3].map(|began| (began, Awaited::List)));
        assert_eq!(bench.wake(Duration::ZERO), Some(Vec::new()));
        assert!(!bench.queues.remove(&KEY, id(1)));
        assert_eq!(bench.wake_after("RPUSH k a"), [0]);
        assert!(bench.queues.remove(&KEY, id(0)), "it has had a turn");
        assert_eq!(bench.wake_after("DEL k"), [0; 0]);
        assert!(!bench.queues.remove(&KEY, id(2)));
        assert!(bench.queues.remove(&KEY, id(3)), "it is the last");
    }

    #[test]
    fn each_group_of_a_stream_is_blocked_on_its_own() {
        let [idle, busy] = ["idle", "busy"].map(Bytes::from);
        let mut bench =
            Bench::new([(0, Awaited::EntryForGroup(idle.clone())), (1, Awaited::EntryForGroup(busy.clone()))]);
        for request in ["XADD k 1-0 f v", "XGROUP CREATE k idle $", "XGROUP CREATE k busy 0"] {
            bench.node.ask(request);
        }
        let [idle, busy] = [idle, busy].map(|group| blocked_name(&KEY, Some(&group)));
        assert_eq!(bench.look(Duration::ZERO).blocked, [(busy, false), (idle.clone(), true), (KEY, true)]);
        assert_eq!(bench.queues.blocked_names(&KEY), [idle, KEY]);
    }

    #[test]
    fn a_follower_waits_for_the_readers_of_the_entries_before_it_and_for_no_later_ones() {
        let reader = |after| Wish { awaited: Awaited::EntryAbove(StreamId::new(after, 0)), takes: 1, ends_at: None };
        let mut bench = Bench::new([(0, reader(0).awaited), (1, reader(1).awaited)]);
        assert_eq!(bench.look(Duration::ZERO).blocked, [(KEY, true)]);
        bench.node.ask("XADD k 1-0 f v");
        let follower = (NodeNumber(1), 7);
        bench.queues.add_follower(KEY, follower);
        assert_eq!(bench.look(Duration::ZERO).followers, []);
        assert_eq!(bench.wake_after("XADD k 2-0 f v"), [1]);
        bench.queues.remove(&KEY, id(0));
        assert_eq!(bench.look(Duration::ZERO).followers, [follower]);
    }

    #[test]
    fn later_clients_do_not_keep_a_follower_waiting() {
        let mut bench = Bench::new([(0, Awaited::List)]);
        assert_eq!(bench.wake_after("RPUSH k a"), [0]);
        bench.queues.add_follower(KEY, (NodeNumber(1), 7));
        let followers = [1, 2].map(|began| {
            bench.queues.insert(
                KEY,
                id(began),
                Wish { awaited: Awaited::List, takes: 1, ends_at: None },
                bench.start + LIFE,
            );
            bench.queues.remove(&KEY, id(began - 1));
            bench.look(Duration::ZERO).followers.len()
        });
        assert_eq!(followers, [0, 1]);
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
