//! Nodes with ten times as much data as memory, on disks that are slow, full or damaged.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ringkv::config::AppendFsync;
use ringkv::disk::{File, SimulatedDirectory};
use ringkv::mutation::Mutation;
use ringkv::task::block_on;

use crate::support::cluster::{ClientReply, Setup, TestCluster, index, slot};
use crate::support::rng::SeededRng;

const MEMORY: u64 = 64 << 10;
const KEYS: u64 = 160;

/// The scenario that fails if this rule is broken.
pub(crate) fn scenario_of(mutation: Mutation) -> Option<fn()> {
    match mutation {
        Mutation::StubIsMissing => Some(a_script_finds_the_cold_value_of_a_key_that_it_computes),
        Mutation::MoveOverwritesNewer => Some(a_write_during_a_move_stays),
        Mutation::StubBeforeSync => Some(values_stay_in_memory_while_the_disk_takes_none),
        Mutation::ChecksumIsIgnored => Some(a_damaged_value_is_never_returned_and_comes_back),
        _ => None,
    }
}

/// A spill file without a cache, so only what was synced can be read.
#[derive(Default)]
struct Device {
    synced: Mutex<Vec<u8>>,
    unsynced: Mutex<Vec<u8>>,
    sync_ms: AtomicU64,
    read_ms: AtomicU64,
    fails: AtomicBool,
    is_nearly_full: AtomicBool,
}

impl Device {
    async fn of(cluster: &TestCluster, node: usize) -> Arc<Self> {
        // By then the node has made its own.
        cluster.sleep_ms(100).await;
        let device = Arc::new(Self::default());
        cluster.node(node).replica().store.cold().set_spill_file(device.clone());
        device
    }
}

/// On the thread that serves the clients, this would never return.
fn block_for(millis: &AtomicU64) {
    if let millis @ 1.. = millis.load(Relaxed) {
        block_on(tokio::time::sleep(Duration::from_millis(millis)));
    }
}

impl File for Device {
    fn size(&self) -> io::Result<u64> {
        Ok((self.synced.lock().unwrap().len() + self.unsynced.lock().unwrap().len()) as u64)
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        block_for(&self.read_ms);
        io::Read::read_exact(
            &mut self.synced.lock().unwrap().get(offset.try_into().unwrap()..).unwrap_or_default(),
            buffer,
        )
    }

    fn append(&self, bytes: &[u8]) -> io::Result<()> {
        self.unsynced.lock().unwrap().extend(bytes);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        block_for(&self.sync_ms);
        let (mut bytes, fails) = (std::mem::take(&mut *self.unsynced.lock().unwrap()), self.fails.load(Relaxed));
        if fails {
            bytes.fill(0);
        }
        self.synced.lock().unwrap().extend(bytes);
        if fails { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn free_bytes(&self) -> io::Result<u64> {
        Ok(if self.is_nearly_full.load(Relaxed) { 1 << 20 } else { u64::MAX })
    }
}

fn setup(nodes: u16) -> Setup {
    let setup =
        Setup::new(nodes, (nodes.min(3), nodes.min(2), nodes.min(2))).with(|config| config.request_timeout_ms = 1000);
    Setup { disks: Some(AppendFsync::Always), maxmemory: MEMORY, cold_bytes_max: 1 << 30, ..setup }
}

fn value(number: u64) -> String {
    format!("{number:08}").repeat(500)
}

async fn ask(cluster: &TestCluster, node: usize, command: &str) -> String {
    cluster.connect(node).pipeline(&[command]).await.remove(0).unwrap()
}

async fn fill(cluster: &TestCluster, keys: Range<u64>) {
    let writes: Vec<_> = keys.map(|key| format!("SET k{key} {}", value(key))).collect();
    for reply in cluster.call_all(0, &writes).await {
        assert_eq!(reply, ClientReply::value("+OK"));
    }
    cluster.sleep_ms(300).await;
}

/// Returns the first key that gets `OOM`.
async fn fill_until_refused(cluster: &TestCluster, first: u64) -> u64 {
    for key in first..KEYS {
        if ask(cluster, 0, &format!("SET k{key} {}", value(key))).await.starts_with("-OOM") {
            return key;
        }
    }
    panic!("all keys were stored");
}

async fn assert_filled(cluster: &TestCluster, node: usize, keys: Range<u64>) {
    for key in keys {
        assert!(cluster.get(node, &format!("k{key}")).await == ClientReply::value(&value(key)), "k{key}");
    }
}

async fn until_within_limit(cluster: &TestCluster) {
    let fits = |node| {
        let node = cluster.node(node);
        (node.replica().store.used_bytes() + node.replica().store.cold().loaded_bytes()) as u64 <= MEMORY
    };
    cluster.wait_until("the values have moved", |cluster| cluster.running().into_iter().all(fits)).await;
}

/// The keys whose values are only on the disk of this node.
fn unloaded_keys(cluster: &TestCluster, node: usize) -> Vec<String> {
    let node = cluster.node(node);
    let record = |key: &str| node.replica().store.peek(slot(key), key.as_bytes(), node.replica().wall.now());
    (0..KEYS)
        .map(|key| format!("k{key}"))
        .filter(|key| record(key).is_some_and(|record| record.unloaded().is_some()))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn a_script_finds_the_cold_value_of_a_key_that_it_computes() {
    let cluster = setup(3).start().await;
    fill(&cluster, 0..KEYS).await;
    until_within_limit(&cluster).await;
    let script = "local bytes = 0 for n = 0, ARGV[1] - 1 do bytes = bytes + redis.call('APPEND', 'k' .. n, '.') end return bytes";
    for (count, bytes) in [(10, 40_010), (KEYS, KEYS * 4001 + 10)] {
        assert_eq!(ask(&cluster, 1, &format!(r#"EVAL "{script}" 0 {count}"#)).await, format!(":{bytes}"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_during_a_move_stays() {
    let cluster = setup(1).start().await;
    Device::of(&cluster, 0).await.sync_ms.store(2000, Relaxed);
    fill(&cluster, 0..40).await;
    let writes: Vec<_> = (0..40).map(|key| format!("SET k{key} new")).collect();
    cluster.call_all(0, &writes).await;
    cluster.sleep_ms(3000).await;
    for key in 0..40 {
        assert!(cluster.get(0, &format!("k{key}")).await == ClientReply::value("new"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_log_that_is_behind_keeps_no_loaded_value_of_a_replaced_record() {
    let cluster = setup(1).start().await;
    fill(&cluster, 0..KEYS).await;
    until_within_limit(&cluster).await;
    let loaded_bytes = || cluster.node(0).replica().store.cold().loaded_bytes();
    let keys = &unloaded_keys(&cluster, 0)[..2];
    for key in keys {
        ask(&cluster, 0, &format!("GET {key}")).await;
    }
    assert!(loaded_bytes() > 0);
    cluster.set_disk_hangs(0, true);
    for key in keys {
        let write = format!("SET {key} {}", value(0).repeat(2));
        tokio::time::timeout(Duration::from_millis(10), ask(&cluster, 0, &write)).await.unwrap_err();
    }
    assert_eq!(loaded_bytes(), 0);
    cluster.set_disk_hangs(0, false);
}

#[tokio::test(start_paused = true)]
async fn values_stay_in_memory_while_the_disk_takes_none() {
    let cluster = setup(1).start().await;
    let device = Device::of(&cluster, 0).await;
    let mut stored = 0;
    for trouble in [&device.fails, &device.is_nearly_full] {
        fill(&cluster, stored..stored + 40).await;
        assert_filled(&cluster, 0, 0..stored + 40).await;
        trouble.store(true, Relaxed);
        stored = fill_until_refused(&cluster, stored + 40).await;
        assert!(ask(&cluster, 0, "INFO memory").await.contains("cold_disk_failed:1"));
        assert_filled(&cluster, 0, 0..stored).await;
        trouble.store(false, Relaxed);
        cluster.sleep_ms(2500).await;
    }
    fill(&cluster, stored..KEYS).await;
    assert_filled(&cluster, 0, 0..KEYS).await;
}

/// Each way to write, at each node, while one replica can move no value to its disk.
async fn write_beside_a_failed_disk(setup: Setup) {
    let cluster = setup.start().await;
    fill(&cluster, 0..40).await;
    cluster.directory(1).fail_after(Some(0));
    fill(&cluster, 0..4).await;
    cluster.wait_until("the log fails", |cluster| !cluster.node(1).replica().is_disk_well()).await;
    let nodes = cluster.running();
    for key in 0..KEYS {
        let node = nodes[usize::try_from(key / 4).unwrap() % nodes.len()];
        let (command, reply) = match key % 4 {
            0 => (format!("SET k{key} {}", value(key + 1)), "+OK"),
            1 => (format!("EVAL redis.call('SET',KEYS[1],ARGV[1])return(1) 1 k{key} {}", value(key + 1)), ":1"),
            2 => (format!("SET k{key} {} KEEPTTL", value(key + 1)), "+OK"),
            _ => (format!("MSET k{key} {} other{key} {key}", value(key + 1)), "+OK"),
        };
        assert_eq!(ask(&cluster, node, &command).await, reply, "k{key} at node {node}");
        assert!(cluster.get(node, &format!("k{key}")).await == ClientReply::value(&value(key + 1)), "k{key}");
        let used_bytes = cluster.node(1).replica().store.used_bytes() as u64;
        assert!(used_bytes <= MEMORY + MEMORY / 4, "{used_bytes} bytes after k{key}");
        cluster.sleep_ms(50).await;
    }
    assert!(ask(&cluster, 1, "READY").await.starts_with("-LOADING"));
    for &node in &nodes {
        assert_eq!(ask(&cluster, node, "DBSIZE").await, format!(":{}", KEYS + KEYS / 4), "at node {node}");
    }

    cluster.repair_disks().await;
    let is_current = |key: u64| {
        let name = format!("k{key}");
        let version = |node| cluster.node(node).replica().store.version_of(slot(&name), name.as_bytes());
        let is_replica = cluster.node(1).replica().topology.replicas(slot(&name)).contains(index(1));
        !is_replica || version(1) == nodes.iter().filter_map(|&node| version(node)).max()
    };
    cluster.wait_until("the node has fetched what it declined", |_| (0..KEYS).all(is_current)).await;
    until_within_limit(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn writes_go_on_while_one_of_three_nodes_has_neither_disk_nor_memory() {
    write_beside_a_failed_disk(setup(3).with(|config| config.read_quorum = Some(1))).await;
}

#[tokio::test(start_paused = true)]
async fn writes_go_on_while_one_of_five_nodes_has_neither_disk_nor_memory() {
    write_beside_a_failed_disk(setup(5)).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_declines_values_learns_that_the_others_are_full() {
    let cluster = Setup { cold_bytes_max: 4 * MEMORY, ..setup(3) }.start().await;
    cluster.directory(1).fail_after(Some(0));
    fill(&cluster, 0..40).await;
    // Its repairs begin, and wait for the disk.
    cluster.sleep_ms(5000).await;
    let refused = fill_until_refused(&cluster, 40).await;
    cluster.sleep_ms(1000).await;
    assert!(ask(&cluster, 1, &format!("SET k{refused} {}", value(refused))).await.starts_with("-OOM"));
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_works_again_is_noticed_although_no_value_has_to_move() {
    let cluster = setup(1).start().await;
    let device = Device::of(&cluster, 0).await;
    device.fails.store(true, Relaxed);
    fill_until_refused(&cluster, 0).await;
    assert_eq!(ask(&cluster, 0, "FLUSHALL").await, "+OK");
    for has_failed in [1, 0] {
        cluster.sleep_ms(2500).await;
        assert!(ask(&cluster, 0, "INFO memory").await.contains(&format!("cold_disk_failed:{has_failed}")));
        device.fails.store(false, Relaxed);
    }
}

#[tokio::test(start_paused = true)]
async fn writers_do_not_wait_for_values_that_others_keep_from_moving() {
    let cluster = Setup { maxmemory: 16 * MEMORY, allowance_bytes_min: Some(256 << 10), ..setup(1) }.start().await;
    fill(&cluster, 0..KEYS).await;
    let node = cluster.node(0);
    let record = |key: String| node.replica().store.peek(slot(&key), key.as_bytes(), node.replica().wall.now());
    let held: Vec<_> = (0..KEYS).map(|key| record(format!("k{key}"))).collect();
    assert_eq!(ask(&cluster, 0, &format!("CONFIG SET maxmemory {}", 4 * MEMORY)).await, "+OK");
    let began = tokio::time::Instant::now();
    for _ in 0..3 {
        assert_eq!(ask(&cluster, 0, "SET small 1").await, "+OK");
    }
    assert!(began.elapsed() < Duration::from_millis(500), "{:?}", began.elapsed());
    drop(held);
    cluster.wait_until("the values have moved", |cluster| unloaded_keys(cluster, 0).len() > 100).await;
}

#[tokio::test(start_paused = true)]
async fn a_damaged_value_is_never_returned_and_comes_back() {
    let cluster = setup(3).start().await;
    let device = Device::of(&cluster, 0).await;
    fill(&cluster, 0..KEYS).await;
    device.synced.lock().unwrap().iter_mut().step_by(1000).for_each(|byte| *byte ^= 1);
    assert!(cluster.get(0, &unloaded_keys(&cluster, 0)[0]).await == ClientReply::Died);
    cluster.start(0);
    cluster.until_in_sync().await;
    assert_filled(&cluster, 0, 0..KEYS).await;
}

#[tokio::test(start_paused = true)]
async fn a_slow_disk_holds_up_no_client_of_other_keys_and_makes_its_node_slow() {
    let cluster = Setup { disks: Some(AppendFsync::EverySec), ..setup(3) }.start().await;
    let device = Device::of(&cluster, 0).await;
    fill(&cluster, 0..KEYS).await;
    device.read_ms.store(300, Relaxed);
    let (mut reader, keys) = (cluster.connect(0), unloaded_keys(&cluster, 0));
    let reading = tokio::spawn(async move {
        for (key, command) in keys.iter().zip(["GET", "DUMP", "GETDEL"].iter().cycle()).take(40) {
            reader.send(&[format!("{command} {key}")]);
            assert_eq!(reader.binary_frame().await.unwrap()[0], b'$');
        }
    });
    while !reading.is_finished() {
        for node in cluster.indices() {
            let began = cluster.elapsed_ms();
            assert!(ask(&cluster, node, &format!("INCR own{node}")).await.starts_with(':'));
            assert!(cluster.elapsed_ms() - began < 100, "{} ms at {node}", cluster.elapsed_ms() - began);
        }
        cluster.sleep_ms(70).await;
    }
    reading.await.unwrap();
    assert!(ask(&cluster, 0, "INFO everything").await.contains("slow_cause:disk"));
}

#[tokio::test(start_paused = true)]
async fn values_in_use_stay_in_memory() {
    let cluster = setup(1).start().await;
    for key in 0..KEYS {
        fill(&cluster, key..key + 1).await;
        assert_filled(&cluster, 0, 0..1).await;
    }
    assert!(cluster.node(0).replica().store.cold().reads().all.load(Relaxed) < 10);
}

#[tokio::test(start_paused = true)]
async fn the_policy_applies_only_when_nothing_more_can_move() {
    for nodes in [1, 3] {
        let cluster = Setup { cold_bytes_max: 400_000, ..setup(nodes) }.start().await;
        let stored = fill_until_refused(&cluster, 0).await;
        assert!((100..120).contains(&stored), "{stored}");
        assert_filled(&cluster, 0, 0..stored).await;
        assert_eq!(ask(&cluster, 0, "CONFIG SET maxmemory-policy allkeys-lru").await, "+OK");
        cluster.sleep_ms(2000).await;
        for key in stored..KEYS {
            fill(&cluster, key..key + 1).await;
            let kept = cluster.count(0).await.unwrap();
            assert!((90..120).contains(&kept), "{kept} keys on {nodes} nodes");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_is_refused_if_its_values_do_not_fit_into_the_working_memory() {
    for nodes in [1, 3] {
        let cluster = Setup { maxmemory: 1 << 20, ..setup(nodes) }.start().await;
        cluster.indices().for_each(|node| cluster.node(node).local().memory.set_allowance_min(2 << 20));
        for key in 0..60 {
            assert_eq!(ask(&cluster, 0, &format!("SET k{key} {}", value(key).repeat(25))).await, "+OK");
        }
        cluster.sleep_ms(500).await;
        let keys: Vec<_> = (0..60).map(|key| format!("k{key}")).collect();
        let script = r#"EVAL "for n = 0, 59 do redis.call('SET', 'k' .. n, string.rep('.', 100000)) end" 0"#;
        ask(&cluster, 0, &format!("RPUSH names {}", keys.join(" "))).await;
        for command in [
            &format!("MGET {}", keys.join(" ")),
            script,
            "SORT_RO names BY * ALPHA",
            "SORT names BY * ALPHA STORE sorted",
        ] {
            assert!(ask(&cluster, 0, command).await.starts_with("-OOM"), "{command}");
        }
        let mut client = cluster.connect(0);
        assert!(matches!(
            client.transaction(keys.iter().map(|key| format!("RENAME {key} {key}."))).await,
            ClientReply::NotWritten(_)
        ));
        assert_eq!(client.call("GETRANGE k7 -2 -1").await, ClientReply::value("07"));
        assert_eq!(client.call(&format!("DEL {}", keys.join(" "))).await, ClientReply::value(":60"));
    }
}

/// Deletes so many keys, as a job queue drains its backlog.
fn drain(count: u64) -> String {
    let keys = format!("local keys = {{}} for n = 1, {count} do keys[n] = '{{q}}' .. n end");
    format!(
        r#"EVAL "{keys} redis.call('INCR', KEYS[1]) return redis.call('EXISTS', unpack(keys)) + redis.call('DEL', unpack(keys))" 1 {{q}}"#
    )
}

/// A cluster with so many keys for [`drain`], whose values are twice the working memory.
async fn start_with_backlog(setup: Setup, count: u64) -> Arc<TestCluster> {
    let cluster = Setup { maxmemory: 1 << 20, ..setup }.start().await;
    cluster.indices().for_each(|node| cluster.node(node).local().memory.set_allowance_min(2 << 20));
    let value = "v".repeat(usize::try_from((6 << 20) / count).unwrap());
    for key in 1..=count {
        assert_eq!(ask(&cluster, 0, &format!("SET {{q}}{key} {value}")).await, "+OK");
    }
    cluster.sleep_ms(500).await;
    cluster
}

fn reads_at(cluster: &TestCluster, node: usize) -> u64 {
    cluster.node(node).replica().store.cold().reads().all.load(Relaxed)
}

#[tokio::test(start_paused = true)]
async fn a_script_deletes_a_backlog_without_reading_it_while_others_change_its_keys() {
    for (nodes, part_keys) in [(1, &[0]), (3, &[0]), (3, &[8]), (5, &[0]), (5, &[8])] {
        let cluster = start_with_backlog(Setup { part_keys, ..setup(nodes) }, 60).await;
        let others = async {
            for node in cluster.indices().cycle().take(30) {
                assert!(ask(&cluster, node, "INCR {q}").await.starts_with(':'));
            }
        };
        let script = drain(60);
        assert_eq!(tokio::join!(ask(&cluster, 0, &script), others).0, ":120", "{nodes} nodes, {part_keys:?}");
        assert_eq!(cluster.get(0, "{q}").await, ClientReply::value("31"));
        assert_eq!(ask(&cluster, 0, &script).await, ":0");
        assert_eq!(
            cluster.indices().map(|node| reads_at(&cluster, node)).sum::<u64>(),
            0,
            "{nodes} nodes, {part_keys:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_script_reads_more_values_than_fit_one_after_the_other() {
    for (nodes, events) in [(1, ""), (3, ""), (3, "KA"), (5, "")] {
        let cluster = start_with_backlog(setup(nodes), 60).await;
        if !events.is_empty() {
            assert_eq!(ask(&cluster, 0, &format!("CONFIG SET notify-keyspace-events {events}")).await, "+OK");
        }
        for (command, step) in [("EVAL_RO", "EXISTS"), ("EVAL", "EXISTS"), ("EVAL", "DEL")] {
            let each = format!(
                "local k = '{{q}}' .. n sum = sum + #redis.call('GETRANGE', k, 0, 1) + redis.call('{step}', k)"
            );
            let script = format!(r#"{command} "local sum = 0 for n = 1, 60 do {each} end return sum" 1 {{q}}"#);
            assert_eq!(ask(&cluster, 0, &script).await, ":180", "{nodes} nodes: {script}");
            let loaded = |node| cluster.node(node).replica().store.cold().loaded_bytes();
            assert!(cluster.indices().map(loaded).sum::<usize>() < 1 << 20, "{nodes} nodes: {script}");
        }
    }
}

/// Changes each of the 60 keys of a backlog by this Lua code, in which `k` is the key.
fn change_all(code: &str) -> String {
    format!(r#"EVAL "for n = 1, 60 do local k = '{{q}}' .. n {code} end return 'changed'" 1 {{q}}"#)
}

/// The different lengths that the values of that backlog have.
async fn lengths(cluster: &TestCluster, node: usize) -> Vec<ClientReply> {
    let commands: Vec<_> = (1..=60).map(|key| format!("STRLEN {{q}}{key}")).collect();
    let mut lengths = cluster.call_all(node, &commands).await;
    lengths.dedup();
    lengths
}

#[tokio::test(start_paused = true)]
async fn a_script_changes_more_values_than_fit_and_they_outlast_a_power_cut() {
    let append = change_all("redis.call('APPEND', k, '.')");
    let in_three_passes = r#"EVAL "local function all(...) for n = 1, 60 do redis.call(select(1, ...), '{q}' .. n, select(2, ...)) end end
        all('STRLEN') all('APPEND', '.') all('EXPIRE', 1000) return 'changed'" 1 {q}"#;
    for (nodes, events) in [(1, ""), (1, "KA"), (3, ""), (3, "KA"), (5, "")] {
        let cluster = start_with_backlog(setup(nodes), 60).await;
        if !events.is_empty() {
            assert_eq!(ask(&cluster, 0, &format!("CONFIG SET notify-keyspace-events {events}")).await, "+OK");
        }
        for script in [&append, &append, &in_three_passes.replace('\n', " ")] {
            assert_eq!(cluster.connect(0).call(script).await, ClientReply::value("changed"), "{nodes} nodes: {script}");
        }
        let appends = (1..=60).map(|key| format!("APPEND {{q}}{key} ."));
        assert!(matches!(cluster.connect(0).transaction(appends).await, ClientReply::Value(_)), "{nodes} nodes");
        cluster.indices().for_each(|node| cluster.cut_power(node, 0));
        cluster.indices().for_each(|node| cluster.start(node));
        cluster.until_in_sync().await;
        cluster.indices().for_each(|node| cluster.node(node).local().memory.set_allowance_min(2 << 20));
        assert_eq!(
            lengths(&cluster, 0).await,
            [ClientReply::value(&format!(":{}", (6 << 20) / 60 + 4))],
            "{nodes} nodes"
        );
        assert!(ask(&cluster, 0, "TTL {q}60").await[1..].parse::<i64>().unwrap() > 0, "{nodes} nodes");
        let overwrite = change_all("redis.call('SET', k, 'short')");
        assert_eq!(cluster.connect(0).call(&overwrite).await, ClientReply::value("changed"), "{nodes} nodes");
        assert_eq!(lengths(&cluster, 0).await, [ClientReply::value(":5")], "{nodes} nodes");
    }
}

#[tokio::test(start_paused = true)]
async fn a_script_is_refused_if_the_values_that_it_moves_to_other_keys_do_not_fit() {
    for code in
        ["redis.call('RENAME', k, k .. '.')", "redis.call('SET', k .. '.', redis.call('GET', k)) redis.call('DEL', k)"]
    {
        let cluster = start_with_backlog(setup(1), 60).await;
        assert!(ask(&cluster, 0, &change_all(code)).await.starts_with("-OOM"), "{code}");
        assert_eq!(ask(&cluster, 0, "EXISTS {q}1 {q}60 {q}1.").await, ":2");
    }
}

#[tokio::test(start_paused = true)]
async fn edits_take_effect_whole_or_not_at_all_when_their_proposer_dies() {
    let mut outcomes = Vec::new();
    for after_ms in (0..12).map(|steps| 5 + steps * 15) {
        let cluster = start_with_backlog(setup(3), 60).await;
        cluster.indices().for_each(|node| cluster.delay(node, &[0, 1, 2], 5));
        let script = change_all("redis.call('APPEND', k, '.')");
        _ = tokio::time::timeout(Duration::from_millis(after_ms), ask(&cluster, 0, &script)).await;
        cluster.crash(0);
        for _ in 0..1000 {
            cluster.sleep_ms(5).await;
            let loaded = [1, 2].map(|node| cluster.node(node).replica().store.cold().loaded_bytes());
            assert!(loaded.iter().all(|&bytes| bytes < 3 << 20), "{loaded:?} bytes are loaded after {after_ms} ms");
        }
        let is_decided = |node| cluster.node(node).replica().store.undecided_transactions().is_empty();
        cluster.wait_until("it is settled", |_| is_decided(1) && is_decided(2)).await;
        outcomes.push(lengths(&cluster, 1).await);
    }
    outcomes.dedup();
    let all_with = |added: usize| vec![ClientReply::value(&format!(":{}", (6 << 20) / 60 + added))];
    assert_eq!(outcomes, [all_with(0), all_with(1)]);
}

/// Its keys are many, or else only their values.
#[tokio::test(start_paused = true)]
async fn a_transaction_is_settled_without_reading_all_its_values() {
    let keys = (1..=60).map(|key| format!("{{q}}{key}")).collect::<Vec<_>>().join(" ");
    for (part_keys, command, step_ms) in
        [(&[4], drain(60), 45), (&[0], drain(60), 18), (&[0], format!("DEL {keys}"), 18)]
    {
        let mut outcomes = Vec::new();
        for after_ms in (0..7).map(|steps| step_ms / 3 + steps * step_ms) {
            let cluster = start_with_backlog(Setup { part_keys, ..setup(3) }, 60).await;
            cluster.indices().for_each(|node| cluster.delay(node, &[0, 1, 2], 5));
            _ = tokio::time::timeout(Duration::from_millis(after_ms), ask(&cluster, 0, &command)).await;
            cluster.crash(0);
            cluster.sleep_ms(5000).await;
            let is_decided = |node| cluster.node(node).replica().store.undecided_transactions().is_empty();
            cluster.wait_until("it is settled", |_| is_decided(1) && is_decided(2)).await;
            let reads = [1, 2].map(|node| reads_at(&cluster, node));
            assert!(reads.iter().all(|&reads| reads <= 4), "{command:.9}: {reads:?} reads after {after_ms} ms");
            outcomes.push(ask(&cluster, 1, &format!("EXISTS {keys}")).await);
        }
        outcomes.dedup();
        assert_eq!(outcomes, [":60", ":0"], "{command:.9}, {part_keys:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_small_transaction_is_settled_without_reading_in_place() {
    let cluster = start_with_backlog(setup(3).with_two_rounds(), 60).await;
    cluster.indices().for_each(|node| cluster.delay(node, &[0, 1, 2], 5));
    let client = cluster.connect(0);
    client.send(&["DEL {q}1 {q}2 {q}3"]);
    let is_decided = |node| cluster.node(node).replica().store.undecided_transactions().is_empty();
    while is_decided(1) {
        cluster.sleep_ms(1).await;
    }
    cluster.crash(0);
    cluster.wait_until("it is settled", |_| is_decided(1) && is_decided(2)).await;
    let in_place = |node| cluster.node(node).replica().store.cold().reads().in_place.load(Relaxed);
    assert_eq!([1, 2].map(in_place), [0, 0]);
}

#[tokio::test(start_paused = true)]
async fn values_that_too_few_replicas_have_are_loaded_one_after_the_other() {
    let cluster = start_with_backlog(setup(3).without_anti_entropy().hint_bytes_max(0), 60).await;
    cluster.isolate(2);
    cluster.until_unlinked(2).await;
    for key in 1..=60 {
        assert_eq!(ask(&cluster, 0, &format!("SET {{q}}{key} {}", value(key).repeat(25))).await, "+OK");
    }
    cluster.sleep_ms(500).await;
    cluster.crash(1);
    cluster.network.heal(index(0), index(2));
    cluster.until_in_sync().await;
    cluster.delay(2, &[0], 5);
    let mut client = cluster.connect(0);
    client.send(&[drain(60)]);
    while reads_at(&cluster, 0) == 0 {
        cluster.sleep_ms(1).await;
    }
    assert_eq!(reads_at(&cluster, 0), 1);
    assert_eq!(client.reply().await.unwrap(), ":120");
}

/// One step of a client, whose keys are strings and hashes. `model` has their contents.
async fn random_request(cluster: &TestCluster, model: &mut BTreeMap<u64, String>, rng: &mut SeededRng) {
    let (key, new, node) = (rng.next() % KEYS, value(rng.next() % 1000), rng.pick(&cluster.running()));
    let is_string = key % 2 == 0;
    let command = match rng.next() % 8 {
        0 => {
            model.remove(&key);
            format!("DEL k{key}")
        }
        1 => format!("EXPIRE k{key} 99999"),
        2 if is_string => {
            model.entry(key).or_default().push('.');
            format!("APPEND k{key} .")
        }
        2 => format!("HINCRBY k{key} n 1"),
        3 | 4 => return check(cluster, node, model, key).await,
        _ => {
            model.insert(key, new.clone());
            if is_string { format!("SET k{key} {new}") } else { format!("HSET k{key} f {new}") }
        }
    };
    let reply = ask(cluster, node, &command).await;
    assert!(!reply.starts_with('-'), "{command:.20}: {reply}");
}

async fn check(cluster: &TestCluster, node: usize, model: &BTreeMap<u64, String>, key: u64) {
    let command = if key.is_multiple_of(2) { format!("GET k{key}") } else { format!("HGET k{key} f") };
    assert!(cluster.call(node, &command).await == ClientReply::Value(model.get(&key).cloned()), "{command}");
}

/// `RINGKV_COLD_SEEDS` asks for more seeds.
#[tokio::test(start_paused = true)]
async fn cold_values_outlast_snapshots_power_cuts_and_lost_disks() {
    for seed in 0..crate::env_number("RINGKV_COLD_SEEDS").unwrap_or(3) {
        let nodes = [1, 3, 5][usize::try_from(seed % 3).unwrap()];
        let (cluster, mut rng, mut model) =
            (setup(nodes).seed(seed).start().await, SeededRng::new(seed), BTreeMap::new());
        for _ in 0..8 {
            for _ in 0..80 {
                random_request(&cluster, &mut model, &mut rng).await;
                if rng.happens(4) {
                    cluster.node(rng.pick(&cluster.running())).local().persistence.disk().unwrap().request_snapshot();
                }
            }
            let victims = if rng.happens(30) { cluster.running() } else { vec![rng.pick(&cluster.running())] };
            for &node in &victims {
                cluster.cut_power(node, rng.next());
            }
            if victims.len() < usize::from(nodes) && rng.happens(30) {
                cluster.set_directory(victims[0], Some(SimulatedDirectory::default()));
            }
            for node in victims {
                cluster.start(node);
                assert!(cluster.node(node).replica().store.used_bytes() as u64 <= MEMORY + MEMORY / 8, "seed {seed}");
            }
            cluster.until_in_sync().await;
        }
        for key in 0..KEYS {
            check(&cluster, rng.pick(&cluster.running()), &model, key).await;
        }
        until_within_limit(&cluster).await;
        cluster.indices().for_each(|node| cluster.crash(node));
    }
}
