//! Reads every key and library of a running server once: with SCAN and DUMP, or with the CAPTURE or SYNC of ringkv.

use ringkv_base::rdb::{Entry, Item, Payload};
use ringkv_base::time::{UnixMs, WallClock};
use ringkv_base::value::Kind;

use super::capture::{Capture, CaptureError, Export, Exported};
use super::client::Client;
use super::loader::DATABASES;
use super::progress::{self, Progress, Warnings};
use super::seen::Seen;
use super::snapshot::{Snapshot, SnapshotError};
use super::summary::{Omissions, keys};
use super::{describe_key, failure, indexes, libraries};
use crate::Failure;
use crate::connection::{Reply, Request};

const PAGE_KEYS: &[u8] = b"256";
/// Most keys do not match a pattern, and none is read with its page.
const MATCHED_PAGE_KEYS: &[u8] = b"2048";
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
        Ok(Item::Entry(Entry::new(self.database, self.key.to_vec(), self.expires_at, content)))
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

/// The number of keys in all databases.
pub(super) fn count_keys(server: &mut Client) -> Result<u64, Failure> {
    Ok(databases(server)?.iter().map(|&(_, keys)| keys).sum())
}

/// A copy of all keys of a server. It visits each key that exists all the time exactly once, and the others at most once.
pub(super) struct Scan<'a> {
    server: &'a mut Client,
    databases: Vec<(u64, u64)>,
    seen: Seen,
    warnings: &'a Warnings,
}

impl<'a> Scan<'a> {
    /// Fails if the server has keys in databases that cannot be selected: a node keeps them when its setting is lowered.
    pub(super) fn new(server: &'a mut Client, warnings: &'a Warnings) -> Result<Self, Failure> {
        let (databases, info) = (databases(server)?, server.call(0, &[b"INFO", b"keyspace"])?);
        let address = server.address();
        let lines = info.text().unwrap_or_default().lines();
        let last = lines.filter_map(|line| line.strip_prefix("db")?.split_once(':')?.0.parse::<usize>().ok()).max();
        if let Some(last) = last.filter(|&last| last >= databases.len()) {
            return Err(failure(format!(
                "{address} has keys in database {last}, which it does not let clients select; raise its setting `databases`"
            )));
        }
        if let Some(refusal) = info.error().filter(|_| (databases.len() as u64) < DATABASES) {
            warnings.add_missing(format!(
                "keys above database {} would be missed, and {address} does not tell whether it has any ({refusal})",
                databases.len() - 1
            ));
        }
        Ok(Self { server, databases, seen: Seen::default(), warnings })
    }

    /// The databases that have keys.
    pub(super) fn used_databases(&self) -> Vec<u64> {
        self.databases.iter().filter(|(_, size)| *size > 0).map(|(database, _)| *database).collect()
    }

    /// About how many keys there are.
    pub(super) fn total(&self) -> u64 {
        self.databases.iter().map(|(_, size)| size).sum()
    }

    /// Visits the keys that a ringkv cluster had at one moment. If that fails, [`Self::read_cluster`] can visit the rest.
    pub(super) fn read_moment(&mut self, pause_ms_max: u32, export: Export<'_>) -> Result<(), CaptureError> {
        const ADVICE: &str = "if the nodes are slow or far apart, raise --max-pause";
        let (mut capture, libraries) = match Capture::snapshot(self.server, pause_ms_max) {
            Err(CaptureError::Failed(_)) if let Some(obstacle) = &self.server.obstacle => {
                return Err(CaptureError::Refused(format!("{obstacle}; {ADVICE}")));
            }
            begun => begun?,
        };
        let read = || {
            for source in libraries {
                if self.seen.is_new_library(&source) {
                    export(Exported::Item(Item::Library(source)))?;
                }
            }
            let indexes = indexes::of_cluster(self.server)?.into_iter().map(Item::Index);
            indexes.filter(|index| self.seen.is_new_item(index)).map(Exported::Item).try_for_each(&mut *export)?;
            while let Some(page) = capture.next_page(self.server, None)? {
                for entry in &page {
                    if let Some(exported) = entry.exported()?
                        && self.seen.is_new(entry.database(), entry.name())
                    {
                        export(exported)?;
                    }
                }
            }
            Ok(())
        };
        let outcome = read();
        capture.close(self.server);
        outcome
    }

    /// Visits the keys of a ringkv cluster, which its node sends as one file. That costs the nodes one pass, whereas SCAN
    /// costs them one for each database. SCAN reads the rest if the node refuses or fails, since it can be continued.
    pub(super) fn read_cluster(mut self, visit: &mut dyn FnMut(Item) -> Result<(), Failure>) -> Result<(), Failure> {
        let outcome = match Snapshot::of_ringkv(self.server.endpoint()) {
            Ok(snapshot) => snapshot.read(&mut |item| if self.seen.is_new_item(&item) { visit(item) } else { Ok(()) }),
            Err(error) => Err(SnapshotError::Interrupted(error.to_string())),
        };
        match outcome {
            Ok(_) => Ok(()),
            Err(SnapshotError::Interrupted(reason)) => {
                let address = self.server.address();
                progress::note(format!("SYNC at {address}: {reason}; going on with SCAN, which takes longer"));
                self.read_server(visit)
            }
            Err(SnapshotError::Failed(failure)) => Err(failure),
        }
    }

    /// Visits the keys of any server, with SCAN and DUMP.
    pub(super) fn read_server(mut self, visit: &mut dyn FnMut(Item) -> Result<(), Failure>) -> Result<(), Failure> {
        for source in libraries::read(self.server, self.warnings)? {
            if self.seen.is_new_library(&source) {
                visit(Item::Library(source))?;
            }
        }
        let indexes = indexes::read(self.server, self.warnings)?.into_iter().map(Item::Index);
        indexes.filter(|index| self.seen.is_new_item(index)).try_for_each(&mut *visit)?;
        let query = ExpiryQuery::of(self.server)?;
        if self.databases.len() as u64 == DATABASES_MAX {
            self.warnings.add_missing(format!("only the first {DATABASES_MAX} databases are read"));
        }
        // DBSIZE asks a single replica, so a database that seems empty is scanned as well.
        for (database, _) in std::mem::take(&mut self.databases) {
            let mut cursor = b"0".to_vec();
            loop {
                let mut keys = next_page(self.server, database, &mut cursor, None)?;
                keys.retain(|key| self.seen.is_new(database, key));
                dump_keys(self.server, database, keys, query, &mut |dumped| visit(dumped.decode()?))?;
                if cursor == b"0" {
                    break;
                }
            }
        }
        Ok(())
    }
}

/// Adds the keys of a server whose types ringkv lacks to `omissions`, without reading any value. The error is that of a server
/// which does not tell the types.
pub(super) fn find_foreign_types(
    server: &mut Client,
    omissions: &mut Omissions,
) -> Result<Result<(), String>, Failure> {
    let (mut progress, mut count, mut refusal) = (Progress::new(), 0, None);
    for (database, _) in databases(server)?.into_iter().filter(|&(_, size)| size > 0) {
        let mut cursor = b"0".to_vec();
        loop {
            let names = next_page(server, database, &mut cursor, None)?;
            let requests: Vec<_> = names.iter().map(|key| Request::new(&[b"TYPE", key])).collect();
            server.run(database, &requests, |index, replies| {
                match &replies[0] {
                    Reply::Simple(name) if name == "none" || Kind::named(name).is_some() => {}
                    Reply::Simple(name) => {
                        omissions.add(format!("a value of the type {name}"), Some((database, &names[index])));
                    }
                    other => refusal = Some(other.problem().to_owned()),
                }
                Ok(())
            })?;
            if let Some(refusal) = refusal {
                return Ok(Err(refusal));
            }
            count += names.len() as u64;
            progress.show(|| format!("Checking: {}", keys(count)));
            if cursor == b"0" {
                break;
            }
        }
    }
    Ok(Ok(()))
}

/// The next names of a SCAN, or those of them that match a pattern.
pub(super) fn next_page(
    server: &mut Client,
    database: u64,
    cursor: &mut Vec<u8>,
    pattern: Option<&[u8]>,
) -> Result<Vec<Vec<u8>>, Failure> {
    let mut words = vec![&b"SCAN"[..], cursor, b"COUNT"];
    match pattern {
        Some(pattern) => words.extend([MATCHED_PAGE_KEYS, b"MATCH", pattern]),
        None => words.push(PAGE_KEYS),
    }
    let mut reply = server.call(database, &words)?;
    if let Reply::Array(parts) = &mut reply
        && let (Some(keys), Some(Reply::Bulk(next))) = (parts.pop().and_then(Reply::into_strings), parts.pop())
    {
        *cursor = next;
        return Ok(keys);
    }
    Err(server.unexpected("SCAN", &reply))
}

/// The expiry is read before and after the value, so that a value is not paired with the expiry of another write. A
/// transaction would contend with the cluster's writers.
pub(super) fn dump_keys(
    server: &mut Client,
    database: u64,
    mut keys: Vec<Vec<u8>>,
    query: ExpiryQuery,
    visit: &mut dyn FnMut(&Dumped<'_>) -> Result<(), Failure>,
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
