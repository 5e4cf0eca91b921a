//! Counts the keys with which something is wrong, and writes their names to a file.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::{File, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use super::summary::keys;
use super::{describe_key, failure, shown};
use crate::Failure;

/// Each line of the file has a database, a reason `R` and a name, with tabs between them.
pub(super) struct NameList<'a, R> {
    path: &'a Path,
    /// The flag by which the user names another file.
    flag: &'static str,
    /// It is created with the first name.
    file: Option<BufWriter<File>>,
    /// How many keys have each reason, and the first of them.
    counts: BTreeMap<R, (u64, String)>,
}

impl<'a, R: Copy + Ord + Display> NameList<'a, R> {
    pub(super) fn new(path: &'a Path, flag: &'static str) -> Self {
        Self { path, flag, file: None, counts: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, database: u64, name: &[u8], reason: R) -> Result<(), Failure> {
        self.counts.entry(reason).or_insert_with(|| (0, describe_key(database, name))).0 += 1;
        let line = format!("{database}\t{reason}\t{}\n", shown(name));
        self.open().and_then(|file| file.write_all(line.as_bytes())).map_err(|error| self.unwritable(&error))
    }

    pub(super) fn has(&self, reason: R) -> bool {
        self.counts.contains_key(&reason)
    }

    /// Only its owner can read the file, since the name of a session is a secret.
    fn open(&mut self) -> io::Result<&mut BufWriter<File>> {
        let file = match self.file.take() {
            Some(file) => file,
            None => {
                BufWriter::new(OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(self.path)?)
            }
        };
        Ok(self.file.insert(file))
    }

    /// Completes the file. Unless the list is empty, returns a summary that begins with the number of its keys.
    pub(super) fn finish(&mut self) -> Result<Option<String>, Failure> {
        let Some(mut file) = self.file.take() else { return Ok(None) };
        file.flush().map_err(|error| self.unwritable(&error))?;
        let mut lines = vec![format!("{}:", keys(self.counts.values().map(|(count, _)| count).sum()))];
        for (reason, (count, first)) in &self.counts {
            lines.push(format!("  {reason}: {}, such as {first}", keys(*count)));
        }
        lines.push(format!("Their names are in {}.", self.path.display()));
        Ok(Some(lines.join("\n")))
    }

    fn unwritable(&self, error: &io::Error) -> Failure {
        let Self { path, flag, .. } = self;
        failure(format!("{} cannot be written: {error}. Name another file with {flag}.", path.display()))
    }
}
