//! Watches the cluster for the Sentinel port: exchanges reports with the peers, and keeps the view up to date.
//!
//! A node sends its report when that changes, and four times in each `request_timeout`. A node without a Sentinel port
//! takes part while a peer has one, so a cluster without any sends nothing.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::choice::Knowledge;
use super::report::{PeerReports, Report};
use super::view::{OtherSentinel, View};
use crate::command::{ReportExchange, Server, not_ready_reason};
use crate::peer::{PeerReply, PeerResponse};
use crate::ring::NodeNumber;
use crate::topology::{Member, Role};
use crate::util::vec_map::VecMap;
use crate::version::Incarnation;

/// How often in each `request_timeout` the peers are asked for their reports.
const POLLS_PER_TIMEOUT: u32 = 4;

/// What a node knows of the master, shared by its background task and the connections of the Sentinel port.
pub(crate) struct Monitor {
    pub(super) server: Arc<Server>,
    state: Mutex<State>,
    view: watch::Sender<Arc<View>>,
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
            view: watch::Sender::new(Arc::new(View::without_master(me))),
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
        let (mut poll_at, mut master_at) = (Instant::now(), None);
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
            if self.view.borrow().names(replica.number) {
                master_at = Some(now);
            } else if master_at.take_if(|&mut then| now >= then + timeout).is_some() {
                self.close_clients();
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
    pub(super) fn subscribe(&self) -> watch::Receiver<Arc<View>> {
        self.view.subscribe()
    }

    pub(super) fn view(&self) -> Arc<View> {
        Arc::clone(&self.view.borrow())
    }

    /// The view, for a client that looks for the master.
    pub(super) fn view_for_discovery(&self) -> Arc<View> {
        self.was_asked.store(true, Ordering::Relaxed);
        self.view()
    }

    /// Makes another node the master. False if there is none that could be.
    pub(super) fn fail_over(&self) -> bool {
        let mut state = self.state.lock();
        let Some(choice) = self.knowledge(&mut state).fail_over() else { return false };
        state.own.opinion.choice = Some(choice);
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
        self.knowledge(&mut self.state.lock()).is_handing_over()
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
        let knowledge = self.knowledge(&mut state);
        let (opinion, was_asked) = (knowledge.choose(), self.was_asked.load(Ordering::Relaxed));
        let own = &mut state.own;
        let has_changed = (own.opinion, own.was_asked) != (opinion, was_asked);
        own.version = (self.server.replica.incarnation().get(), own.version.1 + u64::from(has_changed));
        (own.opinion, own.was_asked) = (opinion, was_asked);
        let (before, view) = (self.view(), self.make_view(&state, &knowledge));
        if view != *before {
            log_change(&before, &view);
            self.view.send_replace(Arc::new(view));
        }
        state.own.clone()
    }

    fn knowledge(&self, State { own, peers }: &mut State) -> Knowledge {
        let replica = &self.server.replica;
        let linked: BTreeSet<_> = self.server.coordinator.linked_nodes().collect();
        peers.retain(&linked, |node| replica.topology.member(node).is_some());
        let is_stopping = self.server.shutdown.is_cancelled();
        Knowledge {
            me: replica.number,
            is_candidate: own.opinion.is_candidate && !is_stopping,
            is_stopping,
            choice: own.opinion.choice,
            peers: peers.current().map(|(node, report)| (node, report.opinion)).collect(),
            awaits_peer: linked.iter().any(|&node| !peers.has_heard(node)),
        }
    }

    fn make_view(&self, State { own, peers }: &State, knowledge: &Knowledge) -> View {
        let topology = &*self.server.replica.topology;
        let other_sentinel = |(&node, report): (&NodeNumber, &Report)| {
            let member = topology.member(node)?.clone();
            Some(OtherSentinel { member, port: report.port?, is_up: peers.has_heard(node) })
        };
        let sentinels = peers.last().iter().filter_map(other_sentinel).collect();
        // The master may have left, or have joined in an epoch that is not installed here yet.
        let chosen = own.opinion.choice.and_then(|choice| Some((choice, topology.member(choice.master)?.clone())));
        let Some((choice, master)) = chosen else { return View { is_up: false, sentinels, ..(*self.view()).clone() } };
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
    fn close_clients(&self) {
        let state = self.state.lock();
        if !state.own.was_asked && !state.peers.last().values().any(|report| report.was_asked) {
            return;
        }
        drop(state);
        let mut clients = self.server.clients.all();
        clients.retain(|client| client.info().peer.is_none());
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
