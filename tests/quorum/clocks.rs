//! Wrong clocks, and processes that start with an older clock than the one before.

use ringkv::coordinator::{Operation, OperationKind};
use ringkv::record::Record;
use ringkv::replica::ClockState;

use super::*;
use crate::support::cluster::EPOCH_MS;

/// Plain last-write-wins stores lose the later of two acknowledged writes if it comes from the slower clock.
#[tokio::test(start_paused = true)]
async fn the_write_acknowledged_last_wins_however_far_clocks_are_apart_within_the_limit() {
    let cluster = three().skews_ms(&[0, 30_000, -29_000]).start().await;
    for (number, order) in [[0, 1, 2], [1, 0, 2], [1, 2, 0], [2, 1, 0], [0, 2, 1], [2, 0, 1]].iter().enumerate() {
        let key = format!("k{number}");
        for writer in order {
            assert!(cluster.set(*writer, &key, &format!("by {writer}")).await.is_done());
            for reader in cluster.indices() {
                assert_eq!(cluster.get(reader, &key).await, ClientReply::value(&format!("by {writer}")));
            }
        }
    }
}

fn clock_state(cluster: &TestCluster, node: usize) -> ClockState {
    cluster.node(node).replica().clock_status().state
}

/// Writes a key that expires after `lasts`.
async fn set_for(cluster: &TestCluster, node: usize, key: &str, lasts: Duration) -> ClientReply {
    let expires_at = Some(cluster.node(node).replica().wall.now().after(lasts));
    let kind = OperationKind::Write { value: Some("v".into()), expires_at };
    cluster.batch(node, vec![Operation { kind, ..write(key, None) }]).await.remove(0)
}

async fn assert_all_show(cluster: &TestCluster, key: &str, reply: &ClientReply) {
    for node in cluster.indices() {
        assert_eq!(cluster.get(node, key).await, *reply, "{key} at {node}");
    }
}

fn set_clocks(cluster: &TestCluster, skew_ms: i64) {
    cluster.indices().for_each(|node| cluster.set_skew_ms(node, skew_ms));
}

#[tokio::test(start_paused = true)]
async fn a_node_whose_clock_is_wrong_goes_by_those_of_the_others() {
    for skew_ms in [HOUR_MS, -HOUR_MS, 50 * 365 * 24 * HOUR_MS, -EPOCH_MS] {
        let cluster = three().skews_ms(&[skew_ms, 0, 20]).start().await;
        let (ours, theirs) = (cluster.node(0).replica().wall.now().0, cluster.node(1).replica().wall.now().0);
        assert!(ours.abs_diff(theirs) <= 20, "{skew_ms}: {ours} {theirs}");
        for node in cluster.indices() {
            assert!(set_for(&cluster, node, "k", Duration::from_secs(10)).await.is_done(), "{skew_ms} at {node}");
            assert_all_show(&cluster, "k", &ClientReply::value("v")).await;
            assert_eq!(cluster.call(node, "APPEND k w").await, ClientReply::value(":2"));
        }
        let status = cluster.node(0).replica().clock_status();
        assert_eq!((status.state, clock_state(&cluster, 1)), (ClockState::Off, ClockState::Right));
        assert!((status.off_by_ms - skew_ms).abs() <= 20, "{skew_ms}: {status:?}");

        cluster.set_skew_ms(0, 0);
        cluster.sleep_ms(1_100).await;
        assert_eq!(clock_state(&cluster, 0), ClockState::Right);
    }
}

/// Three nodes that correct their clocks as real ones do.
fn three_correcting() -> Setup {
    Setup { keeps_skews: false, ..Setup::new(3, (3, 2, 2)) }
}

/// Asserts that a lock which is taken at `first` is refused at `second` until it has nearly expired.
async fn assert_one_holder(cluster: &TestCluster, first: usize, second: usize) {
    let take = format!("SET lock:{first}:{second} v NX PX 1000");
    assert_eq!(cluster.call(first, &take).await, ClientReply::value("+OK"));
    cluster.sleep_ms(900).await;
    assert_eq!(cluster.call(second, &take).await, ClientReply::nil(), "at {first} and {second}");
    cluster.sleep_ms(200).await;
    assert_eq!(cluster.call(second, &take).await, ClientReply::value("+OK"), "at {first} and {second}");
}

#[tokio::test(start_paused = true)]
async fn clocks_that_differ_by_seconds_give_no_lock_two_holders() {
    for skews_ms in [[0, 0, 40_000], [0, 0, -40_000], [0, 0, 600], [0, 2_000, -3_000]] {
        let cluster = three_correcting().skews_ms(&skews_ms).start().await;
        for (first, second) in [(0, 2), (2, 0), (1, 2), (2, 1)] {
            assert_one_holder(&cluster, first, second).await;
        }
        assert_eq!((clock_state(&cluster, 0), clock_state(&cluster, 2)), (ClockState::Right, ClockState::Off));
    }
}

#[tokio::test(start_paused = true)]
async fn the_time_stays_while_a_node_with_a_right_clock_is_away() {
    let cluster = three_correcting().skews_ms(&[0, 0, -40_000]).start().await;
    cluster.crash(1);
    cluster.sleep_ms(90_000).await;
    assert_eq!((clock_state(&cluster, 0), clock_state(&cluster, 2)), (ClockState::Right, ClockState::Off));
    assert_one_holder(&cluster, 2, 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_slow_link_corrects_no_steady_clock() {
    let cluster = three_correcting().with(|config| config.request_timeout_ms = 2_000).skews_ms(&[0, 20, -20]).build();
    cluster.delay(0, &[1, 2], 900);
    cluster.indices().for_each(|node| cluster.start(node));
    for _ in 0..50 {
        cluster.sleep_ms(100).await;
        assert!(cluster.indices().all(|node| clock_state(&cluster, node) == ClockState::Right));
    }
}

/// The janitor deletes what has expired. By a clock that is wrong for a moment that would be everything.
#[tokio::test(start_paused = true)]
async fn a_clock_that_jumps_ahead_expires_no_key() {
    let cluster = three().start().await;
    cluster.sleep_ms(1_100).await;
    assert!(set_for(&cluster, 1, "k", Duration::from_mins(1)).await.is_done());
    cluster.set_skew_ms(0, 24 * HOUR_MS);
    for _ in 0..50 {
        assert_eq!(cluster.get(0, "k").await, ClientReply::value("v"));
        cluster.sleep_ms(100).await;
    }
    cluster.set_skew_ms(0, 0);
    assert_all_show(&cluster, "k", &ClientReply::value("v")).await;
    cluster.sleep_ms(56_000).await;
    assert_all_show(&cluster, "k", &ClientReply::nil()).await;
}

/// All clocks were ahead, which no node could notice: what was written then has versions in the future. Those keys stay and can
/// be written to, even after each node has restarted once.
#[tokio::test(start_paused = true)]
async fn what_was_written_while_all_clocks_were_ahead_is_kept_through_restarts() {
    let cluster = three().start().await;
    assert!(cluster.set(0, "before", "v").await.is_done());
    set_clocks(&cluster, 24 * HOUR_MS);
    cluster.sleep_ms(2_000).await;
    for node in cluster.indices() {
        assert!(cluster.set(node, &format!("ahead-{node}"), "v").await.is_done());
    }
    assert!(cluster.set(0, "gone", "v").await.is_done());
    assert!(cluster.delete(1, "gone").await.is_done());
    set_clocks(&cluster, 0);
    cluster.sleep_ms(2_000).await;
    for node in cluster.indices() {
        assert!(cluster.set(node, "after", &format!("by {node}")).await.is_done(), "{node}");
        assert_eq!(cluster.call(node, "APPEND ahead-0 w").await, ClientReply::value(&format!(":{}", node + 2)));
    }
    for node in cluster.indices() {
        cluster.start(node);
        cluster.until_in_sync().await;
        assert_eq!(clock_state(&cluster, node), ClockState::Right);
    }
    let expected = [("before", "v"), ("ahead-0", "vwww"), ("ahead-1", "v"), ("ahead-2", "v"), ("after", "by 2")];
    for (key, value) in expected {
        assert_all_show(&cluster, key, &ClientReply::value(value)).await;
    }
    assert_all_show(&cluster, "gone", &ClientReply::nil()).await;
    assert!(cluster.flush(1).await.is_done());
    assert_all_show(&cluster, "ahead-1", &ClientReply::nil()).await;
    assert!(cluster.set(2, "ahead-1", "again").await.is_done());
}

/// Two nodes have no majority. Whichever clock is set, both keep the time on which they agreed.
#[tokio::test(start_paused = true)]
async fn of_two_nodes_that_agreed_none_follows_a_clock_that_is_set() {
    let cluster = Setup::new(2, (2, 2, 1)).start().await;
    cluster.sleep_ms(1_100).await;
    assert!(set_for(&cluster, 1, "k", Duration::from_mins(10)).await.is_done());
    for (node, skew_ms) in [(0, HOUR_MS), (0, 0), (1, -HOUR_MS), (1, HOUR_MS)] {
        cluster.set_skew_ms(node, skew_ms);
        cluster.sleep_ms(3_000).await;
        assert_eq!(clock_state(&cluster, node) == ClockState::Off, skew_ms != 0);
        assert_all_show(&cluster, "k", &ClientReply::value("v")).await;
        assert!(cluster.set(node, "other", "v").await.is_done());
    }
    // A node that restarts has no other time than that of its machine.
    cluster.start(1);
    cluster.until_in_sync().await;
    cluster.sleep_ms(6_000).await;
    assert_eq!(clock_state(&cluster, 1), ClockState::Disputed);
    assert!(cluster.set(1, "other", "w").await.is_done());
}

/// All clocks were an hour slow. Then this one is set right, while no other node is up.
#[tokio::test(start_paused = true)]
async fn a_node_without_peers_goes_by_its_own_clock_again() {
    let cluster = three().skews_ms(&[-HOUR_MS; 3]).start().await;
    cluster.sleep_ms(1_100).await;
    cluster.crash(1);
    cluster.crash(2);
    cluster.set_skew_ms(0, 0);
    let behind_ms = || {
        let replica = &cluster.node(0).coordinator.replica;
        replica.wall.system_now().0 - replica.wall.now().0
    };
    cluster.sleep_ms(50_000).await;
    assert_eq!((clock_state(&cluster, 0), behind_ms()), (ClockState::Off, 3_600_000), "they may merely be restarting");
    cluster.sleep_ms(15_000).await;
    let status = cluster.node(0).replica().clock_status();
    assert_eq!((status.state, status.off_by_ms, behind_ms()), (ClockState::Right, 0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_wrong_clock_does_no_harm_while_the_others_restart_one_by_one_or_at_once() {
    let cluster = three().skews_ms(&[0, 0, HOUR_MS]).start().await;
    cluster.sleep_ms(1_100).await;
    assert!(set_for(&cluster, 2, "k", Duration::from_mins(10)).await.is_done());
    for restarting in [&[0][..], &[1], &[0, 1]] {
        for &node in restarting {
            cluster.crash(node);
        }
        for _ in 0..40 {
            assert_eq!((clock_state(&cluster, 2), cluster.value_at(2, "k").as_deref()), (ClockState::Off, Some("v")));
            cluster.sleep_ms(1_000).await;
        }
        for &node in restarting {
            cluster.start(node);
        }
        cluster.until_in_sync().await;
        cluster.sleep_ms(1_100).await;
    }
    assert_all_show(&cluster, "k", &ClientReply::value("v")).await;
}

/// One of two nodes starts with a wrong clock, by which a value that it copies has expired.
#[tokio::test(start_paused = true)]
async fn what_has_expired_by_a_wrong_clock_alone_comes_back() {
    let cluster = Setup::new(2, (2, 2, 1)).start().await;
    assert!(set_for(&cluster, 0, "k", Duration::from_mins(1)).await.is_done());
    cluster.set_skew_ms(1, HOUR_MS);
    cluster.start(1);
    cluster.until_in_sync().await;
    cluster.sleep_ms(6_000).await;
    assert_eq!((clock_state(&cluster, 1), cluster.value_at(1, "k")), (ClockState::Disputed, None));
    cluster.set_skew_ms(1, 0);
    cluster.sleep_ms(15_000).await;
    assert_eq!(cluster.value_at(1, "k").as_deref(), Some("v"));
    cluster.sleep_ms(45_000).await;
    assert_all_show(&cluster, "k", &ClientReply::nil()).await;
}

/// Updates wait for the flush marker once a flush has read the clocks, but not for ever if its coordinator is dead.
#[tokio::test(start_paused = true)]
async fn an_abandoned_flush_stays_abandoned_when_the_clocks_are_set_back() {
    let cluster = three().start().await;
    cluster.sleep_ms(1_100).await;
    for node in cluster.indices() {
        cluster.ask(2, node, PeerRequest::PausePromises);
    }
    cluster.sleep_ms(2_000).await;
    assert_eq!(cluster.call(0, "APPEND k v").await, ClientReply::value(":1"));
    set_clocks(&cluster, -HOUR_MS);
    for length in 2..100 {
        assert_eq!(cluster.call(0, "APPEND k v").await, ClientReply::value(&format!(":{length}")));
        cluster.sleep_ms(30).await;
    }
}

/// A node's clock was set back while it was down. The new process must not use an earlier incarnation.
#[tokio::test(start_paused = true)]
async fn a_process_that_starts_with_an_older_clock_gets_an_incarnation_above_the_former_one() {
    let cluster = three().start().await;
    assert!(cluster.set(1, "k", "before").await.is_done());
    let former = cluster.node(1).replica().incarnation();
    cluster.set_skew_ms(1, -50_000);
    cluster.start(1);
    cluster.until_in_sync().await;

    assert!(cluster.node(1).replica().incarnation() > former);
    assert!(cluster.set(1, "k", "after").await.is_done());
    assert_eq!(cluster.get(0, "k").await, ClientReply::value("after"));
}

#[tokio::test(start_paused = true)]
async fn a_process_keeps_its_incarnation_when_no_peer_remembers_another() {
    let cluster = three().start().await;
    for node in cluster.indices() {
        let replica = cluster.node(node).coordinator.replica.clone();
        assert_eq!(replica.incarnation().get(), replica.wall.now().0 - cluster.elapsed_ms());
    }
}

/// The process restarted within the same millisecond, or its clock was set back to exactly then.
#[tokio::test(start_paused = true)]
async fn a_process_that_starts_with_the_incarnation_of_the_former_one_gets_another() {
    let cluster = three().start().await;
    let former = cluster.node(1).replica().incarnation();
    let began = cluster.node(1).replica().wall.now().0 - former.get();
    cluster.set_skew_ms(1, -i64::try_from(began).expect("a moment"));
    cluster.start(1);
    assert_eq!(cluster.node(1).replica().incarnation(), former);
    cluster.until_in_sync().await;

    assert!(cluster.node(1).replica().incarnation() > former);
}

/// Peers remember the highest incarnation of a node, and its next process has to exceed that.
#[tokio::test(start_paused = true)]
async fn an_absurd_incarnation_is_refused_and_locks_no_node_out() {
    let cluster = three().start().await;
    let absurd = Incarnation::new(u64::MAX);
    let hello = Hello { incarnation: absurd, ..cluster.node(1).local().hello() };

    let refusal = cluster.node(0).local().handshake(&hello).unwrap_err();

    assert!(refusal.to_string().contains("node-2") && refusal.to_string().contains("years ahead"), "{refusal}");
    cluster.start(1);
    cluster.until_in_sync().await;
    assert!(cluster.node(1).replica().incarnation() < absurd);
}

/// One replica holds a version from a clock ahead, another one is dead. The refused write moves the coordinator's clock, is
/// reverted, and succeeds with its next version.
#[tokio::test(start_paused = true)]
async fn a_coordinator_follows_the_version_for_which_its_write_was_refused() {
    let cluster = three().start().await;
    let ahead =
        cluster.node(2).replica().clock.tick(cluster.node(2).replica().wall.now().after(Duration::from_secs(30)));
    let version = Version::new(ahead, index(2), cluster.node(2).replica().incarnation());
    let request = PeerRequest::Write { record: Record::new(b"k", Some(b"ahead"), None), version };
    cluster.ask(2, 0, request);
    cluster.crash(2);
    cluster.wait_until("node 1 misses node 2", |cluster| !cluster.is_linked(1, 2)).await;

    assert!(cluster.set(1, "k", "v").await.is_done());
    assert_eq!(cluster.get(1, "k").await, ClientReply::value("v"));
    assert!(next_version(&cluster, 1) > version);
}

/// Two replicas hold a version further ahead than the clock of the third node may follow. Its
/// refusals, as a replica and as a coordinator, name both clocks.
#[tokio::test(start_paused = true)]
async fn a_coordinator_refuses_to_follow_a_clock_too_far_ahead_and_names_both() {
    let cluster = three().skews_ms(&[0, -20_000, 0]).start().await;
    let right = cluster.node(0).replica().wall.now();
    let ahead = cluster.node(0).replica().clock.tick(right.after(AHEAD_MAX));
    let version = Version::new(ahead, index(0), cluster.node(0).replica().incarnation());
    for node in [0, 2] {
        let write = PeerRequest::Write { record: Record::new(b"k", Some(b"ahead"), None), version };
        assert_eq!(cluster.ask(0, node, write), encoded(&PeerReply::Ok));
    }
    let slow = cluster.node(1).replica().wall.now();

    // As a replica.
    let write = PeerRequest::Write { record: Record::new(b"k", Some(b"ahead"), None), version };
    let refusal = String::from_utf8(cluster.ask(0, 1, write)).unwrap();
    assert!(refusal.starts_with("-DRIFT ") && refusal.contains(&slow.to_string()), "{refusal}");
    assert!(refusal.contains(&ahead.wall().to_string()), "{refusal}");

    // As a coordinator, whose write the others refuse as older than what they hold.
    let reply = cluster.set(1, "k", "behind").await;
    let (ClientReply::Reverted(words) | ClientReply::Indeterminate(words)) = reply else { panic!("{reply:?}") };
    assert!(words.contains(&ahead.wall().to_string()) && words.contains(&slow.to_string()), "{words}");
    assert!(cluster.node(1).replica().clock.last().wall() <= right, "it did not follow");
}
