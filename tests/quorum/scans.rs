//! SCAN, KEYS and RANDOMKEY: the keys of the whole cluster from any node, whichever nodes are down.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ringkv::coordinator::{Operation, OperationKind, ScanRange, ScannedKeys};
use ringkv::ring::ScanPosition;

use super::support::rng::SeededRng;
use super::*;

/// One call of SCAN.
async fn scan(cluster: &TestCluster, node: usize, from: ScanPosition, count: usize) -> ScannedKeys {
    cluster
        .node(node)
        .coordinator
        .scan(ScanRange::ALL.from(from), None, count)
        .await
        .expect("enough replicas are there")
}

/// A whole iteration, with each call at the next of `nodes`. `between` runs before each call.
async fn iterate(
    cluster: &TestCluster,
    nodes: &[usize],
    count: usize,
    mut between: impl AsyncFnMut(usize),
) -> Vec<String> {
    let (mut found, mut next, mut calls) = (Vec::new(), Some(ScanPosition::FIRST), 0);
    while let Some(place) = next {
        between(calls).await;
        let scanned = scan(cluster, nodes[calls % nodes.len()], place, count).await;
        assert!(scanned.next.is_none_or(|next| next > place), "a cursor moves on");
        assert!(
            scanned.next.is_none_or(|next| next == ScanRange::stop_before(next)),
            "a client's cursor can stand there"
        );
        found.extend(scanned.keys.iter().map(|key| String::from_utf8(key.to_vec()).expect("text")));
        next = scanned.next;
        calls += 1;
    }
    found
}

async fn all_keys(cluster: &TestCluster, node: usize) -> Vec<String> {
    let mut found = Vec::new();
    let collect = |key: &[u8]| {
        found.push(String::from_utf8(key.to_vec()).expect("text"));
        true
    };
    cluster.node(node).coordinator.walk(ScanRange::ALL, collect).await.expect("enough replicas are there");
    found
}

fn names(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{prefix}{number}")).collect()
}

async fn set_each(cluster: &TestCluster, node: usize, keys: &[String]) {
    for part in keys.chunks(500) {
        let writes = part.iter().map(|key| write(key, Some("v"))).collect();
        assert!(cluster.batch(node, writes).await.iter().all(ClientReply::is_done));
    }
}

/// A write of a key that expires after so many milliseconds.
fn set_until(cluster: &TestCluster, key: &str, ms: u64) -> Operation {
    let expires_at = Some(UnixMs(cluster.node(0).replica().wall.now().0 + ms));
    let kind = OperationKind::Write { value: Some(Bytes::from_static(b"v")), expires_at };
    Operation { kind, ..write(key, None) }
}

fn sorted(mut keys: Vec<String>) -> Vec<String> {
    keys.sort();
    keys
}

#[tokio::test(start_paused = true)]
async fn every_key_is_found_once_from_any_node() {
    for (nodes, quorum) in [(1, (1, 1, 1)), (3, (3, 2, 1)), (3, (3, 3, 1)), (5, (3, 2, 2)), (5, (3, 1, 1))] {
        let cluster = Setup::new(nodes, quorum).start().await;
        let keys = [names("k", 900), names("{tag}", 300)].concat();
        set_each(&cluster, 0, &keys).await;
        for count in [1, 30, 100_000] {
            let found = iterate(&cluster, &cluster.running(), count, async |_| ()).await;
            assert_eq!(sorted(found), sorted(keys.clone()), "{nodes} nodes, {quorum:?}, count {count}");
        }
        for node in cluster.indices() {
            assert_eq!(sorted(all_keys(&cluster, node).await), sorted(keys.clone()));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_scan_returns_about_as_many_keys_as_requested() {
    let cluster = three().start().await;
    set_each(&cluster, 0, &names("k", 3_000)).await;
    for count in [10, 100, 1000] {
        let found = scan(&cluster, 1, ScanPosition::FIRST, count).await.keys.len();
        assert!((count * 3 / 4..count * 2).contains(&found), "{found} of {count}");
    }
}

#[tokio::test(start_paused = true)]
async fn empty_and_small_clusters_are_walked_through_in_one_call() {
    for (nodes, quorum) in [(1, (1, 1, 1)), (3, (3, 2, 1)), (5, (3, 2, 1))] {
        let cluster = Setup::new(nodes, quorum).start().await;
        assert_eq!(scan(&cluster, 0, ScanPosition::FIRST, 10).await, ScannedKeys::default());
        assert_eq!(cluster.node(0).coordinator.random_key(ringkv::database::Database::DEFAULT, || 7).await, Ok(None));
        set_each(&cluster, 0, &names("k", 5)).await;
        let scanned = scan(&cluster, 0, ScanPosition::FIRST, 10).await;
        assert_eq!((scanned.keys.len(), scanned.next), (5, None));
    }
}

/// Node 1 begins the iteration and dies. Nodes 0 and 2 continue from its cursor.
#[tokio::test(start_paused = true)]
async fn a_walk_goes_on_at_other_nodes_when_one_dies() {
    for (nodes, quorum) in [(3, (3, 2, 1)), (5, (3, 2, 1))] {
        let cluster = Setup::new(nodes, quorum).without_anti_entropy().start().await;
        let keys = names("k", 1_000);
        set_each(&cluster, 0, &keys).await;
        let mut found = scan(&cluster, 1, ScanPosition::FIRST, 300).await;
        cluster.crash(1);
        let mut collected: Vec<_> = found.keys.clone();
        while let Some(next) = found.next {
            found = scan(&cluster, if collected.len() % 2 == 0 { 0 } else { 2 }, next, 50).await;
            collected.extend(found.keys.iter().cloned());
        }
        let collected = collected.iter().map(|key| String::from_utf8(key.to_vec()).expect("text")).collect();
        assert_eq!(sorted(collected), sorted(keys), "{nodes} nodes");
    }
}

/// Keys are written and deleted during the iteration, and a node is down for a part of it.
#[tokio::test(start_paused = true)]
async fn keys_that_stay_are_found_while_others_come_and_go() {
    let cluster = three().start().await;
    let (stay, go) = (names("stay", 1_000), names("go", 1_000));
    set_each(&cluster, 0, &stay).await;
    set_each(&cluster, 1, &go).await;
    let found = iterate(&cluster, &[0, 1], 40, async |call| {
        let come: Vec<String> = (0..20).map(|number| format!("come{call}-{number}")).collect();
        let mut changes: Vec<_> = come.iter().map(|key| write(key, Some("v"))).collect();
        changes.extend(go.iter().skip(20 * call).take(20).map(|key| write(key, None)));
        changes.extend(stay.iter().skip(30 * call % 900).take(30).map(|key| write(key, Some("again"))));
        assert!(cluster.batch(0, changes).await.iter().all(ClientReply::is_done));
        match call {
            10 => {
                cluster.isolate(2);
                cluster.until_unlinked(2).await;
                cluster.crash(2);
            }
            20 => {
                cluster.start(2);
                cluster.network.heal_all();
            }
            _ => {}
        }
    })
    .await;
    let mut times = BTreeMap::<String, usize>::new();
    for key in found {
        *times.entry(key).or_default() += 1;
    }
    assert!(stay.iter().all(|key| times.get(key) == Some(&1)));
    assert!(times.values().all(|&times| times == 1));
}

/// Node 2 has missed writes and many deletes, and nothing repairs it. It is asked as much as the others.
#[tokio::test(start_paused = true)]
async fn a_stale_replica_does_not_distort_a_scan() {
    let cluster = Setup::new(3, (3, 2, 1)).hint_bytes_max(0).without_anti_entropy().start().await;
    let (old, new) = (names("old", 300), names("new", 300));
    set_each(&cluster, 0, &old).await;
    cluster.isolate(2);
    cluster.until_unlinked(2).await;
    set_each(&cluster, 0, &new).await;
    let deletes = old[..200].iter().map(|key| write(key, None)).collect();
    assert!(cluster.batch(1, deletes).await.iter().all(ClientReply::is_done));
    cluster.network.heal_all();
    cluster.until_linked().await;
    assert_eq!(cluster.value_at(2, &old[0]).as_deref(), Some("v"), "it still has what was deleted");
    assert_eq!(cluster.version_at(2, &new[0]), None);

    let expected = sorted([&old[200..], &new].concat());
    for node in cluster.indices() {
        assert_eq!(sorted(all_keys(&cluster, node).await), expected, "asked at node {node}");
    }
    assert_eq!(sorted(iterate(&cluster, &[0, 1, 2], 25, async |_| ()).await), expected);
}

#[tokio::test(start_paused = true)]
async fn expired_and_flushed_keys_are_not_found() {
    let cluster = Setup::new(3, (3, 2, 1)).hint_bytes_max(0).without_anti_entropy().start().await;
    set_each(&cluster, 0, &names("k", 100)).await;
    // The flush reaches only nodes 0 and 1.
    let version = next_version(&cluster, 0);
    cluster.deliver(0, 0, PeerRequest::Flush { version, is_committed: false });
    cluster.deliver(0, 1, PeerRequest::Flush { version, is_committed: false });
    assert!(cluster.value_at(2, "k1").is_some());
    cluster.sleep_ms(10).await;
    set_each(&cluster, 1, &names("new", 10)).await;
    let expiring = names("x", 10).iter().map(|key| set_until(&cluster, key, 100)).collect();
    assert!(cluster.batch(0, expiring).await.iter().all(ClientReply::is_done));
    assert_eq!(all_keys(&cluster, 2).await.len(), 20);
    cluster.sleep_ms(200).await;
    for node in cluster.indices() {
        assert_eq!(sorted(all_keys(&cluster, node).await), sorted(names("new", 10)), "asked at node {node}");
    }
}

/// With W = 2 of 3, any two replicas know all keys; one alone does not.
#[tokio::test(start_paused = true)]
async fn a_scan_fails_with_too_few_replicas() {
    let cluster = three().start().await;
    set_each(&cluster, 0, &names("k", 10)).await;
    cluster.crash(1);
    cluster.wait_until("1 is missed", |cluster| !cluster.is_linked(0, 1)).await;
    assert_eq!(all_keys(&cluster, 0).await.len(), 10);
    cluster.crash(2);
    cluster.wait_until("2 is missed", |cluster| !cluster.is_linked(0, 2)).await;
    let coordinator = cluster.node(0).coordinator;
    let error = coordinator.scan(ScanRange::ALL, None, 10).await.expect_err("one replica is not enough").to_string();
    assert_eq!(error, "NOQUORUM 1 of 2 replicas answered (too few replicas of slot 0 can be reached)");
    assert_eq!(
        coordinator.random_key(ringkv::database::Database::DEFAULT, || 7).await.map(|key| key.is_some()),
        Ok(true),
        "a read asks R replicas"
    );
    assert!(coordinator.walk(ScanRange::ALL, |_| true).await.is_err());
}

/// A restarted node is empty for a while, and does not count meanwhile.
#[tokio::test(start_paused = true)]
async fn a_node_that_is_catching_up_does_not_count() {
    let cluster = three().start().await;
    let keys = names("k", 200);
    set_each(&cluster, 0, &keys).await;
    cluster.start(1);
    while cluster.is_syncing(1) {
        if cluster.is_linked(1, 0) && cluster.is_linked(1, 2) {
            assert_eq!(sorted(all_keys(&cluster, 1).await), sorted(keys.clone()));
        }
        cluster.sleep_ms(5).await;
    }
    cluster.until_in_sync().await;
    assert_eq!(sorted(all_keys(&cluster, 1).await), sorted(keys));
}

#[tokio::test(start_paused = true)]
async fn a_hung_node_costs_a_scan_one_timeout() {
    let cluster = three().start().await;
    let keys = names("k", 100);
    set_each(&cluster, 0, &keys).await;
    cluster.isolate(2);
    let began = tokio::time::Instant::now();
    assert_eq!(sorted(all_keys(&cluster, 0).await), sorted(keys));
    assert!(began.elapsed() <= Duration::from_millis(400), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_huge_slot_is_walked_through_in_few_pages() {
    let cluster = three().start().await;
    let keys = names("{tag}", 20_000);
    set_each(&cluster, 0, &keys).await;
    let mut calls = 0;
    let found = iterate(&cluster, &[0, 1, 2], 10, async |call| calls = call + 1).await;
    assert_eq!(found.len(), keys.len());
    assert_eq!(found.into_iter().collect::<BTreeSet<_>>().len(), keys.len());
    assert!(calls <= 80, "{calls}");
}

/// The upper 32 bits of a hash, which are all that a cursor has.
fn cursor_hash(key: &str) -> u64 {
    ScanPosition::hash_of(key.as_bytes()) / ScanRange::HASHES_PER_PLACE
}

/// A cursor tells 2^32 positions in a slot apart, so some of 200,000 keys of one slot share theirs. One call returns them
/// together.
#[tokio::test(start_paused = true)]
async fn keys_that_share_a_cursor_are_each_found_once() {
    let mut all = names("{tag}", 200_000);
    all.sort_by_cached_key(|key| cursor_hash(key));
    let twins = |pair: &[String]| cursor_hash(&pair[0]) == cursor_hash(&pair[1]);
    let mut keys: Vec<String> = all.windows(2).filter(|pair| twins(pair)).flatten().cloned().collect();
    assert!(keys.len() >= 2, "{}", keys.len());
    keys.extend(all.iter().step_by(1_000).cloned());
    keys.sort();
    keys.dedup();
    let cluster = three().start().await;
    set_each(&cluster, 0, &keys).await;
    for count in [1, 2, 10] {
        let found = iterate(&cluster, &[0, 1, 2], count, async |_| ()).await;
        assert_eq!(sorted(found), keys, "count {count}");
    }
}

/// However many keys its slot has.
#[tokio::test(start_paused = true)]
async fn random_keys_are_chosen_evenly() {
    for (nodes, quorum) in [(1, (1, 1, 1)), (3, (3, 2, 1)), (5, (3, 2, 2))] {
        let cluster = Setup::new(nodes, quorum).start().await;
        let keys = [names("k", 20), names("{tag}", 80)].concat();
        set_each(&cluster, 0, &keys).await;
        let mut rng = SeededRng::new(7);
        let mut times = BTreeMap::<Bytes, usize>::new();
        for draw in 0..5_000 {
            let node = cluster.node(draw % usize::from(nodes));
            let key = node
                .coordinator
                .random_key(ringkv::database::Database::DEFAULT, || rng.next())
                .await
                .expect("a quorum")
                .expect("a key");
            *times.entry(key).or_default() += 1;
        }
        assert_eq!(times.len(), keys.len());
        assert!(times.values().all(|times| (15..=120).contains(times)), "{times:?}");
    }
}

/// Node 2 still holds deleted keys, and draws from those as well. As long as there is a live key, it is found.
#[tokio::test(start_paused = true)]
async fn a_random_key_is_found_among_tombstones_and_never_a_deleted_one() {
    let cluster = Setup::new(3, (3, 2, 2)).hint_bytes_max(0).without_anti_entropy().start().await;
    let keys = names("k", 300);
    set_each(&cluster, 0, &keys).await;
    cluster.isolate(2);
    cluster.until_unlinked(2).await;
    for (left, part) in [(1, &keys[1..]), (0, &keys[..1])] {
        let deletes = part.iter().map(|key| write(key, None)).collect();
        assert!(cluster.batch(1, deletes).await.iter().all(ClientReply::is_done));
        if left == 1 {
            cluster.network.heal_all();
            cluster.until_linked().await;
        }
        let mut rng = SeededRng::new(5);
        for node in cluster.indices() {
            let found = cluster
                .node(node)
                .coordinator
                .random_key(ringkv::database::Database::DEFAULT, || rng.next())
                .await
                .expect("a quorum");
            assert_eq!(found.is_some(), left == 1);
            assert!(found.is_none_or(|key| key == keys[0].as_bytes()));
        }
    }
}

/// The keys that a client finds in a database, and the number of its calls. `$` in the command stands for the cursor.
async fn scan_database(cluster: &TestCluster, database: u8, command: &str) -> (BTreeSet<String>, usize) {
    let mut found = BTreeSet::new();
    let mut cursor = "0".to_owned();
    let mut calls = 0;
    while calls == 0 || cursor != "0" {
        let replies = cluster.connect(0).pipeline(&[format!("SELECT {database}"), command.replace('$', &cursor)]).await;
        let mut strings = replies[1].as_ref().expect("a reply").lines().filter(|line| !line.starts_with(['*', '$']));
        strings.next().expect("a cursor").clone_into(&mut cursor);
        assert!(cursor.parse::<u64>().is_ok(), "{cursor}");
        found.extend(strings.map(String::from));
        calls += 1;
    }
    (found, calls)
}

async fn set_in(cluster: &TestCluster, database: u8, keys: &[String]) {
    for part in keys.chunks(500) {
        let replies =
            cluster.call_all(0, &[format!("SELECT {database}"), format!("MSET {} v", part.join(" v "))]).await;
        assert_eq!(replies[1], ClientReply::value("+OK"));
    }
}

#[tokio::test(start_paused = true)]
async fn the_calls_of_a_scan_follow_the_size_of_its_database() {
    for (setup, tag, small, large) in [
        (Setup::new(1, (1, 1, 1)), "", 0, 1),
        (Setup::new(1, (1, 1, 1)), "{tag}", 1, 0),
        (Setup::new(5, (3, 2, 1)), "", 1, 0),
        (three(), "", 1, 0),
    ] {
        let cluster = setup.start().await;
        let keys = names(&format!("{tag}few"), 20);
        set_in(&cluster, large, &names(&format!("{tag}many"), 6000)).await;
        set_in(&cluster, small, &keys).await;
        for command in ["SCAN $", "EVAL \"return redis.call('SCAN', ARGV[1])\" 0 $"] {
            let (found, calls) = scan_database(&cluster, small, command).await;
            assert_eq!(found, keys.iter().cloned().collect());
            assert!(calls <= 4, "{calls} calls of {command}");
            assert_eq!(scan_database(&cluster, 2, command).await, (BTreeSet::new(), 1));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn tombstones_add_few_calls_to_a_scan() {
    let cluster = three().without_anti_entropy().without_early_drop().start().await;
    let keys = names("k", 4000);
    set_each(&cluster, 0, &keys).await;
    for part in keys[20..].chunks(500) {
        let deletes = part.iter().map(|key| write(key, None)).collect();
        assert!(cluster.batch(0, deletes).await.iter().all(ClientReply::is_done));
    }
    let (found, calls) = scan_database(&cluster, 0, "SCAN $").await;
    assert_eq!(found, keys[..20].iter().cloned().collect());
    assert!(calls <= 4, "{calls} calls");
}
