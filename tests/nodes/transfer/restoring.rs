//! What a restore checks before it changes anything, which state it brings back, and when it counts as done.

use std::fs;
use std::path::Path;

use tempfile::TempDir;

use super::setup::{Redis, Transfer, ask, run};
use crate::harness::{Cluster, Layout, RawClient, Reply, require, wait_until};

const DOES_NOT_FIT: &str = "the backup does not fit";
const LIBRARY: &str = "#!lua name=jobs\nredis.register_function('one', function() return 1 end)";

/// A cluster whose nodes have directories.
struct Site {
    cluster: Cluster,
    directory: TempDir,
}

impl Site {
    /// `server` has more lines for `[server]`.
    fn start(nodes: usize, server: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let server = format!("dir = '{}'\n{server}", directory.path().display());
        Self { cluster: Cluster::start(&Layout { server, hash_tags: String::new(), ..Layout::of(nodes) }), directory }
    }

    fn port(&self) -> u16 {
        self.cluster.ports[0]
    }

    fn store(&self) -> String {
        self.directory.path().join("backups").display().to_string()
    }

    fn tool(&self, arguments: &str) -> Transfer {
        Transfer::start(arguments, self.port())
    }

    /// Takes a backup, and returns the command that restores it.
    fn back_up(&self) -> String {
        self.tool(&format!("backup --to {} --keep 1 --max-pause 2000", self.store())).expect(0, "Wrote and checked");
        format!("restore --from {}", self.store())
    }

    /// Begins a continuous backup, and returns it with the command that restores it.
    fn record(&self) -> (Transfer, String) {
        let mut backup = self.tool(&format!("backup --to {} --keep 1 --every 1 --max-pause 2000", self.store()));
        backup.wait_for("Stored the moment");
        (backup, format!("restore --from {}", self.store()))
    }

    /// Writes so many values of 1,000 bytes.
    fn fill(&self, prefix: &str, count: usize) {
        let lines: Vec<_> = (0..count).map(|n| format!("SET {prefix}{n} {}", "x".repeat(1000))).collect();
        for lines in lines.chunks(200) {
            run(self.port(), lines);
        }
    }

    /// The restore has to be refused with this text, and has to leave the cluster as it is.
    fn assert_refuses(&self, restore: &str, text: &str) {
        ask(self.port(), "SET present 1");
        let before = self.state();
        self.tool(&format!("{restore} --flush-target")).expect(1, text);
        assert_eq!(self.state(), before);
    }

    fn state(&self) -> (Vec<Reply>, Option<String>) {
        let questions = ["GET present", "DBSIZE", "ACL USERS", "CLUSTER TAGS", "CONFIG GET cold-bytes-max", "FT._LIST"];
        (run(self.port(), &questions), self.cluster.node(0).info("restore_state"))
    }

    fn change_rules(&self, words: &str) {
        self.tool(&format!("tags {words} --max-pause 60")).expect(0, "stable");
    }

    fn rules(&self) -> Vec<String> {
        ask(self.port(), "CLUSTER TAGS")
            .text()
            .lines()
            .map(|line| line.split(" on ").next().unwrap().to_owned())
            .collect()
    }

    /// Kills all nodes, so that those without a log lose what no snapshot has.
    fn crash(&mut self) {
        let nodes = 0..self.cluster.ports.len();
        nodes.clone().for_each(|node| self.cluster.kill(node));
        nodes.for_each(|node| self.cluster.spawn(node));
        self.cluster.wait_all_ready();
    }
}

#[test]
fn a_backup_is_refused_if_it_needs_a_little_more_memory_than_a_node_has_and_taken_if_a_little_less() {
    let (source, target) = (Site::start(1, "maxmemory = '30mb'"), Site::start(1, ""));
    source.fill("string:", 1000);
    for n in 0..300 {
        run(source.port(), &[format!("HSET hash:{n} a {n} b {}", "y".repeat(n)), format!("SADD set:{} {n}x", n % 2)]);
    }
    let restore = source.back_up();
    let stats = ask(source.port(), "MEMORY STATS");
    let Reply::Array(stats) = &stats else { panic!("{stats:?}") };
    let Reply::Integer(bytes) = stats[11] else { panic!("{stats:?}") };
    ask(target.port(), &format!("CLUSTER SET maxmemory {}", bytes * 98 / 100));
    target.assert_refuses(&restore, DOES_NOT_FIT);
    ask(target.port(), "CLUSTER SET maxmemory_policy allkeys-lru");
    target.assert_refuses(&restore, "so it would evict keys");
    ask(target.port(), "FLUSHALL");
    target.tool(&restore).expect(1, DOES_NOT_FIT);
    target.tool(&format!("{restore} --follow")).expect(1, "was not made a standby");
    assert_eq!((ask(target.port(), "DBSIZE"), target.cluster.node(0).info("restore_state")), (Reply::Integer(0), None));
    ask(target.port(), &format!("CLUSTER SET maxmemory {}", bytes / 2));
    target.tool(&format!("{restore} --anyway")).expect(1, "has evicted");
    ask(target.port(), &format!("CLUSTER SET maxmemory {}", bytes * 102 / 100));
    target.tool(&format!("{restore} --flush-target")).expect(0, "with 1302 keys");
}

#[test]
fn cold_values_count_toward_the_limit_that_the_cluster_is_going_to_have() {
    let source = Site::start(1, "maxmemory = '1mb'\ncold_bytes_max = '1gb'");
    source.fill("job:", 2500);
    let (restore, target) = (source.back_up(), Site::start(1, "maxmemory = '1mb'"));
    target.assert_refuses(&format!("{restore} --only-data"), DOES_NOT_FIT);
    ask(target.port(), "ACL SETUSER limited on >sesame ~* +@all -cluster|set");
    target.assert_refuses(&format!("{restore} --user limited --password sesame"), DOES_NOT_FIT);
    ask(target.port(), "CLUSTER SET cold_bytes_max 1mb");
    target.assert_refuses(&restore, "beside 1 MiB of cold values");
    ask(target.port(), "CLUSTER SET RESET cold_bytes_max");
    let mut restored = target.tool(&format!("{restore} --flush-target"));
    restored.expect(0, "Applied the setting cold_bytes_max");
    restored.expect(0, "with 2500 keys");
}

#[test]
fn an_index_takes_memory_and_keeps_its_documents_from_the_disk() {
    let (source, target) = (Site::start(1, ""), Site::start(1, "maxmemory = '1mb'\ncold_bytes_max = '1gb'"));
    let words = |n: usize| (0..100).map(|word| format!("w{n}x{word}")).collect::<Vec<_>>().join(",");
    run(source.port(), &(0..600).map(|n| format!("HSET doc:{n} tags {}", words(n))).collect::<Vec<_>>());
    target.tool(&source.back_up()).expect(0, "600 keys");
    ask(source.port(), "FT.CREATE docs PREFIX 1 doc: SCHEMA tags TAG");
    target.assert_refuses(&source.back_up(), DOES_NOT_FIT);
}

#[test]
fn five_nodes_take_a_backup_unless_a_rule_puts_too_much_into_one_slot() {
    let (source, target) = (Site::start(1, ""), Site::start(5, "maxmemory = '1mb'"));
    source.fill("bull:", 1100);
    source.change_rules("add bullmq");
    let restore = source.back_up();
    target.assert_refuses(&restore, DOES_NOT_FIT);
    target.tool(&format!("{restore} --flush-target --only-data")).expect(0, "with 1100 keys");
    ask(target.port(), "CLUSTER SET maxmemory 2mb");
    target.tool(&format!("{restore} --flush-target")).expect(0, "Applied the rule bullmq=bull:");
    assert_eq!((target.rules(), ask(target.port(), "DBSIZE")), (source.rules(), Reply::Integer(1100)));
}

#[test]
fn only_the_keys_of_the_chosen_moment_have_to_fit() {
    let (source, target) = (Site::start(1, ""), Site::start(1, "maxmemory = '1mb'\ndatabases = 2"));
    source.fill("old:", 1500);
    run(source.port(), &["SELECT 9", "SET far 1"]);
    let (mut backup, restore) = source.record();
    let base = fs::read_dir(source.store())
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .find(|path| path.join("dump.rdb").exists());
    ask(source.port(), "FLUSHALL");
    source.fill("new:", 500);
    backup.interrupt();
    backup.expect(0, "Stored the last moment");
    target.assert_refuses(&format!("restore --from {}", base.unwrap().display()), "databases=10");
    target.tool(&format!("{restore} --flush-target")).expect(0, "with 500 keys");
}

#[test]
fn a_value_has_to_fit_the_limit_of_the_cluster_but_not_that_of_the_backup() {
    let (source, target) = (Site::start(1, "max_value_bytes = 2000"), Site::start(1, "max_value_bytes = 3000"));
    run(source.port(), &(0..2000).map(|n| format!("RPUSH list element{}", n * 7919)).collect::<Vec<_>>());
    let restore = source.back_up();
    target.assert_refuses(&restore, "key 'list' of database 0 has more than 3000 bytes");
    for options in ["", "--flush-target"] {
        let target = Site::start(1, "");
        target.tool(&format!("{restore} {options}")).expect(0, "Applied the setting max_value_bytes");
        assert_eq!(ask(target.port(), "LLEN list"), Reply::Integer(2000));
    }
}

#[test]
fn a_user_needs_just_the_permissions_that_the_backup_calls_for() {
    let (source, target) = (Site::start(1, ""), Site::start(1, ""));
    run(source.port(), &["SET app:a 1", "FT.CREATE docs PREFIX 1 doc: SCHEMA n NUMERIC", "FT.ALIASADD all docs"]);
    run(source.port(), &["SELECT 1", "RPUSH app:list a"]);
    assert_eq!(RawClient::connect(source.port()).ask(&["FUNCTION", "LOAD", LIBRARY]).text(), "jobs");
    let restore = format!("{} --user limited --password sesame", source.back_up());
    let allow = |rules: &str| ask(target.port(), &format!("ACL SETUSER limited reset on >sesame +@all {rules}"));
    for (rules, text) in [
        ("~* -set", "it needs +set"),
        ("~* -restore", "it needs +restore"),
        ("~doc:* ~app:a", "key 'app:list' of database 1"),
        ("~app:*", "~doc:*"),
        ("~* -function|restore", "+function|restore"),
        ("~* -function|list", "FUNCTION LIST"),
        ("~* -ft.create -ft.aliasupdate", "+ft.create +ft.aliasupdate"),
        ("~* -flushall", "flushall"),
    ] {
        allow(rules);
        target.assert_refuses(&restore, text);
    }
    allow("~app:* ~doc:* -del -ft.dropindex -function|load");
    target.tool(&format!("{restore} --flush-target")).expect(0, "with 2 keys");
}

#[test]
fn a_restore_brings_back_no_user_that_the_cluster_has_deleted() {
    let site = Site::start(3, "");
    run(site.port(), &["SET a 1", "ACL SETUSER leaver on >sesame"]);
    let restore = site.back_up();
    // The first restore must leave nothing behind that the second one takes for its own.
    site.tool(&format!("{restore} --flush-target")).expect(0, "with 1 key");
    run(site.port(), &["ACL DELUSER leaver"]);
    site.tool(&format!("{restore} --flush-target")).expect(0, "Left out the user leaver: this cluster has deleted it");
    assert_eq!(ask(site.port(), "ACL USERS"), Reply::Array(vec![Reply::bulk("default")]));
}

#[test]
fn a_library_that_only_the_cluster_has_stops_a_restore_at_its_beginning() {
    let (source, target) = (Site::start(1, ""), Site::start(1, ""));
    for (site, name) in [(&source, "jobs"), (&target, "other")] {
        let reply = RawClient::connect(site.port()).ask(&["FUNCTION", "LOAD", &LIBRARY.replace("jobs", name)]);
        assert_eq!(reply.text(), name);
    }
    ask(source.port(), "SET a 1");
    target.tool(&source.back_up()).expect(1, "the cluster's library other");
    assert_eq!(target.cluster.node(0).info("restore_state"), None);
}

#[test]
fn no_client_sees_or_changes_a_part_of_the_backup() {
    let (source, target) = (Site::start(1, ""), Site::start(3, ""));
    source.fill("a:", 1000);
    ask(source.port(), "SET invoice 1000");
    let restore = source.back_up();
    // This limit holds the restore up half way.
    ask(target.port(), "CLUSTER SET maxmemory 300kb");
    let mut tool = target.tool(&format!("{restore} --anyway"));
    tool.wait_for("OOM");
    for port in &target.cluster.ports {
        for words in [["GET", "a:1"], ["INCR", "invoice"]] {
            let reply = RawClient::connect(*port).ask(&words);
            assert!(matches!(&reply, Reply::Error(text) if text.starts_with("LOADING")), "{words:?}: {reply:?}");
        }
    }
    ask(target.port(), "CLUSTER SET maxmemory 0");
    tool.expect(0, "with 1001 keys");
    // A node learns that its peers have room again when it next asks them.
    let mut client = RawClient::connect(target.port());
    wait_until("the room is known", || !client.ask(&["SET", "probe", "1"]).is_error("OOM"));
    assert_eq!(ask(target.port(), "INCR invoice"), Reply::Integer(1001));
}

#[test]
fn a_standby_keeps_its_moment_while_the_next_one_does_not_fit() {
    let (source, standby) = (Site::start(1, ""), Site::start(1, "maxmemory = '1mb'"));
    source.fill("a:", 800);
    let (mut backup, restore) = source.record();
    let mut follower = standby.tool(&format!("{restore} --follow"));
    follower.wait_for("The standby has the moment");
    // New values for the same keys take no further room.
    source.fill("a:", 800);
    ask(source.port(), "ACL SETUSER first");
    follower.wait_for("Applied the user first");
    assert!(!follower.text().contains(DOES_NOT_FIT), "{}", follower.text());
    run(source.port(), &["SETRANGE large 500000 x"]);
    follower.wait_for(DOES_NOT_FIT);
    assert_eq!(standby.cluster.node(0).info("keys_held").as_deref(), Some("800"));
    ask(standby.port(), "CLUSTER SET maxmemory 2mb");
    wait_until("the standby goes on", || standby.cluster.node(0).info("keys_held").as_deref() == Some("801"));

    ask(standby.port(), "CLUSTER SET maxmemory_policy allkeys-lru");
    source.fill("b:", 2000);
    follower.wait_for("evicts keys that the backup has");
    backup.interrupt();
    backup.expect(0, "Stored the last moment");
    standby.tool(&restore.replacen("restore", "takeover", 1)).expect(1, "evicted");
}

#[test]
fn a_standby_follows_the_rules_also_if_they_change_while_one_of_its_nodes_is_down() {
    let (source, mut standby) = (Site::start(1, ""), Site::start(3, ""));
    run(source.port(), &["MSET celery 1 bull:a 2 rq:a 3"]);
    source.change_rules("add celery rq");
    standby.change_rules("add rq mine=mine:");
    let (mut backup, restore) = source.record();
    let mut follower = standby.tool(&format!("{restore} --follow"));
    follower.wait_for("Applied the rule celery=");
    source.change_rules("add bullmq --replace rq");
    follower.wait_for("Applied the deletion of the rule rq");
    standby.cluster.kill(2);
    source.change_rules("add jobs=@bullmq --replace bullmq");
    follower.wait_for("the rule jobs=bull: is not restored");
    standby.cluster.spawn(2);
    follower.wait_for("Applied the rule jobs=bull:");
    backup.interrupt();
    backup.expect(0, "Stored the last moment");
    standby.tool(&restore.replacen("restore", "takeover", 1)).expect(0, "Not part of any backup: members and zones");
    assert_eq!(standby.rules(), [source.rules(), vec!["mine=mine:".to_owned()]].concat());
    assert_eq!(ask(standby.port(), "MGET celery bull:a rq:a"), Reply::Array(["1", "2", "3"].map(Reply::bulk).into()));
}

#[test]
fn a_backup_without_rules_leaves_those_of_the_cluster_and_a_cluster_that_cannot_have_rules_gets_the_keys() {
    let site = Site::start(1, "");
    site.change_rules("add rq");
    let earlier = Path::new(env!("CARGO_MANIFEST_DIR")).join("nodes/transfer/chain");
    site.tool(&format!("restore --from {}", earlier.display())).expect(0, "The cluster serves");
    assert_eq!(site.rules(), ["rq=rq:"]);
    let in_memory = Cluster::start(&Layout { hash_tags: String::new(), ..Layout::of(1) });
    let restore = site.back_up();
    Transfer::start(&restore, in_memory.ports[0]).expect(1, "the rule rq=rq: is not restored");
    assert_eq!(ask(in_memory.ports[0], "DBSIZE"), ask(site.port(), "DBSIZE"));
    Transfer::start(&format!("{restore} --flush-target --only-data"), in_memory.ports[0]).expect(0, "serves");
    assert_eq!(ask(in_memory.ports[0], "GET step").text(), "3");
}

#[test]
fn two_single_nodes_do_not_displace_each_others_backups() {
    let (first, second) = (Site::start(1, ""), Site::start(1, ""));
    first.fill("a:", 1);
    second.fill("b:", 1);
    let backup = format!("backup --to {} --keep 1 --max-pause 2000", first.store());
    for site in [&first, &second, &first, &second] {
        site.tool(&backup).expect(0, "Wrote and checked");
    }
    assert_eq!(fs::read_dir(first.store()).unwrap().count(), 2);
}

#[test]
fn nodes_without_a_log_have_the_keys_on_their_disks_when_a_restore_or_an_import_ends() {
    let (source, mut target) = (Site::start(1, ""), Site::start(3, "appendonly = false"));
    source.fill("a:", 100);
    let file = source.directory.path().join("single");
    source.tool(&format!("backup --to {}", file.display())).expect(0, "100 keys");
    let (file, from) = (file.display(), format!("--from redis://127.0.0.1:{}", source.port()));
    for command in [
        format!("restore --from {file}"),
        format!("restore --from {file} --flush-target"),
        format!("import {file}"),
        format!("import --scan {from}"),
    ] {
        ask(target.port(), "FLUSHALL");
        target.cluster.ports.iter().for_each(|&port| assert_eq!(ask(port, "SAVE"), Reply::ok()));
        target.tool(&command).expect(0, "100 keys");
        target.crash();
        assert_eq!(ask(target.port(), "DBSIZE"), Reply::Integer(100), "{command}");
    }
}

#[test]
fn the_files_are_written_again_if_the_nodes_lose_a_part_of_them() {
    let source = Site::start(1, "");
    run(source.port(), &(0..3000).map(|n| format!("SET key:{n} {n}")).collect::<Vec<_>>());
    let restore = source.back_up();
    for options in ["", "--flush-target"] {
        let mut target = Site::start(1, "appendonly = false");
        // This limit holds the restore up half way, and ends with the process.
        ask(target.port(), "CONFIG SET maxmemory 100kb");
        let mut tool = target.tool(&format!("{restore} --anyway {options}"));
        tool.wait_for("OOM");
        target.crash();
        tool.expect(0, "Nodes have restarted");
        assert_eq!(ask(target.port(), "DBSIZE"), Reply::Integer(3000), "{options}");
    }
}

#[test]
fn an_import_that_follows_a_server_fails_if_the_nodes_may_have_lost_its_writes() {
    require!(Redis7);
    let (redis, mut target) = (Redis::start(None), Site::start(1, "appendonly = false"));
    ask(redis.port, "SET a 1");
    let mut import = target.tool(&format!("import --from redis://127.0.0.1:{}", redis.port));
    import.wait_for("Following the source");
    target.crash();
    import.expect(1, "may have lost writes");
}
