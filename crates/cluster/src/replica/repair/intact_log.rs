//! A replica's part in keeping its log intact (`disk/voucher.rs`), and in relying on it after a start.

use ringkv_base::ring::Slot;
use ringkv_base::version::Hlc;
use ringkv_peer::ReplyHold;

use crate::disk::Author;
use crate::replica::Replica;

/// What a replica does with the voucher of its log.
#[derive(Clone, Copy)]
pub(crate) struct IntactLog<'a>(pub(crate) &'a Replica);

impl IntactLog<'_> {
    /// Has the log say whether it is intact. Call it before each step of the writer.
    pub(crate) fn update_voucher(self) {
        let Some(disk) = &self.0.log else { return };
        if disk.update_voucher(|| self.intact_claim()) {
            // A promise that was made meanwhile has found no ceiling to raise.
            disk.raise_ceiling(self.0.clock.last());
        }
    }

    /// The same for a node that has stopped, before its last sync.
    pub(crate) fn set_last_voucher(self) {
        if let Some((disk, (author, promised))) = self.0.log.as_ref().zip(self.intact_claim()) {
            disk.set_last_voucher(author, promised);
        }
    }

    /// This process and a time above its promises and those of earlier ones, if it has all that it has acknowledged.
    fn intact_claim(self) -> Option<(Author, Hlc)> {
        let earlier =
            if self.0.syncing.has_forgotten_any() { self.0.syncing.intact_ceiling()? } else { Hlc::default() };
        let author = Author { incarnation: self.0.incarnation(), epoch: self.0.topology.epoch };
        (!self.0.topology.is_unreplicated()).then(|| (author, earlier.max(self.0.clock.last())))
    }

    /// Lets the loaded records of `slots` stand for one replica, as those of a node that has only fallen behind.
    pub(crate) fn rely_on(self, slots: &[Slot], ceiling: Hlc) {
        self.0.restore_promises(ceiling, self.0.wall.now());
        // The ledger is not logged, so it may have had entries and fences up to there.
        self.0.store.ledger.forget_up_to(ceiling);
        for &slot in slots {
            self.0.syncing.set_remembered(slot);
        }
    }

    /// What the writes of an update that this node has promised have to wait for before they leave, if anything.
    #[inline]
    pub(crate) fn hold_proposal(self, has_intent: bool) -> Option<ReplyHold> {
        self.0.log.as_ref()?.hold_proposal(self.0.clock.last(), has_intent)
    }
}
