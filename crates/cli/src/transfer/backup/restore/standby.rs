//! Writes routes to a cluster that is locked for a restore.

use std::thread;

use ringkv_base::health::node_report::NodeState;
use ringkv_base::health::verdict::assess;
use ringkv_base::rdb::{self, Entry};
use ringkv_base::timeouts::RESTORE_LEASE;

use super::position::{Position, call};
use super::{rules, settings};
use crate::Failure;
use crate::transfer::backup::increment::Definitions;
use crate::transfer::backup::moments::groups::Group;
use crate::transfer::backup::moments::reached::Reached;
use crate::transfer::backup::moments::route::Route;
use crate::transfer::backup::names::Name;
use crate::transfer::backup::report;
use crate::transfer::client::{Backoff, Client, Target};
use crate::transfer::durability::Durability;
use crate::transfer::eviction::EvictionCounts;
use crate::transfer::loader::{Limits, Loader, Mode};
use crate::transfer::nodes::NodeInfo;
use crate::transfer::progress::{self, Progress, Warnings, bar};
use crate::transfer::summary::keys;
use crate::transfer::{failure, indexes, libraries, reason_of};

pub(super) struct Standby {
    pub(super) position: Position,
    loader: Loader,
    with_setup: bool,
    durability: Durability,
    /// As they were at the end of the last route.
    evictions: EvictionCounts,
}

impl Standby {
    /// Takes the lock, also from another restore. The `name` of a backup says that this one runs to its end.
    pub(super) fn lock(target: &Target, name: Option<&Name>, with_setup: bool) -> Result<Self, Failure> {
        let durability = Durability::watch(target)?;
        let target = durability.target();
        let mut cluster = target.connect()?;
        let token = call(&mut cluster, &[b"LOCK"])?;
        cluster.use_restore_token(token);
        if let Some(name) = name {
            report(&mut cluster, &[b"RESTORING", name.to_string().as_bytes()])?;
        }
        let mut position = Position::of(&mut cluster)?;
        let survey = target.survey()?;
        let was_writing = position.reached.begun > position.reached.applied.map_or(0, |applied| applied.time);
        if was_writing && assess(&survey).is_none_or(|all| all.rows.iter().any(|row| row.state != NodeState::Alive)) {
            progress::note(format!(
                "Waiting {RESTORE_LEASE:?}, since a node that does not answer may still have writes of the last restore"
            ));
            thread::sleep(RESTORE_LEASE);
        }
        if position.own.is_none() && with_setup {
            position.own = settings::own_of(&mut cluster)?;
        }
        let evictions = EvictionCounts::at(&NodeInfo::of_all(target)?);
        Ok(Self { position, loader: Loader::new(cluster, Mode::Mirror, false)?, with_setup, durability, evictions })
    }

    /// Notes that the cluster has no file of a backup. One that has served has changed since its last restore.
    pub(super) fn forget_files(&mut self) -> Result<(), Failure> {
        self.position.reached = Reached::default();
        self.note_position()
    }

    fn note_position(&mut self) -> Result<(), Failure> {
        let note = note_of(&self.position)?;
        call(&mut self.loader.cluster, &note.iter().map(Vec::as_slice).collect::<Vec<_>>()).map(drop)
    }

    /// Its connection, which passes the lock, and its position.
    pub(super) fn parts(&mut self) -> (&mut Client, &Position) {
        (&mut self.loader.cluster, &self.position)
    }

    /// Fails if another restore has taken the lock.
    pub(super) fn check_lock(&mut self) -> Result<(), Failure> {
        self.loader.cluster.call(0, &[b"PING"]).map(drop)
    }

    /// Returns when the moment at the end of the route is on the disks, and the cluster has noted that.
    pub(super) fn apply(&mut self, route: &Route, warnings: &Warnings) -> Result<(), Failure> {
        loop {
            self.write(route, warnings)?;
            // The nodes would save before they note the position, but a large snapshot outlasts the time for retries.
            let nodes = self.durability.save_snapshots()?;
            self.note_evictions(&nodes, warnings);
            if self.note_end(route)? {
                return Ok(());
            }
            progress::note("Nodes have restarted, and may have lost the last writes; applying the files again");
        }
    }

    fn write(&mut self, route: &Route, warnings: &Warnings) -> Result<(), Failure> {
        self.position.reached.begun = route.end.time;
        if route.base.is_some() {
            self.position.reached.applied = None;
            self.position.reached.backup = route.backup.to_string();
            self.position.has_evicted = false;
        }
        self.note_position()?;
        if route.base.is_some() {
            require(&mut self.loader.cluster, "FLUSHALL", &[b"FLUSHALL"])?;
        }
        if let Some(definitions) = route.definitions.as_ref().filter(|_| self.with_setup) {
            let (cluster, setup) = (&mut self.loader.cluster, definitions.setup.as_ref());
            self.position.due_settings = settings::apply(cluster, setup, self.position.own.as_ref(), warnings)?;
            self.position.due_rules = setup.and_then(|setup| setup.hash_tags.clone());
        }
        self.apply_due_rules(warnings)?;
        self.loader.limits = Limits::of(&mut self.loader.cluster)?;
        // Nodes take a moment to learn that their peers are no longer full, and to move values to their disks.
        self.loader.cluster.waits_for_memory = true;
        let outcome = route.definitions.iter().try_for_each(|it| self.define(it)).and_then(|()| self.write_keys(route));
        self.loader.cluster.waits_for_memory = false;
        outcome
    }

    /// Rules that the cluster refuses, as it does while a node is down, are tried again with each route.
    fn apply_due_rules(&mut self, warnings: &Warnings) -> Result<(), Failure> {
        let Position { due_rules, own_tags, .. } = &mut self.position;
        if self.with_setup
            && let Some(rules) = due_rules
            && rules::apply((self.durability.target(), &mut self.loader.cluster), rules, own_tags, warnings)?
        {
            *due_rules = None;
        }
        Ok(())
    }

    fn define(&mut self, wanted: &Definitions) -> Result<(), Failure> {
        let cluster = &mut self.loader.cluster;
        if libraries::require(cluster)? != wanted.libraries {
            let payload = rdb::dump_libraries(wanted.libraries.iter().map(Vec::as_slice));
            require(cluster, "FUNCTION RESTORE", &[b"FUNCTION", b"RESTORE", &payload, b"FLUSH"])?;
        }
        let mut present = indexes::of_cluster(cluster)?.into_iter().map(|index| (index.name.clone(), index)).collect();
        let refused = indexes::mirror(cluster, wanted.indexes.clone(), &mut present)?;
        refused.first().map_or(Ok(()), |what| Err(failure(format!("cannot restore {what}"))))
    }

    fn write_keys(&mut self, route: &Route) -> Result<(), Failure> {
        let whole = Group::whole(route);
        let (mut progress, mut done, total) = (Progress::new(), 0, whole.keys());
        for group in whole.split() {
            // After FLUSHALL, an expired key has no value to delete.
            self.loader.mode = if group.base.is_some() { Mode::Replace } else { Mode::Mirror };
            // Deletions come first, since the cluster may have no room for the old keys and the new ones.
            if group.base.is_none() {
                let databases = self.loader.limits.databases;
                self.write_newest(group, &|entry| is_deleted(entry) && entry.database < databases, &mut || {
                    progress.show(|| format!("Restoring {} deleting keys", bar(done, total)));
                })?;
            }
            self.write_newest(group, &|entry| !is_deleted(entry), &mut || {
                done += 1;
                progress.show(|| format!("Restoring {} {} read", bar(done, total), keys(done)));
            })?;
        }
        Ok(())
    }

    /// Writes the keys whose newest entry `is_due`. It calls `tick` for each entry that it reads.
    fn write_newest(
        &mut self,
        group: Group<'_>,
        is_due: &dyn Fn(&Entry) -> bool,
        tick: &mut dyn FnMut(),
    ) -> Result<(), Failure> {
        let mut take_all = |entry: &Entry| {
            if !entry.has_more {
                tick();
            }
            true
        };
        let mut write = |entry: Entry| if is_due(&entry) { self.loader.add(entry.into()) } else { Ok(()) };
        group.for_each_newest(&mut take_all, &mut write)?;
        self.loader.flush()?;
        // The lease keeps such writes from taking effect later.
        self.loader.in_doubt.clear();
        Ok(())
    }

    fn note_evictions(&mut self, nodes: &[NodeInfo], warnings: &Warnings) {
        let before = std::mem::replace(&mut self.evictions, EvictionCounts::at(nodes));
        if self.evictions.since(&before).0 > 0 {
            self.position.has_evicted = true;
            warnings.add("the cluster has reached its maxmemory, and evicts keys that the backup has");
        }
    }

    /// Notes that the cluster has the whole route, for which the nodes sync their logs. False if they may have lost a part of it.
    fn note_end(&mut self, route: &Route) -> Result<bool, Failure> {
        let end = Position { reached: Reached::after(route), ..self.position.clone() };
        let note = note_of(&end)?;
        let words: Vec<&[u8]> =
            [&b"CAPTURE"[..], b"RESTORE"].into_iter().chain(note.iter().map(Vec::as_slice)).collect();
        let mut backoff = Backoff::new(self.loader.cluster.retry_period());
        loop {
            self.check_lock()?;
            if self.durability.may_have_lost_writes()? {
                return Ok(false);
            }
            // It is sent once, since a failure may be a power cut.
            match self.loader.cluster.attempt(&words) {
                Ok(reply) if reply.error().is_some() => {
                    return Err(self.loader.cluster.unexpected("CAPTURE RESTORE", &reply));
                }
                Ok(_) => break,
                Err(failure) => backoff.pause(reason_of(&failure))?,
            }
        }
        self.position = end;
        Ok(true)
    }

    /// Lets the cluster serve.
    pub(super) fn release(mut self, warnings: &Warnings) -> Result<(), Failure> {
        if self.with_setup {
            settings::finish(&mut self.loader.cluster, &self.position.due_settings, warnings)?;
        }
        self.unlock()
    }

    /// Lets the cluster serve as it is.
    pub(super) fn unlock(mut self) -> Result<(), Failure> {
        report(&mut self.loader.cluster, &[b"RESTORED"])
    }
}

fn is_deleted(entry: &Entry) -> bool {
    entry.content == rdb::Decoded::default()
}

/// The words behind CAPTURE RESTORE that have the cluster note a position.
fn note_of(position: &Position) -> Result<Vec<Vec<u8>>, Failure> {
    let json = serde_json::to_vec(position).map_err(failure)?;
    let time = position.reached.applied.map(|applied| applied.time.to_string().into_bytes());
    Ok([b"NOTE".to_vec(), json].into_iter().chain(time).collect())
}

fn require(cluster: &mut Client, name: &str, words: &[&[u8]]) -> Result<(), Failure> {
    let reply = cluster.call(0, words)?;
    reply.error().map_or(Ok(()), |_| Err(cluster.unexpected(name, &reply)))
}
