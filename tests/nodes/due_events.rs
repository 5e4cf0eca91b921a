//! No reply shows that a key or a hash field has expired before its event has left.

use crate::clients::sentinel::ask;
use crate::harness::{Cluster, Layout, RawClient, Reply, wait_until};

/// The channel and the payload of the next message.
fn next_message(subscriber: &mut RawClient) -> String {
    let Reply::Array(message) = subscriber.reply() else { panic!("no message") };
    format!("{} {}", message[2].text(), message[3].text())
}

#[test]
fn the_event_of_an_expiry_precedes_what_a_client_publishes_after_it_has_seen_that() {
    for nodes in [1, 3, 5] {
        let cluster = Cluster::start(&Layout { server: "notify_keyspace_events = 'Exh'".into(), ..Layout::of(nodes) });
        let [mut client, mut subscriber] = [0, 0].map(|node| cluster.node(node).client());
        ask(&mut subscriber, "PSUBSCRIBE *");
        assert_eq!(ask(&mut client, "SELECT 2"), Reply::ok());
        let mut assert_told = |client: &mut RawClient, events: &[&str], key: &str| {
            ask(client, &format!("PUBLISH missed {key}"));
            for event in events {
                assert_eq!(next_message(&mut subscriber), format!("__keyevent@2__:{event} {key}"), "{nodes} nodes");
            }
            assert_eq!(next_message(&mut subscriber), format!("missed {key}"), "{nodes} nodes");
        };
        for key in (0..6).map(|number| format!("key{number}")) {
            assert_eq!(ask(&mut client, &format!("SET {key} v PX 20")), Reply::ok());
            wait_until("a miss", || ask(&mut client, &format!("EXISTS {key}")) == Reply::Integer(0));
            assert_told(&mut client, &["expired"], &key);

            assert_eq!(ask(&mut client, &format!("SET {key} v PX 20")), Reply::ok());
            wait_until("a miss in a transaction", || {
                ask(&mut client, "MULTI");
                ask(&mut client, &format!("EXISTS {key}"));
                ask(&mut client, "EXEC") == Reply::Array(vec![Reply::Integer(0)])
            });
            assert_told(&mut client, &["expired"], &key);

            assert_eq!(ask(&mut client, &format!("SET {key} v PX 20")), Reply::ok());
            wait_until("a miss in a listing", || ask(&mut client, &format!("KEYS {key}")) == Reply::Array(Vec::new()));
            assert_told(&mut client, &["expired"], &key);

            assert_eq!(ask(&mut client, &format!("SET {key} v PX 20")), Reply::ok());
            wait_until("a miss in a script", || {
                ask(&mut client, &format!("EVAL return(redis.call('EXISTS',ARGV[1])) 0 {key}")) == Reply::Integer(0)
            });
            assert_told(&mut client, &["expired"], &key);

            ask(&mut client, &format!("HSET {key} stays 1 goes 2"));
            assert_told(&mut client, &["hset"], &key);
            ask(&mut client, &format!("HPEXPIRE {key} 20 FIELDS 1 goes"));
            wait_until("a missing field", || ask(&mut client, &format!("HEXISTS {key} goes")) == Reply::Integer(0));
            assert_told(&mut client, &["hexpire", "hexpired"], &key);

            ask(&mut client, &format!("HSET {key} goes 2"));
            ask(&mut client, &format!("HPEXPIRE {key} 20 FIELDS 1 goes"));
            let script = format!("EVAL return(redis.call('HEXISTS',ARGV[1],'goes')) 0 {key}");
            wait_until("a missing field in a script", || ask(&mut client, &script) == Reply::Integer(0));
            assert_told(&mut client, &["hset", "hexpire", "hexpired"], &key);
        }
    }
}
