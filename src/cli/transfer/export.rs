//! `ringkv export` and `ringkv backup`: all keys of a running cluster as one RDB file.

use std::fs::{self, File};
use std::io::{self, BufWriter, IsTerminal, Write};
use std::os::unix::fs::OpenOptionsExt;

use super::arguments::ClusterArguments;
use super::client::Client;
use super::summary::Summary;
use super::{BackupArguments, ExportArguments, failure, progress, scan};
use crate::cli::{Failure, print};
use crate::rdb::{Payload, RdbVersion, Writer};
use crate::time::WallClock;

const BACKUP_FILE: &str = "dump.rdb";
/// The name of a backup until it is complete and on disk.
const PARTIAL_FILE: &str = "dump.rdb.partial";
const BUFFER_BYTES: usize = 256 << 10;

/// Writes the file to standard output.
pub(in crate::cli) fn export(arguments: &ExportArguments) -> Result<(), Failure> {
    if io::stdout().is_terminal() {
        return Err(Failure::usage_error("ringkv: export writes a binary file; add `> dump.rdb`".to_owned()));
    }
    let summary = write_file(&mut connect(&arguments.cluster)?, arguments.rdb_version, io::stdout().lock())?;
    progress::note(format!("Exported {summary}").trim_end());
    Ok(())
}

/// Writes the file into a directory, where it appears whole or not at all.
pub(in crate::cli) fn backup(arguments: &BackupArguments) -> Result<(), Failure> {
    let directory = &arguments.to;
    let (path, partial) = (directory.join(BACKUP_FILE), directory.join(PARTIAL_FILE));
    let unwritable = |error: io::Error| failure(format!("cannot write to {}: {error}", directory.display()));
    let mut cluster = connect(&arguments.cluster)?;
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
    let summary = write_file(&mut cluster, RdbVersion::Redis7, &file).inspect_err(|_| {
        if let Err(error) = fs::remove_file(&partial) {
            progress::note(format!("cannot remove {}: {error}", partial.display()));
        }
    })?;
    file.sync_all().and_then(|()| fs::rename(&partial, &path)).and_then(|()| handle.sync_all()).map_err(unwritable)?;
    print(&format!("Wrote {} with {summary}", path.display()))
}

fn connect(arguments: &ClusterArguments) -> Result<Client, Failure> {
    let mut cluster = arguments.connect()?;
    if !cluster.raise_read_quorum()? {
        return Err(failure(format!(
            "{} is not a node of ringkv; for Redis, use `redis-cli --rdb`",
            cluster.address()
        )));
    }
    Ok(cluster)
}

fn write_file(cluster: &mut Client, version: RdbVersion, sink: impl Write) -> Result<Summary, Failure> {
    let unwritable = |error: io::Error| failure(format!("cannot write the file: {error}"));
    let sink = BufWriter::with_capacity(BUFFER_BYTES, sink);
    let mut writer = Writer::with_version(sink, version, WallClock::System.now()).map_err(unwritable)?;
    let mut summary = Summary::default();
    scan::for_each_key(cluster, |&scan::Dumped { database, key, expires_at, payload }| {
        let payload = Payload::parse(payload).map_err(|error| scan::unreadable(database, key, error))?;
        summary.add(writer.entry(database, key, expires_at, payload).map_err(unwritable)?);
        Ok(())
    })?;
    writer.finish().map_err(unwritable)?;
    Ok(summary)
}
