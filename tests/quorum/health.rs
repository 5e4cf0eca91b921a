//! What nodes know of each other's liveness and clocks.

use ringkv::config::AppendFsync;
use ringkv::peer::Health;

use super::*;

fn health(cluster: &TestCluster, from: usize, to: usize) -> Health {
    cluster.node(from).coordinator.peers.health(index(to))
}

/// A node that hangs keeps its connections. No request is sent to it, so only heartbeats can tell.
#[tokio::test(start_paused = true)]
async fn a_node_that_hangs_is_suspect_and_then_down_within_two_timeouts() {
    let cluster = three().start().await;
    let began = Instant::now();
    cluster.network.freeze(index(2));

    cluster.wait_until("it is suspect", |cluster| health(cluster, 0, 2) == Health::Suspect).await;
    assert!(cluster.is_linked(0, 2), "a suspect still counts");
    assert!(cluster.set(0, "k", "v").await.is_done(), "two others make the quorum");
    cluster.until_unlinked(2).await;

    assert!(began.elapsed() < 2 * cluster.config.request_timeout(), "{:?}", began.elapsed());
    assert_eq!((health(&cluster, 0, 2), health(&cluster, 0, 1)), (Health::Down, Health::Alive));
    cluster.network.thaw(index(2));
    cluster.until_linked().await;
    assert_eq!(health(&cluster, 0, 2), Health::Alive);
}

/// The first replica of the key hangs. A read through a node without a copy must not wait until that replica is found dead.
#[tokio::test(start_paused = true)]
async fn a_read_asks_a_living_replica_before_a_suspect() {
    let cluster = Setup::new(4, (3, 2, 1)).start().await;
    let key = cluster.key_on(&[0, 1, 2]);
    assert!(cluster.set(3, &key, "v").await.is_done());
    cluster.network.freeze(index(0));
    cluster.wait_until("it is suspect", |cluster| health(cluster, 3, 0) == Health::Suspect).await;
    let began = Instant::now();

    assert_eq!(cluster.get(3, &key).await, ClientReply::value("v"));

    assert_eq!(began.elapsed(), Duration::ZERO);
}

/// The `Hello` takes long and its reply no time, so half of that is taken for a clock offset, until a round trip is quick.
#[tokio::test(start_paused = true)]
async fn a_clock_is_measured_again_and_the_quickest_sample_believed() {
    let cluster = three().skews_ms(&[0, 5_000, -5_000]).build();
    cluster.network.set_delay(index(0), index(1), Duration::from_millis(100));
    cluster.indices().for_each(|node| cluster.start(node));
    cluster.until_in_sync().await;
    let offset =
        |cluster: &TestCluster, from: usize, to: usize| cluster.node(from).replica().clock_offset_ms(index(to));
    assert_eq!(offset(&cluster, 0, 1), 5_050);

    cluster.network.set_delay(index(0), index(1), Duration::ZERO);
    cluster.sleep_ms(1_500).await;

    assert_eq!([offset(&cluster, 0, 1), offset(&cluster, 0, 2), offset(&cluster, 2, 1)], [5_000, -5_000, 10_000]);
    let status = cluster.node(0).coordinator.peers.status(index(1)).unwrap();
    assert_eq!(status.clock_offset_ms, 5_000, "INFO shows the same");
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_hangs_at_one_replica_fails_no_request_of_the_others() {
    for appendfsync in [AppendFsync::Always, AppendFsync::EverySec] {
        for hanging in 0..3 {
            let cluster = Setup { disks: Some(appendfsync), ..three() }.start().await;
            cluster.set_disk_hangs(hanging, true);
            let mut count = 0;
            let mut while_slow = 0;
            while while_slow < 6 {
                count += 1;
                let node = (hanging + 1 + count % 2) % 3;
                assert!(cluster.set(node, "k", "v").await.is_done());
                assert_eq!(cluster.call(node, "INCR counter").await, ClientReply::value(&format!(":{count}")));
                while_slow += usize::from(!cluster.node(hanging).replica().is_disk_well());
                cluster.sleep_ms(100).await;
            }
            assert!(cluster.set(hanging, "k", "v").await.is_done(), "the others have the write");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn no_reply_goes_on_without_the_logs_of_a_quorum() {
    for hanging in [0, 1] {
        let cluster = Setup { disks: Some(AppendFsync::EverySec), ..three() }.start().await;
        cluster.isolate(2);
        cluster.until_unlinked(2).await;
        cluster.set_disk_hangs(hanging, true);
        assert!(!cluster.set(0, "k", "v").await.is_done(), "the disk of {hanging} hangs");
    }
}
