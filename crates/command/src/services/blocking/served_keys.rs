//! What a batch knows from its session's wait for blocked clients (`overtaking.rs`).

use std::collections::BTreeSet;

use bytes::Bytes;

/// The keys whose blocked clients were served just before a batch.
#[derive(Debug, Default)]
pub struct ServedKeys {
    /// Whether the first request of the batch has waited. It does not wait a second time, so it cannot starve.
    pub(super) has_waited: bool,
    /// The keys that the session has waited for, without those to which the batch has pushed since.
    pub(super) keys: BTreeSet<Bytes>,
}

impl ServedKeys {
    /// Ends a batch that has served a request. The wait before it says nothing of requests that arrive later.
    #[inline]
    pub fn end_batch(&mut self) {
        if std::mem::take(&mut self.has_waited) {
            self.keys.clear();
        }
    }
}
