//! Fixed scenarios for the rules by which plain requests, updates and transactions share keys.

use std::sync::Arc;

use ringkv::mutation::Mutation;
use ringkv::peer::{PeerRequest, TransactionRequest};

use crate::support::cluster::transfers::{ENQUEUE, read_and_write, script, update_of};
use crate::support::cluster::{ClientReply, Setup, TestCluster, index};

/// The scenario that fails if this rule is broken.
pub(crate) fn scenario_of(mutation: Mutation) -> Option<fn()> {
    match mutation {
        Mutation::AckIsNotDeferred | Mutation::DeferredWriteIsRead => {
            Some(a_write_is_neither_acknowledged_nor_read_before_the_transaction_that_it_follows)
        }
        Mutation::SyncingNodeReadsUndecided => Some(a_node_that_catches_up_does_not_read_such_a_write_either),
        Mutation::ReadKeyMayBeNewer => Some(a_slow_transaction_shows_no_later_write_without_an_earlier_one),
        Mutation::AdoptedWriteIsRepeated => Some(a_write_that_an_update_has_adopted_is_acknowledged),

        Mutation::AdoptedWriteIsStale => Some(a_slow_write_that_was_adopted_and_overwritten_is_not_repeated),
        Mutation::PredictionIsNotConfirmed => Some(a_group_that_was_computed_on_an_old_copy_is_computed_again),
        Mutation::WatchMissesEarlierMember => Some(a_watch_sees_the_change_of_an_earlier_member_of_its_group),
        Mutation::OverdueKeyIsRead => Some(a_key_that_was_left_out_does_not_show_its_old_value),
        Mutation::ReleasedWritesStayRecorded => Some(a_released_key_is_not_written_again_when_the_others_return),
        _ => None,
    }
}

/// Node 0 has read `stop`, and its write of `count` is slow, when `stop` is set. Whoever has set it or read it reads `count`.
#[tokio::test(start_paused = true)]
async fn a_write_is_neither_acknowledged_nor_read_before_the_transaction_that_it_follows() {
    let cluster = Setup::new(3, (3, 2, 2)).with_two_rounds().start().await;
    let (stop, count) = (cluster.key_on(&[1, 2, 0]), cluster.key_on(&[2, 1, 0]));
    cluster.delay(0, &[1, 2], 15);
    let transaction = read_and_write(2, "1", &format!("{stop} {count}!"));
    let set = async {
        cluster.sleep_ms(18).await;
        assert!(cluster.set(1, &stop, "1").await.is_done());
        cluster.get(1, &count).await
    };
    // One of these two has its reads checked by the other, and not by node 0.
    let read = async |node| {
        cluster.sleep_ms(20).await;
        assert_eq!(cluster.get(node, &stop).await, ClientReply::value("1"));
        cluster.get(node, &count).await
    };
    let replies: [ClientReply; 4] = tokio::join!(cluster.call(0, &transaction), set, read(1), read(2)).into();
    assert_eq!(replies, ["- -", "1", "1", "1"].map(ClientReply::value));
}

/// The same, but the reader's node has just restarted. For its catch-up it is sent records that others are not.
#[tokio::test(start_paused = true)]
async fn a_node_that_catches_up_does_not_read_such_a_write_either() {
    let setup = Setup::new(4, (3, 2, 2)).with(|config| config.request_timeout_ms = 1000).with_two_rounds();
    let cluster = setup.start().await;
    let (stop, count) = (cluster.key_on(&[1, 2, 0]), cluster.key_on(&[2, 1, 0]));
    assert!(cluster.set(3, &cluster.key_kept_by(&[1, 2, 3]), "kept").await.is_done());
    cluster.start(3);
    cluster.until_linked().await;
    cluster.delay(0, &[1, 2], 15);
    let transaction = read_and_write(2, "1", &format!("{stop} {count}!"));
    let set = async {
        cluster.sleep_ms(18).await;
        assert!(cluster.set(1, &stop, "1").await.is_done());
    };
    let read = async {
        cluster.sleep_ms(20).await;
        assert!(cluster.is_syncing(3));
        assert_eq!(cluster.get(3, &stop).await, ClientReply::value("1"));
        cluster.get(1, &count).await
    };
    let (found, (), counted) = tokio::join!(cluster.call(0, &transaction), set, read);
    assert_eq!([found, counted], ["- -", "1"].map(ClientReply::value));
}

/// A transaction has read one key, and is settled while it waits for the other. Then both are set, in that order.
#[tokio::test(start_paused = true)]
async fn a_slow_transaction_shows_no_later_write_without_an_earlier_one() {
    let cluster = Setup::new(6, (3, 2, 2)).with(|config| config.virtual_nodes = 64).start().await;
    let (near, far) = (cluster.key_kept_by(&[0, 1, 2]), cluster.key_kept_by(&[3, 4, 5]));
    // Else node 1 would leave the settling to node 0.
    cluster.network.cut(index(1), index(0));
    cluster.wait_until("the link is down", |_| !cluster.is_linked(1, 0) && !cluster.is_linked(0, 1)).await;
    cluster.delay(0, &[3, 4, 5], 90);
    let transaction = read_and_write(2, "-", &format!("{near} {far}"));
    let (found, ()) = tokio::join!(cluster.call(0, &transaction), async {
        cluster.sleep_ms(20).await;
        let (_, _, keys) = cluster.node(2).replica().store.undecided_transactions().remove(0);
        let keys = keys.iter().map(|key| &key[..]).collect();
        cluster.deliver(2, 1, PeerRequest::Transaction(TransactionRequest::Settle { keys }));
        cluster
            .wait_until("it is settled", |_| cluster.node(2).replica().store.undecided_transactions().is_empty())
            .await;
        assert!(cluster.set(2, &near, "1").await.is_done() && cluster.set(2, &far, "1").await.is_done());
        assert!((3..6).all(|node| cluster.value_at(node, &far).is_some()));
    });
    assert_eq!(found, ClientReply::value("1 1"));
}

/// A SET is on its coordinator alone and is read there, and an APPEND that has the other replicas' promises builds on it.
#[tokio::test(start_paused = true)]
async fn a_write_that_an_update_has_adopted_is_acknowledged() {
    let cluster = Setup::new(3, (3, 2, 1)).with_two_rounds().start().await;
    let key = cluster.key_on(&[1, 2, 0]);
    cluster.delay(0, &[1, 2], 20);
    cluster.delay(2, &[1], 40);
    let (set, appended) = tokio::join!(cluster.set(0, &key, "v"), async {
        cluster.sleep_ms(5).await;
        assert_eq!(cluster.get(0, &key).await, ClientReply::value("v"));
        cluster.call(1, &format!("APPEND {key} x")).await
    });
    assert!(set.is_done() && appended == ClientReply::value(":2"), "{set:?}, {appended:?}");
    cluster.sleep_ms(100).await;
    assert_eq!(cluster.value_at(0, &key).as_deref(), Some("vx"));
}

/// The same, but the APPEND learns of the SET only when that is being decided.
#[tokio::test(start_paused = true)]
async fn a_write_that_is_repeated_is_not_adopted_as_well() {
    let cluster = Setup::new(4, (3, 2, 1)).with_two_rounds().start().await;
    let key = cluster.key_on(&[1, 2, 0]);
    cluster.delay(3, &[1, 2], 10);
    cluster.delay(0, &[1], 70);
    cluster.delay(2, &[1], 80);
    let (set, appended) = tokio::join!(cluster.set(3, &key, "v"), async {
        cluster.sleep_ms(3).await;
        assert_eq!(cluster.get(0, &key).await, ClientReply::value("v"));
        cluster.call(1, &format!("APPEND {key} x")).await
    });
    assert!(set.is_done(), "{set:?}");
    cluster.sleep_ms(200).await;
    let end = (appended, cluster.value_at(0, &key).unwrap());
    assert!(
        [(":1", "v"), (":2", "vx")].map(|(length, value)| (ClientReply::value(length), value.into())).contains(&end),
        "{end:?}"
    );
}

/// A SET has reached one replica when an APPEND reads it there, and a second SET reaches the others before either of them.
#[tokio::test(start_paused = true)]
async fn a_slow_write_that_was_adopted_and_overwritten_is_not_repeated() {
    let cluster = Setup::new(4, (3, 2, 1)).with_two_rounds().start().await;
    let key = cluster.key_on(&[1, 2, 0]);
    let append = format!("APPEND {key} x");
    cluster.delay(3, &[1, 2], 50);
    cluster.delay(0, &[1], 10);
    cluster.delay(2, &[1], 20);
    let appended = async {
        cluster.sleep_ms(3).await;
        assert_eq!(cluster.get(0, &key).await, ClientReply::value("slow"));
        cluster.call(1, &append).await
    };
    let second = async {
        cluster.sleep_ms(15).await;
        cluster.set(1, &key, "second").await
    };
    let (first, appended, second) = tokio::join!(cluster.set(3, &key, "slow"), appended, second);
    assert!(first.is_done() && second.is_done(), "{first:?}, {second:?}");
    assert_eq!(appended, ClientReply::value(":5"));
    assert_eq!(cluster.value_at(1, &key).as_deref(), Some("second"));
}

/// The proposer has not got the last write of the counter yet.
#[tokio::test(start_paused = true)]
async fn a_group_that_was_computed_on_an_old_copy_is_computed_again() {
    let cluster = Setup::new(3, (3, 2, 1)).with_two_rounds().start().await;
    let counter = cluster.key_on(&[0, 1, 2]);
    cluster.delay(1, &[0], 50);
    assert!(cluster.set(1, &counter, "7").await.is_done());
    let jobs = ["a", "b"].map(|job| script(ENQUEUE, &counter, job));
    assert_eq!(cluster.update_at_once(0, jobs.into()).await, [":8", ":9"]);
}

#[tokio::test(start_paused = true)]
async fn a_watch_sees_the_change_of_an_earlier_member_of_its_group() {
    let cluster = Setup::new(3, (3, 2, 1)).start().await;
    assert!(cluster.set(0, "stock", "1").await.is_done());
    let seen = cluster.version_at(0, "stock").unwrap().to_string();
    let buy = |buyer| update_of(&["REXEC", "1 2 2", "stock", &seen, "DECR", "stock", "INCR", buyer]);
    assert_eq!(cluster.update_at_once(0, vec![buy("first"), buy("second")]).await, ["*2 :0 :1", "*-1"]);
}

/// Five nodes, of which 3 and 4 are cut off from the others as soon as a transaction of these two keys is decided.
async fn split_during_a_transaction() -> (Arc<TestCluster>, String, String) {
    let setup = Setup::new(5, (3, 2, 2)).with(|config| (config.hint_ttl_ms, config.max_clock_drift_ms) = (300, 400));
    let cluster = setup.start().await;
    let (near, far) = (cluster.key_kept_by(&[0, 1, 2]), cluster.key_kept_by(&[2, 3, 4]));
    cluster.interrupt_transaction([&near, &far], &[3, 4]).await;
    cluster.sleep_ms(2_000).await;
    assert_eq!(cluster.get(1, &near).await, ClientReply::value("new"));
    (cluster, near, far)
}

#[tokio::test(start_paused = true)]
async fn a_key_that_was_left_out_does_not_show_its_old_value() {
    let (cluster, _, far) = split_during_a_transaction().await;
    let read = cluster.get(3, &far).await;
    assert!(matches!(read, ClientReply::ReadFailed(_)), "{read:?}");
}

#[tokio::test(start_paused = true)]
async fn a_key_that_was_left_out_is_listed_and_counted_as_soon_as_its_quorum_is_back() {
    for command in ["KEYS *", "DBSIZE"] {
        let (cluster, _, _) = split_during_a_transaction().await;
        cluster.network.heal_all();
        cluster.dial_all();
        cluster.until_linked().await;
        let ClientReply::Value(Some(reply)) = cluster.call(3, command).await else { panic!("{command} fails") };
        assert!(reply[1..].starts_with('2'), "{command}: {reply}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_released_key_is_not_written_again_when_the_others_return() {
    let (cluster, near, far) = split_during_a_transaction().await;
    assert_eq!(cluster.call(0, &format!("DEL {near}")).await, ClientReply::value(":1"));
    cluster.wait_until("its tombstone is gone", |_| (0..3).all(|node| cluster.version_at(node, &near).is_none())).await;
    cluster.network.heal_all();
    // The links come up together, or node 2 would settle the other key alone.
    cluster.dial_all();
    cluster.until_linked().await;
    let (_, _, keys) = cluster.node(3).replica().store.undecided_transactions().remove(0);
    let keys = keys.iter().map(|key| &key[..]).collect();
    cluster.deliver(3, 0, PeerRequest::Transaction(TransactionRequest::Settle { keys }));
    cluster.sleep_ms(2_000).await;
    assert_eq!(
        [cluster.get(1, &near).await, cluster.get(1, &far).await],
        [ClientReply::nil(), ClientReply::value("new")]
    );
}
