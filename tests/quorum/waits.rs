//! WAIT: how many other replicas hold what a connection has written.

use ringkv::config::AppendFsync;
use ringkv::coordinator::WrittenSlots;

use super::support::rng::SeededRng;
use super::*;

/// A connection, as far as WAIT is concerned.
struct WaitClient<'a> {
    cluster: &'a TestCluster,
    node: usize,
    written: WrittenSlots,
}

impl<'a> WaitClient<'a> {
    fn new(cluster: &'a TestCluster, node: usize) -> Self {
        Self { cluster, node, written: WrittenSlots::default() }
    }

    async fn set(&mut self, key: &str, value: &str) {
        assert!(self.cluster.set(self.node, key, value).await.is_done());
        self.written.insert(slot(key));
    }

    async fn delete(&mut self, key: &str) {
        assert!(self.cluster.delete(self.node, key).await.is_done());
        self.written.insert(slot(key));
    }

    /// WAIT wanted timeout: the reply, and how many milliseconds it took.
    async fn wait(&mut self, wanted: u64, timeout_ms: u64) -> (u16, u128) {
        let began = Instant::now();
        let deadline = (timeout_ms > 0).then(|| began + Duration::from_millis(timeout_ms));
        let held = self.cluster.node(self.node).coordinator.wait(&mut self.written, wanted, deadline).await;
        (held, began.elapsed().as_millis())
    }
}

#[tokio::test(start_paused = true)]
async fn what_was_just_written_is_soon_on_all_replicas() {
    for (nodes, quorum, others) in
        [(1, (1, 1, 1), 0), (3, (3, 2, 1), 2), (3, (3, 1, 1), 2), (5, (3, 2, 2), 2), (2, (2, 1, 1), 1)]
    {
        let cluster = Setup::new(nodes, quorum).start().await;
        for node in cluster.indices() {
            let mut connection = WaitClient::new(&cluster, node);
            for number in 0..20 {
                connection.set(&format!("k{number}"), &node.to_string()).await;
            }
            let (held, took_ms) = connection.wait(others.into(), 0).await;
            assert_eq!(held, others, "{nodes} nodes, {quorum:?}");
            assert!(took_ms < 20, "{took_ms}");
            assert!(connection.written.is_empty());
        }
    }
}

/// Node 2 cannot be reached while the connection writes. WAIT waits for it, and counts it in the end.
#[tokio::test(start_paused = true)]
async fn a_replica_behind_a_cut_link_does_not_count_until_it_has_everything() {
    let cluster = three().start().await;
    let mut connection = WaitClient::new(&cluster, 0);
    connection.set("before", "v").await;
    cluster.isolate(2);
    connection.set("a", "v").await;
    connection.delete("before").await;

    let (held, took_ms) = connection.wait(2, 500).await;
    assert_eq!(held, 1);
    assert!((500..=510).contains(&took_ms), "{took_ms}");
    assert_eq!(connection.wait(1, 0).await.0, 1);

    let heal = async {
        cluster.sleep_ms(3_000).await;
        assert_eq!(cluster.value_at(2, "before").as_deref(), Some("v"));
        cluster.network.heal_all();
    };
    let ((held, took_ms), ()) = tokio::join!(connection.wait(2, 0), heal);
    assert_eq!(held, 2);
    assert!(took_ms >= 3_000);
    assert_eq!((cluster.value_at(2, "a").as_deref(), cluster.value_at(2, "before")), (Some("v"), None));
}

/// WAIT asks the replicas again and again. When its timeout ends, it is asking them once more.
#[tokio::test(start_paused = true)]
async fn an_interrupted_check_does_not_lower_the_count() {
    let cluster = three().start().await;
    let mut connection = WaitClient::new(&cluster, 0);
    cluster.isolate(2);
    cluster.until_unlinked(2).await;
    connection.set("k", "v").await;
    for (from, to) in [(0, 1), (1, 0)] {
        cluster.network.set_delay(index(from), index(to), Duration::from_millis(20));
    }
    for timeout_ms in 60..160 {
        assert_eq!(connection.wait(2, timeout_ms).await.0, 1, "within {timeout_ms} ms");
    }
}

/// The link to node 2 is up again, but nothing brings it what it missed.
#[tokio::test(start_paused = true)]
async fn a_replica_that_is_back_but_lacks_a_write_does_not_count() {
    let cluster = Setup::new(3, (3, 2, 1)).hint_bytes_max(0).without_anti_entropy().start().await;
    let mut connection = WaitClient::new(&cluster, 0);
    cluster.isolate(2);
    cluster.until_unlinked(2).await;
    connection.set("a", "v").await;
    cluster.network.heal_all();
    cluster.until_linked().await;
    connection.set("b", "v").await;
    assert_eq!(cluster.value_at(2, "b").as_deref(), Some("v"));
    assert_eq!(connection.wait(2, 1_000).await.0, 1);
    connection.set("a", "again").await;
    assert_eq!(connection.wait(2, 0).await.0, 2);
}

#[tokio::test(start_paused = true)]
async fn without_a_write_all_reachable_replicas_count() {
    let cluster = three().start().await;
    let mut connection = WaitClient::new(&cluster, 1);
    assert_eq!(connection.wait(2, 0).await.0, 2);
    connection.set("k", "v").await;
    assert_eq!(connection.wait(2, 0).await.0, 2);
    cluster.crash(2);
    cluster.until_unlinked(2).await;
    assert_eq!(connection.wait(2, 100).await.0, 1);
    cluster.start(2);
    assert_eq!(connection.wait(2, 0).await.0, 2);
}

/// With W = 1 it is unknown which of two replicas acknowledged, so two that are equal prove nothing.
#[tokio::test(start_paused = true)]
async fn too_few_equal_replicas_prove_nothing() {
    let cluster = Setup::new(3, (3, 1, 1)).start().await;
    let mut connection = WaitClient::new(&cluster, 0);
    cluster.isolate(2);
    cluster.until_unlinked(2).await;
    connection.set("k", "v").await;
    assert_eq!(connection.wait(1, 100).await.0, 0);
}

/// Five nodes, with three replicas of each key. Other nodes may die without effect on its count. Of several keys, the lowest
/// count is returned.
#[tokio::test(start_paused = true)]
async fn each_key_counts_its_own_replicas() {
    let cluster = Setup::new(5, (3, 2, 1)).start().await;
    let keys: Vec<String> = (0..100).map(|number| format!("k{number}")).collect();
    let (hit, spared): (Vec<_>, Vec<_>) = keys.iter().partition(|key| cluster.replicas_of(key).contains(&4));
    cluster.crash(4);
    cluster.until_unlinked(4).await;
    let mut connection = WaitClient::new(&cluster, 3);
    connection.set(spared[0], "v").await;
    assert_eq!(connection.wait(2, 0).await.0, 2);
    connection.set(spared[0], "v").await;
    connection.set(hit[0], "v").await;
    assert_eq!(connection.wait(2, 100).await.0, 1);
}

/// Others write the same slot all the time, so its replicas are often unequal.
#[tokio::test(start_paused = true)]
async fn concurrent_writes_of_the_slot_do_not_make_it_wait_for_ever() {
    let cluster = three().start().await;
    cluster.network.set_delay(index(0), index(2), Duration::from_millis(3));
    let mut rng = SeededRng::new(3);
    let mut connection = WaitClient::new(&cluster, 0);
    let others = async {
        for number in 0..2_000 {
            assert!(cluster.set(1, &format!("{{k}}{}", number % 50), &number.to_string()).await.is_done());
            cluster.sleep_ms(rng.within(0..10)).await;
        }
    };
    let waits = async {
        for number in 0..10 {
            connection.set("{k}", &number.to_string()).await;
            let (held, took_ms) = connection.wait(2, 1_000).await;
            assert_eq!(held, 2, "after {took_ms} ms");
        }
    };
    tokio::select! { () = others => panic!("the others were done first"), () = waits => {} }
}

/// Runs `work` while clients at all `writers` write other keys of the slot `{q}`, and its keys `hot`, `list` and `hash`, without a pause.
async fn beside_writers(cluster: &Arc<TestCluster>, writers: &[usize], work: impl Future<Output = ()>) {
    let mut tasks = tokio::task::JoinSet::new();
    let commands =
        ["SET {q}plain:# v", "SET {q}hot #", "HSET {q}job:# f v", "HSET {q}hash other #", "SET {q}brief:# v PX 20"];
    for (&node, command) in writers.iter().flat_map(|node| commands.map(|command| (node, command))) {
        let (cluster, mut client) = (Arc::clone(cluster), cluster.connect(node));
        tasks.spawn(async move {
            for number in 0..u64::MAX {
                client.call(&command.replace('#', &format!("{node}-{number}"))).await;
                cluster.sleep_ms(1).await;
            }
        });
    }
    cluster.sleep_ms(50).await;
    work.await;
}

/// A cluster with logs, whose links have different delays.
async fn with_logs_and_delays(nodes: u16) -> Arc<TestCluster> {
    let setup = Setup { disks: Some(AppendFsync::No), ..Setup::new(nodes, (3, 2, 2)) };
    let cluster = setup.start().await;
    for (from, to) in cluster.indices().flat_map(|from| cluster.indices().map(move |to| (from, to))) {
        cluster.delay(from, &[to], 1 + (from + 2 * to) as u64 % 3);
    }
    cluster
}

#[tokio::test(start_paused = true)]
async fn writes_of_every_kind_are_confirmed_in_a_slot_that_is_never_at_rest() {
    let kinds: [&[&str]; 8] = [
        &["SET {q}own v"],
        &["SET {q}hot own"],
        &["HSET {q}hash own v"],
        &["MULTI", "RPUSH {q}list a b", "INCR {q}count", "EXEC"],
        &["EVAL \"return redis.call('INCR', ARGV[1])\" 0 {q}count"],
        &["BLPOP {q}list 1"],
        &["DEL {q}own"],
        &["DEL {q}hot"],
    ];
    for nodes in [3, 5] {
        let cluster = with_logs_and_delays(nodes).await;
        let replicas = cluster.replicas_of("{q}");
        let stranger = cluster.indices().find(|node| !replicas.contains(node));
        let confirm = async {
            for node in stranger.into_iter().chain([replicas[2]]) {
                for (wait, expected) in [("WAIT 2 200", ":2"), ("WAITAOF 1 2 200", "*2\r\n:1\r\n:2")] {
                    for commands in kinds {
                        let mut client = cluster.connect(node);
                        assert!(!client.last_reply(commands).await.starts_with('-'));
                        assert_eq!(client.last_reply(&[wait]).await, expected, "{commands:?} at {node} of {nodes}");
                    }
                }
            }
        };
        beside_writers(&cluster, &replicas[..2], confirm).await;
    }
}

/// Node 2 gets all later writes of the slot, but nothing brings it the one that it has missed.
#[tokio::test(start_paused = true)]
async fn a_replica_of_a_busy_slot_does_not_count_while_it_lacks_the_write() {
    for missed in ["SET {q}own new", "DEL {q}own", "INCR {q}count"] {
        let cluster = three().hint_bytes_max(0).without_anti_entropy().without_early_drop().start().await;
        let mut client = cluster.connect(0);
        assert_eq!(client.last_reply(&["SET {q}own old", "WAIT 2 0"]).await, ":2");
        cluster.isolate(2);
        cluster.until_unlinked(2).await;
        client.last_reply(&[missed]).await;
        cluster.network.heal_all();
        cluster.until_linked().await;
        cluster.indices().for_each(|node| cluster.delay(node, &cluster.running(), 2));
        beside_writers(&cluster, &[1], async {
            assert_eq!(client.last_reply(&["WAIT 2 300"]).await, ":1", "{missed}");
        })
        .await;
    }
}

/// The writes of node 1 reach node 2 late, while node 0 hears from both at once.
#[tokio::test(start_paused = true)]
async fn a_replica_that_always_lags_counts_once_it_has_the_earlier_writes() {
    let cluster = three().start().await;
    cluster.delay(1, &[2], 60);
    let confirm = async {
        let mut client = cluster.connect(1);
        let mut observer = WaitClient::new(&cluster, 0);
        client.last_reply(&["SET {q}own v"]).await;
        observer.written.insert(slot("{q}own"));
        assert_eq!(observer.wait(2, 1_000).await.0, 2);
        assert_eq!(cluster.value_at(2, "{q}own").as_deref(), Some("v"));
    };
    beside_writers(&cluster, &[1], confirm).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_or_a_disk_that_hangs_does_not_delay_a_wait_that_can_do_without_it() {
    let faults: [fn(&TestCluster); 2] =
        [|cluster| cluster.network.freeze(index(2)), |cluster| cluster.set_disk_hangs(2, true)];
    for fault in faults {
        let cluster = with_logs_and_delays(3).await;
        fault(&cluster);
        let confirm = async {
            let mut client = cluster.connect(0);
            assert_eq!(client.last_reply(&["SET {q}own 1", "WAITAOF 1 1 180"]).await, "*2\r\n:1\r\n:1");
            assert_ne!(client.last_reply(&["SET {q}own 2", "WAIT 1 100"]).await, ":0");
            assert_eq!(client.last_reply(&["SET {q}own 3", "WAITAOF 1 2 400"]).await, "*2\r\n:1\r\n:1");
        };
        beside_writers(&cluster, &[1], confirm).await;
    }
}

#[tokio::test(start_paused = true)]
async fn waitaof_counts_only_the_replicas_of_the_keys_that_were_written() {
    let cluster = with_logs_and_delays(5).await;
    cluster.crash(4);
    cluster.until_unlinked(4).await;
    let mut client = cluster.connect(0);
    let write = format!("SET {} v", cluster.key_kept_by(&[0, 1, 2, 3]));
    assert_eq!(client.last_reply(&[&write, "WAIT 2 100"]).await, ":2");
    assert_eq!(client.last_reply(&["WAITAOF 1 2 100"]).await, "*2\r\n:1\r\n:2");
}

/// Only node 0 has the write, so the other two are equal.
#[tokio::test(start_paused = true)]
async fn equal_replicas_that_lack_a_write_with_a_smaller_quorum_do_not_count() {
    let cluster = three().hint_bytes_max(0).without_anti_entropy().start().await;
    let mut client = cluster.connect(0);
    cluster.isolate(0);
    cluster.until_unlinked(0).await;
    assert_eq!(client.last_reply(&["QUORUM WRITE 1", "SET k v"]).await, "+OK");
    cluster.network.heal_all();
    cluster.until_linked().await;
    assert_eq!(client.last_reply(&["QUORUM WRITE 2", "WAIT 1 100"]).await, ":0");
}
