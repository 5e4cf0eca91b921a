//! A replica's part in keeping its log intact (`disk/voucher.rs`), and in relying on it after a start.

use ringkv_base::ring::Slot;
use ringkv_base::version::Hlc;
use ringkv_peer::ReplyHold;

use crate::disk::Author;
use crate::replica::Replica;

impl Replica {
    /// Has the log say whether it is intact. Call it regularly, and before the store loses acknowledged records.
    pub(crate) fn update_voucher(&self) {
        let Some(disk) = &self.log else { return };
        if disk.update_voucher(|| self.intact_claim()) {
            // A promise that was made meanwhile has found no ceiling to raise.
            disk.raise_ceiling(self.clock.last());
        }
    }

    /// The same for a node that has stopped, before its last sync.
    pub(crate) fn set_last_voucher(&self) {
        if let Some((disk, (author, promised))) = self.log.as_ref().zip(self.intact_claim()) {
            disk.set_last_voucher(author, promised);
        }
    }

    /// This process and a time above its promises and those of earlier ones, if it has all that it has acknowledged.
    fn intact_claim(&self) -> Option<(Author, Hlc)> {
        let earlier = if self.syncing.has_forgotten_any() { self.syncing.intact_ceiling()? } else { Hlc::default() };
        let author = Author { incarnation: self.incarnation(), epoch: self.topology.epoch };
        (!self.topology.is_unreplicated()).then(|| (author, earlier.max(self.clock.last())))
    }

    /// Notes that what was loaded is not to be relied on, before any of it is dropped.
    pub(crate) fn distrust_log(&self) {
        self.syncing.set_intact_ceiling(None);
        self.update_voucher();
    }

    /// Lets the loaded records of `slots` stand for one replica, as those of a node that has only fallen behind.
    pub(crate) fn rely_on_log(&self, slots: &[Slot], ceiling: Hlc) {
        self.restore_promises(ceiling, self.wall.now());
        // The ledger is not logged, so it may have had entries and fences up to there.
        self.store.ledger.forget_up_to(ceiling);
        for &slot in slots {
            self.syncing.set_remembered(slot);
        }
    }

    /// What the writes of an update that this node has promised have to wait for before they leave, if anything.
    #[inline]
    pub(crate) fn hold_proposal(&self, has_intent: bool) -> Option<ReplyHold> {
        self.log.as_ref()?.hold_proposal(self.clock.last(), has_intent)
    }
}
