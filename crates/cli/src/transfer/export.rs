//! `ringkv export`, and what backups share with it: all keys and libraries of a running cluster as one RDB file.

use std::collections::BTreeMap;
use std::io::{self, BufWriter, IsTerminal, Write};
use std::path::Path;

use ringkv_base::rdb::{Decoded, Entry, IndexDefinition, Item, RdbVersion, StreamFormat, Writer};
use ringkv_base::time::WallClock;
use ringkv_base::value::{Kind, ValueRef};
use ringkv_lua::Library;

use super::arguments::ClusterArguments;
use super::capture::{CaptureError, Export, Exported};
use super::client::Client;
use super::follow::follow;
use super::libraries::check_for_redis;
use super::progress::{self, Progress, Warnings, bar};
use super::scan::Scan;
use super::summary::{Summary, keys, libraries};
use super::{ExportArguments, describe_key, failure};
use crate::Failure;

const BUFFER_BYTES: usize = 256 << 10;

/// What a file is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Target {
    /// A backup, which loses nothing.
    Backup,
    /// Any server from Redis 7.0 on. The export fails if these cannot all load the data.
    AnyServer,
    /// The version that the user has named. What it has no place for is left out, with a warning.
    Version(RdbVersion),
}

/// How a file gets the keys of one moment.
#[derive(Clone, Copy)]
pub(super) struct Attempt {
    pub(super) pause_ms_max: u32,
    /// If so, the keys that a lost snapshot still owes are read as they are by then.
    pub(super) is_last: bool,
}

/// A file that is complete.
pub(super) struct Written {
    pub(super) summary: Summary,
    pub(super) keys_by_database: BTreeMap<u64, u64>,
    pub(super) moment: Moment,
}

/// Whether the keys of a file are those of one moment.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Moment {
    /// They are, or that was not asked for.
    AsAsked,
    Missed,
}

impl Written {
    /// A scheduler sees only the exit code, so such a file must not pass for a good one.
    pub(super) fn check(&self, allows_inconsistent: bool) -> Result<(), Failure> {
        if self.moment == Moment::Missed && !allows_inconsistent {
            return Err(failure(
                "the file is kept, but its keys are from different moments. Mend what the warning names and try again, \
                 or add --allow-inconsistent.",
            ));
        }
        Ok(())
    }
}

/// The keys that have lost something in the file.
#[derive(Default)]
struct Losses {
    count: u64,
    first: Option<String>,
}

impl Losses {
    fn add(&mut self, database: u64, key: &[u8]) {
        self.count += 1;
        self.first.get_or_insert_with(|| describe_key(database, key));
    }

    fn warn(self, version: RdbVersion, what: &str) {
        if let Some(first) = self.first {
            let (version, keys) = (version as u16, keys(self.count));
            Warnings::last(format!(
                "version {version} has no place for {what}, which are lost for {keys}, first for {first}"
            ));
        }
    }
}

/// Writes the file to standard output, or follows the cluster.
pub(crate) fn export(arguments: &ExportArguments, config: Option<&Path>) -> Result<(), Failure> {
    if let Some(destination) = arguments.destination()? {
        return follow(connect(&arguments.cluster, config)?, &destination, arguments);
    }
    if io::stdout().is_terminal() {
        return Err(Failure::usage_error("ringkv: export writes a binary file; add `> dump.rdb`".to_owned()));
    }
    let target = arguments.rdb_version.map_or(Target::AnyServer, Target::Version);
    // What has gone to standard output cannot be taken back.
    let attempt = Attempt { pause_ms_max: arguments.max_pause, is_last: true };
    let mut cluster = connect(&arguments.cluster, config)?;
    let written = write_file(&mut cluster, target, arguments.stream_format, attempt, &mut io::stdout().lock())?;
    progress::note(format!("Exported {}", written.summary).trim_end());
    written.check(arguments.allow_inconsistent)
}

pub(super) fn connect(arguments: &ClusterArguments, config: Option<&Path>) -> Result<Client, Failure> {
    let mut cluster = arguments.target(config)?.connect()?;
    if !cluster.raise_read_quorum()? {
        return Err(failure(format!(
            "{} is not a node of ringkv; for Redis, use `redis-cli --rdb`",
            cluster.address()
        )));
    }
    Ok(cluster)
}

pub(super) fn unwritable(error: impl std::fmt::Display) -> Failure {
    failure(format!("cannot write the file: {error}"))
}

/// Visits all keys and libraries. Without a snapshot, a file with a warning is better than none.
fn read(
    mut scan: Scan<'_>,
    Attempt { pause_ms_max, is_last }: Attempt,
    warnings: &Warnings,
    export: Export<'_>,
) -> Result<Moment, CaptureError> {
    let mut moment = Moment::AsAsked;
    if pause_ms_max > 0 {
        let reason = match scan.read_moment(pause_ms_max, export) {
            Err(CaptureError::Forbidden(reason) | CaptureError::Refused(reason)) => reason,
            Err(CaptureError::Lost(reason)) if is_last => reason,
            outcome => return outcome.map(|()| moment),
        };
        moment = Moment::Missed;
        warnings.add(format!("the file is not of one moment, so it may have parts of transactions ({reason})"));
    }
    scan.read_cluster(&mut |item| export(Exported::Item(item)))?;
    Ok(moment)
}

pub(super) fn write_file(
    cluster: &mut Client,
    target: Target,
    stream_format: Option<StreamFormat>,
    attempt: Attempt,
    sink: &mut dyn Write,
) -> Result<Written, CaptureError> {
    let warnings = Warnings::default();
    let scan = Scan::new(cluster, &warnings)?;
    write_items(target, stream_format, scan.total(), &warnings, sink, |export| read(scan, attempt, &warnings, export))
}

/// Writes a file of what `read` visits, which is about `total` keys.
pub(super) fn write_items(
    target: Target,
    stream_format: Option<StreamFormat>,
    total: u64,
    warnings: &Warnings,
    sink: &mut dyn Write,
    read: impl FnOnce(Export<'_>) -> Result<Moment, CaptureError>,
) -> Result<Written, CaptureError> {
    let sink = BufWriter::with_capacity(BUFFER_BYTES, sink);
    let now = WallClock::System.now();
    let writer = match target {
        Target::Backup => Writer::new(sink, now),
        Target::AnyServer => Writer::with_version(sink, RdbVersion::Redis7, now),
        Target::Version(version) => Writer::with_version(sink, version, now),
    };
    let mut file = FileWriter {
        writer: writer.map_err(unwritable)?.with_streams(stream_format.unwrap_or_default()),
        target,
        stream_format,
        warnings,
        summary: Summary::default(),
        keys_by_database: BTreeMap::new(),
        progress: Progress::new(),
        total,
        lost_libraries: 0,
        hashes: Losses::default(),
        streams: Losses::default(),
    };
    let moment = read(&mut |exported| file.write(exported))?;
    Ok(file.finish(moment)?)
}

/// Writes a file, and counts what it gets and what it has no place for.
struct FileWriter<'a, W> {
    writer: Writer<W>,
    target: Target,
    /// The format that the user has asked for.
    stream_format: Option<StreamFormat>,
    warnings: &'a Warnings,
    summary: Summary,
    keys_by_database: BTreeMap<u64, u64>,
    progress: Progress,
    total: u64,
    lost_libraries: usize,
    hashes: Losses,
    streams: Losses,
}

impl<W: Write> FileWriter<'_, W> {
    fn write(&mut self, exported: Exported<'_>) -> Result<(), Failure> {
        match exported {
            Exported::Large(large) if self.writer.can_copy(&large.payload) => {
                self.count_key(large.key.database, large.payload.kind(), || large.payload.depends_on_stream_format());
                large.copy_to(&mut self.writer).map_err(unwritable)
            }
            Exported::Large(large) => self.write(Exported::Item(large.decode()?)),
            Exported::Item(Item::Library(source)) => self.write_library(&source),
            Exported::Item(Item::Index(index)) => self.write_index(index),
            Exported::Item(item) => {
                let (entry, value) = whole_key(&item)?;
                self.write_key(entry, value)
            }
        }
    }

    fn write_library(&mut self, source: &[u8]) -> Result<(), Failure> {
        if self.writer.version() == RdbVersion::Redis5 {
            self.lost_libraries += 1;
            return Ok(());
        }
        let name = Library::name_in(source).map_err(failure)?;
        if !matches!(self.target, Target::Backup | Target::Version(RdbVersion::Valkey9)) {
            check_for_redis(source, self.warnings)?;
        }
        self.summary.libraries.insert(name);
        self.writer.library(source).map_err(unwritable)
    }

    fn write_index(&mut self, index: IndexDefinition) -> Result<(), Failure> {
        if self.target != Target::Backup {
            self.warnings
                .add("only ringkv reads the search indexes in the file; for Redis, create them again, or use --follow");
        }
        self.writer.index(&index).map_err(unwritable)?;
        self.summary.indexes.insert(index.name.clone(), index);
        Ok(())
    }

    fn write_key(&mut self, entry: &Entry, value: ValueRef<'_>) -> Result<(), Failure> {
        let Entry { database, ref key, expires_at, .. } = *entry;
        match value.kind() {
            _ if self.writer.version().holds(value) => {}
            Kind::Hash if self.target == Target::AnyServer => return Err(needs_version(database, key)),
            Kind::Hash => self.hashes.add(database, key),
            Kind::Stream => self.streams.add(database, key),
            Kind::String | Kind::List | Kind::Set | Kind::SortedSet | Kind::Json => {}
        }
        self.count_key(database, value.kind(), || StreamFormat::matters_for(value));
        self.writer.entry(database, key, expires_at, value).map_err(unwritable)
    }

    /// Counts a key, and warns if some servers cannot read it.
    fn count_key(&mut self, database: u64, kind: Kind, depends_on_stream_format: impl FnOnce() -> bool) {
        if self.stream_format.is_none() && depends_on_stream_format() {
            self.warnings.add(
                "ringkv and earlier servers read this file, but it has a stream at which Redis 8.8, Valkey 9.1 and later \
                 would abort; for these, use `ringkv export --stream-format new`",
            );
        }
        if kind == Kind::Json && self.target != Target::Backup {
            self.warnings
                .add("the file has JSON documents, so Redis and Valkey read it only with their module for JSON");
        }
        self.summary.add(kind);
        *self.keys_by_database.entry(database).or_default() += 1;
        let Self { progress, summary, total, .. } = self;
        progress.show(|| format!("Copying {} {}", bar(summary.keys(), *total), keys(summary.keys())));
    }

    fn finish(self, moment: Moment) -> Result<Written, Failure> {
        let version = self.writer.version();
        self.writer.finish().map_err(unwritable)?;
        self.warnings.repeat();
        if self.lost_libraries > 0 {
            let lost = libraries(self.lost_libraries);
            Warnings::last(format!("version {} has no place for functions, so the file lacks {lost}", version as u16));
        }
        self.hashes.warn(version, "the expiries of hash fields");
        self.streams.warn(version, "the counters of streams");
        Ok(Written { summary: self.summary, keys_by_database: self.keys_by_database, moment })
    }
}

/// The key of an item that a node has sent, and its value. Fails unless this release can keep all of it.
pub(super) fn whole_key(item: &Item) -> Result<(&Entry, ValueRef<'_>), Failure> {
    match item {
        Item::Entry(entry @ Entry { content: Decoded { value: Some(value), unsupported }, .. })
            if unsupported.is_empty() && entry.is_whole() =>
        {
            Ok((entry, value.as_ref()))
        }
        _ => Err(failure("the cluster holds data that this release cannot write; use that of its nodes")),
    }
}

fn needs_version(database: u64, key: &[u8]) -> Failure {
    failure(format!(
        "{} has expiring fields, which Redis and Valkey store differently. Add --rdb-version 12 for Redis 7.4 and later, \
         80 for Valkey 9, or 10 to export the fields without their expiries.",
        describe_key(database, key)
    ))
}
