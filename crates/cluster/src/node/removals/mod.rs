//! Sends and serves the requests about removals: of tombstones, of keys that are evicted, and of values that expire.

mod tombstones;
mod watches;
mod witness;

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::util::vec_map::VecMap;
use ringkv_base::version::Incarnation;
use ringkv_peer::{Health, NodeCommunicator, PeerMessage, PeerReply, PeerRequest, RemovalRequest, RemovedKey};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep};

use crate::node::Node;
use crate::node::repair::exclusion::absence;

/// Keys in one request, and their bytes unless a single key has more.
const REQUEST_KEYS_MAX: usize = 1024;
pub(in crate::node) const REQUEST_BYTES_MAX: usize = 256 << 10;
/// Requests that are in flight to one node at a time.
const REQUESTS_AT_ONCE: usize = 8;
/// How long to wait before a node that was not ready is asked again: at first, and at most.
const POLL_FIRST: Duration = Duration::from_millis(1);
const POLL_MAX: Duration = Duration::from_millis(16);

/// The reply of one process.
pub(crate) struct RemovalReply {
    pub(crate) node: NodeNumber,
    pub(crate) incarnation: Incarnation,
    pub(crate) reply: PeerReply,
}

/// What a replica has said about one key.
#[derive(Clone, Copy)]
pub(crate) struct KeyReply {
    /// The place of the key among those that were asked about.
    pub(crate) position: usize,
    pub(crate) node: NodeNumber,
    pub(crate) incarnation: Incarnation,
    pub(crate) letter: u8,
}

/// Puts questions about removals to any node, this one included.
#[derive(Clone, Copy)]
pub struct Removals<'a> {
    /// This node, which answers without a link.
    pub node: &'a Node,
    /// The links to the other nodes.
    pub peers: &'a dyn NodeCommunicator,
}

impl Removals<'_> {
    /// Whether `node` is this one, or a peer that responds.
    pub(crate) fn can_ask(self, node: NodeNumber) -> bool {
        node == self.node.replica.number || self.peers.health(node) != Health::Down
    }

    /// Sends a request before it returns, or serves it if `node` is this one. The future returns the reply, if one comes.
    pub(crate) fn ask(
        self,
        node: NodeNumber,
        request: RemovalRequest<'_>,
    ) -> impl Future<Output = Option<RemovalReply>> + use<> {
        let (mut own, mut exchange) = (None, None);
        if node == self.node.replica.number {
            let reply = serve(self.node, request, self.node.replica.wall.now());
            own = Some(RemovalReply { node, incarnation: self.node.replica.incarnation(), reply });
        } else if self.can_ask(node) {
            let message = PeerMessage::from(PeerRequest::Removal(request));
            exchange = Some(self.peers.exchange(node, message));
        }
        async move {
            let Some(exchange) = exchange else { return own };
            let mut response = exchange.await;
            Some(RemovalReply { node, incarnation: response.incarnation, reply: response.replies.pop()? })
        }
    }

    /// Sends each node its request, and repeats it while the reply is `SYNCING`, until `deadline`. Returns all other replies.
    pub(crate) async fn ask_until_ready(
        self,
        mut requests: Vec<(NodeNumber, RemovalRequest<'static>)>,
        deadline: Instant,
    ) -> Vec<RemovalReply> {
        let (mut replies, mut pause) = (Vec::new(), POLL_FIRST);
        loop {
            let sent: Vec<_> = requests.iter().map(|(node, request)| self.ask(*node, request.clone())).collect();
            for (request, sent) in std::mem::take(&mut requests).into_iter().zip(sent) {
                match sent.await {
                    Some(RemovalReply { reply: PeerReply::Syncing, .. }) => requests.push(request),
                    reply => replies.extend(reply),
                }
            }
            if requests.is_empty() || Instant::now() + pause >= deadline {
                return replies;
            }
            sleep(pause).await;
            pause = (2 * pause).min(POLL_MAX);
        }
    }

    /// Sends each key to its replicas, this node included, in requests that `request` makes. Returns the letters that
    /// have come back.
    pub(crate) async fn ask_replicas<'k>(
        self,
        keys: &[RemovedKey<'k>],
        request: impl Fn(Vec<RemovedKey<'k>>) -> RemovalRequest<'k>,
    ) -> Vec<KeyReply> {
        let (mut replies, mut next) = (Vec::new(), 0);
        while next < keys.len() {
            let mut sent = Vec::new();
            for _ in 0..REQUESTS_AT_ONCE {
                let end = next + fitting(keys[next..].iter().map(|removed| removed.key));
                for (node, positions) in self.by_replica(keys, next..end) {
                    let asked = positions.iter().map(|&position| keys[position]).collect();
                    sent.push((positions, self.ask(node, request(asked))));
                }
                next = end;
            }
            for (positions, sent) in sent {
                if let Some(RemovalReply { node, incarnation, reply: PeerReply::Text(letters) }) = sent.await {
                    let reply = |(position, letter)| KeyReply { position, node, incarnation, letter };
                    replies.extend(positions.into_iter().zip(letters).map(reply));
                }
            }
            yield_now().await;
        }
        replies
    }

    /// For each node, the positions within `range` of the keys that it keeps.
    fn by_replica(self, keys: &[RemovedKey<'_>], range: Range<usize>) -> VecMap<NodeNumber, Vec<usize>> {
        let mut by_replica = VecMap::<_, Vec<_>>::new();
        for position in range {
            for &node in self.node.replica.topology.replicas(Slot::of_key(keys[position].key)).as_slice() {
                by_replica.get_or_insert_default(node).push(position);
            }
        }
        by_replica
    }
}

/// Serves one request of a peer, or of this node itself.
pub(super) fn serve(local: &Node, request: RemovalRequest<'_>, now: UnixMs) -> PeerReply {
    let replica = &*local.replica;
    match request {
        RemovalRequest::Check { epoch, .. }
        | RemovalRequest::Hold { epoch, .. }
        | RemovalRequest::Drain { epoch, .. }
        | RemovalRequest::Drop { epoch, .. }
        | RemovalRequest::Absent { epoch, .. }
        | RemovalRequest::Exclude { epoch, .. }
            if local.membership.stable_epoch() != Some(epoch) =>
        {
            PeerReply::Syncing
        }
        RemovalRequest::Check { keys, .. } => letters(&keys, |key| tombstones::holding(replica, key) as u8),
        RemovalRequest::Hold { keys, .. } => letters(&keys, |key| tombstones::hold(replica, key, now) as u8),
        RemovalRequest::Drain { up_to, .. } => tombstones::begin_drain(local, up_to, now),
        RemovalRequest::Drained { generation } => ready_or_not(tombstones::has_drained(local, generation)),
        RemovalRequest::Drop { positions, keys, .. } => tombstones::drop_proven(local, &positions, &keys, now),
        RemovalRequest::Absent { nodes, .. } => absence::begin(local, &nodes, now),
        RemovalRequest::Exclude { horizon, nodes, .. } => absence::exclude(local, &nodes, horizon, now),
        RemovalRequest::Keep { needed, up_to } => ready_or_not(local.memory.keeping.request(needed, up_to)),
        RemovalRequest::Watched(hashes) => watches::watched(replica, hashes),
        RemovalRequest::Stamp(hashes) => watches::stamp(replica, &hashes, now),
        RemovalRequest::Witness(keys) => letters(&keys, |key| witness::witness(replica, key, now) as u8),
        RemovalRequest::Published(keys) => witness::note_published(replica, &keys),
        RemovalRequest::Expire(keys) => letters(&keys, |key| witness::due_event(replica, key, now) as u8),
    }
}

fn ready_or_not(is_ready: bool) -> PeerReply {
    if is_ready { PeerReply::Ok } else { PeerReply::Syncing }
}

/// A reply with one letter for each key.
fn letters<K: Copy>(keys: &[K], letter: impl Fn(K) -> u8) -> PeerReply {
    PeerReply::Text(keys.iter().copied().map(letter).collect::<Bytes>())
}

/// Divides `items`, each of which has a key, into the parts that fit into one request.
pub(crate) fn requests_of<T>(mut items: &[T], key_of: impl Fn(&T) -> &[u8]) -> impl Iterator<Item = &[T]> {
    std::iter::from_fn(move || {
        let count = fitting(items.iter().map(&key_of));
        items.split_off(..count).filter(|part| !part.is_empty())
    })
}

/// How many of `keys`, from the first on, fit into one request; at least one if there is any.
fn fitting<'k>(keys: impl Iterator<Item = &'k [u8]>) -> usize {
    let mut bytes = 0;
    let has_room = |key: &&[u8]| {
        bytes += key.len();
        bytes - key.len() < REQUEST_BYTES_MAX
    };
    keys.take(REQUEST_KEYS_MAX).take_while(has_room).count()
}
