//! Finds the files that a configuration names by a relative path, such as certificates and an `aclfile`.
//!
//! Such a name can mean a file in the configuration's folder, in the working directory or in a node's directory. The caller gives
//! these places in its order, and the first that has the file counts. A different file at a later place causes a warning.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// The first of `candidates` that exists, or else `name` itself. `candidates` are the paths that `name` may mean.
pub fn find_file(name: &Path, candidates: &[PathBuf], warnings: &mut Vec<String>) -> PathBuf {
    let mut found = candidates.iter().filter(|path| path.exists());
    let Some(first) = found.next() else { return name.to_owned() };
    for other in found.filter(|other| are_different(first, other)) {
        let warning = format!(
            "`{}` is read from {}, and not from the different file {}; remove one of them, or write an absolute path",
            name.display(),
            shown(first),
            shown(other)
        );
        // The certificate and the key may be one file.
        if !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }
    first.clone()
}

/// Whether `path` is in a folder that this user may not enter, so that nobody can tell if it exists.
pub(super) fn is_hidden(path: &Path) -> bool {
    path.try_exists().is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
}

/// Whether two paths lead to different files, unless both are known to have the same bytes. A pipe can be read only once, so it is not read.
fn are_different(first: &Path, second: &Path) -> bool {
    if fs::canonicalize(first).ok() == fs::canonicalize(second).ok() {
        return false;
    }
    let length = |path: &Path| fs::metadata(path).ok().filter(fs::Metadata::is_file).map(|file| file.len());
    if length(first).is_none() || length(first) != length(second) {
        return true;
    }
    !matches!((fs::read(first), fs::read(second)), (Ok(ours), Ok(theirs)) if ours == theirs)
}

fn shown(path: &Path) -> String {
    std::path::absolute(path).as_deref().unwrap_or(path).display().to_string()
}
