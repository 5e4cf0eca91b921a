//! Whatever lists or counts keys finds all acknowledged writes, also at a node that has missed them.

use ringkv::database::Database;
use ringkv::ring::Slot;

use super::*;

/// The node that misses the writes of node 0.
const BEHIND: usize = 2;
/// More keys than a quorum lists in place of a comparison of the replicas.
const MANY: usize = 4000;
const FEW: usize = 40;

const COUNTING_SCRIPTS: [&str; 3] = [
    "return #redis.call('KEYS', '*')",
    "return redis.call('DBSIZE')",
    "local cursor, keys = '0', 0 repeat local page = redis.call('SCAN', cursor, 'COUNT', 1000) \
     cursor = page[1] keys = keys + #page[2] until cursor == '0' return keys",
];

/// Neither hints nor anti-entropy repair a replica, so time proves nothing.
fn unrepaired(nodes: u16) -> Setup {
    Setup::new(nodes, (3, 2, 2)).without_anti_entropy().hint_bytes_max(0)
}

async fn write_all(cluster: &TestCluster, prefix: &str, keys: usize, value: Option<&str>) {
    let writes = (0..keys).map(|number| write(&format!("{prefix}{number}"), value)).collect();
    assert!(cluster.batch(0, writes).await.iter().all(ClientReply::is_done));
}

/// A cluster with `shared` keys on all their replicas, and [`FEW`] more that [`BEHIND`] has missed, along with some
/// deletions. Its link to node 0 is still down.
async fn with_missed_writes(setup: Setup, shared: usize) -> Arc<TestCluster> {
    let cluster = setup.start().await;
    write_all(&cluster, "shared:", shared, Some("v")).await;
    write_all(&cluster, "deleted:", FEW / 4, Some("v")).await;
    cluster.sleep_ms(10).await;
    cluster.network.cut(index(0), index(BEHIND));
    cluster.wait_until("the link is down", |cluster| !cluster.is_linked(0, BEHIND)).await;
    write_all(&cluster, "missed:", FEW, Some("v")).await;
    write_all(&cluster, "deleted:", FEW / 4, None).await;
    cluster
}

async fn heal(cluster: &TestCluster) {
    cluster.network.heal_all();
    cluster.until_linked().await;
}

async fn assert_count(cluster: &TestCluster, node: usize, command: &str, keys: usize) {
    assert_eq!(cluster.call(node, command).await, ClientReply::value(&format!(":{keys}")), "{command} at node {node}");
}

async fn assert_all_counts(cluster: &TestCluster, node: usize, keys: usize) {
    assert_count(cluster, node, "DBSIZE", keys).await;
    for script in COUNTING_SCRIPTS {
        assert_count(cluster, node, &format!(r#"EVAL "{script}" 0"#), keys).await;
    }
}

#[tokio::test(start_paused = true)]
async fn each_node_lists_all_keys_while_a_link_is_down_and_afterwards() {
    for nodes in [3, 5] {
        let cluster = with_missed_writes(unrepaired(nodes), 0).await;
        for node in cluster.indices() {
            assert_all_counts(&cluster, node, FEW).await;
        }
        heal(&cluster).await;
        assert_all_counts(&cluster, BEHIND, FEW).await;
        let replies = cluster.call(BEHIND, r#"EVAL "return redis.call('RANDOMKEY'):sub(1, 7)" 0"#).await;
        assert_eq!(replies, ClientReply::value("missed:"));
        let queued = ["DBSIZE".to_owned(), format!(r#"EVAL "{}" 0"#, COUNTING_SCRIPTS[0])];
        let replies = cluster.connect(BEHIND).transaction(queued).await;
        assert_eq!(replies, ClientReply::value(&format!("*2\r\n:{FEW}\r\n:{FEW}")));
    }
}

#[tokio::test(start_paused = true)]
async fn a_script_clears_all_keys_although_its_proposer_has_missed_them() {
    let clear = "for _, key in ipairs(redis.call('KEYS', '*')) do redis.call('DEL', key) end";
    for (nodes, script) in [(3, clear), (3, "redis.call('FLUSHDB')"), (5, clear)] {
        let cluster = with_missed_writes(unrepaired(nodes), 0).await;
        let declared = cluster.key_kept_by(&[1, BEHIND, 0]);
        cluster.assign(&declared, BEHIND);
        assert_count(&cluster, 1, &format!(r#"EVAL "{script} return 0" 1 {declared}"#), 0).await;
        assert_count(&cluster, 1, "DBSIZE", 0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn many_keys_are_counted_only_by_nodes_whose_copies_are_complete() {
    for nodes in [3, 5] {
        let cluster = with_missed_writes(unrepaired(nodes), MANY).await;
        // With three nodes, it reaches no two replicas that are equal.
        assert_count(&cluster, BEHIND, "DBSIZE", MANY + FEW).await;
        heal(&cluster).await;
        let began = tokio::time::Instant::now();
        assert_count(&cluster, BEHIND, "DBSIZE", MANY + FEW).await;
        assert!(began.elapsed().as_millis() < 60, "it has waited {:?} for its own repair", began.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_filtered_scan_shows_the_newest_type_of_each_key_although_a_replica_has_missed_it() {
    for (nodes, read_quorum) in [(3, 2), (3, 1), (5, 2)] {
        let setup = Setup::new(nodes, (3, 2, read_quorum)).without_anti_entropy().hint_bytes_max(0);
        let cluster = with_missed_writes(setup, FEW).await;
        assert_count(&cluster, 0, "DEL shared:7", 1).await;
        assert_count(&cluster, 0, "SADD shared:7 member", 1).await;
        heal(&cluster).await;
        let none = ClientReply::value("*2\r\n$1\r\n0\r\n*0");
        assert_eq!(cluster.call(BEHIND, "SCAN 0 COUNT 1000 MATCH deleted:* TYPE string").await, none);
        let page = |key: &str| ClientReply::value(&format!("*2\r\n$1\r\n0\r\n*1\r\n$8\r\n{key}"));
        assert_eq!(cluster.call(BEHIND, "SCAN 0 COUNT 1000 MATCH m*:7 TYPE string").await, page("missed:7"));
        if read_quorum > 1 {
            assert_eq!(cluster.call(BEHIND, "SCAN 0 COUNT 1000 TYPE set").await, page("shared:7"));
            assert_eq!(cluster.call(BEHIND, "SCAN 0 COUNT 1000 MATCH s*:7 TYPE string").await, none);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_script_lists_many_keys_of_its_own_node_only_if_that_has_all() {
    let cluster = with_missed_writes(unrepaired(3), MANY).await;
    heal(&cluster).await;
    let slots: Vec<_> = Slot::all().collect();
    for (node, is_complete) in [(0, true), (BEHIND, false)] {
        assert_eq!(cluster.node(node).coordinator.has_complete_copies(&slots).await, is_complete);
        assert_count(&cluster, node, r#"EVAL "return #redis.call('KEYS', '[md]*')" 0"#, FEW).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_keys_of_a_slot_and_of_a_master_include_those_that_the_node_has_missed() {
    let cluster = with_missed_writes(unrepaired(3), 0).await;
    heal(&cluster).await;
    let (missed, deleted) = (slot("missed:0").number(), slot("deleted:0").number());
    assert_count(&cluster, BEHIND, &format!("CLUSTER COUNTKEYSINSLOT {missed}"), 1).await;
    assert_count(&cluster, BEHIND, &format!("CLUSTER COUNTKEYSINSLOT {deleted}"), 0).await;
    let in_script = format!(r#"EVAL "return redis.call('CLUSTER', 'GETKEYSINSLOT', {missed}, 9)[1]" 0"#);
    assert_eq!(cluster.call(BEHIND, &in_script).await, ClientReply::value("missed:0"));
    let node = cluster.node(BEHIND);
    let own_slots: Vec<_> = node.replica().counted_slots(&[0, 1, 2].map(index)).collect();
    let own_keys = (0..FEW).filter(|number| own_slots.contains(&slot(&format!("missed:{number}")))).count();
    assert_eq!(node.coordinator.count_keys_in(&own_slots, Database::DEFAULT).await, Ok(own_keys as u64));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_cut_off_counts_its_own_keys_only_if_one_replica_may_answer_a_read() {
    for (read_quorum, expected) in [(1, Some(FEW as u64)), (2, None)] {
        let cluster = Setup::new(3, (3, 2, read_quorum)).start().await;
        write_all(&cluster, "key:", FEW, Some("v")).await;
        cluster.isolate(0);
        assert_eq!(cluster.count(0).await.ok(), expected);
    }
}
