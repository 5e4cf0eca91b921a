//! A cluster that is locked for a restore, and how far it has come. The cluster keeps that, so any process can go on.

use std::collections::BTreeSet;
use std::thread;

use serde::{Deserialize, Serialize};

use super::points::{Backups, Point};
use super::route::{Checked, Route};
use super::settings::{self, Own};
use crate::cli::Failure;
use crate::cli::connection::Reply;
use crate::cli::transfer::backup::increment::{self, Definitions, FileId};
use crate::cli::transfer::backup::names::{Name, Series};
use crate::cli::transfer::backup::report;
use crate::cli::transfer::client::{Client, Target};
use crate::cli::transfer::files::Files;
use crate::cli::transfer::loader::{Limits, Loader, Mode};
use crate::cli::transfer::progress::{self, Progress, Warnings, bar};
use crate::cli::transfer::seen::Seen;
use crate::cli::transfer::summary::keys;
use crate::cli::transfer::{failure, indexes, libraries};
use crate::health::Survey;
use crate::health::node_report::NodeState;
use crate::health::verdict::assess;
use crate::rdb::{self, Item};
use crate::timeouts::RESTORE_LEASE;

/// Increments are applied in groups of about so many keys, each of which takes some 40 bytes of memory.
const GROUP_KEYS: u64 = 4_000_000;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Position {
    /// The name of the backup that `applied` belongs to, or that is being loaded.
    backup: String,
    /// The last file that the cluster has whole.
    applied: Option<FileId>,
    /// The time of the last file of which it may have parts.
    begun: u64,
    own: Option<Own>,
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
    pub(super) fn route_to(&self, backups: &Backups<'_>, point: &Point, with_setup: bool) -> Result<Route, Failure> {
        if let Some(mut route) =
            self.start().filter(|_| self.series() == Some(point.base.series) && self.begun <= point.time().0)
        {
            let names = route.backup.clone()..=point.base.clone();
            for stored in backups.of(self.series()).into_iter().filter(|stored| names.contains(&stored.name)) {
                route.extend(backups.store, &stored.name, point.time())?;
            }
            if route.backup == point.base && self.is_completed_by(&route) {
                return Ok(route);
            }
        }
        Route::from_base(backups.store, point, with_setup)
    }
}

fn call(cluster: &mut Client, words: &[&[u8]]) -> Result<Vec<u8>, Failure> {
    match cluster.call(0, &[&[&b"CAPTURE"[..], b"RESTORE"], words].concat())? {
        Reply::Bulk(text) => Ok(text),
        other if other.error() == Some("ERR syntax error") => {
            Err(failure("this restore needs ringkv 0.5.0 or later at all nodes"))
        }
        other => Err(cluster.unexpected("CAPTURE RESTORE", &other)),
    }
}

fn require(cluster: &mut Client, name: &str, words: &[&[u8]]) -> Result<(), Failure> {
    let reply = cluster.call(0, words)?;
    reply.error().map_or(Ok(()), |_| Err(cluster.unexpected(name, &reply)))
}

type Processes = BTreeSet<(String, Option<u64>)>;

fn processes_in(survey: &Survey) -> Processes {
    survey.reports.values().map(|report| (report.id.clone(), report.incarnation)).collect()
}

pub(super) struct Standby {
    pub(super) position: Position,
    loader: Loader,
    with_setup: bool,
    target: Target,
    /// The nodes that have answered the last survey, with their incarnations.
    processes: Processes,
}

impl Standby {
    /// Takes the lock, also from another restore. The `name` of a backup says that this one runs to its end.
    pub(super) fn lock(target: &Target, name: Option<&Name>, with_setup: bool) -> Result<Self, Failure> {
        let target = target.with_members()?;
        let mut cluster = target.connect()?;
        let token = call(&mut cluster, &[b"LOCK"])?;
        cluster.use_restore_token(token);
        if let Some(name) = name {
            report(&mut cluster, &[b"RESTORING", name.to_string().as_bytes()])?;
        }
        let mut position = Position::of(&mut cluster)?;
        let survey = target.survey()?;
        let was_writing = position.begun > position.applied.map_or(0, |applied| applied.time);
        if was_writing && assess(&survey).is_none_or(|all| all.rows.iter().any(|row| row.state != NodeState::Alive)) {
            progress::note(format!(
                "Waiting {RESTORE_LEASE:?}, since a node that does not answer may still have writes of the last restore"
            ));
            thread::sleep(RESTORE_LEASE);
        }
        if position.own.is_none() && with_setup {
            position.own = settings::own_of(&mut cluster)?;
        }
        Ok(Self {
            position,
            loader: Loader::new(cluster, Mode::Mirror, false)?,
            with_setup,
            target,
            processes: processes_in(&survey),
        })
    }

    /// Fails if another restore has taken the lock.
    pub(super) fn check_lock(&mut self) -> Result<(), Failure> {
        self.loader.cluster.call(0, &[b"PING"]).map(drop)
    }

    pub(super) fn apply(&mut self, route: &Route, warnings: &Warnings) -> Result<(), Failure> {
        loop {
            let (before, retries) = (self.position.clone(), self.loader.cluster.retries);
            self.apply_once(route, warnings)?;
            if self.loader.cluster.retries == retries || !self.may_have_lost_writes()? {
                return Ok(());
            }
            progress::note("Nodes have restarted, and may have lost the last writes; applying the files again");
            self.position = before;
        }
    }

    /// Whether a write quorum of nodes has stopped, as in a power cut.
    fn may_have_lost_writes(&mut self) -> Result<bool, Failure> {
        let survey = self.target.survey()?;
        let quorum = survey.reports.values().map(|report| report.write_quorum).min().unwrap_or(0);
        let before = std::mem::replace(&mut self.processes, processes_in(&survey));
        Ok(before.difference(&self.processes).count() >= quorum.into())
    }

    fn apply_once(&mut self, route: &Route, warnings: &Warnings) -> Result<(), Failure> {
        self.position.begun = route.end.time;
        if route.base.is_some() {
            self.position.applied = None;
            self.position.backup = route.backup.to_string();
        }
        self.note_position()?;
        if route.base.is_some() {
            require(&mut self.loader.cluster, "FLUSHALL", &[b"FLUSHALL"])?;
        }
        if let Some(definitions) = &route.definitions {
            self.define(definitions, warnings)?;
        }
        route.require_databases(self.loader.limits.databases)?;
        self.write_keys(route)?;
        self.position.applied = Some(route.end);
        self.position.backup = route.backup.to_string();
        self.note_position()
    }

    /// Lets the cluster serve.
    pub(super) fn release(mut self) -> Result<(), Failure> {
        report(&mut self.loader.cluster, &[b"RESTORED"])
    }

    fn note_position(&mut self) -> Result<(), Failure> {
        let json = serde_json::to_vec(&self.position).map_err(failure)?;
        let time = self.position.applied.map(|applied| applied.time.to_string());
        let words: Vec<&[u8]> = [&b"NOTE"[..], &json].into_iter().chain(time.as_deref().map(str::as_bytes)).collect();
        call(&mut self.loader.cluster, &words).map(drop)
    }

    fn define(&mut self, wanted: &Definitions, warnings: &Warnings) -> Result<(), Failure> {
        let cluster = &mut self.loader.cluster;
        if self.with_setup {
            settings::apply(cluster, wanted.setup.as_ref(), self.position.own.as_ref(), warnings)?;
            self.loader.limits = Limits::of(cluster)?;
        }
        if libraries::require(cluster)? != wanted.libraries {
            let payload = rdb::dump_libraries(wanted.libraries.iter().map(Vec::as_slice));
            require(cluster, "FUNCTION RESTORE", &[b"FUNCTION", b"RESTORE", &payload, b"FLUSH"])?;
        }
        let mut present = indexes::of_cluster(cluster)?.into_iter().map(|index| (index.name.clone(), index)).collect();
        let refused = indexes::mirror(cluster, wanted.indexes.clone(), &mut present)?;
        refused.first().map_or(Ok(()), |what| Err(failure(format!("cannot restore {what}"))))
    }

    fn write_keys(&mut self, route: &Route) -> Result<(), Failure> {
        let total = route.base.iter().chain(&route.increments).map(|file| file.keys).sum();
        let (mut progress, mut done) = (Progress::new(), 0);
        let (mut base, mut left) = (route.base.as_ref(), &route.increments[..]);
        while base.is_some() || !left.is_empty() {
            let mut sum = 0;
            let last = left.iter().position(|file| {
                sum += file.keys;
                sum >= GROUP_KEYS
            });
            let group;
            (group, left) = left.split_at(last.map_or(left.len(), |last| last + 1));
            // Deletions come first, since the cluster may have no room for the old keys and the new ones.
            if base.is_none() {
                self.write_newest(None, group, true, &mut || {
                    progress.show(|| format!("Restoring {} deleting keys", bar(done, total)));
                })?;
            }
            self.write_newest(base.take(), group, false, &mut || {
                done += 1;
                progress.show(|| format!("Restoring {} {} read", bar(done, total), keys(done)));
            })?;
        }
        Ok(())
    }

    /// Writes each key once, as the newest of these files has it: those that are `deleted` there, or the others.
    fn write_newest(
        &mut self,
        base: Option<&Checked>,
        increments: &[Checked],
        deleted: bool,
        tick: &mut dyn FnMut(),
    ) -> Result<(), Failure> {
        let mut seen = Seen::default();
        let mut visit = |item: Item, is_of_base: bool| {
            let Item::Entry(entry) = &item else { return Ok(()) };
            tick();
            let is_newest = if is_of_base {
                !seen.has(entry.database, &entry.key)
            } else {
                seen.is_new(entry.database, &entry.key)
            };
            if is_newest && (entry.content == rdb::Decoded::default()) == deleted {
                self.loader.add(item)
            } else {
                Ok(())
            }
        };
        for file in increments.iter().rev() {
            increment::read_file(&file.path, &mut |item| visit(item, false))?;
        }
        if let Some(file) = base {
            Files::find(&file.path, &Warnings::default())?.for_each_item(&mut |item| visit(item, true))?;
        }
        self.loader.flush()?;
        // The lease keeps such writes from taking effect later.
        self.loader.in_doubt.clear();
        Ok(())
    }
}
