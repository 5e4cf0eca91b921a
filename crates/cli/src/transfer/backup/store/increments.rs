//! The increments of a backup in a store. Each hour has a directory, so that finding the newest ones takes short listings.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use ringkv_base::time::UnixMs;
use ringkv_base::util::fsync::sync_directory;
use ringkv_base::util::sort;

use super::{Stage, Store, first_harm, temporary, unreadable};
use crate::Failure;
use crate::transfer::backup::file::unwritable;
use crate::transfer::backup::increment;
use crate::transfer::backup::names::{IncrementName, Name, hour_of};
use crate::transfer::backup::rclone::{ignore, output_of, rclone};
use crate::transfer::failure;

/// The name of an increment until it is complete and checked.
const PARTIAL: &str = "partial.changes";
/// Makes rclone choose all increments of a backup.
pub(super) const FILTER: &str = "--include=*.changes";

/// The files of a backup by their paths below it, each with its size unless the store does not tell.
pub(in crate::transfer::backup) type Sizes = HashMap<String, Option<u64>>;

impl Store {
    /// Where the next increment of a backup is written, and what has to be kept until it is added.
    pub(in crate::transfer::backup) fn stage_increment(
        &self,
        base: &Name,
    ) -> Result<(PathBuf, Option<Stage>), Failure> {
        match self {
            Self::Directory(directory) => Ok((directory.join(base.to_string()).join(PARTIAL), None)),
            Self::Remote(_) => temporary().map(|stage| (stage.path().join(PARTIAL), Some(stage))),
        }
    }

    /// Reads the increment at `staged` back from the store, and gives it its name.
    pub(in crate::transfer::backup) fn add_increment(
        &self,
        staged: &Path,
        base: &Name,
        name: IncrementName,
    ) -> Result<(), Failure> {
        let check = |file: &mut dyn io::Read| {
            increment::read(file, &mut |_| Ok(()))
                .map(drop)
                .map_err(|error| failure(format!("an increment cannot be read back ({})", error.message)))
        };
        if let Self::Remote(_) = self {
            let partial = self.locate(base, PARTIAL);
            rclone(&["copyto", "--ignore-times"], &[&staged.to_string_lossy(), &partial], ignore)?;
            rclone(&["cat"], &[&partial], check)?;
            return rclone(&["moveto"], &[&partial, &self.locate(base, &name.to_string())], ignore);
        }
        let mut file = File::open(staged).map_err(unreadable(staged))?;
        check(&mut file)?;
        let hour = staged.with_file_name(hour_of(name.time));
        let commit = || {
            file.sync_all()?;
            if !hour.try_exists()? {
                fs::create_dir(&hour)?;
                sync_directory(&File::open(staged.with_file_name("."))?)?;
            }
            fs::rename(staged, staged.with_file_name(name.to_string()))?;
            sync_directory(&File::open(&hour)?)
        };
        commit().map_err(unwritable(&hour))
    }

    /// The increments of a backup with these `times`, the oldest first.
    pub(in crate::transfer::backup) fn increments(
        &self,
        base: &Name,
        times: RangeInclusive<UnixMs>,
    ) -> Result<Vec<IncrementName>, Failure> {
        let mut names = Vec::new();
        for hour in self.hours(base, &times)? {
            names.extend(self.increments_of(base, &hour)?.into_iter().filter(|name| times.contains(&name.time)));
        }
        Ok(names)
    }

    /// The last increment of a backup up to a time.
    pub(in crate::transfer::backup) fn last_increment(
        &self,
        base: &Name,
        until: UnixMs,
    ) -> Result<Option<IncrementName>, Failure> {
        for hour in self.hours(base, &(base.time..=until))?.iter().rev() {
            if let Some(last) = self.increments_of(base, hour)?.into_iter().rfind(|name| name.time <= until) {
                return Ok(Some(last));
            }
        }
        Ok(None)
    }

    /// All files of a backup, which may be gone. At S3, that takes one request for each 1,000 of them.
    pub(in crate::transfer::backup) fn sizes(&self, base: &Name) -> Result<Sizes, Failure> {
        if let Self::Directory(directory) = self {
            return sizes_in(&directory.join(base.to_string())).map_err(unreadable(directory));
        }
        let words = ["lsf", "--recursive", "--fast-list", "--files-only", "--format=sp", "--separator=;"];
        match output_of(&words, &self.locate(base, "")) {
            Ok(text) => {
                let files = text.lines().filter_map(|line| line.split_once(';'));
                Ok(files.map(|(bytes, path)| (path.to_owned(), bytes.parse().ok())).collect())
            }
            // Some remotes cannot list a directory that is gone.
            Err(_) if self.list()?.iter().all(|stored| stored.name != *base) => Ok(Sizes::new()),
            Err(failure) => Err(failure),
        }
    }

    fn hours(&self, base: &Name, times: &RangeInclusive<UnixMs>) -> Result<Vec<String>, Failure> {
        let wanted = hour_of(*times.start())..=hour_of(*times.end());
        let mut hours = self.entries(base, "")?;
        hours.retain(|hour| hour.len() == wanted.start().len() && wanted.contains(hour));
        Ok(hours)
    }

    fn increments_of(&self, base: &Name, hour: &str) -> Result<Vec<IncrementName>, Failure> {
        Ok(self
            .entries(base, hour)?
            .iter()
            .filter_map(|file| IncrementName::parse(&format!("{hour}/{file}")))
            .collect())
    }

    /// The sorted names in a directory of a backup.
    fn entries(&self, base: &Name, below: &str) -> Result<Vec<String>, Failure> {
        let mut names = match self {
            Self::Directory(directory) => {
                names_in(&directory.join(base.to_string()).join(below)).map_err(unreadable(directory))?
            }
            Self::Remote(_) => output_of(&["lsf", "--dir-slash=false"], &self.locate(base, below))?
                .lines()
                .map(str::to_owned)
                .collect(),
        };
        sort::ascending(&mut names);
        Ok(names)
    }
}

fn sizes_in(backup: &Path) -> io::Result<Sizes> {
    let mut sizes = Sizes::new();
    for entry in names_in(backup)? {
        let below = names_in(&backup.join(&entry))?.into_iter().map(|file| format!("{entry}/{file}"));
        for path in below.chain([entry.clone()]) {
            match backup.join(&path).metadata() {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                metadata => _ = sizes.insert(path, Some(metadata?.len())),
            }
        }
    }
    Ok(sizes)
}

/// Removes the increments in the directory of a backup, and no other files.
pub(super) fn remove_all(backup: &Path) -> io::Result<()> {
    for hour in names_in(backup)? {
        let paths = names_in(&backup.join(&hour))?.into_iter().map(|file| format!("{hour}/{file}"));
        let own: Vec<String> = paths.filter(|path| IncrementName::parse(path).is_some()).collect();
        first_harm(own.iter().map(|path| fs::remove_file(backup.join(path))))?;
        first_harm((!own.is_empty()).then(|| fs::remove_dir(backup.join(&hour))))?;
    }
    first_harm([fs::remove_file(backup.join(PARTIAL))])
}

/// It is empty for what is no directory.
fn names_in(directory: &Path) -> io::Result<Vec<String>> {
    match fs::read_dir(directory) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(Vec::new()),
        entries => entries?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect(),
    }
}
