//! The RDB files of an import, and what lies beside or behind them that the import does not read.

use std::collections::HashMap;
use std::fs::{self, File};
use std::hash::BuildHasher;
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use ringkv_base::rdb::{Entry, Item, Reader};
use ringkv_base::util::sort;

use super::backup::is_note;
use super::progress::Warnings;
use super::{describe_key, failure};
use crate::Failure;

/// The length of the mark that `redis-cli --rdb -` leaves behind a file.
const END_MARK_BYTES: usize = 40;
/// How many keys are looked for in later files.
const SAMPLED_KEYS_MAX: usize = 1 << 20;
/// How many names a warning lists.
const NAMES_MAX: usize = 10;

/// The files that a path stands for.
pub(super) struct Files<'a> {
    paths: Vec<PathBuf>,
    warnings: &'a Warnings,
}

impl<'a> Files<'a> {
    /// The file itself, or the RDB files of a directory in the order of their names.
    pub(super) fn find(path: &Path, warnings: &'a Warnings) -> Result<Self, Failure> {
        let metadata = fs::metadata(path).map_err(|error| unusable(path, error))?;
        if metadata.is_file() {
            if let Some(log) = newer_log(path) {
                warnings.add_missing(format!(
                    "{} is newer than {}, and its writes are not imported. To have them, let redis-server load it, and SAVE.",
                    log.display(),
                    path.display()
                ));
            }
            return Ok(Self { paths: vec![path.to_owned()], warnings });
        }
        if !metadata.is_dir() {
            return Err(unusable(path, "the data are read twice, so save them in a regular file first"));
        }
        let entries = entries(path).map_err(|error| unusable(path, error))?;
        if entries.iter().any(|entry| has_extension(entry, "aof")) {
            return Err(unusable(
                path,
                "append-only files cannot be imported; let redis-server SAVE, and name that file",
            ));
        }
        let (paths, others): (Vec<_>, Vec<_>) =
            entries.into_iter().filter(|entry| !is_note(entry)).partition(|entry| has_extension(entry, "rdb"));
        if paths.is_empty() {
            return Err(unusable(path, "there is no .rdb file in this directory"));
        }
        if !others.is_empty() {
            warnings.add(format!("only the .rdb files of {} are imported, and not {}", path.display(), names(&others)));
        }
        Ok(Self { paths, warnings })
    }

    /// Visits all items, a large value in parts. A file is known to be sound only after its last one.
    pub(super) fn for_each_item(&self, visit: &mut dyn FnMut(Item) -> Result<(), Failure>) -> Result<(), Failure> {
        let mut sample = KeySample::default();
        for (index, path) in self.paths.iter().enumerate() {
            let mut file = BufReader::new(File::open(path).map_err(|error| unusable(path, error))?);
            let mut reader = Reader::new(&mut file).map_err(|error| unusable(path, error))?;
            while let Some(item) = reader
                .next_item_in_parts(&mut *visit)?
                .map_err(|error| unusable(path, format!("{error} (at byte {})", reader.position())))?
            {
                if let Item::Entry(entry) = &item
                    && self.paths.len() > 1
                    && let Some(earlier) = sample.first_repetition(index, entry)
                {
                    self.warnings.add_missing(format!(
                        "{} and {} have keys in common, such as {}, and only one value of each is kept",
                        self.paths[earlier].display(),
                        path.display(),
                        describe_key(entry.database, &entry.key)
                    ));
                }
                visit(item)?;
            }
            let is_base = reader.is_base_of_log();
            self.check_end(path, file)?;
            if is_base {
                self.check_base(path)?;
            }
        }
        Ok(())
    }

    /// Looks at what follows the checksum.
    fn check_end(&self, path: &Path, file: impl Read) -> Result<(), Failure> {
        let mut rest = Vec::new();
        file.take(END_MARK_BYTES as u64 + 1).read_to_end(&mut rest).map_err(|error| unusable(path, error))?;
        if rest.starts_with(b"*") || rest.starts_with(b"#") {
            return Err(unusable(path, "this is an append-only file; let redis-server load it, and SAVE"));
        }
        if Reader::new(rest.as_slice()).is_ok() {
            return Err(unusable(
                path,
                "several RDB files follow each other here; put them in a directory, and name that",
            ));
        }
        let is_end_mark = rest.len() == END_MARK_BYTES && rest.iter().all(u8::is_ascii_hexdigit);
        if !rest.is_empty() && !is_end_mark {
            self.warnings.add_missing(format!(
                "{} goes on behind the end of its data, and the rest is not read",
                path.display()
            ));
        }
        Ok(())
    }

    /// The base of an append-only directory has the keys as they were at its last rewrite. Other files have the writes since.
    fn check_base(&self, path: &Path) -> Result<(), Failure> {
        const REMEDY: &str = "let redis-server load the append-only directory, SAVE, and name that file";
        let logs: Vec<_> =
            beside(path).into_iter().filter(|entry| entry != path && has_extension(entry, "aof")).collect();
        let written: Vec<_> =
            logs.iter().filter(|log| !fs::metadata(log).is_ok_and(|log| log.len() == 0)).cloned().collect();
        if !written.is_empty() {
            let reason =
                format!("this is the base of an append-only file, and lacks the writes in {}", names(&written));
            return Err(unusable(path, format!("{reason}; {REMEDY}")));
        }
        if logs.is_empty() {
            self.warnings.add_missing(format!(
                "{} is the base of an append-only file, and lacks all writes since its last rewrite. To have them, {REMEDY}.",
                path.display()
            ));
        }
        Ok(())
    }
}

/// The first keys of the files, by which two snapshots of one server are told from those of two shards.
#[derive(Default)]
struct KeySample {
    /// The file of each key, by a hash of its database and name.
    files: HashMap<u64, usize>,
    has_found: bool,
}

impl KeySample {
    /// The earlier file that has this key too, if it is the first such key.
    fn first_repetition(&mut self, file: usize, entry: &Entry) -> Option<usize> {
        let hash = self.files.hasher().hash_one((entry.database, &entry.key));
        let earlier = self.files.get(&hash).copied().filter(|&earlier| earlier != file && !self.has_found);
        self.has_found |= earlier.is_some();
        if self.files.len() < SAMPLED_KEYS_MAX {
            self.files.insert(hash, file);
        }
        earlier
    }
}

/// An append-only file that was written after the snapshot at `path`, in its directory or in one below that Redis makes.
fn newer_log(path: &Path) -> Option<PathBuf> {
    let modified = |path: &Path| fs::metadata(path).ok().filter(|file| file.len() > 0)?.modified().ok();
    let (saved_at, below) = (modified(path)?, entries(&path.with_file_name("appendonlydir")).unwrap_or_default());
    let is_newer = |entry: &PathBuf| has_extension(entry, "aof") && modified(entry).is_some_and(|time| time > saved_at);
    beside(path).into_iter().chain(below).find(is_newer)
}

/// The entries of the directory of `path`; none if it may not be listed.
fn beside(path: &Path) -> Vec<PathBuf> {
    let names = entries(&path.with_file_name(".")).unwrap_or_default();
    names.iter().filter_map(|entry| Some(path.with_file_name(entry.file_name()?))).collect()
}

fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut entries = fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    sort::ascending(&mut entries);
    Ok(entries)
}

fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension() == Some(extension.as_ref())
}

fn names(paths: &[PathBuf]) -> String {
    let shown: Vec<_> =
        paths.iter().take(NAMES_MAX).filter_map(|path| Some(path.file_name()?.to_string_lossy())).collect();
    match paths.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

fn unusable(path: &Path, reason: impl std::fmt::Display) -> Failure {
    failure(format!("{}: {reason}", path.display()))
}
