//! The files of a node's directory, behind traits, so that tests can cut the power.

use std::fs::{self, OpenOptions, TryLockError};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use ringkv_base::util::file::File;
use ringkv_base::util::fsync::{create_directories, sync_directory};

use super::OpenError;

/// The file that is locked while a node uses the directory.
const LOCK: &str = "ringkv.lock";
/// How much of a file is written again at a time.
const REWRITE_BYTES: usize = 1 << 20;

/// A directory. Changes of names survive a power cut only after [`Self::sync`].
#[expect(clippy::missing_errors_doc, reason = "each method fails as the system call behind it does")]
pub trait Directory: Send {
    /// The names of all files.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Opens a file for reading.
    fn open(&self, name: &str) -> io::Result<Box<dyn File>>;
    /// Creates an empty file.
    fn create(&self, name: &str) -> io::Result<Box<dyn File>>;
    /// Writes a range of a file again as it is, so that the next sync covers it even if an earlier one has failed.
    fn rewrite(&self, name: &str, range: Range<u64>) -> io::Result<()>;
    /// Gives a file another name.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Keeps files in a subdirectory as well, durably.
    fn set_aside(&self, names: &[String], subdirectory: &str) -> io::Result<()>;
    /// Makes all changes of names durable.
    fn sync(&self) -> io::Result<()>;
}

/// A directory of the file system, which no other node can use meanwhile. Only its owner can read what is created.
pub struct LockedDirectory {
    path: PathBuf,
    /// The directory itself, so that a sync needs no free descriptor.
    handle: fs::File,
    _lock: fs::File,
}

impl LockedDirectory {
    /// Whether a node has ever opened the directory at `path`.
    #[must_use]
    pub fn was_used(path: &Path) -> bool {
        path.join(LOCK).exists()
    }

    /// Creates the directory if it is missing, and locks it.
    ///
    /// # Errors
    /// If that is not permitted, or another process has the lock.
    pub fn open(path: &Path) -> Result<Self, OpenError> {
        let path = std::path::absolute(path)?;
        create_directories(&path)?;
        let lock = create_file(&path.join(LOCK))?;
        match lock.try_lock() {
            Ok(()) => Ok(Self { handle: fs::File::open(&path)?, path, _lock: lock }),
            Err(TryLockError::WouldBlock) => Err(OpenError::Locked),
            Err(TryLockError::Error(error)) => Err(error.into()),
        }
    }
}

fn create_file(path: &Path) -> io::Result<fs::File> {
    OpenOptions::new().read(true).write(true).create(true).truncate(true).mode(0o600).open(path)
}

impl Directory for LockedDirectory {
    fn list(&self) -> io::Result<Vec<String>> {
        fs::read_dir(&self.path)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        Ok(Box::new(fs::File::open(self.path.join(name))?))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn File>> {
        Ok(Box::new(create_file(&self.path.join(name))?))
    }

    fn rewrite(&self, name: &str, range: Range<u64>) -> io::Result<()> {
        let file = OpenOptions::new().read(true).write(true).open(self.path.join(name))?;
        let mut buffer = vec![0; REWRITE_BYTES];
        for offset in range.clone().step_by(REWRITE_BYTES) {
            buffer.truncate(usize::try_from(range.end - offset).unwrap_or(REWRITE_BYTES));
            file.read_exact_at(&mut buffer, offset)?;
            file.write_all_at(&buffer, offset)?;
        }
        Ok(())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path.join(name))
    }

    fn set_aside(&self, names: &[String], subdirectory: &str) -> io::Result<()> {
        let target = self.path.join(subdirectory);
        create_directories(&target)?;
        for name in names {
            let (from, to) = (self.path.join(name), target.join(name));
            // A link takes no room, but not every file system has links.
            if !to.exists() && fs::hard_link(&from, &to).is_err() {
                let partial = to.with_extension("tmp");
                fs::copy(&from, &partial)?;
                fs::File::open(&partial)?.sync_all()?;
                fs::rename(partial, to)?;
            }
        }
        sync_directory(&fs::File::open(target)?)
    }

    fn sync(&self) -> io::Result<()> {
        sync_directory(&self.handle)
    }
}
