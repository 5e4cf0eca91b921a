//! Installs each decided epoch and higher horizons, and runs the background work that depends on the topology.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use ringkv_base::config::ClusterConfig;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::timeouts::DEADLINE_TIMEOUTS;
use ringkv_base::topology::{ClusterState, MemberState, TopologyFile};
use ringkv_base::util::fsync::SmallFiles;
use ringkv_base::util::task::{self, BoxedFuture};
use ringkv_base::version::Hlc;
use ringkv_peer::{Horizons, NodeCommunicator};
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, sleep};

use super::driver::POLL_INTERVAL;
use super::messages::Step;
use super::progress::aims;
use super::stage::Stage;
use super::{Exclusions, Proposer, copying, feeds};
use crate::disk::KeptLog;
use crate::node::Node;
use crate::node::repair::exclusion::{absence, discard};
use crate::node::repair::tombstone_gc::in_flight_ms;
use crate::node::repair::{anti_entropy, catch_up, missed_moves};
use crate::replica::{Replica, hints};

/// An epoch that could not be saved is tried so often in each `request_timeout`. Clients may be waiting for it.
const SAVES_PER_TIMEOUT: u32 = 4;

/// Runs catch-up, hints, anti-entropy at this interval, and changes of the cluster, until it is dropped. Epochs are kept
/// in `directory`.
pub fn run(
    local: Arc<Node>,
    peers: Arc<dyn NodeCommunicator>,
    anti_entropy_interval: Option<Duration>,
    directory: Option<Arc<dyn SmallFiles>>,
) -> BoxedFuture<'static> {
    Box::pin(async move {
        let proposer = Proposer { node: &local, peers: &*peers };
        let installer = Installer {
            local: &local,
            replica: &local.replica,
            peers: &peers,
            anti_entropy_interval,
            directory,
            repairs: JoinSet::new(),
            copying: JoinSet::new(),
            log: None,
        };
        let forecasts = local.membership.tags.forecasts.run(&local.replica);
        tokio::join!(
            installer.run(),
            proposer.drive(),
            proposer.finish_proposals(),
            proposer.gossip(),
            proposer.end_moves(),
            forecasts
        );
    })
}

struct Installer<'a> {
    local: &'a Arc<Node>,
    replica: &'a Arc<Replica>,
    peers: &'a Arc<dyn NodeCommunicator>,
    anti_entropy_interval: Option<Duration>,
    directory: Option<Arc<dyn SmallFiles>>,
    /// They begin anew with each topology.
    repairs: JoinSet<()>,
    /// It begins anew when the change gets another aim, or other processes.
    copying: JoinSet<()>,
    /// It lasts through all epochs of a change of the rules for hash tags, whose moves each wait for a sync.
    log: Option<KeptLog>,
}

impl Installer<'_> {
    async fn run(mut self) {
        self.start_repairs();
        let restored = self.local.membership.state();
        if restored.epoch > 0 {
            self.peers.set_members(self.replica.number, self.replica.topology.members());
            self.save(&restored, &self.replica.config).await;
            self.start_copying(restored);
        }
        let due_horizons = |exclusions: &Exclusions| Some(exclusions.due()).filter(|due| !due.is_empty());
        loop {
            let retry_interval = self.replica.config.request_timeout() / SAVES_PER_TIMEOUT;
            tokio::select! {
                biased;
                next = self.local.membership.wait_for(|view| view.offered.clone()) => self.install(next).await,
                due = self.local.membership.wait_for_exclusions(due_horizons) => self.apply_horizons(&due).await,
                Some(ended) = self.repairs.join_next() => report_panic(ended),
                Some(ended) = self.copying.join_next() => report_panic(ended),
                () = sleep(retry_interval), if self.local.persistence.lacks_epoch() => {
                    self.save(&self.local.membership.state(), &self.replica.config).await;
                }
            }
        }
    }

    fn start_repairs(&mut self) {
        let (local, peers) = (|| Arc::clone(self.local), || Arc::clone(self.peers));
        self.repairs.spawn(task::boxed(catch_up::run(local(), peers())));
        self.repairs.spawn(task::boxed(hints::run(Arc::clone(self.replica), peers())));
        self.repairs.spawn(task::boxed(anti_entropy::run(local(), peers(), self.anti_entropy_interval)));
        self.repairs.spawn(task::boxed(absence::run(local(), peers())));
        if self.replica.moved_keys.are_unmerged() && self.local.membership.state().former_tags.is_none() {
            self.repairs.spawn(task::boxed(missed_moves::fetch(local(), peers())));
        }
    }

    fn start_copying(&mut self, state: Arc<ClusterState>) {
        let moves_keys = state.changes_tags() || state.former_tags.is_some();
        self.log = if moves_keys { self.local.persistence.keep_log() } else { None };
        self.copying.spawn(task::boxed(copying::run(Arc::clone(self.local), Arc::clone(self.peers), state)));
    }

    async fn apply_horizons(&mut self, horizons: &Horizons) {
        let membership = &self.local.membership;
        // This node becomes another process, which a change has to register anew.
        let leaves_change = horizons.of(self.replica.number).is_some() && membership.state().change.is_some();
        if leaves_change {
            self.copying.shutdown().await;
        }
        self.repairs.shutdown().await;
        discard::apply(self.local, &**self.peers, horizons).await;
        membership.change_view(|view| {
            if leaves_change {
                view.stage = Stage::Copying(0);
                view.prepared_for = None;
            }
        });
        self.start_repairs();
    }

    async fn install(&mut self, next: Arc<ClusterState>) {
        let (replica, before) = (self.replica, self.local.membership.state());
        let is_switch = next.switched_at != before.switched_at;
        let has_same_members = next.members.iter().map(MemberState::number).eq(replica.topology.numbers());
        let is_new_topology = is_switch
            || !has_same_members
            || before.epoch == 0
            || next.next_number != before.next_number
            || next.former_tags != before.former_tags;
        let is_new_work = is_new_topology || next.change != before.change || next.members != before.members;
        let topology = is_new_topology.then(|| next.topology(&replica.config));
        let config = config_in(&replica.config, &next, &before);
        if next.settings.tag_changes != before.settings.tag_changes {
            self.until_keys_are_unused().await;
        }
        if is_switch {
            replica.topology.until_drained().await;
            // A write may have ended since the handshake, or the epoch may have come on a link that was up before.
            if let Err(error) = self.local.history.check_own(&before, self.local.history.cluster_id(), &next) {
                tracing::error!(%error, "this node stops serving clients");
                return pending().await;
            }
        }
        self.save(&next, config.as_ref().unwrap_or(&replica.config)).await;
        if is_new_work {
            self.copying.shutdown().await;
        }
        if let Some(topology) = &topology {
            topology.follow_moves(&self.local.addresses.book());
            self.repairs.shutdown().await;
            self.peers.set_members(replica.number, topology.members());
        }
        if next.former_tags != before.former_tags || next.settings.tag_changes != before.settings.tag_changes {
            replica.moved_keys.set_unmerged(true);
        }
        let (paused_at, is_announcing) = self.local.membership.change_view(|view| {
            let paused_at = view.paused_at;
            if let Some(config) = config {
                replica.reconfigure(config);
            }
            if let Some(topology) = topology {
                let has_copied = paused_at.is_some() && next.is_registered(replica.number, replica.incarnation().get());
                replica.set_topology(topology, Hlc(next.clock), has_copied, command_time(replica));
            }
            view.install(&next);
            view.is_announcing = replica.topology.is_paused();
            if is_new_work {
                (view.stage, view.speed) = (Stage::Copying(0), None);
            }
            (paused_at, view.is_announcing)
        });
        self.local.addresses.update_topology();
        if next.change != before.change {
            feeds::close_feeds(self.local);
        }
        if is_new_work {
            self.start_copying(Arc::clone(&next));
        }
        self.announce(&next, is_announcing).await;
        if is_new_topology {
            self.start_repairs();
        }
        replica.cluster_changed.notify_waiters();
        let paused_ms = paused_at.map(|at| at.elapsed().as_millis());
        let (epoch, members, change) = (next.epoch, next.members.len(), aims(&next, &replica.topology).join("; "));
        tracing::info!(epoch, members, change, paused_ms, "the cluster is in a new epoch");
    }

    /// Waits for the requests whose keys follow the former rules for hash tags. Only a process that has missed the hold has any. It is
    /// paused, so they fail, unless their clients do not read.
    async fn until_keys_are_unused(&self) {
        let Some(users) = self.local.membership.tags.key_users() else { return };
        let deadline = Instant::now() + self.replica.config.request_timeout() * DEADLINE_TIMEOUTS;
        while users.longest_use().is_some() {
            if Instant::now() >= deadline {
                users.close_all();
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Tells all members of the epoch. A node that `is_paused` gives them a moment to install it before it sends requests.
    async fn announce(&self, state: &ClusterState, is_paused: bool) {
        let proposer = Proposer { node: self.local, peers: &**self.peers };
        let members = || state.members.iter().map(MemberState::number);
        if !is_paused {
            return drop(proposer.send(state, Step::Report, members()));
        }
        let (deadline, membership) = (Instant::now() + proposer.tick(), &self.local.membership);
        let is_behind = |node| membership.view.lock().peers.get(&node).is_some_and(|peer| peer.epoch < state.epoch);
        let mut due: Vec<_> = members().collect();
        loop {
            proposer.ask_some(state, Step::Report, due, deadline, |_| false).await;
            due = members().filter(|&node| proposer.is_up(node) && is_behind(node)).collect();
            if Instant::now() >= deadline || due.is_empty() {
                return self.local.membership.change_view(|view| view.is_announcing = false);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Writes the epoch to the directory. If that fails, the node goes on, but nothing counts as durable until a later attempt succeeds.
    async fn save(&self, state: &ClusterState, config: &ClusterConfig) {
        let Some(directory) = self.directory.clone() else { return };
        let file = TopologyFile::new(self.replica.config.first(), self.replica.number, state.clone())
            .with_secret(config.secret.clone());
        let saved = task::spawn_blocking(move || file.save(&*directory)).await;
        let saved = saved.unwrap_or_else(|panic| Err(panic.into()));
        let has_failed_before =
            self.local.persistence.set_lacks_epoch(saved.is_err() && !is_on(Mutation::UnsavedEpochIsForgotten));
        match saved {
            Ok(()) if has_failed_before => tracing::info!(epoch = state.epoch, "the topology is saved now"),
            Err(error) if !has_failed_before => {
                tracing::error!(%error, "cannot save the topology; this node keeps trying, and keys do not move to its disk meanwhile");
            }
            Ok(()) | Err(_) => {}
        }
    }
}

fn report_panic(ended: Result<(), JoinError>) {
    if let Err(error) = ended {
        tracing::error!(%error, "background work has ended, which is a bug; restart this node");
    }
}

/// Puts the epoch in a node's directory in force, before its replica has loaded or served anything.
pub(in crate::node) fn restore_topology(replica: &Replica, TopologyFile { state, secret, .. }: &TopologyFile) {
    let mut config = replica.config.clone();
    if secret.is_some() && *secret != config.secret {
        tracing::warn!(
            "the secret from `ringkv set` overrides the configured one; configure it too, or the node cannot start without this directory"
        );
        config.secret.clone_from(secret);
    }
    state.settings.apply_times(&mut config);
    replica.reconfigure(config);
    replica.set_topology(state.topology(&replica.config), Hlc(state.clock), false, command_time(replica));
}

/// The time within which commands that have begun end.
fn command_time(replica: &Replica) -> Duration {
    Duration::from_millis(in_flight_ms(&replica.config))
}

/// The configuration in the epoch `next`, if it differs. A node that has not seen the secret change was started with the
/// new one, or it would not have been told that epoch.
fn config_in(present: &ClusterConfig, next: &ClusterState, before: &ClusterState) -> Option<ClusterConfig> {
    let is_awaited = before.next_settings().secret_epoch == next.settings.secret_epoch;
    let secret = before.next_secret(present.secret.as_ref()).filter(|_| is_awaited);
    (secret.is_some() || next.settings.times != before.settings.times).then(|| {
        let mut config = present.clone();
        config.secret = secret.or(config.secret);
        next.settings.apply_times(&mut config);
        config
    })
}
