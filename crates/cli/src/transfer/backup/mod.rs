//! `ringkv backup`, and the commands that read its backups. A backup is a directory with one RDB file, which appears
//! whole or not at all.
//!
//! A continuous backup adds *increments* to it: `continuous/` writes them, and `moments/` reads them for `list/`,
//! `restore/` and `undo/`.

mod arguments;
mod continuous;
mod file;
mod increment;
mod list;
mod members;
mod moments;
mod names;
mod rclone;
mod restore;
mod retention;
mod scheduled;
mod selection;
mod setup;
mod state;
mod store;
mod survivors;
mod takeover_note;
mod undo;

use std::fs::File;
use std::io::Seek;
use std::path::Path;

use super::capture::CaptureError;
use super::client::Client;
use super::export::{Attempt, Target, Written, connect, unwritable, write_file};
use super::progress::{self, Warnings};
use crate::connection::Reply;
use crate::{Failure, print};
use setup::Setup;
use store::Store;

pub(crate) use arguments::BackupArguments;
pub use continuous::chain;
pub use restore::command_to_restore_rules;
pub(crate) use restore::{RestoreArguments, TakeoverArguments, restore, takeover};
pub(super) use store::is_note;
pub(crate) use undo::{UndoArguments, undo};

/// How often a backup begins whose snapshot is lost.
const ATTEMPTS_MAX: usize = 3;

pub(crate) fn backup(arguments: &BackupArguments, config: Option<&Path>) -> Result<(), Failure> {
    let (directory, written) = match (Store::new(arguments.to.as_deref(), arguments.remote.as_deref())?, arguments.keep)
    {
        (store, Some(days)) if let Some(every) = arguments.every => {
            return continuous::run(&arguments.cluster.target(config)?, &store, (every, days), arguments);
        }
        (store, Some(keep)) => {
            store.clean_up_on_signal()?;
            return scheduled::run(&mut connect(&arguments.cluster, config)?, &store, keep, arguments);
        }
        (Store::Remote(_), None) => unreachable!("--remote requires --keep"),
        (Store::Directory(directory), None) if arguments.without_quorum => {
            let target = arguments.cluster.target(config)?;
            let written = file::create(&directory, None, |file| survivors::write(&target, file))?;
            (directory, written)
        }
        (Store::Directory(directory), None) => {
            let mut cluster = connect(&arguments.cluster, config)?;
            // A user who may not call INFO gets a backup all the same.
            let unfinished = info_field(&mut cluster, "persistence", "restore_name").ok().flatten();
            let setup = Setup::read_or_warn(&mut cluster, &Warnings::default())?;
            let written =
                file::create(&directory, setup.as_ref(), |file| write_moment(&mut cluster, arguments.max_pause, file))?;
            if let Some(name) = unfinished {
                Warnings::last(format!("the restore of {name} is unfinished, so the file has only a part of its keys"));
            }
            (directory, written)
        }
    };
    print(&format!("Wrote {} with {}", directory.join(file::NAME).display(), written.summary))?;
    written.check(arguments.allow_inconsistent)
}

/// Writes the keys of one moment, and begins again if the nodes lose track of it.
fn write_moment(cluster: &mut Client, pause_ms_max: u32, mut file: &File) -> Result<Written, Failure> {
    for _ in 1..ATTEMPTS_MAX {
        match write_file(cluster, Target::Backup, None, Attempt { pause_ms_max, is_last: false }, &mut file) {
            Err(CaptureError::Lost(reason)) => progress::note(format!("{reason}; beginning again")),
            outcome => return Ok(outcome?),
        }
        file.set_len(0).and_then(|()| file.rewind()).map_err(unwritable)?;
    }
    Ok(write_file(cluster, Target::Backup, None, Attempt { pause_ms_max, is_last: true }, &mut file)?)
}

/// Tells the cluster how a backup or a restore has gone.
pub(super) fn report(cluster: &mut Client, words: &[&[u8]]) -> Result<(), Failure> {
    match cluster.call(0, &[&[&b"CAPTURE"[..], b"REPORT"], words].concat())? {
        Reply::Simple(_) => Ok(()),
        other => Err(cluster.unexpected("CAPTURE REPORT", &other)),
    }
}

/// A field of INFO, unless the node leaves it out.
pub(super) fn info_field(cluster: &mut Client, section: &str, name: &str) -> Result<Option<String>, Failure> {
    let reply = cluster.call(0, &[b"INFO", section.as_bytes()])?;
    let text = reply.text().filter(|_| reply.error().is_none()).ok_or_else(|| cluster.unexpected("INFO", &reply))?;
    Ok(text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map(str::to_owned))
}

/// As [`report`], for the outcome of a backup, which stays good if the cluster cannot be told.
fn report_backup(cluster: &mut Client, words: &[&[u8]]) {
    if let Err(Failure { message, .. }) = report(cluster, words) {
        progress::note(format!("{message}; so `ringkv status` and the metrics may not show how this backup has gone"));
    }
}
