//! Reads the moments in a store: which there are, which files lead to one, and which keys these have.
//!
//! Restores, takeovers, lists and undos all read through this module, which knows none of them and asks no cluster.

pub(super) mod files;
pub(super) mod groups;
pub(super) mod points;
pub(super) mod reached;
pub(super) mod route;

use std::path::Path;

use ringkv_base::time::UnixMs;

use super::file;
use super::names::{Name, Series};
use super::store::Store;
use crate::Failure;
use crate::transfer::progress::Warnings;
use crate::transfer::with_advice;
use points::Backups;
use reached::Reached;
use route::{Rejections, Route};

/// Finds the files of a moment.
pub(super) struct Routes<'a> {
    pub(super) store: &'a Store,
    pub(super) with_setup: bool,
    pub(super) warnings: &'a Warnings,
}

impl Routes<'_> {
    /// The route from `reached` to the last moment up to `at`, in the backup with this name.
    pub(super) fn find(&self, name: Option<&str>, at: Option<UnixMs>, reached: &Reached) -> Result<Route, Failure> {
        let unsound = |failure| with_advice(failure, "Nothing of it was restored. Choose another backup with --name.");
        if at.is_none()
            && let Some((directory, own_name)) = self.single_backup(name)
        {
            return Route::of_directory((directory.to_owned(), None), own_name, self.with_setup);
        }
        let backups = Backups::list(self.store)?;
        let point = backups.choose(name, at, reached.series(), self.warnings)?;
        let route = reached.route_to(&backups, &point, self.with_setup, &Rejections::default()).map_err(unsound)?;
        route.require(self.store, &point, at).map(|()| route)
    }

    /// The directory of a backup without `--keep`, if the store is one, and a name for it.
    fn single_backup(&self, name: Option<&str>) -> Option<(&Path, Name)> {
        let Store::Directory(directory) = self.store else { return None };
        let age =
            directory.join(file::NAME).metadata().ok()?.modified().ok()?.duration_since(std::time::UNIX_EPOCH).ok()?;
        let own = Name::new(UnixMs(age.as_millis().try_into().ok()?), Series::Cluster(0))?;
        let is_meant =
            name.is_none_or(|name| name == own.to_string()) && self.store.list().is_ok_and(|all| all.is_empty());
        is_meant.then_some((directory.as_path(), own))
    }
}
