//! What maintenance needs of the disk: a new copy has to be durable before the old one is given up.
//!
//! A node that keeps only snapshots would have to write a whole one for each such step, while clients may wait. So it keeps a log
//! for as long as the maintenance lasts. That log begins with one snapshot, and no reply waits for it.

use std::sync::Arc;

use super::state::Shared;
use super::{Disk, Health};

/// While it lives, a node that [keeps data](Disk::keeps_data) has a log, whatever `appendonly` says.
#[must_use]
pub(crate) struct KeptLog(Arc<Disk>);

impl Drop for KeptLog {
    fn drop(&mut self) {
        self.0.request(|shared| shared.log_keepers -= 1);
    }
}

impl Shared {
    fn keeps_data(&self) -> bool {
        self.config.persists() || self.is_data_saved
    }

    fn is_failing(&self) -> bool {
        self.status.health != Health::Well || !self.has_log && self.status.snapshot_error.is_some()
    }

    /// Whether the settings or maintenance ask for a log.
    pub(super) fn wants_log(&self) -> bool {
        self.config.appendonly || self.log_keepers > 0 && self.keeps_data()
    }
}

impl Disk {
    /// Whether the settings ask for a log or for snapshots, or SAVE has stored data all the same.
    pub(crate) fn keeps_data(&self) -> bool {
        self.read(Shared::keeps_data)
    }

    /// Whether the files cannot follow the store at present. Unlike [`Self::is_well`], this also holds where no setting asks for files.
    pub(crate) fn is_failing(&self) -> bool {
        self.read(Shared::is_failing)
    }

    /// Notes that this node takes over data which other nodes keep on their disks.
    pub(crate) fn begin_keeping_data(&self) {
        self.request(|shared| shared.is_data_saved = true);
    }

    /// Whether the node has a log, or is writing the snapshot with which one begins.
    pub(crate) fn wants_log(&self) -> bool {
        self.read(Shared::wants_log)
    }

    /// Makes [`Self::make_durable`] cheap for a while.
    pub(crate) fn keep_log(self: &Arc<Self>) -> KeptLog {
        self.request(|shared| shared.log_keepers += 1);
        KeptLog(Arc::clone(self))
    }

    /// Waits until the node has the log that it wants, if any, or its disk fails.
    pub(crate) async fn until_log_has_begun(&self) {
        let is_awaited = |shared: &Shared| shared.wants_log() && !shared.has_log && !shared.is_failing();
        self.until(|shared| (!is_awaited(shared)).then_some(())).await;
    }

    /// Waits until all changes so far are on the disk, unless the node keeps no data. It waits for as long as the disk hangs.
    ///
    /// # Errors
    /// There is no log, and this is why the next snapshot has failed.
    pub(crate) async fn make_durable(self: &Arc<Self>) -> Result<(), String> {
        let needed = self.appended();
        if needed <= self.synced() {
            return Ok(());
        }
        let _log = self.keep_log();
        let snapshots_before = self.read(|shared| shared.status.snapshots_ended);
        self.request_sync();
        let outcome = |shared: &Shared| {
            if needed <= self.synced() || !shared.keeps_data() {
                return Some(Ok(()));
            }
            let is_new = shared.status.snapshots_ended > snapshots_before;
            if is_new && !shared.has_log { shared.status.snapshot_error.clone().map(Err) } else { None }
        };
        self.until(outcome).await
    }

    /// Waits for the changes that have to be durable with any `appendfsync`, before a request leaves that rests on them.
    pub(crate) async fn until_required_changes_are_synced(&self) {
        self.until_synced_in_lax_log(self.journal.required()).await;
    }

    /// Waits for all transactions so far, before this node sends one of their keys alone.
    pub(crate) async fn until_transactions_are_synced(&self) {
        self.until_synced_in_lax_log(self.journal.transactions_end()).await;
    }

    /// Waits until the log is synced up to `needed`, or does not work. With `always` nothing needs that, since a transaction
    /// is on the disk of another replica before it ends.
    async fn until_synced_in_lax_log(&self, needed: u64) {
        if needed <= self.synced() || self.syncs_always() {
            return;
        }
        self.request_sync();
        let is_over = |shared: &Shared| needed <= self.synced() || !shared.status.is_logging || !self.is_well();
        self.until(|shared| is_over(shared).then_some(())).await;
    }

    /// Notes that the store has lost records which the node is going to fetch again. Without a log, the files keep them until then.
    pub(crate) fn note_discard(&self) {
        self.request(|shared| shared.has_discarded = true);
    }

    /// Whether the files keep such records, so that no snapshot may replace them while the node catches up.
    pub(crate) fn keeps_discarded_records(&self) -> bool {
        self.read(|shared| shared.has_discarded && !shared.config.appendonly)
    }
}
