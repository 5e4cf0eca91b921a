//! Tombstone GC: tombstones are deleted once no older record can arrive any more, and deleted keys stay deleted.

use ringkv::peer::Payload;
use ringkv::record::Record;

use super::convergence::{CONVERGENCE_MAX, delete_all, keys, set_all, set_until, unhinted, until_equal};
use super::support::rng::SeededRng;
use super::*;

/// A tombstone of [`short_lived`] is deleted after this time at the earliest, and after twice that at the latest.
const TOMBSTONE_LIFE_MS: u64 = 1_000 + 2 * 12 * 200 + 1_000;

/// Three nodes whose limits for hints and clocks let tombstones go soon.
fn short_lived() -> Setup {
    unhinted().with(|config| {
        config.hint_ttl_ms = 1_000;
        config.max_clock_drift_ms = 1_000;
    })
}

#[tokio::test(start_paused = true)]
async fn tombstones_go_at_once_while_all_nodes_are_well_even_in_a_slot_that_is_written_all_the_time() {
    for (nodes, quorum) in [(3, (3, 2, 1)), (5, (3, 2, 2)), (2, (2, 1, 1))] {
        let cluster = Setup::new(nodes, quorum).start().await;
        for round in 0..40 {
            let jobs: Vec<_> = (0..20).map(|number| format!("{{queue}}{round}-{number}")).collect();
            set_all(&cluster, 0, &jobs, "v").await;
            // With W = 1 the other node has not seen the writes yet, and would stamp its deletes below them.
            cluster.sleep_ms(1).await;
            delete_all(&cluster, 1, &jobs[1..]).await;
            assert!(cluster.batch(0, vec![set_until(&cluster, &jobs[0], 10)]).await[0].is_done());
            cluster.sleep_ms(100).await;
            assert!(tombstones(&cluster).iter().all(|&count| count <= 300), "{:?}", tombstones(&cluster));
        }
        cluster.sleep_ms(2_000).await;
        assert_eq!(tombstones(&cluster), vec![0; nodes.into()]);
        assert_eq!(cluster.count(0).await, Ok(0));
    }
}

#[tokio::test(start_paused = true)]
async fn without_the_early_drop_tombstones_go_only_after_hints_have_expired_and_all_replicas_agree() {
    let cluster = short_lived().without_early_drop().start().await;
    cluster.sleep_ms(5_000).await;
    let keys = keys(50);
    set_all(&cluster, 0, &keys, "v").await;
    delete_all(&cluster, 1, &keys[..40]).await;
    let expiring = keys[40..].iter().map(|key| set_until(&cluster, key, 100)).collect();
    assert!(cluster.batch(0, expiring).await.iter().all(ClientReply::is_done));
    cluster.sleep_ms(1_000).await;
    assert_eq!(tombstones(&cluster), [50; 3]);

    cluster.sleep_ms(TOMBSTONE_LIFE_MS - 1_100).await;
    assert_eq!(tombstones(&cluster), [50; 3], "their life is not over");
    cluster.wait_until("all have gone", |cluster| tombstones(cluster) == [0; 3]).await;

    assert!(cluster.elapsed_ms() < 30_000, "{}", cluster.elapsed_ms());
    for node in cluster.indices() {
        assert_eq!(cluster.node(node).replica().store.counts().keys, 0);
        assert_eq!(cluster.get(node, "k1").await, ClientReply::nil());
    }
}

/// Node 2 is cut off during the deletes and until all hints have expired, and still holds the old values.
#[tokio::test(start_paused = true)]
async fn deleted_keys_do_not_come_back_with_a_replica_that_was_away() {
    let cluster = short_lived().start().await;
    let keys = keys(50);
    set_all(&cluster, 0, &keys, "v").await;
    cluster.isolate(2);
    cluster.until_unlinked(2).await;
    delete_all(&cluster, 0, &keys).await;
    cluster.sleep_ms(10 * TOMBSTONE_LIFE_MS).await;
    assert_eq!(tombstones(&cluster)[..2], [50; 2], "one replica may still have what they stand against");

    cluster.network.heal_all();
    cluster.until_linked().await;
    until_equal(&cluster, &keys).await;
    assert_eq!(cluster.value_at(2, "k1"), None);
    cluster.wait_until("all have gone", |cluster| tombstones(cluster) == [0; 3]).await;
    cluster.sleep_ms(30_000).await;

    for node in cluster.indices() {
        assert_eq!(cluster.node(node).replica().store.counts().keys, 0, "nothing has come back at node {node}");
    }
}

/// A restarted node fetches tombstones with all the rest. They must not be copied from node to node for ever.
#[tokio::test(start_paused = true)]
async fn tombstones_are_not_copied_from_node_to_node() {
    let cluster = Setup::new(3, (3, 2, 2))
        .without_early_drop()
        .with(|config| (config.hint_ttl_ms, config.max_clock_drift_ms) = (1_000, 1_000))
        .start()
        .await;
    let keys = keys(20);
    set_all(&cluster, 0, &keys, "v").await;
    delete_all(&cluster, 0, &keys).await;
    cluster.sleep_ms(5_000).await;
    cluster.start(1);
    cluster.until_in_sync().await;
    assert_eq!(tombstones(&cluster)[1], 20);

    // The other nodes delete theirs first. Reads must not bring them back there.
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(20) {
        for node in cluster.indices() {
            assert_eq!(cluster.get(node, "k1").await, ClientReply::nil());
        }
        cluster.sleep_ms(500).await;
    }

    assert_eq!(tombstones(&cluster), [0; 3]);
}

/// A write arrives later than any message is allowed to, after its tombstone was deleted.
#[tokio::test(start_paused = true)]
async fn a_message_that_is_far_too_late_brings_nothing_back() {
    let cluster = short_lived().start().await;
    let late = next_version(&cluster, 1);
    assert!(cluster.set(0, "k", "v").await.is_done());
    assert_eq!(cluster.delete(0, "k").await, ClientReply::Done { existed: true });
    cluster.wait_until("it has gone", |cluster| tombstones(cluster) == [0; 3]).await;

    let (key, value, expires_at) = (b"k".as_slice(), Some(b"late".as_slice()), None);
    for node in cluster.indices() {
        cluster.deliver(1, node, PeerRequest::Write { record: Record { key, value, expires_at }, version: late });
        cluster.deliver(
            1,
            node,
            PeerRequest::Copy { record: Record::new(key, value.map(Payload::string), expires_at), version: late },
        );
        assert_eq!(cluster.get(node, "k").await, ClientReply::nil());
    }
    assert!(cluster.set(2, "k", "recreated").await.is_done());
    for node in cluster.indices() {
        assert_eq!(cluster.get(node, "k").await, ClientReply::value("recreated"));
    }
}

/// What a key may hold in the end: the last acknowledged write, or a later one of unknown outcome.
#[derive(Default)]
struct Expected {
    last: Option<String>,
    unknown: Vec<Option<String>>,
}

/// Keys are written and deleted while nodes are cut off or restart, for longer and shorter than tombstones live. However that
/// interleaves with tombstone GC, no key comes back, none is lost, and in the end no tombstone is left.
#[tokio::test(start_paused = true)]
async fn no_deleted_key_comes_back_however_outages_and_tombstone_gc_interleave() {
    for seed in 0..4 {
        let mut rng = SeededRng::new(seed);
        let (nodes, quorum) = rng.pick(&[(3, (3, 2, 1)), (3, (3, 2, 2)), (4, (3, 2, 1)), (4, (4, 3, 1))]);
        let setup = Setup::new(nodes, quorum).seed(seed);
        let setup = if seed % 2 == 0 { setup } else { setup.without_early_drop() };
        let cluster =
            setup.with(|config| (config.hint_ttl_ms, config.max_clock_drift_ms) = (1_000, 1_000)).start().await;
        let mut expected: Vec<(String, Expected)> =
            keys(12).into_iter().map(|key| (key, Expected::default())).collect();
        for outage in 0..6 {
            let unavailable = begin_outage(&cluster, &mut rng).await;
            for step in 0..20 {
                write_something(&cluster, &mut rng, 100 * outage + step, &mut expected).await;
                cluster.sleep_ms(rng.within(0..100)).await;
            }
            cluster.sleep_ms(rng.pick(&[0, 3 * TOMBSTONE_LIFE_MS])).await;
            if !cluster.is_running(unavailable) {
                cluster.start(unavailable);
            }
            cluster.network.heal_all();
            cluster.until_in_sync().await;
            cluster.sleep_ms(CONVERGENCE_MAX.as_secs() * 1000).await;
            assert_as_expected(&cluster, &expected, seed);
        }
        cluster.sleep_ms(8 * TOMBSTONE_LIFE_MS).await;
        assert_as_expected(&cluster, &expected, seed);
        assert_eq!(tombstones(&cluster).iter().sum::<usize>(), 0, "seed {seed}");
    }
}

async fn write_something(cluster: &TestCluster, rng: &mut SeededRng, step: usize, expected: &mut [(String, Expected)]) {
    let at = rng.index(expected.len());
    let (key, expected) = &mut expected[at];
    let value = (!rng.happens(60)).then(|| format!("v{step}"));
    let node = rng.pick(&cluster.running());
    let reply = match &value {
        Some(value) => cluster.set(node, key, value).await,
        None => cluster.delete(node, key).await,
    };
    match reply {
        ClientReply::Done { .. } => *expected = Expected { last: value, unknown: Vec::new() },
        ClientReply::NotWritten(_) | ClientReply::Reverted(_) => {}
        _ => expected.unknown.push(value),
    }
}

/// Cuts off, crashes or restarts a node. Returns its index.
async fn begin_outage(cluster: &TestCluster, rng: &mut SeededRng) -> usize {
    let node = rng.index(cluster.config.nodes.len());
    match rng.within(0..8) {
        0 => cluster.crash(node),
        1 => cluster.start(node),
        _ => cluster.isolate(node),
    }
    if rng.happens(70) {
        cluster.sleep_ms(500).await;
    }
    node
}

fn assert_as_expected(cluster: &TestCluster, expected: &[(String, Expected)], seed: u64) {
    for (key, Expected { last, unknown }) in expected {
        let replicas = cluster.replicas_of(key);
        let shown: Vec<_> = replicas.iter().map(|&node| cluster.value_at(node, key)).collect();
        assert!(shown.iter().all(|value| value == &shown[0]), "seed {seed}: {key} differs: {shown:?}");
        let is_possible = &shown[0] == last || unknown.contains(&shown[0]);
        assert!(is_possible, "seed {seed}: {key} is {:?} instead of {last:?} or {unknown:?}", shown[0]);
    }
}

fn tombstones(cluster: &TestCluster) -> Vec<usize> {
    cluster.running().into_iter().map(|node| cluster.node(node).replica().store.counts().tombstones).collect()
}
