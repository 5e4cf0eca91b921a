//! What the sessions and the tasks of a proposer share.

use parking_lot::Mutex;

use super::one_round::Schedule;
use super::queue::KeyQueues;
use super::replies::{UnconfirmedReplies, UpdateReply};
use super::settling::Settling;
use crate::peer::ReplyHold;
use crate::ring::NodeNumber;

/// The updates of which this node is the proposer.
#[derive(Default)]
pub(in crate::coordinator) struct UpdateQueue {
    pub(super) one_round: Mutex<Schedule>,
    pub(super) queues: KeyQueues,
    pub(super) settling: Settling,
    pub(super) replies: UnconfirmedReplies,
    /// Replies to peers that wait for the disk, and have no task yet.
    pub(super) held: Mutex<Vec<(ReplyHold, NodeNumber, Vec<UpdateReply>)>>,
}
