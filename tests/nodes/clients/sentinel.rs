//! The Sentinel port: which node it names while nodes die, hang and are cut off, and the crate's Sentinel client.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use redis::TypedCommands;
use redis::sentinel::{SentinelClient, SentinelServerType};

use super::url;
use crate::harness::{Cluster, Layout, RawClient, Reply, Signal, TIMEOUT, command, poll, ringkv_command, wait_until};

pub(crate) fn layout() -> Layout {
    Layout { sentinels: 3, read_quorum: 2, ..Layout::of(3) }
}

pub(crate) fn ask(client: &mut RawClient, line: &str) -> Reply {
    client.ask(&line.split(' ').collect::<Vec<_>>())
}

fn sentinel(cluster: &Cluster, node: usize) -> RawClient {
    RawClient::connect(cluster.sentinel_ports[node])
}

/// The node that the Sentinel port of `node` names.
fn master_at(cluster: &Cluster, node: usize) -> Option<usize> {
    master_of("mymaster", cluster, node)
}

fn master_of(name: &str, cluster: &Cluster, node: usize) -> Option<usize> {
    let Reply::Array(address) = sentinel(cluster, node).ask(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", name]) else {
        return None;
    };
    let ports = cluster.links.as_ref().map_or_else(|| cluster.ports.clone(), |links| links.ports_for(node));
    Some(ports.iter().position(|port| port.to_string() == address[1].text()).expect("the port of a node"))
}

/// Waits until all `nodes` name the same master, which is not `old`.
fn agreed_master(cluster: &Cluster, nodes: &[usize], old: Option<usize>) -> usize {
    agreed_on("mymaster", cluster, nodes, old)
}

/// Waits until the Sentinel port of `node` has heard from `count` Sentinels, including itself.
pub(crate) fn wait_for_sentinels(cluster: &Cluster, node: usize, count: usize) {
    let (mut client, expected) = (sentinel(cluster, node), format!("OK {count} usable"));
    wait_until(&expected, || ask(&mut client, "SENTINEL CKQUORUM mymaster").text().starts_with(&expected));
}

/// A cluster of three, its master, and the other two nodes.
fn start(layout: &Layout) -> (Cluster, usize, [usize; 2]) {
    let cluster = Cluster::start(layout);
    (0..3).for_each(|node| wait_for_sentinels(&cluster, node, 3));
    let master = agreed_master(&cluster, &[0, 1, 2], None);
    (cluster, master, [(master + 1) % 3, (master + 2) % 3])
}

#[test]
fn a_killed_master_is_replaced_and_does_not_return_to_its_place() {
    let (mut cluster, old, others) = start(&layout());
    let mut subscriber = sentinel(&cluster, others[0]);
    ask(&mut subscriber, "SUBSCRIBE +switch-master");

    cluster.kill(old);
    let new = agreed_master(&cluster, &others, Some(old));
    let switch = format!("mymaster 127.0.0.1 {} 127.0.0.1 {}", cluster.ports[old], cluster.ports[new]);
    assert_eq!(subscriber.reply(), Reply::Array(["message", "+switch-master", &switch].map(Reply::bulk).into()));

    cluster.spawn(old);
    wait_until("the old master is ready again", || {
        RawClient::try_connect(cluster.ports[old]).is_ok_and(|mut client| ask(&mut client, "READY").text() == "READY")
    });
    (0..3).for_each(|node| wait_for_sentinels(&cluster, node, 3));
    assert_eq!(agreed_master(&cluster, &[0, 1, 2], None), new);
    assert_eq!(ask(&mut subscriber, "PING"), Reply::Array(["pong", ""].map(Reply::bulk).into()), "no other switch");
}

#[test]
fn a_master_that_stops_hands_over_before_it_closes_a_client() {
    for signal in [Some(Signal::Terminate), Some(Signal::Interrupt), None] {
        let (mut cluster, first, _) = start(&layout());
        // After this, the master has heard of a node that could follow it.
        wait_until("a failover", || ask(&mut sentinel(&cluster, first), "SENTINEL FAILOVER mymaster") == Reply::ok());
        let old = agreed_master(&cluster, &[0, 1, 2], Some(first));
        let mut subscriber = sentinel(&cluster, old);
        ask(&mut subscriber, "SUBSCRIBE +switch-master");
        let mut worker = cluster.node(old).client();
        worker.send("BRPOP jobs 0\r\n");
        wait_until("the worker waits", || cluster.node(old).info("blocked_clients").as_deref() == Some("1"));

        let mut node = cluster.detach(old);
        match signal {
            Some(signal) => node.signal(signal),
            None => node.client().send("SHUTDOWN\r\n"),
        }
        assert!(worker.is_closed());
        for other in [(old + 1) % 3, (old + 2) % 3] {
            assert!(master_at(&cluster, other).is_some_and(|master| master != old), "{}", node.log());
        }
        assert!(matches!(subscriber.reply(), Reply::Array(event) if event[1].text() == "+switch-master"));
        assert_eq!(node.wait_for_exit(TIMEOUT).code(), Some(0));
    }
}

#[test]
fn a_hanging_master_is_replaced_and_follows_when_it_goes_on() {
    let (cluster, old, others) = start(&layout());
    cluster.node(old).signal(Signal::Stop);
    let new = agreed_master(&cluster, &others, Some(old));
    cluster.node(old).signal(Signal::Continue);
    assert_eq!(agreed_master(&cluster, &[0, 1, 2], Some(old)), new);
}

#[test]
fn a_master_that_rarely_gets_a_processor_is_replaced_and_named_by_status() {
    // The pauses are too short for the node to be down, or not to be ready.
    let (cluster, old, others) = start(&Layout { request_timeout_ms: 4000, ..layout() });
    poll("the master is slow", TIMEOUT, || {
        cluster.node(old).signal(Signal::Stop);
        thread::sleep(Duration::from_millis(700));
        cluster.node(old).signal(Signal::Continue);
        cluster.node(old).info("slow_cause").filter(|cause| cause != "none")
    });

    agreed_master(&cluster, &[0, 1, 2], Some(old));
    let address = format!("127.0.0.1:{}", cluster.ports[others[0]]);
    let status = ringkv_command(None).args(["status", "--addr", &address]).output().unwrap();
    let warning = format!("warning: {} is slow because of its processor", cluster.node(old).id);
    assert!(String::from_utf8_lossy(&status.stdout).contains(&warning), "{status:?}");
}

#[test]
fn a_master_that_is_cut_off_names_none_and_closes_its_clients() {
    let (cluster, old, others) = start(&Layout { has_proxies: true, ..layout() });
    let (mut client, links) = (cluster.node(old).client(), cluster.links.as_ref().unwrap());

    links.cut(old, others[0]);
    wait_for_sentinels(&cluster, others[0], 2);
    assert_eq!([0, 1, 2].map(|node| master_at(&cluster, node)), [Some(old); 3], "one node still reaches it");

    links.cut(old, others[1]);
    let new = agreed_master(&cluster, &others, Some(old));
    assert!(client.is_closed());
    assert_eq!(master_at(&cluster, old), None);
    let mut cut_off = sentinel(&cluster, old);
    assert!(ask(&mut cut_off, "SENTINEL MASTER mymaster").is_error("MASTERDOWN"));
    assert!(ask(&mut cut_off, "SENTINEL CKQUORUM mymaster").is_error("NOQUORUM 1 usable"));
    assert!(ask(&mut cut_off, "SENTINEL FAILOVER mymaster").is_error("NOGOODSLAVE"));
    let Reply::Array(masters) = ask(&mut cut_off, "SENTINEL MASTERS") else { panic!("no array") };
    assert!(matches!(&masters[0], Reply::Array(fields) if fields.contains(&Reply::bulk("s_down,master,disconnected"))));
    for handshake in ["HELLO 3\r\n", "PING\r\n"] {
        let mut library = sentinel(&cluster, old);
        library.send(handshake);
        assert!(library.is_closed(), "{handshake}");
    }

    links.heal();
    assert_eq!(agreed_master(&cluster, &[0, 1, 2], Some(old)), new);
}

#[test]
fn a_master_that_leaves_is_replaced() {
    let (cluster, old, others) = start(&Layout { replication_factor: 2, ..layout() });
    let address = format!("127.0.0.1:{}", cluster.ports[others[0]]);
    let leave = ringkv_command(None).args(["leave", &cluster.node(old).id, "--addr", &address]).output();
    assert!(leave.as_ref().unwrap().status.success(), "{leave:?}");
    agreed_master(&cluster, &others, Some(old));
}

#[test]
fn a_failover_moves_the_clients_also_to_a_node_without_a_sentinel_port() {
    let cluster = Cluster::start(&Layout { sentinels: 1, ..layout() });
    // The nodes without the port show their choice only in their logs.
    let last_choice = |node| Some(cluster.node(node).log().rsplit_once("names a master")?.1.lines().next()?.to_owned());
    wait_until("all nodes agree", || {
        last_choice(0).is_some() && (1..3).all(|node| last_choice(node) == last_choice(0))
    });
    let old = agreed_master(&cluster, &[0], None);
    let mut client = cluster.node(old).client();
    wait_until("another node is known to be ready", || {
        ask(&mut sentinel(&cluster, 0), "SENTINEL FAILOVER mymaster") == Reply::ok()
    });
    let new = agreed_master(&cluster, &[0], None);
    assert_ne!(new, old);
    assert!(client.is_closed());
    let is_new_master = |line: &str| line.contains(&format!(":{}@", cluster.ports[new])) && line.ends_with(" 0-16383");
    wait_until("cluster clients are sent there, too", || {
        (0..3).all(|node| ask(&mut cluster.node(node).client(), "CLUSTER NODES").text().lines().any(is_new_master))
    });
    assert_eq!(ask(&mut cluster.node(old).client(), "SET still written"), Reply::ok());
}

#[test]
fn the_crate_loses_no_acknowledged_write_when_its_master_is_killed() {
    const WRITES: usize = 100;
    let (mut cluster, old, others) = start(&layout());
    let urls = [old, others[0], others[1]].map(|node| url(cluster.sentinel_ports[node], ""));
    let mut client =
        SentinelClient::build(urls.into(), "mymaster".to_owned(), None, SentinelServerType::Master).unwrap();
    let (acknowledged, wanted) = (AtomicUsize::new(0), AtomicUsize::new(usize::MAX));
    let count = || acknowledged.load(Ordering::SeqCst);
    thread::scope(|scope| {
        scope.spawn(|| {
            wait_until("the writes are done", || {
                let Ok(mut connection) = client.get_connection() else { return false };
                while count() < wanted.load(Ordering::SeqCst) && connection.set(count(), "written").is_ok() {
                    acknowledged.fetch_add(1, Ordering::SeqCst);
                }
                count() >= wanted.load(Ordering::SeqCst)
            });
        });
        wait_until("the client writes", || count() >= WRITES);
        cluster.kill(old);
        wanted.store(count() + WRITES, Ordering::SeqCst);
    });
    let keys: Vec<usize> = (0..count()).collect();
    let found = redis::cmd("EXISTS").arg(&keys).query(&mut client.get_connection().unwrap());
    assert_eq!(found, Ok(keys.len()));
}

#[test]
fn the_port_reaches_no_key_and_bounds_what_a_client_sends() {
    let cluster = Cluster::start(&Layout { sentinels: 1, ..Layout::of(1) });
    let mut client = sentinel(&cluster, 0);
    for line in ["SET a b", "EVAL return 0", "CONFIG GET *", "SHUTDOWN", "RHELLO a b", "SENTINEL|MYID", "CLIENT LIST"] {
        assert!(ask(&mut client, line).is_error("ERR unknown"), "{line}");
    }
    let channels: Vec<String> = (0..129).map(|number| number.to_string()).collect();
    for names in [channels.join(" "), "x".repeat(129)] {
        assert!(ask(&mut client, &format!("SUBSCRIBE {names}")).is_error("ERR the Sentinel port takes 128"));
    }
    client.send(command(&["PING", &"x".repeat(10_000)]));
    assert!(client.reply().is_error("ERR Protocol error") && client.is_closed());

    let mut browser = sentinel(&cluster, 0);
    browser.send("POST / HTTP/1.1\r\n\r\nPING\r\n");
    assert!(browser.is_closed());
}

#[test]
fn a_failover_needs_a_login_if_the_node_has_a_password_or_a_restricted_default_user() {
    let cluster = Cluster::start(&Layout { sentinels: 1, ..Layout::of(1) });
    let mut admin = cluster.node(0).client();
    let mut client = sentinel(&cluster, 0);
    assert!(ask(&mut client, "SENTINEL FAILOVER mymaster").is_error("NOGOODSLAVE"));
    for rules in ["-flushall", "+@all >sesame"] {
        assert_eq!(ask(&mut admin, &format!("ACL SETUSER default {rules}")), Reply::ok());
        for login in ["PING", "AUTH wrong", "AUTH default wrong"] {
            ask(&mut client, login);
            assert!(ask(&mut client, "SENTINEL FAILOVER mymaster").is_error("NOAUTH"), "{rules}: {login}");
        }
    }
    assert_eq!(ask(&mut client, "AUTH sesame"), Reply::ok());
    assert!(ask(&mut client, "SENTINEL FAILOVER mymaster").is_error("NOGOODSLAVE"));
}

#[test]
fn users_log_in_and_valkeys_names_are_known() {
    let server = "sentinel_requirepass = 'sesame'".to_owned();
    let cluster = Cluster::start(&Layout { sentinels: 1, server, ..Layout::of(1) });
    for rules in ["app on >one +get", "admin on >two ~* &* +@all", "former off >three"] {
        assert_eq!(ask(&mut cluster.node(0).client(), &format!("ACL SETUSER {rules}")), Reply::ok());
    }
    let mut client = sentinel(&cluster, 0);
    for login in ["app two", "app sesame", "former three", "nobody one", "default one"] {
        assert!(ask(&mut client, &format!("AUTH {login}")).is_error("WRONGPASS"), "{login}");
    }
    for (login, refusal) in [("admin two", "NOGOODSLAVE"), ("app one", "NOPERM")] {
        assert_eq!(ask(&mut client, &format!("AUTH {login}")), Reply::ok());
        assert!(ask(&mut client, "SENTINEL FAILOVER mymaster").is_error(refusal), "{login}");
    }
    wait_until("there is a master", || !ask(&mut client, "SENTINEL CKQUORUM mymaster").is_error(""));
    for (valkey, redis) in [
        ("PRIMARIES", "MASTERS"),
        ("PRIMARY mymaster", "MASTER mymaster"),
        ("GET-PRIMARY-ADDR-BY-NAME mymaster", "GET-MASTER-ADDR-BY-NAME mymaster"),
    ] {
        assert_eq!(ask(&mut client, &format!("SENTINEL {valkey}")), ask(&mut client, &format!("SENTINEL {redis}")));
    }
}

/// The node that each of these ports names, once they agree on one that is not `old`.
fn agreed_on(name: &str, cluster: &Cluster, nodes: &[usize], old: Option<usize>) -> usize {
    poll("the nodes name one master", TIMEOUT, || {
        let master = master_of(name, cluster, nodes[0]).filter(|&master| Some(master) != old)?;
        nodes.iter().all(|&node| master_of(name, cluster, node) == Some(master)).then_some(master)
    })
}

#[test]
fn the_name_of_a_tag_leads_to_its_replicas() {
    let mut cluster =
        Cluster::start(&Layout { sentinels: 5, read_quorum: 1, hash_tags: "mail = ['job:']".into(), ..Layout::of(5) });
    (0..5).for_each(|node| wait_for_sentinels(&cluster, node, 5));
    let rule = ask(&mut cluster.node(0).client(), "CLUSTER TAGS").text();
    let replicas: Vec<_> = (0..5).filter(|node| rule.contains(&format!("node-{}", node + 1))).collect();
    let mut nodes = vec![0, 1, 2, 3, 4];
    let old = agreed_on("{mail}", &cluster, &nodes, None);
    nodes.remove(old);
    assert_eq!(master_of("spread", &cluster, 0), None, "R is 1");
    let mut subscriber = sentinel(&cluster, nodes[0]);
    assert!(matches!(ask(&mut subscriber, "SENTINEL MASTERS"), Reply::Array(masters) if masters.len() == 3));
    ask(&mut subscriber, "SUBSCRIBE +switch-master");

    cluster.kill(old);
    let new = agreed_on("tag-mail", &cluster, &nodes, Some(old));
    assert!(replicas.len() == 3 && replicas.contains(&old) && replicas.contains(&new), "{old} and {new} for {rule}");
    let switch = format!("tag-mail 127.0.0.1 {} 127.0.0.1 {}", cluster.ports[old], cluster.ports[new]);
    while subscriber.reply() != Reply::Array(["message", "+switch-master", &switch].map(Reply::bulk).into()) {}
    cluster.spawn(old);
    cluster.wait_all_ready();
    assert_eq!(agreed_on("tag-mail", &cluster, &[0, 1, 2, 3, 4], None), new, "it does not move back");
    assert!((0..200).all(|tag| master_of(&format!("tag-{tag}"), &cluster, new).is_some()), "beyond the limit, too");
}

#[test]
fn a_failover_leaves_the_clients_of_other_names_alone() {
    let (mut cluster, old, others) = start(&layout());
    let tag = poll("a tag is at the master", TIMEOUT, || {
        (0..20).map(|tag| format!("{{{tag}}}")).find(|tag| master_of(tag, &cluster, old) == Some(old))
    });
    let [mut staying, mut leaving] = [&tag, "other"].map(|key| {
        let mut client = cluster.node(old).client();
        assert_eq!(client.ask(&["SET", key, "v"]), Reply::ok());
        client
    });
    wait_until("a failover", || ask(&mut sentinel(&cluster, old), "SENTINEL FAILOVER mymaster") == Reply::ok());
    assert!(leaving.is_closed());
    assert_eq!(staying.ask(&["GET", &tag]).text(), "v");

    let spread = agreed_on("spread", &cluster, &others, None);
    cluster.kill(spread);
    agreed_on("spread", &cluster, &[(spread + 1) % 3, (spread + 2) % 3], Some(spread));
}

/// The name and the port of each row of SENTINEL MASTERS, in RESP2.
fn listed_masters(client: &mut RawClient) -> Vec<(String, u16)> {
    let Reply::Array(rows) = ask(client, "SENTINEL MASTERS") else { panic!("no array") };
    let field = |row: &Reply, name: &str| {
        let Reply::Array(fields) = row else { panic!("no row") };
        fields.chunks(2).find(|pair| pair[0].text() == name).expect("the field")[1].text()
    };
    rows.iter().map(|row| (field(row, "name"), field(row, "port").parse().unwrap())).collect()
}

/// The requests are those of `RedisContext::Connect` in Ray, and of `Sentinel.discover_master` in redis-py.
#[test]
fn ray_finds_one_master_while_redis_py_finds_all_names() {
    let (cluster, master, _) = start(&Layout { hash_tags: "mail = ['job:']".into(), ..layout() });
    let mut ray = sentinel(&cluster, 0);
    assert!(ask(&mut ray, "INFO SENTINEL").text().contains("sentinel_masters:1"));
    assert_eq!(listed_masters(&mut ray), [("mymaster".to_owned(), cluster.ports[master])]);
    let mut ray = cluster.node(master).client();
    assert_eq!(ask(&mut ray, "INFO SENTINEL"), Reply::bulk(""), "or else Ray takes it for another Sentinel");
    assert_eq!(ask(&mut ray, "INFO CLUSTER").text(), "# Cluster\r\ncluster_enabled:0\r\n");
    assert_eq!(ask(&mut ray, "DEL DUMMY"), Reply::Integer(0));

    // Before version 5, redis-py does not name itself. An application may send INFO on its connections.
    let library = ["CLIENT SETINFO LIB-NAME redis-py", "CLIENT SETINFO LIB-VER 6.4.0"];
    let with_info = [library[0], library[1], "INFO sentinel"];
    for earlier in [&[][..], &library, &with_info, &["INFO"], &["INFO sentinel", "PING"]] {
        let mut client = sentinel(&cluster, 0);
        for line in earlier {
            ask(&mut client, line);
        }
        let names: Vec<String> = listed_masters(&mut client).into_iter().map(|(name, _)| name).collect();
        assert_eq!(names, ["mymaster", "tag-mail", "{mail}", "spread"], "after {earlier:?}");
    }
}
