//! Where scheduled backups are kept: in a directory, or at a remote, for which the program rclone is run.
//!
//! A backup is a directory with its file, and with a few small *notes*. These outlive the cluster, and go with their backup.

mod increments;

use std::collections::HashMap;
use std::fmt;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use ringkv_base::util::fsync::sync_directory;
use ringkv_base::util::sort;
use serde::{Deserialize, Serialize};

use super::file::{self, unwritable};
use super::names::Name;
use super::rclone::{PROGRESS, ignore, output_of, rclone};
use super::retention::{KeyCounts, Stored, total};
use super::setup;
use crate::Failure;
use crate::transfer::cleanup::TemporaryDirectory;
use crate::transfer::progress::Warnings;
use crate::transfer::signals::exit_on_signal;
use crate::transfer::{failure, with_advice};

pub(super) use increments::Sizes;

/// Where a backup lies in a directory until it has its name.
const STAGE: &str = "partial";
/// So many increments are fetched without a line of progress.
const FEW_FILES: usize = 100;
/// The note with a line of [`Counted`].
const KEYS: &str = "keys.json";
/// The note of a backup that is held.
pub(super) const HELD: &str = "held.txt";
const HELD_TEXT: &str =
    "This is the last backup before a sharp drop. Delete this file to let `ringkv backup --keep` delete the backup.\n";
/// The note of the backup from which a standby has taken over.
pub(super) const TAKEN_OVER: &str = "taken-over.txt";
const TAKEN_OVER_TEXT: &str =
    "A standby has taken over from this backup. If that was only a drill, delete this file.\n";
/// The files that ringkv puts into the directory of a backup.
const FILES: [&str; 6] = [file::NAME, file::PARTIAL_NAME, KEYS, HELD, TAKEN_OVER, setup::FILE];

/// It names its backup, since those of a remote are read in one piece.
#[derive(Serialize, Deserialize)]
struct Counted {
    backup: String,
    keys_by_database: KeyCounts,
    /// The size of its file. Releases up to 0.5.0 have not noted it.
    bytes: Option<u64>,
}

/// A file of a backup, with its size unless the store does not tell.
type Listed = (Name, &'static str, Option<u64>);

#[derive(Clone)]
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
    Temporary(TemporaryDirectory),
}

impl Stage {
    /// Makes it empty, for another backup.
    pub(super) fn clear(&self) -> Result<(), Failure> {
        let removed = FILES.map(|name| fs::remove_file(self.path().join(name)));
        first_harm(removed).map_err(unwritable(self.path()))
    }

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
                // The remote may be a directory of this machine, in which rclone would create files that all users can read.
                rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
                return Ok(Self::Remote(remote.to_owned()));
            }
            _ => "write it as rclone does, such as :s3:BUCKET/PATH or NAME:PATH",
        };
        // It is not repeated, since it may have credentials.
        Err(Failure::usage_error(format!("ringkv: --remote: {advice}")))
    }

    /// Makes a signal remove the local copies of a remote's files before it ends the process.
    pub(super) fn clean_up_on_signal(&self) -> Result<(), Failure> {
        match self {
            Self::Directory(_) => Ok(()),
            Self::Remote(_) => exit_on_signal().map_err(failure),
        }
    }

    /// The backups, the oldest first. All else is left out.
    pub(super) fn list(&self) -> Result<Vec<Stored>, Failure> {
        let files = self.files()?;
        // An archive may take hours to hand out a file, which is no reason to go without a backup.
        let mut counts = self.read_counts(&files).unwrap_or_else(|Failure { message, .. }| {
            Warnings::last(format!("backups are compared only by their bytes ({message})"));
            HashMap::new()
        });
        let backups = files.chunk_by(|one, other| one.0 == other.0).map(|files| {
            let size_of = |wanted| files.iter().find(|(_, file, _)| *file == wanted).map(|&(.., bytes)| bytes);
            let name = files[0].0.clone();
            let (counted, size) = (counts.remove(&name.to_string()), size_of(file::NAME));
            let noted_size = counted.as_ref().and_then(|counted| counted.bytes);
            Stored {
                keys: counted.map(|counted| counted.keys_by_database),
                name,
                bytes: size.map(Option::unwrap_or_default),
                is_damaged: size.flatten().zip(noted_size).is_some_and(|(size, noted)| size != noted),
                is_held: size_of(HELD).is_some(),
            }
        });
        Ok(backups.collect())
    }

    /// The backups from which a standby has taken over, the oldest first.
    pub(super) fn taken_over(&self) -> Result<Vec<Name>, Failure> {
        Ok(self.files()?.into_iter().filter(|(_, file, _)| *file == TAKEN_OVER).map(|(name, ..)| name).collect())
    }

    fn files(&self) -> Result<Vec<Listed>, Failure> {
        let mut files = match self {
            Self::Directory(directory) => list_directory(directory).map_err(unreadable(directory))?,
            Self::Remote(remote) => {
                let words = ["lsf", "--recursive", "--max-depth=2", "--files-only", "--format=sp", "--separator=;"];
                output_of(&words, remote)?.lines().filter_map(listed_in).collect()
            }
        };
        sort::ascending(&mut files);
        Ok(files)
    }

    /// The notes with the numbers of keys, by the names of the backups. A damaged note counts as none.
    fn read_counts(&self, files: &[Listed]) -> Result<HashMap<String, Counted>, Failure> {
        let mut names = files.iter().filter(|(_, file, _)| *file == KEYS).map(|(name, ..)| name);
        let text = match self {
            Self::Directory(directory) => {
                let notes = names.map(|name| fs::read(directory.join(name.to_string()).join(KEYS)));
                let notes = notes.collect::<io::Result<Vec<_>>>().map_err(unreadable(directory))?;
                String::from_utf8_lossy(&notes.join(&b'\n')).into_owned()
            }
            Self::Remote(_) if names.next().is_none() => String::new(),
            Self::Remote(remote) => output_of(&["cat", "--max-depth=2", &format!("--include=/*/{KEYS}")], remote)?,
        };
        let notes = text.lines().filter_map(|line| serde_json::from_str::<Counted>(line).ok());
        Ok(notes.map(|note| (note.backup.clone(), note)).collect())
    }

    /// An empty directory for a new backup.
    pub(super) fn stage(&self) -> Result<Stage, Failure> {
        let Self::Directory(directory) = self else { return temporary() };
        let (lock, path) = (file::lock(directory)?, directory.join(STAGE));
        remove_files(&path).map_err(unwritable(&path))?;
        Ok(Stage::InStore { path, lock })
    }

    /// Gives the backup in `stage`, which has so many `keys` and `bytes`, its name. A remote's copy is read back first.
    pub(super) fn add(&self, stage: &Stage, name: &Name, keys: &KeyCounts, bytes: u64) -> Result<(), Failure> {
        let counted = Counted { backup: name.to_string(), keys_by_database: keys.clone(), bytes: Some(bytes) };
        let note = serde_json::to_string(&counted).map_err(failure)? + "\n";
        if let Stage::InStore { path, lock } = stage {
            write_note(path, KEYS, &note)?;
            let named = path.with_file_name(name.to_string());
            return fs::rename(path, &named).and_then(|()| sync_directory(lock)).map_err(unwritable(&named));
        }
        let (local, partial) = (stage.path().join(file::NAME), self.locate(name, file::PARTIAL_NAME));
        rclone(&[&["copyto"][..], &PROGRESS].concat(), &[&local.to_string_lossy(), &partial], ignore)?;
        rclone(&["cat"], &[&partial], |output| file::check(output, total(keys)))?;
        self.add_note(name, KEYS, &note)?;
        let local = stage.path().join(setup::FILE);
        if local.exists() {
            rclone(&["copyto"], &[&local.to_string_lossy(), &self.locate(name, setup::FILE)], ignore)?;
        }
        rclone(&["moveto"], &[&partial, &self.locate(name, file::NAME)], ignore)
    }

    pub(super) fn hold(&self, name: &Name) -> Result<(), Failure> {
        self.add_note(name, HELD, HELD_TEXT)
    }

    pub(super) fn note_takeover(&self, name: &Name) -> Result<(), Failure> {
        self.add_note(name, TAKEN_OVER, TAKEN_OVER_TEXT)
    }

    fn add_note(&self, name: &Name, note: &str, text: &str) -> Result<(), Failure> {
        if let Self::Directory(directory) = self {
            return write_note(&directory.join(name.to_string()), note, text);
        }
        let stage = temporary()?;
        write_note(stage.path(), note, text)?;
        rclone(&["copyto"], &[&stage.path().join(note).to_string_lossy(), &self.locate(name, note)], ignore)
    }

    /// Deletes the files of a backup, and no others.
    pub(super) fn remove(&self, name: &Name) -> Result<(), Failure> {
        match self {
            Self::Directory(directory) => {
                let path = directory.join(name.to_string());
                increments::remove_all(&path).and_then(|()| remove_files(&path)).map_err(unwritable(directory))
            }
            Self::Remote(remote) => {
                rclone(
                    &["delete", &format!("--include=/{{{}}}", FILES.join(",")), increments::FILTER],
                    &[&self.locate(name, "")],
                    ignore,
                )?;
                rclone(&["rmdirs", "--leave-root", &format!("--include=/{name}/**")], &[remote], ignore)
            }
        }
    }

    /// A directory on this machine with those of these `files` that a backup has, and what has to be kept while they are read.
    pub(super) fn fetch(&self, name: &Name, files: &[String]) -> Result<(PathBuf, Option<Stage>), Failure> {
        if let Self::Directory(directory) = self {
            return Ok((directory.join(name.to_string()), None));
        }
        let stage = temporary()?;
        let (list, path) = (stage.path().join("list"), stage.path().join(name.to_string()));
        fs::write(&list, files.join("\n") + "\n").map_err(unwritable(stage.path()))?;
        let listed = format!("--files-from={}", list.display());
        let mut words = vec!["copy", "--no-traverse", &listed];
        if files.len() > FEW_FILES || files.iter().any(|own| own == file::NAME) {
            words.extend(PROGRESS);
        }
        rclone(&words, &[&self.locate(name, ""), &path.to_string_lossy()], ignore)
            .map_err(|failure| with_advice(failure, "If this machine lacks room, set TMPDIR to a larger disk."))?;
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
    TemporaryDirectory::new()
        .map(Stage::Temporary)
        .map_err(|error| failure(format!("cannot create a temporary directory (TMPDIR): {error}")))
}

/// Whether a file is a note of a backup, and so has nothing to import.
pub(in crate::transfer) fn is_note(path: &Path) -> bool {
    [KEYS, HELD, TAKEN_OVER, setup::FILE].iter().any(|note| path.ends_with(note))
}

fn write_note(directory: &Path, note: &str, text: &str) -> Result<(), Failure> {
    let write = || {
        let mut file = File::create(directory.join(note))?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        sync_directory(&File::open(directory)?)
    };
    write().map_err(unwritable(directory))
}

fn unreadable(directory: &Path) -> impl Fn(io::Error) -> Failure {
    move |error| failure(format!("cannot read {}: {error}", directory.display()))
}

/// The file in a line of `rclone lsf`, if it belongs to a backup.
fn listed_in(line: &str) -> Option<Listed> {
    let (bytes, path) = line.split_once(';')?;
    let (name, file) = path.split_once('/')?;
    // A remote that does not know a size gives -1.
    Some((Name::parse(name)?, FILES.into_iter().find(|own| *own == file)?, bytes.parse().ok()))
}

fn list_directory(directory: &Path) -> io::Result<Vec<Listed>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let Some(name) = entry.file_name().to_str().and_then(Name::parse) else { continue };
        for file in FILES {
            match entry.path().join(file).metadata() {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                metadata => files.push((name.clone(), file, Some(metadata?.len()))),
            }
        }
    }
    Ok(files)
}

/// Removes the files of a backup, and their directory unless somebody has put others there.
fn remove_files(directory: &Path) -> io::Result<()> {
    let removed = FILES.map(|name| fs::remove_file(directory.join(name)));
    first_harm(removed.into_iter().chain([fs::remove_dir(directory)]))
}

/// The first error of these removals that matters.
fn first_harm(removals: impl IntoIterator<Item = io::Result<()>>) -> io::Result<()> {
    let is_harmless = |error: &io::Error| matches!(error.kind(), ErrorKind::NotFound | ErrorKind::DirectoryNotEmpty);
    let mut errors = removals.into_iter().filter_map(Result::err);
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
