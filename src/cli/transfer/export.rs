//! `ringkv export` and `ringkv backup`: all keys and libraries of a running cluster as one RDB file.

use std::fs::{self, File};
use std::io::{self, BufWriter, IsTerminal, Seek, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use super::arguments::ClusterArguments;
use super::capture::CaptureError;
use super::client::Client;
use super::follow::follow;
use super::libraries::check_for_redis;
use super::progress::{self, Progress, Warnings, bar};
use super::scan::Scan;
use super::summary::{Summary, keys, libraries};
use super::{BackupArguments, ExportArguments, describe_key, failure};
use crate::cli::{Failure, print};
use crate::rdb::{Decoded, Entry, Item, RdbVersion, StreamFormat, Writer};
use crate::script::Library;
use crate::time::WallClock;
use crate::util::fsync::sync_directory;
use crate::value::Kind;

const BACKUP_FILE: &str = "dump.rdb";
/// The name of a backup until it is complete and on disk.
const PARTIAL_FILE: &str = "dump.rdb.partial";
const BUFFER_BYTES: usize = 256 << 10;
/// How often a backup begins whose snapshot is lost.
const ATTEMPTS_MAX: usize = 3;

/// What a file is for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Target {
    /// A backup, which loses nothing.
    Backup,
    /// Any server from Redis 7.0 on. The export fails if these cannot all load the data.
    AnyServer,
    /// The version that the user has named. What it has no place for is left out, with a warning.
    Version(RdbVersion),
}

/// How a file gets the keys of one moment.
#[derive(Clone, Copy)]
struct Attempt {
    pause_ms_max: u32,
    /// If so, the keys that a lost snapshot still owes are read as they are by then.
    is_last: bool,
}

/// A file that is complete.
struct Written {
    summary: Summary,
    /// Whether it was to be of one moment, and is not.
    is_inconsistent: bool,
}

impl Written {
    /// A scheduler sees only the exit code, so such a file must not pass for a good one.
    fn check(&self, allows_inconsistent: bool) -> Result<(), Failure> {
        if self.is_inconsistent && !allows_inconsistent {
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
pub(in crate::cli) fn export(arguments: &ExportArguments, config: Option<&Path>) -> Result<(), Failure> {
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

/// Writes the file into a directory, where it appears whole or not at all.
pub(in crate::cli) fn backup(arguments: &BackupArguments, config: Option<&Path>) -> Result<(), Failure> {
    let directory = &arguments.to;
    let (path, partial) = (directory.join(BACKUP_FILE), directory.join(PARTIAL_FILE));
    let unwritable = |error: io::Error| failure(format!("cannot write to {}: {error}", directory.display()));
    let mut cluster = connect(&arguments.cluster, config)?;
    fs::create_dir_all(directory).map_err(unwritable)?;
    let handle = File::open(directory).map_err(unwritable)?;
    // Some network file systems cannot lock a directory, which is no reason to go without a backup.
    if matches!(handle.try_lock(), Err(fs::TryLockError::WouldBlock)) {
        return Err(failure(format!("another backup is being written to {}", directory.display())));
    }
    if path.try_exists().map_err(unwritable)? {
        return Err(failure(format!("{} exists already; name another directory", path.display())));
    }
    let file =
        File::options().write(true).create(true).truncate(true).mode(0o600).open(&partial).map_err(unwritable)?;
    let written = write_backup(&mut cluster, arguments.max_pause, &file).inspect_err(|_| {
        if let Err(error) = fs::remove_file(&partial) {
            progress::note(format!("cannot remove {}: {error}", partial.display()));
        }
    })?;
    file.sync_all()
        .and_then(|()| fs::rename(&partial, &path))
        .and_then(|()| sync_directory(&handle))
        .map_err(unwritable)?;
    print(&format!("Wrote {} with {}", path.display(), written.summary))?;
    written.check(arguments.allow_inconsistent)
}

fn connect(arguments: &ClusterArguments, config: Option<&Path>) -> Result<Client, Failure> {
    let mut cluster = arguments.target(config)?.connect()?;
    if !cluster.raise_read_quorum()? {
        return Err(failure(format!(
            "{} is not a node of ringkv; for Redis, use `redis-cli --rdb`",
            cluster.address()
        )));
    }
    Ok(cluster)
}

fn write_backup(cluster: &mut Client, pause_ms_max: u32, mut file: &File) -> Result<Written, Failure> {
    for _ in 1..ATTEMPTS_MAX {
        match write_file(cluster, Target::Backup, None, Attempt { pause_ms_max, is_last: false }, &mut file) {
            Err(CaptureError::Lost(reason)) => progress::note(format!("{reason}; beginning again")),
            outcome => return Ok(outcome?),
        }
        file.set_len(0).and_then(|()| file.rewind()).map_err(unwritable)?;
    }
    Ok(write_file(cluster, Target::Backup, None, Attempt { pause_ms_max, is_last: true }, &mut file)?)
}

fn unwritable(error: impl std::fmt::Display) -> Failure {
    failure(format!("cannot write the file: {error}"))
}

/// Visits all keys and libraries. Without a snapshot, a file with a warning is better than none.
/// Returns whether a user who may have a snapshot has asked for one in vain.
fn read(
    mut scan: Scan<'_>,
    Attempt { pause_ms_max, is_last }: Attempt,
    warnings: &Warnings,
    visit: &mut dyn FnMut(Item) -> Result<(), Failure>,
) -> Result<bool, CaptureError> {
    let mut has_failed = false;
    if pause_ms_max > 0 {
        let reason;
        (reason, has_failed) = match scan.read_moment(pause_ms_max, visit) {
            Err(CaptureError::Forbidden(reason)) => (reason, false),
            Err(CaptureError::Refused(reason)) => (reason, true),
            Err(CaptureError::Lost(reason)) if is_last => (reason, true),
            outcome => return outcome.map(|()| false),
        };
        warnings.add(format!("the file is not of one moment, so it may have parts of transactions ({reason})"));
    }
    scan.read_cluster(visit)?;
    Ok(has_failed)
}

fn write_file(
    cluster: &mut Client,
    target: Target,
    stream_format: Option<StreamFormat>,
    attempt: Attempt,
    sink: &mut dyn Write,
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
    let (mut summary, warnings, mut progress) = (Summary::default(), Warnings::default(), Progress::new());
    let scan = Scan::new(cluster, &warnings)?;
    let (total, mut done, mut lost_libraries) = (scan.total(), 0, 0);
    let (mut hashes, mut streams) = (Losses::default(), Losses::default());
    let is_inconsistent = read(scan, attempt, &warnings, &mut |item| {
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
                    check_for_redis(&source, &warnings)?;
                }
                summary.libraries.insert(name);
                return writer.library(&source).map_err(unwritable);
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
            _ => streams.add(database, &key),
        }
        summary.add(value.kind());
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
    Ok(Written { summary, is_inconsistent })
}

fn needs_version(database: u64, key: &[u8]) -> Failure {
    failure(format!(
        "{} has expiring fields, which Redis and Valkey store differently. Add --rdb-version 12 for Redis 7.4 and later, \
         80 for Valkey 9, or 10 to export the fields without their expiries.",
        describe_key(database, key)
    ))
}
