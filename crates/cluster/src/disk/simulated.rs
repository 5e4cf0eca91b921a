//! A directory in memory that knows what was synced, so that tests can cut its power and make it fail.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use ringkv_base::util::fsync::SmallFiles;

use super::{Directory, File};

/// A simulated directory. Its clones are the same directory.
#[derive(Clone, Debug, Default)]
pub struct SimulatedDirectory(Arc<Mutex<State>>);

#[derive(Clone, Debug, Default)]
struct State {
    /// All files that were ever created.
    contents: Vec<Contents>,
    /// Each name with the index of its file.
    names: BTreeMap<String, usize>,
    synced_names: BTreeMap<String, usize>,
    /// How many changes have been tried.
    changes: u64,
    /// How many more changes succeed; `None` if all do.
    changes_left: Option<usize>,
}

#[derive(Clone, Debug, Default)]
struct Contents {
    bytes: Vec<u8>,
    synced: usize,
    /// What a failed sync has given up. As on Linux, it can still be read, and no later sync writes it.
    given_up: Range<usize>,
}

struct SimulatedFile {
    directory: SimulatedDirectory,
    index: usize,
}

impl SimulatedDirectory {
    /// A directory with these files, all synced.
    #[must_use]
    pub fn with_files(files: BTreeMap<String, Vec<u8>>) -> Self {
        let names: BTreeMap<_, _> = files.keys().cloned().zip(0..).collect();
        let contents =
            files.into_values().map(|bytes| Contents { synced: bytes.len(), bytes, given_up: 0..0 }).collect();
        Self(Arc::new(Mutex::new(State { contents, synced_names: names.clone(), names, ..State::default() })))
    }

    /// A copy of all files, by name.
    #[must_use]
    pub fn files(&self) -> BTreeMap<String, Vec<u8>> {
        let state = self.0.lock();
        state.names.iter().map(|(name, &index)| (name.clone(), state.contents[index].bytes.clone())).collect()
    }

    /// Another directory with the same files, of which as much is synced.
    #[must_use]
    pub fn copy(&self) -> Self {
        Self(Arc::new(Mutex::new(self.0.lock().clone())))
    }

    /// A number that rises with each write, sync and change of a name.
    #[must_use]
    pub fn changes(&self) -> u64 {
        self.0.lock().changes
    }

    /// Lets so many more writes, syncs and changes of names succeed, and all later ones fail; `None` ends that.
    pub fn fail_after(&self, changes: Option<usize>) {
        self.0.lock().changes_left = changes;
    }

    /// Loses some of what was not synced: any of the changes of names, the ends of files, and parts before these ends.
    pub fn cut_power(&self, seed: u64) {
        let mut rng = fastrand::Rng::with_seed(seed);
        let State { contents, names, synced_names, .. } = &mut *self.0.lock();
        names.retain(|name, _| synced_names.contains_key(name) || rng.bool());
        for (name, &index) in &*synced_names {
            if !names.contains_key(name) && rng.bool() {
                names.insert(name.clone(), index);
            }
        }
        synced_names.clone_from(names);
        for Contents { bytes, synced, given_up } in contents {
            bytes[std::mem::take(given_up)].fill(0);
            bytes.truncate(rng.usize(*synced..=bytes.len()));
            if rng.bool() {
                let from = rng.usize(*synced..=bytes.len());
                let end = rng.usize(from..=bytes.len());
                bytes[from..end].fill(0);
            }
            *synced = bytes.len();
        }
    }

    fn change<T>(&self, act: impl FnOnce(&mut State) -> Option<T>) -> io::Result<T> {
        let mut state = self.0.lock();
        state.changes += 1;
        if let Some(left) = &mut state.changes_left {
            *left = left.checked_sub(1).ok_or(io::ErrorKind::StorageFull)?;
        }
        Ok(act(&mut state).ok_or(io::ErrorKind::NotFound)?)
    }
}

impl Directory for SimulatedDirectory {
    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.0.lock().names.keys().cloned().collect())
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        let index = *self.0.lock().names.get(name).ok_or(io::ErrorKind::NotFound)?;
        Ok(Box::new(SimulatedFile { directory: self.clone(), index }))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn File>> {
        self.change(|state| {
            state.names.insert(name.to_owned(), state.contents.len());
            state.contents.push(Contents::default());
            Some(())
        })?;
        self.open(name)
    }

    fn rewrite(&self, name: &str, range: Range<u64>) -> io::Result<()> {
        self.change(|state| {
            let Contents { given_up, .. } = &mut state.contents[*state.names.get(name)?];
            if range.start <= given_up.start as u64 {
                given_up.start = usize::try_from(range.end).ok()?.clamp(given_up.start, given_up.end);
            }
            Some(())
        })
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.change(|state| {
            let index = state.names.remove(from)?;
            state.names.insert(to.to_owned(), index);
            Some(())
        })
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.change(|state| state.names.remove(name).map(drop))
    }

    fn set_aside(&self, names: &[String], subdirectory: &str) -> io::Result<()> {
        self.change(|state| {
            for name in names {
                let (link, index) = (format!("{subdirectory}/{name}"), *state.names.get(name)?);
                state.names.insert(link.clone(), index);
                state.synced_names.insert(link, index);
            }
            Some(())
        })
    }

    fn sync(&self) -> io::Result<()> {
        self.change(|state| {
            state.synced_names.clone_from(&state.names);
            Some(())
        })
    }
}

impl SmallFiles for SimulatedDirectory {
    fn path(&self) -> &Path {
        Path::new("simulated")
    }

    fn read_file(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        let state = self.0.lock();
        Ok(state.names.get(name).map(|&index| state.contents[index].bytes.clone()))
    }

    fn replace_file(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.change(|state| {
            state.names.insert(name.to_owned(), state.contents.len());
            state.contents.push(Contents { bytes: bytes.to_vec(), synced: bytes.len(), given_up: 0..0 });
            Some(())
        })?;
        self.sync()
    }

    fn remove_file(&self, name: &str) -> io::Result<()> {
        self.change(|state| Some(state.names.remove(name)))?;
        self.sync()
    }
}

impl File for SimulatedFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.directory.0.lock().contents[self.index].bytes.len() as u64)
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let state = self.directory.0.lock();
        let rest = usize::try_from(offset).ok().and_then(|offset| state.contents[self.index].bytes.get(offset..));
        io::Read::read_exact(&mut rest.unwrap_or_default(), buffer)
    }

    fn append(&self, bytes: &[u8]) -> io::Result<()> {
        // A write may fail half-way.
        bytes.chunks(bytes.len() / 2 + 1).try_for_each(|half| {
            self.directory.change(|state| state.contents.get_mut(self.index).map(|file| file.bytes.extend(half)))
        })
    }

    fn sync(&self) -> io::Result<()> {
        let synced = self
            .directory
            .change(|state| state.contents.get_mut(self.index).map(|file| file.synced = file.bytes.len()));
        synced.inspect_err(|_| {
            let file = &mut self.directory.0.lock().contents[self.index];
            let start = if file.given_up.is_empty() { file.synced } else { file.given_up.start };
            file.given_up = start..file.bytes.len();
        })
    }
}
