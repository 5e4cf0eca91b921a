//! CLIENT TRACKING of a client's own writes and scripts, and its redirects.

use super::*;

/// Enough keys that some are not kept by the client's node.
const KEYS: usize = 8;

/// Ways to change the key `K`, which holds a number. Commands are separated by `|`.
const WRITES: [&str; 8] = [
    "SET K 2 EX 100",
    "MSET K 2",
    "INCR K",
    "DEL K",
    "RENAME K renamed",
    "MULTI|DEL K|HSET K f v|EXEC",
    "MULTI|INCR K|CLIENT ID|EXEC",
    "EVAL redis.call('INCR',ARGV[1]) 0 K",
];

fn resp3_client(cluster: &Cluster, node: usize) -> RawClient {
    let mut client = cluster.node(node).client();
    ask(&mut client, "HELLO 3");
    client
}

fn invalidation(key: &str) -> Reply {
    Reply::Push(vec![Reply::bulk("invalidate"), Reply::Array(vec![Reply::bulk(key)])])
}

/// Sends commands on `key`, each of which has to get a reply that is neither an error nor preceded by a push.
fn run(client: &mut RawClient, commands: &str, key: &str) {
    for line in commands.replace(" K", &format!(" {key}")).split('|') {
        let reply = ask(client, line);
        assert!(!matches!(reply, Reply::Error(_) | Reply::Push(_)), "{line}: {reply:?}");
    }
}

/// Calls `check` on one, three and five nodes with a tracking client, another client, each of the `cases` and a new key.
fn for_each_case(options: &str, cases: &[&str], check: impl Fn(&mut RawClient, &mut RawClient, &str, &str)) {
    // With five nodes and R = 2, a client that rereads a key of its own distributed transaction may get a further invalidation.
    for (nodes, read_quorum) in [(1, 1), (3, 1), (3, 2), (5, 1)] {
        let cluster = Cluster::start(&Layout { read_quorum, request_timeout_ms: 20_000, ..Layout::of(nodes) });
        let (mut client, mut other) = (resp3_client(&cluster, 0), cluster.node(nodes - 1).client());
        let keys: Vec<_> = (0..KEYS * cases.len()).map(|number| format!("key{number}")).collect();
        for key in &keys {
            run(&mut other, "SET K 1", key);
        }
        ask(&mut other, &format!("WAIT {} 0", nodes.min(3) - 1));
        assert_eq!(ask(&mut client, &format!("CLIENT TRACKING {options}")), Reply::ok());
        for (key, case) in keys.iter().zip(cases.iter().cycle()) {
            check(&mut client, &mut other, case, key);
        }
    }
}

#[test]
fn the_invalidation_of_an_own_write_comes_once_and_before_the_next_reply() {
    for options in ["ON", "ON BCAST PREFIX key"] {
        for_each_case(options, &WRITES, |client, _, write, key| {
            run(client, &format!("GET K|{write}"), key);
            assert!(client.has_buffered_bytes(), "{write}: it leaves with the reply");
            assert_eq!(client.reply(), invalidation(key), "{write}");
            run(client, "EXISTS K", key);
        });
    }
}

#[test]
fn noloop_hides_all_own_writes_and_no_others() {
    let lock = "EVAL redis.call('EXPIRE',ARGV[1],100);return(redis.call('GET',ARGV[1])) 1 K K";
    let cases = WRITES.map(|write| format!("GET K|{write}|EXISTS K"));
    let cases: Vec<_> = cases.iter().map(String::as_str).chain([lock, "MULTI|INCR K|GET K|EXEC"]).collect();
    for_each_case("ON NOLOOP", &cases, |client, other, case, key| {
        run(client, &format!("{case}|PING"), key);
        run(other, "SET K other", key);
        assert_eq!(client.reply(), invalidation(key), "{case}");
    });
}

#[test]
fn a_script_tracks_the_keys_that_it_reads_and_not_those_that_it_declares() {
    let script = "return(redis.call('GET',ARGV[1])) 1 declared K";
    let cases = [&*format!("EVAL {script}"), &format!("EVAL_RO {script}"), &format!("MULTI|EVAL {script}|EXEC")];
    for_each_case("ON", &cases, |client, other, case, key| {
        run(client, case, key);
        run(other, "INCR declared|INCR K", key);
        assert_eq!(client.reply(), invalidation(key), "{case}");
    });
}

#[test]
fn a_redirect_reaches_a_client_of_any_node_without_a_subscription_until_it_leaves() {
    let cluster = Cluster::start(&Layout { server: "client_view = 'single'".to_owned(), ..Layout::of(3) });
    for node in [0, 1] {
        let (mut client, mut receiver) = (resp3_client(&cluster, 0), resp3_client(&cluster, node));
        let Reply::Integer(id) = ask(&mut receiver, "CLIENT ID") else { panic!("no id") };
        let redirect = format!("CLIENT TRACKING ON REDIRECT {id}");
        run(&mut client, &format!("{redirect}|GET K|SET K 1|GET K"), "key");
        assert_eq!(receiver.reply(), invalidation("key"));

        drop(receiver);
        let mut other = cluster.node(2).client();
        wait_until("it has left", || ask(&mut other, &redirect).is_error("ERR The client ID you want"));
        run(&mut other, "SET K 2", "key");
        assert_eq!(client.reply(), Reply::Push(vec![Reply::bulk("tracking-redir-broken"), Reply::Integer(id)]));
        let Reply::Array(info) = ask(&mut client, "CLIENT TRACKINGINFO") else { panic!("no map") };
        assert_eq!(info[1], Reply::Array(["on", "broken_redirect"].map(Reply::bulk).into()));
    }
}

#[test]
fn a_receiver_that_has_missed_an_invalidation_is_told_to_drop_all_keys() {
    let server = "client_view = 'single'".to_owned();
    let cluster = Cluster::start(&Layout { server, has_proxies: true, ..Layout::of(3) });
    let (mut client, mut receiver) = (resp3_client(&cluster, 0), cluster.node(1).client());
    let Reply::Integer(id) = ask(&mut receiver, "CLIENT ID") else { panic!("no id") };
    ask(&mut receiver, "SUBSCRIBE __redis__:invalidate");
    run(&mut client, &format!("CLIENT TRACKING ON REDIRECT {id}|GET K"), "key");
    let links = cluster.links.as_ref().unwrap();
    links.cut(0, 1);
    run(&mut cluster.node(2).client(), "SET K 1", "key");
    assert!(matches!(client.reply(), Reply::Push(_)));
    links.heal();
    wait_until("all keys are invalidated", || super::key_changes::next_invalidation(&mut receiver).is_none());
}
