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

#[test]
fn a_node_that_keeps_some_keys_refuses_tracking() {
    let cluster = Cluster::start(&Layout { replication_factor: 1, write_quorum: 1, ..Layout::of(2) });
    let mut client = cluster.node(0).client();
    assert!(ask(&mut client, "CLIENT TRACKING ON").is_error("ERR CLIENT TRACKING needs a node that keeps all keys"));
}
