//! Once SCRIPT KILL or FUNCTION KILL has replied OK, the request has no effect, whatever would have made it run again.

use crate::harness::{Cluster, Layout, RawClient, Reply, command, ringkv_command, wait_until};

/// `slow` reads `counter` and writes `data`, and then never ends. So a repetition would leave its client without a reply.
const LIBRARY: &str = "#!lua name=library\nredis.register_function('slow', function() \
                       redis.call('GET', '{k}counter') redis.call('SET', '{k}data', 1) while true do end end)";
const CALL: [&str; 5] = ["FCALL", "slow", "2", "{k}counter", "{k}data"];

fn start(layout: Layout) -> Cluster {
    let cluster = Cluster::start(&Layout { server: "script_time_limit_ms = 0".to_owned(), ..layout });
    assert_eq!(cluster.node(0).client().ask(&["FUNCTION", "LOAD", LIBRARY]), Reply::bulk("library"));
    cluster
}

fn is_running(client: &mut RawClient) -> bool {
    matches!(client.ask(&["FUNCTION", "STATS"]), Reply::Array(fields) if fields[1] != Reply::Null)
}

/// The indexes of the nodes that keep a key, in the order of the ring.
fn replicas_of(cluster: &Cluster, key: &str) -> Vec<usize> {
    let output = ringkv_command(None).args(["ring", "--key", key, "--config"]).arg(&cluster.config).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let (_, numbers) = text.trim_end().rsplit_once(" on node-").unwrap();
    numbers.split(", node-").map(|number| number.parse::<usize>().unwrap() - 1).collect()
}

#[track_caller]
fn assert_killed(caller: &mut RawClient) {
    let reply = caller.reply();
    assert!(reply.is_error("ERR Script killed by user"), "{reply:?}");
    assert_eq!(caller.ask(&["INCRBY", "{k}data", "0"]), Reply::Integer(0));
}

#[test]
fn a_killed_request_does_not_run_again_for_a_key_that_has_changed() {
    let requests: [&[&[&str]]; 3] =
        [&[&CALL], &[&["FCALL", "slow", "0"]], &[&["MULTI"], &["INCR", "{k}data"], &CALL, &["EXEC"]]];
    for (nodes, read_quorum, verb) in [(1, 1, "SCRIPT"), (3, 1, "FUNCTION"), (3, 2, "SCRIPT")] {
        let cluster = start(Layout { read_quorum, request_timeout_ms: 5000, ..Layout::of(nodes) });
        let [mut caller, mut other] = [0, nodes - 1].map(|node| cluster.node(node).client());
        for request in requests {
            let (last, queued) = request.split_last().unwrap();
            for words in queued {
                assert!(!caller.ask(words).is_error(""));
            }
            caller.send(command(last));
            wait_until("the function runs", || is_running(&mut other));
            assert_eq!(other.ask(&["SET", "{k}counter", "1"]), Reply::ok());
            assert_eq!(other.ask(&[verb, "KILL"]), Reply::ok());
            assert_killed(&mut caller);
        }
    }
}

#[test]
fn a_kill_counts_after_the_last_instruction_of_a_script() {
    let cluster = start(Layout::of(1));
    let [mut caller, mut other] = [0, 0].map(|node| cluster.node(node).client());
    assert_eq!(caller.ask(&["SETBIT", "bits", "8000000", "1"]), Reply::Integer(0));
    assert_eq!(caller.ask(&["MULTI"]), Reply::ok());
    assert_eq!(caller.ask(&["EVAL", "redis.call('SET', KEYS[1], 1)", "1", "{k}data"]).text(), "QUEUED");
    // A transaction is not interrupted between its commands, and these take nearly all of its time.
    for _ in 0..200 {
        assert_eq!(caller.ask(&["BITCOUNT", "bits"]).text(), "QUEUED");
    }
    let running = std::thread::spawn(move || caller.ask(&["EXEC"]));
    let mut is_killed = false;
    while !is_killed && !running.is_finished() {
        is_killed = other.ask(&["SCRIPT", "KILL"]) == Reply::ok();
    }
    assert_eq!(running.join().unwrap().is_error("ERR Script killed by user"), is_killed);
    assert_eq!(other.ask(&["EXISTS", "{k}data"]), Reply::Integer((!is_killed).into()));
}

#[test]
fn a_killed_request_is_not_repeated_when_its_result_is_lost() {
    let mut cluster = start(Layout { has_proxies: true, request_timeout_ms: 10_000, ..Layout::of(4) });
    // The only node that does not keep the keys forwards the call to their first replica.
    let replicas = replicas_of(&cluster, "{k}");
    let outsider = (0..4).find(|node| !replicas.contains(node)).unwrap();
    let [mut caller, mut other] = [outsider, replicas[1]].map(|node| cluster.node(node).client());
    caller.send(command(&CALL));
    wait_until("the function runs", || is_running(&mut other));

    cluster.links.as_ref().unwrap().freeze_one_way(replicas[0], outsider);
    assert_eq!(other.ask(&["FUNCTION", "KILL"]), Reply::ok());
    cluster.kill(replicas[0]);
    cluster.links.as_ref().unwrap().cut(replicas[0], outsider);

    assert_killed(&mut caller);
}
