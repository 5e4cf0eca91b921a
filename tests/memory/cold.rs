//! Which commands read cold values, and whether they wait for these before they begin, and how much of them fits.

use std::sync::atomic::Ordering::Relaxed;

use ringkv::config::AppendFsync;

use crate::commands::send;
use crate::examples::{LIBRARY, SCRIPT, encode, examples, spec_of, words_of};
use crate::support::cluster::{Setup, TestCluster};
use crate::{ask, set_key_limit, start, start_with};

/// The keys of the examples, with values that are long enough for deltas.
const FILLING: [&str; 13] = [
    "SELECT 1",
    "DEL v",
    "SELECT 0",
    "DEL v h l s z p x j",
    "SET v ~~~~~",
    "HSET h huge ~~~~~ other 1",
    "RPUSH l ~ ~ ~",
    "SADD s 1~ 2~",
    "GEOADD z 13 52 1~ 14 52 2~",
    "PFADD p a",
    "XADD x 1-1 f ~~",
    "XGROUP CREATE x group 0",
    r#"JSON.SET j $ [{"text":"~~","list":[1,true]},{}]"#,
];

/// The loads at all nodes, and those in place.
fn reads(cluster: &TestCluster) -> [u64; 2] {
    let nodes: Vec<_> = cluster.indices().map(|node| cluster.node(node)).collect();
    let reads = nodes.iter().map(|node| node.replica().store.cold().reads());
    [reads.clone().map(|reads| reads.all.load(Relaxed)).sum(), reads.map(|reads| reads.in_place.load(Relaxed)).sum()]
}

/// The same for one request, while no value is loaded.
async fn reads_of(cluster: &TestCluster, request: Vec<u8>) -> [u64; 2] {
    let errors = send(cluster, &[FILLING.map(|line| encode(&words_of(line, 0))).concat()]).await;
    assert_eq!(errors, [""; 0]);
    cluster.sleep_ms(5).await;
    let before = reads(cluster);
    send(cluster, &[request]).await;
    cluster.sleep_ms(5).await;
    let after = reads(cluster);
    [after[0] - before[0], after[1] - before[1]]
}

#[tokio::test(start_paused = true)]
async fn named_values_are_loaded_beforehand_and_only_if_they_are_needed() {
    let mut faults = Vec::new();
    for (nodes, read_quorum) in [(1, 1), (3, 1), (3, 2), (5, 2)] {
        let (_alone, cluster) = start(nodes, read_quorum).await;
        set_key_limit(&cluster, 200 << 20);
        cluster.indices().for_each(|node| cluster.node(node).replica().store.cold().move_at_once());
        send(&cluster, &[encode(&["SCRIPT", "LOAD", SCRIPT]), encode(&["FUNCTION", "LOAD", LIBRARY])]).await;
        assert!(reads_of(&cluster, encode(&["GET", "v"])).await[0] > 0);
        let names_keys = |example: &&str| spec_of(example).keys_with_access(&words_of(example, 0)).next().is_some();
        for (number, example) in examples().filter(names_keys).enumerate() {
            let command = encode(&words_of(&example.replace(['{', '}'], "").replace("000000", ""), number));
            let transaction = [encode(&["MULTI"]), command.clone(), encode(&["EXEC"])].concat();
            for (form, request) in [("alone", command), ("in MULTI", transaction)] {
                if reads_of(&cluster, request).await[1] > 0 {
                    faults.push(format!("{nodes} nodes, R = {read_quorum}: {example} {form} reads in place"));
                }
            }
        }
        let everywhere = "SET v ~~, SET h a EX 99, SETEX v 99 a, MSET v a h a, DEL v, DEL l, DEL v h l s, UNLINK j, EXISTS v, \
            TTL v, TYPE v, STRLEN v, SCAN 0 COUNT 99999, KEYS *, DBSIZE";
        // A small collection travels whole, also if only its type is wanted.
        let at_replicas = ["EXISTS h l j", "TTL h", "TYPE x"].into_iter().filter(|_| nodes <= 3);
        let from_one_copy = ["SCAN 0 COUNT 99999 TYPE hash", "RANDOMKEY"].into_iter().filter(|_| read_quorum == 1);
        for example in everywhere.split(", ").chain(at_replicas).chain(from_one_copy) {
            if reads_of(&cluster, encode(&words_of(example, 0))).await[0] > 0 {
                faults.push(format!("{nodes} nodes, R = {read_quorum}: {example} reads"));
            }
        }
        cluster.indices().for_each(|node| cluster.crash(node));
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

#[tokio::test(start_paused = true)]
async fn a_pipeline_of_copies_stops_at_the_limit_of_cold_values() {
    let with_disks =
        |setup| Setup { disks: Some(AppendFsync::Always), maxmemory: 32 << 20, cold_bytes_max: 4 << 20, ..setup };
    let (_alone, cluster) = start_with(3, 1, with_disks).await;
    set_key_limit(&cluster, 4 << 20);
    assert_eq!(ask(&cluster, &format!("SET source {}", "v".repeat(1 << 20))).await, "+OK");
    let copies: Vec<_> = (0..40).map(|number| format!("COPY source copy{number}")).collect();
    let replies = cluster.connect(0).pipeline(&copies).await;
    let copied = replies.iter().filter(|reply| reply.as_deref() == Some(":1")).count();
    assert!((6..=9).contains(&copied), "{replies:?}");
}
