//! The sync of a directory, which makes new names durable, and which some file systems do not offer, and the
//! durable replacement of a small file.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Once;

/// Makes the names in the open `directory` durable. Where the file system cannot do that, as with CIFS and the shared
/// folders of some virtual machines, it warns once and succeeds: such a disk is not broken, and no other call does more.
pub(crate) fn sync_directory(directory: &File) -> io::Result<()> {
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
pub(crate) fn create_directories(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let missing = path.ancestors().take_while(|ancestor| !ancestor.exists()).count();
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
    path.ancestors().skip(1).take(missing).try_for_each(|parent| sync_directory(&File::open(parent)?))
}

/// Returns once the file `name` holds `bytes` on the disk. A crash leaves the previous file or the new one. Only the node's own
/// account may read it.
pub(crate) fn replace_file(directory: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    create_directories(directory)?;
    let temporary = directory.join(format!("{name}.new"));
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(temporary, directory.join(name))?;
    sync_directory(&File::open(directory)?)
}

/// Returns once the disk has no file `name`.
pub(crate) fn remove_file(directory: &Path, name: &str) -> io::Result<()> {
    match fs::remove_file(directory.join(name)) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => sync_directory(&File::open(directory)?),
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
