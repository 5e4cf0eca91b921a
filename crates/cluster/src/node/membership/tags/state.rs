//! What one node holds and has done while the rules change.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering, fence};
use std::time::Duration;

use parking_lot::Mutex;
use ringkv_base::mutation::{Mutation, is_on};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;

use super::forecast::Forecasts;

/// Which requests of clients have to wait.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Hold {
    /// All that use keys, until the switch.
    AllKeys,
    /// Those that use names whose keys are being moved.
    MovingKeys,
}

/// Those who have turned names into keys, and have not finished with them. Permits do not serve here, since a request takes one
/// only for each of its attempts.
pub trait KeyUsers: Send + Sync {
    /// For how long the earliest one has used its keys; `None` if there is none.
    fn longest_use(&self) -> Option<Duration>;

    /// Closes their connections.
    fn close_all(&self);
}

/// How far a node has come with moving its keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct MoveProgress {
    /// How many passes it has finished.
    pub passes: usize,
    /// A number that rises as long as it gets on.
    pub steps: u64,
}

#[derive(Default)]
pub struct TagState {
    /// So that nothing is locked while there is no hold.
    has_hold: AtomicBool,
    hold: watch::Sender<Option<(Hold, Instant)>>,
    users: OnceLock<Box<dyn KeyUsers>>,
    /// The last switch after which this node has moved its keys, durably.
    moved_after: AtomicU64,
    /// The last one after which it has begun to, and how far it has come.
    progress: Mutex<(u64, MoveProgress)>,
    pub(in crate::node::membership) forecasts: Forecasts,
}

impl TagState {
    /// The hold, for a caller that has just become one of the [`KeyUsers`]. Either it sees a new hold, or the switch waits for it.
    pub fn hold(&self) -> Option<Hold> {
        fence(Ordering::SeqCst);
        Some(self.hold_since()?.0)
    }

    pub fn hold_since(&self) -> Option<(Hold, Instant)> {
        self.has_hold.load(Ordering::SeqCst).then(|| *self.hold.borrow())?
    }

    pub async fn until_other_than(&self, hold: Option<Hold>) {
        drop(self.hold.subscribe().wait_for(|present| present.map(|(kind, _)| kind) != hold).await);
    }

    pub(in crate::node::membership) fn set_hold(&self, hold: Option<Hold>) {
        if self.hold_since().map(|(kind, _)| kind) != hold {
            self.hold.send_replace(hold.map(|hold| (hold, Instant::now())));
            self.has_hold.store(hold.is_some(), Ordering::SeqCst);
        }
    }

    pub fn set_key_users(&self, users: Box<dyn KeyUsers>) {
        self.users.get_or_init(|| users);
    }

    pub(in crate::node::membership) fn key_users(&self) -> Option<&dyn KeyUsers> {
        self.users.get().map(Box::as_ref).filter(|_| !is_on(Mutation::RulesChangeUnderRequests))
    }

    pub fn note_progress(&self, switched_at: u64, progress: MoveProgress) {
        *self.progress.lock() = (switched_at, progress);
    }

    pub(in crate::node::membership) fn progress(&self, switched_at: u64) -> MoveProgress {
        let (begun_after, progress) = *self.progress.lock();
        if begun_after == switched_at { progress } else { MoveProgress::default() }
    }

    pub fn note_moved(&self, switched_at: u64) {
        self.moved_after.store(switched_at, Ordering::Release);
    }

    pub(in crate::node::membership) fn has_moved(&self, switched_at: u64) -> bool {
        self.moved_after.load(Ordering::Acquire) == switched_at
    }
}
