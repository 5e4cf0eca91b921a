//! Transactions and scripts over keys that different nodes keep.

use super::*;

const NODES: usize = 5;
const ACCOUNTS: usize = 8;
const TRANSFER: &str = "redis.call('DECR', KEYS[1]) return redis.call('INCR', KEYS[2])";
const TOTAL: &str = "local sum = 0 for n = 0, 7 do sum = sum + (redis.call('GET', 'account' .. n) or 0) end return sum";

#[test]
fn commands_take_keys_of_any_nodes_and_any_size() {
    let cluster = Cluster::start(&Layout::of(NODES));
    let mut client = cluster.node(0).client();
    assert_eq!(ask(&mut client, "MSETNX a 1 b 2 c 3 d 4 e 5 f 6"), Reply::Integer(1));
    assert_eq!(ask(&mut client, "MSETNX g 7 h 8 i 9 a 0"), Reply::Integer(0));
    for list in 0..ACCOUNTS {
        ask(&mut client, &format!("RPUSH list{list}{}", " element".repeat(3000)));
    }
    ask(&mut client, "LPUSH list0 job");
    for list in 0..ACCOUNTS {
        let mut client = cluster.node(list % NODES).client();
        assert_eq!(ask(&mut client, &format!("BLMOVE list{list} list{} LEFT LEFT 0", list + 1)), Reply::bulk("job"));
        assert_eq!(ask(&mut client, &format!("LLEN list{list}")), Reply::Integer(3000));
    }
    assert_eq!(client.ask(&["SET", "a", &"x".repeat(9 << 20)]), Reply::ok());
    assert_eq!(ask(&mut client, "BITOP OR g a b c d e f"), Reply::Integer(9 << 20));
    let write_to_all = "for _, key in ipairs(KEYS) do redis.call('SETRANGE', key, 12e6, 'x') end";
    for node in 0..NODES {
        assert_eq!(ask(&mut cluster.node(node).client(), "CONFIG SET transaction-bytes-max 64mb"), Reply::ok());
    }
    let refusal = client.ask(&["EVAL", write_to_all, "6", "h", "i", "j", "k", "l", "m"]);
    assert!(refusal.is_error("CROSSSLOT") && refusal.text().contains("64 MiB"), "{refusal:?}");
    assert_eq!(ask(&mut client, "INCR b"), Reply::Integer(3));
    assert_eq!(ask(&mut client, "DBSIZE"), Reply::Integer(16));
}

#[test]
fn transfers_keep_the_total_beside_single_updates_and_when_their_proposer_is_killed() {
    let mut cluster = Cluster::start(&Layout::of(NODES));
    for is_killed in [false, true] {
        let clients: Vec<_> = (0..8).map(|client| cluster.node(1 + client % (NODES - 1)).client()).collect();
        let (half_done, news) = std::sync::mpsc::sync_channel(clients.len());
        std::thread::scope(|scope| {
            for (number, mut client) in clients.into_iter().enumerate() {
                let half_done = half_done.clone();
                scope.spawn(move || {
                    for turn in 0..60 {
                        let [from, to] = [number + turn, turn * 3].map(|n| format!("account{}", n % ACCOUNTS));
                        let reply = match number % 4 {
                            0 => client.ask(&["INCRBY", &from, "0"]),
                            _ => client.ask(&["EVAL", TRANSFER, "2", &from, &to]),
                        };
                        assert!(matches!(reply, Reply::Integer(_)), "{reply:?}");
                        if turn == 30 {
                            half_done.send(()).unwrap();
                        }
                    }
                });
            }
            drop(half_done);
            if news.recv().is_ok() && is_killed {
                cluster.kill(0);
            }
        });
        let mut client = cluster.node(1).client();
        assert_eq!(client.ask(&["EVAL", TOTAL, "0"]), Reply::Integer(0));
    }
}

#[test]
fn a_flush_on_a_single_node_divides_no_script_and_no_read() {
    const KEYS: usize = 9000;
    let cluster = Cluster::start(&Layout::of(1));
    let [mut writer, mut reader, mut flusher] = [(); 3].map(|()| cluster.node(0).client());
    let write_all = format!("for n = 1, {KEYS} do redis.call('INCR', 'k' .. n) end return 0");
    let count_all = (1..=KEYS).fold("EXISTS".to_owned(), |line, n| line + " k" + &n.to_string());
    let writing = std::thread::spawn(move || {
        for _ in 0..40 {
            assert_eq!(writer.ask(&["EVAL", &write_all, "0"]), Reply::Integer(0));
        }
    });
    let allowed = [0, KEYS].map(|keys| Reply::Integer(keys.try_into().unwrap()));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !writing.is_finished() {
                assert_eq!(ask(&mut flusher, "FLUSHALL"), Reply::ok());
                std::thread::sleep(Duration::from_millis(20));
            }
        });
        while !writing.is_finished() {
            let found = ask(&mut reader, &count_all);
            assert!(allowed.contains(&found), "{found:?} of {KEYS} keys");
        }
    });
    writing.join().unwrap();
}

#[test]
fn a_transaction_with_more_keys_than_a_round_can_take_travels_in_parts() {
    for nodes in [3, 5] {
        let cluster = Cluster::start(&Layout { request_timeout_ms: 1000, ..Layout::of(nodes) });
        let mut client = cluster.node(1).client();
        let pairs: Vec<String> = (0..25_001).map(|key| format!("{key} 7")).collect();
        assert_eq!(ask(&mut client, &format!("MSETNX {}", pairs.join(" "))), Reply::Integer(1));
        assert_eq!(ask(&mut client, "DBSIZE"), Reply::Integer(25_001));
        assert_eq!(ask(&mut cluster.node(2).client(), "INCR 25000"), Reply::Integer(8));
    }
}

#[test]
fn a_renamed_key_has_exactly_one_name_at_any_time_and_may_be_large() {
    let cluster = Cluster::start(&Layout { request_timeout_ms: 5000, ..Layout::of(NODES) });
    let (mut renamer, mut reader) = (cluster.node(0).client(), cluster.node(1).client());
    let mut rename_through_all = move |value: &str, rounds: usize| {
        assert_eq!(renamer.ask(&["SET", "n0", value]), Reply::ok());
        for step in 0..4 * rounds {
            assert_eq!(ask(&mut renamer, &format!("RENAME n{} n{}", step % 4, (step + 1) % 4)), Reply::ok());
        }
        assert_eq!(ask(&mut renamer, "STRLEN n0"), Reply::Integer(value.len().try_into().unwrap()));
    };
    rename_through_all(&"x".repeat(9 << 20), 1);
    rename_through_all("v", 0);
    let renaming = std::thread::spawn(move || rename_through_all("v", 20));
    while !renaming.is_finished() {
        let count = "return redis.call('EXISTS', unpack(KEYS))";
        assert_eq!(reader.ask(&["EVAL", count, "4", "n0", "n1", "n2", "n3"]), Reply::Integer(1));
    }
    renaming.join().unwrap();
}

#[test]
fn queued_writes_and_scripts_with_flags_are_refused_once_memory_is_full() {
    let cluster = Cluster::start(&Layout::of(1));
    let (mut client, mut operator) = (cluster.node(0).client(), cluster.node(0).client());
    for line in ["SET k old", "MULTI", "SET k new"] {
        ask(&mut client, line);
    }
    assert_eq!(ask(&mut operator, "CONFIG SET maxmemory 1"), Reply::ok());
    assert!(ask(&mut client, "EXEC").is_error("EXECABORT Transaction discarded because of: OOM"));
    assert_eq!(ask(&mut client, "GET k"), Reply::bulk("old"));
    assert!(client.ask(&["EVAL", "#!lua\nreturn 1", "0"]).is_error("OOM"));
    assert_eq!(client.ask(&["EVAL", "#!lua flags=no-writes\nreturn 1", "0"]), Reply::Integer(1));
}
