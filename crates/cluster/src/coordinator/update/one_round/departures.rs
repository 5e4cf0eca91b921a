//! The order in which rounds leave that have to wait for their proposer's disk (`disk/voucher.rs`).
//!
//! A replica refuses a child that arrives before its parent. So these rounds leave in the order of their ballots, and
//! so do the rounds with children that begin while one of them waits.

use parking_lot::Mutex;
use ringkv_peer::ReplyHold;
use tokio_util::sync::{CancellationToken, DropGuard};

/// The rounds that wait to leave.
#[derive(Default)]
pub(in crate::coordinator::update) struct Departures {
    /// Is cancelled when the last one of them has left.
    last: Mutex<Option<CancellationToken>>,
}

impl Departures {
    /// Queues a round that waits for `disk`, or has children while another round waits. Returns the wait, which
    /// says whether the round may leave, and the guard that it drops afterwards. `None` if it leaves at once.
    pub(super) fn join(
        &self,
        disk: Option<ReplyHold>,
        has_children: bool,
    ) -> Option<(impl Future<Output = bool> + use<>, DropGuard)> {
        if disk.is_none() && !has_children {
            return None;
        }
        let mut last = self.last.lock();
        let earlier = last.take().filter(|earlier| !earlier.is_cancelled());
        if disk.is_none() && earlier.is_none() {
            return None;
        }
        let turn = async move {
            let is_synced = match disk {
                Some(disk) => disk.await,
                None => true,
            };
            if let Some(earlier) = earlier {
                earlier.cancelled().await;
            }
            is_synced
        };
        Some((turn, last.insert(CancellationToken::new()).clone().drop_guard()))
    }
}
