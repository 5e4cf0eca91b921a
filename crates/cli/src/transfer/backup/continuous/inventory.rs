//! The files that the newest moment of a chain needs. A lifecycle rule or a clean-up may delete them while the backup runs.

use std::path::Path;

use crate::Failure;
use crate::transfer::backup::store::Sizes;
use crate::transfer::backup::{file, setup};

struct Expected {
    /// Below the directory of its backup.
    path: String,
    bytes: u64,
    /// A file whose upload has failed may be absent. If it is there, a restore reads it.
    may_be_absent: bool,
}

#[derive(Default)]
pub(super) struct Inventory(Vec<Expected>);

impl Inventory {
    /// That of the whole backup in a directory of this machine.
    pub(super) fn of_base(directory: &Path) -> Result<Self, Failure> {
        let mut inventory = Self::default();
        for name in [file::NAME, setup::FILE] {
            if name == file::NAME || directory.join(name).exists() {
                inventory.begin(name.to_owned(), &directory.join(name))?;
                inventory.confirm();
            }
        }
        Ok(inventory)
    }

    /// Notes that the file at `staged` is about to be stored as `path`.
    pub(super) fn begin(&mut self, path: String, staged: &Path) -> Result<(), Failure> {
        let bytes = staged.metadata().map_err(file::unwritable(staged))?.len();
        self.0.push(Expected { path, bytes, may_be_absent: true });
        Ok(())
    }

    /// Notes that it is stored.
    pub(super) fn confirm(&mut self) {
        if let Some(last) = self.0.last_mut() {
            last.may_be_absent = false;
        }
    }

    /// The first file that is not as it was stored, and what is wrong with it.
    pub(super) fn first_damage(&self, found: &Sizes) -> Option<(&str, String)> {
        self.0.iter().find_map(|Expected { path, bytes, may_be_absent }| match found.get(path) {
            None if !may_be_absent => Some((path.as_str(), "is gone".to_owned())),
            Some(Some(size)) if size != bytes => Some((path.as_str(), format!("has {size} of its {bytes} bytes"))),
            None | Some(_) => None,
        })
    }
}
