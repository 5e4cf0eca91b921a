//! All links of one node. Each call goes to the link to the peer that it names.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use ringkv_base::ring::NodeNumber;
use ringkv_base::topology::{Member, Versioned};
use ringkv_base::util::task;
use ringkv_base::util::vec_map::VecMap;
use ringkv_base::version::Incarnation;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::dial::dial_back;
use super::link::{Link, LinkOptions};
use super::writer;
use crate::exchange::Recipient;
use crate::greeting::dialback::{Dialback, DialbackKey, DialbackQuestion};
use crate::values::ValueTransfer;
use crate::{
    Exchange, Health, LinkFault, LinkState, LinkStatus, LocalNode, NodeCommunicator, PeerMessage, PeerResponse,
    ResponseHandler,
};

/// The communicator of a running node: one link to each peer, which speaks RESP on the clients' port.
pub struct RespCommunicator {
    /// By node index; `None` for the node itself and for indices without a node.
    by_node: Vec<Option<Arc<Link>>>,
    /// The same for the nodes that have joined since this one started, whose numbers are all larger.
    joined: Versioned<Vec<Option<Arc<Link>>>>,
    options: LinkOptions,
    node: Arc<dyn LocalNode>,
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
    fn spawn(&mut self, link: Arc<Link>, options: &LinkOptions) {
        let cancel = self.cancel_all.child_token();
        self.cancel_one.insert(link.status_cell().peer(), cancel.clone());
        let work = task::boxed(async move { link.run(cancel).await });
        self.tracker.spawn(task::boxed(Arc::clone(&options.threads).follow(work)));
    }
}

impl RespCommunicator {
    /// Links from node `local` to `peers`, given as indices and addresses (`host:port`). All are down until
    /// they are started. An entry for `local` is ignored: a node needs no link to itself.
    #[must_use]
    pub fn new(
        local: NodeNumber,
        peers: Vec<(NodeNumber, String)>,
        options: &LinkOptions,
        node: &Arc<dyn LocalNode>,
    ) -> Self {
        let mut by_node = Vec::new();
        for (peer, address) in peers.into_iter().filter(|(peer, _)| *peer != local) {
            by_node.resize(by_node.len().max(peer.as_usize() + 1), None);
            by_node[peer.as_usize()] = Some(Arc::new(Link::new(peer, address, options.clone(), Arc::clone(node))));
        }
        let joined = Versioned::new(Vec::new());
        Self { by_node, joined, options: options.clone(), node: Arc::clone(node), tasks: Mutex::default() }
    }

    fn find(&self, node: NodeNumber) -> Option<&Link> {
        self.by_node.get(node.as_usize()).map_or_else(|| self.find_joined(node), Option::as_deref)
    }

    #[cold]
    fn find_joined(&self, node: NodeNumber) -> Option<&Link> {
        self.joined.get(node.as_usize())?.as_deref()
    }
}

impl NodeCommunicator for RespCommunicator {
    fn start(&self, tracker: &TaskTracker, cancel: &CancellationToken) {
        let tasks = &mut *self.tasks.lock();
        tasks.tracker = tracker.clone();
        tasks.cancel_all = cancel.clone();
        self.by_node.iter().flatten().for_each(|link| tasks.spawn(Arc::clone(link), &self.options));
    }

    fn exchange(&self, to: NodeNumber, message: PeerMessage) -> Exchange {
        let Some(link) = self.find(to) else { return Exchange::unsent(LinkFault::Down, message) };
        if message.is_empty() {
            return Exchange::done(PeerResponse::new(link.status_cell().incarnation(), Vec::new(), None));
        }
        link.exchange(message).with_peer(to)
    }

    fn send(
        &self,
        to: NodeNumber,
        message: PeerMessage,
        handler: Arc<dyn ResponseHandler>,
        number: usize,
    ) -> Result<(), PeerResponse> {
        debug_assert!(!message.is_empty() && !message.has_large() && !message.keeps_publish_order());
        match self.find(to) {
            Some(link) => link.queue_for(message, Recipient::Handler(handler, number)),
            None => Err(PeerResponse::unsent(LinkFault::Down, message)),
        }
    }

    fn transfer_value(&self, to: NodeNumber, value: &Bytes) -> ValueTransfer {
        self.find(to).map_or_else(ValueTransfer::unsent, |link| link.begin_transfer(value))
    }

    fn has_publish_backlog(&self, to: NodeNumber) -> bool {
        self.find(to).is_some_and(|link| link.transfers.has_publish_backlog())
    }

    fn holds_messages(&self, to: NodeNumber) -> bool {
        self.find(to).is_some_and(|link| link.held.lock().is_holding(Instant::now()))
    }

    fn copy_held_messages(&self, to: NodeNumber) -> Vec<PeerMessage> {
        self.find(to).map(|link| link.held.lock().copy_new()).unwrap_or_default()
    }

    fn is_fetching_value(&self, to: NodeNumber) -> bool {
        self.find(to).is_some_and(|link| link.transfers.is_fetching())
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
            let address = member.address(self.options.tls.is_some()).to_owned();
            let link = Arc::new(Link::new(member.number, address, self.options.clone(), Arc::clone(&self.node)));
            let mut joined = self.joined.to_vec();
            joined.resize(member.number.as_usize(), None);
            joined.push(Some(Arc::clone(&link)));
            self.joined.replace(joined);
            tasks.spawn(link, &self.options);
        }
    }

    fn dial_back<'a>(&'a self, to: NodeNumber, question: &'a DialbackQuestion) -> Option<Dialback<'a>> {
        let answer = dial_back(self.find(to)?.status_cell(), &self.options, question);
        Some(Box::pin(async { answer.await.map_err(|error| error.to_string()) }))
    }

    fn has_dialled(&self, to: NodeNumber, key: &DialbackKey) -> bool {
        self.find(to).is_some_and(|link| link.status_cell().has_dialback_key(key))
    }

    fn health(&self, to: NodeNumber) -> Health {
        self.find(to).map_or(Health::Down, |link| link.status_cell().health())
    }

    fn can_piggyback(&self, to: NodeNumber) -> bool {
        self.find(to).is_some_and(Link::can_piggyback)
    }

    fn send_now(&self) {
        self.by_node.iter().flatten().for_each(|link| writer::send_now(link));
        self.joined.iter().flatten().for_each(|link| writer::send_now(link));
    }

    fn incarnation(&self, to: NodeNumber) -> Incarnation {
        self.find(to).map_or(Incarnation::default(), |link| link.status_cell().incarnation())
    }

    fn status(&self, to: NodeNumber) -> Option<LinkStatus> {
        self.find(to).map(Link::status)
    }
}
