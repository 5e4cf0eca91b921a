//! The file of a backup: how it is written safely, and how it is read back.

use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use crate::cli::Failure;
use crate::cli::transfer::export::Written;
use crate::cli::transfer::summary::keys;
use crate::cli::transfer::{failure, progress};
use crate::rdb::{Item, Reader};
use crate::util::fsync::sync_directory;

pub(super) const NAME: &str = "dump.rdb";
/// Its name until it is complete, on disk and checked.
pub(super) const PARTIAL_NAME: &str = "dump.rdb.partial";

pub(super) fn unwritable(directory: &Path) -> impl Fn(io::Error) -> Failure + Copy {
    move |error| failure(format!("cannot write to {}: {error}", directory.display()))
}

/// Creates `directory`, and keeps other backups out of it until the result is dropped.
pub(super) fn lock(directory: &Path) -> Result<File, Failure> {
    fs::create_dir_all(directory).map_err(unwritable(directory))?;
    let handle = File::open(directory).map_err(unwritable(directory))?;
    // Some network file systems cannot lock a directory, which is no reason to go without a backup.
    if matches!(handle.try_lock(), Err(fs::TryLockError::WouldBlock)) {
        return Err(failure(format!("another backup is being written to {}", directory.display())));
    }
    Ok(handle)
}

/// Has `write` fill the file in `directory`, which must not have one.
pub(super) fn create(
    directory: &Path,
    write: impl FnOnce(&File) -> Result<Written, Failure>,
) -> Result<Written, Failure> {
    let (path, partial) = (directory.join(NAME), directory.join(PARTIAL_NAME));
    let (handle, unwritable) = (lock(directory)?, unwritable(directory));
    if path.try_exists().map_err(unwritable)? {
        return Err(failure(format!("{} exists already; name another directory, or add --keep", path.display())));
    }
    let file =
        File::options().write(true).create(true).truncate(true).mode(0o600).open(&partial).map_err(unwritable)?;
    let checked = write(&file).and_then(|written| {
        file.sync_all().map_err(unwritable)?;
        // It is read from the disk, and not from the cache. That is only advice, so its failure changes nothing.
        #[cfg(target_os = "linux")]
        let _ = rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed);
        check(File::open(&partial).map_err(unwritable)?, written.summary.keys()).map(|()| written)
    });
    let written = checked.inspect_err(|_| {
        if let Err(error) = fs::remove_file(&partial) {
            progress::note(format!("cannot remove {}: {error}", partial.display()));
        }
    })?;
    fs::rename(&partial, &path).and_then(|()| sync_directory(&handle)).map_err(unwritable)?;
    Ok(written)
}

/// Reads a file as an import would, up to its checksum. It has to have `expected` keys.
pub(super) fn check(file: impl Read, expected: u64) -> Result<(), Failure> {
    let damaged = |reason: String| failure(format!("the backup cannot be read back, so it does not count: {reason}"));
    let (mut reader, mut found) = (Reader::new(BufReader::new(file)).map_err(|error| damaged(error.to_string()))?, 0);
    while let Some(item) = reader.next_item().map_err(|error| damaged(error.to_string()))? {
        found += u64::from(matches!(item, Item::Entry(_)));
    }
    if found == expected { Ok(()) } else { Err(damaged(format!("it has {}, not {expected}", keys(found)))) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rdb::Writer;
    use crate::time::UnixMs;

    #[test]
    fn a_file_that_is_cut_changed_or_lacks_keys_does_not_count() {
        let whole = Writer::new(Vec::new(), UnixMs(1)).unwrap().finish().unwrap();
        assert!(check(&whole[..], 0).is_ok());
        let mut changed = whole.clone();
        *changed.last_mut().unwrap() ^= 1;
        for (file, keys) in [(&whole[..], 1), (&whole[..whole.len() - 1], 0), (&changed[..], 0), (&[][..], 0)] {
            assert!(check(file, keys).unwrap_err().message.contains("does not count"));
        }
    }
}
