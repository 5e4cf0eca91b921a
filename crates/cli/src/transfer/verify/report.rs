//! Counts the keys that differ, and writes their names to a file.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use super::judge::Difference;
use crate::Failure;
use crate::transfer::summary::keys;
use crate::transfer::{describe_key, failure, shown};

pub(super) struct Report<'a> {
    path: &'a Path,
    /// It is created with the first difference.
    file: Option<BufWriter<File>>,
    /// How many keys have each difference, and the first of them.
    counts: BTreeMap<Difference, (u64, String)>,
}

impl<'a> Report<'a> {
    pub(super) fn new(path: &'a Path) -> Self {
        Self { path, file: None, counts: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, database: u64, name: &[u8], difference: Difference) -> Result<(), Failure> {
        self.counts.entry(difference).or_insert_with(|| (0, describe_key(database, name))).0 += 1;
        let line = format!("{database}\t{}\t{}\n", difference.text(), shown(name));
        self.open().and_then(|file| file.write_all(line.as_bytes())).map_err(|error| self.unwritable(&error))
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

    /// Fails with a summary if any key differs.
    pub(super) fn finish(mut self) -> Result<(), Failure> {
        let Some(mut file) = self.file.take() else { return Ok(()) };
        file.flush().map_err(|error| self.unwritable(&error))?;
        let total = self.counts.values().map(|(count, _)| count).sum();
        let mut lines = vec![format!("the source and the cluster differ in {}:", keys(total))];
        for (difference, (count, first)) in &self.counts {
            lines.push(format!("  {}: {}, such as {first}", difference.text(), keys(*count)));
        }
        lines.push(format!("Their names are in {}.", self.path.display()));
        if self.counts.contains_key(&Difference::Changing) {
            lines.push("To compare the keys that keep changing, stop their writers and verify again.".to_owned());
        }
        Err(failure(lines.join("\n")))
    }

    fn unwritable(&self, error: &io::Error) -> Failure {
        let path = self.path.display();
        failure(format!("keys differ, but {path} cannot be written: {error}. Name another file with --differences."))
    }
}
