//! How long clients wait when another node fails, and how long a node takes to stop. The tests of real processes cause the same
//! faults, but only simulated time can be bounded on any machine.

use super::*;

/// Writes, reads and deletes for four timeouts. Returns how long the requests have waited in all.
async fn waits_at(cluster: &TestCluster, node: usize) -> Duration {
    let mut client = cluster.connect(node);
    let mut waited = Duration::ZERO;
    for round in 0..40 {
        let key = format!("key:{node}:{round}");
        for (command, expected) in [
            (format!("SET {key} v"), ClientReply::value("+OK")),
            (format!("GET {key}"), ClientReply::value("v")),
            (format!("GET no-{key}"), ClientReply::nil()),
            (format!("DEL {key}"), ClientReply::value(":1")),
        ] {
            let began = Instant::now();
            assert_eq!(client.call(&command).await, expected, "{command}");
            waited += began.elapsed();
        }
        tokio::time::sleep(cluster.config.request_timeout() / 10).await;
    }
    waited
}

#[tokio::test(start_paused = true)]
async fn a_node_that_dies_hangs_or_is_cut_off_costs_clients_elsewhere_one_timeout_in_all() {
    let faults: [fn(&TestCluster); 5] = [
        |cluster| cluster.crash(2),
        |cluster| cluster.network.freeze(index(2)),
        |cluster| cluster.isolate(2),
        |cluster| cluster.network.cut(index(0), index(2)),
        |cluster| cluster.network.cut_one_way(index(2), index(0)),
    ];
    for (number, fault) in faults.into_iter().enumerate() {
        for read_quorum in [1, 2] {
            let cluster = Setup::new(3, (3, 2, read_quorum)).start().await;
            // The fault comes while the first writes are on their way.
            let (first, second, ()) = tokio::join!(waits_at(&cluster, 0), waits_at(&cluster, 1), async {
                tokio::task::yield_now().await;
                fault(&cluster);
            });
            let waited = first.max(second);
            assert!(waited <= cluster.config.request_timeout(), "fault {number}, R = {read_quorum}: {waited:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn without_its_quorum_a_write_is_refused_at_once() {
    let cluster = Setup::new(3, (3, 3, 1)).start().await;
    cluster.crash(2);
    cluster.until_unlinked(2).await;
    let began = Instant::now();
    for command in ["SET a 1", "MSET a 1 b 2", "DEL a"] {
        assert!(matches!(cluster.call(0, command).await, ClientReply::NotWritten(_)), "{command}");
        assert!(began.elapsed() < cluster.config.request_timeout() / 10, "{command}: {:?}", began.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_hangs_holds_up_a_publisher_once_and_no_subscriber() {
    let cluster = three().start().await;
    let mut subscribers = [0, 1, 2].map(|node| cluster.connect(node));
    for subscriber in &mut subscribers {
        subscriber.call("SUBSCRIBE news").await;
    }
    cluster.network.freeze(index(2));
    let (began, mut publisher) = (Instant::now(), cluster.connect(0));
    publisher.send(&["PUBLISH news text"]);
    assert!(subscribers[1].reply().await.unwrap().ends_with("text"));
    assert!(began.elapsed() <= cluster.config.request_timeout() / 10, "{:?}", began.elapsed());
    assert_eq!(publisher.reply().await.unwrap(), ":2");
    assert_eq!(publisher.last_reply(&["PUBLISH news text"]).await, ":2");
    assert!(began.elapsed() <= cluster.config.request_timeout(), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_node_stops_within_seconds_whatever_its_clients_and_peers_do() {
    let cluster = three().with(|config| config.request_timeout_ms = 60_000).start().await;
    let clients = [(); 3].map(|()| cluster.connect(0));
    cluster.network.freeze(index(1));
    cluster.network.freeze(index(2));
    // None of them reads its replies or closes its connection.
    for (client, command) in clients.iter().zip(["PING", "SET a 1", "INCR b"]) {
        client.send(&[command; 100]);
    }
    cluster.sleep_ms(1).await;
    let began = Instant::now();
    cluster.shut_down(0).await;
    assert!(began.elapsed() < Duration::from_secs(10), "{:?}", began.elapsed());
}
