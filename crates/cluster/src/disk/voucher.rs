//! The *voucher* tells the next process that this log is *intact*: it has all that a quorum may have counted on.
//!
//! A node logs the voucher while it has forgotten nothing and its replies wait for their syncs. The voucher names the
//! process and the epoch, so it lapses when either changes without it. Promises are not logged one by one. The voucher
//! has a *ceiling* above all of them, which the next process promises for every key.
//!
//! A proposer counts its own promise, too. So its writes leave only once the ceiling and their intent are synced.
//!
//! The voucher is logged as the positions of two nodes that cannot exist, which earlier releases pass over.

use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;
use ringkv_base::ring::NodeNumber;
use ringkv_base::version::Incarnation;

/// Its position is the process and its ceiling, or the default once the voucher is withdrawn. The last one counts.
pub(super) const CEILING_NODE: NodeNumber = NodeNumber(NodeNumber::LIMIT - 1);
/// Its position is the process and its epoch.
pub(super) const EPOCH_NODE: NodeNumber = NodeNumber(NodeNumber::LIMIT - 2);
/// Stands for the ceiling of a log without a voucher, which no ballot reaches.
pub(super) const NO_CEILING: u64 = u64::MAX;

/// Who sets a voucher.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Author {
    pub(crate) incarnation: Incarnation,
    pub(crate) epoch: u64,
}

/// The voucher of the running process.
pub(super) struct Voucher {
    /// `None` while there is no voucher. It is locked for each change of the voucher or of the settings.
    pub(super) author: Mutex<Option<Author>>,
    pub(super) ceiling: AtomicU64,
    /// The sequence number of the change that has logged the ceiling.
    pub(super) logged_at: AtomicU64,
}

impl Default for Voucher {
    fn default() -> Self {
        Self { author: Mutex::default(), ceiling: NO_CEILING.into(), logged_at: 0.into() }
    }
}
