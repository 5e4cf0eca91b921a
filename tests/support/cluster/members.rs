//! Members that join and leave a test cluster. A node's index is its number, so a new node takes the next machine.

use std::sync::Arc;

use ringkv::config::{AppendFsync, NodeConfig};
use ringkv::hash_tags::RuleChange;
use ringkv::node::membership::Proposer;
use ringkv::topology::{ChangeOptions, ChangeRequest, ClusterState, NewMember, Setting, TopologyFile};

use super::{ClientReply, ClusterNode, Setup, TestCluster, index, slot, write};

/// Machines on which nodes can join.
pub(crate) const SPARE_MACHINES: usize = 8;

fn name(node: usize) -> String {
    format!("node-{}", node + 1)
}

/// The request that `node` joins, perhaps in place of another one.
pub(crate) fn join(node: usize, replaces: Option<usize>) -> ChangeRequest {
    ChangeRequest::Join(NewMember {
        name: name(node),
        address: name(node),
        replaces: replaces.map(name),
        ..NewMember::default()
    })
}

pub(crate) fn leave(node: usize) -> ChangeRequest {
    ChangeRequest::Leave(vec![name(node)])
}

pub(crate) fn set_quorum((n, w, r): (u16, u16, u16)) -> ChangeRequest {
    ChangeRequest::Set(vec![Setting::ReplicationFactor(n), Setting::WriteQuorum(w), Setting::ReadQuorum(r)])
}

/// The request of `ringkv set` with these arguments.
pub(crate) fn set(arguments: &str) -> ChangeRequest {
    let pairs = arguments.split(' ').map(|pair| pair.split_once('=').unwrap());
    ChangeRequest::Set(pairs.map(|(name, value)| Setting::parse(name, value).unwrap()).collect())
}

/// The request that replaces the rules for hash tags by these.
pub(crate) fn tags(cluster: &TestCluster, rules: &str) -> ChangeRequest {
    let present = cluster.state().settings.hash_tags.to_string();
    let drops = present.split_whitespace().map(|rule| RuleChange::Drop(rule.split_once('=').unwrap().0.to_owned()));
    ChangeRequest::Tags(drops.chain(rules.split_whitespace().map(RuleChange::add)).collect())
}

pub(crate) fn recover(dead: &[usize]) -> ChangeRequest {
    ChangeRequest::Recover(dead.iter().copied().map(name).collect())
}

pub(super) fn config_of(node: usize) -> NodeConfig {
    NodeConfig { id: name(node).as_str().into(), addr: name(node), announce: None }
}

impl TestCluster {
    /// The latest epoch that a running node has installed, or that is on a disk.
    pub(crate) fn state(&self) -> Arc<ClusterState> {
        let (nodes, saved) = (self.nodes.lock().unwrap(), self.saved_states.lock().unwrap());
        let installed = nodes.iter().flatten().map(|node| node.local().membership.state());
        let latest = saved.values().cloned().chain(installed).max_by_key(|state| state.epoch);
        latest.unwrap_or_else(|| Arc::new(ClusterState::initial(&self.config)))
    }

    /// What `ringkv join` gives a node that cluster.toml does not name: the epoch in its directory, or that of a seed.
    pub(super) fn place_after_joining(&self, node: usize) -> Option<TopologyFile> {
        if node < self.config.nodes.len() {
            return None;
        }
        let directory = self.disks[node].open(&self.disk_config);
        let saved = directory.and_then(|directory| TopologyFile::load(&*directory.small_files).unwrap());
        saved.or_else(|| {
            let seeds = self.running().into_iter().map(|seed| self.node(seed));
            let latest = seeds.max_by_key(|seed| seed.local().membership.state().epoch);
            let secret = latest.and_then(|seed| seed.replica().config.secret.clone());
            Some(TopologyFile::new(&self.config, index(node), Arc::unwrap_or_clone(self.state())).with_secret(secret))
        })
    }

    pub(crate) fn has_left(&self, node: usize) -> bool {
        self.state().has_left(index(node))
    }

    /// Whether all other nodes that keep slots run, are in sync, and have the same placement. Dead ones keep theirs until
    /// the switch.
    pub(crate) fn are_all_others_sound(&self, node: usize) -> bool {
        let state = self.state();
        state.dead().is_empty()
            && self.indices().filter(|&other| other != node && !self.has_left(other)).all(|other| {
                self.find(other).is_some_and(|process| process.replica().topology.epoch == state.switched_at)
                    && !self.is_syncing(other)
            })
    }

    /// Asks `node` for a change, and starts the node that joins by it.
    pub(crate) async fn request(&self, node: usize, request: &ChangeRequest) -> Result<(), String> {
        self.request_with(node, request, ChangeOptions::default()).await
    }

    pub(crate) async fn request_with(
        &self,
        node: usize,
        request: &ChangeRequest,
        options: ChangeOptions,
    ) -> Result<(), String> {
        let ClusterNode { coordinator, died, .. } = self.find(node).ok_or("it is down")?;
        let asked = Proposer { node: &coordinator.node, peers: &*coordinator.peers }.request(request, options, None);
        let state = died.run_until_cancelled(asked).await.ok_or("it has died")??;
        if let ChangeRequest::Join(new) = request {
            let new = state.named(&new.name).unwrap().number().as_usize();
            if !self.is_running(new) {
                self.start(new);
            }
        }
        Ok(())
    }

    /// Has node 0 carry out a change, and gives the nodes time to drop what they do not keep.
    pub(crate) async fn change(&self, request: ChangeRequest) {
        self.request(0, &request).await.unwrap();
        self.wait_until("the switch", |cluster| cluster.state().change.is_none()).await;
        self.sleep_ms(50).await;
        self.until_stable().await;
        self.sleep_ms(300).await;
    }

    /// CLUSTER PROGRESS.
    pub(crate) async fn progress(&self, node: usize) -> String {
        let coordinator = self.node(node).coordinator;
        Proposer { node: &coordinator.node, peers: &*coordinator.peers }.describe().await
    }

    /// Waits until all running nodes are in one stable epoch. Nodes that have left are stopped meanwhile.
    pub(crate) async fn until_stable(&self) {
        self.wait_until("the cluster is stable", |cluster| {
            let state = cluster.state();
            let is_there = |&node: &usize| cluster.node(node).local().membership.state() == state;
            let (left, staying): (Vec<_>, Vec<_>) =
                cluster.running().into_iter().partition(|&node| cluster.has_left(node));
            let have_all_arrived = staying.iter().all(is_there);
            left.into_iter().filter(|_| have_all_arrived).for_each(|node| cluster.crash(node));
            have_all_arrived && state.is_stable()
        })
        .await;
    }
}

pub(crate) fn keys() -> impl Iterator<Item = String> {
    (0..40).map(|number| format!("k{number}"))
}

pub(crate) async fn set_all(cluster: &TestCluster, node: usize, value: Option<&str>) {
    let replies = cluster.batch(node, keys().map(|key| write(&key, value)).collect()).await;
    assert!(replies.iter().all(ClientReply::is_done), "{replies:?}");
}

/// Checks that the replicas of each key have `value`, and that no other node has anything.
pub(crate) fn assert_placed(cluster: &TestCluster, value: Option<&str>) {
    for key in keys() {
        for node in cluster.running() {
            let expected = value.filter(|_| cluster.node(node).coordinator.is_replica(slot(&key)));
            assert_eq!(cluster.value_at(node, &key).as_deref(), expected, "{key} at {node}");
        }
    }
}

/// A cluster with keys, in which nothing but a change copies them.
pub(crate) async fn filled(nodes: u16, quorum: (u16, u16, u16)) -> Arc<TestCluster> {
    let cluster = Setup::new(nodes, quorum).without_anti_entropy().hint_bytes_max(0).start().await;
    set_all(&cluster, 0, Some("v")).await;
    cluster
}

/// Three nodes with keys on their disks, of which cluster.toml names only the first.
pub(crate) async fn grown_from_one() -> Arc<TestCluster> {
    let cluster = Setup { disks: Some(AppendFsync::Always), ..Setup::new(1, (1, 1, 1)) }.start().await;
    for node in [1, 2] {
        cluster.change(join(node, None)).await;
    }
    set_all(&cluster, 0, Some("v")).await;
    cluster.sleep_ms(100).await;
    cluster
}
