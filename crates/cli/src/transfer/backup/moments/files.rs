//! The files of a route, and their copies on this machine.
//!
//! A route is read several times, and the increments of a day may be far larger than `TMPDIR`. So those of a remote are
//! fetched in *batches*. A batch is kept while there is room, and is otherwise dropped and fetched again for each pass.

use std::env;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use ringkv_base::time::UnixMs;

use crate::Failure;
use crate::transfer::backup::increment::{self, FileId};
use crate::transfer::backup::names::{IncrementName, Name};
use crate::transfer::backup::store::{Stage, Store};
use crate::transfer::failure;
use crate::transfer::files::Files;
use crate::transfer::progress::Warnings;
use crate::transfer::snapshot::Visit;

/// The batches that are kept take at most this fraction of the free room in `TMPDIR`.
const KEPT_DIVISOR: u64 = 2;
/// One batch takes at most this fraction, unless it is a single file.
const BATCH_DIVISOR: u64 = 4;

/// A directory with files of a backup, and what has to live while they are read.
pub(super) type Fetched = (PathBuf, Option<Stage>);

/// Files that are fetched together.
pub(super) enum Batch {
    Kept(Fetched),
    Dropped { store: Store, backup: Name, files: Vec<String> },
}

/// A file that is sound.
pub(in crate::transfer::backup) struct Checked {
    pub(super) batch: Rc<Batch>,
    /// Its path within the directory of its backup.
    pub(super) name: String,
    pub(super) id: FileId,
    pub(in crate::transfer::backup) is_base: bool,
    /// How many keys it writes or deletes.
    pub(in crate::transfer::backup) keys: u64,
}

/// A file that can be read now.
pub(in crate::transfer::backup) struct OpenFile {
    path: PathBuf,
    pub(in crate::transfer::backup) time: UnixMs,
    pub(in crate::transfer::backup) is_base: bool,
}

impl OpenFile {
    pub(in crate::transfer::backup) fn read(&self, visit: Visit<'_>) -> Result<(), Failure> {
        if self.is_base {
            return Files::find(&self.path, &Warnings::default())?.for_each_item(visit);
        }
        increment::read_file(&self.path, visit).map(drop)
    }
}

/// Visits files in this order. Of the batches that were dropped, one at a time is on this machine.
pub(super) fn for_each<'a>(
    files: impl Iterator<Item = &'a Checked>,
    visit: &mut dyn FnMut(&OpenFile) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let files: Vec<&Checked> = files.collect();
    for files in files.chunk_by(|one, other| Rc::ptr_eq(&one.batch, &other.batch)) {
        let fetched;
        let directory: &Path = match &*files[0].batch {
            Batch::Kept((directory, _)) => directory,
            Batch::Dropped { store, backup, files } => {
                fetched = store.fetch(backup, files)?;
                &fetched.0
            }
        };
        for &Checked { name, id, is_base, .. } in files {
            let file = OpenFile { path: directory.join(name), time: UnixMs(id.time), is_base: *is_base };
            if FileId::of(&file.path, file.time)? != *id {
                return Err(failure(format!("{name} has changed in the backup since it was checked")));
            }
            visit(&file)?;
        }
    }
    Ok(())
}

/// Divides increments into batches. Each is given by its number of files, and by whether it is kept.
pub(super) fn batches(store: &Store, backup: &Name, names: &[IncrementName]) -> Result<Vec<(usize, bool)>, Failure> {
    if matches!(store, Store::Directory(_)) || names.len() == 1 {
        return Ok(vec![(names.len(), true)]);
    }
    let sizes = store.sizes(backup)?;
    let sizes = names.iter().map(|name| sizes.get(&name.to_string()).copied().flatten().unwrap_or(0));
    let disk = rustix::fs::statvfs(env::temp_dir())
        .map_err(|error| failure(format!("cannot use the temporary directory (TMPDIR): {error}")))?;
    Ok(divide(sizes, disk.f_bavail.saturating_mul(disk.f_frsize)))
}

fn divide(sizes: impl Iterator<Item = u64>, free_bytes: u64) -> Vec<(usize, bool)> {
    let mut batches: Vec<(usize, bool)> = Vec::new();
    let mut batch_bytes = 0;
    let mut all_bytes = 0;
    for bytes in sizes {
        batch_bytes += bytes;
        all_bytes += bytes;
        let is_kept = all_bytes <= free_bytes / KEPT_DIVISOR;
        match batches.last_mut() {
            Some((files, kept)) if *kept == is_kept && batch_bytes <= free_bytes / BATCH_DIVISOR => *files += 1,
            _ => {
                batches.push((1, is_kept));
                batch_bytes = bytes;
            }
        }
    }
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_are_kept_while_half_of_the_room_stays_free() {
        assert_eq!(divide([10; 10].into_iter(), 1000), [(10, true)]);
        assert_eq!(divide([10; 9].into_iter(), 100), [(2, true), (2, true), (1, true), (2, false), (2, false)]);
        assert_eq!(divide([1, 90, 1].into_iter(), 100), [(1, true), (1, false), (1, false)]);
    }
}
