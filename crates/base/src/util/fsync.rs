//! The sync of a directory, which makes new names durable, and which some file systems do not offer, and the
//! durable replacement of a small file.

use std::fmt::Debug;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Once;

/// Makes the names in the open `directory` durable. Where the file system cannot do that, as with CIFS and the shared
/// folders of some virtual machines, it warns once and succeeds: such a disk is not broken, and no other call does more.
///
/// # Errors
/// The sync fails for a reason other than lack of support.
pub fn sync_directory(directory: &File) -> io::Result<()> {
    static WARNING: Once = Once::new();
    match directory.sync_all() {
        Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => {
            WARNING.call_once(|| {
                tracing::warn!(
                    %error,
                    "the file system cannot sync a directory; new files may not survive a power cut"
                );
            });
            Ok(())
        }
        result => result,
    }
}

/// Creates a directory and its missing parents, durably and for the node's own account alone.
///
/// # Errors
/// A directory cannot be created, opened or synced.
pub fn create_directories(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let missing = path.ancestors().take_while(|ancestor| !ancestor.exists()).count();
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
    path.ancestors().skip(1).take(missing).try_for_each(|parent| sync_directory(&File::open(parent)?))
}

/// The small files of a node's directory, which are read and replaced whole. Each method blocks.
#[expect(clippy::missing_errors_doc, reason = "each method fails as the system calls behind it do")]
pub trait SmallFiles: Debug + Send + Sync {
    /// Where the directory is, for messages.
    fn path(&self) -> &Path;
    /// The content of the file `name`; `None` if there is no such file.
    fn read_file(&self, name: &str) -> io::Result<Option<Vec<u8>>>;
    /// Returns once the file `name` holds `bytes` on the disk. A crash leaves the previous file or the new one.
    fn replace_file(&self, name: &str, bytes: &[u8]) -> io::Result<()>;
    /// Returns once the disk has no file `name`.
    fn remove_file(&self, name: &str) -> io::Result<()>;
}

/// A directory of the file system. Only the node's own account may read what is written there.
impl SmallFiles for PathBuf {
    fn path(&self) -> &Path {
        self
    }

    fn read_file(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        match fs::read(self.join(name)) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
            read => read.map(Some),
        }
    }

    fn replace_file(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        create_directories(self)?;
        let temporary = self.join(format!("{name}.new"));
        let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        fs::rename(temporary, self.join(name))?;
        sync_directory(&File::open(self)?)
    }

    fn remove_file(&self, name: &str) -> io::Result<()> {
        match fs::remove_file(self.join(name)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => sync_directory(&File::open(self)?),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn a_directory_that_cannot_be_synced_is_no_error() {
        let directory = File::open("/proc").unwrap();
        assert_eq!(directory.sync_all().unwrap_err().kind(), ErrorKind::InvalidInput);
        sync_directory(&directory).unwrap();
    }
}
