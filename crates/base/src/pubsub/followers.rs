//! The *followers* of a node: other nodes that keep a copy of its numbers of subscribers, and what they have yet to be told.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::SubscriptionKind;
use crate::ring::NodeNumber;
use crate::util::vec_map::VecMap;

/// The names whose numbers a follower has to be told.
#[derive(Debug, Default)]
pub enum Outdated {
    /// Every name, as for a new follower.
    #[default]
    All,
    /// Only these channels and patterns.
    Names(HashSet<(SubscriptionKind, Bytes)>),
}

/// The followers of a node.
#[derive(Debug, Default)]
pub struct Followers(Mutex<VecMap<NodeNumber, Arc<Follower>>>);

/// The next report to one follower.
#[derive(Debug, Default)]
pub struct Follower {
    /// Its content, and a token that is cancelled when it has ended.
    next: Mutex<(Outdated, CancellationToken)>,
    is_due: Notify,
}

impl Followers {
    /// Has a node told everything. Returns it if it is a new follower, to which nobody reports yet.
    pub fn add(&self, node: NodeNumber) -> Option<Arc<Follower>> {
        let mut followers = self.0.lock();
        let is_new = !followers.contains_key(&node);
        let follower = followers.get_or_insert_default(node);
        follower.start_over();
        is_new.then(|| Arc::clone(follower))
    }

    pub fn remove(&self, node: NodeNumber) {
        self.0.lock().remove(&node);
    }

    /// Notes that the number of a name's subscribers has changed.
    pub(super) fn note(&self, kind: SubscriptionKind, name: &[u8]) {
        for follower in self.0.lock().values() {
            if let (Outdated::Names(names), _) = &mut *follower.next.lock() {
                names.insert((kind, Bytes::copy_from_slice(name)));
                follower.is_due.notify_one();
            }
        }
    }

    /// If `node` is a follower: a token that is cancelled once the changes so far were reported to it, or that has failed.
    pub fn reported_to(&self, node: NodeNumber) -> Option<CancellationToken> {
        let follower = Arc::clone(self.0.lock().get(&node)?);
        let token = follower.next.lock().1.clone();
        follower.is_due.notify_one();
        Some(token)
    }
}

impl Follower {
    /// Makes the next report a complete one.
    pub fn start_over(&self) {
        self.next.lock().0 = Outdated::All;
        self.is_due.notify_one();
    }

    /// Waits until a report is due, and begins it. It has ended when the guard is dropped.
    pub async fn next_report(&self) -> (Outdated, DropGuard) {
        self.is_due.notified().await;
        let empty = (Outdated::Names(HashSet::new()), CancellationToken::new());
        let (outdated, token) = std::mem::replace(&mut *self.next.lock(), empty);
        (outdated, token.drop_guard())
    }
}
