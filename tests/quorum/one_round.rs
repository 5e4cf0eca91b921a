//! Updates in one round: how long they take, and what happens when they meet.

use std::sync::atomic::Ordering;

use super::updates::sum_of;
use super::*;
use crate::support::cluster::transfers::{OPEN_TRANSFER, TRANSFER, total_of};
use crate::support::rng::SeededRng;

const DELAY: Duration = Duration::from_millis(10);

async fn with_delays(setup: Setup) -> Arc<TestCluster> {
    let cluster = setup.without_anti_entropy().start().await;
    for (from, to) in cluster.indices().flat_map(|from| cluster.indices().map(move |to| (from, to))) {
        cluster.network.set_delay(index(from), index(to), DELAY);
    }
    cluster
}

pub(super) async fn with_default_timeout(setup: Setup) -> Arc<TestCluster> {
    with_delays(setup.with(|config| config.request_timeout_ms = 1000)).await
}

/// The reply to a command, and how many round trips it has taken.
pub(super) async fn timed(cluster: &TestCluster, node: usize, command: &str) -> (ClientReply, u128) {
    let began = Instant::now();
    (cluster.call(node, command).await, began.elapsed().as_millis() / (2 * DELAY).as_millis())
}

/// How many updates have taken one round, and how many have fallen back.
pub(super) fn counts(cluster: &TestCluster) -> (u64, u64) {
    cluster.indices().map(|node| cluster.node(node)).fold((0, 0), |(done, refused), node| {
        let counters = &node.replica().convergence;
        (
            done + counters.one_round_updates.load(Ordering::Relaxed),
            refused + counters.one_round_fallbacks.load(Ordering::Relaxed),
        )
    })
}

#[tokio::test(start_paused = true)]
async fn an_update_takes_one_round_trip_at_any_replica_and_two_elsewhere() {
    let cluster = with_delays(Setup::new(4, (3, 2, 1))).await;
    let key = cluster.key_on(&[0, 1, 2]);
    for (node, round_trips) in [1, 1, 1, 2].into_iter().enumerate() {
        let sum = ClientReply::value(&format!(":{}", node + 1));
        assert_eq!(timed(&cluster, node, &format!("INCR {key}")).await, (sum, round_trips));
        let version = cluster.version_at(0, &key);
        assert_eq!(timed(&cluster, node, &format!("SETNX {key} v")).await, (ClientReply::value(":0"), round_trips));
        assert_eq!(cluster.version_at(0, &key), version, "nothing is written");
    }
    assert_eq!(counts(&cluster), (8, 0));
}

#[tokio::test(start_paused = true)]
async fn larger_quorums_keep_two_rounds() {
    for setup in [Setup::new(3, (3, 3, 1)), Setup::new(5, (5, 3, 3))] {
        let cluster = setup.start().await;
        assert_eq!(cluster.call(0, "INCR k").await, ClientReply::value(":1"));
        assert_eq!(counts(&cluster), (0, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn an_update_does_not_wait_for_a_preferred_proposer_that_hangs() {
    let cluster = with_delays(three()).await;
    let key = cluster.key_on(&[0, 1, 2]);
    cluster.network.freeze(index(0));
    assert_eq!(timed(&cluster, 1, &format!("INCR {key}")).await, (ClientReply::value(":1"), 1));
}

#[tokio::test(start_paused = true)]
async fn an_update_that_changes_nothing_asks_the_second_replica_if_the_first_hangs_or_is_behind() {
    for hangs in [true, false] {
        let cluster = with_default_timeout(three()).await;
        let key = cluster.key_on(&[0, 1, 2]);
        cluster.network.set_delay(index(1), index(0), 20 * DELAY);
        cluster.set(1, &key, "v").await;
        if hangs {
            cluster.network.freeze(index(0));
        }
        assert_eq!(timed(&cluster, 2, &format!("SETNX {key} w")).await, (ClientReply::value(":0"), 1));
        assert_eq!(counts(&cluster), (1, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_gets_two_updates_in_the_wrong_order_is_sent_the_last_one() {
    let cluster = with_delays(three()).await;
    cluster.network.set_delay(index(0), index(2), 6 * DELAY);
    cluster.call(0, "INCR k").await;
    assert_eq!(cluster.call(1, "INCR k").await, ClientReply::value(":2"));
    cluster.sleep_ms(100).await;
    assert_eq!(cluster.value_at(2, "k").as_deref(), Some("2"));
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_is_behind_answers_nothing_from_its_copy() {
    for (command, reply) in [("SETNX k 7", ":0"), ("DEL k", ":1"), ("INCR k", ":6")] {
        let cluster = with_delays(three()).await;
        cluster.network.set_delay(index(0), index(2), 4 * DELAY);
        cluster.set(0, "k", "5").await;
        assert_eq!(cluster.call(2, command).await, ClientReply::value(reply));
        assert_eq!(counts(&cluster), (0, 1));
    }
}

/// Clients of all nodes count on few keys and read them. The shares of refusals are those in `docs/internals/rounds.md`.
#[tokio::test(start_paused = true)]
async fn contention_fails_no_update_and_few_are_refused() {
    const CLIENTS: u64 = 12;
    const UPDATES: u64 = 200;
    for (keys, refused_percent_max) in [(1, 2), (100, 10), (10_000, 1)] {
        let cluster = with_default_timeout(three()).await;
        let mut clients = tokio::task::JoinSet::new();
        for (client, node) in (0..CLIENTS).zip((0..3).cycle()) {
            let (cluster, mut rng) = (Arc::clone(&cluster), SeededRng::new(client));
            clients.spawn(async move {
                let mut sums = Vec::new();
                for _ in 0..UPDATES {
                    cluster.sleep_ms(rng.within(0..20)).await;
                    let key = format!("k{}", rng.within(0..keys));
                    let reply = cluster.call(node, &format!("INCR {key}")).await;
                    let sum = sum_of(&reply).unwrap_or_else(|| panic!("{reply:?}"));
                    let read = cluster.get(node, &key).await;
                    assert!(
                        matches!(&read, ClientReply::Value(Some(read)) if sum <= read.parse().unwrap()),
                        "{read:?} after {sum}"
                    );
                    sums.push((key, sum));
                }
                sums
            });
        }
        let sums: std::collections::BTreeSet<_> = clients.join_all().await.into_iter().flatten().collect();
        assert_eq!(sums.len() as u64, CLIENTS * UPDATES, "each update has a sum of its own");
        let (done, refused) = counts(&cluster);
        assert!(
            100 * refused <= refused_percent_max * CLIENTS * UPDATES,
            "{keys} keys: {done} done, {refused} refused"
        );
    }
}

/// Clients of all nodes pipeline SETs of random keys for ten seconds. Returns how many series were refused, and how
/// many nodes have proposed some in the last two seconds.
async fn pipeline_at_all_nodes(cluster: &Arc<TestCluster>, depth: usize, keys: u64) -> (u64, usize) {
    let (refused_before, began) = (counts(cluster).1, Instant::now());
    let mut clients = tokio::task::JoinSet::new();
    for (client, node) in (0..6).zip((0..3).cycle()) {
        let (mut connection, mut rng) = (cluster.connect(node), SeededRng::new(client));
        clients.spawn(async move {
            while began.elapsed() < Duration::from_secs(10) {
                let sets: Vec<_> = (0..depth).map(|_| format!("SET user:{} v", rng.within(0..keys))).collect();
                let replies = connection.pipeline(&sets).await;
                assert!(replies.iter().all(|reply| reply.as_deref() == Some("+OK")), "{replies:?}");
            }
        });
    }
    let proposed = |node| cluster.node(node).replica().convergence.one_round_updates.load(Ordering::Relaxed);
    cluster.sleep_ms(8000).await;
    let before: Vec<_> = cluster.indices().map(proposed).collect();
    clients.join_all().await;
    (counts(cluster).1 - refused_before, cluster.indices().filter(|&node| proposed(node) > before[node]).count())
}

#[tokio::test(start_paused = true)]
async fn long_pipelines_have_one_proposer_only_while_they_keep_meeting() {
    let cluster = with_default_timeout(Setup::new(3, (3, 2, 2))).await;
    let (refused, proposers) = pipeline_at_all_nodes(&cluster, 40, 10_000).await;
    assert!(refused < 40 && proposers == 1, "{refused} refusals, {proposers} proposers");
    assert_eq!(pipeline_at_all_nodes(&cluster, 10, 1_000_000).await.1, 3);
}

#[tokio::test(start_paused = true)]
async fn a_large_collection_that_all_nodes_change_has_one_proposer() {
    let cluster = with_default_timeout(three()).await;
    let key = cluster.key_on(&[0, 1, 2]);
    cluster.call(0, &format!("RPUSH {key}{}", " element".repeat(2000))).await;
    let push = format!("RPUSH {key} e");
    assert_eq!(timed(&cluster, 0, &push).await, (ClientReply::value(":2001"), 1));
    let done = counts(&cluster).0;
    assert_eq!(timed(&cluster, 1, &format!("LSET {key} 0 first")).await, (ClientReply::value("+OK"), 2));
    assert_eq!(counts(&cluster).0, done + 1, "it is forwarded, and then takes one round");
    let push_at = async |node: usize| {
        for _ in 0..20 {
            let reply = cluster.call(node, &push).await;
            assert!(sum_of(&reply).is_some(), "{reply:?}");
            assert_eq!(cluster.version_at(node, &key).unwrap().node(), index(0));
            cluster.sleep_ms(90 + 10 * node as u64).await;
        }
    };
    tokio::join!(push_at(0), push_at(1), push_at(2));
    assert_eq!(cluster.call(1, &push).await, ClientReply::value(":2062"));
}

#[tokio::test(start_paused = true)]
async fn updates_of_several_keys_take_one_round_trip_at_any_replica() {
    let cluster = with_delays(three()).await;
    cluster.call(0, "RPUSH low 1 2 3").await;
    for node in cluster.indices() {
        for command in [
            format!("{TRANSFER} a b 1"),
            format!("{OPEN_TRANSFER} a b 1"),
            total_of("a b"),
            "BLPOP high low 0".to_owned(),
        ] {
            let (reply, round_trips) = timed(&cluster, node, &command).await;
            assert!(
                matches!(reply, ClientReply::Value(Some(_))) && round_trips == 1,
                "{command}: {reply:?}, {round_trips}"
            );
        }
    }
    assert_eq!(counts(&cluster), (13, 0));
}

#[tokio::test(start_paused = true)]
async fn a_distributed_transaction_replies_before_its_cleanup() {
    let cluster = with_delays(Setup::new(5, (3, 2, 1))).await;
    let [near, far] = [[0, 1, 2], [2, 3, 4]].map(|nodes| cluster.key_kept_by(&nodes));
    assert_eq!(timed(&cluster, 1, &format!("{TRANSFER} {near} {far} 1")).await, (ClientReply::value(":0"), 3));
    cluster.sleep_ms(35).await;
    assert!(cluster.indices().all(|node| !cluster.node(node).replica().store.has_intents()));
}

/// Without hints, only two rounds can bring it the base.
#[tokio::test(start_paused = true)]
async fn a_replica_that_has_missed_a_write_of_busy_keys_gets_the_later_ones() {
    let cluster = with_delays(three().hint_bytes_max(0)).await;
    let transfer = format!("{TRANSFER} a b 1");
    cluster.isolate(2);
    cluster.until_unlinked(2).await;
    cluster.call(0, &transfer).await;
    cluster.network.heal_all();
    cluster.until_linked().await;
    for _ in 0..4 {
        cluster.call(0, &transfer).await;
    }
    assert_eq!(timed(&cluster, 0, &transfer).await.1, 1);
    assert_eq!(cluster.value_at(2, "b").as_deref(), Some("6"));
}
