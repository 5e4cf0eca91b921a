//! The life of a cluster of real processes: members come and go and settings change under the load of the fault tests. No
//! request may fail, no write may be lost, and no read may be old. `scripts/life.sh` sets `RINGKV_LIFE_ROUNDS`.

use std::fs;
use std::time::Instant;

use crate::faults::load::{FaultClient, FaultLoad};
use crate::harness::members::{run, spawn, wait_until_stable};
use crate::harness::{Cluster, Layout, NodeProcess, Ports, Reply, TIMEOUT, command, ringkv_command, wait_until};

/// Requests that are served between two changes.
const CALM_REQUESTS: usize = 300;

/// From three nodes to five and back, a replacement after `kill -9`, and W from 2 to 3 and back.
#[tokio::test(flavor = "multi_thread")]
async fn clients_notice_no_change() {
    let rounds = std::env::var("RINGKV_LIFE_ROUNDS").map_or(1, |rounds| rounds.parse().unwrap());
    let mut cluster = Cluster::start(&Layout { read_quorum: 2, request_timeout_ms: 1000, ..Layout::of(3) });
    let (port, mut third) = (cluster.ports[0], cluster.detach(2));
    let (load, ports) = (FaultLoad::start(&cluster.ports[..2], 2, true), Ports::reserve(3 * rounds));
    let start = |subcommand: &str, port| spawn(&cluster, subcommand, &format!("node-{port}"), port);
    for ports in ports.numbers.chunks(3) {
        load.run_for(CALM_REQUESTS);
        let [mut fourth, mut fifth] = [ports[0], ports[1]].map(|port| start("join", port));
        wait_until("both are members", || fourth.try_info().is_some());
        wait_until_stable(&fifth, "nodes = 5");
        load.run_for(CALM_REQUESTS);
        assert!(run(port, &format!("leave {} {}", third.id, fourth.id)).unwrap().contains("nodes = 3"));
        assert!(third.wait_for_exit(TIMEOUT).success() && fourth.wait_for_exit(TIMEOUT).success());
        fifth.kill();
        load.run_for(CALM_REQUESTS);
        third = start(&format!("replace {}", fifth.id), ports[2]);
        wait_until_stable(&third, "nodes = 3");
        for quorum in [3, 2] {
            assert!(run(port, &format!("set write_quorum={quorum}")).unwrap().contains(&format!("W={quorum}")));
            load.run_for(CALM_REQUESTS);
        }
    }
    for client in load.end().await {
        assert_eq!([client.failures.as_slice(), &client.wrong_reads].concat(), [""; 0]);
        for node in [cluster.node(0), &third] {
            assert_all_is_there(&client, node);
        }
    }
}

fn assert_all_is_there(client: &FaultClient, node: &NodeProcess) {
    let words: Vec<&str> = ["MGET"].into_iter().chain(client.keys.iter().map(|model| model.key.as_str())).collect();
    let values =
        client.keys.iter().map(|model| model.acknowledged.map_or(Reply::Null, |value| Reply::bulk(&value.to_string())));
    assert_eq!(node.client().ask(&words), Reply::Array(values.collect()), "at {}", node.id);
}

#[test]
fn a_node_that_leaves_serves_its_clients_for_the_time_of_the_drain() {
    let mut cluster = Cluster::start(&Layout { request_timeout_ms: 1000, ..Layout::of(4) });
    let mut leaving = cluster.detach(3);
    let (mut plain, mut blocked, mut subscriber) = (leaving.client(), leaving.client(), leaving.client());
    let mut staying = cluster.node(0).client();
    blocked.send(command(&["BLPOP", "nothing", "0"]));
    staying.send(command(&["BLPOP", "queue", "0"]));
    subscriber.ask(&["SUBSCRIBE", "news"]);
    let began = Instant::now();
    run(cluster.ports[0], "leave node-4 --drain 3s --no-wait").unwrap();
    wait_until("the switch", || leaving.info("slots_owned").as_deref() == Some("0"));
    assert_eq!(plain.ask(&["RPUSH", "queue", "job"]), Reply::Integer(1));
    assert_eq!(staying.reply(), Reply::Array(["queue", "job"].map(Reply::bulk).into()));
    assert_eq!(staying.ask(&["PUBLISH", "news", "last"]), Reply::Integer(1));
    assert_eq!(blocked.replies_until_end().unwrap(), [Reply::Null]);
    assert!(began.elapsed().as_secs() >= 3, "{:?}", began.elapsed());
    wait_until("the log names the time", || leaving.log().contains("time to go seconds=3\n"));
    assert_eq!(subscriber.replies_until_end().unwrap().len(), 1);
    assert!(plain.is_closed() && leaving.wait_for_exit(TIMEOUT).success());
    assert!(run(cluster.ports[0], "leave node-4").unwrap().contains("nodes = 3"));
}

#[test]
fn what_was_set_outlasts_a_recovery_and_a_restart() {
    let data = tempfile::tempdir().unwrap();
    let (server, settings) =
        (format!("dir = \"{}\"\nappendonly = true", data.path().display()), "secret = \"former\"".to_owned());
    let mut cluster = Cluster::start(&Layout { server, settings, request_timeout_ms: 1000, ..Layout::of(3) });
    let (port, ports, secret) = (cluster.ports[0], Ports::reserve(1), data.path().join("secret"));
    fs::write(&secret, "swordfish\n").unwrap();
    let secret = format!("--secret-file {}", secret.display());
    assert_eq!(cluster.node(0).client().ask(&["SET", "k", "v"]), Reply::ok());
    run(port, &format!("set hint_ttl_ms=5000 zone.node-1=a zone.node-2=b zone.node-3=c {secret}")).unwrap();
    (1..3).for_each(|node| cluster.kill(node));
    wait_until("they are missed", || cluster.node(0).info("peers_up").as_deref() == Some("0"));
    assert!(run(port, "recover --dead node-2,node-3").unwrap().contains("nodes = 1, N=1, W=1"));
    cluster.kill(0);
    cluster.spawn(0);
    wait_until_stable(cluster.node(0), "nodes = 1");
    let fourth = spawn(&cluster, &format!("join --zone d {secret}"), "node-4", ports.numbers[0]);
    wait_until_stable(&fourth, "nodes = 2, N=2, W=2");
    let mut client = fourth.client();
    assert_eq!(client.ask(&["GET", "k"]), Reply::bulk("v"));
    assert_eq!(
        client.ask(&["CONFIG", "GET", "hint-ttl-ms"]),
        Reply::Array(["hint-ttl-ms", "5000"].map(Reply::bulk).into())
    );
    cluster.spawn(1);
    assert!(cluster.detach(1).wait_for_exit(TIMEOUT).success(), "a member that was declared dead ends");

    let joined = client.ask(&[
        "CLUSTER",
        "JOIN",
        "node-5",
        &format!("127.0.0.1:{}", cluster.ports[2]),
        "ZONE",
        "e",
        "WITHSECRET",
    ]);
    assert!(![joined.text(), fourth.log(), cluster.node(0).log()].concat().contains("swordfish"));
    let status = ringkv_command(None).args(["status", "--addr", &format!("127.0.0.1:{port}")]).output().unwrap();
    let status = String::from_utf8(status.stdout).unwrap();
    for part in ["node-4 (d)", "node-5 joins", "node-5 does not answer", "\ndegraded: "] {
        assert!(status.contains(part), "{status}");
    }
}
