//! The table of CLIENT TRACKING: which clients may have cached which keys, and the messages that invalidate them.
//!
//! The store reports each change under the lock of its slot, and a key enters the table before it is read. So a client
//! that has read an old value is told, and its next read at this node finds the new one. As in Redis, the table has
//! names, whatever their database.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use smallvec::SmallVec;

use super::MessageFeed;
use crate::codec::{Protocol, reply};
use crate::database::{Database, name_of};

/// The channel to which a client subscribes in order to get the invalidations of others.
pub const INVALIDATION_CHANNEL: &[u8] = b"__redis__:invalidate";

/// The memory of the table. Beyond it, keys are invalidated although they have not changed.
const TABLE_BYTES_MAX: usize = 64 << 20;
/// What an entry takes beside its name, and for each client.
const ENTRY_BYTES: usize = 80;
const READER_BYTES: usize = size_of::<u64>();
/// The longest key and value together that NOLOOP recognizes when they reach the store later.
const OWN_WRITE_BYTES_MAX: usize = 64 << 10;

thread_local! {
    /// The client with NOLOOP whose command this thread is serving.
    static WRITER: Cell<Option<u64>> = const { Cell::new(None) };
}

/// How a client is told of changes.
#[derive(Debug)]
pub struct Tracker {
    /// Its own messages.
    pub feed: Arc<MessageFeed>,
    /// The client that is told in its place.
    pub redirect: Option<u64>,
    /// It is told of all names that begin with one of these, whether it has read them or not.
    pub prefixes: BTreeSet<Bytes>,
}

/// The tracking clients of a node, and their keys.
#[derive(Debug, Default)]
pub struct Tracking(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    trackers: HashMap<u64, Tracker>,
    /// The trackers that have prefixes.
    broadcast: BTreeSet<u64>,
    /// The subscribers of [`INVALIDATION_CHANNEL`].
    receivers: HashMap<u64, Arc<MessageFeed>>,
    /// The clients that have read each name, in ascending order. Some may have left.
    readers: BTreeMap<Bytes, SmallVec<[u64; 2]>>,
    bytes: usize,
    /// The key and the string that a client with NOLOOP is writing.
    own_writes: HashMap<u64, (Vec<u8>, Vec<u8>)>,
}

impl Tracking {
    /// The clients that track keys, and those that receive their invalidations.
    pub fn clients(&self) -> BTreeSet<u64> {
        self.0
            .lock()
            .trackers
            .iter()
            .flat_map(|(&client, tracker)| [client, tracker.redirect.unwrap_or(client)])
            .collect()
    }

    /// Returns whether the client is new.
    pub(crate) fn insert(&self, client: u64, tracker: Tracker) -> bool {
        let mut table = self.0.lock();
        table.broadcast.extend((!tracker.prefixes.is_empty()).then_some(client));
        table.own_writes.remove(&client);
        table.trackers.insert(client, tracker).is_none()
    }

    /// Returns whether the client was tracking.
    pub(crate) fn remove(&self, client: u64) -> bool {
        let mut table = self.0.lock();
        table.broadcast.remove(&client);
        table.own_writes.remove(&client);
        let was_tracking = table.trackers.remove(&client).is_some();
        if table.trackers.is_empty() {
            (table.readers, table.bytes) = (BTreeMap::new(), 0);
        }
        was_tracking
    }

    /// Notes that a client has subscribed to [`INVALIDATION_CHANNEL`] with this feed, or has unsubscribed.
    pub fn set_receiver(&self, client: u64, feed: Option<&Arc<MessageFeed>>) {
        let receivers = &mut self.0.lock().receivers;
        match feed {
            Some(feed) => receivers.insert(client, Arc::clone(feed)),
            None => receivers.remove(&client),
        };
    }

    /// Notes that a client is about to read a key.
    pub fn add_reader(&self, client: u64, key: &[u8]) {
        let (table, name) = (&mut *self.0.lock(), name_of(key));
        let readers = table.readers.entry(Bytes::copy_from_slice(name)).or_default();
        if let Err(position) = readers.binary_search(&client) {
            table.bytes += READER_BYTES + if readers.is_empty() { ENTRY_BYTES + name.len() } else { 0 };
            readers.insert(position, client);
        }
        while table.bytes > TABLE_BYTES_MAX {
            let behind = table.readers.range::<[u8], _>((Bound::Excluded(name), Bound::Unbounded));
            let Some(victim) = behind.chain(&table.readers).next().map(|(name, _)| name.clone()) else { break };
            for reader in table.take_readers(&victim) {
                table.send(reader, Some(&victim));
            }
        }
    }

    /// Before each command of a client with NOLOOP: notes the key and the string that it writes, if any. The client is not
    /// told when they reach the store.
    pub fn expect_write(&self, client: u64, written: Option<(&[u8], &[u8])>) {
        let own_writes = &mut self.0.lock().own_writes;
        match written.filter(|(key, value)| key.len() + value.len() <= OWN_WRITE_BYTES_MAX) {
            Some((key, value)) => own_writes.insert(client, (key.to_vec(), value.to_vec())),
            None => own_writes.remove(&client),
        };
    }

    /// Calls `serve`, of whose changes the client is not told.
    pub fn without_loop<T>(client: u64, serve: impl FnOnce() -> T) -> T {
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

    /// Tells the clients that a key has changed, to `string` if it now holds one.
    pub(crate) fn invalidate(&self, key: &[u8], string: Option<&[u8]>) {
        if Database::of(key) == Database::INTERNAL {
            return;
        }
        let (mut table, name) = (self.0.lock(), name_of(key));
        let mut clients = table.take_readers(name);
        let has_prefix = |client: &u64| table.trackers[client].prefixes.iter().any(|prefix| name.starts_with(prefix));
        clients.extend(table.broadcast.iter().copied().filter(has_prefix));
        for client in clients {
            if table.own_writes.get(&client).is_some_and(|own| own.0 == key && Some(&*own.1) == string) {
                table.own_writes.remove(&client);
            } else if WRITER.get() != Some(client) {
                table.send(client, Some(name));
            }
        }
    }

    /// Tells all clients to drop all that they have cached.
    pub(crate) fn invalidate_all(&self) {
        let mut table = self.0.lock();
        (table.readers, table.bytes) = (BTreeMap::new(), 0);
        table.trackers.keys().for_each(|&client| table.send(client, None));
    }
}

impl Table {
    fn take_readers(&mut self, name: &[u8]) -> SmallVec<[u64; 2]> {
        let Some(mut readers) = self.readers.remove(name) else { return SmallVec::new() };
        self.bytes -= ENTRY_BYTES + name.len() + READER_BYTES * readers.len();
        readers.retain(|client| !self.broadcast.contains(client));
        readers
    }

    /// Invalidates a name, or all. In RESP2 only a subscriber can be told.
    fn send(&self, client: u64, name: Option<&[u8]>) {
        let Some(Tracker { feed, redirect, .. }) = self.trackers.get(&client) else { return };
        if let Some(receiver) = redirect.and_then(|receiver| self.receivers.get(&receiver)) {
            receiver.push_with(|protocol| invalidation(name, protocol));
        } else if feed.protocol() == Protocol::Resp3 {
            feed.push(redirect.map_or_else(|| invalidation(name, Protocol::Resp3), broken_redirect));
        }
    }
}

fn invalidation(name: Option<&[u8]>, protocol: Protocol) -> Bytes {
    let mut out = Vec::new();
    let head: &[&[u8]] =
        if protocol == Protocol::Resp2 { &[b"message", INVALIDATION_CHANNEL] } else { &[b"invalidate"] };
    reply::push(&mut out, protocol, head.len() + 1);
    for word in head {
        reply::bulk(&mut out, word);
    }
    match name {
        Some(name) => {
            reply::array(&mut out, 1);
            reply::bulk(&mut out, name);
        }
        None => reply::null(&mut out, protocol),
    }
    out.into()
}

fn broken_redirect(receiver: u64) -> Bytes {
    let mut out = Vec::new();
    reply::push(&mut out, Protocol::Resp3, 2);
    reply::bulk(&mut out, b"tracking-redir-broken");
    reply::integer(&mut out, receiver.cast_signed());
    out.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::OutputLimit;

    #[test]
    fn a_full_table_invalidates_keys_and_the_last_client_leaves_nothing() {
        let (tracking, feed) =
            (Tracking::default(), Arc::new(MessageFeed::new(1, Protocol::Resp3, OutputLimit::default())));
        tracking.insert(1, Tracker { feed: Arc::clone(&feed), redirect: None, prefixes: BTreeSet::new() });
        let name = |number: u8| vec![number; TABLE_BYTES_MAX / 8];
        (0..8).for_each(|number| tracking.add_reader(1, &name(number)));
        let is_first_invalidated = feed.take_all() == [invalidation(Some(&name(0)), Protocol::Resp3)];
        assert!(is_first_invalidated && tracking.0.lock().bytes <= TABLE_BYTES_MAX);
        assert!(tracking.remove(1));
        assert!(tracking.0.lock().readers.is_empty());
    }
}
