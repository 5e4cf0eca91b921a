//! Logs and withdraws the voucher of an intact log, and finds it after a start. `voucher.rs` has the rules.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ringkv_base::config::{AppendFsync, DiskConfig};
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::time::UnixMs;
use ringkv_base::version::{Hlc, LogPosition};
use ringkv_peer::ReplyHold;

use super::Disk;
use super::load::Loaded;
use super::voucher::{Author, CEILING_NODE, EPOCH_NODE, NO_CEILING};

/// How far the ceiling is raised above a ballot. Only the first update in each such time waits for that sync.
const CEILING_LEAD_MS: u64 = 10_000;

impl Loaded {
    /// The ceiling of the last process, if it has left its log intact for this epoch.
    pub(crate) fn intact_ceiling(&self, epoch: u64) -> Option<Hlc> {
        let of_last_process =
            |node| self.positions.get(&node).filter(|voucher| voucher.incarnation == self.incarnation);
        let ceiling = of_last_process(CEILING_NODE)?.sequence;
        (of_last_process(EPOCH_NODE)?.sequence == epoch).then_some(Hlc(ceiling))
    }
}

fn syncs_before_replies(config: &DiskConfig) -> bool {
    config.appendonly && (config.appendfsync == AppendFsync::Always || is_on(Mutation::UnsyncedLogIsIntact))
}

impl Disk {
    /// Sets or withdraws the voucher. `claim` returns the author and a time above all its promises, unless the node has
    /// forgotten something. Returns whether there is a new voucher.
    pub(crate) fn update_voucher(&self, claim: impl FnOnce() -> Option<(Author, Hlc)>) -> bool {
        let mut author = self.voucher.author.lock();
        let is_allowed = self.read(|shared| shared.status.is_logging && syncs_before_replies(&shared.config));
        let Some((claimant, promised)) = claim().filter(|_| is_allowed) else {
            self.withdraw_voucher(&mut author);
            return false;
        };
        let is_new = author.replace(claimant) != Some(claimant);
        if is_new {
            self.log_voucher(claimant, promised);
        }
        is_new
    }

    /// Sets the voucher whatever `appendfsync` says, for a node that has stopped and is about to sync its log.
    pub(crate) fn set_last_voucher(&self, claimant: Author, promised: Hlc) {
        let mut author = self.voucher.author.lock();
        if self.read(|shared| shared.status.is_logging) {
            *author = Some(claimant);
            self.log_voucher(claimant, promised);
        }
    }

    /// Changes the settings by `apply`, after it has withdrawn the voucher if the changed ones allow none.
    pub(super) fn configure_with_voucher(&self, change: impl FnOnce(&mut DiskConfig), apply: impl FnOnce(DiskConfig)) {
        let mut author = self.voucher.author.lock();
        let mut config = self.config();
        change(&mut config);
        if !syncs_before_replies(&config) {
            self.withdraw_voucher(&mut author);
        }
        apply(config);
    }

    /// Keeps the ceiling above a ballot that is about to be promised. The reply waits for that as for any change.
    #[inline]
    pub(crate) fn raise_ceiling(&self, ballot: Hlc) {
        let is_above = || ballot.0 > self.voucher.ceiling.load(Ordering::SeqCst);
        if is_above()
            && !is_on(Mutation::CeilingIsNotRaised)
            && let Some(author) = *self.voucher.author.lock()
            && is_above()
        {
            self.log_voucher(author, Hlc::first_of(UnixMs(ballot.wall().0 + CEILING_LEAD_MS)));
        }
    }

    /// What the writes under this node's ballots up to `ballot` have to wait for before they leave, if anything. If the
    /// future returns false, the disk has failed first, and they must not leave.
    #[inline]
    pub(crate) fn hold_proposal(self: &Arc<Self>, ballot: Hlc, has_intent: bool) -> Option<ReplyHold> {
        if self.voucher.ceiling.load(Ordering::SeqCst) == NO_CEILING {
            return None;
        }
        self.raise_ceiling(ballot);
        let needed = match has_intent && !is_on(Mutation::WriteOvertakesOwnIntent) {
            true => self.appended(),
            false => self.voucher.logged_at.load(Ordering::SeqCst),
        };
        // A node whose disk is unwell promises no transaction, and its clients still need it as a proposer.
        if needed <= self.synced() || !self.is_well() {
            return None;
        }
        self.request_sync();
        let disk = Arc::clone(self);
        Some(Box::pin(async move {
            disk.until(|_| (needed <= disk.synced() || !disk.is_well()).then_some(())).await;
            needed <= disk.synced()
        }))
    }

    fn log_voucher(&self, Author { incarnation, epoch }: Author, ceiling: Hlc) {
        self.log_position(EPOCH_NODE, LogPosition { incarnation, sequence: epoch });
        self.log_position(CEILING_NODE, LogPosition { incarnation, sequence: ceiling.0 });
        self.voucher.logged_at.store(self.appended(), Ordering::SeqCst);
        self.voucher.ceiling.store(ceiling.0, Ordering::SeqCst);
    }

    fn withdraw_voucher(&self, author: &mut Option<Author>) {
        if author.take().is_some() {
            self.log_position(CEILING_NODE, LogPosition::default());
            self.journal.require_sync();
            self.voucher.ceiling.store(NO_CEILING, Ordering::SeqCst);
        }
    }
}
