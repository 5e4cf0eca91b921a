//! Zones, times, the secret, `move_rate` and `maxmemory` in a running cluster.

use ringkv::config::{AppendFsync, MaxmemoryPolicy, Secret};
use ringkv::peer::HandshakeError;
use ringkv::topology::{ChangeOptions, NewMember};

use super::*;

fn join_with(node: usize, adapt: impl FnOnce(&mut NewMember)) -> ChangeRequest {
    let ChangeRequest::Join(mut member) = join(node, None) else { unreachable!() };
    adapt(&mut member);
    ChangeRequest::Join(member)
}

#[tokio::test(start_paused = true)]
async fn with_zones_a_whole_zone_may_fail() {
    let cluster = filled(4, (3, 2, 2)).await;
    assert!(cluster.request(0, &set("zone.node-1=a")).await.unwrap_err().contains("node-2 would have no zone"));
    let zones = set("zone.node-1=a zone.node-2=b zone.node-3=c zone.node-4=c");
    change_under_load(&cluster, "a b", [zones, join_with(4, |new| new.zone = Some("c".into())), join(5, Some(3))])
        .await;
    assert!(cluster.request(0, &join(6, None)).await.unwrap_err().contains("--zone"));
    for node in [2, 4, 5] {
        cluster.crash(node);
    }
    set_all(&cluster, 0, Some("w")).await;
}

#[tokio::test(start_paused = true)]
async fn times_change_under_load_and_a_restarted_node_learns_them() {
    let cluster = filled(3, (3, 3, 2)).await;
    for timeout_ms in [4000, 80] {
        change_under_load(&cluster, "a b", [set(&format!("request_timeout_ms={timeout_ms} hint_ttl_ms=5000"))]).await;
        assert!(cluster.delete(0, "counter").await.is_done());
        cluster.start(1);
        cluster.until_in_sync().await;
        assert_eq!(cluster.node(1).replica().config.hint_ttl_ms, 5000);
        cluster.isolate(2);
        let began = cluster.elapsed_ms();
        cluster.wait_until("the link is down", |cluster| !cluster.is_linked(1, 2)).await;
        let waited = cluster.elapsed_ms() - began;
        assert!((timeout_ms / 2..2 * timeout_ms).contains(&waited), "{waited} ms");
        cluster.network.heal_all();
        cluster.until_in_sync().await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_secret_changes_although_nodes_restart() {
    let cluster = Setup { disks: Some(AppendFsync::Always), ..three() }.start().await;
    for secret in ["first-secret", "second-secret"].map(|text| Secret::new(text.to_owned())) {
        let (former, request) = (cluster.node(1).local().hello(), set(&format!("secret={}", secret.reveal())));
        cluster.request(0, &request).await.unwrap();
        assert!(!serde_json::to_string(&*cluster.state()).unwrap().contains(secret.reveal()));
        // Node 2 misses the switch, and comes back with the former secret.
        cluster.network.set_delay(index(2), index(0), Duration::from_millis(5));
        (0..2).for_each(|node| cluster.network.set_delay(index(node), index(2), Duration::from_millis(10)));
        cluster.wait_until("the switch", |cluster| cluster.state().change.is_none()).await;
        assert_ne!(cluster.node(2).replica().config.secret.as_ref(), Some(&secret));
        cluster.start(2);
        cluster.until_stable().await;
        cluster.start(1);
        cluster.until_in_sync().await;
        assert!(cluster.indices().all(|node| cluster.node(node).replica().config.secret.as_ref() == Some(&secret)));
        assert_eq!(cluster.node(0).local().handshake(&former).err(), Some(HandshakeError::Secret));
    }
    cluster.request(0, &set("secret=third")).await.unwrap();
    cluster.change(ChangeRequest::Cancel).await;
    assert_eq!(cluster.node(1).local().hello().secret.unwrap(), b"second-secret");
}

#[tokio::test(start_paused = true)]
async fn copies_keep_to_the_rate_which_can_be_raised_meanwhile() {
    let cluster = filled(3, (3, 2, 1)).await;
    let value = "v".repeat(1000);
    cluster.batch(0, (0..3000).map(|number| write(&format!("n{number}"), Some(&value))).collect()).await;
    cluster.request(0, &set("move_rate=100kb")).await.unwrap();
    cluster.request(0, &join(3, Some(2))).await.unwrap();
    cluster.sleep_ms(6000).await;
    let copied = cluster.node(3).replica().store.counts().keys;
    assert!((500..620).contains(&copied), "{copied}");
    let line = cluster.progress(1).await;
    let before =
        |unit| line.split_once(unit).expect(&line).0.rsplit([' ', '(']).next().unwrap().parse::<u32>().unwrap();
    assert!(
        (15..25).contains(&before(" %"))
            && (85..110).contains(&before(" keys/s"))
            && (20..35).contains(&before(" s left")),
        "{line}"
    );
    let began = cluster.state().change_began();
    cluster.request(0, &set("move_rate=1gb")).await.unwrap();
    assert_eq!(cluster.state().change_began(), began);
    cluster.sleep_ms(200).await;
    assert_eq!((cluster.state().change_began(), cluster.node(3).replica().store.counts().keys), (None, 3040));
}

#[tokio::test(start_paused = true)]
async fn a_full_cluster_can_grow() {
    let (cluster, value) = (filled(5, (3, 2, 1)).await, "v".repeat(10_000));
    set_all(&cluster, 0, Some(&value)).await;
    (0..5).for_each(|node| cluster.node(node).local().memory.set_limit(100 << 10));
    cluster.sleep_ms(500).await;
    assert!(cluster.node(0).local().memory.is_full());
    cluster.change(join(5, None)).await;
    assert_placed(&cluster, Some(&value));
}

#[tokio::test(start_paused = true)]
async fn a_cache_shrinks_by_evicting_and_any_other_cluster_reports_the_refusal() {
    let cluster = filled(4, (3, 2, 1)).await;
    set_all(&cluster, 0, Some(&"v".repeat(10_000))).await;
    let configure =
        |policy| (0..4).for_each(|node| cluster.node(node).local().memory.configure(Some(380 << 10), Some(policy)));
    let refusal = || cluster.node(0).local().membership.refusal();
    // No key has an expiry.
    configure(MaxmemoryPolicy::VolatileLru);
    assert_eq!(cluster.request(0, &leave(3)).await.err(), refusal());
    assert!(refusal().is_some());
    configure(MaxmemoryPolicy::AllKeysLru);
    cluster.change(leave(3)).await;
    assert_eq!(refusal(), None);
    cluster.sleep_ms(2000).await;
    assert!(cluster.node(1).replica().store.used_bytes() <= 380 << 10);
}

#[tokio::test(start_paused = true)]
async fn a_new_member_needs_room_only_for_its_keys() {
    let cluster = filled(3, (3, 2, 1)).await;
    cluster.node(0).local().memory.set_limit(1 << 20);
    set_all(&cluster, 0, Some(&"v".repeat(10_000))).await;
    let key_bytes = cluster.node(0).replica().store.used_bytes() as u64;
    let replacement = join_with(3, |new| {
        new.replaces = Some("node-3".to_owned());
        new.maxmemory = key_bytes + key_bytes / 100;
    });
    assert_eq!(cluster.request(0, &replacement).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_change_that_takes_a_node_above_its_maxmemory_needs_anyway() {
    let (cluster, value) = (filled(4, (3, 2, 1)).await, "v".repeat(10_000));
    set_all(&cluster, 0, Some(&value)).await;
    let refusal = cluster.request(0, &join_with(4, |new| new.maxmemory = 100 << 10)).await.unwrap_err();
    assert!(refusal.starts_with("OOM node-5 would go from 0.0 KiB to 2"), "{refusal}");
    cluster.node(1).local().memory.set_limit(380 << 10);
    for request in [leave(3), set("replication_factor=4")] {
        let refusal = cluster.request(0, &request).await.unwrap_err();
        assert!(refusal.contains(" to 412.") && refusal.contains("above its maxmemory of 380.0 KiB"), "{refusal}");
    }
    assert_eq!(cluster.state().epoch, 0);
    cluster.request_with(0, &leave(3), ChangeOptions { is_forced: true, drain_seconds: None }).await.unwrap();
    cluster.until_stable().await;
    assert_placed(&cluster, Some(&value));
    assert_eq!(cluster.node(1).replica().store.used_bytes() >> 10, 400);
    cluster.change(join_with(4, |new| new.maxmemory = 500 << 10)).await;
}
