//! The network between the nodes: which nodes run, which can reach each other, and which faults happen.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringkv_base::ring::NodeNumber;
use ringkv_base::util::vec_map::VecMap;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use super::scheduler::{Arrival, Scheduler};
use super::socket::MemorySocket;
use crate::transport::backoff::Rng;

/// How unreliable every link is. `drop`, `duplicate` and `reorder` are probabilities from 0 to 1, drawn for each
/// message and direction.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct FaultRates {
    /// The message is lost.
    pub drop: f64,
    /// The message arrives twice.
    pub duplicate: f64,
    /// The message is delayed, and others may overtake it.
    pub reorder: f64,
    /// The limit of that delay.
    pub reorder_delay_max: Duration,
}

/// Identifies a process of a node: how many times the node has joined the network.
pub(super) type ProcessId = u64;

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
    /// Tells the links that the state has changed, in the order in which they wait. A `watch` would wake them in a
    /// random order of its own, and a run could not be repeated.
    changed: Notify,
}

struct NetworkState {
    nodes: VecMap<NodeNumber, Endpoint>,
    /// Directions in which nothing is delivered.
    cuts: BTreeSet<(NodeNumber, NodeNumber)>,
    /// Links on which nothing is delivered, by the node that dials and its peer.
    blocked_links: BTreeSet<(NodeNumber, NodeNumber)>,
    /// Links whose connections have to break, in the same form.
    resets: BTreeSet<(NodeNumber, NodeNumber)>,
    /// Delays that are not zero.
    delays: VecMap<(NodeNumber, NodeNumber), Duration>,
    faults: FaultRates,
    watcher: Option<Watcher>,
    scheduler: Option<Scheduler>,
    rng: Rng,
}

/// A node on the network.
#[derive(Default)]
struct Endpoint {
    is_running: bool,
    listener: Option<Listener>,
    process_id: ProcessId,
    frozen: bool,
}

/// What happens to a message at its arrival time.
pub(super) enum Delivery {
    /// It arrives at this process.
    Delivered(ProcessId),
    /// It waits until both nodes run.
    Held,
    /// It is lost.
    Lost,
    /// No process runs there, and the sender learns this at once.
    Refused,
}

impl InMemoryNetwork {
    /// A network without nodes. Its randomness comes from `seed`.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let state = NetworkState {
            nodes: VecMap::new(),
            cuts: BTreeSet::new(),
            blocked_links: BTreeSet::new(),
            resets: BTreeSet::new(),
            delays: VecMap::new(),
            faults: FaultRates::default(),
            watcher: None,
            scheduler: None,
            rng: Rng::new(seed),
        };
        Self(Arc::new(SimNetwork { state: Mutex::new(state), changed: Notify::new() }))
    }

    /// Starts a process of `index`, in place of the one that ran there, whose links break.
    pub(super) fn join(&self, index: NodeNumber) -> ProcessId {
        self.change(|state| {
            let endpoint = state.nodes.get_or_insert_default(index);
            let process_id = endpoint.process_id + 1;
            *endpoint = Endpoint { is_running: true, listener: None, process_id, frozen: false };
            process_id
        })
    }

    /// From now on `accept` is called for each connection that a peer makes to the running process of `node`.
    pub fn listen(&self, node: NodeNumber, accept: impl Fn() -> Option<MemorySocket> + Send + Sync + 'static) {
        self.change_endpoint(node, |endpoint| endpoint.listener = Some(Arc::new(accept)));
    }

    /// A new connection to the process of `node`, if that takes one.
    pub(super) fn connect(&self, node: NodeNumber) -> Option<MemorySocket> {
        let accept = self.0.state.lock().nodes.get(&node)?.listener.clone()?;
        accept()
    }

    /// Ends the process of `node` like a `kill -9`: links to and from it break at once, and dialling it is refused.
    pub fn crash(&self, node: NodeNumber) {
        self.change_endpoint(node, |endpoint| {
            endpoint.is_running = false;
            endpoint.listener = None;
            endpoint.frozen = false;
        });
    }

    /// Stops `node` like a `SIGSTOP`: its links stay, but it takes and sends nothing until [`thaw`](Self::thaw).
    pub fn freeze(&self, node: NodeNumber) {
        self.change_endpoint(node, |endpoint| endpoint.frozen = true);
    }

    /// Lets a frozen node continue. The messages that it was sent meanwhile arrive now.
    pub fn thaw(&self, node: NodeNumber) {
        self.change_endpoint(node, |endpoint| endpoint.frozen = false);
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
        self.change(|state| state.resets.insert((from, to)));
    }

    pub(super) fn take_reset(&self, from: NodeNumber, to: NodeNumber) -> bool {
        self.0.state.lock().resets.remove(&(from, to))
    }

    /// Undoes every cut and block between `a` and `b`.
    pub fn heal(&self, a: NodeNumber, b: NodeNumber) {
        self.heal_where(|pair| pair == (a, b) || pair == (b, a));
    }

    /// Undoes every cut and block.
    pub fn heal_all(&self) {
        self.heal_where(|_| true);
    }

    fn heal_where(&self, is_healed: impl Fn((NodeNumber, NodeNumber)) -> bool) {
        self.change(|state| {
            state.cuts.retain(|&pair| !is_healed(pair));
            state.blocked_links.retain(|&pair| !is_healed(pair));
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

    /// A seed for one link.
    pub(super) fn seed(&self) -> u64 {
        self.0.state.lock().rng.next()
    }

    /// The process that runs as `node`.
    pub(super) fn process_id(&self, node: NodeNumber) -> Option<ProcessId> {
        let state = self.0.state.lock();
        let endpoint = state.nodes.get(&node)?;
        endpoint.is_running.then_some(endpoint.process_id)
    }

    /// How long each copy of a message from `from` to `to` is in transit, and whether later ones may overtake it. Empty
    /// if the message is lost.
    pub(super) fn send(&self, from: NodeNumber, to: NodeNumber) -> Vec<Delay> {
        let mut state = self.0.state.lock();
        let faults = state.faults;
        if state.rng.next_bool(faults.drop) {
            return Vec::new();
        }
        let copies = 1 + usize::from(state.rng.next_bool(faults.duplicate));
        (0..copies).map(|_| state.delay(from, to)).collect()
    }

    /// What happens to a message from `from` to `to` at its arrival time.
    pub(super) fn deliver(&self, from: NodeNumber, to: NodeNumber) -> Delivery {
        let state = self.0.state.lock();
        if state.cuts.contains(&(from, to)) {
            return Delivery::Lost;
        }
        let Some(endpoint) = state.nodes.get(&to).filter(|endpoint| endpoint.is_running) else {
            return Delivery::Refused;
        };
        if endpoint.frozen || state.nodes.get(&from).is_some_and(|sender| sender.frozen) {
            return Delivery::Held;
        }
        Delivery::Delivered(endpoint.process_id)
    }

    fn change<T>(&self, change: impl FnOnce(&mut NetworkState) -> T) -> T {
        let result = change(&mut self.0.state.lock());
        self.0.changed.notify_waiters();
        result
    }

    fn change_endpoint(&self, node: NodeNumber, change: impl FnOnce(&mut Endpoint)) {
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
