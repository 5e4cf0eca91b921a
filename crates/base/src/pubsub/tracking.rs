//! The table of CLIENT TRACKING: which clients may have cached which keys, and the messages that invalidate them.
//!
//! The store reports each change under the lock of its slot, and a key enters the table before it is read. So a client
//! that has read an old value is told, and its next read at this node finds the new one. As in Redis, the table has
//! names, whatever their database.
//!
//! What a client's own commands have changed, and what its scripts have read, is known only when they have ended. Until then it
//! has a *window*, in which changes are held back. Its [`KeyUse`]s are then applied as Redis would have applied them, and the
//! changes of the meantime follow, except for those that `history.rs` recognizes as its own.

use std::cell::{Cell, LazyCell};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use parking_lot::Mutex;
use smallvec::SmallVec;

use super::delayed::{DelayedChanges, StoredChange};
use super::history::{History, Moment};
use super::invalidation::{Redirect, invalidation};
use super::key_use::{Accesses, KeyState, KeyUse};
use super::{FeedClosed, MessageFeed};
use crate::codec::Protocol;
use crate::database::{Database, name_of};
use crate::memory::cache::CacheMemory;
use crate::memory::working::WorkingMemory;
use crate::mutation::{Mutation, is_on};
use crate::version::Version;

/// What an entry takes beside its name, in nodes that are half full, and for each client.
const ENTRY_BYTES: usize = 120;
const READER_BYTES: usize = size_of::<u64>();
/// The memory of the changes that a window holds back. The client is told of further ones at once.
const HELD_BYTES_MAX: usize = 1 << 20;

thread_local! {
    /// The tracking client whose command this thread is serving.
    static WRITER: Cell<Option<u64>> = const { Cell::new(None) };
}

/// How a client is told of changes.
#[derive(Debug)]
pub struct Tracker {
    /// Its own messages.
    pub feed: Arc<MessageFeed>,
    /// The client that is told in its place.
    pub redirect: Option<Redirect>,
    /// It is told of all names that begin with one of these, whether it has read them or not.
    pub prefixes: BTreeSet<Bytes>,
    /// Whether it is not told of its own changes.
    pub no_loop: bool,
}

/// The tracking clients of a node, and their keys.
#[derive(Debug, Default)]
pub struct Tracking(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    trackers: BTreeMap<u64, Tracker>,
    /// The trackers that have prefixes.
    broadcast: BTreeSet<u64>,
    /// The clients that have read each name, in ascending order. Some may have left.
    readers: BTreeMap<Bytes, SmallVec<[u64; 2]>>,
    bytes: usize,
    /// Beyond its limit, keys are invalidated although they have not changed.
    memory: CacheMemory,
    windows: HashMap<u64, Window>,
    history: History,
    /// Whether the cluster's quorums are strict, and the trackers whose own are.
    is_strict: bool,
    strict: BTreeSet<u64>,
    delayed: DelayedChanges,
}

/// What waits until the commands of a client have ended.
#[derive(Debug, Default)]
struct Window {
    since: Moment,
    /// Changes that may be its own.
    held: Vec<(Bytes, Option<KeyState>)>,
    held_bytes: usize,
    /// The keys that its commands have used.
    used: Vec<Bytes>,
    /// The names that it is going to be told.
    invalid: BTreeSet<Bytes>,
}

impl Tracking {
    /// Has the table count toward this memory, which also limits it.
    pub fn count_in(&self, memory: &WorkingMemory) {
        self.0.lock().memory = CacheMemory::new(memory);
    }

    /// Returns whether the client is new.
    pub fn insert(&self, client: u64, tracker: Tracker) -> bool {
        let mut table = self.0.lock();
        table.broadcast.extend((!tracker.prefixes.is_empty()).then_some(client));
        table.trackers.insert(client, tracker).is_none()
    }

    /// Returns whether the client was tracking.
    pub fn remove(&self, client: u64) -> bool {
        let mut table = self.0.lock();
        table.broadcast.remove(&client);
        table.strict.remove(&client);
        table.windows.remove(&client);
        let was_tracking = table.trackers.remove(&client).is_some();
        if table.trackers.is_empty() {
            let delayed = std::mem::take(&mut table.delayed);
            let memory = std::mem::take(&mut table.memory);
            *table = Table { memory, delayed, ..Table::default() };
            table.memory.count(0);
        }
        was_tracking
    }

    /// Notes whether a tracking client is strict.
    pub fn set_strict(&self, client: u64, is_strict: bool) {
        let mut table = self.0.lock();
        if is_strict && table.trackers.contains_key(&client) {
            table.strict.insert(client);
        } else {
            table.strict.remove(&client);
        }
    }

    /// Notes whether the cluster's quorums are strict. A client that only listens does not learn of their changes.
    pub fn set_all_strict(&self, is_strict: bool) {
        self.0.lock().is_strict = is_strict;
    }

    /// Waits for changes that strict clients are to be told of, once [`Self::release`] is called.
    pub async fn next_delayed(&self) -> Vec<StoredChange> {
        let has_new = Arc::clone(&self.0.lock().delayed.has_new);
        has_new.notified().await;
        std::mem::take(&mut self.0.lock().delayed.new)
    }

    /// Tells the clients of a change that `is_readable`, or has waited for too long.
    pub fn release(&self, change: &StoredChange, is_readable: bool) {
        let mut table = self.0.lock();
        if is_readable {
            table.delayed.note_readable(&change.0, change.1);
        }
        for (client, _hold) in table.delayed.take(change) {
            table.send(client, Some(name_of(&change.0)));
        }
    }

    /// Lets messages and replies go on, although the invalidations of this change still wait.
    pub fn end_holds(&self, change: &StoredChange) {
        self.0.lock().delayed.end_holds(change);
    }

    /// Tells a client of a write that was stored here before it has read the key, and that this read may have missed.
    pub fn invalidate_when_readable(&self, client: u64, key: &[u8], version: Version) {
        let mut table = self.0.lock();
        // Otherwise a client that reads again after each invalidation would go on for as long as the write is undecided here.
        if !table.delayed.is_readable(key, version) {
            table.tell(client, key, Some(version));
        }
    }

    /// Invalidates at once those of these keys for which a client waits. It has written them, and must not find its old copies.
    pub fn invalidate_delayed<'k>(&self, client: u64, keys: impl Iterator<Item = &'k Bytes>) {
        let mut table = self.0.lock();
        for key in keys {
            if table.delayed.end_holds_of(client, key) {
                table.send(client, Some(name_of(key)));
            }
        }
    }

    /// Notes that a client is about to read a key.
    pub fn add_reader(&self, client: u64, key: &[u8]) {
        self.0.lock().add_reader(client, name_of(key));
    }

    /// Whether a client would be told of a change of this key.
    pub fn is_tracked(&self, client: u64, key: &[u8]) -> bool {
        let (table, name) = (self.0.lock(), name_of(key));
        table.has_prefix(client, name) || table.readers.get(name).is_some_and(|readers| readers.contains(&client))
    }

    /// Opens the window of a client, unless it is open.
    pub fn open_window(&self, client: u64) {
        let Table { windows, history, .. } = &mut *self.0.lock();
        windows.entry(client).or_insert_with(|| Window { since: history.now(), ..Window::default() });
    }

    /// Calls `serve`. What it changes on this thread is known to be the client's own change.
    pub fn as_writer<T>(client: u64, serve: impl FnOnce() -> T) -> T {
        struct Reset;
        impl Drop for Reset {
            fn drop(&mut self) {
                WRITER.set(None);
            }
        }
        WRITER.set(Some(client));
        let _reset = Reset;
        serve()
    }

    /// Applies what a client has done with a key within its window.
    pub fn apply(&self, client: u64, used: &KeyUse) {
        let (mut table, name) = (self.0.lock(), name_of(&used.key));
        let Some(window) = table.windows.get_mut(&client) else { return };
        window.used.push(used.key.clone());
        if used.accesses.contains(Accesses::READ_EARLIER) {
            table.add_reader(client, name);
        }
        if used.accesses.contains(Accesses::CHANGED) {
            table.history.expect(client, used);
            table.note_own_change(client, name);
        }
        if used.accesses.contains(Accesses::READ_LAST) {
            table.add_reader(client, name);
        }
    }

    /// Closes the window of a client, and tells it what has changed meanwhile.
    pub fn close_window(&self, client: u64) {
        let table = &mut *self.0.lock();
        let Some(Window { since, mut held, mut used, mut invalid, .. }) = table.windows.remove(&client) else { return };
        held.retain(|(key, state)| table.history.writer(key, || *state) != Some(client));
        used.retain(|key| table.history.has_news(client, key, since));
        let held = held.iter().map(|(key, state)| (key, state.map(|state| state.version)));
        for (key, version) in held.chain(used.iter().map(|key| (key, Some(Version::default())))) {
            if table.take_interest(client, name_of(key)) && !table.delay(client, key, version) {
                invalid.insert(key.slice_ref(name_of(key)));
            }
        }
        for name in &invalid {
            table.send(client, Some(name));
        }
    }

    /// Tells a client that it may have changed a key, unless it has NOLOOP.
    pub fn invalidate_own(&self, client: u64, key: &[u8]) {
        let mut table = self.0.lock();
        if table.trackers.get(&client).is_some_and(|tracker| !tracker.no_loop) {
            table.note_own_change(client, name_of(key));
        }
    }

    /// Tells the clients that a key has changed. It has a `state` if that was a write.
    pub fn invalidate(&self, key: &[u8], state: impl FnOnce() -> Option<KeyState>) {
        if Database::of(key).is_hidden() {
            return;
        }
        let (table, name, state) = (&mut *self.0.lock(), name_of(key), LazyCell::new(state));
        if !table.windows.is_empty() {
            table.history.note(key, *state);
        }
        if let Some(client) = WRITER.get()
            && let Some(state) = *state
        {
            table.history.attribute(client, key, state.version);
            table.note_own_change(client, name);
        }
        let writer = table.history.writer(key, || *state);
        let mut clients = table.take_readers(name);
        clients.extend(table.broadcast.iter().copied().filter(|&client| table.has_prefix(client, name)));
        for client in clients {
            let is_spared =
                writer == Some(client) || table.windows.get_mut(&client).is_some_and(|window| window.hold(key, *state));
            if !is_spared {
                let version = table.is_strict(client).then(|| Some(state.as_ref()?.version)).flatten();
                table.tell(client, key, version);
            } else if !table.broadcast.contains(&client) {
                table.add_reader(client, name);
            }
        }
    }

    /// Tells all clients to drop all that they have cached.
    pub fn invalidate_all(&self) {
        let mut table = self.0.lock();
        table.readers = BTreeMap::new();
        table.bytes = 0;
        table.memory.count(0);
        table.trackers.keys().for_each(|&client| table.send(client, None));
    }

    /// Has all tracking clients closed, which makes them drop their caches.
    pub fn close_all(&self, reason: FeedClosed) {
        self.0.lock().trackers.values().for_each(|tracker| tracker.feed.close(reason));
    }

    /// Tells a client that an invalidation has not reached this `receiver`, if it still redirects to it.
    pub fn report_broken(&self, client: u64, receiver: u64) {
        if let Some(Tracker { feed, redirect: Some(redirect), .. }) = self.0.lock().trackers.get(&client)
            && redirect.id == receiver
        {
            redirect.report_broken(feed);
        }
    }

    /// Whether an invalidation of a client has not reached the one to which it redirects.
    pub fn is_broken(&self, client: u64) -> bool {
        let table = self.0.lock();
        let redirect = table.trackers.get(&client).and_then(|tracker| tracker.redirect.as_ref());
        redirect.is_some_and(|redirect| redirect.is_broken.load(Ordering::Relaxed))
    }
}

impl Window {
    /// Holds back a change, if there is room.
    fn hold(&mut self, key: &[u8], state: Option<KeyState>) -> bool {
        self.held_bytes += ENTRY_BYTES + key.len();
        let has_room = self.held_bytes <= HELD_BYTES_MAX;
        self.held.extend(has_room.then(|| (Bytes::copy_from_slice(key), state)));
        has_room
    }
}

impl Table {
    fn add_reader(&mut self, client: u64, name: &[u8]) {
        let readers = self.readers.entry(Bytes::copy_from_slice(name)).or_default();
        if let Err(position) = readers.binary_search(&client) {
            self.bytes += READER_BYTES + if readers.is_empty() { ENTRY_BYTES + name.len() } else { 0 };
            readers.insert(position, client);
        }
        self.memory.count(self.bytes);
        while self.bytes > self.memory.bytes_max() {
            let behind = self.readers.range::<[u8], _>((Bound::Excluded(name), Bound::Unbounded));
            let Some(victim) = behind.chain(&self.readers).next().map(|(name, _)| name.clone()) else { break };
            for reader in self.take_readers(&victim) {
                self.send(reader, Some(&victim));
            }
        }
    }

    fn take_readers(&mut self, name: &[u8]) -> SmallVec<[u64; 2]> {
        let Some(mut readers) = self.readers.remove(name) else { return SmallVec::new() };
        self.bytes -= ENTRY_BYTES + name.len() + READER_BYTES * readers.len();
        self.memory.count(self.bytes);
        readers.retain(|client| !self.broadcast.contains(client));
        readers
    }

    fn has_prefix(&self, client: u64, name: &[u8]) -> bool {
        self.trackers.get(&client).is_some_and(|tracker| tracker.prefixes.iter().any(|prefix| name.starts_with(prefix)))
    }

    /// Whether a change of a name concerns a client. If it has read the name, the next change does not.
    fn take_interest(&mut self, client: u64, name: &[u8]) -> bool {
        if self.broadcast.contains(&client) {
            return self.has_prefix(client, name);
        }
        let Some(readers) = self.readers.get_mut(name) else { return false };
        let Ok(position) = readers.binary_search(&client) else { return false };
        readers.remove(position);
        self.bytes -= READER_BYTES;
        if readers.is_empty() {
            self.take_readers(name);
        }
        true
    }

    /// As in Redis, a client's own change ends the tracking of the name also with NOLOOP.
    fn note_own_change(&mut self, client: u64, name: &[u8]) {
        if self.take_interest(client, name) && self.trackers.get(&client).is_some_and(|tracker| !tracker.no_loop) {
            match self.windows.get_mut(&client) {
                Some(window) => window.invalid.extend([Bytes::copy_from_slice(name)]),
                None => self.send(client, Some(name)),
            }
        }
    }

    fn is_strict(&self, client: u64) -> bool {
        (self.is_strict || self.strict.contains(&client)) && !is_on(Mutation::InvalidationOvertakesWrite)
    }

    /// Has a strict client told of a write later. Returns whether it will be.
    fn delay(&mut self, client: u64, key: &[u8], version: Option<Version>) -> bool {
        let Some(version) = version.filter(|_| self.is_strict(client)) else { return false };
        let hold = self.trackers.get(&client).map(|tracker| tracker.feed.hold());
        self.delayed.add(client, key, version, hold)
    }

    /// Tells a client of a change, which has a version if it was a write.
    fn tell(&mut self, client: u64, key: &[u8], version: Option<Version>) {
        if !self.delay(client, key, version) {
            self.send(client, Some(name_of(key)));
        }
    }

    /// Invalidates a name, or all. In RESP2 that takes a redirect.
    fn send(&self, client: u64, name: Option<&[u8]>) {
        let Some(Tracker { feed, redirect, .. }) = self.trackers.get(&client) else { return };
        if let Some(redirect) = redirect {
            redirect.invalidate(name, feed);
        } else if feed.protocol() == Protocol::Resp3 {
            feed.push_invalidation(invalidation(name, Protocol::Resp3));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::OutputLimit;
    use crate::memory::cache::CACHE_BYTES_MAX;
    use crate::pubsub::meter::Unmetered;

    #[test]
    fn a_full_table_invalidates_keys_and_the_last_client_leaves_nothing() {
        let (tracking, feed) = (
            Tracking::default(),
            Arc::new(MessageFeed::new(1, Protocol::Resp3, OutputLimit::default(), Box::new(Unmetered))),
        );
        tracking
            .insert(1, Tracker { feed: Arc::clone(&feed), redirect: None, prefixes: BTreeSet::new(), no_loop: false });
        let name = |number: u8| vec![number; CACHE_BYTES_MAX / 8];
        (0..8).for_each(|number| tracking.add_reader(1, &name(number)));
        let is_first_invalidated = feed.take_all() == [invalidation(Some(&name(0)), Protocol::Resp3)];
        assert!(is_first_invalidated && tracking.0.lock().bytes <= CACHE_BYTES_MAX);
        assert!(tracking.remove(1));
        assert!(tracking.0.lock().readers.is_empty());
    }
}
