//! The network between the nodes: which nodes run, which can reach each other, and which faults happen.

use std::collections::BTreeSet;
use std::fmt;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringkv_base::ring::NodeNumber;
use ringkv_base::util::task;
use ringkv_base::util::vec_map::VecMap;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use super::scheduler::{Arrival, Scheduler};
use super::socket::MemorySocket;
use super::wire::Wire;
use crate::transport::backoff::Rng;

/// How unreliable every link is. `drop`, `duplicate` and `reorder` are probabilities from 0 to 1, drawn for each
/// message and direction.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct FaultRates {
    /// The message is lost, and its connection is reset.
    pub drop: f64,
    /// The message arrives twice.
    pub duplicate: f64,
    /// The message is delayed, and others may overtake it.
    pub reorder: f64,
    /// The limit of that delay.
    pub reorder_delay_max: Duration,
}

/// Identifies a process of a node: how many times the node has joined the network.
type ProcessId = u64;

/// The place of one process in a network. Its links connect through this.
#[derive(Clone)]
pub struct Endpoint {
    network: InMemoryNetwork,
    node: NodeNumber,
    process_id: ProcessId,
}

/// A connection lasts for as long as a new one would have the same id.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct ConnectionId {
    pub(super) dialler: NodeNumber,
    pub(super) peer: NodeNumber,
    processes: [Option<ProcessId>; 2],
    resets: u64,
}

/// Starts a session of a node, and returns the other end of its connection; `None` if the node takes no connections.
type Listener = Arc<dyn Fn() -> Option<MemorySocket> + Send + Sync>;

/// Is shown the encoded requests of each message.
type Watcher = Box<dyn FnMut(&[u8]) + Send>;

/// The network that the nodes of a test share. Clones are the same network.
#[derive(Clone)]
pub struct InMemoryNetwork(Arc<SimNetwork>);

struct SimNetwork {
    /// Locked to read or change the state, never while a node is called.
    state: Mutex<NetworkState>,
    /// Tells the connections that the state has changed, in the order in which they wait. A `watch` would wake them in a
    /// random order of its own, and a run could not be repeated.
    changed: Notify,
}

struct NetworkState {
    nodes: VecMap<NodeNumber, Host>,
    /// Directions in which nothing is delivered.
    cuts: BTreeSet<(NodeNumber, NodeNumber)>,
    /// Links on which nothing is delivered, by the node that dials and its peer.
    blocked_links: BTreeSet<(NodeNumber, NodeNumber)>,
    /// Links whose connections are refused, in the same form.
    refused_links: BTreeSet<(NodeNumber, NodeNumber)>,
    /// How often the connections of each link were reset.
    resets: VecMap<(NodeNumber, NodeNumber), u64>,
    /// Delays that are not zero.
    delays: VecMap<(NodeNumber, NodeNumber), Duration>,
    faults: FaultRates,
    watcher: Option<Watcher>,
    scheduler: Option<Scheduler>,
    rng: Rng,
}

/// A node on the network.
#[derive(Default)]
struct Host {
    is_running: bool,
    listener: Option<Listener>,
    process_id: ProcessId,
    frozen: bool,
}

/// What happens to a message at its arrival time.
pub(super) enum Delivery {
    Delivered,
    /// It waits until both nodes run, or until the scheduler admits it.
    Held,
    Lost,
}

impl Endpoint {
    /// Opens a connection to `peer`, which takes no time. Waits for ever if the attempt is lost.
    pub(crate) async fn connect(&self, peer: NodeNumber) -> io::Result<MemorySocket> {
        let network = &self.network;
        let id = network.connection_id(self.node, peer);
        if !network.is_open(self.node, peer) {
            return std::future::pending().await;
        }
        if network.0.state.lock().refused_links.contains(&(self.node, peer)) {
            return Err(ErrorKind::ConnectionRefused.into());
        }
        let accept = network.0.state.lock().nodes.get(&peer).and_then(|host| host.listener.clone());
        let accept = accept.filter(|_| id.processes[0] == Some(self.process_id));
        let session = accept.and_then(|accept| accept()).ok_or(ErrorKind::ConnectionRefused)?;
        let (socket, link) = MemorySocket::pair();
        tokio::spawn(task::boxed(Wire::new(network.clone(), id, link, session).run()));
        Ok(socket)
    }

    /// A seed for one link.
    pub(crate) fn seed(&self) -> u64 {
        self.network.0.state.lock().rng.next()
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "process {} of node {}", self.process_id, self.node.0)
    }
}

impl InMemoryNetwork {
    /// A network without nodes. Its randomness comes from `seed`.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let state = NetworkState {
            nodes: VecMap::new(),
            cuts: BTreeSet::new(),
            blocked_links: BTreeSet::new(),
            refused_links: BTreeSet::new(),
            resets: VecMap::new(),
            delays: VecMap::new(),
            faults: FaultRates::default(),
            watcher: None,
            scheduler: None,
            rng: Rng::new(seed),
        };
        Self(Arc::new(SimNetwork { state: Mutex::new(state), changed: Notify::new() }))
    }

    /// Starts a process of `node`, in place of the one that ran there, whose connections break.
    #[must_use]
    pub fn join(&self, node: NodeNumber) -> Endpoint {
        let process_id = self.change(|state| {
            let host = state.nodes.get_or_insert_default(node);
            *host = Host { is_running: true, listener: None, process_id: host.process_id + 1, frozen: false };
            host.process_id
        });
        Endpoint { network: self.clone(), node, process_id }
    }

    /// From now on `accept` is called for each connection that a peer makes to the running process of `node`.
    pub fn listen(&self, node: NodeNumber, accept: impl Fn() -> Option<MemorySocket> + Send + Sync + 'static) {
        self.change_host(node, |host| host.listener = Some(Arc::new(accept)));
    }

    /// Ends the process of `node` like a `kill -9`: links to and from it break at once, and dialling it is refused.
    pub fn crash(&self, node: NodeNumber) {
        self.change_host(node, |host| {
            host.is_running = false;
            host.listener = None;
            host.frozen = false;
        });
    }

    /// Stops `node` like a `SIGSTOP`: its links stay, but it takes and sends nothing until [`thaw`](Self::thaw).
    pub fn freeze(&self, node: NodeNumber) {
        self.change_host(node, |host| host.frozen = true);
    }

    /// Lets a frozen node continue. The messages that it was sent meanwhile arrive now.
    pub fn thaw(&self, node: NodeNumber) {
        self.change_host(node, |host| host.frozen = false);
    }

    /// Loses all messages between `a` and `b`, including those in transit.
    pub fn cut(&self, a: NodeNumber, b: NodeNumber) {
        self.change(|state| state.cuts.extend([(a, b), (b, a)]));
    }

    /// Loses everything that `from` sends to `to`: its requests, and its replies to requests of `to`.
    pub fn cut_one_way(&self, from: NodeNumber, to: NodeNumber) {
        self.change(|state| state.cuts.insert((from, to)));
    }

    /// Loses everything on the connections that `from` makes to `to`, as a firewall does. Those that `to` makes still work.
    pub fn block_link(&self, from: NodeNumber, to: NodeNumber) {
        self.change(|state| state.blocked_links.insert((from, to)));
    }

    pub(super) fn is_blocked(&self, from: NodeNumber, to: NodeNumber) -> bool {
        self.0.state.lock().blocked_links.contains(&(from, to))
    }

    /// Breaks the connection that `from` has made to `to`. Its messages are lost, and `from` notices that at once.
    pub fn reset_link(&self, from: NodeNumber, to: NodeNumber) {
        self.change(|state| *state.resets.get_or_insert_default((from, to)) += 1);
    }

    /// Resets the connections between `a` and `b` and refuses new ones, as a proxy does while it restarts.
    pub fn refuse(&self, a: NodeNumber, b: NodeNumber) {
        for (from, to) in [(a, b), (b, a)] {
            self.change(|state| state.refused_links.insert((from, to)));
            self.reset_link(from, to);
        }
    }

    /// Whether messages pass in both directions on the connections that `from` makes to `to`.
    pub(super) fn is_open(&self, from: NodeNumber, to: NodeNumber) -> bool {
        let state = self.0.state.lock();
        let is_cut = state.cuts.contains(&(from, to)) || state.cuts.contains(&(to, from));
        !is_cut && !state.blocked_links.contains(&(from, to))
    }

    fn connection_id(&self, dialler: NodeNumber, peer: NodeNumber) -> ConnectionId {
        let state = self.0.state.lock();
        let process_of = |node| state.nodes.get(&node).filter(|host| host.is_running).map(|host| host.process_id);
        let resets = state.resets.get(&(dialler, peer)).copied().unwrap_or_default();
        ConnectionId { dialler, peer, processes: [process_of(dialler), process_of(peer)], resets }
    }

    pub(super) fn is_current(&self, id: &ConnectionId) -> bool {
        self.connection_id(id.dialler, id.peer) == *id
    }

    /// Undoes every cut, block and refusal between `a` and `b`.
    pub fn heal(&self, a: NodeNumber, b: NodeNumber) {
        self.heal_where(|pair| pair == (a, b) || pair == (b, a));
    }

    /// Undoes every cut, block and refusal.
    pub fn heal_all(&self) {
        self.heal_where(|_| true);
    }

    fn heal_where(&self, is_healed: impl Fn((NodeNumber, NodeNumber)) -> bool) {
        self.change(|state| {
            state.cuts.retain(|&pair| !is_healed(pair));
            state.blocked_links.retain(|&pair| !is_healed(pair));
            state.refused_links.retain(|&pair| !is_healed(pair));
        });
    }

    /// Messages from `from` to `to` take `delay` from now on.
    pub fn set_delay(&self, from: NodeNumber, to: NodeNumber, delay: Duration) {
        self.change(|state| state.delays.insert((from, to), delay));
    }

    /// Every link is as unreliable as `faults` says from now on.
    pub fn set_faults(&self, faults: FaultRates) {
        self.change(|state| state.faults = faults);
    }

    /// From now on `watcher` is shown the encoded requests of each message that a node sends. It must not use the network.
    pub fn watch(&self, watcher: impl FnMut(&[u8]) + Send + 'static) {
        self.0.state.lock().watcher = Some(Box::new(watcher));
    }

    pub(super) fn show(&self, requests: &[u8]) {
        if let Some(watcher) = &mut self.0.state.lock().watcher {
            watcher(requests);
        }
    }

    /// From now on a message arrives only when `scheduler` returns true for it. That must not use the network.
    pub fn schedule(&self, scheduler: impl FnMut(Arrival<'_>) -> bool + Send + 'static) {
        self.0.state.lock().scheduler = Some(Box::new(scheduler));
    }

    /// Has the scheduler asked again about the messages that it holds, in their order.
    pub fn reschedule(&self) {
        self.0.changed.notify_waiters();
    }

    pub(super) fn admits(&self, arrival: Arrival<'_>) -> bool {
        self.0.state.lock().scheduler.as_mut().is_none_or(|scheduler| scheduler(arrival))
    }

    /// Waits for the first change after this call.
    pub(super) fn changed(&self) -> Notified<'_> {
        self.0.changed.notified()
    }

    /// How long each copy of a message from `from` to `to` is in transit, and whether later ones may overtake it. Empty
    /// if the message is lost. Only an ordinary one may arrive twice or be overtaken.
    pub(super) fn send(&self, from: NodeNumber, to: NodeNumber, is_ordinary: bool) -> Vec<Delay> {
        let mut state = self.0.state.lock();
        let faults = state.faults;
        if state.rng.next_bool(faults.drop) {
            return Vec::new();
        }
        let copies = 1 + usize::from(is_ordinary && state.rng.next_bool(faults.duplicate));
        let delays = (0..copies).map(|_| state.delay(from, to));
        delays.map(|delay| Delay { reorderable: delay.reorderable && is_ordinary, ..delay }).collect()
    }

    /// What happens to a message from `from` to `to` at its arrival time.
    pub(super) fn delivery(&self, from: NodeNumber, to: NodeNumber) -> Delivery {
        let state = self.0.state.lock();
        let is_frozen = |node| state.nodes.get(&node).is_some_and(|host| host.frozen);
        if state.cuts.contains(&(from, to)) {
            Delivery::Lost
        } else if is_frozen(from) || is_frozen(to) {
            Delivery::Held
        } else {
            Delivery::Delivered
        }
    }

    fn change<T>(&self, change: impl FnOnce(&mut NetworkState) -> T) -> T {
        let result = change(&mut self.0.state.lock());
        self.0.changed.notify_waiters();
        result
    }

    fn change_host(&self, node: NodeNumber, change: impl FnOnce(&mut Host)) {
        self.change(|state| change(state.nodes.get_or_insert_default(node)));
    }
}

/// The transit of one copy of a message.
#[derive(Clone, Copy, Debug)]
pub(super) struct Delay {
    pub(super) duration: Duration,
    /// Whether later messages may arrive first.
    pub(super) reorderable: bool,
}

impl NetworkState {
    fn delay(&mut self, from: NodeNumber, to: NodeNumber) -> Delay {
        let duration = self.delays.get(&(from, to)).copied().unwrap_or_default();
        if !self.rng.next_bool(self.faults.reorder) {
            return Delay { duration, reorderable: false };
        }
        let held_up = self.faults.reorder_delay_max.mul_f64(self.rng.next_f64());
        Delay { duration: duration + held_up, reorderable: true }
    }
}
