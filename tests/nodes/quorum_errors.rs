//! Real nodes that close a connection in place of NOQUORUM or INDETERMINATE.

use crate::harness::{Cluster, Layout, RawClient, Reply, Signal, wait_until};

fn closing_cluster() -> Cluster {
    Cluster::start(&Layout { server: "quorum_errors = 'close'".to_owned(), read_quorum: 2, ..Layout::of(3) })
}

/// Leaves only the first node.
fn lose_quorum(cluster: &mut Cluster) {
    cluster.kill(1);
    cluster.kill(2);
    wait_until("the others are known to be down", || cluster.node(0).info("peers_up").as_deref() == Some("0"));
}

/// The replies of a node to a pipeline, whose commands are separated by semicolons, until it closes the connection.
fn replies(port: u16, pipeline: &str) -> Vec<Reply> {
    let mut client = RawClient::connect(port);
    client.send(format!("{pipeline};").replace(';', "\r\n"));
    client.replies_until_end().unwrap_or_else(|error| panic!("{pipeline}: {error}"))
}

fn has_noquorum(reply: &Reply) -> bool {
    match reply {
        Reply::Array(elements) => elements.iter().any(has_noquorum),
        _ => reply.is_error("NOQUORUM"),
    }
}

/// Checks that the last command of `request` gets NOQUORUM if the connection asks for that, and otherwise ends the replies.
fn assert_closes(port: u16, request: &str) {
    let told = replies(port, &format!("QUORUM ERRORS reply;ECHO before;{request};QUIT"));
    let [_, before @ .., error, _] = &told[..] else { panic!("{request}: {told:?}") };
    assert!(has_noquorum(error), "{request}: {told:?}");
    assert_eq!(replies(port, &format!("ECHO before;{request};ECHO after")), before, "{request}");
    assert_eq!(replies(port, request), before[1..], "{request}");
}

#[test]
fn each_kind_of_request_ends_its_connection_after_the_replies_before_it() {
    let mut cluster = closing_cluster();
    lose_quorum(&mut cluster);
    let requests = [
        "GET a",
        "SET a 1",
        "QUORUM WRITE 3;SET a 1",
        "MGET a b",
        "MSET a 1 b 2",
        "DEL a b",
        "EXISTS a b",
        "HGET a field",
        "INCR a",
        "RENAME a b",
        "BLPOP a b 0",
        "XREAD BLOCK 0 STREAMS a $",
        "WATCH a",
        "FLUSHALL",
        "MULTI;INCR a;INCR b;EXEC",
        "MULTI;INCR a;CLIENT GETNAME;EXEC",
        "MULTI;FUNCTION FLUSH;EXEC",
        "EVAL \"return redis.call('INCR', KEYS[1])\" 1 a",
        "FUNCTION FLUSH",
    ];
    let port = cluster.ports[0];
    // Each waits for the quorum until its deadline.
    std::thread::scope(|scope| {
        for request in requests {
            scope.spawn(move || assert_closes(port, request));
        }
    });
}

#[test]
fn writes_with_events_end_their_connections_too() {
    let mut cluster = closing_cluster();
    assert_eq!(cluster.node(0).client().ask(&["CONFIG", "SET", "notify-keyspace-events", "KEA"]), Reply::ok());
    let mut subscriber = cluster.node(0).client();
    subscriber.ask(&["PSUBSCRIBE", "*"]);
    lose_quorum(&mut cluster);
    for request in ["SET a 1", "MSET a 1 b 2", "QUORUM WRITE 3;SET a 1"] {
        assert_closes(cluster.ports[0], request);
    }
}

#[test]
fn an_unknown_outcome_ends_the_connection_and_is_counted() {
    let cluster = closing_cluster();
    cluster.node(1).signal(Signal::Stop);
    cluster.node(2).signal(Signal::Stop);
    assert_eq!(replies(cluster.ports[0], "SET a 1"), []);
    let counted = cluster.node(0).client().ask(&["INFO", "errorstats"]).text();
    assert!(counted.contains("errorstat_INDETERMINATE:count=1"), "{counted}");
}

#[test]
fn a_large_value_is_delivered_only_before_the_error_and_no_later_command_waits() {
    let mut cluster = closing_cluster();
    let value = "v".repeat(300_000);
    assert_eq!(cluster.node(0).client().ask(&["SET", "large", &value]), Reply::ok());
    lose_quorum(&mut cluster);
    let delivered = replies(cluster.ports[0], "QUORUM READ 1;GET large;INCR a;GET large;XREAD BLOCK 0 STREAMS b $");
    assert_eq!(delivered, [Reply::ok(), Reply::bulk(&value)]);
}

#[test]
fn errors_of_scripts_and_of_ready_and_suppressed_errors_close_nothing() {
    let mut cluster = closing_cluster();
    let mut client = cluster.node(0).client();
    for code in ["NOQUORUM", "INDETERMINATE"] {
        let script = format!("redis.call('INCR', KEYS[1]) return redis.error_reply('{code} of a script')");
        for key in ["a", "b", "c", "d"] {
            assert!(client.ask(&["EVAL", &script, "1", key]).is_error(code));
        }
    }
    lose_quorum(&mut cluster);
    assert!(client.ask(&["READY"]).is_error("NOQUORUM"));
    client.send("CLIENT REPLY SKIP\r\nINCR a\r\n");
    assert_eq!(client.ask(&["ECHO", "open"]), Reply::bulk("open"));
}

#[test]
fn a_connection_follows_the_setting_unless_it_has_chosen() {
    let mut cluster = Cluster::start(&Layout::of(3));
    lose_quorum(&mut cluster);
    assert_eq!(replies(cluster.ports[0], "QUORUM ERRORS close;QUORUM READ 1;INCR a"), [Reply::ok(), Reply::ok()]);
    let mut client = cluster.node(0).client();
    assert!(client.ask(&["INCR", "a"]).is_error("NOQUORUM"));
    assert_eq!(client.ask(&["CONFIG", "SET", "quorum-errors", "close", "LOCAL"]), Reply::ok());
    client.send("INCR a\r\n");
    assert_eq!(client.replies_until_end().unwrap(), []);
    let told = replies(cluster.ports[0], "QUORUM ERRORS reply;INCR a;RESET;INCR a");
    assert!(matches!(&told[..], [_, error, _] if has_noquorum(error)), "{told:?}");
}
