//! The file in a node's directory that holds the changes of users. It is replaced whole, so a crash leaves the previous
//! file or the new one.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::fsync::replace_file;

const NAME: &str = "users";

pub(super) fn path(directory: &Path) -> PathBuf {
    directory.join(NAME)
}

/// The contents; empty if no user was ever changed.
pub(super) fn read(directory: &Path) -> io::Result<Vec<u8>> {
    match fs::read(path(directory)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        read => read,
    }
}

/// Returns once `text` is on the disk.
pub(super) fn write(directory: &Path, text: &[u8]) -> io::Result<()> {
    replace_file(directory, NAME, text)
}
