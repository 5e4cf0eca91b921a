//! The state that the checks of all connections share (`checks.rs`).

use std::ops::Range;

use foldhash::HashMap;
use parking_lot::Mutex;
use ringkv_base::ring::NodeNumber;
use ringkv_base::time::UnixMs;
use ringkv_base::util::vec_map::VecMap;
use ringkv_base::version::{Incarnation, Version};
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
    /// The last count that each peer has given out.
    pub(super) counts: VecMap<NodeNumber, ChangeCount>,
}

/// What a peer tells young keys by. It means nothing to another process of that peer.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct ChangeCount {
    pub(super) incarnation: Incarnation,
    pub(super) number: u64,
}

/// What a peer has said of the keys of one reader.
#[derive(Default)]
pub(super) struct Answer {
    pub(super) differences: Vec<Difference>,
    /// Whether one of them may have changed since the count of the check, if that has one.
    pub(super) has_young_key: bool,
}

/// The next message to one peer.
pub(super) struct Group {
    pub(super) to: NodeNumber,
    /// Set if it also asks which keys are young.
    pub(super) since: Option<ChangeCount>,
    pub(super) entries: Vec<u8>,
    pub(super) count: usize,
    /// The positions of each reader's keys.
    pub(super) waiters: Vec<(Range<usize>, oneshot::Sender<Answer>)>,
}
