//! Keeps a table equal on all nodes: the users, the libraries of functions, the definitions of indexes, the settings of the cluster, or that of events.
//!
//! Every node needs all of such a table without a quorum, so it cannot be kept in keys. Commands change it by quorum, one after
//! the other (`coordinator/cluster/table_change.rs`), and each change has a higher version than those before it. So changes can be
//! merged in any order and any number of times, and it is enough that each one reaches each node at some time. The node that makes a change
//! *publishes* it to the linked nodes. Every node also offers what it knows to each process of a peer until that has
//! confirmed it, which covers lost messages, cut links, restarts and new members. While nothing changes, nothing is sent.
//!
//! A table has its own request and file.

mod confirmations;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::NodeNumber;
use ringkv_base::util::task::{self, BoxedFuture};
use ringkv_base::version::Hlc;
use ringkv_peer::{Exchange, Health, LinkFault, LinkState, NodeCommunicator, PeerMessage, PeerReply, Release};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::replica::Replica;

use confirmations::Confirmations;

/// How often changes are offered to peers that have not confirmed them.
pub const OFFER_INTERVAL: Duration = Duration::from_millis(250);
/// How the error of a peer begins that has taken an offer, but could not save it.
pub const CANNOT_SAVE: &str = "ERR cannot save";
/// How long to wait after a table could not be saved.
const SAVE_RETRY: Duration = Duration::from_secs(10);

/// A node's copy of a table that all nodes share.
pub trait SharedTable: Send + Sync {
    /// What the log calls it.
    fn name(&self) -> &'static str;

    /// Its *generation*: a number that grows with each change that this process makes or learns, and is 0 before the first.
    fn generations(&self) -> watch::Receiver<u64>;

    /// The request that offers a peer at least the changes after the generation `since`.
    fn request(&self, since: u64) -> PeerMessage;

    /// The request whose reply has the changes that this node lacks. By default, an offer has such a reply.
    fn question(&self) -> PeerMessage {
        self.request(0)
    }

    /// The time of the newest change, if changes have the versions of their turns.
    fn newest(&self) -> Hlc {
        Hlc::default()
    }

    /// Whether a node that is not in sync may witness a change. It may have lost the table together with its keys.
    fn counts_syncing_nodes(&self) -> bool {
        false
    }

    /// Takes a peer's reply to an offer or a question. Returns a second request, if the peer needs one to have all that was offered.
    ///
    /// # Errors
    /// The reply does not confirm the offer. By default, only `OK` does.
    fn take_reply(&self, reply: PeerReply) -> Result<Option<PeerMessage>, Unconfirmed> {
        if reply == PeerReply::Ok { Ok(None) } else { Err(Unconfirmed::Malformed) }
    }

    /// Notes that every member has the changes up to this `generation`.
    fn note_all_have(&self, _generation: u64) {}

    /// Ends once all changes so far are in the table's file, if it has one. `WouldBlock` says that it has waited for a while, and is to
    /// be called again.
    fn persist(self: Arc<Self>) -> BoxedFuture<'static, io::Result<()>> {
        task::boxed(async { Ok(()) })
    }
}

/// Why a peer is not known to have what it was offered.
#[derive(Debug, thiserror::Error)]
pub enum Unconfirmed {
    /// It has replied with this error.
    #[error("{0}")]
    Refused(String),
    /// The link has failed before a reply arrived.
    #[error(transparent)]
    NoReply(LinkFault),
    /// Its reply does not have the expected form.
    #[error("its reply is malformed")]
    Malformed,
}

/// A peer, and whether it has stored what it was offered.
pub(crate) type Outcome = (NodeNumber, Result<(), Unconfirmed>);

/// Where a change has been stored. It is in effect here in any case, and what has failed is tried again.
pub struct Published {
    /// Whether this node has saved it.
    pub saved: io::Result<()>,
    /// The peers that were linked.
    pub peers: Vec<Outcome>,
}

impl Published {
    /// Leaves out the failures to save. Once a majority has saved a change, the others only need it in memory.
    pub(crate) fn without_failed_saves(mut self) -> Self {
        self.peers
            .retain(|(_, result)| !matches!(result, Err(Unconfirmed::Refused(why)) if why.starts_with(CANNOT_SAVE)));
        Self { saved: Ok(()), ..self }
    }
}

/// A table, and the links over which it is shared.
pub struct Sharing<'a> {
    /// This node's copy of the table.
    pub table: Arc<dyn SharedTable>,
    /// This node's replica, which knows the members of the cluster.
    pub replica: &'a Replica,
    /// The links to the other nodes.
    pub peers: &'a dyn NodeCommunicator,
}

impl Sharing<'_> {
    /// The peers that can be sent changes now.
    pub fn linked(&self) -> impl Iterator<Item = NodeNumber> {
        self.peers.linked(self.replica.topology.numbers(), self.replica.number)
    }

    /// Saves the table, and waits for the linked peers to store its changes after the generation `since`.
    #[must_use]
    pub fn publish(&self, since: u64) -> BoxedFuture<'_, Published> {
        Box::pin(async move {
            let offers = self.linked().map(|node| (node, since)).collect();
            let (saved, peers) = tokio::join!(Arc::clone(&self.table).persist(), self.offer(offers));
            Published { saved, peers }
        })
    }

    /// Whether `node`, which may be this one, has saved a change.
    #[must_use]
    pub fn is_saved_at(&self, published: &Published, node: NodeNumber) -> bool {
        if node == self.replica.number {
            return published.saved.is_ok();
        }
        published.peers.iter().any(|(peer, result)| *peer == node && result.is_ok())
    }

    /// Why one of the nodes has not saved a change.
    pub(crate) fn failure(&self, Published { saved, peers }: &Published) -> Option<String> {
        let name = |node| self.replica.topology.name(node);
        match saved {
            Err(error) => {
                Some(format!("{}: cannot save the {}: {error}", name(self.replica.number), self.table.name()))
            }
            Ok(()) => {
                peers.iter().find_map(|(node, result)| Some(format!("{}: {}", name(*node), result.as_ref().err()?)))
            }
        }
    }

    /// The error for a client, unless this node and all that are still linked have stored its change.
    #[must_use]
    pub fn error_of(&self, Published { saved, peers }: Published) -> Option<String> {
        let mut failure = saved.err().map(|error| format!("this node cannot save it: {error}"));
        for (node, result) in peers {
            let name = self.replica.topology.name(node);
            match result {
                Ok(()) => {}
                Err(Unconfirmed::Refused(why)) => failure = Some(format!("{name} replied '{why}'")),
                Err(_) if self.peers.link_state(node) == LinkState::Down => {}
                Err(_) => failure = Some(format!("{name} has not confirmed it")),
            }
        }
        failure.map(|failure| format!("ERR the change is in effect here and will be retried, but {failure}"))
    }

    /// Learns what this node has missed from the peers that answer in time. Returns those that have replied.
    #[must_use]
    pub fn catch_up(&self) -> BoxedFuture<'_, Vec<NodeNumber>> {
        Box::pin(self.learn(self.linked().filter(|&node| self.peers.health(node) == Health::Alive)))
    }

    /// Learns the changes that these peers have. Returns those that have replied.
    pub(crate) fn learn(&self, nodes: impl Iterator<Item = NodeNumber>) -> impl Future<Output = Vec<NodeNumber>> {
        let question = |node| {
            if self.replica.peer_has(node, Release::V0_7) { self.table.question() } else { self.table.request(0) }
        };
        let outcomes = self.ask(nodes.map(|node| (node, question(node))).collect());
        async { outcomes.await.into_iter().filter(|(_, result)| result.is_ok()).map(|(node, _)| node).collect() }
    }

    /// Saves and passes on all changes, until the future is dropped.
    pub async fn run(self) {
        tokio::join!(self.keep_saving(), self.keep_offering());
    }

    async fn keep_saving(&self) {
        let mut generations = self.table.generations();
        loop {
            let saved = Arc::clone(&self.table).persist().await;
            let changed = async { generations.changed().await.expect("the table has the sender") };
            match saved {
                Ok(()) => changed.await,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => {
                    tracing::error!(%error, "cannot save the {} in the node's directory; trying again", self.table.name());
                    let _is_changed = timeout(SAVE_RETRY, changed).await.is_ok();
                }
            }
        }
    }

    async fn keep_offering(&self) {
        let generations = self.table.generations();
        let mut confirmations = Confirmations::default();
        loop {
            sleep(OFFER_INTERVAL).await;
            confirmations.retain(|node| self.replica.topology.member(node).is_some());
            let generation = *generations.borrow();
            let offers = confirmations.due(generation, self.linked().map(|node| (node, self.peers.incarnation(node))));
            for (node, result) in self.offer(offers).await {
                match result {
                    Ok(()) => confirmations.confirm(node, generation),
                    Err(error) => {
                        let peer = self.replica.topology.name(node);
                        tracing::debug!(%peer, %error, "a peer has not confirmed the {}; trying again", self.table.name());
                    }
                }
            }
            let mut others = self.replica.topology.numbers().filter(|&node| node != self.replica.number);
            if others.all(|node| confirmations.has(node, generation)) || is_on(Mutation::DeletionIsForgottenEarly) {
                self.table.note_all_have(generation);
            }
        }
    }

    /// Offers each of these peers the changes after a generation. That takes two round trips at most: if the second reply
    /// shows that the peer lacks more, these are changes from after the first request.
    pub async fn offer(&self, offers: Vec<(NodeNumber, u64)>) -> Vec<Outcome> {
        self.ask(offers.into_iter().map(|(node, since)| (node, self.table.request(since))).collect()).await
    }

    /// Sends each of these peers its request, and a second one if its reply calls for that.
    async fn ask(&self, requests: Vec<(NodeNumber, PeerMessage)>) -> Vec<Outcome> {
        let send = |(node, request): (_, PeerMessage)| (node, self.peers.exchange(node, request.repeatable()));
        let first: Vec<_> = requests.into_iter().map(send).collect();
        let mut second = Vec::new();
        let mut outcomes = Vec::new();
        for (node, exchange) in first {
            match self.receive(exchange).await {
                Ok(Some(request)) => second.push(send((node, request))),
                result => outcomes.push((node, result.map(drop))),
            }
        }
        for (node, exchange) in second {
            outcomes.push((node, self.receive(exchange).await.map(drop)));
        }
        outcomes
    }

    async fn receive(&self, exchange: Exchange) -> Result<Option<PeerMessage>, Unconfirmed> {
        let mut response = exchange.await;
        match response.replies.pop() {
            Some(PeerReply::Refused(reason)) => Err(Unconfirmed::Refused(reason)),
            Some(reply) => self.table.take_reply(reply),
            None => Err(response.fault.map_or(Unconfirmed::Malformed, Unconfirmed::NoReply)),
        }
    }
}
