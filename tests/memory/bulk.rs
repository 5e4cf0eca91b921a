//! What applications do on purpose goes on working under a limit.

use ringkv::value::delta;

use crate::allocator::measure;
use crate::commands::send;
use crate::support::cluster::slot;
use crate::support::equality::difference;
use crate::{MARGIN, ask, figure, set_key_limit, start};

#[tokio::test(start_paused = true)]
async fn large_results_wait_for_the_eviction_of_a_full_cache() {
    for nodes in [1, 3] {
        let (_alone, cluster) = start(nodes, 1).await;
        ask(&cluster, "CONFIG SET maxmemory-policy allkeys-lru").await;
        set_key_limit(&cluster, 10 << 20);
        let writes: Vec<_> = (0..100).map(|number| format!("SETRANGE k{number} 999999 a")).collect();
        let (replies, cost) = measure(cluster.connect(0).pipeline(&writes)).await;
        assert_eq!(replies, vec![Some(":1000000".to_owned()); 100]);
        assert!(cost.peak < usize::from(nodes) * ((10 << 20) + MARGIN), "{nodes} nodes: {}", cost.peak);
    }
}

#[tokio::test(start_paused = true)]
async fn a_result_is_refused_for_a_replica_that_does_not_compute_it() {
    let (_alone, cluster) = start(5, 1).await;
    let key_where = |holds: fn(&[usize]) -> bool| {
        (0..1000).map(|number| format!("k{number}")).find(|key| holds(&cluster.replicas_of(key))).unwrap()
    };
    let (kept, elsewhere) = (key_where(|replicas| replicas[2] == 4), key_where(|replicas| !replicas.contains(&4)));
    cluster.node(4).local().memory.set_limit(1 << 20);
    cluster.sleep_ms(1000).await;
    assert!(ask(&cluster, &format!("SETBIT {kept} 100000000 1")).await.starts_with("-OOM"));
    assert_eq!(ask(&cluster, &format!("EXISTS {kept}")).await, ":0");
    assert_eq!(ask(&cluster, &format!("SETBIT {elsewhere} 100000000 1")).await, ":0");
}

#[tokio::test(start_paused = true)]
async fn a_result_that_differs_little_from_its_key_has_a_short_delta() {
    let (_alone, cluster) = start(3, 1).await;
    let members: Vec<_> = (0..3000).map(|number| format!("{number:0>100}")).collect();
    for command in
        ["SUNIONSTORE k all", "SDIFFSTORE k all none", "ZUNIONSTORE k 2 k all AGGREGATE MAX", "SORT all ALPHA STORE k"]
    {
        let (node, fill) = (cluster.node(0), format!("SADD all {}", members.join(" ")));
        let value =
            || node.replica().store.read(slot("k"), b"k", node.replica().wall.now(), |it| it.live()?.to_value());
        cluster.call_all(0, &["DEL k all", &fill, command]).await;
        let before = value().unwrap();
        cluster.call_all(0, &[&format!("SREM all {}", members[7]), "SADD all new", command]).await;
        let bytes = delta::diff(before.as_ref(), value().unwrap().as_ref()).unwrap();
        assert!(bytes.len() < 1000 && value() != Some(before), "{command}");
        cluster.sleep_ms(100).await;
        assert_eq!(difference(&cluster, &["k".to_owned()]), None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_of_many_listings_gets_those_that_fit() {
    let (_alone, cluster) = start(1, 1).await;
    let writes: Vec<_> = (0..500).map(|number| format!("SET {number:0>1000} a")).collect();
    cluster.connect(0).pipeline(&writes).await;
    set_key_limit(&cluster, 1 << 20);
    let request = format!("MULTI\r\n{}EXEC\r\n", "SCAN 0 COUNT 1000\r\n".repeat(200));
    let (errors, cost) = measure(send(&cluster, &[request.into()])).await;
    assert!(cost.peak < MARGIN, "{}", cost.peak);
    assert!((100..195).contains(&errors.len()) && errors[0].starts_with("OOM"), "{errors:?}");
}

#[tokio::test(start_paused = true)]
async fn a_pipeline_of_copies_on_five_nodes_gets_the_room_that_is_left_and_no_more() {
    const LIMIT: usize = 40 << 20;
    const ALLOWANCE: usize = 64 << 20;
    let members: Vec<_> = (0..200).map(|number| format!("{number:0>10000}")).collect();
    let copies: Vec<_> = (0..80).map(|number| format!("COPY s new{number}")).collect();
    for node in [0, 2] {
        let (_alone, cluster) = start(5, 1).await;
        // With the usual allowance, a series has room to become a large transaction.
        cluster.indices().for_each(|node| cluster.node(node).local().memory.set_allowance_min(ALLOWANCE));
        set_key_limit(&cluster, LIMIT);
        ask(&cluster, &format!("SADD s {}", members.join(" "))).await;
        cluster.sleep_ms(1000).await;
        cluster.connect(node).pipeline(&copies).await;
        cluster.sleep_ms(1000).await;
        let used = figure(&cluster, "used_memory_dataset").await;
        assert!((LIMIT..LIMIT + ALLOWANCE * 3 / 4).contains(&used), "at node {node}: {used}");
    }
}
