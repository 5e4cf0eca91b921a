//! How far a restore has come that has locked a cluster. The cluster keeps that, so any process can go on.

use ringkv_base::hash_tags::HashTags;
use serde::{Deserialize, Serialize};

use super::points::{Backups, Point};
use super::route::{Rejections, Route};
use super::rules::OwnTags;
use super::settings::{Own, Settings};
use crate::Failure;
use crate::connection::Reply;
use crate::transfer::backup::increment::FileId;
use crate::transfer::backup::names::{Name, Series};
use crate::transfer::client::Client;
use crate::transfer::failure;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Position {
    /// The name of the backup that `applied` belongs to, or that is being loaded.
    pub(super) backup: String,
    /// The last file that the cluster has whole.
    pub(super) applied: Option<FileId>,
    /// The time of the last file of which it may have parts.
    pub(super) begun: u64,
    pub(super) own: Option<Own>,
    #[serde(default)]
    pub(super) own_tags: OwnTags,
    /// The rules for hash tags that it has refused so far.
    #[serde(default)]
    pub(super) due_rules: Option<HashTags>,
    /// The settings that it gets when it begins to serve.
    #[serde(default)]
    pub(super) due_settings: Settings,
    /// Whether it has evicted keys since it has loaded a base.
    #[serde(default)]
    pub(super) has_evicted: bool,
}

impl Position {
    /// That of the last restore that has locked the cluster.
    pub(super) fn of(cluster: &mut Client) -> Result<Self, Failure> {
        match &call(cluster, &[b"POSITION"])?[..] {
            [] => Ok(Self::default()),
            json => serde_json::from_slice(json)
                .map_err(|_| failure("a later release has begun this restore; go on with that")),
        }
    }

    /// That of a cluster to which a route has been applied.
    pub(super) fn after(route: &Route) -> Self {
        Self { backup: route.backup.to_string(), applied: Some(route.end), ..Self::default() }
    }

    pub(super) fn series(&self) -> Option<Series> {
        Name::parse(&self.backup).map(|name| name.series)
    }

    /// A route that begins here.
    pub(super) fn start(&self) -> Option<Route> {
        Some(Route::at(Name::parse(&self.backup)?, self.applied?))
    }

    /// Whether the cluster has one moment after this route, and no parts of later ones.
    pub(super) fn is_completed_by(&self, route: &Route) -> bool {
        route.base.is_some() || route.end.time >= self.begun
    }

    /// The route to `point`: from here if there is one, and otherwise from its base.
    pub(super) fn route_to(
        &self,
        backups: &Backups<'_>,
        point: &Point,
        with_setup: bool,
        rejections: &Rejections,
    ) -> Result<Route, Failure> {
        if let Some(mut route) =
            self.start().filter(|_| self.series() == Some(point.base.series) && self.begun <= point.time().0)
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

/// The text with which the cluster replies to a subcommand of CAPTURE RESTORE.
pub(super) fn call(cluster: &mut Client, words: &[&[u8]]) -> Result<Vec<u8>, Failure> {
    match cluster.call(0, &[&[&b"CAPTURE"[..], b"RESTORE"], words].concat())? {
        Reply::Bulk(text) => Ok(text),
        other => Err(cluster.unexpected("CAPTURE RESTORE", &other)),
    }
}
