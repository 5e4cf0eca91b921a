//! The file in a node's directory that holds the changes of users. It is replaced whole, so a crash leaves the previous
//! file or the new one.
//!
//! Every line is a change. So the first line, which has the checksum, is a change from the year 1970 of the user in the
//! second line, which overrules it.

use std::io;
use std::path::PathBuf;

use ringkv_base::util::checksum;
use ringkv_base::util::fsync::SmallFiles;

use super::rule::SEPARATOR;

const NAME: &str = "users";
/// With the digits of the checksum, this is a version.
const LABEL: &[u8] = b"0000000000000000-0000-0000";

pub(super) fn path(directory: &dyn SmallFiles) -> PathBuf {
    directory.path().join(NAME)
}

/// What the file holds.
#[derive(Default)]
pub(super) struct Stored {
    /// The lines of the changes; none if no user was ever changed.
    pub(super) changes: Vec<u8>,
    /// Whether it was stored without a checksum.
    pub(super) lacks_checksum: bool,
}

pub(super) fn read(directory: &dyn SmallFiles) -> io::Result<Stored> {
    let Some(file) = directory.read_file(NAME)? else { return Ok(Stored::default()) };
    Ok(match checksum::verify(LABEL, &file).map_err(io::Error::other)? {
        Some(content) => {
            let changes = content.splitn(2, |&byte| byte == b'\n').nth(1).unwrap_or_default();
            Stored { changes: changes.to_vec(), lacks_checksum: false }
        }
        None => Stored { changes: file, lacks_checksum: true },
    })
}

/// Returns once the lines of `changes` are on the disk. Until there is one, no file is needed.
pub(super) fn write(directory: &dyn SmallFiles, changes: &[u8]) -> io::Result<()> {
    let Some(first_user) = changes.split(|&byte| byte == SEPARATOR || byte == b'\n').nth(1) else { return Ok(()) };
    let content = [&[SEPARATOR], first_user, &[SEPARATOR], b"off\n", changes].concat();
    directory.replace_file(NAME, &checksum::prepend(LABEL, &content))
}
