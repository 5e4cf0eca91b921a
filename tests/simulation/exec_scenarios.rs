//! Fixed scenarios for transactions with commands that name no key, such as FLUSHDB and DBSIZE.

use ringkv::mutation::Mutation;
use tokio::time::sleep;

use crate::round_trips::{ROUND_TRIP, distant_cluster};
use crate::support::cluster::{ClientReply, TestCluster};

/// The scenario that fails if this rule is broken.
pub(crate) fn scenario_of(mutation: Mutation) -> Option<fn()> {
    match mutation {
        Mutation::TransactionIsDivided => Some(no_reader_finds_the_keys_between_two_commands_of_a_transaction),
        _ => None,
    }
}

/// Runs a transaction at node 0, and returns its reply with those that `read` gets at node 1 meanwhile.
async fn read_during(cluster: &TestCluster, commands: &[&str], read: &str) -> (String, Vec<String>) {
    let mut writer = cluster.connect(0);
    let transaction = [&["MULTI"], commands, &["EXEC"]].concat();
    let readers: Vec<_> = (0..80).map(|_| cluster.connect(1)).collect();
    let send_reads = async {
        for reader in &readers {
            reader.send(&[read]);
            sleep(ROUND_TRIP / 4).await;
        }
    };
    let (reply, ()) = tokio::join!(writer.last_reply(&transaction), send_reads);
    let mut seen = Vec::new();
    for mut reader in readers {
        seen.push(reader.reply().await.unwrap());
    }
    seen.dedup();
    (reply, seen)
}

#[tokio::test(start_paused = true)]
async fn no_reader_finds_the_keys_between_two_commands_of_a_transaction() {
    for nodes in [3, 5] {
        let cluster = distant_cluster(nodes, 2).await;
        for between in ["FLUSHDB", "FLUSHALL", "DBSIZE", "KEYS *", "FT._LIST", "FUNCTION FLUSH", "HELLO 2"] {
            cluster.call(0, "MSET a old b old").await;
            let commands = ["SET a new", between, "MSET a new b new"];
            let (reply, seen) = read_during(&cluster, &commands, "MGET a b").await;
            assert!(reply.starts_with("*3") && !reply.contains("\n-"), "{nodes} nodes, {between}: {reply}");
            for state in seen {
                let is_whole = ["old", "new"].iter().any(|value| state.matches(value).count() == 2);
                assert!(is_whole, "{nodes} nodes, {between}: {state:?}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_listing_sees_the_writes_before_it_and_none_behind_it() {
    for nodes in [3, 5] {
        let cluster = distant_cluster(nodes, 2).await;
        cluster.call(0, "MSET old 1 older 1").await;
        let commands = ["MULTI", "DBSIZE", "FLUSHDB", "SET a 1", "KEYS *", "RANDOMKEY", "SET b 1", "DBSIZE", "EXEC"];
        let reply = cluster.connect(1).last_reply(&commands).await;
        assert_eq!(reply, "*7\r\n:2\r\n+OK\r\n+OK\r\n*1\r\n$1\r\na\r\n$1\r\na\r\n+OK\r\n:2", "{nodes} nodes");
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_whose_flush_lacks_a_quorum_has_no_effect() {
    let cluster = distant_cluster(5, 2).await;
    let key = cluster.key_kept_by(&[0, 1, 2]);
    cluster.call(0, &format!("SET {key} old")).await;
    cluster.crash(3);
    cluster.crash(4);
    let reply = cluster.connect(0).last_reply(&["MULTI", "FLUSHDB", &format!("SET {key} new"), "EXEC"]).await;
    assert!(reply.starts_with('-'), "{reply}");
    assert_eq!(cluster.get(0, &key).await, ClientReply::value("old"));
}

#[tokio::test(start_paused = true)]
async fn a_refused_hello_leaves_the_protocol_of_the_later_replies() {
    let cluster = distant_cluster(3, 2).await;
    for (hello, nil) in [("HELLO 3", "_"), ("HELLO 3 AUTH nobody wrong", "$-1"), ("HELLO 3 SETNAME", "$-1")] {
        let reply = cluster.connect(0).last_reply(&["MULTI", "SET a 1", hello, "GET missing", "EXEC"]).await;
        assert_eq!(reply.lines().last(), Some(nil), "{hello}: {reply}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_changed_watched_key_keeps_a_library_from_being_loaded() {
    const LOAD: &str = "FUNCTION LOAD \"#!lua name=lib\nredis.register_function('one', function() return 1 end)\"";
    let cluster = distant_cluster(3, 2).await;
    let mut client = cluster.connect(0);
    let commands = ["MULTI", "SET a 1", LOAD, "FCALL one 0", "EXEC"];
    client.call("WATCH a").await;
    cluster.call(1, "SET a 0").await;
    assert_eq!(client.last_reply(&commands).await, "*-1");
    assert_eq!(client.last_reply(&["FUNCTION LIST"]).await, "*0");
    assert_eq!(client.last_reply(&commands).await, "*3\r\n+OK\r\n$3\r\nlib\r\n:1");
}
