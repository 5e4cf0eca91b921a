//! The file of a backup: how it is written safely, and how it is read back.

use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use ringkv_base::rdb::{Item, Reader};
use ringkv_base::util::fsync::sync_directory;

use super::setup::Setup;
use crate::Failure;
use crate::transfer::export::Written;
use crate::transfer::summary::keys;
use crate::transfer::{failure, progress};

pub(super) const NAME: &str = "dump.rdb";
/// Its name until it is complete, on disk and checked.
pub(super) const PARTIAL_NAME: &str = "dump.rdb.partial";

pub(super) fn unwritable(directory: &Path) -> impl Fn(io::Error) -> Failure + Copy {
    move |error| failure(format!("cannot write to {}: {error}", directory.display()))
}

/// An empty file that only its owner can read.
pub(super) fn create_private(path: &Path) -> io::Result<File> {
    File::options().write(true).create(true).truncate(true).mode(0o600).open(path)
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

/// Has `write` fill the file in `directory`, which must not have one. The users and settings are put beside it.
pub(super) fn create(
    directory: &Path,
    setup: Option<&Setup>,
    write: impl FnOnce(&File) -> Result<Written, Failure>,
) -> Result<Written, Failure> {
    let _lock = lock(directory)?;
    let file = begin(directory)?;
    write(&file).and_then(|written| complete(directory, setup, &written).map(|()| written)).inspect_err(|_| {
        let partial = directory.join(PARTIAL_NAME);
        if let Err(error) = fs::remove_file(&partial) {
            progress::note(format!("cannot remove {}: {error}", partial.display()));
        }
    })
}

/// The first half of [`create`], in a directory that no other backup uses.
pub(super) fn begin(directory: &Path) -> Result<File, Failure> {
    let path = directory.join(NAME);
    if path.try_exists().map_err(unwritable(directory))? {
        return Err(failure(format!("{} exists already; name another directory, or add --keep", path.display())));
    }
    fs::create_dir_all(directory)
        .and_then(|()| create_private(&directory.join(PARTIAL_NAME)))
        .map_err(unwritable(directory))
}

/// Its second half: checks the file that was `written`, and gives it its name.
pub(super) fn complete(directory: &Path, setup: Option<&Setup>, written: &Written) -> Result<(), Failure> {
    let (partial, unwritable) = (directory.join(PARTIAL_NAME), unwritable(directory));
    let file = File::options().read(true).write(true).open(&partial).map_err(unwritable)?;
    file.sync_all().map_err(unwritable)?;
    // It is read from the disk, and not from the cache. That is only advice, so its failure changes nothing.
    #[cfg(target_os = "linux")]
    let _ = rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed);
    check(file, written.summary.keys())?;
    setup.map_or(Ok(()), |setup| setup.save(directory)).map_err(unwritable)?;
    fs::rename(&partial, directory.join(NAME))
        .and_then(|()| sync_directory(&File::open(directory)?))
        .map_err(unwritable)
}

/// Reads a file as an import would, up to its checksum. It has to have `expected` keys.
pub(super) fn check(file: impl Read, expected: u64) -> Result<(), Failure> {
    let damaged = |reason: String| failure(format!("the backup cannot be read back, so it does not count: {reason}"));
    let (mut reader, mut found) = (Reader::new(BufReader::new(file)).map_err(|error| damaged(error.to_string()))?, 0);
    while let Some(item) =
        reader.next_item_in_parts(|_| Ok::<(), Failure>(()))?.map_err(|error| damaged(error.to_string()))?
    {
        found += u64::from(matches!(item, Item::Entry(_)));
    }
    if found == expected { Ok(()) } else { Err(damaged(format!("it has {}, not {expected}", keys(found)))) }
}

#[cfg(test)]
mod tests {
    use ringkv_base::rdb::Writer;
    use ringkv_base::time::UnixMs;

    use super::*;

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
