//! INFO: the fields that tools expect of Redis, and those that only ringkv has.

use crate::testing::TestBench;

use super::*;

/// The value of a field in a reply of INFO.
fn value<'a>(text: &'a str, field: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'))
}

#[test]
fn the_text_has_the_form_of_redis() {
    let mut bench = TestBench::single_node();
    assert_eq!(bench.ask("INFO foo"), "$0\r\n\r\n");
    assert_eq!(bench.ask("INFO keyspace"), "$12\r\n# Keyspace\r\n\r\n");
    bench.ask("HELLO 3");
    let both = "=48\r\ntxt:# Cluster\r\ncluster_enabled:0\r\n\r\n# Keyspace\r\n\r\n";
    assert_eq!(bench.ask("INFO cluster KEYSPACE foo"), both);
}

#[test]
fn every_line_has_one_colon_and_no_name_comes_twice() {
    let mut bench = TestBench::three_nodes();
    bench.ask("PING");
    bench.server.config_file = Some("/etc/a:b\n/cluster.toml".into());
    for request in ["INFO", "INFO everything", "INFO ring", "INFO convergence ring"] {
        let text = bench.ask(request);
        let fields = text.lines().skip(1).filter(|line| !line.is_empty() && !line.starts_with("# "));
        let mut names: Vec<&str> = fields
            .map(|line| match line.split(':').collect::<Vec<_>>()[..] {
                [name, _] if !name.contains(' ') => name,
                _ => panic!("{line}"),
            })
            .collect();
        // As in Redis, each module has a line of this name.
        names.retain(|&name| name != "module");
        let count = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), count, "{request}");
    }
}

#[test]
fn the_default_sections_have_what_tools_look_for() {
    let mut bench = TestBench::three_nodes();
    let text = bench.ask("INFO");
    for (field, expected) in [
        ("redis_version", "8.8.0"),
        ("redis_mode", "standalone"),
        ("tcp_port", "7001"),
        ("uptime_in_seconds", "90061"),
        ("uptime_in_days", "1"),
        ("connected_clients", "1"),
        ("role", "master"),
        ("cluster_enabled", "0"),
        ("node_id", "node-1"),
        ("write_quorum", "2"),
        ("loading", "1"),
        ("expired_keys", "0"),
        ("evicted_keys", "0"),
        ("keyspace_misses", "0"),
        ("keys_held", "0"),
        ("slots_owned", "16384"),
        ("slots_syncing", "16384"),
    ] {
        assert_eq!(value(&text, field), Some(expected), "{field}");
    }
}

#[test]
fn keys_that_were_read_are_hits_or_misses() {
    // As in redis-server 7.0.15.
    for (request, counted) in [
        ("GET k", (1, 0)),
        ("GET x", (0, 1)),
        ("MGET k x n", (2, 1)),
        ("EXISTS k x k", (2, 1)),
        ("TTL x", (0, 1)),
        ("STRLEN k", (1, 0)),
        ("TYPE k", (1, 0)),
        ("GETEX k EX 10", (1, 0)),
        ("GETEX x PERSIST", (0, 1)),
        ("GETDEL k", (1, 0)),
        ("GETSET x a", (0, 1)),
        ("SET k v", (0, 0)),
        ("INCR n", (0, 0)),
        ("DEL x", (0, 0)),
        ("GET k x", (0, 0)),
        ("MULTI; GET k; SET x 1; MGET x y; GETDEL k; GET k; INCR n; EXEC", (3, 2)),
        (r#"EVAL "return redis.call('mget','k','x','n')" 0"#, (2, 1)),
        (r#"MULTI; EVAL "return redis.call('get','k')" 0; HGET x f; EXEC"#, (1, 1)),
        ("HELLO 3; CLIENT TRACKING ON NOLOOP; GETDEL k", (1, 0)),
    ] {
        let mut bench = TestBench::single_node();
        bench.ask("MSET k abc n 5");
        for request in request.split("; ") {
            bench.ask(request);
        }
        let text = bench.ask("INFO stats");
        let count = |field| value(&text, field).and_then(|count| count.parse().ok()).unwrap();
        assert_eq!((count("keyspace_hits"), count("keyspace_misses")), counted, "{request}");
        bench.ask("CONFIG RESETSTAT");
        assert!(bench.ask("INFO stats").contains("\r\nkeyspace_hits:0\r\nkeyspace_misses:0\r\n"));
    }
}

#[test]
fn config_file_is_empty_for_a_node_without_one() {
    let mut bench = TestBench::single_node();
    assert_eq!(value(&bench.ask("INFO server"), "config_file"), Some(""));
    bench.server.config_file = Some("/etc/ringkv/cluster.toml".into());
    assert_eq!(value(&bench.ask("INFO server"), "config_file"), Some("/etc/ringkv/cluster.toml"));
}

#[test]
fn each_peer_has_a_line_with_its_state() {
    let mut bench = TestBench::three_nodes();
    bench.peers.set(NodeNumber(2), true);
    let text = bench.ask("INFO ring");
    let link = "link_age_ms=1500,clock_offset_ms=-7,in_flight=3,release=unknown";
    assert_eq!(value(&text, "peers_known"), Some("2"));
    assert_eq!(value(&text, "peers_up"), Some("1"));
    let expected = format!("id=node-2,host=127.0.0.1,port=7002,state=down,health=down,{link}");
    assert_eq!(value(&text, "peer0"), Some(expected.as_str()));
    let expected = format!("id=node-3,host=127.0.0.1,port=7003,state=up,health=alive,{link}");
    assert_eq!(value(&text, "peer1"), Some(expected.as_str()));
    assert_eq!(peer_state(LinkState::Up, true), "syncing");
    let words = [Health::Alive, Health::Suspect, Health::Down].map(|health| peer_health(health, true));
    assert_eq!(words, ["syncing", "syncing", "down"]);
    assert_eq!(peer_health(Health::Suspect, false), "suspect");
}

#[test]
fn the_keyspace_line_appears_once_there_are_keys() {
    let mut bench = TestBench::single_node();
    bench.ask("SET foo bar");
    assert_eq!(value(&bench.ask("INFO keyspace"), "db0"), Some("keys=1,expires=0,avg_ttl=0"));
    bench.ask(&format!("SET short lived PXAT {}", crate::testing::NOW.0 + 7_000));
    assert_eq!(value(&bench.ask("INFO keyspace"), "db0"), Some("keys=2,expires=1,avg_ttl=7000"));
    assert_eq!(value(&bench.ask("INFO ring"), "keys_held"), Some("2"));
}

#[test]
fn human_readable_bytes_are_cut_to_two_decimals() {
    for (bytes, text) in [
        (0, "0B"),
        (1023, "1023B"),
        (1024, "1.00K"),
        (32 * 1024 + 1023, "32.99K"),
        (1_288_928, "1.22M"),
        (u64::MAX, "15.99E"),
    ] {
        assert_eq!(human(bytes), text);
    }
}

#[test]
fn clock_is_milliseconds_and_counter() {
    assert_eq!(clock(Hlc::first_of(UnixMs(1_700_000_000_123)).next()), "1700000000123-1");
}

#[tokio::test]
async fn the_words_of_scripts_are_escaped_and_shown_only_to_those_who_may_see_names() {
    let mut bench = TestBench::single_node();
    bench.ask("EVAL \"return redis.error_reply(ARGV[1] .. ' is sold out')\" 0 item:\u{202e}7");
    bench.ask("GET");
    bench.ask_and_wait("ACL SETUSER watcher on nopass +info").await;
    for word in [r"item_\u{202e}7", "OTHER"] {
        let text = bench.ask("INFO errorstats activity");
        let codes = text.lines().filter_map(|line| line.strip_prefix("errorstat_")?.strip_suffix(":count=1"));
        assert_eq!(codes.collect::<Vec<_>>(), ["ERR", word]);
        let report: ringkv_base::activity::report::Report =
            ringkv_base::activity::report::decode(&text, ACTIVITY).unwrap();
        assert_eq!(report.errors.into_keys().collect::<Vec<_>>(), ["ERR", word]);
        bench.ask("AUTH watcher any");
    }
}

fn memory_field(bench: &mut TestBench, field: &str) -> usize {
    value(&bench.ask("INFO memory"), field).unwrap().parse().unwrap()
}

#[test]
fn used_memory_follows_the_keys_and_reaches_the_limit_when_the_node_is_full() {
    for limit in [0, 1 << 20] {
        let mut bench = TestBench::single_node();
        bench.ask(&format!("CONFIG SET maxmemory {limit}"));
        let (empty, mut keys) = (memory_field(&mut bench, "used_memory"), 0);
        while keys < 2000 && !bench.server.node.memory.is_full() {
            bench.ask(&format!("SETRANGE {keys} 700 x"));
            keys += 1;
        }
        let full = memory_field(&mut bench, "used_memory");
        assert!(empty > 0 && full - empty > 700 * keys && (limit == 0 || 100 * full / limit == 100), "{empty} {full}");
        for key in (0..keys).filter(|key| key % 10 > 0) {
            bench.ask(&format!("DEL {key}"));
        }
        assert_eq!(100 * (memory_field(&mut bench, "used_memory") - empty) / (full - empty), 10);
        assert_eq!(memory_field(&mut bench, "used_memory_peak"), full);
    }
}

#[test]
fn without_a_limit_many_new_keys_are_estimated_and_then_measured() {
    for tag in ["", "{one-slot}"] {
        let mut bench = TestBench::single_node();
        let node = std::sync::Arc::clone(&bench.server.node);
        node.replica.store.count_memory();
        for key in 10_000..35_000 {
            bench.ask(&format!("SET {tag}{key} value"));
        }
        assert_eq!(node.memory.usage().keys, node.replica.store.used_bytes(), "keys of one size");
        bench.ask(&format!("SETRANGE {tag}20000 50000 x"));
        (0..32).for_each(|_| node.memory.follow_usage());
        assert_eq!(node.memory.usage().keys, node.replica.store.used_bytes(), "one large key");
    }
}

#[test]
fn the_memory_of_lua_and_the_fragmentation_are_shown() {
    let mut bench = TestBench::single_node();
    bench.ask("EVAL \"return 1\" 0");
    assert!(memory_field(&mut bench, "used_memory_lua") > 10_000);
    let text = bench.ask("INFO memory");
    let number = |field| value(&text, field).unwrap().parse::<f64>().unwrap();
    assert!((number("used_memory_rss") / number("used_memory") - number("mem_fragmentation_ratio")).abs() < 0.01);
}
