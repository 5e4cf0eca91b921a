//! A full cache answers what Valkey answers, however large the reply or the value is beside the working memory.

use std::sync::Arc;

use ringkv::disk::SimulatedDirectory;
use tokio::sync::MutexGuard;

use crate::allocator::measure;
use crate::commands::send;
use crate::examples::{answerable, definitions, encode, examples, fillings, scaled_words_of, stays_small, words_of};
use crate::support::cluster::TestCluster;
use crate::{ALLOWANCE, MARGIN, ask, figure, key_count, set_key_limit, start};

const MEGABYTE: usize = 1 << 20;
/// The size of the large values. Twice that does not fit into the working memory.
const VALUE_BYTES: usize = ALLOWANCE * 3 / 4;
const ELEMENT_BYTES: usize = 4096;

/// Starts a cluster whose limit leaves no room beside what some commands write. These are made only when no other test measures.
async fn filled(
    nodes: u16,
    policy: &str,
    commands: impl Fn() -> Vec<String>,
) -> (MutexGuard<'static, ()>, Arc<TestCluster>) {
    let (alone, cluster) = start(nodes, 1).await;
    ask(&cluster, &format!("CONFIG SET maxmemory-policy {policy}")).await;
    for command in commands() {
        assert!(!ask(&cluster, &command).await.starts_with('-'), "{command:.20}");
    }
    cluster.sleep_ms(1000).await;
    set_key_limit(&cluster, figure(&cluster, "used_memory_dataset").await + MEGABYTE / 4);
    cluster.sleep_ms(300).await;
    (alone, cluster)
}

/// The commands that add [`VALUE_BYTES`] to a key. Each has `beginning`, and then `element` for some numbers and their texts.
fn filling(beginning: &str, per_command: usize, element: impl Fn(usize, &str) -> String) -> Vec<String> {
    let elements: Vec<_> =
        (0..VALUE_BYTES / ELEMENT_BYTES).map(|number| element(number, &format!("{number:0>ELEMENT_BYTES$}"))).collect();
    elements.chunks(per_command).map(|chunk| format!("{beginning} {}", chunk.join(" "))).collect()
}

fn list(key: &str) -> Vec<String> {
    filling(&format!("RPUSH {key}"), 256, |_, text| text.to_owned())
}

fn strings(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("SET other{number} {}", "v".repeat(100_000))).collect()
}

fn requests(lines: &[impl AsRef<str>]) -> Vec<u8> {
    lines.iter().flat_map(|line| encode(&words_of(line.as_ref(), 0))).collect()
}

#[tokio::test(start_paused = true)]
async fn a_large_reply_needs_no_copy_of_its_value() {
    type Filling = fn() -> Vec<String>;
    let cases: [(Filling, &[&str]); 5] = [
        (|| list("k"), &["LRANGE k 0 -1", "DUMP k"]),
        (|| filling("SADD k", 256, |_, text| text.to_owned()), &["SMEMBERS k", "DUMP k"]),
        (|| filling("HSET k", 256, |number, text| format!("{number} {text}")), &["HGETALL k", "HVALS k"]),
        (|| filling("ZADD k", 256, |number, text| format!("{number} {text}")), &["ZRANGE k 0 -1 WITHSCORES"]),
        (|| filling("XADD k *", 8, |number, text| format!("{number} {text}")), &["XREVRANGE k + -", "DUMP k"]),
    ];
    for (filling, reads) in cases {
        let (_alone, cluster) = filled(3, "allkeys-lru", filling).await;
        for read in reads {
            for lines in [&[*read][..], &[*read; 3], &["MULTI", read, read, "EXEC"]] {
                let (errors, cost) = measure(send(&cluster, &[requests(lines)])).await;
                assert_eq!(errors, [""; 0], "{lines:?}");
                assert!(cost.peak < VALUE_BYTES / 2, "{lines:?} takes {} bytes", cost.peak);
            }
        }
        assert_eq!(ask(&cluster, "EXISTS k").await, ":1");
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_reads_more_strings_than_would_fit_twice() {
    let count = 2 * ALLOWANCE / MEGABYTE;
    let writes = || (0..count).map(|number| format!("SET {{k}}{number} {}", "v".repeat(MEGABYTE))).collect();
    let reads: Vec<_> = (0..count).map(|number| format!("GET {{k}}{number}")).collect();
    for nodes in [1, 3] {
        let (_alone, cluster) = filled(nodes, "allkeys-lru", writes).await;
        for node in cluster.indices() {
            let lines: Vec<_> = ["MULTI"].into_iter().chain(reads.iter().map(String::as_str)).chain(["EXEC"]).collect();
            let reply = cluster.connect(node).last_reply(&lines).await;
            assert!(reply.len() > count * MEGABYTE, "node {node} of {nodes}: {reply:.200}");
        }
        assert_eq!(ask(&cluster, "DBSIZE").await, format!(":{count}"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_rename_over_the_old_value_needs_no_room() {
    for nodes in [1, 3, 5] {
        let (_alone, cluster) = filled(nodes, "noeviction", || [list("{k}next"), list("{k}")].concat()).await;
        let (reply, cost) = measure(ask(&cluster, "RENAME {k}next {k}")).await;
        assert_eq!(reply, "+OK", "{nodes} nodes");
        assert!(cost.peak < VALUE_BYTES / 2, "{nodes} nodes take {} bytes", cost.peak);
    }
}

#[tokio::test(start_paused = true)]
async fn a_rename_evicts_nothing() {
    for nodes in [1, 3] {
        let (_alone, cluster) = filled(nodes, "allkeys-lru", || [strings(100), list("old")].concat()).await;
        assert_eq!(ask(&cluster, "RENAME old new").await, "+OK");
        cluster.sleep_ms(2000).await;
        assert_eq!(ask(&cluster, "DBSIZE").await, ":101", "{nodes} nodes");
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_takes_the_place_of_old_keys() {
    for nodes in [1, 3] {
        let (_alone, cluster) = filled(nodes, "allkeys-lru", || [strings(400), list("old")].concat()).await;
        assert_eq!(ask(&cluster, "COPY old new").await, ":1", "{nodes} nodes");
        cluster.sleep_ms(2000).await;
        assert_eq!(ask(&cluster, "EXISTS old new").await, ":2", "{nodes} nodes");
        assert!(figure(&cluster, "used_memory_dataset").await <= figure(&cluster, "maxmemory_dataset").await);
    }
}

/// The source is the oldest key again and again, so an eviction writes it again while a copy that waits for room has it.
#[tokio::test(start_paused = true)]
async fn copies_that_turn_the_cache_over_keep_their_source() {
    let source = || vec![format!("SET {{k}}source {}", "v".repeat(MEGABYTE))];
    for (nodes, policy) in [(3, "allkeys-lru"), (3, "allkeys-lfu"), (5, "allkeys-lru")] {
        let (_alone, cluster) = filled(nodes, policy, || [strings(200), source()].concat()).await;
        let copies: Vec<_> = (0..150).map(|number| format!("COPY {{k}}source {{k}}{number}")).collect();
        let replies = cluster.connect(0).pipeline(&copies).await;
        assert!(replies.iter().all(|reply| reply.as_deref() == Some(":1")), "{nodes} nodes, {policy}: {replies:?}");
    }
}

/// A quarter of 256 MB, as the allowance here is a quarter of the real one. So the values of the examples stand for 24 to 48 MB.
const CACHE_BYTES: usize = 59 << 20;
const SCALE: usize = 3;

/// Writes further strings until the cache is full.
async fn fill_up(cluster: &TestCluster, written: &mut usize) {
    const STRING_BYTES: usize = 250_000;
    let value = "v".repeat(STRING_BYTES);
    let free = CACHE_BYTES.saturating_sub(figure(cluster, "used_memory_dataset").await);
    let numbers = *written..*written + free / (STRING_BYTES + STRING_BYTES / 20);
    *written = numbers.end;
    let writes: Vec<_> =
        numbers.flat_map(|number| encode(&["SET", &format!("other{number}"), &value, "EX", "99999"])).collect();
    assert_eq!(send(cluster, &[writes]).await, [""; 0]);
}

/// Sends each example to a full cache, and returns what is wrong.
async fn faults_of_examples(nodes: u16) -> Vec<String> {
    let (_alone, cluster) = start(nodes, 1).await;
    // Only the strings that fill the cache have an expiry, so the keys of the examples stay.
    ask(&cluster, "CONFIG SET maxmemory-policy volatile-ttl").await;
    assert_eq!(send(&cluster, &[definitions()]).await, [""; 0]);
    set_key_limit(&cluster, CACHE_BYTES);
    let word = std::env::var("RINGKV_EXAMPLES").unwrap_or_default();
    let mut faults = Vec::new();
    let mut written = 0;
    // The key that the last example has left as it was made, and its scale.
    let mut intact = None;
    for example in examples().filter(|example| example.contains(&word)).map(answerable) {
        let scale = if stays_small(example) { 1 } else { SCALE };
        let scaled = |line: &str| encode(&scaled_words_of(line, 0, scale));
        let filling = fillings().find(|(key, _)| example.split(' ').skip(1).any(|word| word == *key));
        let key = filling.as_ref().map(|(key, _)| *key);
        let version = || key.and_then(|key| cluster.version_at(0, key));
        cluster.call_all(0, &["DEL new0", "SELECT 1", "DEL v"]).await;
        if let Some((_, lines)) = filling.filter(|(key, _)| intact != Some((*key, scale))) {
            let names: Vec<_> = fillings().map(|(key, _)| key).collect();
            ask(&cluster, &format!("DEL {}", names.join(" "))).await;
            set_key_limit(&cluster, usize::MAX / 4);
            for line in lines {
                assert_eq!(send(&cluster, &[scaled(line)]).await, [""; 0], "{line}");
            }
            set_key_limit(&cluster, CACHE_BYTES);
        }
        cluster.sleep_ms(110).await;
        fill_up(&cluster, &mut written).await;
        let version_before = version();
        let request = [scaled(example)];
        let (errors, cost) = measure(send(&cluster, &request)).await;
        let refusals = errors.iter().filter(|error| error.contains("OOM") || error.contains("NOQUORUM"));
        faults.extend(refusals.map(|error| format!("{example} gets {error:.20}")));
        if cost.peak > usize::from(nodes) * MARGIN + request[0].len() {
            faults.push(format!("{example} takes {} MiB", cost.peak >> 20));
        }
        if let Some(key) = key {
            intact = (version() == version_before).then_some((key, scale));
        }
    }
    faults
}

#[tokio::test(start_paused = true)]
async fn a_full_cache_answers_each_example_at_a_size_that_valkey_answers() {
    for nodes in [1, 3] {
        let faults = faults_of_examples(nodes).await;
        assert!(faults.is_empty(), "on {nodes} nodes:\n{}", faults.join("\n"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_of_large_writes_has_keys_evicted_beforehand() {
    let (_alone, cluster) = start(1, 1).await;
    ask(&cluster, "CONFIG SET maxmemory-policy allkeys-lru").await;
    set_key_limit(&cluster, CACHE_BYTES);
    fill_up(&cluster, &mut 0).await;
    let value = "v".repeat(MEGABYTE / 4);
    let reply = cluster.connect(0).transaction((0..40).map(|number| format!("SET new{number} {value}"))).await;
    assert_eq!(format!("{reply:?}").matches("OK").count(), 40, "{reply:?}");
    assert!(figure(&cluster, "used_memory_dataset").await >= CACHE_BYTES * 3 / 4);
}

#[tokio::test(start_paused = true)]
async fn the_tools_read_a_large_value_without_a_copy_at_any_node() {
    for nodes in [1, 3, 5] {
        let (_alone, cluster) = filled(nodes, "noeviction", || list("k")).await;
        let snapshot = ask(&cluster, "CAPTURE SNAPSHOT 500").await;
        let id = snapshot.lines().nth(2).unwrap();
        let page = requests(&[format!("CAPTURE READ {id} k")]);
        let (errors, cost) = measure(send(&cluster, &[page])).await;
        assert_eq!(errors, [""; 0], "{nodes} nodes");
        assert!(cost.peak < VALUE_BYTES / 2, "{nodes} nodes take {} bytes", cost.peak);
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_after_renames_loads_one_copy_of_the_value_at_a_time() {
    let (_alone, cluster) = start(1, 1).await;
    cluster.replace_directory(0, Some(SimulatedDirectory::default()));
    cluster.start(0);
    cluster.call_all(0, &list("first")).await;
    cluster.call_all(0, &["RENAME first second", "RENAME second first", "RENAME first third"]).await;
    let before = cluster.node(0);
    cluster.stop(0);
    let ((), cost) = measure(async { cluster.start(0) }).await;
    // The node from before has kept its memory, so none that it frees hides any that the new one takes.
    drop(before);
    assert_eq!(ask(&cluster, "LLEN third").await, format!(":{}", VALUE_BYTES / ELEMENT_BYTES));
    assert!(cost.peak < 2 * VALUE_BYTES, "{}", cost.peak);
}

/// Starts a cache that is full of strings, and returns how many these are.
async fn cache_of_strings(
    nodes: u16,
    policy: &str,
    string_bytes: usize,
    limit: usize,
) -> (MutexGuard<'static, ()>, Arc<TestCluster>, usize) {
    let (alone, cluster) = start(nodes, 1).await;
    ask(&cluster, &format!("CONFIG SET maxmemory-policy {policy}")).await;
    let count = limit / string_bytes;
    let value = "v".repeat(string_bytes);
    for first in (0..count).step_by(200) {
        let write = |number| encode(&["SET", &format!("old{number}"), &value, "EX", "99999"]);
        assert_eq!(send(&cluster, &[(first..count.min(first + 200)).flat_map(write).collect()]).await, [""; 0]);
        cluster.sleep_ms(1).await;
    }
    cluster.sleep_ms(1000).await;
    set_key_limit(&cluster, figure(&cluster, "used_memory_dataset").await + MEGABYTE / 4);
    cluster.sleep_ms(300).await;
    (alone, cluster, count)
}

#[tokio::test(start_paused = true)]
async fn a_script_has_as_much_evicted_as_it_writes_and_nothing_if_it_is_refused() {
    const STRING_BYTES: usize = 100_000;
    let script =
        "local value = string.rep('v', ARGV[2]) for n = 1, ARGV[1] do redis.call('SET', KEYS[1] .. n, value) end";
    let writes =
        |count: usize| [encode(&["EVAL", script, "1", "{new}", &count.to_string(), &STRING_BYTES.to_string()])];
    for nodes in [1, 3] {
        let (_alone, cluster, count) = cache_of_strings(nodes, "allkeys-lru", STRING_BYTES, 56 << 20).await;
        let errors = send(&cluster, &writes(2 * count)).await;
        assert!(matches!(&errors[..], [error] if error.starts_with("OOM")), "{nodes} nodes: {errors:?}");
        assert_eq!(key_count(&cluster).await, count, "{nodes} nodes");
        for other in [
            "for n = 1, 1200 do redis.call('SET', KEYS[1] .. n, value) redis.call('STRLEN', KEYS[1] .. n) end",
            // In paused time, only its many replies make this run slow, so that it reserves its memory.
            "redis.call('SET', KEYS[1], value) local all = {} for n = 1, 1200 do all[n] = redis.call('ECHO', value .. n) end",
        ] {
            let other = format!("local value = string.rep('v', {STRING_BYTES}) {other}");
            let errors = send(&cluster, &[encode(&["EVAL", &other, "1", "{new}"])]).await;
            assert!(matches!(&errors[..], [error] if error.starts_with("OOM")), "{nodes} nodes, {other}: {errors:?}");
            assert_eq!(key_count(&cluster).await, count, "{nodes} nodes: {other}");
        }
        // That is more than the allowance and a quarter of the limit.
        assert_eq!(send(&cluster, &writes(count * 3 / 5)).await, [""; 0], "{nodes} nodes");
        let left = key_count(&cluster).await;
        // A horizon frees a twentieth of the limit beyond what is needed, and the write has working memory.
        assert!((count * 17 / 20..count + 5).contains(&left), "{nodes} nodes: {left} of {count}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_value_has_about_its_size_evicted() {
    const STRING_BYTES: usize = 4000;
    const LIMIT: usize = 24 << 20;
    const LARGE_BYTES: usize = 3 << 20;
    for policy in ["allkeys-lru", "volatile-ttl"] {
        let (_alone, cluster, _) = cache_of_strings(3, policy, STRING_BYTES, LIMIT).await;
        for number in 0..4 {
            assert_eq!(ask(&cluster, &format!("SET large{number} {}", "v".repeat(LARGE_BYTES))).await, "+OK");
            cluster.sleep_ms(1000).await;
            let unused = figure(&cluster, "maxmemory_dataset").await - figure(&cluster, "used_memory_dataset").await;
            assert!(unused < LIMIT / 12, "{policy}, value {number}: {unused}");
        }
    }
}
