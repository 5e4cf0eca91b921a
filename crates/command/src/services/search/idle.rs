//! Followers that have nothing to do. They ask no source themselves: one poll for all of them keeps their places, and wakes those with news.
//!
//! No search depends on this, since each has its own refresh. It only keeps that refresh short.

use std::collections::VecDeque;
use std::sync::Weak;
use std::time::Duration;

use parking_lot::Mutex;
use ringkv_base::ring::NodeNumber;
use ringkv_base::time::UnixMs;
use ringkv_base::util::task::{boxed, join_all};
use ringkv_base::util::vec_map::VecMap;
use ringkv_base::version::Version;
use ringkv_cluster::coordinator::ConsistentHashingKvStore;
use ringkv_peer::PeerReply;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::logs::Logs;
use super::messages::{Cursor, Request};
use super::room::IndexRoom;
use super::wire::Wire;

/// A follower counts as idle so long after its last refresh, and so much time lies between two polls.
pub(super) const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// A poll is about so many followers, which take turns. So its cost is bounded, and each has several turns within its lease.
const POLLED_MAX: usize = 512;

/// What a follower has seen.
pub(super) struct Idle {
    pub(super) reader: Version,
    pub(super) epoch: u64,
    /// Its place at each source, if that has told it all.
    pub(super) cursors: Vec<(NodeNumber, Option<Cursor>)>,
    /// When the next of its documents expires or loses a field.
    pub(super) due_at: UnixMs,
    pub(super) room: Weak<IndexRoom>,
}

/// The followers in the order of their turns. One wakes when its entry is dropped.
#[derive(Default)]
pub(super) struct IdleFollowers(Mutex<VecDeque<(Idle, oneshot::Sender<()>)>>);

impl IdleFollowers {
    /// Returns when this follower has something to do.
    pub(super) async fn wait(&self, idle: Idle) {
        let (sender, dropped) = oneshot::channel();
        self.0.lock().push_back((idle, sender));
        _ = dropped.await;
    }

    /// Polls the sources, until the future is dropped.
    pub(super) async fn run(&self, coordinator: &ConsistentHashingKvStore, logs: &Logs) {
        let replica = &coordinator.replica;
        loop {
            sleep(IDLE_INTERVAL).await;
            let (epoch, now) = (replica.topology.epoch, replica.wall.now());
            let polled: Vec<_> = {
                let mut all = self.0.lock();
                all.retain(|(idle, sender)| idle.epoch == epoch && now < idle.due_at && !sender.is_closed());
                std::iter::from_fn(|| all.pop_front()).take(POLLED_MAX).collect()
            };
            let mut places = VecMap::<NodeNumber, Vec<_>>::new();
            for (idle, _) in &polled {
                for &(node, cursor) in &idle.cursors {
                    places.get_or_insert_default(node).push((idle.reader, cursor));
                }
            }
            let evicted = coordinator.node.memory.indexes.evicted();
            let polls = places.iter().map(|(&node, places)| boxed(ask(coordinator, logs, (node, epoch), places)));
            let mut woken: Vec<Version> = join_all(polls.collect()).await.into_iter().flatten().flatten().collect();
            woken.sort_unstable();
            for (idle, sender) in polled.into_iter().filter(|(idle, _)| woken.binary_search(&idle.reader).is_err()) {
                if let Some(room) = idle.room.upgrade() {
                    room.charge.lock().agree_with(evicted);
                }
                self.0.lock().push_back((idle, sender));
            }
        }
    }
}

/// The followers for which a source has news. `None` if it does not answer in time, and so could tell them nothing either.
async fn ask(
    coordinator: &ConsistentHashingKvStore,
    logs: &Logs,
    (node, epoch): (NodeNumber, u64),
    places: &[(Version, Option<Cursor>)],
) -> Option<Vec<Version>> {
    if node == coordinator.replica.number {
        return Some(logs.with_news(&coordinator.replica, epoch, places));
    }
    let exchange = coordinator.peers.exchange(node, Request::News(epoch, places.to_vec()).to_message());
    let PeerReply::Text(bytes) = timeout(IDLE_INTERVAL, exchange).await.ok()?.replies.pop()? else { return None };
    Wire::decode(bytes)
}
