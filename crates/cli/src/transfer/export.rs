//! `ringkv export`, and what backups share with it: all keys and libraries of a running cluster as one RDB file.

use std::collections::BTreeMap;
use std::io::{self, BufWriter, IsTerminal, Write};
use std::path::Path;

use ringkv_base::rdb::{Decoded, Entry, Item, RdbVersion, StreamFormat, Writer};
use ringkv_base::time::WallClock;
use ringkv_base::value::Kind;
use ringkv_lua::Library;

use super::arguments::ClusterArguments;
use super::capture::CaptureError;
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
    /// The user may not have a snapshot.
    Forbidden,
    Missed,
}

/// Is called with each key and library.
pub(super) type Visit<'a> = &'a mut dyn FnMut(Item) -> Result<(), Failure>;

impl Written {
    /// A scheduler sees only the exit code, so such a file must not pass for a good one.
    pub(super) fn check(&self, allows_inconsistent: bool) -> Result<(), Failure> {
        if self.moment == Moment::Missed && !allows_inconsistent {
            return Err(failure(
                "the file is kept, but its keys are from different moments. Try again, or add --allow-inconsistent.",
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
    visit: Visit<'_>,
) -> Result<Moment, CaptureError> {
    let mut moment = Moment::AsAsked;
    if pause_ms_max > 0 {
        let reason;
        (reason, moment) = match scan.read_moment(pause_ms_max, visit) {
            Err(CaptureError::Forbidden(reason)) => (reason, Moment::Forbidden),
            Err(CaptureError::Refused(reason)) => (reason, Moment::Missed),
            Err(CaptureError::Lost(reason)) if is_last => (reason, Moment::Missed),
            outcome => return outcome.map(|()| moment),
        };
        warnings.add(format!("the file is not of one moment, so it may have parts of transactions ({reason})"));
    }
    scan.read_cluster(visit)?;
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
    write_items(target, stream_format, scan.total(), &warnings, sink, |visit| read(scan, attempt, &warnings, visit))
}

/// Writes a file of what `read` visits, which is about `total` keys.
pub(super) fn write_items(
    target: Target,
    stream_format: Option<StreamFormat>,
    total: u64,
    warnings: &Warnings,
    sink: &mut dyn Write,
    read: impl FnOnce(Visit<'_>) -> Result<Moment, CaptureError>,
) -> Result<Written, CaptureError> {
    let sink = BufWriter::with_capacity(BUFFER_BYTES, sink);
    let now = WallClock::System.now();
    let writer = match target {
        Target::Backup => Writer::new(sink, now),
        Target::AnyServer => Writer::with_version(sink, RdbVersion::Redis7, now),
        Target::Version(version) => Writer::with_version(sink, version, now),
    };
    let mut writer = writer.map_err(unwritable)?.with_streams(stream_format.unwrap_or_default());
    let version = writer.version();
    let (mut summary, mut progress, mut done, mut lost_libraries) = (Summary::default(), Progress::new(), 0, 0);
    let (mut hashes, mut streams) = (Losses::default(), Losses::default());
    let mut keys_by_database = BTreeMap::new();
    let moment = read(&mut |item| {
        let (database, key, expires_at, value) = match item {
            Item::Entry(Entry { database, key, expires_at, content: Decoded { value: Some(value), unsupported } })
                if unsupported.is_empty() =>
            {
                (database, key, expires_at, value)
            }
            Item::Library(_) if version == RdbVersion::Redis5 => {
                lost_libraries += 1;
                return Ok(());
            }
            Item::Library(source) => {
                let name = Library::name_in(&source).map_err(failure)?;
                if !matches!(target, Target::Backup | Target::Version(RdbVersion::Valkey9)) {
                    check_for_redis(&source, warnings)?;
                }
                summary.libraries.insert(name);
                return writer.library(&source).map_err(unwritable);
            }
            Item::Index(index) => {
                if target != Target::Backup {
                    warnings.add("only ringkv reads the search indexes in the file; for Redis, create them again, or use --follow");
                }
                writer.index(&index).map_err(unwritable)?;
                summary.indexes.insert(index.name.clone(), index);
                return Ok(());
            }
            _ => return Err(failure("the cluster holds data that this release cannot write; use that of its nodes")),
        };
        let value = value.as_ref();
        if stream_format.is_none() && StreamFormat::matters_for(value) {
            warnings.add(
                "ringkv and earlier servers read this file, but it has a stream at which Redis 8.8, Valkey 9.1 and later \
                 would abort; for these, use `ringkv export --stream-format new`",
            );
        }
        match value.kind() {
            _ if version.holds(value) => {}
            Kind::Hash if target == Target::AnyServer => return Err(needs_version(database, &key)),
            Kind::Hash => hashes.add(database, &key),
            Kind::Stream => streams.add(database, &key),
            Kind::String | Kind::List | Kind::Set | Kind::SortedSet | Kind::Json => {}
        }
        if value.kind() == Kind::Json && target != Target::Backup {
            warnings.add("the file has JSON documents, so Redis and Valkey read it only with their module for JSON");
        }
        summary.add(value.kind());
        *keys_by_database.entry(database).or_default() += 1;
        done += 1;
        progress.show(|| format!("Copying {} {}", bar(done, total), keys(done)));
        writer.entry(database, &key, expires_at, value).map_err(unwritable)
    })?;
    writer.finish().map_err(unwritable)?;
    warnings.repeat();
    if lost_libraries > 0 {
        let lost = libraries(lost_libraries);
        Warnings::last(format!("version {} has no place for functions, so the file lacks {lost}", version as u16));
    }
    hashes.warn(version, "the expiries of hash fields");
    streams.warn(version, "the counters of streams");
    Ok(Written { summary, keys_by_database, moment })
}

fn needs_version(database: u64, key: &[u8]) -> Failure {
    failure(format!(
        "{} has expiring fields, which Redis and Valkey store differently. Add --rdb-version 12 for Redis 7.4 and later, \
         80 for Valkey 9, or 10 to export the fields without their expiries.",
        describe_key(database, key)
    ))
}
