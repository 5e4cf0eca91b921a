//! What sessions and the disk's thread share: settings, requests, how far the log is synced, and the disk's health.
//!
//! A reply that rests on a change which has to be durable is *held* until the log is synced that far. With `always` that
//! is every change that the reply may show; otherwise only reverts and flushes, which a power cut must not undo. If the
//! disk fails first, the reply is never sent. From then on nothing is held, and the node counts for no write. Other
//! changes only have to be written before their replies (`write_waits.rs`).

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use ringkv_base::config::{AppendFsync, DiskConfig};
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::NodeNumber;
use ringkv_base::time::UnixMs;
use ringkv_base::util::vec_map::VecMap;
use ringkv_base::version::{LogPosition, Version};
use ringkv_peer::ReplyHold;
use ringkv_store::{Entry, Journal};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::load::{DAMAGE_NODE, Loaded};
use super::log::Log;
use super::schedule::log_room;
use super::voucher::Voucher;
use super::write_waits::WriteWaits;

/// From this much unwritten data on, replies wait for the disk, so that clients write no faster than it does.
const BACKLOG_BYTES_MAX: usize = 64 << 20;
/// They wait sooner if the logs have less room, but never with less than this.
const BACKLOG_BYTES_MIN: usize = 256 << 10;

/// Whether the log works, or the snapshots of a node that has none.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Health {
    /// They do, or the settings ask for neither.
    #[default]
    Well,
    /// A system call has not returned for long.
    Slow,
    /// The files lack changes because of this error, until a snapshot succeeds.
    Failed(String),
}

/// The state of a node's files.
#[derive(Clone, Debug, Default)]
pub struct DiskStatus {
    /// Whether the files can be written.
    pub health: Health,
    /// Whether the files follow every change.
    pub is_logging: bool,
    /// The size of the logs since the snapshot.
    pub log_bytes: u64,
    /// The size of the snapshot.
    pub snapshot_bytes: u64,
    /// Whether a snapshot was requested and has not begun.
    pub is_snapshot_requested: bool,
    /// How many snapshots this process has begun.
    pub snapshots_begun: u64,
    /// How many of them have succeeded or failed.
    pub snapshots_ended: u64,
    /// Why the last snapshot failed, if it did.
    pub snapshot_error: Option<String>,
    /// When the last snapshot succeeded, or the node started.
    pub saved_at: UnixMs,
    /// The sequence number of the last change in that snapshot.
    pub saved_sequence: u64,
}

impl DiskStatus {
    /// Whether a snapshot is being written, or is about to be.
    #[must_use]
    pub fn is_saving(&self) -> bool {
        self.is_snapshot_requested || self.snapshots_begun > self.snapshots_ended
    }
}

/// A node's disk, as all but the disk's own thread see it.
pub struct Disk {
    pub(super) journal: Arc<Journal>,
    /// What the directory held at the start.
    pub loaded: Loaded,
    /// Locked during system calls, so no session waits for it.
    pub(super) log: Mutex<Log>,
    pub(super) write_waits: WriteWaits,
    pub(super) voucher: Voucher,
    /// Never locked during a system call.
    shared: Mutex<Shared>,
    /// Wakes the disk's thread.
    work: Condvar,
    /// Wakes the log's thread.
    log_work: Condvar,
    /// Wakes those that wait for either.
    changed: Notify,
    /// The sequence number up to which changes are durable.
    pub(super) synced: AtomicU64,
    /// From this much unwritten data on, replies wait.
    backlog_limit: AtomicUsize,
    /// Copies of what `shared` says, for every batch.
    is_well: AtomicBool,
    is_always: AtomicBool,
}

#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub(super) struct Shared {
    pub(super) config: DiskConfig,
    pub(super) status: DiskStatus,
    /// The sequence number up to which a sync is wanted at once.
    pub(super) wanted: u64,
    /// How far this node's files have come, and the positions of peers that they hold.
    pub(super) positions: VecMap<NodeNumber, LogPosition>,
    /// Whether there is a log that would be loaded. Unless `appendonly` is on, no reply waits for it.
    pub(super) has_log: bool,
    /// How many [`KeptLog`](super::KeptLog)s there are.
    pub(super) log_keepers: usize,
    /// Whether the files have data, or are to get those of other nodes' files.
    pub(super) is_data_saved: bool,
    /// Whether this process has discarded records in order to fetch them again.
    pub(super) has_discarded: bool,
    /// Whether the files have to be set aside before any is removed.
    pub(super) must_set_aside: bool,
    /// Whether the node saves when it stops, if SHUTDOWN has said so.
    pub(super) saves_at_stop: Option<bool>,
    /// For how long the disk's thread has not been heard of.
    pub(super) silence: Duration,
    /// When the disk last ceased to be well while replies were held.
    replies_lost_at: Option<Instant>,
    /// When it last ceased to be well while the log was on.
    pub(super) log_failed_at: Option<Instant>,
    /// How much of the next snapshot is written.
    next_snapshot_bytes: u64,
    has_work: bool,
    has_log_work: bool,
}

impl Shared {
    fn log_room(&self) -> usize {
        usize::try_from(log_room(&self.status, self.next_snapshot_bytes)).unwrap_or(usize::MAX)
    }
}

impl Disk {
    pub(super) fn new(config: DiskConfig, loaded: Loaded, now: UnixMs) -> Self {
        let Loaded { log_bytes, snapshot_bytes, .. } = loaded;
        let is_damaged = !loaded.damage.is_empty();
        let status = DiskStatus {
            log_bytes,
            snapshot_bytes,
            saved_at: now,
            is_snapshot_requested: is_damaged || loaded.has_unconfirmed_changes,
            ..DiskStatus::default()
        };
        Self {
            journal: Arc::default(),
            is_well: AtomicBool::new(true),
            is_always: AtomicBool::new(config.appendfsync == AppendFsync::Always),
            shared: Mutex::new(Shared {
                config,
                status,
                wanted: 0,
                positions: loaded.positions.clone(),
                has_log: false,
                log_keepers: 0,
                is_data_saved: snapshot_bytes > 0 || loaded.newest != Version::default(),
                has_discarded: false,
                must_set_aside: is_damaged,
                saves_at_stop: None,
                silence: Duration::ZERO,
                replies_lost_at: None,
                log_failed_at: None,
                next_snapshot_bytes: 0,
                has_work: false,
                has_log_work: false,
            }),
            loaded,
            log: Mutex::default(),
            write_waits: WriteWaits::default(),
            voucher: Voucher::default(),
            work: Condvar::new(),
            log_work: Condvar::new(),
            changed: Notify::new(),
            synced: AtomicU64::new(0),
            backlog_limit: AtomicUsize::new(BACKLOG_BYTES_MAX),
        }
    }

    /// The settings in force.
    pub fn config(&self) -> DiskConfig {
        self.shared.lock().config.clone()
    }

    /// Changes settings. A log that is turned on begins with a snapshot.
    pub fn configure(&self, change: impl FnOnce(&mut DiskConfig)) {
        self.configure_with_voucher(change, |config| {
            self.request(|shared| {
                self.is_always.store(config.appendfsync == AppendFsync::Always, Ordering::SeqCst);
                shared.config = config;
            });
        });
    }

    /// The state of the files.
    pub fn status(&self) -> DiskStatus {
        self.shared.lock().status.clone()
    }

    /// Whether the node may count for writes.
    #[inline]
    pub fn is_well(&self) -> bool {
        self.is_well.load(Ordering::SeqCst)
    }

    /// Whether `appendfsync` is `always`.
    #[inline]
    pub(crate) fn syncs_always(&self) -> bool {
        self.is_always.load(Ordering::SeqCst)
    }

    /// The sequence number of the last change.
    pub fn appended(&self) -> u64 {
        self.journal.appended()
    }

    /// The sequence number up to which changes are durable.
    pub fn synced(&self) -> u64 {
        self.synced.load(Ordering::SeqCst)
    }

    /// The memory of the changes that are not written yet.
    pub fn backlog_bytes(&self) -> usize {
        self.journal.backlog_bytes()
    }

    fn is_backlog_short(&self) -> bool {
        self.backlog_bytes() < self.backlog_limit.load(Ordering::Relaxed)
    }

    /// Whether the logs may grow by the backlog before the snapshot has grown, too.
    pub(super) fn has_log_room(&self) -> bool {
        self.read(Shared::log_room) >= self.backlog_bytes()
    }

    /// Notes that the logs grow by `bytes`.
    pub(super) fn note_log_growth(&self, bytes: u64) {
        let mut shared = self.shared.lock();
        shared.status.log_bytes += bytes;
        self.limit_backlog(&shared);
    }

    /// Notes how much of the next snapshot is written.
    pub(super) fn note_snapshot_bytes(&self, bytes: u64) {
        self.update(|shared| {
            shared.next_snapshot_bytes = bytes;
            self.limit_backlog(shared);
        });
    }

    fn limit_backlog(&self, shared: &Shared) {
        self.backlog_limit.store(shared.log_room().clamp(BACKLOG_BYTES_MIN, BACKLOG_BYTES_MAX), Ordering::Relaxed);
    }

    /// Has all changes so far synced at once.
    pub fn request_sync(&self) {
        self.request(|shared| shared.wanted = self.appended());
    }

    /// Has a snapshot begun, after the one that is being written. Returns its number for [`Self::until_saved`].
    pub fn request_snapshot(&self) -> u64 {
        self.request(|shared| {
            shared.status.is_snapshot_requested = true;
            // Whoever asks for a snapshot wants what the store has now.
            shared.has_discarded = false;
            shared.status.snapshots_begun + 1
        })
    }

    /// Waits for the end of a requested snapshot.
    ///
    /// # Errors
    /// Why it has failed.
    pub async fn until_saved(&self, number: u64) -> Result<(), String> {
        let error = self
            .until(|Shared { status, .. }| (status.snapshots_ended >= number).then(|| status.snapshot_error.clone()));
        error.await.map_or(Ok(()), Err)
    }

    /// Says whether the node writes a snapshot when it stops, whatever its settings are.
    pub fn save_at_stop(&self, saves: bool) {
        self.shared.lock().saves_at_stop = Some(saves);
    }

    /// What the replies to requests that were served since `began` have to wait for, if anything. If the future returns
    /// false, they must not be sent. They rest on no change after the one with the number `last_shown`. If the future
    /// `may_block`, it may write the log on the thread that polls it.
    pub(crate) fn hold_replies(
        self: &Arc<Self>,
        last_shown: u64,
        began: Instant,
        may_block: bool,
    ) -> Option<ReplyHold> {
        let written = if self.syncs_always() { None } else { self.hold_until_written(began, may_block) };
        match (self.hold_until_synced(last_shown, began), written) {
            (Some(synced), Some(written)) => Some(Box::pin(async { synced.await && written.await })),
            (synced, written) => synced.or(written),
        }
    }

    /// The same for the changes that have to be durable, and for a long backlog.
    fn hold_until_synced(self: &Arc<Self>, last_shown: u64, began: Instant) -> Option<ReplyHold> {
        let needed = self.needed(last_shown);
        if needed <= self.synced() && self.is_backlog_short()
            || self.may_reply(&self.shared.lock(), needed, began) == Some(true)
        {
            return None;
        }
        self.request(|shared| shared.wanted = shared.wanted.max(needed));
        let disk = Arc::clone(self);
        Some(Box::pin(async move { disk.until(|shared| disk.may_reply(shared, needed, began)).await }))
    }

    /// Whether `appendfsync` is `always`, and a reply that may rest on any change would have to wait now.
    #[inline]
    pub(crate) fn is_sync_awaited(&self) -> bool {
        self.syncs_always()
            && self.appended() > self.synced()
            && self.is_well()
            && self.read(|shared| shared.status.is_logging)
    }

    /// A number that is not below that of the last change of a key with this name.
    pub(crate) fn last_change_of(&self, name: &[u8]) -> u64 {
        self.journal.last_change_of(name)
    }

    /// Whether a power cut cannot undo what a key with this name has held until now.
    pub(crate) fn is_key_synced(&self, name: &[u8]) -> bool {
        self.last_change_of(name) <= self.synced() || is_on(Mutation::ReadShowsUnsyncedKey)
    }

    /// Whether all replies wait for a sync, and the backlog has room for further changes, which would share the next one.
    pub fn has_room_in_next_sync(&self) -> bool {
        self.syncs_always() && self.is_backlog_short()
    }

    /// The sequence number up to which changes have to be durable before a reply that shows those up to `last_shown`.
    fn needed(&self, last_shown: u64) -> u64 {
        match self.syncs_always() && !is_on(Mutation::ReplyBeforeSync) {
            true => last_shown.max(self.journal.required()),
            false => self.journal.required(),
        }
    }

    /// Whether replies may be sent; `None` if that is not known yet.
    fn may_reply(&self, shared: &Shared, needed: u64, began: Instant) -> Option<bool> {
        let is_durable = needed <= self.synced();
        if !is_durable && shared.replies_lost_at.is_some_and(|lost_at| began <= lost_at) {
            return Some(false);
        }
        let has_waited = (is_durable || !shared.status.is_logging) && self.is_backlog_short();
        (has_waited || !self.is_well()).then_some(true)
    }

    /// Notes that `interval` has passed. A disk whose thread is not heard of for `limit` is slow. Intervals are added
    /// up, since a clock would also count the time in which the whole process was stopped.
    pub(crate) fn watch(&self, interval: Duration, limit: Duration) {
        let is_silent = self.update(|shared| {
            shared.silence += interval;
            if shared.silence > limit && shared.status.is_logging && self.is_well() {
                self.set_health(shared, Health::Slow);
            }
            shared.silence > limit
        });
        if is_silent && self.backlog_bytes() >= BACKLOG_BYTES_MAX {
            self.journal.stop();
            self.changed.notify_waiters();
        }
    }

    pub(super) fn set_health(&self, shared: &mut Shared, health: Health) {
        if shared.status.health == health {
            return;
        }
        match &health {
            Health::Well => tracing::info!("the disk works again; this node counts toward write quorums"),
            Health::Slow => {
                tracing::error!(
                    "the disk does not respond; this node does not count toward write quorums until it does"
                );
            }
            Health::Failed(error) => {
                tracing::error!(%error, "cannot write to the disk; this node does not count toward write quorums until a snapshot succeeds");
            }
        }
        // A revert checks the health after it has required a sync, so either it or this sees the other. A write checks
        // before it is noted, so with `always` any batch under way may rest on one.
        let was_well = self.is_well.swap(health == Health::Well, Ordering::SeqCst);
        let holds_replies = self.syncs_always() || self.journal.required() > self.synced();
        if was_well && shared.config.appendonly {
            shared.log_failed_at = Some(Instant::now());
            if holds_replies {
                shared.replies_lost_at = shared.log_failed_at;
            }
        }
        shared.status.health = health;
    }

    /// How far the files of `node` are known to have come.
    pub(crate) fn position_of(&self, node: NodeNumber) -> LogPosition {
        self.shared.lock().positions.get(&node).copied().unwrap_or_default()
    }

    /// Keeps a peer's position for later processes of this node.
    pub(crate) fn log_position(&self, node: NodeNumber, position: LogPosition) {
        if self.shared.lock().positions.insert(node, position) != Some(position) {
            self.journal.append(&Entry::Position { node, position });
        }
    }

    /// Whether this process or an earlier one has found damage, and neither a catch-up nor the operator has ended that.
    pub fn has_open_damage(&self) -> bool {
        self.position_of(DAMAGE_NODE) != LogPosition::default() && !self.loaded.is_damage_accepted
    }

    /// Notes that the node has caught up, so that it lacks nothing of what damaged files have lost.
    pub(crate) fn close_damage(&self) {
        if self.position_of(DAMAGE_NODE) != LogPosition::default() {
            self.log_position(DAMAGE_NODE, LogPosition::default());
        }
    }

    /// Has the files that were loaded kept in a subdirectory. Returns its name.
    pub(crate) fn set_aside(&self) -> String {
        self.request(|shared| shared.must_set_aside = true);
        self.aside_name()
    }

    pub(super) fn aside_name(&self) -> String {
        format!("set-aside-{}-{}", self.loaded.incarnation.get(), self.loaded.last_number)
    }

    /// Blocks the disk's thread until there is a request, or for `timeout`.
    pub(crate) fn wait_for_work(&self, timeout: Duration) {
        let mut shared = self.shared.lock();
        if !shared.has_work {
            self.work.wait_for(&mut shared, timeout);
        }
        shared.has_work = false;
    }

    /// Blocks the log's thread until a write is requested.
    pub(crate) fn wait_for_log_work(&self) {
        let mut shared = self.shared.lock();
        self.log_work.wait_while(&mut shared, |shared| !std::mem::take(&mut shared.has_log_work));
    }

    /// Wakes the log's thread.
    pub(crate) fn request_write(&self) {
        self.shared.lock().has_log_work = true;
        self.log_work.notify_one();
    }

    pub(super) fn wake_writer(&self) {
        self.request(|_| ());
    }

    pub(super) fn request<T>(&self, act: impl FnOnce(&mut Shared) -> T) -> T {
        let mut shared = self.shared.lock();
        shared.has_work = true;
        self.work.notify_one();
        act(&mut shared)
    }

    pub(super) fn read<T>(&self, act: impl FnOnce(&Shared) -> T) -> T {
        act(&self.shared.lock())
    }

    /// Changes the shared state and wakes all that wait for it.
    pub(super) fn update<T>(&self, act: impl FnOnce(&mut Shared) -> T) -> T {
        let result = act(&mut self.shared.lock());
        self.changed.notify_waiters();
        result
    }

    pub(super) async fn until<T>(&self, check: impl Fn(&Shared) -> Option<T>) -> T {
        loop {
            let mut changed = pin!(self.changed.notified());
            changed.as_mut().enable();
            if let Some(result) = self.read(&check) {
                return result;
            }
            changed.await;
        }
    }
}
