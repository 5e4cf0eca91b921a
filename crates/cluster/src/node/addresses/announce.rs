//! Tells the other members where this node is, and keeps what they reply in its directory.
//!
//! Each process of a peer is told once, when the link to it is up. While a link is down, this node tries every place at
//! which that could be mended: the peer's address if this node has moved, its configured one if the peer has, and the seeds.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ringkv_base::ring::NodeNumber;
use ringkv_base::topology::{AddressBook, AddressFile};
use ringkv_base::util::task::BoxedFuture;
use ringkv_base::util::vec_map::VecMap;
use ringkv_base::version::Incarnation;
use ringkv_peer::{Announcement, LinkOptions, LinkState, LocalNode, NodeCommunicator, ask_at};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::node::Node;

/// The least time between two rounds. In it, the links of a node that has just started come up.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// The most, and the time after which an address is tried again.
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// After this time without any link, a node that has moved says what to do.
const LOST_AFTER: Duration = Duration::from_secs(3);

/// The task of a node that has a directory or seeds.
pub struct Announcer {
    local: Arc<Node>,
    peers: Arc<dyn NodeCommunicator>,
    options: LinkOptions,
    seeds: Vec<String>,
    directory: Option<PathBuf>,
    /// What was last written there.
    saved: Option<AddressFile>,
    /// The process of each peer that has been told.
    told: VecMap<NodeNumber, Incarnation>,
    /// The announcements in flight. One at an address that swallows packets must not hold up the others.
    calls: JoinSet<Call>,
    /// When each address may be tried again; `None` while a call to it is in flight.
    next_calls: VecMap<String, Option<Instant>>,
    /// The warnings that were logged.
    warnings: BTreeSet<String>,
}

/// An announcement that has ended.
struct Call {
    address: String,
    /// The process that it was meant for, if there is a link to it.
    to: Option<(NodeNumber, Incarnation)>,
    reply: Result<Announcement, String>,
}

/// This node's announcement under one secret, which the reply has to have, too.
#[derive(Clone)]
struct Request {
    bytes: Vec<u8>,
    secret: Vec<u8>,
}

impl Request {
    async fn send(&self, address: &str, options: &LinkOptions, limit: Duration) -> Result<Announcement, String> {
        let frame = ask_at(address, options, limit, &self.bytes).await?;
        Announcement::from_reply(&frame, &self.secret).map_err(|error| error.to_string())
    }
}

impl Announcer {
    /// It connects as links do, by `options`. The `seeds` are the addresses of any members.
    #[must_use]
    pub fn new(
        local: Arc<Node>,
        peers: Arc<dyn NodeCommunicator>,
        options: LinkOptions,
        seeds: Vec<String>,
        directory: Option<PathBuf>,
    ) -> Self {
        let (told, calls, next_calls, warnings) = Default::default();
        Self { local, peers, options, seeds, directory, saved: None, told, calls, next_calls, warnings }
    }

    /// Runs until it is dropped. A node that has always been alone has nobody to tell, and writes no file.
    ///
    /// # Panics
    /// If one of its calls does, which is a bug.
    #[must_use]
    pub fn run(mut self) -> BoxedFuture<'static> {
        Box::pin(async move {
            if self.directory.is_none() && self.seeds.is_empty() {
                return;
            }
            let (local, began) = (Arc::clone(&self.local), Instant::now());
            local.membership.until(|state| state.epoch > 0 || state.members.len() > 1).await;
            loop {
                if let Some(own) = local.membership.state().member(local.replica.number) {
                    local.addresses.renew((&own.address, own.tls_address.as_deref()));
                }
                let changed = local.replica.cluster_changed.notified();
                self.save().await;
                sleep(PAUSE_MIN).await;
                self.call_due();
                if began.elapsed() >= LOST_AFTER {
                    self.warn_of_obstacles();
                }
                tokio::select! {
                    Some(ended) = self.calls.join_next() => self.finish(ended.expect("a call does not panic")),
                    _ = timeout(PAUSE_MAX, changed) => {}
                }
                while let Some(ended) = self.calls.try_join_next() {
                    self.finish(ended.expect("a call does not panic"));
                }
            }
        })
    }

    fn call_due(&mut self) {
        let now = Instant::now();
        self.next_calls.retain(|_, at| at.is_none_or(|at| at > now));
        let mut due = self.due();
        due.retain(|address, _| !self.next_calls.contains_key(address));
        if due.is_empty() {
            return;
        }
        let (addresses, cluster_id) = (&self.local.addresses, self.local.history.cluster_id());
        let with_secret = |secret: Vec<u8>| Some(Request { bytes: addresses.request(cluster_id, &secret)?, secret });
        let Some(request) = with_secret(addresses.secret().to_vec()) else { return };
        // The others may have finished a change of the password, which this node learns only once they can reach it.
        let fallback = self.local.pending_secret().and_then(with_secret);
        for (address, to) in due {
            let (options, request, fallback) = (self.options.clone(), request.clone(), fallback.clone());
            let limit = self.local.replica.config.request_timeout();
            self.next_calls.insert(address.clone(), None);
            self.calls.spawn(async move {
                let reply = match (request.send(&address, &options, limit).await, fallback) {
                    (Err(_), Some(fallback)) => fallback.send(&address, &options, limit).await,
                    (reply, _) => reply,
                };
                Call { address, to, reply }
            });
        }
    }

    /// The addresses that have to be told, each with the process there if that is known.
    fn due(&self) -> VecMap<String, Option<(NodeNumber, Incarnation)>> {
        let (replica, book, uses_tls) = (&self.local.replica, self.local.addresses.book(), self.options.tls.is_some());
        let mut due = VecMap::new();
        for member in replica.topology.members().iter().filter(|member| member.number != replica.number) {
            let (peer, address) = (member.number, member.address(uses_tls).to_owned());
            if self.peers.link_state(peer) == LinkState::Up {
                let process = self.peers.incarnation(peer);
                due.extend((self.told.get(&peer) != Some(&process)).then_some((address, Some((peer, process)))));
                continue;
            }
            let configured = book.moved(peer).and_then(|_| self.configured_address(peer));
            let present = book.moved(replica.number).map(|_| address);
            for address in present.into_iter().chain(configured).chain(self.seeds.iter().cloned()) {
                due.get_or_insert_default(address);
            }
        }
        due
    }

    /// Where cluster.toml expects `peer`: it may have come back there without its directory, or the file may be newer.
    fn configured_address(&self, peer: NodeNumber) -> Option<String> {
        let config = self.local.replica.config.first();
        let plain = config.nodes.get(peer.as_usize())?.announced().to_owned();
        Some(config.tls_address(peer).filter(|_| self.options.tls.is_some()).unwrap_or(plain))
    }

    fn finish(&mut self, Call { address, to, reply }: Call) {
        self.next_calls.insert(address.clone(), Some(Instant::now() + PAUSE_MAX));
        let is_seed = self.seeds.contains(&address);
        match reply.and_then(|reply| self.read(reply)) {
            Ok(heard) => {
                self.local.addresses.learn(&heard).into_iter().for_each(|peer| self.peers.dial_now(peer));
                self.told.extend(to);
            }
            Err(reason) if is_seed && self.has_moved() => {
                self.warn(format!("no addresses from the seed {address}: {reason}"));
            }
            Err(reason) => tracing::debug!(%address, %reason, "cannot announce this node's address"),
        }
    }

    /// The addresses in a reply.
    fn read(&self, theirs: Announcement) -> Result<AddressBook, String> {
        let addresses = &self.local.addresses;
        let ours = addresses.announcement(self.local.history.cluster_id(), AddressBook::default());
        if !ours.is_of_same_cluster(&theirs) {
            return Err("it is a node of another cluster".to_owned());
        }
        Ok(theirs.members)
    }

    fn has_moved(&self) -> bool {
        self.local.addresses.moved_to(self.local.replica.number, false).is_some()
    }

    /// Says why others cannot find a node that has moved.
    fn warn_of_obstacles(&mut self) {
        if !self.has_moved() {
            return;
        }
        let replica = Arc::clone(&self.local.replica);
        let mut others = replica.topology.numbers().filter(|&node| node != replica.number).peekable();
        if self.told.is_empty() && others.peek().is_some() && others.all(|peer| !replica.is_linked(peer)) {
            self.warn(
                "this node has moved, and reaches no member at the addresses that it knows; if they have moved too, \
                 start it with --seed and the new address of one of them"
                    .to_owned(),
            );
        }
    }

    /// Logs each text once.
    fn warn(&mut self, text: String) {
        if !self.warnings.contains(&text) {
            tracing::warn!("{text}");
            self.warnings.insert(text);
        }
    }

    /// Writes the addresses to the directory if they have changed. If that fails, the next round tries again.
    async fn save(&mut self) {
        let file = self.local.addresses.file().filter(|file| Some(file) != self.saved.as_ref());
        let Some((file, directory)) = file.zip(self.directory.clone()) else { return };
        let saved = ringkv_base::util::task::spawn_blocking(move || file.save(&directory).map(|()| file)).await;
        match saved.unwrap_or_else(|panic| Err(panic.into())) {
            Ok(file) => self.saved = Some(file),
            Err(error) => self.warn(format!("cannot save the addresses of the members: {error}")),
        }
    }
}
