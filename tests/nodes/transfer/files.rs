//! Import from files, export and backup.

use std::fs;
use std::io::Read;
use std::path::Path;
use std::process::Stdio;

use super::setup::{Redis, Transfer, ask, export, run};
use crate::harness::{Cluster, Layout, RawClient, Reply, Requirement, Signal, require, ringkv_command};

pub(crate) fn import(path: &Path, options: &str, cluster: &Cluster) -> Transfer {
    Transfer::start(&format!("import {} {options}", path.display()), cluster.ports[0])
}

#[test]
fn all_types_go_from_redis_through_a_backup_into_another_cluster_and_back() {
    require!(Redis7);
    let (redis, three, one) = (Redis::with_all_types(), Cluster::start(&Layout::of(3)), Cluster::start(&Layout::of(1)));
    import(&redis.save(), "", &three).expect(0, "  stream          5\n");
    let directory = tempfile::tempdir().unwrap();
    let backup = format!("backup --to {}", directory.path().display());
    Transfer::start(&backup, three.ports[1]).expect(0, "with 546 keys");
    Transfer::start(&backup, three.ports[1]).expect(1, "exists already");
    import(directory.path(), "", &one).expect(0, "Imported 546 keys");
    let copy = redis.assert_equals(one.ports[0]);
    // The digest covers neither the times of expiries nor groups.
    let details = [
        "PEXPIRETIME hash:small",
        "PEXPIRETIME string:small:1",
        "XINFO STREAM stream:empty FULL",
        "XREVRANGE stream:large + -",
    ];
    assert_eq!(run(copy.port, &details), run(redis.port, &details));
    let [copied, original] = [copy.port, redis.port].map(|port| {
        let Reply::Array(fields) = ask(port, "XINFO STREAM stream:small FULL") else { panic!("no array") };
        fields.chunks(2).filter(|pair| !pair[0].text().starts_with("radix-tree")).collect::<Vec<_>>().concat()
    });
    assert_eq!(copied, original);
}

#[test]
fn numbers_in_a_stream_come_back_with_the_bytes_of_redis() {
    require!(Redis7);
    let (redis, cluster) = (Redis::start(None), Cluster::start(&Layout::of(1)));
    let values =
        ["7", "-7", "4096", "-32769", "8388608", "9223372036854775807", "9223372036854775808", "07", "+7", "-0"];
    run(redis.port, &values.map(|value| format!("XADD stream * 1 {value}")));
    import(&redis.save(), "", &cluster).expect(0, "Imported 1 key");
    assert_eq!(ask(redis.assert_equals(cluster.ports[0]).port, "DUMP stream"), ask(redis.port, "DUMP stream"));
}

#[test]
fn an_export_for_redis_5_has_all_but_the_counters_of_streams() {
    require!(Redis7);
    let (redis, cluster) = (Redis::with_all_types(), Cluster::start(&Layout::of(1)));
    import(&redis.save(), "", &cluster).expect(0, "Imported");
    let file = export("--rdb-version 9 --stream-format old", cluster.ports[0]);
    assert!(file.starts_with(b"REDIS0009"));
    Transfer::start("export --rdb-version 9 --stream-format old", cluster.ports[0])
        .expect(0, "no place for the counters of streams");
    let (copy, questions) = (Redis::start(Some(&file)), ["DEBUG DIGEST", "XPENDING stream:small workers"]);
    assert_eq!(run(copy.port, &questions), run(redis.port, &questions));
    let added = |port| {
        let Reply::Array(fields) = ask(port, "XINFO STREAM stream:small") else { panic!("no array") };
        fields.chunks(2).find(|pair| pair[0].text() == "entries-added").unwrap()[1].clone()
    };
    assert_eq!([redis.port, copy.port].map(added), [126, 124].map(Reply::Integer));
}

#[test]
fn existing_keys_are_overwritten_only_on_request() {
    require!(Redis7);
    let (redis, cluster) = (Redis::start(None), Cluster::start(&Layout::of(1)));
    run(redis.port, &["DEBUG SET-ACTIVE-EXPIRE 0", "SET a old", "RPUSH b old", "SET c old", "SET d old PXAT 1"]);
    ask(cluster.ports[0], "MSET a new b new");
    let file = redis.save();
    import(&file, "", &cluster).expect(0, "Kept 2 keys");
    assert_eq!(run(cluster.ports[0], &["GET a", "GET b", "GET c"]), ["new", "new", "old"].map(Reply::bulk));
    import(&file, "--replace", &cluster).expect(0, "Left out 1 key that had expired");
    ask(redis.port, "DEL d");
    redis.assert_equals(cluster.ports[0]);
}

#[test]
fn nothing_is_imported_from_a_damaged_or_unsupported_file() {
    require!(Redis7);
    let redis = Redis::start(None);
    let cluster = Cluster::start(&Layout::of(1));
    ask(redis.port, "DEBUG POPULATE 2000");
    let file = redis.save();
    let mut bytes = fs::read(&file).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&file, bytes).unwrap();
    import(&file, "", &cluster).expect(1, "the checksum is wrong");
    // A library of another engine, behind the header. A checksum of 0 is not checked.
    let (bytes, library) = (fs::read(redis.save()).unwrap(), b"\xf5\x11#!js name=tools\n.");
    fs::write(&file, [&bytes[..9], library, &bytes[9..bytes.len() - 8], &[0; 8]].concat()).unwrap();
    import(&file, "", &cluster).expect(1, "library '#!js name=tools' (ERR Engine 'js' not found)");
    assert_eq!(ask(cluster.ports[0], "DBSIZE"), Reply::Integer(0));
    import(&file, "--skip-unsupported", &cluster).expect(0, "Left out as unsupported:\n  the function library");
    redis.assert_equals(cluster.ports[0]);
}

#[test]
fn an_import_that_has_stopped_says_where_to_resume() {
    require!(Redis7);
    let redis = Redis::start(None);
    let cluster = Cluster::start(&Layout { server: "max_value_bytes = 1048576".to_owned(), ..Layout::of(1) });
    run(redis.port, &["DEBUG POPULATE 600", "SELECT 1", "SETRANGE large 2000000 x", "SELECT 2", "SET small x"]);
    let file = redis.save();
    import(&file, "", &cluster).expect(1, "--resume-after 600");
    import(&file, "--resume-after 600 --replace --skip-unsupported", &cluster).expect(0, "Imported 1 key\n");
    run(redis.port, &["SELECT 1", "DEL large"]);
    redis.assert_equals(cluster.ports[0]);
}

#[test]
fn clients_get_no_part_of_an_import_into_an_empty_cluster() {
    require!(Redis7);
    let redis = Redis::start(None);
    let cluster = Cluster::start(&Layout { server: "max_value_bytes = 1048576".to_owned(), ..Layout::of(3) });
    run(redis.port, &["SET invoice 1000", "SELECT 1", "SETRANGE large 2000000 x", "SELECT 2", "SET small x"]);
    let file = redis.save();
    import(&file, "", &cluster).expect(1, "its clients get LOADING until an import succeeds");
    for &port in &cluster.ports {
        assert!(RawClient::connect(port).ask(&["INCR", "invoice"]).is_error("LOADING an import is filling"));
    }
    assert_eq!(ask(cluster.ports[1], "FLUSHALL"), Reply::ok());

    let side_by_side = [(); 2].map(|()| import(&file, "--skip-unsupported", &cluster));
    for mut import in side_by_side {
        import.expect(0, "Imported");
    }
    assert_eq!(ask(cluster.ports[2], "INCR invoice"), Reply::Integer(1001));

    import(&file, "", &cluster).expect(1, "--resume-after");
    assert_eq!(ask(cluster.ports[2], "INCR invoice"), Reply::Integer(1002), "a cluster in use is not locked");
}

#[test]
fn an_import_fails_if_the_cluster_evicts_meanwhile() {
    require!(Redis7);
    let redis = Redis::start(None);
    let (settings, server) = ("maxmemory_policy = \"allkeys-lru\"".to_owned(), "maxmemory = \"1mb\"".to_owned());
    let cluster = Cluster::start(&Layout { settings, server, ..Layout::of(1) });
    ask(redis.port, "DEBUG POPULATE 30000 key 200");
    import(&redis.save(), "", &cluster).expect(1, "raise maxmemory");
}

#[test]
fn with_fewer_databases_neither_an_import_nor_a_backup_leaves_keys_out_silently() {
    require!(Redis7);
    let (redis, directory) = (Redis::start(None), tempfile::tempdir().unwrap());
    let layout = |databases| Layout {
        server: format!("databases = {databases}\ndir = \"{}\"", directory.path().display()),
        ..Layout::of(1)
    };
    run(redis.port, &["SET a v", "SELECT 2", "SET b v", "SELECT 3", "SET c v"]);
    let (file, mut cluster) = (redis.save(), Cluster::start(&layout(3)));
    import(&file, "", &cluster).expect(1, "a key in a database above 2");
    import(&file, "--skip-unsupported", &cluster).expect(0, "Imported 2 keys");
    assert_eq!(ask(cluster.ports[0], "SAVE"), Reply::ok());
    cluster.kill(0);
    let cluster = Cluster::start(&layout(2));
    let backup = format!("backup --to {}", directory.path().join("backup").display());
    Transfer::start(&backup, cluster.ports[0]).expect(1, "has keys in database 2");
}

#[test]
fn without_a_quorum_an_import_waits_and_a_backup_leaves_no_file() {
    require!(Redis7);
    let redis = Redis::with_all_types();
    // The tools get their errors even from such nodes.
    let cluster = Cluster::start(&Layout { server: "quorum_errors = 'close'".to_owned(), ..Layout::of(3) });
    let signal = |signal| (1..3).for_each(|index| cluster.node(index).signal(signal));
    signal(Signal::Stop);
    let mut import = import(&redis.save(), "", &cluster);
    import.wait_for("trying again");
    let directory = tempfile::tempdir().unwrap();
    Transfer::start(&format!("backup --retry-for 0 --to {}", directory.path().display()), cluster.ports[0])
        .expect(1, "NOQUORUM");
    assert_eq!(fs::read_dir(&directory).unwrap().count(), 0);
    signal(Signal::Continue);
    import.expect(0, "Imported");
    redis.assert_equals(cluster.ports[2]);
}

#[test]
fn an_export_has_the_writes_that_its_node_has_missed() {
    require!(Redis7);
    let server = "anti_entropy_interval_ms = 3600000".to_owned();
    let cluster = Cluster::start(&Layout { has_proxies: true, read_quorum: 1, server, ..Layout::of(3) });
    let redis = Redis::start(None);
    cluster.links.as_ref().unwrap().cut(0, 2);
    for port in [redis.port, cluster.ports[0]] {
        ask(port, "MSET a 1 b 2");
    }
    redis.assert_equals(cluster.ports[2]);
}

#[test]
fn redis_cli_gets_the_whole_cluster_from_one_node_or_fails() {
    require!(Redis7, RedisCli);
    let (redis, mut cluster) = (Redis::with_all_types(), Cluster::start(&Layout::of(4)));
    ask(redis.port, "DEBUG POPULATE 3000");
    let (file, port) = (redis.save(), cluster.ports[3]);
    import(&file, "", &cluster).expect(0, "Imported");
    fs::remove_file(&file).unwrap();
    let fetch =
        || Requirement::RedisCli.command().args(["-p", &port.to_string(), "--rdb"]).arg(&file).output().unwrap();
    assert!(fetch().status.success());
    let copy = Redis::start(Some(&fs::read(&file).unwrap()));
    let questions = ["DEBUG DIGEST", "SELECT 15", "PEXPIRETIME hash:small"];
    assert_eq!(run(copy.port, &questions), run(redis.port, &questions));
    assert!(cluster.node(3).client().ask(&["SYNC"]).is_error("ERR ringkv only sends whole RDB files"));
    (0..2).for_each(|node| cluster.kill(node));
    assert!(!fetch().status.success());
}

/// How often the node at `port` has served a command.
pub(crate) fn calls(port: u16, command: &str) -> u64 {
    let info = ask(port, "INFO commandstats");
    let count = info
        .text()
        .split_once(&format!("cmdstat_{command}:calls="))
        .map(|(_, rest)| rest.split(',').next().unwrap().to_owned());
    count.map_or(0, |count| count.parse().unwrap())
}

#[test]
fn an_export_takes_one_pass_and_goes_by_scan_only_for_a_user_without_sync() {
    require!(Redis7);
    let (redis, cluster) = (Redis::with_all_types(), Cluster::start(&Layout::of(4)));
    run(redis.port, &["DEBUG POPULATE 5000", "SETRANGE large 2000000 x"]);
    let port = cluster.ports[0];
    import(&redis.save(), "", &cluster).expect(0, "Imported");
    redis.assert_equals(port);
    assert_eq!(calls(port, "sync"), 0);
    let copy = Redis::start(Some(&export("--max-pause=0 --stream-format old", port)));
    assert_eq!(ask(copy.port, "DEBUG DIGEST"), ask(redis.port, "DEBUG DIGEST"));
    assert_eq!(["sync", "scan", "dump"].map(|command| calls(port, command)), [1, 0, 0]);
    ask(port, "ACL SETUSER reader on >secret ~* +@all -sync");
    let options = "--user reader --password secret --stream-format old";
    let copy = Redis::start(Some(&export(&format!("{options} --allow-inconsistent"), port)));
    assert_eq!(ask(copy.port, "DEBUG DIGEST"), ask(redis.port, "DEBUG DIGEST"));
    assert_eq!(calls(port, "dump"), 5547);
    Transfer::start(&format!("export {options}"), port).expect(1, "its keys are from different moments");
}

#[test]
fn an_export_without_a_pause_whose_node_dies_goes_on_at_the_next_and_has_each_key_once() {
    require!(Redis7);
    let (redis, mut cluster) = (Redis::start(None), Cluster::start(&Layout::of(3)));
    // This is more than the pipe and the sockets hold.
    ask(redis.port, "DEBUG POPULATE 160 key 100000");
    import(&redis.save(), "", &cluster).expect(0, "Imported");
    let mut command = ringkv_command(None);
    command.args(["export", "--max-pause=0"]).args(cluster.ports.iter().map(|port| format!("--addr=127.0.0.1:{port}")));
    let mut export = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut file = vec![0; 1 << 20];
    export.stdout.as_mut().unwrap().read_exact(&mut file).unwrap();
    cluster.kill(0);
    let output = export.wait_with_output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && text.contains("going on with SCAN") && text.contains("Exported 160 keys"),
        "{text}"
    );
    file.extend(output.stdout);
    assert_eq!(ask(Redis::start(Some(&file)).port, "DEBUG DIGEST"), ask(redis.port, "DEBUG DIGEST"));
}
