//! Real links that are reset, or can be dialled in one direction only, while all nodes run.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use super::*;

fn behind_proxies() -> Cluster {
    Cluster::start(&Layout { has_proxies: true, read_quorum: 2, request_timeout_ms: 10_000, ..Layout::of(3) })
}

fn until_all_are_alive(cluster: &Cluster) {
    let finds_both =
        |node| cluster.node(node).client().ask(&["INFO", "ring"]).text().matches("health=alive").count() == 2;
    wait_until("all links are up", || (0..3).all(finds_both));
}

#[test]
fn no_request_fails_when_all_links_are_reset() {
    let cluster = behind_proxies();
    until_all_are_alive(&cluster);
    let is_over = AtomicBool::new(false);
    let use_keys = |mut client: RawClient, number: usize| {
        let (counter, key) = (format!("counter{number}"), format!("key{number}"));
        // One client's values travel in chunks.
        let padding = "x".repeat(if number == 0 { 2 << 20 } else { 0 });
        for count in (1..100_000).take_while(|_| !is_over.load(Ordering::Relaxed)) {
            let value = format!("{count}{padding}");
            assert_eq!(client.ask(&["INCR", &counter]), Reply::Integer(count));
            assert_eq!(client.ask(&["SET", &key, &value]), Reply::ok());
            let read = client.ask(&["GET", &key]).text();
            assert!(read == value, "{read:.200}");
            assert!(matches!(client.ask(&["DBSIZE"]), Reply::Integer(_)));
        }
    };
    thread::scope(|scope| {
        for number in 0..6 {
            let client = cluster.node(number % 3).client();
            scope.spawn(move || use_keys(client, number));
        }
        for _ in 0..5 {
            thread::sleep(Duration::from_millis(150));
            cluster.links.as_ref().unwrap().reset();
            // Each reply needs a new connection to both peers.
            for node in 0..3 {
                assert_eq!(cluster.node(node).client().ask(&["ACL", "SETUSER", "probe"]), Reply::ok());
            }
        }
        is_over.store(true, Ordering::Relaxed);
    });
}

#[test]
fn blocked_clients_and_subscribers_are_served_behind_a_one_way_link() {
    let cluster = behind_proxies();
    cluster.links.as_ref().unwrap().block(0, 1);
    let mut producer = cluster.node(0).client();
    let mut observer = cluster.node(1).client();
    for number in 0..10 {
        let key = format!("jobs{number}");
        let mut worker = cluster.node(1).client();
        worker.send(command(&["BRPOP", &key, "0"]));
        wait_until("the worker waits", || observer.ask(&["INFO", "clients"]).text().contains("blocked_clients:1"));
        assert_eq!(producer.ask(&["LPUSH", &key, "job"]), Reply::Integer(1));
        assert_eq!(worker.reply(), Reply::Array(vec![Reply::bulk(&key), Reply::bulk("job")]));
    }

    observer.ask(&["SUBSCRIBE", "news"]);
    let subscriber = thread::spawn(move || (observer.reply(), observer));
    wait_until("messages are passed on", || producer.ask(&["PUBLISH", "news", "probe"]) == Reply::Integer(1));
    let (probe, mut subscriber) = subscriber.join().unwrap();
    let payloads = ["x".repeat(2 << 20), "last".to_owned()];
    for payload in &payloads {
        assert_eq!(producer.ask(&["PUBLISH", "news", payload]), Reply::Integer(1));
    }
    let received = std::iter::repeat_with(|| subscriber.reply()).filter(|reply| *reply != probe).take(2);
    assert!(received.eq(payloads.map(|payload| Reply::Array(["message", "news", &payload].map(Reply::bulk).into()))));
}

#[test]
fn the_clients_behind_a_broken_link_are_listed_unblocked_and_closed() {
    let layout = Layout { has_proxies: true, server: "client_view = \"single\"".into(), ..Layout::of(3) };
    let cluster = Cluster::start(&layout);
    let (mut asker, mut worker) = (cluster.node(0).client(), cluster.node(1).client());
    let Reply::Integer(id) = worker.ask(&["CLIENT", "ID"]) else { panic!("no id") };
    worker.send(command(&["BRPOP", "jobs", "0"]));
    let mut observer = cluster.node(1).client();
    wait_until("the worker waits", || observer.ask(&["INFO", "clients"]).text().contains("blocked_clients:1"));
    cluster.links.as_ref().unwrap().cut(0, 1);
    wait_until("the link is down", || asker.ask(&["INFO", "ring"]).text().contains("health=down"));

    let id = id.to_string();
    assert!(asker.ask(&["CLIENT", "LIST"]).text().contains(&format!("id={id} ")));
    assert_eq!(asker.ask(&["CLIENT", "UNBLOCK", &id]), Reply::Integer(1));
    worker.reply();
    assert_eq!(asker.ask(&["CLIENT", "KILL", "ID", &id]), Reply::Integer(1));
    assert!(worker.is_closed());
}
