//! All links of one node, over TCP or in memory. Each call goes to the link to the peer that it names.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use ringkv_base::ring::NodeNumber;
use ringkv_base::topology::{Member, Versioned};
use ringkv_base::util::task;
use ringkv_base::util::threads::Threads;
use ringkv_base::util::vec_map::VecMap;
use ringkv_base::version::Incarnation;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::link_status::LinkStatusCell;
use crate::greeting::dialback::{Dialback, DialbackKey, DialbackQuestion};
use crate::values::ValueTransfer;
use crate::{
    Exchange, Health, LinkFault, LinkState, LinkStatus, NodeCommunicator, PeerMessage, PeerRequest, PeerResponse,
};

/// From this size on, queued bytes attract no further requests: spreading these over the replicas is then worth more
/// than saving a message. A peer that has stopped reading attracts no more than this.
pub(crate) const COALESCED_BYTES_MAX: usize = 4 << 10;

/// The link to one peer.
pub trait PeerLink: Send + Sync + 'static {
    /// The status that all parts of the link share.
    fn status_cell(&self) -> &LinkStatusCell;

    /// The status for INFO.
    fn status(&self) -> LinkStatus;

    /// Whether something is queued that has not left, and it is less than [`COALESCED_BYTES_MAX`].
    fn can_piggyback(&self) -> bool;

    /// Sends what is queued without waiting for more.
    fn send_now(&self) {}

    /// Queues a message, which is not empty.
    fn exchange(&self, message: PeerMessage) -> Exchange;

    /// As [`NodeCommunicator::transfer_value`]. By default values travel inside their requests, and this only checks
    /// that the peer replies.
    fn transfer_value(&self, value: &Bytes) -> ValueTransfer {
        let _ = value;
        let message = PeerMessage::from(PeerRequest::Heartbeat);
        ValueTransfer::probing(self.exchange(message))
    }

    /// As [`NodeCommunicator::has_publish_backlog`].
    fn has_publish_backlog(&self) -> bool {
        false
    }

    /// As [`NodeCommunicator::is_fetching_value`].
    fn is_fetching_value(&self) -> bool {
        false
    }

    /// As [`NodeCommunicator::dial_back`]. A link in memory has no address.
    fn dial_back<'a>(&'a self, question: &'a DialbackQuestion) -> Option<Dialback<'a>> {
        let _ = question;
        None
    }

    /// The threads that the link may move to. A link in memory stays where it is started.
    fn threads(&self) -> Option<Arc<Threads>> {
        None
    }

    /// Keeps the link up until `cancel`, or until this node has crashed.
    fn run(&self, cancel: CancellationToken) -> impl Future<Output = ()> + Send;
}

/// A communicator with one link per peer.
pub struct PeerLinks<L> {
    /// By node index; `None` for the node itself and for indices without a node.
    by_node: Vec<Option<Arc<L>>>,
    /// The same for the nodes that have joined since this one started, whose numbers are all larger.
    joined: Versioned<Vec<Option<Arc<L>>>>,
    new_link: Box<dyn Fn(&Member) -> L + Send + Sync>,
    tasks: Mutex<LinkTasks>,
}

/// The tasks that keep links up.
#[derive(Default)]
struct LinkTasks {
    tracker: TaskTracker,
    cancel_all: CancellationToken,
    cancel_one: VecMap<NodeNumber, CancellationToken>,
}

impl LinkTasks {
    fn spawn(&mut self, link: Arc<impl PeerLink>) {
        let cancel = self.cancel_all.child_token();
        self.cancel_one.insert(link.status_cell().peer(), cancel.clone());
        let threads = link.threads();
        let work = task::boxed(async move { link.run(cancel).await });
        self.tracker.spawn(match threads {
            Some(threads) => task::boxed(threads.follow(work)),
            None => work,
        });
    }
}

impl<L: PeerLink> PeerLinks<L> {
    /// All links are down until they are started.
    pub(crate) fn of(links: impl Iterator<Item = L>, new_link: impl Fn(&Member) -> L + Send + Sync + 'static) -> Self {
        let mut by_node = Vec::new();
        for link in links {
            let peer = link.status_cell().peer().as_usize();
            if by_node.len() <= peer {
                by_node.resize(peer + 1, None);
            }
            by_node[peer] = Some(Arc::new(link));
        }
        Self { by_node, joined: Versioned::new(Vec::new()), new_link: Box::new(new_link), tasks: Mutex::default() }
    }

    fn find(&self, node: NodeNumber) -> Option<&L> {
        self.by_node.get(node.as_usize()).map_or_else(|| self.find_joined(node), Option::as_deref)
    }

    #[cold]
    fn find_joined(&self, node: NodeNumber) -> Option<&L> {
        self.joined.get(node.as_usize())?.as_deref()
    }
}

impl<L: PeerLink> NodeCommunicator for PeerLinks<L> {
    fn start(&self, tracker: &TaskTracker, cancel: &CancellationToken) {
        let tasks = &mut *self.tasks.lock();
        tasks.tracker = tracker.clone();
        tasks.cancel_all = cancel.clone();
        self.by_node.iter().flatten().for_each(|link| tasks.spawn(Arc::clone(link)));
    }

    fn exchange(&self, to: NodeNumber, message: PeerMessage) -> Exchange {
        let Some(link) = self.find(to) else { return Exchange::unsent(LinkFault::Down, message) };
        if message.is_empty() {
            return Exchange::done(PeerResponse::new(link.status_cell().incarnation(), Vec::new(), None));
        }
        link.exchange(message).with_peer(to)
    }

    fn transfer_value(&self, to: NodeNumber, value: &Bytes) -> ValueTransfer {
        self.find(to).map_or_else(ValueTransfer::unsent, |link| link.transfer_value(value))
    }

    fn has_publish_backlog(&self, to: NodeNumber) -> bool {
        self.find(to).is_some_and(L::has_publish_backlog)
    }

    fn is_fetching_value(&self, to: NodeNumber) -> bool {
        self.find(to).is_some_and(L::is_fetching_value)
    }

    fn link_state(&self, to: NodeNumber) -> LinkState {
        self.find(to).map_or(LinkState::Down, |link| link.status_cell().state())
    }

    fn dial_now(&self, to: NodeNumber) {
        if let Some(link) = self.find(to) {
            link.status_cell().dial_now();
        }
    }

    fn reconnect(&self, to: NodeNumber) {
        if let Some(link) = self.find(to) {
            link.status_cell().reconnect();
        }
    }

    fn set_members(&self, local: NodeNumber, members: &[Member]) {
        let mut tasks = self.tasks.lock();
        for (_, cancel) in
            tasks.cancel_one.iter().filter(|(node, _)| members.iter().all(|member| member.number != **node))
        {
            cancel.cancel();
        }
        for member in members.iter().filter(|member| member.number != local && self.find(member.number).is_none()) {
            let (link, mut joined) = (Arc::new((self.new_link)(member)), self.joined.to_vec());
            joined.resize(member.number.as_usize(), None);
            joined.push(Some(Arc::clone(&link)));
            self.joined.replace(joined);
            tasks.spawn(link);
        }
    }

    fn dial_back<'a>(&'a self, to: NodeNumber, question: &'a DialbackQuestion) -> Option<Dialback<'a>> {
        self.find(to)?.dial_back(question)
    }

    fn has_dialled(&self, to: NodeNumber, key: &DialbackKey) -> bool {
        self.find(to).is_some_and(|link| link.status_cell().has_dialback_key(key))
    }

    fn health(&self, to: NodeNumber) -> Health {
        self.find(to).map_or(Health::Down, |link| link.status_cell().health())
    }

    fn can_piggyback(&self, to: NodeNumber) -> bool {
        self.find(to).is_some_and(L::can_piggyback)
    }

    fn send_now(&self) {
        self.by_node.iter().flatten().for_each(|link| link.send_now());
        self.joined.iter().flatten().for_each(|link| link.send_now());
    }

    fn incarnation(&self, to: NodeNumber) -> Incarnation {
        self.find(to).map_or(Incarnation::default(), |link| link.status_cell().incarnation())
    }

    fn status(&self, to: NodeNumber) -> Option<LinkStatus> {
        self.find(to).map(L::status)
    }
}
