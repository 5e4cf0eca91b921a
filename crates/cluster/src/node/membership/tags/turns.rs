//! Tells a node when it may move the keys that other replicas have left.
//!
//! A node moves its keys in *passes*: first those of which it is the first replica, then those of which it is the second, and so on.
//! Replicas that move the same keys at once abort each other's transactions, and on a busy machine none of them might finish.
//! So a node waits with a pass while others work on an earlier one, however slowly they do.

use ringkv_base::topology::MemberState;
use tokio::time::Instant;

use crate::node::membership::messages::{Status, Step};
use crate::node::membership::proposer::Proposer;
use crate::node::membership::stage::Stage;

impl Proposer<'_> {
    /// The steps of all other nodes together, if one that can be reached has not come to this pass yet.
    pub async fn steps_before(self, pass: usize) -> Option<u64> {
        let state = self.node.membership.state();
        state.former_tags.as_ref()?;
        let mut statuses = self.ask(&state, Step::Report, Instant::now() + self.timeout() / 2, |_| false).await;
        let here = self.node.replica.number;
        statuses.remove(&here);
        let mut others = state.members.iter().map(MemberState::number).filter(|&node| node != here && self.is_up(node));
        let is_awaited = others.any(|node| statuses.get(&node).is_none_or(|status| is_before(status, pass)));
        is_awaited.then(|| statuses.values().filter_map(|status| status.move_progress).map(|it| it.steps).sum())
    }
}

/// Whether a node still works on an earlier pass. One that catches up moves nothing.
fn is_before(status: &Status, pass: usize) -> bool {
    status.stage != Stage::Syncing && status.move_progress.is_some_and(|progress| progress.passes < pass)
}
