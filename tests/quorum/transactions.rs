//! Updates of several keys: all of their writes take effect, or none, whoever dies meanwhile.

use ringkv::peer::{OmittedValues, Payload, TransactionRequest, TransactionWrite, UpdateRequest};
use ringkv::record::Record;
use ringkv::version::Version;

use super::support::cluster::members::recover;
use super::support::cluster::transfers::{TRANSFER, total_of};
use super::support::rng::SeededRng;
use super::*;

const ACCOUNTS: [&str; 2] = ["a", "b"];

pub(super) fn next_version(cluster: &TestCluster, node: usize) -> Version {
    let replica = cluster.node(node);
    let replica = replica.replica();
    Version::new(replica.clock.tick(replica.wall.now()), index(node), replica.incarnation())
}

async fn total(cluster: &TestCluster, node: usize) -> ClientReply {
    cluster.call(node, &total_of("a b")).await
}

#[tokio::test(start_paused = true)]
async fn keys_of_several_slots_change_together_at_any_node() {
    let cluster = three().start().await;
    for node in cluster.indices() {
        assert_eq!(cluster.call(node, &format!("{TRANSFER} a b 5")).await, ClientReply::value(":0"));
    }
    cluster.sleep_ms(100).await;
    for node in cluster.indices() {
        let balances = ACCOUNTS.map(|account| cluster.value_at(node, account));
        assert_eq!(balances, [Some("-15".to_owned()), Some("15".to_owned())], "node {node}");
        assert_eq!(total(&cluster, node).await, ClientReply::value(":0"));
    }
}

/// Node 0 has prepared a transfer at two nodes, and dies when only some of them have its writes.
#[tokio::test(start_paused = true)]
async fn what_a_dead_proposer_has_left_is_settled_as_a_whole() {
    for written_at in [vec![], vec![1], vec![2], vec![1, 2]] {
        let cluster = three().start().await;
        cluster.call(0, &format!("{TRANSFER} a b 5")).await;
        cluster.sleep_ms(100).await;
        let base = ACCOUNTS.map(|account| cluster.version_at(1, account).unwrap());
        let ballot = next_version(&cluster, 0);
        for node in [1, 2] {
            let keys = ACCOUNTS.map(str::as_bytes).to_vec();
            let begin = TransactionRequest::Begin { ballot, settles: false, keys };
            cluster.deliver(0, node, PeerRequest::Transaction(begin));
            for key in ACCOUNTS.map(str::as_bytes) {
                let prepare =
                    UpdateRequest::Prepare { key, ballot, force: true, omitted: OmittedValues::Trees, oldest_id: None };
                cluster.deliver(0, node, PeerRequest::Update(prepare));
            }
        }
        for &node in &written_at {
            let write = |(account, value): (usize, &'static [u8])| TransactionWrite {
                record: Record::new(ACCOUNTS[account].as_bytes(), Some(Payload::string(value)), None),
                base: base[account],
            };
            let writes = [(0, b"-90".as_slice()), (1, b"90")].map(write).to_vec();
            cluster.deliver(
                0,
                node,
                PeerRequest::Transaction(TransactionRequest::Accept { ballot, writes, entry: &[] }),
            );
        }
        cluster.crash(0);
        cluster.sleep_ms(300).await;

        for node in [1, 2] {
            assert_eq!(total(&cluster, node).await, ClientReply::value(":0"), "written at {written_at:?}");
        }
        let balance = cluster.call(1, "INCRBY a 0").await;
        let expected: &[ClientReply] = match written_at.len() {
            0 => &[ClientReply::value(":-5")],
            1 => &[ClientReply::value(":-5"), ClientReply::value(":-90")],
            _ => &[ClientReply::value(":-90")],
        };
        assert!(expected.contains(&balance), "written at {written_at:?}: {balance:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_that_changes_more_than_a_large_transaction_may_is_refused_without_an_effect() {
    let cluster = three().with(|config| config.request_timeout_ms = 40).start().await;
    assert_eq!(cluster.call(0, "CONFIG SET transaction-bytes-max 8mb").await, ClientReply::value("+OK"));
    let value = "v".repeat(9000);
    for command in ["MSET", "MSETNX"] {
        for prefix in ["apart", "{t}"] {
            let pairs: Vec<String> = (0..1001).map(|key| format!("{prefix}{key} {value}")).collect();
            let refusal = format!("{:?}", cluster.call(0, &format!("{command} {}", pairs.join(" "))).await);
            assert!(refusal.contains("may change 8 MiB at most"), "{command} {prefix}: {refusal}");
            assert_eq!(cluster.call(1, "DBSIZE").await, ClientReply::value(":0"), "{command} {prefix}");
        }
    }
    assert_eq!(cluster.call(1, "INCR apart0").await, ClientReply::value(":1"), "the keys are free");
}

#[tokio::test(start_paused = true)]
async fn an_mset_needs_the_quorum_of_the_cluster_even_if_its_connection_has_chosen_less() {
    let cluster = three().start().await;
    for node in [1, 2] {
        cluster.crash(node);
        cluster.until_unlinked(node).await;
    }
    let mut client = cluster.connect(0);
    assert_eq!(client.last_reply(&["QUORUM WRITE 1", "MSET a 1"]).await, "+OK");
    assert!(matches!(client.call("MSET a 2 b 2").await, ClientReply::NotWritten(_)));
    assert_eq!(cluster.value_at(0, "a").as_deref(), Some("1"));
    assert_eq!(cluster.value_at(0, "b"), None);
}

#[tokio::test(start_paused = true)]
async fn a_single_node_that_has_begun_a_change_writes_more_keys_than_fit_into_a_message() {
    let cluster = Setup::new(1, (1, 1, 1)).with(|config| config.request_timeout_ms = 40).start().await;
    cluster.node(0).replica().topology.require_permits();
    let keys: Vec<String> = (0..5000).map(|key| key.to_string()).collect();
    assert_eq!(cluster.call(0, &format!("MSET {} v", keys.join(" v "))).await, ClientReply::value("+OK"));
    assert_eq!(cluster.call(0, &format!("DEL {}", keys.join(" "))).await, ClientReply::value(":5000"));
}

#[tokio::test(start_paused = true)]
async fn a_transaction_that_cannot_travel_in_parts_is_refused_with_the_remedy_and_locks_no_key() {
    let keys: Vec<String> = (0..1001).map(|key| key.to_string()).collect();
    let cluster = Setup::new(3, (3, 1, 3)).with(|config| config.request_timeout_ms = 40).start().await;
    let refusal = format!("{:?}", cluster.call(0, &total_of(&keys.join(" "))).await);
    assert!(refusal.contains("more than 1000 keys") && refusal.contains("make write_quorum"), "{refusal}");
    assert_eq!(total(&cluster, 0).await, ClientReply::value(":0"));
}

#[tokio::test(start_paused = true)]
async fn flushall_at_any_step_of_a_transaction_takes_all_of_it_or_nothing() {
    for nodes in [3, 5] {
        let (cluster, mut rng) = (Setup::new(nodes, (3, 2, 2)).start().await, SeededRng::new(7));
        let (from, first) = ("a", cluster.replicas_of("a")[0]);
        let is_elsewhere = |key: &String| nodes == 3 || !cluster.replicas_of(key).contains(&first);
        let to = (0..100).map(|number| format!("b{number}")).find(is_elsewhere).unwrap();
        let transfer = format!("{TRANSFER} {from} {to} 5");
        for round in 0..60 {
            for (one, other) in cluster.indices().flat_map(|one| cluster.indices().map(move |other| (one, other))) {
                cluster.network.set_delay(index(one), index(other), rng.millis(0..8));
            }
            let [proposer, flusher] = [(); 2].map(|()| rng.index(nodes.into()));
            let transfers =
                async { [cluster.call(proposer, &transfer).await, cluster.call(proposer, &transfer).await] };
            let flush = async {
                cluster.sleep_ms(rng.within(0..50)).await;
                cluster.flush(flusher).await
            };
            let (replies, flushed) = tokio::join!(transfers, flush);
            assert!(flushed.is_done(), "{flushed:?}");
            cluster.sleep_ms(600).await;
            let total = cluster.call(0, &total_of(&format!("{from} {to}"))).await;
            assert_eq!(total, ClientReply::value(":0"), "{nodes} nodes, round {round}: {replies:?}");
        }
    }
}

/// Node 1 could promise but not acknowledge, and node 2 is away.
#[tokio::test(start_paused = true)]
async fn a_transaction_that_a_hung_disk_leaves_undecided_is_not_settled_over_and_over() {
    let cluster = Setup { disks: Some(ringkv::config::AppendFsync::Always), ..three() }.start().await;
    let transfer = format!("{TRANSFER} a b 1");
    cluster.isolate(2);
    cluster.until_unlinked(2).await;
    cluster.set_disk_hangs(1, true);
    cluster.sleep_ms(3_000).await;
    assert!(matches!(cluster.call(0, &transfer).await, ClientReply::NotWritten(_)));

    let abandoned = next_version(&cluster, 0);
    let keys = ACCOUNTS.map(str::as_bytes).into();
    cluster.deliver(
        0,
        0,
        PeerRequest::Transaction(TransactionRequest::Begin { ballot: abandoned, settles: false, keys }),
    );
    cluster.sleep_ms(10_000).await;
    let intents = |node| cluster.node(node).replica().store.undecided_transactions().len();
    assert!(intents(0) <= 2 && intents(1) <= 1, "{} and {} intents", intents(0), intents(1));

    cluster.repair_disks().await;
    cluster.wait_until("it is settled", |_| intents(0) + intents(1) == 0).await;
    assert_eq!(cluster.call(0, &transfer).await, ClientReply::value(":0"));
}

/// Five nodes, of which 3 and 4 die during a transaction of a key on the other three and one on these `replicas`.
async fn two_of_five_die_during_a_transaction(replicas: &[usize]) -> (Arc<TestCluster>, String, String) {
    let cluster = Setup::new(5, (3, 2, 2)).start().await;
    // The commit record is kept with the first key of which the proposer has a copy.
    let (live, lost) = (format!("z{{{}}}", cluster.key_kept_by(&[0, 1, 2])), cluster.key_kept_by(replicas));
    cluster.interrupt_transaction([&live, &lost], &[3, 4]).await;
    for node in [3, 4] {
        cluster.crash(node);
    }
    cluster.sleep_ms(2_000).await;
    (cluster, live, lost)
}

#[tokio::test(start_paused = true)]
async fn keys_whose_replicas_and_commit_record_live_are_released() {
    let (cluster, live, lost) = two_of_five_die_during_a_transaction(&[2, 3, 4]).await;
    assert_eq!(cluster.call(1, &format!("SET {live} later GET")).await, ClientReply::value("new"));
    assert!(cluster.set(2, &live, "latest").await.is_done());

    cluster.change(recover(&[3, 4])).await;
    cluster.sleep_ms(2_000).await;
    assert_eq!([cluster.get(0, &live).await, cluster.get(0, &lost).await], ["latest", "new"].map(ClientReply::value));
    assert!((0..3).all(|node| cluster.node(node).replica().store.undecided_transactions().is_empty()));
}

#[tokio::test(start_paused = true)]
async fn requests_on_keys_that_stay_locked_name_the_dead_nodes_and_the_remedy() {
    let (cluster, live, lost) = two_of_five_die_during_a_transaction(&[0, 3, 4]).await;
    let replies = [
        cluster.call(1, &format!("APPEND {live} x")).await,
        cluster.set(1, &live, "v").await,
        cluster.get(1, &live).await,
    ];
    for reply in replies {
        let (ClientReply::Reverted(error) | ClientReply::ReadFailed(error)) = &reply else { panic!("{reply:?}") };
        assert!(error.contains("ringkv recover --dead node-4,node-5"), "{error}");
    }

    cluster.change(recover(&[3, 4])).await;
    cluster.sleep_ms(2_000).await;
    assert_eq!(cluster.get(1, &live).await, cluster.get(1, &lost).await, "all of the transaction or nothing");
    assert!(cluster.set(1, &live, "v").await.is_done());
}
