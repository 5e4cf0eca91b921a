//! A simulation of the libraries of three nodes, with loads and deletes at all of them during cut links, lost messages and
//! restarts.
//!
//! The clusters of `tests/simulation` have no sessions, and so no libraries. Here each node has its real table, file and
//! background work, in paused time, and only the links are simulated.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use fastrand::Rng;
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};
use tokio_util::codec::Decoder;
use tokio_util::sync::CancellationToken;

use super::offer::Offer;
use super::replication::{answer, catch_up, change, replicate_functions};
use super::table::{Edit, Policy};
use crate::codec::{DecodeLimits, RequestDecoder};
use crate::command::Server;
use crate::command::testing::{NOW, server_of, three_nodes};
use crate::peer::{
    Exchange, LinkFault, LinkState, LinkStatus, LocalNode, NodeCommunicator, PeerMessage, PeerReply, PeerResponse,
};
use crate::replica::Replica;
use crate::ring::NodeNumber;
use crate::script::{Library, LibraryFunction, ScriptFlags};
use crate::time::{SimulatedClock, WallClock};
use crate::version::Incarnation;

const SEEDS: u64 = 12;
const NODES: u16 = 3;
const NAMES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
const FAULTS: Duration = Duration::from_secs(6);

/// One process of a node.
#[derive(Clone)]
struct Process {
    server: Arc<Server>,
    died: CancellationToken,
}

struct Network {
    processes: [Option<Process>; NODES as usize],
    /// The links that are cut, each with its lower node first.
    cuts: BTreeSet<(u16, u16)>,
    loss_percent: u8,
    rng: Rng,
}

/// The links of one node.
#[derive(Clone)]
struct Links(NodeNumber, Arc<Mutex<Network>>);

impl Links {
    fn process(&self, to: NodeNumber) -> Option<Process> {
        let network = self.1.lock();
        network.processes[to.as_usize()]
            .clone()
            .filter(|_| !network.cuts.contains(&(self.0.0.min(to.0), self.0.0.max(to.0))))
    }

    /// Lets a message travel one way. Returns the process at the other end, unless the message is lost.
    async fn travel(&self, to: NodeNumber) -> Option<Process> {
        let (delay_ms, is_lost) = {
            let network = &mut *self.1.lock();
            (network.rng.u64(0..40), network.rng.u8(0..100) < network.loss_percent)
        };
        sleep(Duration::from_millis(delay_ms)).await;
        self.process(to).filter(|_| !is_lost)
    }

    async fn ask(&self, to: NodeNumber, offer: Offer) -> Option<PeerReply> {
        let Process { server, died } = self.travel(to).await?;
        let reply = died.run_until_cancelled(answer(Arc::clone(&server.libraries), &offer)).await?.unwrap();
        self.travel(to).await.map(|_| PeerReply::Text(reply.encode().into()))
    }
}

impl NodeCommunicator for Links {
    fn exchange(&self, to: NodeNumber, message: PeerMessage) -> Exchange {
        let requests = RequestDecoder::new(DecodeLimits::default()).decode(&mut BytesMut::from(message.bytes()));
        let offer = Offer::decode(requests.unwrap().unwrap().first().arg(1)).unwrap();
        let ((sender, receiver), links, incarnation) = (oneshot::channel(), self.clone(), self.incarnation(to));
        tokio::spawn(async move {
            let reply = links.ask(to, offer).await;
            let fault = reply.is_none().then_some(LinkFault::TimedOut);
            // The node that has asked may be dead.
            sender.send(PeerResponse { incarnation, replies: Vec::from_iter(reply), fault, unacked: None }).ok();
        });
        Exchange::waiting(receiver)
    }

    fn link_state(&self, to: NodeNumber) -> LinkState {
        self.process(to).map_or(LinkState::Down, |_| LinkState::Up)
    }

    fn incarnation(&self, to: NodeNumber) -> Incarnation {
        self.process(to).map(|process| process.server.replica.incarnation()).unwrap_or_default()
    }

    fn status(&self, _: NodeNumber) -> Option<LinkStatus> {
        None
    }
}

/// A load or a delete.
#[derive(Debug)]
struct Command {
    name: &'static str,
    /// The text of the library, which no other load has; `None` for a delete.
    source: Option<String>,
    began: Instant,
    ended: Instant,
    is_acknowledged: bool,
}

struct Cluster {
    network: Arc<Mutex<Network>>,
    directories: RefCell<[TempDir; NODES as usize]>,
    began: Instant,
    history: RefCell<Vec<Command>>,
}

impl Cluster {
    fn running(&self) -> Vec<Process> {
        self.network.lock().processes.iter().flatten().cloned().collect()
    }

    fn start(&self, node: u16) {
        let (number, wall) = (NodeNumber(node), WallClock::Simulated(SimulatedClock::new(NOW, self.began)));
        let links = Arc::new(Links(number, Arc::clone(&self.network)));
        let server = Arc::new(server_of(Replica::new(three_nodes(), number, wall), links));
        server.libraries.load(self.directories.borrow()[number.as_usize()].path()).unwrap();
        for other in self.running() {
            other.server.replica.note_hello(number, &server.node.hello());
            server.replica.note_hello(other.server.replica.number, &other.server.node.hello());
        }
        let died = CancellationToken::new();
        tokio::spawn(died.clone().run_until_cancelled_owned(replicate_functions(Arc::clone(&server))));
        self.network.lock().processes[number.as_usize()] = Some(Process { server, died });
    }

    fn crash(&self, node: u16) {
        self.network.lock().processes[usize::from(node)].take().unwrap().died.cancel();
    }

    /// Sends commands to random nodes, and takes the steps of FUNCTION LOAD REPLACE or FUNCTION DELETE there.
    async fn run_client(&self, mut rng: Rng) {
        while self.began.elapsed() < FAULTS {
            let (name, Process { server, died }) = (rng.choice(NAMES).unwrap(), rng.choice(self.running()).unwrap());
            let source = (rng.u8(0..3) > 0).then(|| rng.u64(..).to_string());
            let edit = source.as_ref().map_or(Edit::Delete(name.to_owned()), |source| {
                let function =
                    LibraryFunction { name: name.to_owned(), description: None, flags: ScriptFlags::default() };
                Edit::Load(Library::new(name.to_owned(), source.as_bytes(), vec![function]), Policy::Replace)
            });
            let began = Instant::now();
            let command = async {
                catch_up(&server).await;
                change(&server, edit).await
            };
            let is_acknowledged = matches!(died.run_until_cancelled(command).await, Some(Ok(())));
            self.history.borrow_mut().push(Command { name, source, began, ended: Instant::now(), is_acknowledged });
            sleep(Duration::from_millis(rng.u64(1..900))).await;
        }
    }

    /// Cuts links and restarts nodes. One node at most loses its directory, which W = 2 has to survive.
    async fn inject_faults(&self, mut rng: Rng) {
        let mut may_lose_directory = true;
        while self.began.elapsed() < FAULTS {
            self.network.lock().cuts = [(0, 1), (0, 2), (1, 2)].into_iter().filter(|_| rng.u8(0..3) == 0).collect();
            let node = rng.u16(0..NODES);
            sleep(Duration::from_millis(rng.u64(1..500))).await;
            self.crash(node);
            sleep(Duration::from_millis(rng.u64(1..500))).await;
            if rng.u8(0..6) == 0 && std::mem::take(&mut may_lose_directory) {
                self.directories.borrow_mut()[usize::from(node)] = tempfile::tempdir().unwrap();
            }
            self.start(node);
        }
    }

    /// Ends the faults of the links, and returns the libraries of each node when they have had time to agree.
    async fn settled_libraries(&self) -> Vec<Vec<(String, String)>> {
        {
            let network = &mut *self.network.lock();
            (network.cuts, network.loss_percent) = (BTreeSet::new(), 0);
        }
        sleep(Duration::from_secs(2)).await;
        let entry = |library: &Arc<Library>| (library.name.clone(), library.source.escape_ascii().to_string());
        self.running().iter().map(|process| process.server.libraries.all().iter().map(entry).collect()).collect()
    }
}

/// Whether a library may end up as `found`: it is the result of a command that no acknowledged one has followed.
fn is_explained(history: &[Command], name: &str, found: Option<&String>) -> bool {
    let commands = || history.iter().filter(|command| command.name == name);
    let last_began = commands().filter(|command| command.is_acknowledged).map(|command| command.began).max();
    found.is_none() && last_began.is_none()
        || commands().any(|command| command.source.as_ref() == found && Some(command.ended) >= last_began)
}

#[tokio::test(start_paused = true)]
async fn all_nodes_agree_in_the_end_and_no_acknowledged_change_is_lost() {
    let mut outcomes = BTreeSet::new();
    for seed in 0..SEEDS {
        let mut rng = Rng::with_seed(seed);
        let network =
            Network { processes: Default::default(), cuts: BTreeSet::new(), loss_percent: 10, rng: rng.fork() };
        let cluster = Cluster {
            network: Arc::new(Mutex::new(network)),
            directories: RefCell::new(std::array::from_fn(|_| tempfile::tempdir().unwrap())),
            began: Instant::now(),
            history: RefCell::default(),
        };
        (0..NODES).for_each(|node| cluster.start(node));
        tokio::join!(cluster.run_client(rng.fork()), cluster.run_client(rng.fork()), cluster.inject_faults(rng.fork()));
        let (libraries, history) = (cluster.settled_libraries().await, cluster.history.take());
        (0..NODES).for_each(|node| cluster.crash(node));
        sleep(Duration::from_millis(100)).await;
        cluster.start(0);
        assert_eq!(cluster.settled_libraries().await, libraries[..1], "seed {seed}: a node alone has them in its file");
        cluster.crash(0);
        assert!(libraries.iter().all(|other| *other == libraries[0]), "seed {seed}: {libraries:?}");
        for name in NAMES {
            let found = libraries[0].iter().find_map(|(other, source)| (other == name).then_some(source));
            assert!(is_explained(&history, name, found), "seed {seed}: {name} is {found:?} after {history:#?}");
        }
        outcomes.extend(history.iter().map(|command| (command.source.is_some(), command.is_acknowledged)));
    }
    assert_eq!(outcomes.len(), 4, "loads and deletes have succeeded and failed");
}
