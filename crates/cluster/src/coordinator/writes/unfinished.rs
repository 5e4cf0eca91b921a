//! Plain writes that have missed their quorum although one can be reached. The update engine finishes them.

use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::time::UnixMs;
use ringkv_base::util::task::BoxedFuture;
use ringkv_base::version::Version;

use crate::coordinator::deadline::Deadline;
use crate::coordinator::error::QuorumError;
use crate::coordinator::operation::Outcome;

/// One such write.
#[derive(Clone)]
pub(in crate::coordinator) struct UnfinishedWrite {
    pub(crate) key: Bytes,
    pub(crate) value: Option<Bytes>,
    pub(crate) expires_at: Option<UnixMs>,
    /// Its last stamp, if that could not be reverted.
    pub(crate) in_doubt: Option<Version>,
    /// What its client is told if it cannot be finished.
    pub(crate) error: QuorumError,
}

/// The way from a batch up to the update engine.
pub(in crate::coordinator) trait WriteFinisher: Send + Sync {
    /// Has writes of different keys take effect once, and returns their outcomes in order.
    fn finish_writes(
        self: Arc<Self>,
        writes: Vec<UnfinishedWrite>,
        deadline: Deadline,
    ) -> BoxedFuture<'static, Vec<Outcome>>;
}
