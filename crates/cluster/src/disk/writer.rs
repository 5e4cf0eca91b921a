//! The writer: all that is done to files while a node runs, in short steps.
//!
//! A step appends the journal to the log as one block, syncs if that is due, and continues the snapshot. It is given the
//! time, so a thread drives it in a server and a task in the simulation.
//!
//! After any error a log is never written or synced again, because a second sync may succeed although the data are gone.
//! The files then stay a valid, older state, until a snapshot and a new log replace them.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ringkv_base::config::DiskConfig;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::time::UnixMs;
use ringkv_base::version::{Incarnation, LogPosition};
use ringkv_store::{Entry, LocalKvStore};
use tokio::time::Instant;

use super::block::BlockWriter;
use super::header::{FileName, Header, Identity, LogEnd, Origin, TEMPORARY};
use super::log::Log;
use super::schedule::sync_interval;
use super::snapshot::Snapshots;
use super::spill::{LoadLimit, SpillFiles};
use super::{ACCEPT_DAMAGE, Directory, Disk, Health, OpenError, load};

/// If nothing is written for this long after a sync, an empty block says that the log was synced.
const SEAL_DELAY: Duration = Duration::from_millis(100);

/// What a step needs to know of its node.
pub(crate) struct NodeState<'a> {
    pub(crate) store: &'a LocalKvStore,
    pub(crate) incarnation: Incarnation,
    pub(crate) origin: Origin,
    /// Whether all slots have been in sync. Until then the node's position stays, so an outdated directory stays known as one.
    pub(crate) is_in_sync: bool,
    pub(crate) now: UnixMs,
    pub(crate) instant: Instant,
}

impl NodeState<'_> {
    /// The header of a file that continues none.
    pub(super) fn header(&self) -> Header {
        Header { incarnation: self.incarnation, origin: self.origin, previous: None, first_slot: 0 }
    }
}

/// Writes the files of one node.
pub struct Writer {
    pub(super) disk: Arc<Disk>,
    pub(super) directory: Box<dyn Directory>,
    identity: Identity,
    /// Whether the log would be loaded. One that continues none is not, until its snapshot is complete.
    pub(super) is_logging: bool,
    last_number: u64,
    /// The origin in the header of the latest log of this process.
    logged_origin: Option<Origin>,
    /// The sequence number of the last change in the log, when this thread last wrote it.
    pub(super) written: u64,
    /// This node's last position in the log.
    position: LogPosition,
    synced_at: Instant,
    pub(super) snapshots: Snapshots,
    pub(super) spill_files: SpillFiles,
}

impl Writer {
    /// Loads a directory into an empty store, which notes its changes for the writer from then on. With cold values, its
    /// keys take no more memory than `key_limit`, unless that is 0.
    ///
    /// # Errors
    /// The files cannot be read, are of another node or a later format, or hold a single node's unaccepted damage.
    pub fn open(
        directory: Box<dyn Directory>,
        (config, identity): (DiskConfig, Identity),
        store: &mut LocalKvStore,
        key_limit: usize,
        (now, instant): (UnixMs, Instant),
    ) -> Result<Self, OpenError> {
        let mut spill_files = SpillFiles::of(&*directory)?;
        let limit = LoadLimit::new(store, &*directory, &mut spill_files, key_limit);
        let loaded = load::load(&*directory, &identity, store, limit, now)?;
        if let Some(damage) = loaded.damage.first()
            && identity.is_alone
            && !loaded.is_damage_accepted
        {
            return Err(OpenError::Damaged(damage.clone()));
        }
        let disk = Arc::new(Disk::new(config, loaded, now));
        for damage in &disk.loaded.damage {
            tracing::error!(kept_in = disk.aside_name(), "{damage}; what it held is lost unless other nodes have it");
        }
        store.set_journal(Arc::clone(&disk.journal));
        Ok(Self {
            is_logging: false,
            last_number: disk.loaded.last_number,
            logged_origin: None,
            written: 0,
            position: disk.position_of(identity.node),
            synced_at: instant,
            snapshots: Snapshots::new(
                instant,
                disk.loaded.files.iter().filter(|name| matches!(name, FileName::Log(_))).count(),
            ),
            spill_files,
            disk,
            directory,
            identity,
        })
    }

    /// What the other threads see of the writer.
    #[must_use]
    pub fn disk(&self) -> &Arc<Disk> {
        &self.disk
    }

    /// Begins the log of a new process, before the store changes. Its header makes the incarnation durable.
    pub(crate) fn start(&mut self, node: &NodeState<'_>) {
        if let Err(error) = self.continue_log(node) {
            self.fail(&error, node);
        }
    }

    fn continue_log(&mut self, node: &NodeState<'_>) -> io::Result<()> {
        let disk = Arc::clone(&self.disk);
        let end = disk.loaded.end;
        // A process that was killed has left writes and names that are not synced.
        if end != LogEnd::default() {
            let name = FileName::Log(end.number).to_string();
            // What is logged from now on rests on them, also until the snapshot is written.
            if !disk.loaded.unconfirmed.is_empty() {
                self.directory.rewrite(&name, disk.loaded.unconfirmed.clone())?;
            }
            self.directory.open(&name)?.sync()?;
        }
        self.directory.sync()?;
        if disk.loaded.damage.is_empty() {
            self.remove_files(|name| !disk.loaded.files.contains(&name))?;
        }
        self.begin_log(Some(end), node)?;
        self.is_logging = true;
        self.publish();
        self.close_unwanted_log(node)
    }

    /// Does what is due. Returns whether there is more to do at once.
    pub(crate) fn step(&mut self, node: &NodeState<'_>) -> bool {
        let (interval, wanted) = self.disk.read(|shared| (sync_interval(shared.config.appendfsync), shared.wanted));
        let is_due = node.instant >= self.synced_at + interval
            || wanted > self.disk.synced()
            || node.is_in_sync && self.position.incarnation < node.incarnation;
        self.spill_files.follow_setting(&*self.directory, node.store.cold(), node.instant);
        let stepped = self
            .write_log(is_due && self.is_logging, node)
            .and_then(|_| self.log_origin(node))
            .and_then(|()| self.step_snapshot(node))
            .and_then(|()| self.close_unwanted_log(node));
        if let Err(error) = stepped {
            self.fail(&error, node);
        }
        self.disk.update(|shared| {
            shared.silence = Duration::ZERO;
            if self.is_logging || !shared.config.persists() {
                self.disk.set_health(shared, Health::Well);
            } else if !shared.config.appendonly {
                let health = shared.status.snapshot_error.clone().map_or(Health::Well, Health::Failed);
                self.disk.set_health(shared, health);
            }
        });
        self.disk.note_snapshot_bytes(self.snapshots.written_bytes);
        self.snapshots.is_running() && !self.awaits_catch_up(node)
    }

    /// Whether a snapshot would replace the only files that have records which the node has yet to fetch again.
    pub(super) fn awaits_catch_up(&self, node: &NodeState<'_>) -> bool {
        !node.is_in_sync && self.disk.keeps_discarded_records()
    }

    /// Begins a new log when the node has learned more of its origin, such as the id of its cluster, so that a header has it.
    fn log_origin(&mut self, node: &NodeState<'_>) -> io::Result<()> {
        if Some(node.origin) != self.logged_origin && self.is_logging && !self.snapshots.is_running() {
            self.replace_log(node)?;
        }
        Ok(())
    }

    /// Makes everything durable that the settings or SHUTDOWN ask for, after the last change of the store.
    pub(crate) fn stop(&mut self, node: &NodeState<'_>) -> Result<(), String> {
        if let Err(error) = self.log_origin(node).and_then(|()| self.write_log(true, node)).and_then(|_| self.seal()) {
            self.fail(&error, node);
        }
        let saves =
            self.disk.read(|shared| shared.saves_at_stop.unwrap_or(shared.config.persists() && !self.is_logging));
        if !saves {
            self.remove_unfinished();
            return Ok(());
        }
        self.disk.update(|shared| shared.has_discarded = false);
        if !self.snapshots.is_running() {
            self.disk.request_snapshot();
        }
        while self.step(node) {}
        self.disk.status().snapshot_error.map_or(Ok(()), Err)
    }

    /// Appends the journal to the log, if there is one. Returns the log as it was then.
    fn write_log(&mut self, syncs: bool, node: &NodeState<'_>) -> io::Result<Option<BlockWriter>> {
        let disk = Arc::clone(&self.disk);
        let mut log = disk.log.lock();
        if log.file.is_none() {
            return Ok(None);
        }
        log.check()?;
        self.written =
            log.take_changes(&disk).ok_or_else(|| io::Error::other("the disk is too slow for the writes"))?;
        self.snapshots.delta_cost += std::mem::take(&mut log.delta_cost);
        let position = LogPosition { incarnation: node.incarnation, sequence: self.written };
        // Files that say that this process has counted, but not in which cluster, would pass for those of a separate node.
        let has_origin = self.logged_origin == Some(node.origin) || self.position.incarnation == node.incarnation;
        if syncs && node.is_in_sync && has_origin && (position > self.position || !self.is_logging) {
            self.position = position;
            Entry::Position { node: self.identity.node, position }.encode(&mut log.payload.tail);
        }
        let syncs = syncs && (!log.payload.is_empty() || self.written > disk.synced());
        log.append(self.written, &disk)?;
        if !syncs && node.instant >= self.synced_at + SEAL_DELAY {
            log.seal()?;
        }
        let mut file = log.file.clone();
        drop(log);
        if let Some(file) = file.as_mut().filter(|_| syncs) {
            self.sync_up_to(file)?;
            (self.synced_at, disk.log.lock().needs_seal) = (node.instant, true);
            self.publish();
        }
        Ok(file)
    }

    /// Syncs the log as far as this clone of it has come. More may be appended meanwhile.
    fn sync_up_to(&self, file: &mut BlockWriter) -> io::Result<()> {
        file.sync()?;
        if let Some(log) = &mut self.disk.log.lock().file {
            log.synced_bytes = file.synced_bytes;
        }
        Ok(())
    }

    fn seal(&self) -> io::Result<()> {
        self.disk.log.lock().seal()
    }

    /// Where the log ends now, if there is one.
    pub(super) fn log_end(&self) -> Option<LogEnd> {
        self.disk.log.lock().file.as_ref().map(|log| LogEnd { number: log.number, bytes: log.bytes })
    }

    /// Writes and syncs all changes so far, and returns where they end in the log; `None` if there is none.
    pub(super) fn sync_log(&mut self, node: &NodeState<'_>) -> io::Result<Option<LogEnd>> {
        let Some(mut log) = self.write_log(true, node)? else { return Ok(None) };
        self.sync_up_to(&mut log)?;
        Ok(Some(LogEnd { number: log.number, bytes: log.bytes }))
    }

    /// Ends the log, if there is one, and begins the next. Returns its number.
    pub(super) fn replace_log(&mut self, node: &NodeState<'_>) -> io::Result<u64> {
        // Replies wait from the second sync on, for which the first leaves little.
        self.write_log(self.is_logging, node)?;
        self.disk.log.lock().is_shared = false;
        let previous = self.sync_log(node)?;
        self.begin_log(previous, node)
    }

    /// Tells the other threads that all that is written is durable, if the log would be loaded.
    pub(super) fn publish(&self) {
        if self.is_logging {
            self.disk.update(|shared| {
                shared.has_log = true;
                shared.status.is_logging = shared.config.appendonly;
                shared.positions.insert(self.identity.node, self.position);
                self.disk.synced.store(self.written, Ordering::SeqCst);
            });
        }
    }

    /// Begins a new log, and returns its number.
    fn begin_log(&mut self, previous: Option<LogEnd>, node: &NodeState<'_>) -> io::Result<u64> {
        self.last_number += 1;
        let name = FileName::Log(self.last_number);
        let mut log = self.create(name, Header { previous, ..node.header() })?;
        match is_on(Mutation::IncarnationNotSynced) {
            true => self.directory.rename(&name.temporary(), &name.to_string())?,
            false => self.complete(name, &mut log)?,
        }
        let mut open = self.disk.log.lock();
        if open.file.replace(log).is_none() {
            self.disk.journal.start();
        }
        (open.needs_seal, open.is_shared, self.logged_origin) = (false, true, Some(node.origin));
        Ok(self.last_number)
    }

    /// With `appendonly` off, there is a log only while a snapshot is written, and during maintenance.
    fn close_unwanted_log(&mut self, node: &NodeState<'_>) -> io::Result<()> {
        if self.log_end().is_some() && !self.snapshots.is_running() && !self.disk.wants_log() {
            self.sync_log(node)?;
            self.seal()?;
            self.close_log();
        }
        Ok(())
    }

    pub(super) fn close_log(&mut self) {
        self.disk.journal.stop();
        (*self.disk.log.lock(), self.is_logging) = (Log::default(), false);
        self.disk.update(|shared| {
            shared.has_log = false;
            shared.status.is_logging = false;
        });
    }

    /// Gives the log up, and the snapshot that needs it.
    pub(crate) fn fail(&mut self, error: &io::Error, node: &NodeState<'_>) {
        self.disk.log.lock().is_shared = false;
        self.disk.update(|shared| {
            if shared.config.appendonly {
                self.disk.set_health(shared, Health::Failed(error.to_string()));
            }
        });
        self.fail_snapshot(error, node);
        self.close_log();
    }

    /// Creates a file under its temporary name.
    pub(super) fn create(&self, name: FileName, header: Header) -> io::Result<BlockWriter> {
        let mut file = BlockWriter::new(self.directory.create(&name.temporary())?, name.number());
        file.append(&header.encode(&self.identity))?;
        Ok(file)
    }

    /// Makes a file durable under its final name.
    pub(super) fn complete(&self, name: FileName, file: &mut BlockWriter) -> io::Result<()> {
        file.sync()?;
        self.directory.rename(&name.temporary(), &name.to_string())?;
        self.directory.sync()
    }

    /// Removes temporary files and obsolete ones, and the permission for damage unless it is still needed.
    pub(super) fn remove_files(&self, is_obsolete: impl Fn(FileName) -> bool) -> io::Result<()> {
        let is_repaired =
            self.disk.loaded.damage.is_empty() || self.disk.loaded.files.iter().copied().all(&is_obsolete);
        for name in self.directory.list()? {
            if FileName::parse(&name).is_some_and(&is_obsolete)
                || name.strip_suffix(TEMPORARY).and_then(FileName::parse).is_some()
                || name == ACCEPT_DAMAGE && is_repaired
            {
                self.directory.remove(&name)?;
            }
        }
        Ok(())
    }
}
