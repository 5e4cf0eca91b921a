//! What reads cost with R = 2, and writes of many keys.

use std::sync::Mutex;

use bytes::BytesMut;
use ringkv::codec::{DecodeLimits, LARGE_BULK_BYTES, RequestDecoder};
use ringkv::peer::{PeerRequest, Step, TransactionRequest, UpdateRequest};
use tokio_util::codec::Decoder;

use super::*;
use crate::support::cluster::transfers::TRANSFER;

const ROUND_TRIP_MS: u64 = 20;

async fn distant_nodes(nodes: u16) -> Arc<TestCluster> {
    let cluster = Setup::new(nodes, (3, 2, 2)).start().await;
    let all: Vec<_> = cluster.indices().collect();
    cluster.indices().for_each(|node| cluster.delay(node, &all, ROUND_TRIP_MS / 2));
    cluster
}

async fn round_trips<T>(cluster: &TestCluster, request: impl Future<Output = T>) -> (u64, T) {
    let began_ms = cluster.elapsed_ms();
    let reply = request.await;
    ((cluster.elapsed_ms() - began_ms) / ROUND_TRIP_MS, reply)
}

/// A client of each node moves an amount between two keys, again and again.
fn keep_transferring(cluster: &TestCluster, keys: &str) {
    for node in cluster.indices() {
        let (mut client, transfer) = (cluster.connect(node), format!("{TRANSFER} {keys} 1"));
        tokio::spawn(async move { while client.call(&transfer).await == ClientReply::value(":0") {} });
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_takes_one_round_trip_and_one_of_several_keys_at_most_two() {
    for (nodes, round_trips_max) in [(3, 1), (5, 2)] {
        let cluster = distant_nodes(nodes).await;
        assert_eq!(cluster.call(0, "MSET a 1 b 1 c 1").await, ClientReply::value("+OK"));
        cluster.sleep_ms(1_000).await;
        for node in cluster.indices() {
            assert_eq!(round_trips(&cluster, cluster.get(node, "a")).await, (1, ClientReply::value("1")));
            assert_eq!(round_trips(&cluster, cluster.get(node, "missing")).await, (1, ClientReply::nil()));
            let (taken, count) = round_trips(&cluster, cluster.call(node, "EXISTS a b c missing")).await;
            assert_eq!(count, ClientReply::value(":3"));
            assert!(taken <= round_trips_max, "{taken} at {nodes} nodes");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_reads_of_all_connections_share_one_message() {
    let cluster = distant_nodes(3).await;
    let checks = Arc::new(Mutex::new(0));
    let counted = Arc::clone(&checks);
    cluster
        .network
        .watch(move |sent| *counted.lock().unwrap() += String::from_utf8_lossy(sent).matches("RCHECK").count());
    let clients: Vec<_> = (0..20).map(|_| cluster.connect(0)).collect();
    clients.iter().enumerate().for_each(|(number, client)| client.send(&[format!("GET k{number}")]));
    for mut client in clients {
        assert_eq!(ClientReply::of(client.reply().await), ClientReply::nil());
    }
    assert_eq!(*checks.lock().unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_read_of_several_keys_does_not_starve_beside_busy_writers() {
    for nodes in [3, 5] {
        let cluster = distant_nodes(nodes).await;
        let last = usize::from(nodes) - 1;
        let keys = format!("{} {{{}}}to", cluster.key_on(&[0, 1, 2]), cluster.key_on(&[0, last - 1, last]));
        keep_transferring(&cluster, &keys);
        cluster.sleep_ms(1_000).await;
        let mut moved = Vec::new();
        for node in cluster.indices().cycle().take(20) {
            let (mut client, command) = (cluster.connect(node), [format!("MGET {keys}")]);
            let (taken, replies) = round_trips(&cluster, client.pipeline(&command)).await;
            let amounts: Vec<i64> = replies[0].as_ref().unwrap().lines().filter_map(|line| line.parse().ok()).collect();
            assert!(matches!(amounts[..], [from, to] if from == -to), "{replies:?}");
            assert!(taken <= 25, "{taken} round trips at {nodes} nodes");
            moved.push(amounts[1]);
        }
        assert!(moved[18] > moved[10], "the writers have stopped: {moved:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn thousands_of_keys_are_written_and_deleted_with_any_quorums() {
    let keys: Vec<_> = (0..3_000).map(|number| format!("k{number}")).collect();
    let (pairs, keys) = (keys.join(" v "), keys.join(" "));
    for (nodes, quorums, write_quorum) in [
        (1, (1, 1, 1), 1),
        (3, (1, 1, 1), 1),
        (3, (3, 1, 1), 1),
        (3, (3, 2, 1), 1),
        (3, (3, 2, 1), 3),
        (5, (3, 2, 2), 2),
    ] {
        let cluster = Setup::new(nodes, quorums).start().await;
        let commands = [
            format!("QUORUM WRITE {write_quorum}"),
            format!("MSET {pairs} v k0 last"),
            "GET k0".to_owned(),
            format!("EXISTS {keys}"),
            format!("DEL {keys} k0 missing"),
            format!("EXISTS {keys}"),
        ];
        let replies = cluster.connect(0).pipeline(&commands).await;
        let ends: Vec<_> = replies.iter().map(|reply| reply.as_ref().unwrap().lines().next_back().unwrap()).collect();
        assert_eq!(ends, ["+OK", "+OK", "last", ":3000", ":3000", ":0"], "{nodes} nodes, {quorums:?}, {write_quorum}");
    }
}

/// All at once, their working memory would cause `OOM` although the data fit.
#[tokio::test(start_paused = true)]
async fn writes_of_many_keys_take_turns_under_a_limit_of_memory() {
    const KEYS: usize = 7_500;
    let cluster = distant_nodes(3).await;
    cluster.indices().for_each(|node| cluster.node(node).local().memory.set_limit(16 << 20));
    let mut clients = tokio::task::JoinSet::new();
    for client in 0..5 {
        let pairs: Vec<_> = (0..KEYS).map(|number| format!("{client}:{number} v")).collect();
        let mut client = cluster.connect(0);
        clients.spawn(async move { client.call(&format!("MSET {}", pairs.join(" "))).await });
    }
    let mut most_keys = 0;
    while !clients.is_empty() {
        cluster.sleep_ms(ROUND_TRIP_MS / 2).await;
        let intents = cluster.node(0).replica().store.undecided_transactions();
        most_keys = most_keys.max(intents.iter().map(|(.., keys)| keys.len()).sum());
        while let Some(reply) = clients.try_join_next() {
            assert_eq!(reply.unwrap(), ClientReply::value("+OK"));
        }
    }
    assert!((KEYS..4 * KEYS).contains(&most_keys), "{most_keys} keys were in transactions at once");
}

/// The requests in the bytes of a message.
fn requests_in<T>(sent: &[u8], mut look_at: impl FnMut(PeerRequest<'_>) -> T) -> Vec<T> {
    let (mut decoder, mut bytes) = (RequestDecoder::new(DecodeLimits::between_nodes()), BytesMut::from(sent));
    let requests = std::iter::from_fn(|| decoder.decode(&mut bytes).unwrap());
    requests.filter_map(|decoded| PeerRequest::parse(&decoded.first()).ok().map(&mut look_at)).collect()
}

fn count_prepares(sent: &[u8]) -> usize {
    let is_prepare = |step: &&Step<'_>| matches!(step, Step::Update(UpdateRequest::Prepare { .. }));
    let prepares = requests_in(sent, |request| match request {
        PeerRequest::Steps(steps) => steps.as_slice().iter().filter(is_prepare).count(),
        request => usize::from(matches!(request, PeerRequest::Update(UpdateRequest::Prepare { .. }))),
    });
    prepares.into_iter().sum()
}

#[tokio::test(start_paused = true)]
async fn a_distributed_transaction_sends_each_replica_one_request_in_each_round() {
    let cluster = distant_nodes(5).await;
    // For each message with steps, how many requests of rounds it has.
    let counts = Arc::new(Mutex::new(Vec::new()));
    let noted = Arc::clone(&counts);
    cluster.network.watch(move |sent| {
        let of_rounds = requests_in(sent, |request| {
            usize::from(matches!(
                request,
                PeerRequest::Steps(_)
                    | PeerRequest::Transaction(TransactionRequest::Begin { .. })
                    | PeerRequest::Update(
                        UpdateRequest::Prepare { .. } | UpdateRequest::BaseRecord { .. } | UpdateRequest::Accept { .. }
                    )
            ))
        });
        noted.lock().unwrap().extend(Some(of_rounds.into_iter().sum::<usize>()).filter(|&count| count > 0));
    });
    let pairs: Vec<_> = (0..10).map(|number| format!("k{number} v")).collect();
    assert_eq!(cluster.call(0, &format!("MSET {}", pairs.join(" "))).await, ClientReply::value("+OK"));
    let counts = counts.lock().unwrap().clone();
    assert!(counts.len() >= 8 && counts.iter().all(|&count| count == 1), "{counts:?}");
}

#[tokio::test(start_paused = true)]
async fn long_strings_cost_a_distributed_transaction_no_further_round_trip() {
    let mut trips = Vec::new();
    for bytes in [1, 50 << 10] {
        let cluster = distant_nodes(5).await;
        let keys: Vec<_> = (0..8).map(|number| format!("k{number}")).collect();
        for key in &keys {
            cluster.call(0, &format!("SET {key} {}", "v".repeat(bytes))).await;
        }
        cluster.sleep_ms(1000).await;
        let reads: Vec<_> = (1..=keys.len()).map(|key| format!("#redis.call('get',KEYS[{key}])")).collect();
        let call = format!("EVAL return({}) {} {}", reads.join("+"), keys.len(), keys.join(" "));
        let (count, reply) = round_trips(&cluster, cluster.call(0, &call)).await;
        assert_eq!(reply, ClientReply::value(&format!(":{}", keys.len() * bytes)));
        trips.push(count);
    }
    assert!(trips[1] <= trips[0], "{trips:?}");
}

/// The reply to a step has only the summary of such a string.
#[tokio::test(start_paused = true)]
async fn a_distributed_transaction_reads_strings_that_need_transfers_of_their_own() {
    let cluster = distant_nodes(5).await;
    let (keys, bytes) = ((0..8).map(|number| format!("k{number}")).collect::<Vec<_>>(), LARGE_BULK_BYTES + 1);
    for key in &keys {
        cluster.call(0, &format!("SETRANGE {key} {} x", bytes - 1)).await;
    }
    for node in cluster.indices() {
        let appends: Vec<_> = (1..=keys.len()).map(|key| format!("redis.call('append',KEYS[{key}],'y')")).collect();
        let call = format!("EVAL return({}) {} {}", appends.join("+"), keys.len(), keys.join(" "));
        let expected = keys.len() * (bytes + node + 1);
        assert_eq!(cluster.call(node, &call).await, ClientReply::value(&format!(":{expected}")));
    }
}

/// In one message, a few of them would keep a replica from replying in time.
#[tokio::test(start_paused = true)]
async fn a_write_of_thousands_of_keys_travels_in_parts_whatever_the_timeout() {
    let cluster = Setup::new(3, (3, 2, 1)).with(|config| config.request_timeout_ms = 10_000).start().await;
    let longest = Arc::new(Mutex::new(0));
    let noted = Arc::clone(&longest);
    cluster.network.watch(move |sent| {
        let mut longest = noted.lock().unwrap();
        *longest = count_prepares(sent).max(*longest);
    });
    let pairs: Vec<_> = (0..2_000).map(|number| format!("k{number} v")).collect();
    assert_eq!(cluster.call(0, &format!("MSET {}", pairs.join(" "))).await, ClientReply::value("+OK"));
    assert_eq!(*longest.lock().unwrap(), 1024);
}
