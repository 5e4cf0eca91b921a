//! Scripts with undeclared keys, messages and long runs, on clusters of several shapes.

use super::*;

/// A script as job queues have it: it names a key after a counter, and tells subscribers.
const ADD_JOB: &str = "local id = redis.call('INCR', KEYS[1]) redis.call('SET', '{q}job' .. id, ARGV[1]) \
                       redis.call('PUBLISH', 'added', id) return id";
/// Runs for too long for a thread that serves clients, and then counts.
const SLOW_COUNT: &str = "for i = 1, 2000000 do end return redis.call('INCR', '{q}count')";

fn start(nodes: usize, copies: usize) -> Cluster {
    let layout = Layout { replication_factor: copies, write_quorum: copies / 2 + 1, ..Layout::of(nodes) };
    Cluster::start(&Layout { request_timeout_ms: 5000, ..layout })
}

#[test]
fn concurrent_scripts_publish_once_each_and_after_their_writes() {
    const CLIENTS: usize = 6;
    const JOBS: usize = 20;
    for nodes in [1, 3] {
        let cluster = start(nodes, nodes);
        let (mut subscriber, mut reader) = (cluster.node(nodes - 1).client(), cluster.node(nodes - 1).client());
        ask(&mut subscriber, "SUBSCRIBE added");
        let mut clients: Vec<_> = (0..CLIENTS).map(|index| cluster.node(index % nodes).client()).collect();
        for client in &mut clients {
            client.send(command(&["EVAL", ADD_JOB, "1", "{q}id", "data"]).repeat(JOBS));
        }
        let mut ids = std::collections::BTreeSet::new();
        for _ in 0..CLIENTS * JOBS {
            let Reply::Array(message) = subscriber.reply() else { panic!("no message") };
            assert_eq!(ask(&mut reader, &format!("GET {{q}}job{}", message[2].text())), Reply::bulk("data"));
            assert!(ids.insert(message[2].text()), "{message:?} came twice");
        }
        for client in &mut clients {
            assert!((0..JOBS).all(|_| matches!(client.reply(), Reply::Integer(_))));
        }
        assert_eq!(ask(&mut reader, "GET {q}id").text(), (CLIENTS * JOBS).to_string());
    }
}

#[test]
fn scripts_keep_their_place_in_a_pipeline_whether_quick_or_slow() {
    for (nodes, copies) in [(1, 1), (2, 1), (4, 3)] {
        let cluster = start(nodes, copies);
        for index in 0..nodes {
            let mut client = cluster.node(index).client();
            for script in ["return redis.call('INCR', '{q}count')", SLOW_COUNT] {
                let calls = [command(&["EVAL", script, "0"]), command(&["EVAL", script, "1", "{q}other"])].concat();
                client.send([command(&["SET", "{q}count", "5"]), calls, command(&["GET", "{q}count"])].concat());
                let expected = [Reply::ok(), Reply::Integer(6), Reply::Integer(7), Reply::bulk("7")];
                assert_eq!([(); 4].map(|()| client.reply()), expected, "node {index} of {nodes}: {script}");
            }
        }
    }
}

fn configure(cluster: &Cluster, nodes: usize, setting: &str) {
    for node in 0..nodes {
        assert_eq!(ask(&mut cluster.node(node).client(), &format!("CONFIG SET {setting}")), Reply::ok());
    }
}

#[test]
fn script_kill_at_any_node_ends_a_script_that_has_written() {
    let cluster = start(3, 3);
    configure(&cluster, 3, "script-time-limit-ms 0");
    for node in 0..3 {
        let [mut slow, mut other] = [1, node].map(|node| cluster.node(node).client());
        slow.send(command(&["EVAL", "redis.call('SET', KEYS[1], 1) while true do end", "1", "k"]));
        wait_until("the script runs", || ask(&mut other, "SCRIPT KILL") == Reply::ok());
        assert!(slow.reply().is_error("ERR Script killed by user"));
        assert!(ask(&mut other, "SCRIPT KILL").is_error("NOTBUSY") && ask(&mut other, "GET k") == Reply::Null);
    }
}

#[test]
fn a_script_may_outlast_the_promises_of_its_replicas() {
    const SLOW: &str = "local began = redis.call('TIME')[1] while redis.call('TIME')[1] - began < 4 do end \
                        for _, key in ipairs(KEYS) do redis.call('INCR', key) end return redis.call('GET', KEYS[1])";
    let cluster = Cluster::start(&Layout { request_timeout_ms: 1000, ..Layout::of(5) });
    configure(&cluster, 5, "script-time-limit-ms 60000");
    let mut client = cluster.node(4).client();
    assert_eq!(ask(&mut client, "MSET a 1 b 1"), Reply::ok());
    assert_eq!(client.ask(&["EVAL", SLOW, "4", "a", "b", "c", "d"]), Reply::bulk("2"));
}

#[test]
fn an_error_at_a_limit_names_its_setting() {
    let cluster = start(3, 3);
    let mut client = cluster.node(1).client();
    let (large, many) = (["EVAL", "return #('x'):rep(70e6)", "0"], ["EVAL", "return 1", "3", "a", "b", "c"]);
    assert_eq!([client.ask(&large), client.ask(&many)], [70_000_000, 1].map(Reply::Integer));
    configure(&cluster, 3, "script-memory-bytes-max 64mb transaction-keys-max 2");
    assert!(client.ask(&large).text().contains("script-memory-bytes-max"));
    assert!(client.ask(&many).text().contains("transaction-keys-max"));
    // With that much, a script could make the counts of Lua's lexer overflow.
    assert!(ask(&mut client, "CONFIG SET script-memory-bytes-max 2gb").text().contains("1073741824"));
}

#[test]
fn others_are_served_while_a_script_never_ends_and_nothing_of_it_is_done() {
    for nodes in [1, 3] {
        let cluster = start(nodes, nodes);
        let [mut slow, mut other, mut subscriber] = [(); 3].map(|()| cluster.node(0).client());
        ask(&mut subscriber, "SUBSCRIBE c");
        configure(&cluster, nodes, "lua-time-limit 3600000");
        let script = "redis.call('SET', KEYS[1], 1) redis.call('PUBLISH', 'c', 'lost') while true do end";
        let endless = ["EVAL", script, "1", "{a}1"];
        slow.send(command(&endless));
        // Only the other client can end the script, and it does so after it has been served.
        wait_until("the script is killed", || {
            for _ in 0..100 {
                assert!(matches!(ask(&mut other, "INCR {a}2"), Reply::Integer(_)));
            }
            ask(&mut other, "SCRIPT KILL") == Reply::ok()
        });
        assert!(slow.reply().is_error("ERR"));
        configure(&cluster, nodes, "lua-time-limit 200");
        assert!(slow.ask(&endless).is_error("ERR the script was ended"));
        assert_eq!(ask(&mut other, "GET {a}1"), Reply::Null);
        ask(&mut other, "PUBLISH c first");
        assert_eq!(subscriber.reply(), Reply::Array(["message", "c", "first"].map(Reply::bulk).into()));
    }
}

#[test]
fn a_script_in_a_transaction_is_part_of_its_one_update() {
    let cluster = start(3, 3);
    let mut client = cluster.node(1).client();
    configure(&cluster, 3, "busy-reply-threshold 1");
    ask(&mut client, "MULTI");
    ask(&mut client, "SET a 1");
    client.ask(&["EVAL", "while true do end", "0"]);
    assert!(ask(&mut client, "EXEC").is_error("ERR the script was ended"));
    assert_eq!(ask(&mut client, "GET a"), Reply::Null);
}

#[test]
fn a_script_lists_and_deletes_keys_of_all_nodes() {
    const SCAN: &str = "local cursor, count = '0', 0 repeat local page = redis.call('SCAN', cursor, unpack(ARGV)) \
                        cursor, count = page[1], count + #page[2] until cursor == '0' return count";
    const CLEAR: &str = "local keys = redis.call('KEYS', 'k1?') for _, key in ipairs(keys) do redis.call('DEL', key) end \
                         return {#keys, #redis.call('KEYS', 'k1?')}";
    let cluster = start(5, 3);
    let mut client = cluster.node(0).client();
    let pairs: Vec<String> = (0..2500).map(|key| format!("k{key} v")).collect();
    assert_eq!(ask(&mut client, &format!("MSET {}", pairs.join(" "))), Reply::ok());
    ask(&mut client, "SADD k2x member");
    assert_eq!(ask(&mut client, "WAIT 2 0"), Reply::Integer(2));
    assert_eq!(client.ask(&["EVAL", "return redis.call('DBSIZE')", "1", "k0"]), Reply::Integer(2501));
    assert_eq!(client.ask(&["EVAL", SCAN, "0"]), Reply::Integer(2501));
    assert_eq!(client.ask(&["EVAL", SCAN, "0", "MATCH", "k2?", "TYPE", "set"]), Reply::Integer(1));
    assert_eq!(client.ask(&["EVAL", CLEAR, "0"]), Reply::Array([10, 0].map(Reply::Integer).into()));
    assert_eq!(ask(&mut client, "KEYS k1?"), Reply::Array(Vec::new()));
}

#[test]
fn a_script_scans_a_large_slot_in_pages_that_have_each_key_once() {
    const SCAN: &str = "for i = 1, 20 do redis.call('SET', '{t}new' .. i, 1) end local cursor, count = '0', 0 \
                        repeat local page = redis.call('SCAN', cursor) assert(#page[2] < 2500) \
                        cursor, count = page[1], count + #page[2] until cursor == '0' return count";
    for nodes in [1, 5] {
        let cluster = start(nodes, nodes.min(3));
        let mut client = cluster.node(0).client();
        for thousand in 0..3 {
            let pairs: Vec<String> = (0..1000).map(|key| format!("{{t}}{thousand}:{key} v")).collect();
            assert_eq!(ask(&mut client, &format!("MSET {}", pairs.join(" "))), Reply::ok());
        }
        assert_eq!(client.ask(&["EVAL", SCAN, "0"]), Reply::Integer(3020), "{nodes} nodes");
    }
}

#[test]
fn time_rises_from_update_to_update_of_a_key_and_may_name_keys() {
    const CLIENTS: usize = 3;
    const CALLS: usize = 40;
    let note_time =
        "local t = redis.call('TIME') return redis.call('RPUSH', KEYS[1], t[1] .. string.format('%06d', t[2]))";
    let name_key = "local t = redis.call('TIME') return redis.call('INCR', KEYS[1] .. t[1] .. '.' .. t[2])";
    for nodes in [1, 3] {
        let cluster = start(nodes, nodes);
        let mut clients: Vec<_> = (0..CLIENTS).map(|index| cluster.node(index % nodes).client()).collect();
        for client in &mut clients {
            client.send(command(&["EVAL", note_time, "1", "times"]).repeat(CALLS));
        }
        for client in &mut clients {
            assert!((0..CALLS).all(|_| matches!(client.reply(), Reply::Integer(_))));
            assert_eq!(client.ask(&["EVAL", name_key, "1", "at"]), Reply::Integer(1));
        }
        let all = "return redis.call('LRANGE', KEYS[1], 0, -1)";
        let Reply::Array(times) = clients[0].ask(&["EVAL", all, "1", "times"]) else { panic!("no list") };
        let times: Vec<u64> = times.iter().map(|time| time.text().parse().unwrap()).collect();
        assert!(times.len() == CLIENTS * CALLS && times.is_sorted_by(|one, next| one < next), "{times:?}");
    }
}

#[test]
fn a_script_lists_the_key_that_its_pipeline_has_made() {
    // Each replies with 1 if it finds the only key, and deletes that.
    const SCRIPTS: [&str; 5] = [
        "return #redis.call('KEYS', '*') * redis.call('DEL', KEYS[1])",
        "return #redis.call('SCAN', 0)[2] * redis.call('DEL', KEYS[1])",
        "return redis.call('DBSIZE') * redis.call('DEL', KEYS[1])",
        "return redis.call('RANDOMKEY') and redis.call('DEL', KEYS[1])",
        "return redis.call('FLUSHDB') and 1 - redis.call('DEL', KEYS[1])",
    ];
    for nodes in [1, 3, 5] {
        let cluster = start(nodes, nodes.min(3));
        for node in 0..nodes {
            let mut client = cluster.node(node).client();
            for (number, script) in SCRIPTS.into_iter().enumerate() {
                // A key that has once needed two rounds would not be tried in one again.
                let key = format!("{node}:{number}");
                client.send([command(&["HSET", &key, "f", "v"]), command(&["EVAL", script, "1", &key])].concat());
                let replies = [client.reply(), client.reply()];
                assert_eq!(replies, [1, 1].map(Reply::Integer), "node {node} of {nodes}: {script}");
            }
        }
    }
}

#[test]
fn a_script_lists_a_key_that_is_still_on_its_way_to_some_replica() {
    for nodes in [3, 5] {
        let cluster = Cluster::start(&Layout { has_proxies: true, request_timeout_ms: 5000, ..Layout::of(nodes) });
        let (links, mut client) = (cluster.links.as_ref().unwrap(), cluster.node(nodes - 1).client());
        for from in 1..nodes - 1 {
            links.delay_one_way(from, 0, Duration::from_millis(40));
        }
        for count in 1..=20 {
            // Its message makes the write go to the proposer of its key.
            let write = "redis.call('PUBLISH', 'c', 'm') return redis.call('INCR', KEYS[1])";
            let list = "return {redis.call('DBSIZE'), #redis.call('KEYS', '*')}";
            client.ask(&["EVAL", write, "1", &format!("made{count}")]);
            assert_eq!(client.ask(&["EVAL", list, "2", "a", "b"]), Reply::Array(vec![Reply::Integer(count); 2]));
        }
    }
}

/// What PUBLISH and SPUBLISH reply to a script, which has to be the same for several keys and at all nodes.
fn receivers(cluster: &Cluster) -> Option<(i64, i64)> {
    const PUBLISH: &str = "return {redis.call('PUBLISH', 'news', 'm'), redis.call('SPUBLISH', 'news', 'm')}";
    let ask_at = |&port| {
        let mut client = RawClient::connect(port);
        [&["0"][..], &["1", "a"], &["2", "b", "c"]].map(|keys| client.ask(&[&["EVAL", PUBLISH], keys].concat()))
    };
    let mut replies: Vec<Reply> = cluster.ports.iter().flat_map(ask_at).collect();
    replies.dedup();
    let [Reply::Array(counts)] = &replies[..] else { return None };
    let [Reply::Integer(plain), Reply::Integer(sharded)] = counts[..] else { return None };
    Some((plain, sharded))
}

#[test]
fn publish_in_a_script_counts_the_subscribers_of_all_nodes() {
    for nodes in [1, 3, 5] {
        let cluster = Cluster::start(&Layout { has_proxies: true, request_timeout_ms: 5000, ..Layout::of(nodes) });
        if nodes > 1 {
            cluster.links.as_ref().unwrap().delay_one_way(nodes - 1, 0, Duration::from_millis(20));
        }
        let subscribers = [
            ("SUBSCRIBE news", (1, 0)),
            ("SUBSCRIBE news", (2, 0)),
            ("PSUBSCRIBE n*", (3, 0)),
            ("PSUBSCRIBE other*", (3, 0)),
            ("SSUBSCRIBE news", (3, 1)),
        ]
        .map(|(request, counts)| {
            let mut subscriber = cluster.node(nodes - 1).client();
            ask(&mut subscriber, request);
            assert_eq!(receivers(&cluster), Some(counts), "{request} at {nodes} nodes");
            subscriber
        });
        drop(subscribers);
        wait_until("nobody is counted", || receivers(&cluster) == Some((0, 0)));
    }
}

#[test]
fn the_count_of_subscribers_is_right_after_restarts_and_broken_links() {
    let mut cluster = Cluster::start(&Layout { has_proxies: true, request_timeout_ms: 5000, ..Layout::of(3) });
    let mut subscribers = [0, 1].map(|node| cluster.node(node).client());
    for subscriber in &mut subscribers {
        ask(subscriber, "SUBSCRIBE news");
    }
    assert_eq!(receivers(&cluster), Some((2, 0)));
    cluster.kill(0);
    cluster.spawn(0);
    cluster.wait_all_ready();
    assert_eq!(receivers(&cluster), Some((1, 0)));
    let (links, mut late) = (cluster.links.as_ref().unwrap(), cluster.node(1).client());
    links.cut(0, 1);
    wait_until("both links are down", || {
        (0..2).all(|node| cluster.node(node).info("peers_up").as_deref() == Some("1"))
    });
    ask(&mut late, "SSUBSCRIBE news");
    drop(subscribers);
    links.heal();
    // The counts come from messages, and one that meets a link which is still down closes the subscriber.
    cluster.wait_all_ready();
    wait_until("the changes are counted", || receivers(&cluster) == Some((0, 1)));
}

/// Each loop would go on for ever if the key of its job were missing. The time limit is far beyond the patience of the client.
#[test]
fn a_script_does_not_loop_on_the_guess_that_a_key_is_missing() {
    const LOOPS: [&str; 3] = [
        "local job repeat job = redis.call('GET', ARGV[1] .. 40) until job return job",
        "local job = redis.call('GET', ARGV[1] .. 40) while not job do end return job",
        "for i = 1, math.huge do local job = redis.call('GET', ARGV[1] .. i) if job then return job end end",
    ];
    let cluster = start(5, 3);
    for index in 0..5 {
        assert_eq!(ask(&mut cluster.node(index).client(), "CONFIG SET script-time-limit-ms 600000"), Reply::ok());
    }
    let mut client = cluster.node(0).client();
    for number in 0..30 {
        let (prefix, script) = (format!("queue{number}:"), LOOPS[number % LOOPS.len()]);
        assert_eq!(ask(&mut client, &format!("SET {prefix}40 job")), Reply::ok());
        assert_eq!(ask(&mut client, "WAIT 2 0"), Reply::Integer(2));
        let keys: &[&str] = if number % 2 == 0 { &["0"] } else { &["1", "ring"] };
        assert_eq!(client.ask(&[&["EVAL", script], keys, &[&prefix]].concat()), Reply::bulk("job"), "{script}");
    }
}
