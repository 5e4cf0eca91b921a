//! The subscribers of other nodes, for the reply that a script or a transaction gets to PUBLISH.
//!
//! These need that number before their message is sent, and a round trip for each would make them slow. So a node that has such
//! messages *follows* its peers: they report their numbers of subscribers, and then each change. A subscription and its end are
//! confirmed only when the followers know of them. Where there are no such messages, only slow nodes are followed (`node/pace`).

use std::sync::{Arc, Weak};
use std::time::Duration;

use ringkv_base::pubsub::{Follower, Message, Outdated, PeerCounts};
use ringkv_base::ring::NodeNumber;
use ringkv_base::util::vec_map::VecMap;
use ringkv_base::util::{sort, task};
use ringkv_cluster::coordinator::{AllNodes, ConsistentHashingKvStore};
use ringkv_peer::{FollowRequest, PeerReply, ServerRequest};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::peers;

/// How long a report is waited for, as a fraction of `request_timeout`.
const PATIENCE_DIVISOR: u32 = 4;
/// The pause after a report has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// A request ends after so many bytes of keys.
const KEY_BYTES_MAX: usize = 32 << 10;

/// How many subscribers of other nodes would get a message.
#[derive(Clone, Copy, Default)]
pub(crate) struct RemoteReceivers {
    pub(crate) known: usize,
    /// The number of nodes that have not reported theirs.
    pub(crate) unknown_nodes: usize,
}

/// Counts them at the nodes to which the message would be sent.
pub(crate) fn count(coordinator: &ConsistentHashingKvStore, message: Message<'_>) -> RemoteReceivers {
    let (all, mut receivers) = (coordinator.node.subscriptions.peer_counts.read(), RemoteReceivers::default());
    let nodes = AllNodes(coordinator);
    for node in nodes.others().filter(|&node| nodes.runs(node)) {
        match counts_of(coordinator, &all, node).filter(|counts| counts.is_complete) {
            Some(counts) => receivers.known += counts.receivers(message),
            None => receivers.unknown_nodes += 1,
        }
    }
    receivers
}

/// What the present process of a node has reported.
fn counts_of<'a>(
    coordinator: &ConsistentHashingKvStore,
    all: &'a VecMap<NodeNumber, PeerCounts>,
    node: NodeNumber,
) -> Option<&'a PeerCounts> {
    all.get(&node).filter(|counts| counts.incarnation == coordinator.peers.incarnation(node))
}

/// The numbers of all subscribers of these messages, if each other node has reported them and can report changes in time.
/// Otherwise the nodes are followed from now on.
pub(crate) fn count_all(coordinator: &ConsistentHashingKvStore, messages: &[Message<'_>]) -> Option<Vec<u64>> {
    let all_nodes = AllNodes(coordinator);
    let running = all_nodes.others().filter(|&node| all_nodes.runs(node));
    if coordinator.replica.slow_nodes.contains(coordinator.replica.number) || !reporting_nodes(coordinator).eq(running)
    {
        return None;
    }
    let count_one = |&message: &Message<'_>| {
        let RemoteReceivers { known, unknown_nodes: 0 } = count(coordinator, message) else {
            start_following(coordinator);
            return None;
        };
        Some((known + coordinator.node.subscriptions.receiver_count(message)) as u64)
    };
    messages.iter().map(count_one).collect()
}

fn reporting_nodes(coordinator: &ConsistentHashingKvStore) -> impl Iterator<Item = NodeNumber> {
    peers::alive(coordinator).filter(|&node| coordinator.is_reached_by(node))
}

/// Asks the nodes for their reports that have not begun with them. If that is lost, the next message asks again.
fn start_following(coordinator: &ConsistentHashingKvStore) {
    let peer_counts = &coordinator.node.subscriptions.peer_counts;
    for node in reporting_nodes(coordinator).filter(|&node| counts_of(coordinator, &peer_counts.read(), node).is_none())
    {
        drop(coordinator.peers.exchange(node, ServerRequest::Follow(FollowRequest::Start).into()));
    }
}

/// Follows the nodes that have not reported yet, and waits for their reports, but not for long.
pub(crate) async fn follow(coordinator: &ConsistentHashingKvStore) {
    let subscriptions = &coordinator.node.subscriptions;
    let nodes: Vec<_> = reporting_nodes(coordinator).collect();
    start_following(coordinator);
    let has_reported = |&node: &NodeNumber| {
        counts_of(coordinator, &subscriptions.peer_counts.read(), node).is_some_and(|counts| counts.is_complete)
    };
    let reported = async {
        loop {
            let next_report = subscriptions.peer_has_reported.notified();
            if nodes.iter().all(has_reported) {
                break;
            }
            next_report.await;
        }
    };
    if timeout(patience(coordinator), reported).await.is_err() {
        tracing::debug!("a node has not reported its subscribers in time");
    }
}

/// Waits until the followers that answer in time know of all subscriptions so far; `None` if there are none.
pub(crate) fn reported(coordinator: &ConsistentHashingKvStore) -> Option<impl Future<Output = ()> + use<>> {
    let followers = &coordinator.node.subscriptions.followers;
    let awaited = peers::alive(coordinator).filter(|&node| !coordinator.replica.slow_nodes.contains(node));
    let reports: Vec<_> = awaited.filter_map(|node| followers.reported_to(node)).collect();
    let deadline = Instant::now() + patience(coordinator);
    (!reports.is_empty()).then_some(async move {
        for report in reports {
            if timeout_at(deadline, report.cancelled()).await.is_err() {
                break;
            }
        }
    })
}

fn patience(coordinator: &ConsistentHashingKvStore) -> Duration {
    coordinator.replica.config.request_timeout() / PATIENCE_DIVISOR
}

/// Reports to a follower, until it has left the cluster.
async fn keep_reporting(coordinator: Weak<ConsistentHashingKvStore>, node: NodeNumber, follower: Arc<Follower>) {
    loop {
        let (outdated, _under_way) = follower.next_report().await;
        let Some(coordinator) = coordinator.upgrade() else { return };
        if coordinator.replica.topology.member(node).is_none() {
            return coordinator.node.subscriptions.followers.remove(node);
        }
        if report(&coordinator, node, outdated).await.is_none() {
            follower.start_over();
            sleep(RETRY_PAUSE).await;
        }
    }
}

/// Sends one report. `None`: the follower may have missed a part of it.
async fn report(coordinator: &ConsistentHashingKvStore, to: NodeNumber, outdated: Outdated) -> Option<()> {
    let is_complete = matches!(outdated, Outdated::All);
    if is_complete {
        send(coordinator, to, FollowRequest::Clear).await?;
    }
    let mut counts = coordinator.node.subscriptions.counts(outdated);
    // The order of a hash map must not reach a message, or a simulation could not be repeated.
    sort::ascending(&mut counts);
    while !counts.is_empty() {
        let mut part = Vec::new();
        let mut bytes = 0;
        while bytes < KEY_BYTES_MAX
            && let Some((kind, name, count)) = counts.pop()
        {
            let key = PeerCounts::key_of(kind, &name);
            bytes += key.len();
            part.push((kind, key, count));
        }
        send(coordinator, to, FollowRequest::Set(part)).await?;
    }
    if is_complete {
        send(coordinator, to, FollowRequest::Complete).await?;
    }
    Some(())
}

/// Sends a part of a report. `None`: it was not confirmed.
async fn send(coordinator: &ConsistentHashingKvStore, to: NodeNumber, part: FollowRequest) -> Option<()> {
    (coordinator.peers.exchange(to, ServerRequest::Follow(part).into()).await.replies == [PeerReply::Ok]).then_some(())
}

/// RFOLLOW.
pub(crate) fn serve_peer(coordinator: &Arc<ConsistentHashingKvStore>, peer: NodeNumber, request: FollowRequest) {
    let subscriptions = &coordinator.node.subscriptions;
    // Without a CLEAR before it, a report is meant for an earlier process of this node.
    let change = |change: &dyn Fn(&mut PeerCounts)| {
        subscriptions.peer_counts.write().get_mut(&peer).into_iter().for_each(change);
    };
    match request {
        FollowRequest::Start => {
            if let Some(follower) = subscriptions.followers.add(peer) {
                tokio::spawn(task::boxed(keep_reporting(Arc::downgrade(coordinator), peer, follower)));
            }
        }
        FollowRequest::Clear => {
            let mut all = subscriptions.peer_counts.write();
            all.retain(|&node, _| coordinator.replica.topology.member(node).is_some());
            all.insert(peer, PeerCounts::new(coordinator.peers.incarnation(peer)));
        }
        FollowRequest::Set(numbers) => change(&|counts| {
            for (kind, key, count) in &numbers {
                counts.set(*kind, key, *count);
            }
        }),
        FollowRequest::Complete => {
            change(&|counts| counts.is_complete = true);
            subscriptions.peer_has_reported.notify_waiters();
        }
    }
}
