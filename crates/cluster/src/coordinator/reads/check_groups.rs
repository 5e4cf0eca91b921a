//! The state that the checks of all connections share (`checks.rs`).

use std::ops::Range;

use foldhash::HashMap;
use parking_lot::Mutex;
use ringkv_base::ring::NodeNumber;
use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;
use ringkv_peer::Difference;
use tokio::sync::oneshot;

/// The checks of this node.
#[derive(Default)]
pub(in crate::coordinator) struct Checks(pub(super) Mutex<State>);

#[derive(Default)]
pub(super) struct State {
    /// The peers that can check, the quickest first.
    pub(super) ranking: Vec<NodeNumber>,
    pub(super) ranked_at: UnixMs,
    /// The checks that have not left, the oldest first.
    pub(super) groups: Vec<Group>,
    /// The checks that have left and may get an early answer, by their peers and their ids.
    pub(super) unanswered: HashMap<(NodeNumber, Version), oneshot::Sender<Vec<Difference>>>,
}

/// The next message to one peer.
pub(super) struct Group {
    pub(super) to: NodeNumber,
    pub(super) entries: Vec<u8>,
    pub(super) count: usize,
    /// The positions of each reader's keys.
    pub(super) waiters: Vec<(Range<usize>, oneshot::Sender<Vec<Difference>>)>,
}
