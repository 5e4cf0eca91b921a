//! More work than a cluster can do at once makes clients wait, and nothing else.

use std::collections::BTreeMap;

use bytes::BytesMut;
use ringkv::codec::{DecodeLimits, RequestDecoder};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::codec::Decoder;

use ringkv::peer::TransactionRequest;

use super::*;
use crate::support::cluster::index;

fn delay_all(cluster: &TestCluster, millis: u64) {
    for from in cluster.indices() {
        for to in cluster.indices() {
            cluster.network.set_delay(index(from), index(to), Duration::from_millis(millis));
        }
    }
}

async fn throttled_clients(cluster: &TestCluster) -> usize {
    let ClientReply::Value(Some(info)) = cluster.call(0, "INFO clients").await else { panic!("INFO has failed") };
    info.lines().find_map(|line| line.strip_prefix("throttled_clients:")).unwrap().parse().unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_burst_waits_before_it_begins_and_a_single_command_passes_it() {
    let cluster = three().start().await;
    delay_all(&cluster, 5);
    let burst = |client| {
        let cluster = Arc::clone(&cluster);
        let commands: Vec<String> = (0..40).map(|key| format!("MSETNX a{client}:{key} 1 b{client}:{key} 1")).collect();
        tokio::spawn(async move { cluster.call_all(0, &commands).await })
    };
    let clients: Vec<_> = (0..50).map(burst).collect();
    cluster.sleep_ms(1).await;
    assert!(cluster.node(0).replica().store.undecided_transactions().len() <= 200);
    assert!(cluster.call(0, "SET other v").await.of_write().is_done());
    assert_eq!(cluster.call(0, "INCR counter").await, ClientReply::value(":1"));
    assert!(throttled_clients(&cluster).await >= 25);
    for client in clients {
        assert_eq!(client.await.unwrap(), vec![ClientReply::value(":1"); 40]);
    }
    assert_eq!(throttled_clients(&cluster).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_long_pipeline_of_transactions_begins_with_a_short_batch() {
    let cluster = three().start().await;
    delay_all(&cluster, 5);
    let commands: Vec<String> = (0..500).map(|key| format!("MSETNX a{key} 1 b{key} 1")).collect();
    let mut client = cluster.connect(0);
    client.send(&commands);
    cluster.sleep_ms(1).await;
    let begun = cluster.node(0).replica().store.undecided_transactions().len();
    assert!((1..=64).contains(&begun), "{begun}");
    for _ in &commands {
        assert_eq!(ClientReply::of(client.reply().await), ClientReply::value(":1"));
    }
}

/// A script that lists keys begins a group of its own, so each takes its own round trips.
#[tokio::test(start_paused = true)]
async fn updates_do_not_time_out_in_a_queue_that_advances() {
    const CLIENTS: usize = 150;
    let cluster = three().start().await;
    delay_all(&cluster, 5);
    let script = r#"EVAL "redis.call('DBSIZE') redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])" 2 a b"#;
    let call = |client| {
        let cluster = Arc::clone(&cluster);
        tokio::spawn(async move { cluster.call(client % 3, script).await })
    };
    let began = tokio::time::Instant::now();
    for client in (0..CLIENTS).map(call).collect::<Vec<_>>() {
        let reply = client.await.unwrap();
        assert!(matches!(reply, ClientReply::Value(_)), "{reply:?}");
    }
    assert!(began.elapsed() > 10 * cluster.config.request_timeout(), "the queue was long");
    assert_eq!(cluster.call(0, "INCRBY b 0").await, ClientReply::value(&format!(":{CLIENTS}")));
}

#[tokio::test(start_paused = true)]
async fn no_message_but_the_commit_record_has_all_bytes_of_a_transaction() {
    let cluster = three().start().await;
    cluster.indices().for_each(|node| cluster.delay(node, &[0, 1, 2], 1));
    // What leaves at one time does not wait for a reply.
    let sent = Arc::new(std::sync::Mutex::new((BTreeMap::<Instant, usize>::new(), 0)));
    let seen = Arc::clone(&sent);
    cluster.network.watch(move |requests| {
        let (bytes_by_time, commit_records) = &mut *seen.lock().unwrap();
        let mut decoder = RequestDecoder::new(DecodeLimits::between_nodes());
        let mut requests = BytesMut::from(requests);
        while let Some(decoded) = decoder.decode(&mut requests).unwrap() {
            let request = decoded.first();
            if request.arg(0) != b"RVALUE" {
                *bytes_by_time.entry(Instant::now()).or_default() += request.frame_len();
            } else if request.arg(1) == b"USE" {
                assert!(request.args().any(|word| String::from_utf8_lossy(word).contains("large:")));
                *commit_records += 1;
            }
        }
    });
    let value = "v".repeat(30_000);
    let sets = (0..200).map(|key| format!("SET k{key} {value}"));
    assert!(matches!(cluster.connect(1).transaction(sets).await, ClientReply::Value(_)));
    let script = r#"EVAL "for i = 1, 200 do redis.call('SETRANGE', 's' .. i, 29999, 'v') end return 1" 1 s1"#;
    assert_eq!(cluster.call(1, script).await, ClientReply::value(":1"));
    for key in ["k199", "s200"] {
        assert_eq!(cluster.call(2, &format!("STRLEN {key}")).await, ClientReply::value(":30000"));
    }
    let (bytes_by_time, commit_records) = &*sent.lock().unwrap();
    assert_eq!(*commit_records, 4);
    assert!(bytes_by_time.values().all(|&bytes| bytes <= 2 << 20), "each peer gets 1 MiB at most: {bytes_by_time:?}");
}

/// The entry of a transaction names all its keys. The ledgers keep it while the fourth node does not answer.
#[tokio::test(start_paused = true)]
async fn a_read_that_writes_the_keys_of_a_transaction_back_sends_its_entry_once() {
    let cluster = Setup::new(4, (3, 2, 2)).hint_bytes_max(0).without_anti_entropy().start().await;
    let tag = cluster.key_on(&[0, 1, 2]);
    let keys: Vec<String> = (0..200).map(|number| format!("{{{tag}}}{number}")).collect();
    cluster.crash(3);
    cluster.isolate(2);
    cluster.until_unlinked(2).await;
    cluster.connect(0).transaction(keys.iter().map(|key| format!("SET {key} v"))).await;
    cluster.crash(1);
    cluster.network.heal_all();
    cluster.dial_all();
    cluster.wait_until("the replicas are linked", |cluster| cluster.is_linked(0, 2)).await;
    assert!(cluster.node(0).replica().store.ledger.bytes() > 0);
    assert_eq!(cluster.value_at(2, &keys[0]), None);

    let sent_bytes = Arc::new(std::sync::Mutex::new(0));
    let counted = Arc::clone(&sent_bytes);
    cluster.network.watch(move |requests| *counted.lock().unwrap() += requests.len());
    assert_eq!(cluster.call(0, &format!("EXISTS {}", keys.join(" "))).await, ClientReply::value(":200"));
    assert!(keys.iter().all(|key| cluster.value_at(2, key).is_some()));
    let sent_bytes = *sent_bytes.lock().unwrap();
    assert!(sent_bytes < 300 * keys.len(), "{sent_bytes}");
}

/// The keys of the transactions of node 0 that settle others, or that do not.
fn keys_in_flight(cluster: &TestCluster, settles: bool) -> usize {
    let intents = cluster.node(0).replica().store.undecided_transactions();
    intents
        .iter()
        .filter(|intent| intent.0.node() == index(0) && intent.1 == settles)
        .map(|(.., keys)| keys.len())
        .sum()
}

/// The throttle takes each for a small request, and would let them all begin.
#[tokio::test(start_paused = true)]
async fn scripts_that_find_many_keys_take_turns_and_a_single_command_passes_them() {
    for setup in [three(), three().with_two_rounds(), Setup::new(5, (3, 2, 1))] {
        let cluster = setup.start().await;
        delay_all(&cluster, 5);
        let tag = cluster.key_on(&[0, 1, 2]);
        let call = |client| {
            let cluster = Arc::clone(&cluster);
            let script = "local sum = 0 for i = 1, 400 do sum = sum + redis.call('INCR', ARGV[1] .. i) end return sum";
            let command = format!("EVAL \"{script}\" 1 {{{tag}}}{client} c{client}:");
            tokio::spawn(async move { cluster.call(0, &command).await })
        };
        let clients: Vec<_> = (0..50).map(call).collect();
        cluster.sleep_ms(1).await;
        assert_eq!(cluster.call(0, "INCR counter").await, ClientReply::value(":1"));
        assert!(throttled_clients(&cluster).await > 0);
        while !clients.iter().all(tokio::task::JoinHandle::is_finished) {
            assert!(keys_in_flight(&cluster, false) < 3000);
            cluster.sleep_ms(3).await;
        }
        for client in clients {
            assert_eq!(client.await.unwrap(), ClientReply::value(":400"));
        }
        assert_eq!(throttled_clients(&cluster).await, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn abandoned_transactions_of_many_keys_are_settled_a_few_at_a_time() {
    let cluster = three().start().await;
    delay_all(&cluster, 5);
    for transaction in 0..20 {
        let ballot = cluster.next_version(2);
        let names: Vec<String> = (0..400).map(|key| format!("{transaction}:{key}")).collect();
        for node in [0, 1] {
            let keys = names.iter().map(String::as_bytes).collect();
            cluster.deliver(
                2,
                node,
                PeerRequest::Transaction(TransactionRequest::Begin { ballot, settles: false, keys }),
            );
        }
    }
    let is_settled = |cluster: &TestCluster| {
        assert!(keys_in_flight(cluster, true) <= 1200);
        cluster.indices().all(|node| !cluster.node(node).replica().store.has_intents())
    };
    cluster.wait_until("no intent is left", is_settled).await;
}
