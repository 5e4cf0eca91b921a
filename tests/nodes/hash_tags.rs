//! `ringkv tags`, and what other commands for operators make of rules.

use std::fs;

use crate::harness::members::{run, spawn, wait_until_stable};
use crate::harness::{Cluster, Layout, Ports, Reply, TIMEOUT, wait_until};

fn ask(cluster: &Cluster, line: &str) -> Reply {
    cluster.node(0).client().ask(&line.split(' ').collect::<Vec<_>>())
}

#[track_caller]
fn assert_says(text: &str, expected: &str) {
    assert!(text.contains(expected), "{text}");
}

#[test]
fn an_operator_is_led_from_a_fourth_node_to_a_rule() {
    let cluster = Cluster::start(&Layout::of(3));
    let (port, spare) = (cluster.ports[0], Ports::reserve(1));
    let write = format!("MSET {}", (0..20).map(|job| format!("rq:job:{job} v")).collect::<Vec<_>>().join(" "));
    assert_eq!(ask(&cluster, &write), Reply::ok());
    let fourth = spawn(&cluster, "join", "node-4", spare.numbers[0]);
    wait_until_stable(&fourth, "nodes = 4");
    assert_says(&fourth.log(), "ringkv tags add rq");
    wait_until("top advises it", || {
        ask(&cluster, &write) == Reply::ok() && run(port, "top").unwrap().contains("ringkv tags add rq")
    });

    assert_says(&run(port, "tags add rq --dry-run").unwrap(), "20 keys with");
    for (line, error) in [
        ("add rq --max-pause 0", "--max-pause"),
        ("add rq a=rq:", "ambiguous"),
        ("drop rq", "no rule"),
        ("add resque", "sidekiq"),
        ("add", "RULE"),
    ] {
        assert_says(&run(port, &format!("tags {line}")).unwrap_err(), error);
    }
    assert_says(&run(port, "tags").unwrap(), "no rules");
    assert_says(&run(port, "tags add rq").unwrap(), "stable");
    assert_says(&run(port, "tags add rq").unwrap(), "already");
    let listed = run(port, "tags").unwrap();
    let nodes =
        listed.strip_prefix("rq=rq: ").and_then(|rest| rest.strip_suffix("; Sentinel name tag-rq\n")).expect(&listed);
    assert_says(&run(port, "ring --key rq:job:1").unwrap(), nodes);
    assert_says(&run(port, "tags add jobs=@rq --replace rq").unwrap(), "20 keys with");
    assert_eq!([ask(&cluster, "GET rq:job:7"), ask(&cluster, "DBSIZE")], [Reply::bulk("v"), Reply::Integer(20)]);
}

#[test]
fn a_backup_has_names_and_a_restore_follows_the_rules_of_its_target() {
    let [source, target] = ["a = ['a']", "b = ['b']"]
        .map(|rules| Cluster::start(&Layout { hash_tags: rules.into(), read_quorum: 2, ..Layout::of(4) }));
    for line in ["HSET a1 n 1", "HSET b1 n 2", "COPY a1 a2 DB 3", "FT.CREATE i PREFIX 2 a b SCHEMA n NUMERIC"] {
        ask(&source, line);
    }
    let file = source.config.with_file_name("backup");
    run(source.ports[0], &format!("backup --to {}", file.display())).unwrap();
    run(target.ports[0], &format!("restore --from {}", file.display())).unwrap();
    for cluster in [&source, &target] {
        let found = ask(cluster, "FT.SEARCH i * NOCONTENT SORTBY n");
        assert_eq!(found, Reply::Array(vec![Reply::Integer(2), Reply::bulk("a1"), Reply::bulk("b1")]));
        assert_eq!(ask(cluster, "COPY b1 a2 DB 3"), Reply::Integer(0));
        assert_eq!([ask(cluster, "FT.DROPINDEX i DD"), ask(cluster, "EXISTS a1 b1")], [Reply::ok(), Reply::Integer(0)]);
    }
}

#[test]
fn a_node_refuses_its_directory_if_the_rules_in_its_file_have_changed() {
    let directory = tempfile::tempdir().unwrap();
    let server = format!("dir = '{}'", directory.path().display());
    let mut cluster = Cluster::start(&Layout { hash_tags: "a = ['a']".into(), server, ..Layout::of(1) });
    cluster.kill(0);
    fs::write(&cluster.config, fs::read_to_string(&cluster.config).unwrap().replace("['a']", "['b']")).unwrap();
    cluster.spawn(0);
    let mut node = cluster.detach(0);
    assert!(!node.wait_for_exit(TIMEOUT).success());
    assert_says(&node.log(), "with [hash_tags] a=a");
}
