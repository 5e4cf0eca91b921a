//! The keys that are *assigned* to one proposer for a while: a plain state machine. This is only a preference; no rule depends on it.
//!
//! The id of an assignment is a version that names the proposer. The smallest id among the keys of an update holds, and its proposer
//! then has the other keys assigned under that id. So keys that are used together end up at one node, and unrelated ones need not.

use std::hash::BuildHasher;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use foldhash::HashMap;
use foldhash::fast::RandomState;
use parking_lot::Mutex;
use ringkv_base::ring::NodeNumber;
use ringkv_base::util::vec_map::VecMap;
use ringkv_base::version::Version;
use tokio::time::Instant;

/// An assignment lasts for this fraction of `request_timeout`. It can be renewed after half of that.
const LIFETIME_DIVISOR: u32 = 2;

/// It holds so many times as long where transactions can be distributed, because these take as many rounds. If it ended while a queue
/// is still at work, the next updates would go to other nodes, and all would refuse each other.
const DISTRIBUTED_FACTOR: u32 = 4;

/// That of a key in a value cache lasts as long as the cache keeps a value that is not used.
const CACHED_LIFETIME: Duration = Duration::from_mins(1);
/// An assignment is busy if it has so many updates in its lifetime. As many are counted before it moves.
const BUSY_UPDATES: u32 = 16;

/// Further keys are not assigned. Cached ones leave half of that to the others.
const KEYS_MAX: usize = 65_536;

/// The assignments that one node knows.
#[derive(Default)]
pub(crate) struct Assignments {
    hasher: RandomState,
    /// So that nothing is locked while there is none.
    has_any: AtomicBool,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    /// By the hash of the key.
    keys: HashMap<u64, Assignment>,
    /// The recent updates under each of this node's own assignments.
    uses: HashMap<Version, Uses>,
}

#[derive(Clone, Copy)]
struct Assignment {
    id: Version,
    /// From when on it is renewed.
    due_at: Instant,
    expires_at: Instant,
    /// Whether a node has since assigned the key under a larger id, and so does not know of this one.
    is_contested: bool,
}

struct Uses {
    since: Instant,
    by_client_node: VecMap<NodeNumber, u32>,
}

/// What a proposer does with an assignment that it has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Upkeep {
    LetExpire,
    Renew,
    /// Three quarters of its updates come from the clients of this other node.
    MoveTo(NodeNumber),
}

/// How long an assignment lasts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Term {
    Short,
    /// Transactions of its keys may be distributed.
    Distributed,
    /// Its proposer caches values that it does not keep. It would have to fetch them again after each update at a replica.
    Cached,
}

impl Assignments {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        !self.has_any.load(Ordering::Relaxed)
    }

    fn get(&self, table: &Table, key: &[u8], now: Instant) -> Option<Assignment> {
        table.keys.get(&self.hasher.hash_one(key)).filter(|known| now < known.expires_at).copied()
    }

    /// Assigns these keys, except for those that have a smaller id.
    pub(crate) fn note(&self, id: Version, keys: &[&[u8]], term: Term, request_timeout: Duration, now: Instant) {
        let lifetime = request_timeout / LIFETIME_DIVISOR;
        let (lasts, keys_max) = match term {
            Term::Short => (lifetime, KEYS_MAX),
            Term::Distributed => (lifetime * DISTRIBUTED_FACTOR, KEYS_MAX),
            Term::Cached => (CACHED_LIFETIME, KEYS_MAX / 2),
        };
        let new = Assignment { id, due_at: now + lifetime / 2, expires_at: now + lasts, is_contested: false };
        let mut table = self.table.lock();
        for &key in keys {
            let assignment = match self.get(&table, key, now) {
                Some(known) if (known.id.node(), known.id.incarnation()) == (id.node(), id.incarnation()) => {
                    Assignment {
                        id: id.min(known.id),
                        expires_at: new.expires_at.max(known.expires_at),
                        is_contested: known.id < id,
                        ..new
                    }
                }
                Some(known) if known.id < id => Assignment { is_contested: true, ..known },
                None if table.keys.len() >= keys_max => continue,
                _ => new,
            };
            table.keys.insert(self.hasher.hash_one(key), assignment);
        }
        self.has_any.store(true, Ordering::Relaxed);
    }

    /// The id of the assignment that holds for an update of these keys.
    pub(crate) fn find(&self, keys: &[Bytes], now: Instant) -> Option<Version> {
        let table = self.table.lock();
        keys.iter().filter_map(|key| Some(self.get(&table, key, now)?.id)).min()
    }

    /// Counts updates under this node's assignment `id`, by the nodes of their clients.
    pub(crate) fn count(
        &self,
        id: Version,
        client_nodes: impl Iterator<Item = NodeNumber>,
        request_timeout: Duration,
        now: Instant,
    ) -> Upkeep {
        let lifetime = request_timeout / LIFETIME_DIVISOR;
        let mut table = self.table.lock();
        let uses = table.uses.entry(id).or_insert_with(|| Uses { since: now, by_client_node: VecMap::new() });
        client_nodes.for_each(|node| *uses.by_client_node.get_or_insert_default(node) += 1);
        let total: u32 = uses.by_client_node.values().sum();
        let elapsed = now.saturating_duration_since(uses.since);
        let is_busy = total > 1 && elapsed * BUSY_UPDATES <= lifetime * total;
        let upkeep = if is_busy { Upkeep::Renew } else { Upkeep::LetExpire };
        if total < BUSY_UPDATES || elapsed < lifetime / 4 {
            return upkeep;
        }
        uses.since = now;
        let mut counts = std::mem::take(&mut uses.by_client_node).into_iter();
        let main = counts.find(|&(node, count)| node != id.node() && count >= total - total / 4);
        main.map_or(upkeep, |(node, _)| Upkeep::MoveTo(node))
    }

    /// Those of these keys about which nodes disagree with `id`, and if it `is_renewed`, those that are due for that.
    pub(crate) fn outdated<'k>(&self, id: Version, keys: &'k [Bytes], is_renewed: bool, now: Instant) -> Vec<&'k [u8]> {
        self.select(keys, now, |known| {
            known.is_some_and(|known| known.id != id || known.is_contested || is_renewed && now >= known.due_at)
        })
    }

    /// Those of these keys that are not assigned under `id` for half a lifetime more.
    pub(crate) fn expiring<'k>(&self, id: Version, keys: &'k [Bytes], now: Instant) -> Vec<&'k [u8]> {
        self.select(keys, now, |known| known.is_none_or(|known| known.id != id || now >= known.due_at))
    }

    fn select<'k>(
        &self,
        keys: &'k [Bytes],
        now: Instant,
        is_wanted: impl Fn(Option<Assignment>) -> bool,
    ) -> Vec<&'k [u8]> {
        let table = self.table.lock();
        keys.iter().map(|key| &key[..]).filter(|key| is_wanted(self.get(&table, key, now))).collect()
    }

    /// Forgets the assignments that have expired.
    pub(crate) fn sweep(&self, request_timeout: Duration, now: Instant) {
        let lifetime = request_timeout / LIFETIME_DIVISOR;
        let mut table = self.table.lock();
        table.keys.retain(|_, known| now < known.expires_at);
        table.uses.retain(|_, uses| {
            now < uses.since + lifetime * uses.by_client_node.values().sum::<u32>().clamp(1, BUSY_UPDATES)
        });
        if table.keys.is_empty() {
            *table = Table::default();
            self.has_any.store(false, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::version::{Hlc, Incarnation};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(1);

    fn id(time: u64, node: u16) -> Version {
        Version::new(Hlc(time), NodeNumber(node), Incarnation::FIRST)
    }

    fn setup() -> (Assignments, impl Fn(u64) -> Instant) {
        let began = Instant::now();
        (Assignments::default(), move |ms| began + Duration::from_millis(ms))
    }

    #[test]
    fn the_smallest_id_holds_until_it_expires() {
        let (table, at) = setup();
        let keys = ["a", "b", "c", "d"].map(Bytes::from);
        table.note(id(1, 2), &[b"a", b"b"], Term::Short, TIMEOUT, at(0));
        table.note(id(2, 0), &[b"b", b"c"], Term::Short, TIMEOUT, at(100));
        assert_eq!(table.find(&keys[1..], at(100)), Some(id(1, 2)));
        assert_eq!(table.outdated(id(1, 2), &keys, true, at(100)), [b"b", b"c"]);
        assert_eq!(table.outdated(id(1, 2), &keys, true, at(250)), [b"a", b"b", b"c"]);
        assert_eq!(table.expiring(id(2, 0), &keys[1..], at(250)), [b"b", b"d"]);
        assert_eq!(table.find(&keys, at(500)), Some(id(2, 0)));
        table.sweep(TIMEOUT, at(600));
        assert!(table.is_empty());
    }

    #[test]
    fn an_assignment_lasts_by_the_present_timeout_and_no_renewal_shortens_it() {
        let (table, at) = setup();
        table.note(id(1, 2), &[b"cached"], Term::Cached, TIMEOUT, at(0));
        table.note(id(1, 2), &[b"cached", b"kept"], Term::Short, 8 * TIMEOUT, at(0));
        let holds = |ms| ["cached", "kept"].map(|key| table.find(&[key.into()], at(ms)).is_some());
        assert_eq!([3999, 4000, 60_000].map(holds), [[true, true], [true, false], [false, false]]);
    }

    #[test]
    fn an_assignment_lasts_while_it_is_busy_and_moves_to_most_of_its_clients() {
        for (nodes, gap_ms, expected) in [
            ([0, 1, 2, 1], 10, Upkeep::Renew),
            ([0, 0, 0, 0], 10, Upkeep::Renew),
            ([0, 1, 2, 1], 50, Upkeep::LetExpire),
            ([1, 1, 0, 1], 10, Upkeep::MoveTo(NodeNumber(1))),
        ] {
            let (table, at) = setup();
            let count = |(number, node): (u64, u16)| {
                table.count(id(1, 0), [NodeNumber(node)].into_iter(), TIMEOUT, at(number * gap_ms))
            };
            let upkeeps: Vec<_> = (0..16).zip(nodes.into_iter().cycle()).map(count).collect();
            assert_eq!(upkeeps[15], expected, "{nodes:?}");
        }
    }
}
