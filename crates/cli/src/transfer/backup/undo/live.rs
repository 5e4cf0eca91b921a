//! Reads the present states of keys, over several connections at a time.

use std::{fmt, thread};

use parking_lot::Mutex;
use ringkv_base::rdb::Payload;

use super::decision::Content;
use super::rule::State;
use crate::Failure;
use crate::connection::{Reply, Request};
use crate::transfer::backup::selection::Selection;
use crate::transfer::client::{Client, Target};
use crate::transfer::describe_key;
use crate::transfer::progress::{Progress, bar};
use crate::transfer::scan::{self, ExpiryQuery, unreadable};

/// While one connection waits for the disks, the others go on.
const CONNECTIONS: usize = 4;
/// Other clients of the keys of a batch wait while it is written, and any of their writes makes it begin again.
const BATCH_KEYS_MAX: usize = 512;
const BATCH_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct Key {
    pub(super) database: u64,
    pub(super) name: Vec<u8>,
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&describe_key(self.database, &self.name))
    }
}

/// A connection whose reads see every acknowledged write.
pub(super) fn connect(target: &Target) -> Result<Client, Failure> {
    let mut cluster = target.connect()?;
    cluster.raise_read_quorum()?;
    Ok(cluster)
}

/// Visits the chosen keys that the cluster has, each at least once.
pub(super) fn for_each_name(target: &Target, selection: &Selection, visit: &mut dyn FnMut(Key)) -> Result<(), Failure> {
    let mut cluster = connect(target)?;
    let mut progress = Progress::new();
    let mut count = 0;
    let databases = scan::databases(&mut cluster)?.into_iter().filter(|&(number, _)| selection.has_database(number));
    for (database, _) in databases {
        for pattern in selection.patterns() {
            let mut cursor = b"0".to_vec();
            loop {
                let names = scan::next_page(&mut cluster, database, &mut cursor, Some(pattern))?;
                for name in names.into_iter().filter(|name| selection.has(database, name)) {
                    visit(Key { database, name });
                    count += 1;
                }
                progress.show(|| format!("Scanning the cluster: {count} names match"));
                if cursor == b"0" {
                    break;
                }
            }
        }
    }
    Ok(())
}

/// Has `work` done for all items, in batches of one database. `describe` gives the database of an item and about its
/// size.
pub(super) fn in_batches<T: Sync>(
    target: &Target,
    (activity, items): (&str, &[T]),
    describe: impl Fn(&T) -> (u64, usize) + Sync,
    work: impl Fn(&mut Client, &[T]) -> Result<(), Failure> + Sync,
) -> Result<(), Failure> {
    let queue = Mutex::new((items, Progress::new()));
    let next_batch = || {
        let (rest, progress) = &mut *queue.lock();
        progress.show(|| format!("{activity} {}", bar((items.len() - rest.len()) as u64, items.len() as u64)));
        let (database, _) = describe(rest.first()?);
        let mut bytes = 0;
        let fits = |&(other, size): &(u64, usize)| {
            let has_room = other == database && bytes < BATCH_BYTES_MAX;
            bytes += size;
            has_room
        };
        let count = rest.iter().take(BATCH_KEYS_MAX).map(&describe).take_while(fits).count();
        rest.split_off(..count)
    };
    let run = || {
        let mut cluster = connect(target)?;
        // After a failure, the other connections take no further batch.
        std::iter::from_fn(next_batch)
            .try_for_each(|batch| work(&mut cluster, batch))
            .inspect_err(|_| queue.lock().0 = &[])
    };
    thread::scope(|scope| {
        let count = CONNECTIONS.min(items.len().div_ceil(BATCH_KEYS_MAX));
        let threads: Vec<_> = (0..count).map(|_| scope.spawn(run)).collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("a batch does not panic"))
    })
}

/// Visits the states of keys of one database, with their positions.
pub(super) fn read(
    cluster: &mut Client,
    keys: &[&Key],
    visit: &mut dyn FnMut(usize, Option<Content>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let requests: Vec<_> = keys.iter().map(|key| request_for(key)).collect();
    cluster.run(keys[0].database, &requests, |position, replies| visit(position, content_in(keys[position], replies)?))
}

/// Asks for the value and the expiry of a key. A key that is written between the two is decided again before its write.
pub(super) fn request_for(key: &Key) -> Request {
    Request::new(&[b"DUMP", &key.name]).and(&[ExpiryQuery::Absolute.command(), &key.name])
}

/// What the replies to [`request_for`] say of a key.
pub(super) fn content_in(Key { database, name }: &Key, replies: Vec<Reply>) -> Result<Option<Content>, Failure> {
    match &replies[..] {
        [Reply::Null, Reply::Integer(_)] | [Reply::Bulk(_), Reply::Integer(-2)] => Ok(None),
        [Reply::Bulk(payload), Reply::Integer(expiry)] => {
            let decoded = Payload::parse(payload).and_then(Payload::decode);
            let value = decoded.map_err(|error| unreadable(*database, name, error))?.value;
            Ok(value.map(|value| State { value, expires_at: ExpiryQuery::Absolute.expiry(*expiry) }))
        }
        _ => Err(unreadable(*database, name, Reply::Array(replies).problem())),
    }
}
