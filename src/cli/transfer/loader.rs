//! Writes keys to the cluster in batches.
//!
//! Each key is one command that states its whole value and an absolute expiry. So it may be repeated whatever became
//! of the first attempt, and an interrupted import leaves no partial value.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use super::client::Client;
use super::resp::{Reply, Request};
use super::summary::{Omissions, Summary, keys};
use super::{describe_key, failure};
use crate::cli::Failure;
use crate::codec::DecodeLimits;
use crate::rdb::{self, Entry, Item};
use crate::time::WallClock;
use crate::value::Kind;

/// How many databases a cluster has by default.
const DATABASES: u64 = 16;
const BATCH_KEYS_MAX: usize = 512;
const BATCH_BYTES_MAX: usize = 1 << 20;

/// What becomes of a key that the cluster already has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Mode {
    Keep,
    Replace,
    /// It is replaced, or deleted if the entry has expired or has no value.
    Mirror,
}

#[derive(Default)]
struct Batch {
    database: u64,
    requests: Vec<Request>,
    /// The key of each request, and the kind of its value unless it is deleted.
    keys: Vec<(Vec<u8>, Option<Kind>)>,
    bytes: usize,
}

pub(super) struct Loader {
    pub(super) cluster: Client,
    pub(super) summary: Summary,
    /// In [`Mode::Mirror`], the keys by database with a write whose outcome is unknown: a node that hangs may carry it
    /// out after later ones. Each fault adds one batch at most.
    pub(super) in_doubt: BTreeMap<u64, BTreeSet<Vec<u8>>>,
    /// How many databases the cluster has.
    pub(super) databases: u64,
    /// The node that was asked at the beginning, and how many keys it had evicted.
    evicted_before: (String, u64),
    omissions: Omissions,
    mode: Mode,
    skips_unsupported: bool,
    value_bytes_max: usize,
    batch: Batch,
    added: u64,
    done: u64,
}

impl Loader {
    pub(super) fn new(mut cluster: Client, mode: Mode, skips_unsupported: bool) -> Result<Self, Failure> {
        // A node closes the connection at a longer value, which would look like a fault.
        let limit = setting(&mut cluster, "proto-max-bulk-len")?;
        Ok(Self {
            databases: setting(&mut cluster, "databases")?.unwrap_or(DATABASES),
            evicted_before: evicted_keys(&mut cluster)?,
            cluster,
            summary: Summary::default(),
            in_doubt: BTreeMap::new(),
            omissions: Omissions::default(),
            mode,
            skips_unsupported,
            value_bytes_max: limit.unwrap_or(DecodeLimits::default().bulk_bytes_max),
            batch: Batch::default(),
            added: 0,
            done: 0,
        })
    }

    /// How many of the first entries need no more work.
    pub(super) fn done(&self) -> u64 {
        self.done
    }

    /// Adds an item to the batch, which is sent when it is full.
    pub(super) fn add(&mut self, item: Item) -> Result<(), Failure> {
        self.omissions.inspect(&item, self.databases);
        self.omissions.check(self.skips_unsupported)?;
        let Item::Entry(entry) = item else { return Ok(()) };
        let is_full = self.batch.keys.len() >= BATCH_KEYS_MAX || self.batch.bytes >= BATCH_BYTES_MAX;
        if is_full || entry.database != self.batch.database {
            self.flush()?;
            self.batch.database = entry.database;
        }
        if entry.database < self.databases {
            match self.write_request(&entry)? {
                Some((request, kind)) => self.push(request, entry.key, Some(kind)),
                None if self.mode == Mode::Mirror => self.push(Request::new(&[b"DEL", &entry.key]), entry.key, None),
                None => {}
            }
        }
        self.added += 1;
        Ok(())
    }

    /// Records something that is left out, and fails unless the user has allowed that.
    pub(super) fn omit(&mut self, what: String, key: Option<(u64, &[u8])>) -> Result<(), Failure> {
        self.omissions.add(what, key);
        self.omissions.check(self.skips_unsupported)
    }

    /// The request that writes the entry's value, if there is one to write.
    fn write_request(&mut self, entry: &Entry) -> Result<Option<(Request, Kind)>, Failure> {
        let Some(value) = &entry.content.value else { return Ok(None) };
        if entry.expires_at.is_some_and(|time| time <= WallClock::System.now()) {
            self.summary.expired += 1;
            return Ok(None);
        }
        let (value, time) = (value.as_ref(), entry.expires_at.map_or(0, |time| time.0).to_string());
        let payload;
        let mut words: Vec<&[u8]> = match value.as_string() {
            Some(text) if entry.expires_at.is_some() => vec![b"SET", &entry.key, text, b"PXAT", time.as_bytes()],
            Some(text) => vec![b"SET", &entry.key, text],
            None => {
                payload = rdb::dump(value);
                vec![b"RESTORE", &entry.key, time.as_bytes(), &payload, b"ABSTTL"]
            }
        };
        match (value.kind(), self.mode) {
            (Kind::String, Mode::Keep) => words.push(b"NX"),
            (Kind::String, _) | (_, Mode::Keep) => {}
            _ => words.push(b"REPLACE"),
        }
        if words.iter().any(|word| word.len() > self.value_bytes_max) {
            let what = format!("a value of more than {} bytes (max_value_bytes)", self.value_bytes_max);
            return self.omit(what, Some((entry.database, &entry.key))).map(|()| None);
        }
        Ok(Some((Request::new(&words), value.kind())))
    }

    fn push(&mut self, request: Request, key: Vec<u8>, kind: Option<Kind>) {
        self.batch.bytes += request.bytes.len();
        self.batch.requests.push(request);
        self.batch.keys.push((key, kind));
    }

    /// Returns when the cluster has acknowledged everything that was added.
    pub(super) fn flush(&mut self) -> Result<(), Failure> {
        let Batch { database, requests, keys, .. } = std::mem::take(&mut self.batch);
        let retries = self.cluster.retries;
        self.cluster.run(database, &requests, |index, replies| {
            let (key, kind) = &keys[index];
            match (&replies[0], kind) {
                (Reply::Simple(_), Some(kind)) => self.summary.add(*kind),
                (Reply::Integer(_), None) => {}
                (Reply::Null, _) => self.summary.existing += 1,
                (Reply::Error(text), _) if text.starts_with("BUSYKEY") => self.summary.existing += 1,
                (other, _) => {
                    return Err(failure(format!("cannot write {}: {}", describe_key(database, key), other.problem())));
                }
            }
            Ok(())
        })?;
        if self.mode == Mode::Mirror && self.cluster.retries > retries {
            self.in_doubt.entry(database).or_default().extend(keys.into_iter().map(|(key, _)| key));
        }
        self.done = self.added;
        Ok(())
    }

    /// Fails if the cluster has evicted keys since the import began, as far as the node that is asked tells.
    pub(super) fn check_eviction(&mut self) -> Result<(), Failure> {
        let ((node, count), (first_node, before)) = (evicted_keys(&mut self.cluster)?, &self.evicted_before);
        if node != *first_node || count <= *before {
            return Ok(());
        }
        Err(failure(format!(
            "the cluster has reached its maxmemory, and {node} has evicted {} meanwhile. To have all, raise maxmemory and import again.",
            keys(count - before)
        )))
    }

    /// The counts of keys, and the omissions.
    pub(super) fn report(&self) -> String {
        format!("Imported {}{}", self.summary, self.report_omissions())
    }

    pub(super) fn report_omissions(&self) -> String {
        if self.omissions.is_empty() { String::new() } else { format!("Left out as unsupported:\n{}", self.omissions) }
    }
}

/// A setting of the cluster; `None` if the user may not ask.
fn setting<T: FromStr>(cluster: &mut Client, name: &str) -> Result<Option<T>, Failure> {
    let words = cluster.call(0, &[b"CONFIG", b"GET", name.as_bytes()])?.into_strings();
    Ok(words.and_then(|words| str::from_utf8(words.get(1)?).ok()?.parse().ok()))
}

/// The node that replies, and how many keys it has evicted; none if the user may not ask.
fn evicted_keys(cluster: &mut Client) -> Result<(String, u64), Failure> {
    let info = cluster.call(0, &[b"INFO", b"stats"])?;
    let count = info.info_field("evicted_keys").and_then(|count| count.parse().ok());
    Ok((cluster.address().to_owned(), count.unwrap_or_default()))
}
