//! Watches the cluster for the Sentinel port: exchanges reports with the peers, and keeps the view up to date.
//!
//! A node sends its report when that changes, and four times in each `request_timeout`. A node without a Sentinel port
//! takes part while a peer has one, so a cluster without any sends nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::topology::{Member, Role};
use ringkv_base::util::vec_map::VecMap;
use ringkv_base::version::Incarnation;
use ringkv_command::{Client, ReportExchange, Server, not_ready_reason};
use ringkv_peer::{PeerReply, PeerResponse};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::choice::{Choice, Knowledge, Opinion, rank};
use super::former_clients::{ClientUse, LostNames};
use super::names::{Name, Views};
use super::report::{PeerReports, Report};
use super::view::{OtherSentinel, View};

/// How often in each `request_timeout` the peers are asked for their reports.
const POLLS_PER_TIMEOUT: u32 = 4;
/// The nodes agree on the masters of so many tags, and of all that have rules. A further one gets its first replica that is ready.
const TAGS_MAX: usize = 64;

/// What a node knows of the master, shared by its background task and the connections of the Sentinel port.
pub(crate) struct Monitor {
    pub(super) server: Arc<Server>,
    state: Mutex<State>,
    view: watch::Sender<Arc<Views>>,
    /// Whether a client has asked this node for the master.
    was_asked: AtomicBool,
    /// Wakes the task when a peer or a client has changed the state.
    changed: Notify,
}

struct State {
    own: Report,
    peers: PeerReports,
}

impl Monitor {
    /// Creates the monitor of `server`, which answers the peers from now on.
    pub(crate) fn new(server: Arc<Server>) -> Arc<Self> {
        let own = Report { run_id: server.run_id.clone(), port: server.settings.sentinel_port, ..Report::default() };
        let me = Member { number: server.replica.number, node: server.node_config.clone(), tls_address: None };
        let monitor = Arc::new(Self {
            server,
            state: Mutex::new(State { own, peers: PeerReports::default() }),
            view: watch::Sender::new(Arc::new(Views::of_one(View::without_master(me)))),
            was_asked: AtomicBool::new(false),
            changed: Notify::new(),
        });
        monitor.server.sentinel.get_or_init(|| Arc::<Self>::downgrade(&monitor));
        monitor
    }

    /// Exchanges reports and chooses the master, until it is dropped.
    pub(crate) async fn run(self: Arc<Self>) {
        let replica = &self.server.replica;
        let mut sender = ReportSender::default();
        let (mut poll_at, mut master_at) = (Instant::now(), BTreeMap::new());
        loop {
            let cluster_changed = replica.cluster_changed.notified();
            if !self.is_needed() {
                self.changed.notified().await;
                continue;
            }
            let (now, timeout) = (Instant::now(), replica.config.request_timeout());
            if poll_at <= now {
                poll_at = now + timeout / POLLS_PER_TIMEOUT;
                sender.sent.clear();
                self.check_readiness();
            }
            sender.send(&self.server, &self.update());
            master_at.extend(self.views().names_of(replica.number).map(|name| (name, now)));
            let lost: Vec<_> =
                master_at.extract_if(.., |_, then| now >= *then + timeout).map(|(name, _)| name).collect();
            if !lost.is_empty() {
                self.close_clients(lost);
            }
            tokio::select! {
                biased;
                () = cluster_changed => self.check_readiness(),
                Some(Ok((node, response))) = sender.exchanges.join_next() => self.receive_reply(node, &response),
                () = self.changed.notified() => {}
                () = sleep_until(poll_at) => {}
            }
        }
    }

    /// The view, now and after each change.
    pub(super) fn subscribe(&self) -> watch::Receiver<Arc<Views>> {
        self.view.subscribe()
    }

    pub(super) fn views(&self) -> Arc<Views> {
        Arc::clone(&self.view.borrow())
    }

    /// Whether `spread` is a name. With R = 1 the clients of different nodes may see different values.
    pub(super) fn offers_spread(&self) -> bool {
        let quorum = self.server.replica.topology.quorum;
        quorum.read > 1 && quorum.is_strict(quorum)
    }

    /// The view of a name, for a client on this host that looks for its master.
    pub(super) fn discover(&self, name: &Name, host: IpAddr) -> View {
        let mut state = self.state.lock();
        let is_new = match name {
            Name::Configured => !self.was_asked.swap(true, Ordering::Relaxed),
            Name::Tag(tag) => self.add_tag(&mut state.own, tag),
            Name::Spread => !std::mem::replace(&mut state.own.is_spread_used, true),
        };
        state.own.version.1 += u64::from(is_new);
        drop(state);
        if is_new {
            self.update();
            self.changed.notify_one();
        }
        let views = self.views();
        match name {
            Name::Configured => views.configured.clone(),
            Name::Tag(tag) => views
                .tags
                .get(tag)
                .cloned()
                .unwrap_or_else(|| views.first_ready(|node| rank(self.replicas_of(tag), node))),
            Name::Spread => views.spread(host),
        }
    }

    /// Has a master chosen for a tag from now on, if there is room. Returns whether it is new.
    fn add_tag(&self, own: &mut Report, tag: &str) -> bool {
        let has_rule = || self.server.replica.topology.tagging.rules.iter().any(|(known, _)| known == tag);
        let is_new = !own.tags.contains_key(tag) && (own.tags.len() < TAGS_MAX || has_rule());
        if is_new {
            own.tags.insert(tag.to_owned(), Opinion::default());
        }
        is_new
    }

    fn replicas_of(&self, tag: &str) -> &[NodeNumber] {
        self.server.replica.topology.replicas(Slot::of_key(tag.as_bytes())).as_slice()
    }

    /// Makes another node the master of a tag, or else of the configured name. False if there is none that could be.
    pub(super) fn fail_over(&self, tag: Option<&str>) -> bool {
        let mut state = self.state.lock();
        let Some(choice) = self.knowledge(&mut state, tag).fail_over() else { return false };
        let Report { opinion, tags, .. } = &mut state.own;
        let Some(opinion) = tag.map_or(Some(opinion), |tag| tags.get_mut(tag)) else { return false };
        opinion.choice = Some(choice);
        state.own.version.1 += 1;
        drop(state);
        self.update();
        self.changed.notify_one();
        true
    }

    /// Tells the peers that this node is stopping, and chooses another master if it was the master. Returns whether it did that.
    pub(crate) fn resign(&self) -> bool {
        self.update();
        self.changed.notify_one();
        self.is_handing_over()
    }

    /// Whether a peer still names this node, although another one is chosen.
    pub(crate) fn is_handing_over(&self) -> bool {
        let mut state = self.state.lock();
        let tags = state.own.tags.clone();
        tags.keys().map(|tag| Some(&**tag)).chain([None]).any(|tag| self.knowledge(&mut state, tag).is_handing_over())
    }

    /// Whether this node or a peer has a Sentinel port.
    fn is_needed(&self) -> bool {
        let state = self.state.lock();
        state.own.port.is_some() || state.peers.last().values().any(|report| report.port.is_some())
    }

    /// Finds out whether this node may be the master. That looks at the whole ring, so it is not done for each report.
    fn check_readiness(&self) {
        let replica = &self.server.replica;
        let role = self.server.node.membership.state().member(replica.number).map(|member| member.role);
        let is_candidate = role == Some(Role::Active)
            && not_ready_reason(&self.server).is_none()
            && self.server.node.pace.avoidable_slowness().is_none();
        let own = &mut self.state.lock().own;
        own.version.1 += u64::from(own.opinion.is_candidate != is_candidate);
        own.opinion.is_candidate = is_candidate;
    }

    /// Chooses by what is known now, and shows clients the result. Returns this node's report.
    fn update(&self) -> Report {
        let mut state = self.state.lock();
        let former_report = state.own.clone();
        let State { own, peers } = &mut *state;
        for (_, report) in peers.current() {
            own.is_spread_used |= report.is_spread_used;
            report.tags.keys().for_each(|tag| _ = self.add_tag(own, tag));
        }
        own.was_asked = self.was_asked.load(Ordering::Relaxed);
        let before = self.views();
        let views = self.choose(&mut state, &before);
        let own = &mut state.own;
        own.version = (self.server.replica.incarnation().get(), own.version.1 + u64::from(*own != former_report));
        if views != *before {
            log_change(&before.configured, &views.configured);
            self.view.send_replace(Arc::new(views));
        }
        own.clone()
    }

    /// Brings this node's opinions up to date, and returns the views that follow from them.
    fn choose(&self, state: &mut State, before: &Views) -> Views {
        let knowledge = self.knowledge(state, None);
        let down = View { is_up: false, sentinels: self.other_sentinels(state), ..before.configured.clone() };
        state.own.opinion = knowledge.choose();
        let mut views = Views::of_one(self.make_view(state, &knowledge, state.own.opinion.choice, &down));
        // A node that knows no master may be cut off.
        let ready = knowledge.candidates().filter(|_| views.configured.is_up);
        views.ready =
            ready.map(|master| self.make_view(state, &knowledge, Some(Choice { epoch: 0, master }), &down)).collect();
        views.is_spread_used = state.own.is_spread_used && self.offers_spread();
        for tag in state.own.tags.clone().into_keys() {
            let knowledge = self.knowledge(state, Some(&tag));
            let opinion = knowledge.choose();
            views.tags.insert(tag.clone(), self.make_view(state, &knowledge, opinion.choice, &down));
            state.own.tags.insert(tag, opinion);
        }
        views
    }

    /// What is known of the master of a tag, or else of the configured name.
    fn knowledge(&self, State { own, peers }: &mut State, tag: Option<&str>) -> Knowledge {
        let replica = &self.server.replica;
        let linked: BTreeSet<_> = self.server.coordinator.linked_nodes().collect();
        peers.retain(&linked, |node| replica.topology.member(node).is_some());
        let is_stopping = self.server.shutdown.is_cancelled();
        Knowledge {
            me: replica.number,
            is_candidate: own.opinion.is_candidate && !is_stopping,
            is_stopping,
            choice: own.opinion_on(tag).choice,
            preferred: tag.map(|tag| self.replicas_of(tag).to_vec()).unwrap_or_default(),
            peers: peers.current().map(|(node, report)| (node, report.opinion_on(tag))).collect(),
            awaits_peer: linked.iter().any(|&node| !peers.has_heard(node)),
        }
    }

    fn other_sentinels(&self, State { peers, .. }: &State) -> Arc<[OtherSentinel]> {
        let topology = &*self.server.replica.topology;
        let other_sentinel = |(&node, report): (&NodeNumber, &Report)| {
            let member = topology.member(node)?.clone();
            Some(OtherSentinel { member, port: report.port?, is_up: peers.has_heard(node) })
        };
        peers.last().iter().filter_map(other_sentinel).collect()
    }

    /// The view of a choice, or else `down`.
    fn make_view(
        &self,
        State { own, peers }: &State,
        knowledge: &Knowledge,
        choice: Option<Choice>,
        down: &View,
    ) -> View {
        let (topology, sentinels) = (&*self.server.replica.topology, Arc::clone(&down.sentinels));
        // The master may have left, or have joined in an epoch that is not installed here yet.
        let chosen = choice.and_then(|choice| Some((choice, topology.member(choice.master)?.clone())));
        let Some((choice, master)) = chosen else { return down.clone() };
        let report = if choice.master == knowledge.me { Some(own) } else { peers.last().get(&choice.master) };
        let shared_id = self.server.shared_run_id(self.server.settings.client_view);
        let run_id = shared_id.or_else(|| Some(report?.run_id.clone())).unwrap_or_default();
        View { epoch: choice.epoch, master, run_id, is_up: knowledge.is_confirmed(choice), sentinels }
    }

    fn receive_reply(&self, node: NodeNumber, response: &PeerResponse) {
        let report = match response.replies.first() {
            Some(PeerReply::Text(json)) => Report::parse(json).map_err(|error| error.to_string()),
            other => Err(format!("{other:?}")),
        };
        match report {
            Ok(report) => self.state.lock().peers.insert(node, report),
            Err(reply) => {
                tracing::debug!(peer = self.server.replica.topology.name(node), reply, "no report for Sentinel");
                self.state.lock().peers.insert_failure(node);
            }
        }
    }

    /// Closes the clients of a node that is no longer the master, as Redis Sentinel does: many ask for the master only
    /// when they connect, and would stay with a node that is cut off. The caller has given the other nodes time to name
    /// another one. Where nobody uses Sentinel, all clients have chosen this node themselves, and stay.
    fn close_clients(&self, mut lost: Vec<Name>) {
        let (replica, views, state) = (&self.server.replica, self.views(), self.state.lock());
        let was_asked = state.own.was_asked || state.peers.last().values().any(|report| report.was_asked);
        drop(state);
        let is_used = |name: &Name| was_asked || *name != Name::Configured;
        lost.retain(is_used);
        let (me, ready) = (replica.number, views.ready.iter().map(|view| view.master.number).collect());
        let names = LostNames { me, lost, kept: views.names_of(me).filter(is_used).collect(), ready };
        let mut clients = self.server.clients.all();
        clients.retain(|client| client.info().peer.is_none());
        let use_of = |client: &Arc<Client>| ClientUse {
            host: client.address.parse::<SocketAddr>().ok().map(|address| address.ip()),
            slot: client.progress.last_slot(&replica.topology.tagging.rules),
        };
        let mut closed = names.closed(&clients.iter().map(use_of).collect::<Vec<_>>()).into_iter();
        clients.retain(|_| closed.next() == Some(true));
        if clients.is_empty() {
            return;
        }
        tracing::info!(clients = clients.len(), "closing the clients, so that they ask Sentinel for the new master");
        for client in clients {
            client.kill_token.kill();
        }
    }
}

impl ReportExchange for Monitor {
    fn exchange(&self, from: NodeNumber, report: &[u8]) -> serde_json::Result<Vec<u8>> {
        let report = Report::parse(report)?;
        let mut state = self.state.lock();
        state.peers.insert(from, report);
        let own = state.own.to_json();
        drop(state);
        self.changed.notify_one();
        Ok(own)
    }

    fn master(&self) -> Option<NodeNumber> {
        let view = &self.views().configured;
        view.is_up.then_some(view.master.number)
    }
}

/// Sends this node's report to the peers that lack it.
#[derive(Default)]
struct ReportSender {
    /// Which process of each peer was sent which version.
    sent: VecMap<NodeNumber, (Incarnation, (u64, u64))>,
    /// Each ends within `request_timeout`.
    exchanges: JoinSet<(NodeNumber, PeerResponse)>,
}

impl ReportSender {
    fn send(&mut self, server: &Server, report: &Report) {
        let peers = &server.coordinator.peers;
        let linked: BTreeSet<_> = server.coordinator.linked_nodes().collect();
        self.sent.retain(|node, _| linked.contains(node));
        for node in linked {
            let sent = (peers.incarnation(node), report.version);
            if self.sent.insert(node, sent) != Some(sent) {
                let exchange = peers.exchange(node, report.to_request());
                self.exchanges.spawn(async move { (node, exchange.await) });
            }
        }
    }
}

fn log_change(before: &View, view: &View) {
    if view.is_up && !before.names(view.master.number) {
        tracing::info!(master = %view.master.node.id, epoch = view.epoch, "Sentinel names a master");
    } else if before.is_up && !view.is_up {
        tracing::info!("Sentinel names no master: this node knows of none that is ready");
    }
}
