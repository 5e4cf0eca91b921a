//! While a member is down or syncing, plain writes are carried out as updates.
//!
//! A plain write that another write overtakes at one replica needs the word of the others, or an inquiry of all nodes.
//! Without one of them it would end INDETERMINATE. Updates of a key are put in order before any replica shows them.

use bytes::Bytes;

use crate::command::context::{Context, Flow};
use crate::coordinator::{Action, Traits, Update};
use crate::peer::Release;
use crate::ring::Slot;

impl Context<'_> {
    /// Whether the plain write of the key at this argument has to be an update.
    #[inline]
    pub(super) fn is_degraded_write(&self, key: usize) -> bool {
        self.batch.is_degraded && self.may_write_as_update(key)
    }

    /// A write that needs one ack cannot be kept from it, and an update knows only the cluster's quorums. A proposer
    /// before the third release stops without finishing the updates of others.
    #[cold]
    fn may_write_as_update(&self, key: usize) -> bool {
        let acks = self.state.quorum.write;
        acks > 1
            && acks == self.server.coordinator.quorum().write
            && self.server.replica.all_have(Release::Third)
            && self.server.replica.reaches_quorums(std::iter::once(self.request.arg(key)))
    }

    /// Serves SET, SETEX or PSETEX as an update.
    #[cold]
    pub(super) fn write_as_update(&mut self) -> Flow {
        self.join_batch_with_single_key(self.batch.timer.current())
    }

    /// Queues an update for the pair of MSET whose key is at this argument.
    #[cold]
    pub(super) fn write_pair_as_update(&mut self, key: usize, slot: Slot) {
        self.batch.order.waits |= self.batch.has_write_of(slot);
        self.batch.push_update(self.update_of_pair(key));
    }

    /// The update that writes the pair of MSET whose key is at this argument.
    pub(in crate::command) fn update_of_pair(&self, key: usize) -> Update {
        let words = vec![Bytes::from_static(b"SET"), self.request.bytes(key), self.request.bytes(key + 1)];
        Update::new(Action::Command(words), [self.request.bytes(key)].into(), Traits::empty(), self.state.protocol)
    }
}
