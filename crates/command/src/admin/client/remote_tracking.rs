//! CLIENT TRACKING of keys that this node does not keep.
//!
//! While it has tracking clients, a node *watches* all others, and each tells it which of these keys have changed there. So the
//! replica that has served a read reports the next change of its copy, however far behind the others it is.
//!
//! A node that cannot be sure to have heard of all changes invalidates all keys: when a peer stops answering, when it answers
//! again or with another lease, when slots have moved, and again and again while it catches up.

use std::sync::Arc;
use std::time::Duration;

use ringkv_base::database::Database;
use ringkv_base::pubsub::Changed;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::util::task::BoxedFuture;
use ringkv_peer::{PeerMessage, PeerReply, ServerRequest, TrackingRequest};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::request::context::{Context, Flow};
use crate::server::Server;

use super::delayed_invalidations::release_when_readable;
use super::redirect;

/// Leases are renewed after this fraction of `request_timeout`, and last so many whole ones.
const RENEWAL_DIVISOR: u32 = 4;
const LEASE_TIMEOUTS: u32 = 3;
/// The changes of this time share a message, after one that was sent at once.
const REPORT_PAUSE: Duration = Duration::from_millis(1);

/// Whether this node hears of the changes of all keys. CLIENT TRACKING ON is confirmed only then.
pub(super) fn is_informed(Server { replica, .. }: &Server) -> bool {
    replica.topology.is_fully_replicated() || !replica.store.observers().watchers.own_leases.lock().is_empty()
}

/// Watches the other nodes while that is needed, serves this node's own watchers, and releases delayed invalidations, until the future is dropped.
pub fn track_remote_keys(server: Arc<Server>) -> BoxedFuture<'static> {
    Box::pin(async move {
        tokio::join!(keep_watching(&server), report_changes(&server), release_when_readable(&server.coordinator));
    })
}

async fn keep_watching(server: &Server) {
    let (replica, membership) = (&server.replica, &server.node.membership);
    let (observers, mut epoch) = (replica.store.observers(), membership.state().epoch);
    let mut was_watching = false;
    loop {
        let pause = replica.config.request_timeout() / RENEWAL_DIVISOR;
        let _ = timeout(pause, membership.until(|state| state.epoch > epoch)).await;
        observers.end_watchers(None, Instant::now());
        observers.tracking.set_all_strict(replica.topology.quorum.is_strict(replica.topology.quorum));
        let has_moved = std::mem::replace(&mut epoch, membership.state().epoch) != epoch;
        let is_watching = {
            let mut leases = server.replica.store.observers().watchers.own_leases.lock();
            let is_watching = observers.tracker_count() > 0 && !replica.topology.is_fully_replicated();
            leases.retain(|&node, _| is_watching && replica.topology.member(node).is_some());
            is_watching
        };
        if is_watching {
            renew_leases(server).await;
        }
        if has_moved && (is_watching || was_watching) || replica.syncing.count() > 0 {
            observers.tracking.invalidate_all();
        }
        was_watching = is_watching;
    }
}

/// Asks all peers for their leases, and invalidates all keys if one is not the same as before.
pub(super) async fn renew_leases(server: &Server) {
    let replica = &server.replica;
    let deadline = Instant::now() + replica.config.request_timeout() / 2;
    let peers = replica.topology.numbers().filter(|&node| node != replica.number);
    let watch = PeerMessage::from(ServerRequest::Tracking(TrackingRequest::Watch));
    let exchanges: Vec<_> = peers.map(|node| (node, server.coordinator.peers.exchange(node, watch.clone()))).collect();
    let mut renewed = Vec::with_capacity(exchanges.len());
    for (node, exchange) in exchanges {
        let lease = timeout_at(deadline, exchange).await.ok().and_then(|response| match response.replies[..] {
            [PeerReply::Integer(number)] => Some((response.incarnation, number)),
            _ => None,
        });
        renewed.push((node, lease));
    }
    let mut leases = server.replica.store.observers().watchers.own_leases.lock();
    let differing =
        renewed.into_iter().filter(|&(node, lease)| leases.insert(node, lease).is_some_and(|known| known != lease));
    if differing.count() > 0 {
        replica.store.observers().tracking.invalidate_all();
    }
}

/// Tells the watchers of the changes of keys that they do not keep.
async fn report_changes(server: &Server) {
    let (replica, mut reports) = (&server.replica, JoinSet::<(NodeNumber, bool)>::new());
    let observers = replica.store.observers();
    loop {
        tokio::select! {
            biased;
            Some(Ok((node, is_told))) = reports.join_next() => {
                if !is_told {
                    observers.end_watchers(Some(node), Instant::now());
                }
                continue;
            }
            () = observers.watchers.has_changes.notified() => {}
        }
        let Some((changed, watchers)) = observers.watchers.take() else { continue };
        for node in watchers {
            let report = match &changed {
                Changed::All => TrackingRequest::All,
                Changed::Keys(keys) => {
                    let is_remote = |key: &[u8]| {
                        !Database::of(key).is_hidden() && !replica.topology.replicas(Slot::of_key(key)).contains(node)
                    };
                    let keys: Vec<_> =
                        keys.iter().filter(|(key, _)| is_remote(key)).map(|(key, state)| (&key[..], *state)).collect();
                    if keys.is_empty() {
                        continue;
                    }
                    TrackingRequest::States(keys)
                }
            };
            let exchange = server.coordinator.send_after_disk(node, ServerRequest::Tracking(report).into());
            reports.spawn(async move { (node, exchange.await.replies == [PeerReply::Ok]) });
        }
        sleep(REPORT_PAUSE).await;
    }
}

/// RTRACK.
pub(crate) fn serve_peer(context: &mut Context<'_>, peer: NodeNumber, request: TrackingRequest<'_>) -> Flow {
    let server = context.server;
    let observers = server.replica.store.observers();
    match request {
        TrackingRequest::Watch => {
            let until = Instant::now() + server.replica.config.request_timeout() * LEASE_TIMEOUTS;
            context.integer(observers.renew_watcher(peer, until).cast_signed())
        }
        TrackingRequest::States(changes) => {
            for (key, state) in changes {
                observers.tracking.invalidate(key, || state);
            }
            context.ok()
        }
        TrackingRequest::All => {
            observers.tracking.invalidate_all();
            context.ok()
        }
        TrackingRequest::Find { client } => match redirect::local_feed(server, client) {
            Some(_) => context.bulk(&server.run_id),
            None => context.integer(0),
        },
        TrackingRequest::Tell { client, run_id, names } => {
            context.integer(redirect::deliver(server, client, run_id, &names).into())
        }
    }
}
