//! What a client sees of transactions: replies, errors, and how EXEC is carried out.

use super::*;
use crate::request::batch::RequestBatch;
use crate::testing::{TestBench, request};

const QUEUED: &str = "+QUEUED\r\n";
const OK: &str = "+OK\r\n";

// The replies were recorded from redis-server 7.0.15, except where the test's name or a comment says otherwise.

async fn assert_answers(bench: &mut TestBench, cases: &[(&str, &str)]) {
    for (request, answer) in cases {
        assert_eq!(bench.ask_and_wait(request).await, *answer, "{request}");
    }
}

#[tokio::test]
async fn nothing_is_carried_out_before_exec() {
    let mut bench = TestBench::single_node();
    assert_answers(&mut bench, &[("MULTI", OK), ("SET a 1", QUEUED), ("FLUSHALL", QUEUED), ("SET b 1", QUEUED)]).await;
    let transaction = bench.state.clone();
    bench.state = SessionState::new(&bench.server);
    assert_answers(&mut bench, &[("EXISTS a b", ":0\r\n"), ("SET c 1", OK)]).await;
    bench.state = transaction;
    assert_answers(&mut bench, &[("EXEC", "*3\r\n+OK\r\n+OK\r\n+OK\r\n"), ("EXISTS a b c", ":1\r\n")]).await;
}

#[tokio::test]
async fn a_transaction_replies_with_an_array() {
    let mut bench = TestBench::single_node();
    assert_answers(
        &mut bench,
        &[
            ("MULTI", OK),
            ("SET a 1", QUEUED),
            ("INCR b", QUEUED),
            ("SET a x GET", QUEUED),
            ("INCR a", QUEUED),
            ("PING", QUEUED),
            ("EXEC", "*5\r\n+OK\r\n:1\r\n$1\r\n1\r\n-ERR value is not an integer or out of range\r\n+PONG\r\n"),
            ("MGET a b", "*2\r\n$1\r\nx\r\n$1\r\n1\r\n"),
            ("MULTI", OK),
            ("EXEC", "*0\r\n"),
            ("EXEC", "-ERR EXEC without MULTI\r\n"),
        ],
    )
    .await;
}

#[tokio::test]
async fn a_refused_command_makes_exec_do_nothing() {
    let aborted = "-EXECABORT Transaction discarded because of previous errors.\r\n";
    let mut bench = TestBench::single_node();
    for refused in ["SET a", "FOO", "CLIENT FOO", "SHUTDOWN", "FAILOVER", "DISCARD x", "RHOLD a", "CLIENT REPLY OFF"] {
        assert_answers(&mut bench, &[("MULTI", OK), ("SET a 1", QUEUED)]).await;
        assert!(bench.ask(refused).starts_with('-'), "{refused}");
        assert_answers(&mut bench, &[("SET a 2", QUEUED), ("EXEC", aborted), ("EXISTS a", ":0\r\n")]).await;
    }
}

#[tokio::test]
async fn transactions_do_not_nest_and_end_in_four_ways() {
    let mut bench = TestBench::single_node();
    assert_answers(
        &mut bench,
        &[
            ("MULTI", OK),
            ("MULTI", "-ERR MULTI calls can not be nested\r\n"),
            ("WATCH a", "-ERR WATCH inside MULTI is not allowed\r\n"),
            ("UNWATCH", QUEUED),
            ("EXEC", "*1\r\n+OK\r\n"),
            ("MULTI", OK),
            ("DISCARD", OK),
            ("DISCARD", "-ERR DISCARD without MULTI\r\n"),
            ("MULTI", OK),
            ("RESET", "+RESET\r\n"),
            ("MULTI", OK),
            ("EXEC x", "-EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command\r\n"),
            ("PING", "+PONG\r\n"),
        ],
    )
    .await;
}

#[tokio::test]
async fn exec_does_nothing_if_a_watched_key_has_another_version() {
    let nil = "*-1\r\n";
    for (before, meanwhile, answer) in [
        ("PING", "PING", "*0\r\n"),
        ("PING", "SET k 1", nil),
        ("PING", "DEL k", "*0\r\n"),
        ("SET k 1", "SET k 1", nil),
        ("SET k 1", "EXPIRE k 100", nil),
        ("SET k 1", "DEL k", nil),
        ("SET k 1", "FLUSHALL", nil),
        ("SET k 1", "SET other 1", "*0\r\n"),
        ("SET k 1", "UNWATCH", "*0\r\n"),
        ("SET k 1 PXAT 1", "GET k", "*0\r\n"),
    ] {
        let mut bench = TestBench::single_node();
        bench.ask(before);
        assert_answers(&mut bench, &[("WATCH j k", OK)]).await;
        bench.ask_and_wait(meanwhile).await;
        assert_answers(&mut bench, &[("MULTI", OK), ("EXEC", answer), ("MULTI", OK), ("EXEC", "*0\r\n")]).await;
    }
}

#[tokio::test]
async fn commands_that_need_the_node_keep_their_places() {
    let mut bench = TestBench::single_node();
    assert_answers(
        &mut bench,
        &[
            ("MULTI", OK),
            ("CLIENT SETNAME me", QUEUED),
            ("SET a 1", QUEUED),
            ("DBSIZE", QUEUED),
            ("CLIENT GETNAME", QUEUED),
            ("INCR a", QUEUED),
            ("FLUSHALL", QUEUED),
            ("GET a", QUEUED),
            ("WAIT 1 0", QUEUED),
            ("MONITOR", QUEUED),
            (
                "EXEC",
                "*9\r\n+OK\r\n+OK\r\n:1\r\n$2\r\nme\r\n:2\r\n+OK\r\n$-1\r\n:0\r\n\
                 -ERR MONITOR isn't allowed for DENY BLOCKING client\r\n",
            ),
        ],
    )
    .await;
}

#[tokio::test]
async fn hello_changes_the_replies_behind_it() {
    let mut bench = TestBench::single_node();
    assert_answers(&mut bench, &[("MULTI", OK), ("GET a", QUEUED), ("HELLO 3", QUEUED), ("GET a", QUEUED)]).await;
    let answer = bench.ask_and_wait("EXEC").await;
    assert!(answer.starts_with("*3\r\n$-1\r\n%7\r\n") && answer.ends_with("*0\r\n_\r\n"), "{answer}");
}

#[test]
fn a_transaction_is_one_update_of_the_batch_whatever_its_slots() {
    let exec = |commands: &[&str]| {
        let mut bench = TestBench::three_nodes();
        for command in commands {
            bench.ask(command);
        }
        let mut batch = RequestBatch::default();
        let flow = bench.dispatch_first(&request("EXEC"), &mut batch);
        (flow, batch.take_stages(bench.state.quorum).updates)
    };
    let (flow, updates) = exec(&["MULTI", "SET {a}1 x", "GET {a}2"]);
    assert_eq!((flow, updates.len()), (Flow::Next, 1));
    assert_eq!(updates[0].keys.as_slice(), ["{a}1", "{a}2"]);
    let (flow, updates) = exec(&["MULTI", "SET a x", "GET b"]);
    assert_eq!((flow, updates.len()), (Flow::Next, 1));
    assert_eq!(updates[0].keys.len(), 2);
}

#[test]
fn authentication_comes_first() {
    let mut bench = TestBench::single_node();
    bench.ask("CONFIG SET requirepass sesame");
    bench.ask("RESET");
    for request in ["MULTI", "DISCARD", "WATCH k", "ROLE"] {
        assert_eq!(bench.ask(request), "-NOAUTH Authentication required.\r\n", "{request}");
    }
    let answer = "-EXECABORT Transaction discarded because of: NOAUTH Authentication required.\r\n";
    assert_eq!(bench.ask("EXEC"), answer);
}
