//! Reads every key of a running server with SCAN and DUMP.

use std::collections::HashSet;

use ring::digest::{SHA256, digest};

use super::client::Client;
use super::progress::{Progress, bar};
use super::resp::{Reply, Request};
use super::{describe_key, failure, summary};
use crate::cli::Failure;
use crate::rdb::{Entry, Item, Payload};
use crate::time::{UnixMs, WallClock};

const PAGE_KEYS: &[u8] = b"256";
/// How often a key is read whose expiry changes meanwhile.
const ATTEMPTS_MAX: usize = 4;
/// Ends the search for databases at a proxy that accepts any SELECT.
const DATABASES_MAX: u64 = 1 << 16;

/// A key as a server has dumped it.
pub(super) struct Dumped<'a> {
    pub(super) database: u64,
    pub(super) key: &'a [u8],
    pub(super) expires_at: Option<UnixMs>,
    pub(super) payload: &'a [u8],
}

impl Dumped<'_> {
    pub(super) fn decode(&self) -> Result<Item, Failure> {
        let content = Payload::parse(self.payload).and_then(Payload::decode);
        let content = content.map_err(|error| unreadable(self.database, self.key, error))?;
        Ok(Item::Entry(Entry { database: self.database, key: self.key.to_vec(), expires_at: self.expires_at, content }))
    }
}

pub(super) fn unreadable(database: u64, key: &[u8], reason: impl std::fmt::Display) -> Failure {
    failure(format!("cannot read {}: {reason}", describe_key(database, key)))
}

/// How a server tells when a key expires. Before Redis 7 there is only the time that is left.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ExpiryQuery {
    Absolute,
    Relative,
}

impl ExpiryQuery {
    pub(super) fn of(server: &mut Client) -> Result<Self, Failure> {
        let reply = server.call(0, &[Self::Absolute.command(), b""])?;
        Ok(if reply.problem().starts_with("ERR") { Self::Relative } else { Self::Absolute })
    }

    pub(super) fn command(self) -> &'static [u8] {
        match self {
            Self::Absolute => b"PEXPIRETIME",
            Self::Relative => b"PTTL",
        }
    }

    /// The expiry that a reply states. That of a missing key is in the past.
    pub(super) fn expiry(self, reply: i64) -> Option<UnixMs> {
        let origin = if self == Self::Relative { WallClock::System.now().0 } else { 0 };
        (reply != -1).then(|| UnixMs(u64::try_from(reply).map_or(0, |ms| origin + ms)))
    }

    /// Whether two successive replies can be about the same expiry.
    fn is_unchanged(self, before: i64, after: i64) -> bool {
        before == after || self == Self::Relative && (0..before).contains(&after)
    }
}

/// The server's databases, each with its approximate number of keys.
pub(super) fn databases(server: &mut Client) -> Result<Vec<(u64, u64)>, Failure> {
    let mut sizes = Vec::new();
    for database in 0..DATABASES_MAX {
        if !server.has_database(database)? {
            break;
        }
        match server.call(database, &[b"DBSIZE"])? {
            Reply::Integer(size) => sizes.push((database, size.unsigned_abs())),
            other => return Err(server.unexpected("DBSIZE", &other)),
        }
    }
    Ok(sizes)
}

/// Fails if the server has keys beyond its first `count` databases: a node keeps them when its setting is lowered.
fn check_none_hidden(server: &mut Client, count: usize) -> Result<(), Failure> {
    // Not every user may ask.
    let Reply::Bulk(info) = server.call(0, &[b"INFO", b"keyspace"])? else { return Ok(()) };
    let info = String::from_utf8_lossy(&info);
    let numbers = info.lines().filter_map(|line| line.strip_prefix("db")?.split_once(':')?.0.parse::<usize>().ok());
    match numbers.max().filter(|&last| last >= count) {
        None => Ok(()),
        Some(last) => Err(failure(format!(
            "{} has keys in database {last}, which it does not let clients select; raise its setting `databases`",
            server.address()
        ))),
    }
}

/// Visits each key that exists all the time exactly once, and the others at most once.
///
/// SCAN may repeat keys, so a digest of 16 bytes is kept for each key of the current database.
pub(super) fn for_each_key(
    server: &mut Client,
    mut visit: impl FnMut(&Dumped<'_>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let (query, databases) = (ExpiryQuery::of(server)?, databases(server)?);
    check_none_hidden(server, databases.len())?;
    let total = databases.iter().map(|(_, size)| size).sum();
    let (mut progress, mut done) = (Progress::new(), 0);
    // DBSIZE asks a single replica, so a database that seems empty is scanned as well.
    for (database, _) in databases {
        let mut seen: HashSet<[u8; 16]> = HashSet::new();
        let mut cursor = b"0".to_vec();
        loop {
            let mut keys = next_page(server, database, &mut cursor)?;
            keys.retain(|key| digest(&SHA256, key).as_ref().first_chunk().is_some_and(|digest| seen.insert(*digest)));
            done += keys.len() as u64;
            dump_keys(server, database, keys, query, &mut visit)?;
            progress.show(|| format!("Copying {} {}", bar(done, total), summary::keys(done)));
            if cursor == b"0" {
                break;
            }
        }
    }
    Ok(())
}

fn next_page(server: &mut Client, database: u64, cursor: &mut Vec<u8>) -> Result<Vec<Vec<u8>>, Failure> {
    let mut reply = server.call(database, &[b"SCAN", cursor, b"COUNT", PAGE_KEYS])?;
    if let Reply::Array(parts) = &mut reply
        && let (Some(keys), Some(Reply::Bulk(next))) = (parts.pop().and_then(Reply::into_strings), parts.pop())
    {
        *cursor = next;
        return Ok(keys);
    }
    Err(server.unexpected("SCAN", &reply))
}

/// The expiry is read before and after the value, so that a value is not paired with the expiry of another write. A
/// transaction would contend with the cluster's writers, and the first release has none.
fn dump_keys(
    server: &mut Client,
    database: u64,
    mut keys: Vec<Vec<u8>>,
    query: ExpiryQuery,
    visit: &mut impl FnMut(&Dumped<'_>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    for attempt in 1..=ATTEMPTS_MAX {
        let request =
            |key: &Vec<u8>| Request::new(&[query.command(), key]).and(&[b"DUMP", key]).and(&[query.command(), key]);
        let mut changed = Vec::new();
        server.run(database, &keys.iter().map(request).collect::<Vec<_>>(), |index, replies| {
            let key = &keys[index];
            match replies[..] {
                [_, Reply::Null, _] => {}
                [Reply::Integer(before), Reply::Bulk(ref payload), Reply::Integer(after)] => {
                    if query.is_unchanged(before, after) || attempt == ATTEMPTS_MAX {
                        return visit(&Dumped { database, key, expires_at: query.expiry(after), payload });
                    }
                    changed.push(key.clone());
                }
                _ => return Err(unreadable(database, key, Reply::Array(replies).problem())),
            }
            Ok(())
        })?;
        keys = changed;
    }
    Ok(())
}
