//! The stages of a change at one node.

use serde::{Deserialize, Serialize};

/// The stages that each registered process passes before a switch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Stage {
    /// It catches up after a start.
    Syncing,
    /// It cannot copy more because of its `maxmemory`.
    Full,
    /// It has copied so many percent of its next slots.
    Copying(usize),
    /// The rules for hash tags are to change, and a request has used its keys for so long that a hold would be in vain.
    Busy,
    /// It has copied all of them, and follows their writes.
    Copied,
    /// It holds the requests of its clients for such a change, and the earlier ones have ended.
    Held,
    /// It is paused, and its operations have ended.
    Drained,
    /// It has copied the last writes, durably if it keeps data on a disk.
    Finished,
}
