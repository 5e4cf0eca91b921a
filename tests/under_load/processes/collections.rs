//! Large values in a cluster of more nodes than copies: little moves between nodes, and every node gives the same answers.

use std::collections::BTreeSet;

use super::*;

const NODES: usize = 5;

/// The bytes that all nodes have sent and received on the connections that they have accepted.
fn traffic(cluster: &Cluster) -> u64 {
    let of = |node: usize| {
        let stats = ask(&mut cluster.node(node).client(), "INFO stats").text();
        let fields = stats.lines().filter_map(|line| line.strip_prefix("total_net_")?.split_once(':'));
        fields.map(|(_, bytes)| bytes.parse::<u64>().unwrap()).sum::<u64>()
    };
    (0..NODES).map(of).sum()
}

#[test]
fn changes_and_questions_travel_in_place_of_large_values() {
    let mut cluster = Cluster::start(&Layout::of(NODES));
    let mut client = cluster.node(0).client();
    let filler = "v".repeat(200);
    let pairs: Vec<String> = (0..10_000).map(|field| format!("f{field} {filler}")).collect();
    assert_eq!(ask(&mut client, &format!("HSET hash {}", pairs.join(" "))), Reply::Integer(10_000));
    assert_eq!(client.ask(&["SET", "string", &"s".repeat(2 << 20)]), Reply::ok());
    assert_eq!(ask(&mut client, "WAIT 2 0"), Reply::Integer(2));

    let before = traffic(&cluster);
    for (node, count) in (0..NODES).zip(1..) {
        let mut client = cluster.node(node).client();
        assert_eq!(ask(&mut client, "HINCRBY hash count 1"), Reply::Integer(count));
        assert_eq!(ask(&mut client, "HGET hash count"), Reply::bulk(&count.to_string()));
        assert_eq!(ask(&mut client, "TYPE hash").text(), "hash");
        assert!(ask(&mut client, "GET hash").is_error("WRONGTYPE"));
        assert_eq!(ask(&mut client, "EXPIRE string 1000"), Reply::Integer(1));
        assert_eq!(ask(&mut client, "APPEND string s"), Reply::Integer((2 << 20) + count));
        let both_ends = format!("BITFIELD string INCRBY u8 #100 1 INCRBY u8 #{} 1", 2 << 20);
        assert_eq!(ask(&mut client, &both_ends), Reply::Array(vec![Reply::Integer(115 + count); 2]));
        assert_eq!(ask(&mut client, "STRLEN string"), Reply::Integer((2 << 20) + count));
        assert_eq!(ask(&mut client, "EXISTS string hash"), Reply::Integer(2));
        assert_eq!(["WATCH string", "UNWATCH"].map(|line| ask(&mut client, line)), [Reply::ok(), Reply::ok()]);
        assert_eq!(ask(&mut client, "GETRANGE string 5 7"), Reply::bulk("sss"));
        assert_eq!(ask(&mut client, "BITCOUNT string 0 1"), Reply::Integer(10));
        assert_eq!(
            ask(&mut client, "BITFIELD_RO string GET u8 0 GET u8 8"),
            Reply::Array(vec![Reply::Integer(115); 2])
        );
    }
    let moved = traffic(&cluster) - before;
    assert!(moved < 1 << 20, "{moved} bytes, and each value has twice as many");

    let expected = ["s".repeat(100), "s".repeat((2 << 20) - 101), "s".repeat(NODES - 1)].join("x");
    for node in 0..NODES {
        wait_until("it has the last change", || ask(&mut cluster.node(node).client(), "GET string").text() == expected);
    }

    // Keys on different nodes are combined and renamed, too.
    let members: Vec<String> = (0..1000).map(|member| format!("member{member}")).collect();
    for set in 0..6 {
        ask(&mut client, &format!("SADD set{set} {}", members[set..].join(" ")));
    }
    assert_eq!(ask(&mut client, "SINTERCARD 6 set0 set1 set2 set3 set4 set5"), Reply::Integer(995));
    for set in 0..5 {
        assert_eq!(ask(&mut client, &format!("RENAME set{set} set{}", set + 1)), Reply::ok());
    }
    assert_eq!(ask(&mut client, "SCARD set5"), Reply::Integer(1000));

    // Of any three nodes one has a copy, and fetches it after a restart.
    for node in 0..3 {
        cluster.kill(node);
        cluster.spawn(node);
        cluster.wait_all_ready();
        assert_eq!(ask(&mut cluster.node(node).client(), "HLEN hash"), Reply::Integer(10_001));
    }
}

#[test]
fn with_r_1_streams_on_different_nodes_are_read_where_they_are() {
    let cluster = Cluster::start(&Layout { read_quorum: 1, ..Layout::of(NODES) });
    let (mut writer, long) = (cluster.node(0).client(), "v".repeat(200_000));
    let streams = ["a", "b", "c", "d", "e", "f"];
    for stream in streams {
        (1..=10).for_each(|id| drop(writer.ask(&["XADD", stream, &format!("{id}-0"), "field", &long])));
        assert_eq!(ask(&mut writer, &format!("XGROUP CREATE {stream} g $")), Reply::ok());
        (11..16).for_each(|id| drop(ask(&mut writer, &format!("XADD {stream} {id}-0 field v"))));
    }
    assert_eq!(ask(&mut writer, "WAIT 2 0"), Reply::Integer(2));

    let before = traffic(&cluster);
    let all = |id: &str| format!("STREAMS {} {}", streams.join(" "), [id; 6].join(" "));
    for node in 0..NODES {
        let (mut client, block) = (cluster.node(node).client(), ["", " BLOCK 0"][node % 2]);
        let last = format!("{}-0", 10 + node);
        let part = |stream| match ask(&mut writer, &format!("XREAD COUNT 1 STREAMS {stream} {last}")) {
            Reply::Array(mut parts) => parts.remove(0),
            other => panic!("{other:?}"),
        };
        let next = Reply::Array(streams.map(part).into());
        assert_eq!(ask(&mut client, &format!("XREAD COUNT 1{block} {}", all(&last))), next);
        assert_eq!(ask(&mut client, &format!("XREADGROUP GROUP g c COUNT 1{block} {}", all(">"))), next);
        assert!(ask(&mut client, &format!("XREADGROUP GROUP none c{block} {}", all(">"))).is_error("NOGROUP"));
        let nothing = ask(&mut client, "XREAD STREAMS a $");
        assert_eq!(ask(&mut client, &format!("XREAD {}", all("$"))), nothing);
        assert_eq!(ask(&mut client, &format!("XREAD BLOCK 1 {}", all("$"))), nothing);
    }
    let moved = traffic(&cluster) - before;
    assert!(moved < 1 << 20, "{moved} bytes, and each stream has twice as many");
}

#[test]
fn a_stream_with_entries_does_not_hide_that_one_on_other_nodes_lacks_the_group() {
    let cluster = Cluster::start(&Layout::of(NODES));
    let mut writer = cluster.node(0).client();
    for stream in ["a", "b", "c", "d", "e"] {
        assert_eq!(ask(&mut writer, &format!("XGROUP CREATE {stream} g $ MKSTREAM")), Reply::ok());
        ask(&mut writer, &format!("XADD {stream} 1-0 field v"));
    }
    ask(&mut writer, "XADD without-group 1-0 field v");
    ask(&mut writer, "SET string v");
    assert_eq!(ask(&mut writer, "WAIT 2 0"), Reply::Integer(2));

    for node in 0..NODES {
        let (mut client, block) = (cluster.node(node).client(), ["", " BLOCK 0"][node % 2]);
        for last in ["missing", "without-group", "string"] {
            let alone = ask(&mut client, &format!("XREADGROUP GROUP g c STREAMS {last} >"));
            assert!(alone.is_error("NOGROUP") || alone.is_error("WRONGTYPE"), "{alone:?}");
            let all = format!("XREADGROUP GROUP g c{block} STREAMS a b c d e {last} > > > > > >");
            assert_eq!(ask(&mut client, &all), alone);
        }
    }
    assert_eq!(ask(&mut writer, "XPENDING a g - + 1"), Reply::Array(Vec::new()), "nothing was delivered");
}

#[test]
fn slow_deltas_reach_every_replica_alone_and_in_transactions() {
    let cluster = Cluster::start(&Layout { write_quorum: 3, ..Layout::of(3) });
    let mut client = cluster.node(0).client();
    let add = |members: std::ops::Range<usize>| {
        members.fold("SADD set".to_owned(), |words, member| format!("{words} {member:0100}"))
    };
    // The second delta is sent within its request, the third one in chunks before it.
    for (members, added) in [(0..40_000, 40_000), (40_000..41_000, 1000), (41_000..56_000, 15_000)] {
        assert_eq!(ask(&mut client, &add(members)), Reply::Integer(added));
    }
    assert_eq!(ask(&mut client, "SETRANGE string 3000000 a"), Reply::Integer(3_000_001));
    assert_eq!(ask(&mut client, "APPEND string b"), Reply::Integer(3_000_002));
    for command in ["MULTI", "APPEND string c", &add(56_000..57_000)] {
        ask(&mut client, command);
    }
    assert_eq!(ask(&mut client, "EXEC"), Reply::Array(vec![Reply::Integer(3_000_003), Reply::Integer(1000)]));
    for node in 0..3 {
        let mut client = cluster.node(node).client();
        assert_eq!(ask(&mut client, "SCARD set"), Reply::Integer(57_000));
        assert_eq!(ask(&mut client, "GETRANGE string -3 -1"), Reply::bulk("abc"));
    }
}

#[test]
fn one_replica_sends_a_long_string_and_the_others_their_versions() {
    const BYTES: u64 = 400_000;
    let cluster = Cluster::start(&Layout { read_quorum: 3, ..Layout::of(NODES) });
    let (mut writer, long) = (cluster.node(0).client(), "s".repeat(BYTES.try_into().unwrap()));
    assert_eq!(writer.ask(&["MSET", "long", &long, "short", "s"]), Reply::ok());
    assert_eq!(ask(&mut writer, "WAIT 2 0"), Reply::Integer(2));
    let before = traffic(&cluster);
    for node in 0..NODES {
        let mut client = cluster.node(node).client();
        assert_eq!(ask(&mut client, "GET long"), Reply::bulk(&long));
        assert_eq!(ask(&mut client, "MGET short long"), Reply::Array(vec![Reply::bulk("s"), Reply::bulk(&long)]));
    }
    // Twice to each of the five clients, and twice to each of the two nodes without a copy.
    assert_eq!((traffic(&cluster) - before) / BYTES, 14);
}

#[test]
fn nodes_with_different_limits_of_encodings_hold_equal_values() {
    let cluster = Cluster::start(&Layout::of(3));
    let mut clients = [0, 1, 2].map(|node| cluster.node(node).client());
    assert_eq!(ask(&mut clients[0], "CONFIG SET zset-max-listpack-entries 1 LOCAL"), Reply::ok());
    let mut encodings = BTreeSet::new();
    for key in 0..20 {
        ask(&mut clients[key % 3], &format!("ZADD z{key} 1 a 2 b"));
        encodings.insert(clients.each_mut().map(|client| ask(client, &format!("OBJECT ENCODING z{key}")).text()));
    }
    assert_eq!(Vec::from_iter(encodings), [["listpack"; 3], ["skiplist"; 3]]);
}

#[test]
fn a_move_between_long_lists_on_different_nodes_sends_only_its_element() {
    let cluster = Cluster::start(&Layout::of(NODES));
    let mut clients: Vec<_> = (0..NODES).map(|node| cluster.node(node).client()).collect();
    let elements = format!(" {}", "e".repeat(1000)).repeat(3000);
    let lists = ["a", "b", "c", "d"];
    for list in lists {
        assert_eq!(ask(&mut clients[0], &format!("RPUSH {list}{elements}")), Reply::Integer(3000));
    }
    let mut move_around = |turns: usize| {
        for turn in 0..turns {
            let (client, from, to) = (&mut clients[turn % NODES], lists[turn % 4], lists[(turn + 1) % 4]);
            assert_eq!(ask(client, &format!("LPUSH {from} job")), Reply::Integer(3001));
            assert_eq!(ask(client, &format!("LMOVE {from} {to} LEFT LEFT")), Reply::bulk("job"));
            assert_eq!(ask(client, &format!("LREM {to} 1 job")), Reply::Integer(1));
        }
    };
    // The proposers fetch what they do not keep, and agree on one of them.
    move_around(20);
    let before = traffic(&cluster);
    move_around(40);
    let moved = traffic(&cluster) - before;
    assert!(moved < 1 << 20, "{moved} bytes, and each list has three times as many");
}
