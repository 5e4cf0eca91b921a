//! Writes keys to the cluster in batches.
//!
//! Each key is one command that states its whole value and an absolute expiry. So it may be repeated whatever became
//! of the first attempt, and an interrupted import leaves no partial value. A large value goes through `upload.rs`.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use ringkv_base::codec::DecodeLimits;
use ringkv_base::rdb::{self, Entry, IndexDefinition, Item, Payload};
use ringkv_base::time::WallClock;
use ringkv_base::value::{Kind, StringRef, Value, ValueRef};

use super::client::Client;
use super::progress::Warnings;
use super::scan::unreadable;
use super::summary::{Omissions, Summary};
use super::upload::{self, Joined, Outcome, Upload};
use super::{describe_key, failure, indexes, libraries};
use crate::Failure;
use crate::connection::{Reply, Request};

/// How many databases a cluster has by default.
pub(super) const DATABASES: u64 = 16;
const BATCH_KEYS_MAX: u64 = 512;
const BATCH_BYTES_MAX: usize = 1 << 20;

/// What becomes of a key that the cluster already has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Mode {
    Keep,
    Replace,
    /// It is replaced, or deleted if the entry has expired or has no value.
    Mirror,
}

/// What a cluster can keep.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    pub(super) databases: u64,
    pub(super) value_bytes_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { databases: DATABASES, value_bytes_max: DecodeLimits::default().bulk_bytes_max }
    }
}

impl Limits {
    /// Those of a cluster; the default ones if the user may not ask.
    pub(super) fn of(cluster: &mut Client) -> Result<Self, Failure> {
        let default = Self::default();
        Ok(Self {
            databases: setting(cluster, "databases")?.unwrap_or(default.databases),
            value_bytes_max: setting(cluster, "proto-max-bulk-len")?.unwrap_or(default.value_bytes_max),
        })
    }

    /// Whether the operator has lowered the limit for values. Parts must not get around that.
    pub(super) fn keeps_large_values_out(self) -> bool {
        self.value_bytes_max < Self::default().value_bytes_max
    }

    /// The argument that carries `value`: a string itself, or a payload for RESTORE. The error describes one that is too
    /// long, at which a node would close the connection.
    pub(super) fn encode<'a>(self, key: &[u8], value: ValueRef<'a>) -> Result<Cow<'a, [u8]>, String> {
        let argument = value.as_string().map_or_else(|| rdb::dump(value).into(), StringRef::to_bytes);
        match argument.len().max(key.len()) <= self.value_bytes_max {
            true => Ok(argument),
            false => Err(format!("a value of more than {} bytes (max_value_bytes)", self.value_bytes_max)),
        }
    }
}

/// The writes to one database that are not sent yet.
#[derive(Default)]
struct Batch {
    requests: Vec<Request>,
    /// The key of each request, and the kind of its value unless it is deleted.
    keys: Vec<(Vec<u8>, Option<Kind>)>,
}

/// What becomes of the parts of a large value.
enum Destination {
    Cluster(Upload),
    /// The cluster has to get the value whole.
    Memory(Joined),
    /// The cluster keeps the value that it has.
    Existing,
    /// The key has expired or cannot be kept, so only its last part is looked at.
    Nowhere,
}

pub(super) struct Loader {
    pub(super) cluster: Client,
    pub(super) summary: Summary,
    /// In [`Mode::Mirror`], the keys by database with a write whose outcome is unknown: a node that hangs may carry it
    /// out after later ones. Each fault adds one batch at most.
    pub(super) in_doubt: BTreeMap<u64, BTreeSet<Vec<u8>>>,
    pub(super) limits: Limits,
    pub(super) omissions: Omissions,
    pub(super) mode: Mode,
    skips_unsupported: bool,
    /// By database, since the keys of a backup change between the databases all the time.
    batches: BTreeMap<u64, Batch>,
    batched_bytes: usize,
    /// Set between the first and the last part of a large value.
    large: Option<Destination>,
    added: u64,
    done: u64,
}

impl Loader {
    pub(super) fn new(mut cluster: Client, mode: Mode, skips_unsupported: bool) -> Result<Self, Failure> {
        Ok(Self {
            limits: Limits::of(&mut cluster)?,
            cluster,
            summary: Summary::default(),
            in_doubt: BTreeMap::new(),
            omissions: Omissions::default(),
            mode,
            skips_unsupported,
            batches: BTreeMap::new(),
            batched_bytes: 0,
            large: None,
            added: 0,
            done: 0,
        })
    }

    /// How many of the first entries need no more work.
    pub(super) fn done(&self) -> u64 {
        self.done
    }

    /// Forgets the counts, since all items are going to be added once more.
    pub(super) fn begin_again(&mut self) {
        self.summary = Summary::default();
        self.omissions = Omissions::default();
        self.added = 0;
        self.done = 0;
    }

    /// Adds an item to the batches, which are sent when they are full.
    pub(super) fn add(&mut self, item: Item) -> Result<(), Failure> {
        match item {
            Item::Library(source) => return self.add_library(&source),
            Item::Index(index) => return self.add_index(index),
            Item::Entry(_) | Item::Part(_) | Item::Unsupported(_) => {}
        }
        self.omissions.inspect(&item, self.limits.databases);
        self.omissions.check(self.skips_unsupported)?;
        let (Item::Entry(entry) | Item::Part(entry)) = item else { return Ok(()) };
        let is_large = |value: &Value| value.as_ref().byte_len() > 2 * rdb::FIRST_PART_BYTES;
        let added = match &entry.content.value {
            _ if !entry.is_whole() => self.add_part(entry),
            Some(value) if is_large(value) && value.as_ref().kind() != Kind::Json => self.divide(&entry, value),
            _ => self.add_whole(entry),
        };
        if added.is_err()
            && let Some(Destination::Cluster(upload)) = self.large.take()
        {
            upload.abandon(&mut self.cluster);
        }
        added
    }

    /// Adds a large value that a server has sent whole, in parts.
    fn divide(&mut self, entry: &Entry, value: &Value) -> Result<(), Failure> {
        let payload = rdb::dump(value.as_ref());
        let unreadable = |error| unreadable(entry.database, &entry.key, error);
        let add = |part, earlier| self.add_part(entry.with_part(part, earlier));
        let (content, earlier) =
            Payload::parse(&payload).map_err(unreadable)?.decode_in_parts(add)?.map_err(unreadable)?;
        let last = Entry { earlier, ..Entry::new(entry.database, entry.key.clone(), entry.expires_at, content) };
        if last.is_whole() { self.add_whole(last) } else { self.add_part(last) }
    }

    /// Adds one part of a large value.
    fn add_part(&mut self, mut entry: Entry) -> Result<(), Failure> {
        if entry.earlier.count == 0 {
            self.large = Some(self.destination_for(&entry)?);
        }
        match &mut self.large {
            None => return Err(upload::unwritten(&entry, "its first part is missing")),
            Some(Destination::Cluster(upload)) => upload.append(&mut self.cluster, &entry)?,
            Some(Destination::Memory(parts)) => {
                let Some(whole) = parts.add(entry)? else { return Ok(()) };
                self.large = None;
                return self.add_whole(whole);
            }
            Some(Destination::Existing | Destination::Nowhere) => {}
        }
        if entry.has_more {
            return Ok(());
        }
        let retries = self.cluster.retries;
        let outcome = match &self.large {
            Some(Destination::Cluster(upload)) => upload.finish(&mut self.cluster, &entry, self.mode != Mode::Keep)?,
            Some(Destination::Existing) => Outcome::Existing,
            _ => Outcome::Expired,
        };
        self.large = None;
        if self.mode == Mode::Mirror && self.cluster.retries > retries {
            self.in_doubt.entry(entry.database).or_default().insert(entry.key.clone());
        }
        match (outcome, entry.content.value.take()) {
            (Outcome::Written, Some(value)) => self.summary.add(value.as_ref().kind()),
            (Outcome::Existing, _) => self.summary.existing += 1,
            _ => {
                self.summary.expired += u64::from(entry.database < self.limits.databases);
                return self.add_whole(entry);
            }
        }
        self.added += 1;
        self.flush()
    }

    /// Decides where the parts of a large value go, and prepares the cluster for them.
    fn destination_for(&mut self, first: &Entry) -> Result<Destination, Failure> {
        self.flush()?;
        let has_expired = first.expires_at.is_some_and(|time| time <= WallClock::System.now());
        if has_expired || first.database >= self.limits.databases {
            return Ok(Destination::Nowhere);
        }
        let Some(upload) = Upload::prepare(&mut self.cluster, self.limits, first)? else {
            return Ok(Destination::Memory(Joined::default()));
        };
        if self.mode == Mode::Keep && upload::exists(&mut self.cluster, first)? {
            return Ok(Destination::Existing);
        }
        // No client sees a locked cluster, which may have no room for the old value beside the new one.
        if self.mode != Mode::Keep
            && self.cluster.has_restore_token()
            && let Some(problem) = self.cluster.call(first.database, &[b"DEL", &first.key])?.error()
        {
            return Err(upload::unwritten(first, problem));
        }
        Ok(Destination::Cluster(upload))
    }

    /// Adds a key to the batches.
    fn add_whole(&mut self, entry: Entry) -> Result<(), Failure> {
        if self.added - self.done >= BATCH_KEYS_MAX || self.batched_bytes >= BATCH_BYTES_MAX {
            self.flush()?;
        }
        if entry.database < self.limits.databases {
            match self.write_request(&entry)? {
                Some((request, kind)) => self.push(request, entry, Some(kind)),
                None if self.mode == Mode::Mirror => self.push(Request::new(&[b"DEL", &entry.key]), entry, None),
                None => {}
            }
        }
        self.added += 1;
        Ok(())
    }

    /// Loads a library of functions at once.
    fn add_library(&mut self, source: &[u8]) -> Result<(), Failure> {
        let name = match libraries::check(source) {
            Ok(name) => name,
            Err(what) => return self.omit(what, None),
        };
        if self.mode == Mode::Keep && libraries::exists(&mut self.cluster, &name)? {
            self.summary.existing_libraries.insert(name);
            return Ok(());
        }
        if let Some(reason) = self.cluster.call(0, &[b"FUNCTION", b"LOAD", b"REPLACE", source])?.error() {
            return self.omit(libraries::describe(source, reason), None);
        }
        self.summary.libraries.insert(name);
        Ok(())
    }

    /// Makes the libraries that were imported equal to those which a followed server has now.
    pub(super) fn mirror_libraries(&mut self, server: &mut Client) -> Result<(), Failure> {
        let omitted = libraries::mirror(server, &mut self.cluster, &mut self.summary.libraries)?;
        omitted.into_iter().try_for_each(|what| self.omit(what, None))
    }

    /// Creates a search index at once.
    fn add_index(&mut self, index: IndexDefinition) -> Result<(), Failure> {
        if let Err(what) = indexes::check(&index) {
            return self.omit(what, None);
        } else if self.mode == Mode::Keep && indexes::exists(&mut self.cluster, &index.name)? {
            self.summary.existing_indexes.insert(index.name);
            return Ok(());
        } else if let Err(what) = indexes::replace(&mut self.cluster, &index)? {
            return self.omit(what, None);
        }
        self.summary.indexes.insert(index.name.clone(), index);
        Ok(())
    }

    /// Makes the search indexes that were imported equal to those which a followed server has now.
    pub(super) fn mirror_indexes(&mut self, server: &mut Client, warnings: &Warnings) -> Result<(), Failure> {
        let refused = indexes::mirror(&mut self.cluster, indexes::read(server, warnings)?, &mut self.summary.indexes)?;
        refused.into_iter().try_for_each(|what| self.omit(what, None))
    }

    /// Records something that is left out, and fails unless the user has allowed that.
    pub(super) fn omit(&mut self, what: String, key: Option<(u64, &[u8])>) -> Result<(), Failure> {
        self.omissions.add(what, key);
        self.omissions.check(self.skips_unsupported)
    }

    /// The request that writes the entry's value, if there is one to write.
    fn write_request(&mut self, entry: &Entry) -> Result<Option<(Request, Kind)>, Failure> {
        let Some(value) = &entry.content.value else { return Ok(None) };
        if value.as_ref().ends_at(entry.expires_at).is_some_and(|time| time <= WallClock::System.now()) {
            self.summary.expired += 1;
            return Ok(None);
        }
        let (value, time) = (value.as_ref(), entry.expires_at.map_or(0, |time| time.0).to_string());
        let argument = match self.limits.encode(&entry.key, value) {
            Ok(argument) => argument,
            Err(what) => {
                // If the import stops here, it can be resumed at this very key.
                self.flush()?;
                return self.omit(what, Some((entry.database, &entry.key))).map(|()| None);
            }
        };
        let mut words: Vec<&[u8]> = match (value.kind(), entry.expires_at) {
            (Kind::String, Some(_)) => vec![b"SET", &entry.key, &argument, b"PXAT", time.as_bytes()],
            (Kind::String, None) => vec![b"SET", &entry.key, &argument],
            _ => vec![b"RESTORE", &entry.key, time.as_bytes(), &argument, b"ABSTTL"],
        };
        match (value.kind(), self.mode) {
            (Kind::String, Mode::Keep) => words.push(b"NX"),
            (Kind::String, _) | (_, Mode::Keep) => {}
            _ => words.push(b"REPLACE"),
        }
        Ok(Some((Request::new(&words), value.kind())))
    }

    fn push(&mut self, request: Request, Entry { database, key, .. }: Entry, kind: Option<Kind>) {
        self.batched_bytes += request.bytes.len();
        let batch = self.batches.entry(database).or_default();
        batch.requests.push(request);
        batch.keys.push((key, kind));
    }

    /// Returns when the cluster has acknowledged everything that was added.
    pub(super) fn flush(&mut self) -> Result<(), Failure> {
        std::mem::take(&mut self.batches).into_iter().try_for_each(|(database, batch)| self.send(database, batch))?;
        (self.done, self.batched_bytes) = (self.added, 0);
        Ok(())
    }

    fn send(&mut self, database: u64, Batch { requests, keys }: Batch) -> Result<(), Failure> {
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
        Ok(())
    }

    /// The counts of keys, and the omissions.
    pub(super) fn report(&self) -> String {
        format!("Imported {}{}", self.summary, self.omissions.report())
    }
}

/// A setting of a server; `None` if the user may not ask.
pub(super) fn setting<T: FromStr>(server: &mut Client, name: &str) -> Result<Option<T>, Failure> {
    let words = server.call(0, &[b"CONFIG", b"GET", name.as_bytes()])?.into_strings();
    Ok(words.and_then(|words| str::from_utf8(words.get(1)?).ok()?.parse().ok()))
}
