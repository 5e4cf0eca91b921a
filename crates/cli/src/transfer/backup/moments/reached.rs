//! The moment that a cluster has, and the route from there to another one.

use serde::{Deserialize, Serialize};

use super::points::{Backups, Point};
use super::route::{Rejections, Route};
use crate::Failure;
use crate::transfer::backup::increment::FileId;
use crate::transfer::backup::names::{Name, Series};

/// Which files of a backup have been applied. By default, none has.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(in crate::transfer::backup) struct Reached {
    /// The name of the backup that `applied` belongs to, or that is being loaded.
    pub(in crate::transfer::backup) backup: String,
    /// The last file that the cluster has whole.
    pub(in crate::transfer::backup) applied: Option<FileId>,
    /// The time of the last file of which it may have parts.
    pub(in crate::transfer::backup) begun: u64,
}

impl Reached {
    /// That of a cluster to which a route has been applied.
    pub(in crate::transfer::backup) fn after(route: &Route) -> Self {
        Self { backup: route.backup.to_string(), applied: Some(route.end), begun: route.end.time }
    }

    pub(in crate::transfer::backup) fn series(&self) -> Option<Series> {
        Name::parse(&self.backup).map(|name| name.series)
    }

    /// A route that begins here.
    pub(in crate::transfer::backup) fn start(&self) -> Option<Route> {
        Some(Route::at(Name::parse(&self.backup)?, self.applied?))
    }

    /// Whether the cluster has one moment after this route, and no parts of later ones.
    pub(in crate::transfer::backup) fn is_completed_by(&self, route: &Route) -> bool {
        route.base.is_some() || route.end.time >= self.begun
    }

    /// The route to `point`: from here if there is one, and otherwise from its base.
    pub(in crate::transfer::backup) fn route_to(
        &self,
        backups: &Backups<'_>,
        point: &Point,
        with_setup: bool,
        rejections: &Rejections,
    ) -> Result<Route, Failure> {
        if self.series() == Some(point.base.series)
            && self.begun <= point.time().0
            && let Some(mut route) = self.start()
        {
            let names = route.backup.clone()..=point.base.clone();
            for stored in backups.of(self.series()).into_iter().filter(|stored| names.contains(&stored.name)) {
                route.extend(backups.store, &stored.name, point.time(), rejections)?;
            }
            if route.backup == point.base && self.is_completed_by(&route) {
                return Ok(route);
            }
        }
        Route::from_base(backups.store, point, with_setup)
    }
}
