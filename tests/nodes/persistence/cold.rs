//! Real nodes with ten times as much data as memory.

use std::fs;
use std::os::unix::fs::FileExt as _;

use crate::harness::machine::Machine;
use crate::harness::members::run;
use crate::harness::{RawClient, Reply, command, wait_until};

const KEYS: usize = 500;
const COLD: &str = "--maxmemory 2mb --cold-bytes-max 1gb";

fn value(key: usize) -> String {
    format!("{key:08}").repeat(5000)
}

fn fill(machine: &Machine) {
    let mut client = RawClient::connect(machine.port(0));
    for key in 0..KEYS {
        assert_eq!(client.ask(&["HSET", &format!("k{key}"), "text", &value(key), "n", "1"]), Reply::Integer(2));
    }
}

fn assert_filled(machine: &Machine, node: usize) {
    let mut client = RawClient::connect(machine.port(node));
    for key in 0..KEYS {
        assert!(client.ask(&["HGET", &format!("k{key}"), "text"]) == Reply::bulk(&value(key)), "k{key}");
    }
}

fn ask(machine: &Machine, line: &str) -> String {
    format!("{:?}", machine.ask(0, &line.split(' ').collect::<Vec<_>>()))
}

/// A number from a node's INFO.
fn figure(machine: &Machine, node: usize, name: &str) -> u64 {
    let Reply::Bulk(info) = machine.ask(node, &["INFO", "memory", "persistence"]) else { panic!("no INFO") };
    let info = String::from_utf8_lossy(&info);
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).unwrap().parse().unwrap()
}

/// The script is that of a job queue which archives all its jobs.
#[test]
fn a_script_sets_a_field_in_more_hashes_than_fit_into_memory() {
    const ARCHIVE_ALL: &str = "local ids = redis.call('LRANGE', KEYS[1], 0, -1)
        for _, id in ipairs(ids) do
            redis.call('ZADD', KEYS[2], 1, id)
            redis.call('HSET', '{q}:t:' .. id, 'state', 'archived')
        end
        redis.call('DEL', KEYS[1])
        return #ids";
    let options = "--maxmemory 16mb --cold-bytes-max 1gb";
    for (count, jobs, job_bytes) in [(1, 1500, 132_000), (3, 1500, 132_000), (3, 40, 5_000_000)] {
        let message = "m".repeat(job_bytes);
        let machine = Machine::new();
        let mut nodes = vec![machine.first(options)];
        nodes.extend((1..count).map(|node| machine.join(node, 0, options)));
        (0..count).for_each(|node| machine.wait_for(node, &["READY"], "READY"));
        run(machine.port(0), "status --wait stable 60").unwrap();
        let mut client = RawClient::connect(machine.port(0));
        for id in (0..jobs).map(|id| id.to_string()) {
            assert_eq!(
                client.ask(&["HSET", &format!("{{q}}:t:{id}"), "msg", &message, "state", "pending"]),
                Reply::Integer(2)
            );
            assert!(matches!(client.ask(&["RPUSH", "{q}:pending", &id]), Reply::Integer(_)));
        }
        let peaks = || (0..count).map(|node| figure(&machine, node, "used_memory_rss_peak")).collect::<Vec<_>>();
        let before = peaks();

        let reply = client.ask(&["EVAL", ARCHIVE_ALL, "2", "{q}:pending", "{q}:archived"]);

        assert_eq!(reply, Reply::Integer(jobs), "{count} nodes");
        let after = peaks();
        assert!(after.iter().zip(&before).all(|(after, before)| after - before < 100 << 20), "{before:?} to {after:?}");
        let mut client = RawClient::connect(machine.port(count - 1));
        for id in 0..jobs {
            let job = client.ask(&["HMGET", &format!("{{q}}:t:{id}"), "state", "msg"]);
            assert!(job == Reply::Array(vec![Reply::bulk("archived"), Reply::bulk(&message)]), "job {id}");
        }
    }
}

#[test]
fn they_are_switched_off_only_if_the_data_fit() {
    let machine = Machine::new();
    let without_directory = machine.spawn(0, &format!("--port {} --in-memory {COLD}", machine.port(0)));
    assert!(machine.failure(0, without_directory).contains("needs a directory"));
    let node = machine.first("--maxmemory 2mb");
    assert!(ask(&machine, "CONFIG SET cold-bytes-max 1gb").contains("OK"));
    fill(&machine);
    assert!(ask(&machine, "CONFIG SET cold-bytes-max 0").contains("raise maxmemory first"));
    drop(node);
    let without = format!("--port {} --dir d0 --maxmemory 2mb --maxmemory-policy allkeys-lru", machine.port(0));
    assert!(machine.failure(0, machine.spawn(0, &without)).contains("set cold_bytes_max as before"));

    let _node = machine.first(COLD);
    machine.wait_for(0, &["HGET", "k0", "n"], "1");
    assert!(ask(&machine, "CONFIG SET maxmemory 100mb cold-bytes-max 0").contains("OK"));
    wait_until("the marker is gone", || !machine.directory.path().join("d0/cold-values").exists());
    assert_filled(&machine, 0);
}

#[test]
fn a_node_joins_only_if_its_memory_takes_the_values_that_cannot_move() {
    let machine = Machine::new();
    let _first = machine.first("");
    let mut client = RawClient::connect(machine.port(0));
    for thousand in 0..12 {
        let pairs = (0..1000).flat_map(|key| [format!("small:{thousand}:{key}"), "v".repeat(200)]);
        let words: Vec<_> = ["MSET".to_owned()].into_iter().chain(pairs).collect();
        assert_eq!(client.ask(&words.iter().map(String::as_str).collect::<Vec<_>>()), Reply::ok());
    }
    let log = machine.failure(1, machine.join(1, 0, COLD));
    assert!(log.contains("above its maxmemory of 2.0 MiB"), "{log}");

    assert_eq!(client.ask(&["FLUSHALL"]), Reply::ok());
    fill(&machine);
    let _second = machine.join(1, 0, COLD);
    machine.wait_for(1, &["READY"], "READY");
}

#[test]
fn a_snapshot_frees_the_files_before_it() {
    let machine = Machine::new();
    let node = machine.first(COLD);
    fill(&machine);
    let removed_bytes = || -> u64 {
        let open = fs::read_dir(format!("/proc/{}/fd", node.0.id())).unwrap().flatten().map(|entry| entry.path());
        let is_removed = |path: &std::path::PathBuf| {
            fs::read_link(path).is_ok_and(|name| name.to_string_lossy().ends_with("(deleted)"))
        };
        open.filter(is_removed).filter_map(|path| Some(fs::metadata(path).ok()?.len())).sum()
    };
    let field = |name| figure(&machine, 0, name);
    wait_until("the values have moved", || field("cold_bytes") > 17 << 20);
    assert!(removed_bytes() > 17 << 20);
    assert!(field("cold_spill_bytes") > 17 << 20);
    wait_until("the log and the spill file are counted", || field("cold_disk_bytes") > 34 << 20);
    for _ in 0..2 {
        assert!(ask(&machine, "SAVE").contains("OK"));
        wait_until("the older files are closed", || removed_bytes() < 3 << 20);
        assert!(field("cold_spill_bytes") < 3 << 20);
        assert_filled(&machine, 0);
    }
}

#[test]
fn joins_indexes_and_backups_get_all_values_and_a_damaged_one_comes_back() {
    let machine = Machine::new();
    let first = machine.first(COLD);
    fill(&machine);
    let _others = [machine.join(1, 0, COLD), machine.join(2, 0, COLD)];
    (1..3).for_each(|node| machine.wait_for(node, &["READY"], "READY"));
    run(machine.port(0), "status --wait stable 60").unwrap();
    assert_filled(&machine, 2);

    assert!(ask(&machine, "FT.CREATE few PREFIX 1 k12 SCHEMA n NUMERIC").contains("OK"));
    assert!(ask(&machine, "FT.SEARCH few * LIMIT 0 0").contains("11"));
    assert!(ask(&machine, "FT.DROPINDEX few").contains("OK"));

    let (target, backup) = (Machine::new(), machine.directory.path().join("backup"));
    let _restored = target.first(COLD);
    run(machine.port(1), &format!("backup --to {}", backup.display())).unwrap();
    run(target.port(0), &format!("restore --from {}", backup.display())).unwrap();
    assert_filled(&target, 0);

    assert!(ask(&machine, "SAVE").contains("OK"));
    for entry in fs::read_dir(machine.directory.path().join("d0")).unwrap().flatten() {
        if entry.file_name().to_string_lossy().starts_with("part-") {
            fs::OpenOptions::new()
                .write(true)
                .open(entry.path())
                .unwrap()
                .write_all_at(&vec![b'x'; 4 << 20], 1 << 20)
                .unwrap();
        }
    }
    let mut client = RawClient::connect(machine.port(0));
    for key in 0..KEYS {
        let sent = client.try_send(&command(&["HGET", &format!("k{key}"), "text"]));
        let Ok(reply) = sent.and_then(|()| client.try_reply()) else { break };
        assert!(reply == Reply::bulk(&value(key)));
    }
    assert!(machine.failure(0, first).contains("its checksum is wrong"));
    let _first = machine.first(COLD);
    machine.wait_for(0, &["READY"], "READY");
    assert_filled(&machine, 0);
}
