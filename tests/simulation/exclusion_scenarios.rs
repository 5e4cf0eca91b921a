//! Tombstones are dropped while node 2 is absent. Nothing deleted returns with it, and nothing else is lost.

use std::sync::Arc;
use std::time::Duration;

use ringkv::config::{AppendFsync, SaveRule, SaveRules};
use ringkv::mutation::Mutation;
use ringkv::peer::LocalNode;
use tokio::time::timeout;

use crate::support::cluster::members::{join, recover};
use crate::support::cluster::{ClientReply, Setup, TestCluster, index};
use crate::tombstone_scenarios::{commit_stamps, is_forgotten, start_repairs, store};

/// The scenario that fails if this rule is broken.
pub(crate) fn scenario_of(mutation: Mutation) -> Option<fn()> {
    match mutation {
        Mutation::ExcludedNodeKeepsRecords => Some(a_node_that_was_cut_off_or_paused_copies_anew_each_time),
        Mutation::HorizonIsNotLogged => Some(the_exclusion_outlasts_a_power_cut_of_all_nodes),
        Mutation::AbsenceIsNotCovered => Some(a_write_that_the_absent_node_has_acknowledged_is_copied_first),
        Mutation::CopiesOfExcludedNodeStay => Some(an_empty_node_discards_what_it_has_fetched_from_the_excluded_one),
        Mutation::AbsentNodeIsServed => Some(an_excluded_node_is_not_served_without_a_new_handshake),
        Mutation::LockAwaitsCatchUp => Some(an_excluded_node_of_a_standby_catches_up_without_a_log),
        _ => None,
    }
}

/// A cluster in which no tombstone waits for an absent node.
fn setup(nodes: u16) -> Setup {
    Setup { tombstone_bytes_max: 0, ..Setup::new(nodes, (3, 2, 2)) }
}

/// A cluster with two keys on nodes 0 to 2.
struct Trial {
    cluster: Arc<TestCluster>,
    kept: String,
    deleted: String,
}

impl Trial {
    async fn new(setup: Setup) -> Self {
        let cluster = setup.start().await;
        let kept = cluster.key_kept_by(&[0, 1, 2]);
        let trial = Self { deleted: format!("{{{kept}}}deleted"), kept, cluster };
        trial.write_both().await;
        trial
    }

    async fn write_both(&self) {
        for key in [&self.kept, &self.deleted] {
            assert!(self.cluster.set(2, key, "v").await.is_done());
        }
    }

    async fn delete(&self) {
        self.cluster.until_unlinked(2).await;
        assert!(self.cluster.delete(0, &self.deleted).await.is_done());
    }

    async fn delete_and_exclude(&self) {
        self.delete().await;
        let is_gone = |cluster: &TestCluster| (0..2).all(|node| cluster.version_at(node, &self.deleted).is_none());
        self.cluster.wait_until("the tombstone has gone", is_gone).await;
    }

    async fn heal_and_check(&self) {
        let cluster = &self.cluster;
        cluster.network.heal_all();
        for _ in 0..50 {
            assert_ne!(cluster.get(2, &self.deleted).await, ClientReply::value("v"));
            cluster.sleep_ms(20).await;
        }
        cluster.until_in_sync().await;
        assert!(is_forgotten(cluster, &self.deleted));
        assert!((0..3).all(|node| cluster.value_at(node, &self.kept).is_some()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_was_cut_off_or_paused_copies_anew_each_time() {
    for nodes in [3, 5] {
        let trial = Trial::new(setup(nodes)).await;
        trial.cluster.isolate(2);
        trial.delete_and_exclude().await;
        trial.heal_and_check().await;

        trial.write_both().await;
        trial.cluster.network.freeze(index(2));
        trial.delete_and_exclude().await;
        trial.cluster.network.thaw(index(2));
        trial.heal_and_check().await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_excluded_node_of_a_standby_catches_up_without_a_log() {
    let without_log = Some(SaveRules(vec![SaveRule { seconds: 3600, changes: 1 }]));
    let trial = Trial::new(Setup { disks: Some(AppendFsync::EverySec), without_log, ..setup(3) }).await;
    let cluster = &trial.cluster;
    cluster.stop(2);
    trial.delete_and_exclude().await;
    let mut restore = cluster.connect(0);
    let token = restore.last_reply(&["CAPTURE RESTORE LOCK"]).await;
    let use_token = format!("CAPTURE RESTORE USE {}", token.lines().last().unwrap());
    assert!(!restore.last_reply(&[&use_token, "CAPTURE RESTORE NOTE whole 1"]).await.starts_with('-'));

    cluster.start(2);
    let first_reply = cluster.connect(2).last_reply(&["GET key"]).await;
    assert!(first_reply.starts_with("-LOADING this cluster is a standby"), "{first_reply}");
    timeout(Duration::from_secs(10), cluster.until_in_sync()).await.expect("it catches up");
    assert!(cluster.value_at(2, &trial.kept).is_some());
}

#[tokio::test(start_paused = true)]
async fn the_exclusion_outlasts_a_power_cut_of_all_nodes() {
    let trial = Trial::new(Setup { disks: Some(AppendFsync::EverySec), ..setup(3) }).await;
    let cluster = &trial.cluster;
    cluster.stop(2);
    trial.delete_and_exclude().await;
    for node in 0..2 {
        // The log still has the tombstone.
        cluster.connect(node).pipeline(&["SAVE"]).await;
        cluster.cut_power(node, 1);
    }
    cluster.indices().for_each(|node| cluster.start(node));
    trial.heal_and_check().await;

    cluster.stop(2);
    cluster.start(2);
    cluster.until_in_sync().await;
    assert_eq!(cluster.node(2).local().repairs.sync_progress().records_fetched, 0, "it copies anew only once");
}

/// Node 1 has missed the write. Node 0 loses it, and node 2 has to discard it.
#[tokio::test(start_paused = true)]
async fn a_write_that_the_absent_node_has_acknowledged_is_copied_first() {
    let trial = Trial::new(setup(3).without_anti_entropy()).await;
    let cluster = &trial.cluster;
    let version = cluster.next_version(0);
    for node in [0, 2] {
        store(cluster, node, "missed", Some(b"v"), version);
    }
    commit_stamps(cluster, 0).await;
    cluster.isolate(2);
    start_repairs(cluster, 0, 1_000);
    trial.delete_and_exclude().await;
    cluster.start(0);
    trial.heal_and_check().await;
    assert_eq!(cluster.get(0, "missed").await, ClientReply::value("v"));
}

#[tokio::test(start_paused = true)]
async fn an_empty_node_discards_what_it_has_fetched_from_the_excluded_one() {
    let trial = Trial::new(setup(3)).await;
    let cluster = &trial.cluster;
    cluster.isolate(2);
    trial.delete_and_exclude().await;
    cluster.isolate(1);
    cluster.start(0);
    cluster.network.heal(index(0), index(2));
    cluster.wait_until("it has the deleted value", |cluster| cluster.value_at(0, &trial.deleted).is_some()).await;
    trial.heal_and_check().await;
}

/// A paused process goes on with the connections that it had.
#[tokio::test(start_paused = true)]
async fn an_excluded_node_is_not_served_without_a_new_handshake() {
    let trial = Trial::new(setup(3)).await;
    let cluster = &trial.cluster;
    let mut hello = Vec::new();
    cluster.node(2).local().hello().encode(&mut hello);
    let mut connection = cluster.connect(0);
    connection.send_bytes(&hello);
    assert!(connection.reply().await.unwrap().contains("WELCOME"));
    cluster.isolate(2);
    trial.delete_and_exclude().await;
    let replies = connection.pipeline(&[format!("RGET {}", trial.deleted)]).await;
    assert!(replies[0].as_ref().is_some_and(|reply| reply.starts_with("-ERR")), "{replies:?}");
    assert_eq!(connection.reply().await, None);
}

#[tokio::test(start_paused = true)]
async fn no_node_is_excluded_below_the_limit_or_if_it_can_take_writes_alone() {
    let write_alone = setup(3).with(|config| config.write_quorum = 1);
    for setup in [Setup { tombstone_bytes_max: 1_000, ..setup(3) }, write_alone] {
        let trial = Trial::new(setup).await;
        trial.cluster.sleep_ms(10).await;
        trial.cluster.isolate(2);
        trial.delete().await;
        trial.cluster.sleep_ms(5_000).await;
        assert!(trial.cluster.version_at(0, &trial.deleted).is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn an_excluded_node_can_be_replaced() {
    let trial = Trial::new(setup(3)).await;
    trial.cluster.crash(2);
    trial.delete_and_exclude().await;
    trial.cluster.change(join(3, Some(2))).await;
    assert!(trial.cluster.value_at(3, &trial.kept).is_some());
}

#[tokio::test(start_paused = true)]
async fn nodes_that_were_declared_dead_make_the_survivor_discard_nothing() {
    let trial = Trial::new(setup(3)).await;
    let cluster = &trial.cluster;
    cluster.isolate(2);
    trial.delete_and_exclude().await;
    cluster.wait_until("it is alone", |cluster| (0..2).all(|node| !cluster.is_linked(2, node))).await;
    cluster.request(2, &recover(&[0, 1])).await.unwrap();
    cluster.network.heal_all();
    cluster.sleep_ms(3_000).await;
    assert!(cluster.value_at(2, &trial.kept).is_some());
}
