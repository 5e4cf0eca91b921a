//! Keyspace notifications and CLIENT TRACKING, as far as they depend on nodes and client ids.

use super::*;

fn assert_no_message(subscriber: &mut RawClient) {
    assert_eq!(ask(subscriber, "PING"), Reply::Array(vec![Reply::bulk("pong"), Reply::bulk("")]));
}

#[test]
fn each_expiry_is_published_once_also_after_a_restart() {
    let mut cluster = Cluster::start(&Layout::of(3));
    let mut client = cluster.node(0).client();
    assert_eq!(ask(&mut client, "CONFIG SET notify-keyspace-events Ex"), Reply::ok());
    cluster.kill(2);
    cluster.spawn(2);
    cluster.wait_all_ready();
    let mut subscriber = cluster.node(2).client();
    let setting = Reply::Array(["notify-keyspace-events", "xE"].map(Reply::bulk).into());
    wait_until("the node has the setting", || ask(&mut subscriber, "CONFIG GET notify-keyspace-events") == setting);
    ask(&mut subscriber, "SUBSCRIBE __keyevent@0__:expired");
    let mut keys: std::collections::BTreeSet<String> = (0..30).map(|number| format!("key{number}")).collect();
    for key in &keys {
        assert_eq!(client.ask(&["SET", key, "v", "PX", "1500"]), Reply::ok());
    }
    while !keys.is_empty() {
        let Reply::Array(message) = subscriber.reply() else { panic!("no message") };
        assert!(keys.remove(&message[2].text()), "{message:?} came twice");
    }
    assert_no_message(&mut subscriber);
}

#[test]
fn a_client_that_is_told_of_a_change_reads_the_new_value() {
    let cluster = Cluster::start(&Layout::of(3));
    let [mut writer, mut reader, mut receiver] = [0, 2, 2].map(|index| cluster.node(index).client());
    let Reply::Integer(id) = ask(&mut receiver, "CLIENT ID") else { panic!("no id") };
    ask(&mut receiver, "SUBSCRIBE __redis__:invalidate");
    assert_eq!(ask(&mut reader, &format!("CLIENT TRACKING ON REDIRECT {id}")), Reply::ok());
    assert_eq!(ask(&mut reader, "GET k"), Reply::Null);
    let keys = Reply::Array(vec![Reply::bulk("k")]);
    let invalidation = Reply::Array(vec![Reply::bulk("message"), Reply::bulk("__redis__:invalidate"), keys]);
    for number in 1..=100 {
        writer.send(if number % 2 == 0 {
            command(&["INCR", "k"])
        } else {
            command(&["SET", "k", &number.to_string()])
        });
        wait_until("an invalidation leads to the new value", || {
            assert_eq!(receiver.reply(), invalidation);
            ask(&mut reader, "GET k") == Reply::bulk(&number.to_string())
        });
        assert!(!writer.reply().is_error(""));
    }
    assert_eq!(cluster.node(2).info("tracking_clients").as_deref(), Some("1"));
    drop(reader);
    wait_until("the client is forgotten", || cluster.node(2).info("tracking_clients").as_deref() == Some("0"));
}

/// A client of node 0 that tracks keys in this way, and the connection that gets its invalidations.
pub(super) fn tracking_client(cluster: &Cluster, options: &str) -> (RawClient, RawClient) {
    let [mut reader, mut receiver] = [0, 0].map(|index| cluster.node(index).client());
    let Reply::Integer(id) = ask(&mut receiver, "CLIENT ID") else { panic!("no id") };
    ask(&mut receiver, "SUBSCRIBE __redis__:invalidate");
    assert_eq!(ask(&mut reader, format!("CLIENT TRACKING ON REDIRECT {id} {options}").trim_end()), Reply::ok());
    (reader, receiver)
}

/// The key of the next invalidation; `None` for all keys.
pub(super) fn next_invalidation(receiver: &mut RawClient) -> Option<String> {
    let Reply::Array(message) = receiver.reply() else { panic!("no message") };
    if let Reply::Array(keys) = &message[2] { Some(keys[0].text()) } else { None }
}

#[test]
fn a_cache_follows_keys_that_its_node_does_not_keep() {
    let one_copy = Layout { replication_factor: 1, write_quorum: 1, ..Layout::of(2) };
    for (layout, options) in [(Layout::of(5), ""), (Layout::of(5), "BCAST PREFIX key"), (one_copy, "")] {
        let cluster = Cluster::start(&layout);
        let ((mut reader, mut receiver), mut writer) = (tracking_client(&cluster, options), cluster.node(1).client());
        let keys: Vec<String> = (0..20).map(|number| format!("key{number}")).collect();
        let mut read = |key: &String| (key.clone(), reader.ask(&["GET", key]));
        let mut cache: std::collections::BTreeMap<_, _> = keys.iter().map(&mut read).collect();
        for (write, value) in [("SET {} 1", Reply::bulk("1")), ("INCR {}", Reply::bulk("2")), ("DEL {}", Reply::Null)] {
            for key in &keys {
                assert!(!ask(&mut writer, &write.replace("{}", key)).is_error(""));
            }
            while cache.values().any(|cached| *cached != value) {
                cache.extend(
                    next_invalidation(&mut receiver).map_or(keys.clone(), |key| vec![key]).iter().map(&mut read),
                );
            }
        }
    }
}

#[test]
fn all_keys_are_invalidated_when_a_node_stops_answering_and_when_it_is_back() {
    let mut cluster = Cluster::start(&Layout::of(5));
    let (_reader, mut receiver) = tracking_client(&cluster, "");
    cluster.kill(4);
    assert_eq!(next_invalidation(&mut receiver), None);
    cluster.spawn(4);
    assert_eq!(next_invalidation(&mut receiver), None);
}

#[test]
fn a_connections_write_quorum_holds_while_events_are_on() {
    const WRITES: [&str; 5] = ["SET k v", "SET k v EX 100", "SETEX k 100 v", "PSETEX k 100000 v", "MSET k v other v"];
    let mut cluster = Cluster::start(&Layout::of(3));
    let (mut client, mut subscriber) = (cluster.node(0).client(), cluster.node(0).client());
    assert_eq!(ask(&mut client, "CONFIG SET notify-keyspace-events K$"), Reply::ok());
    ask(&mut subscriber, "SUBSCRIBE __keyspace@0__:k");
    assert_eq!(ask(&mut client, "QUORUM WRITE 3"), Reply::ok());
    for write in WRITES {
        assert_eq!(ask(&mut client, write), Reply::ok());
        assert!(matches!(subscriber.reply(), Reply::Array(message) if message[2].text() == "set"));
    }
    assert!(ask(&mut client, "SETEX k 0 v").is_error("ERR invalid expire time"));

    // The failure is not known yet when these begin. One of the keys has a proposer that runs.
    cluster.node(2).signal(Signal::Stop);
    let mut others = ["a", "b", "c", "d"].map(|key| {
        let mut other = cluster.node(0).client();
        other.send(format!("QUORUM WRITE 3\r\nSET {key} v\r\n"));
        other
    });
    assert!(others.iter_mut().all(|other| other.reply() == Reply::ok() && other.reply().is_error("")));

    cluster.kill(2);
    wait_until("one is down", || cluster.node(0).info("peers_up").as_deref() == Some("1"));
    assert!(WRITES.iter().all(|write| ask(&mut client, write).is_error("NOQUORUM 2 of 3")));

    cluster.kill(1);
    wait_until("both are down", || cluster.node(0).info("peers_up").as_deref() == Some("0"));
    assert_eq!(ask(&mut client, "QUORUM WRITE 1"), Reply::ok());
    let [single_keys @ .., several_keys] = WRITES;
    assert!(single_keys.iter().all(|write| ask(&mut client, write) == Reply::ok()));
    assert!(ask(&mut client, several_keys).is_error("NOQUORUM 1 of 2"), "a transaction needs the cluster's quorum");
}
