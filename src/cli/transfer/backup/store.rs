//! Where scheduled backups are kept: in a directory, or at a remote, for which the program rclone is run.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::file::{self, unwritable};
use super::names::{Name, Stored};
use super::rclone::{ignore, rclone};
use crate::cli::Failure;
use crate::cli::transfer::failure;
use crate::util::fsync::sync_directory;
use crate::util::sort;

/// Where a backup lies in a directory until it has its name.
const STAGE: &str = "partial";

pub(super) enum Store {
    Directory(PathBuf),
    Remote(String),
}

/// A local directory for the file of one backup.
pub(super) enum Stage {
    /// It lies in the store, which is locked.
    InStore {
        path: PathBuf,
        lock: File,
    },
    Temporary(TempDir),
}

impl Stage {
    pub(super) fn path(&self) -> &Path {
        match self {
            Self::InStore { path, .. } => path,
            Self::Temporary(directory) => directory.path(),
        }
    }
}

impl Store {
    /// The one of the two that the arguments have.
    pub(super) fn new(directory: Option<&Path>, remote: Option<&str>) -> Result<Self, Failure> {
        let Some(remote) = remote else { return Ok(Self::Directory(directory.unwrap_or(Path::new(".")).to_owned())) };
        let name = remote.strip_prefix(':').unwrap_or(remote).split_once(':');
        let advice = match name {
            Some((name, _)) if name.contains([',', '=']) => {
                "give the options of a remote to rclone by its variables or its file, since other users can read arguments"
            }
            Some((name, path)) if !name.is_empty() && !name.contains('/') && !path.starts_with("//") => {
                return Ok(Self::Remote(remote.to_owned()));
            }
            _ => "write it as rclone does, such as :s3:BUCKET/PATH or NAME:PATH",
        };
        // It is not repeated, since it may have credentials.
        Err(Failure::usage_error(format!("ringkv: --remote: {advice}")))
    }

    /// The backups, the oldest first. All else is left out.
    pub(super) fn list(&self) -> Result<Vec<Stored>, Failure> {
        let mut all = match self {
            Self::Directory(directory) => list_directory(directory)
                .map_err(|error| failure(format!("cannot read {}: {error}", directory.display())))?,
            Self::Remote(remote) => {
                let mut text = String::new();
                let read = |output: &mut dyn Read| output.read_to_string(&mut text).map(drop).map_err(failure);
                rclone(&["lsf", "--recursive", "--max-depth=2", "--files-only"], &[remote], read)?;
                text.lines().filter_map(stored_at).collect()
            }
        };
        sort::ascending(&mut all);
        Ok(all)
    }

    /// An empty directory for a new backup.
    pub(super) fn stage(&self) -> Result<Stage, Failure> {
        let Self::Directory(directory) = self else { return temporary() };
        let (lock, path) = (file::lock(directory)?, directory.join(STAGE));
        remove_files(&path).map_err(unwritable(&path))?;
        Ok(Stage::InStore { path, lock })
    }

    /// Gives the backup in `stage`, which has so many `keys`, its name. A remote's copy is read back first.
    pub(super) fn add(&self, stage: &Stage, name: &Name, keys: u64) -> Result<(), Failure> {
        if let Stage::InStore { path, lock } = stage {
            let named = path.with_file_name(name.to_string());
            return fs::rename(path, &named).and_then(|()| sync_directory(lock)).map_err(unwritable(&named));
        }
        let (local, partial) = (stage.path().join(file::NAME), self.locate(name, file::PARTIAL_NAME));
        rclone(&["copyto"], &[&local.to_string_lossy(), &partial], ignore)?;
        rclone(&["cat"], &[&partial], |output| file::check(output, keys))?;
        rclone(&["moveto"], &[&partial, &self.locate(name, file::NAME)], ignore)
    }

    /// Deletes the file of a backup, and no other.
    pub(super) fn remove(&self, Stored { name, is_whole }: &Stored) -> Result<(), Failure> {
        match self {
            Self::Directory(directory) => {
                remove_files(&directory.join(name.to_string())).map_err(unwritable(directory))
            }
            Self::Remote(remote) => {
                let file = if *is_whole { file::NAME } else { file::PARTIAL_NAME };
                rclone(&["deletefile"], &[&self.locate(name, file)], ignore)?;
                rclone(&["rmdirs", "--leave-root", &format!("--include=/{name}/**")], &[remote], ignore)
            }
        }
    }

    /// The file of a backup on this machine, with what has to be kept while it is read.
    pub(super) fn fetch(&self, name: &Name) -> Result<(PathBuf, Option<Stage>), Failure> {
        if let Self::Directory(directory) = self {
            return Ok((directory.join(name.to_string()).join(file::NAME), None));
        }
        let stage = temporary()?;
        let path = stage.path().join(file::NAME);
        rclone(&["copyto"], &[&self.locate(name, file::NAME), &path.to_string_lossy()], ignore)?;
        Ok((path, Some(stage)))
    }

    /// Where a file of a backup is.
    pub(super) fn locate(&self, name: &Name, file: &str) -> String {
        let place = self.to_string();
        format!("{place}{}{name}/{file}", if place.ends_with([':', '/']) { "" } else { "/" })
    }
}

impl fmt::Display for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(directory) => directory.display().fmt(f),
            Self::Remote(remote) => remote.fmt(f),
        }
    }
}

fn temporary() -> Result<Stage, Failure> {
    let created = tempfile::Builder::new().prefix("ringkv-").tempdir();
    created
        .map(Stage::Temporary)
        .map_err(|error| failure(format!("cannot create a temporary directory (TMPDIR): {error}")))
}

/// The backup to which a path in a store belongs.
fn stored_at(path: &str) -> Option<Stored> {
    let (name, file) = path.split_once('/').filter(|(_, file)| [file::NAME, file::PARTIAL_NAME].contains(file))?;
    Some(Stored { name: Name::parse(name)?, is_whole: file == file::NAME })
}

fn list_directory(directory: &Path) -> io::Result<Vec<Stored>> {
    let mut all = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if let Some(name) = entry.file_name().to_str().and_then(Name::parse) {
            all.push(Stored { name, is_whole: entry.path().join(file::NAME).try_exists()? });
        }
    }
    Ok(all)
}

/// Removes the files of a backup, and their directory unless somebody has put others there.
fn remove_files(directory: &Path) -> io::Result<()> {
    let removed = [file::NAME, file::PARTIAL_NAME].map(|name| fs::remove_file(directory.join(name)));
    let is_harmless = |error: &io::Error| matches!(error.kind(), ErrorKind::NotFound | ErrorKind::DirectoryNotEmpty);
    let mut errors = removed.into_iter().chain([fs::remove_dir(directory)]).filter_map(Result::err);
    errors.find(|error| !is_harmless(error)).map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remote_with_options_is_refused_without_being_shown() {
        for remote in [":s3:bucket/path", "own:", "own:a,b"] {
            assert!(Store::new(None, Some(remote)).is_ok(), "{remote}");
        }
        for remote in
            [":s3,secret_access_key=sesame:bucket", "own,pass=sesame:", "s3://key:sesame@bucket", "/sesame", "::sesame"]
        {
            let failure = Store::new(None, Some(remote)).err().unwrap();
            assert!(failure.exit_code == 2 && !failure.message.contains("sesame"), "{remote}");
        }
    }
}
