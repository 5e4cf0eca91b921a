//! Transactions in doubt, and their messages.

use super::steps::{attempt, crash, majorities, mute, reply, resume, send, start, without};
use crate::support::cluster::transfers::TRANSFER;
use crate::support::cluster::{ClientReply, index};

/// The settling misses the transfer. The decision finds it, right below a SET of its first key.
#[tokio::test(start_paused = true)]
pub(super) async fn a_transaction_that_was_settled_as_lost_is_repeated() {
    let (cluster, [proposer, next, other, fourth, fifth, origin]) = start(majorities(6, 5)).await;
    // The replica with the lowest number settles.
    let holder = fourth.max(fifth);
    let client = attempt(&cluster, [origin, proposer], &format!("{TRANSFER} k {{k}}to 5"), &[holder]).await;
    let settling = async {
        let set = send(&cluster, next, "SET k 100").await;
        crash(&cluster, proposer).await;
        reply(set).await
    };
    assert_eq!(without(&cluster, holder, settling).await, ClientReply::value("+OK"));
    assert_eq!(without(&cluster, other, resume(&cluster, origin, client)).await, ClientReply::value(":0"));
    assert_eq!(cluster.get(next, "{k}to").await, ClientReply::value("5"));
}

/// The accounts have no replica in common. Each comes first once, so one decision is not at the replicas of the commit record.
#[tokio::test(start_paused = true)]
pub(super) async fn a_distributed_transaction_whose_result_is_lost_counts_once() {
    const ORIGIN: usize = 6;
    for replicas in [[[0, 1, 2], [3, 4, 5]], [[3, 4, 5], [0, 1, 2]]] {
        let cluster = majorities(7, 3).with_two_rounds().with(|config| config.virtual_nodes = 64).start().await;
        let [from, to] = replicas.map(|nodes| cluster.key_kept_by(&nodes));
        (0..ORIGIN).for_each(|node| cluster.delay(node, &[ORIGIN], 50));
        let client = send(&cluster, ORIGIN, &format!("{TRANSFER} a{{{from}}} b{{{to}}} 5")).await;
        let ballot = cluster.version_at(replicas[0][0], &format!("a{{{from}}}")).unwrap();
        cluster.crash(ballot.node().as_usize());
        assert_eq!(reply(client).await, ClientReply::value(":0"));
        assert_eq!(cluster.get(ORIGIN, &format!("b{{{to}}}")).await, ClientReply::value("5"));
    }
}

/// The proposer dies when the message has reached one of two nodes with subscribers.
#[tokio::test(start_paused = true)]
pub(super) async fn each_subscriber_gets_the_message_of_a_dead_proposer_once() {
    const SCRIPT: &str = r#"EVAL "redis.call('PUBLISH', 'news', 'counted') return redis.call('INCR', KEYS[1])" 1 k"#;
    let (cluster, [proposer, reached, missed, origin]) = start(majorities(4, 3).with_two_rounds()).await;
    let mut subscribers = [reached, missed].map(|node| cluster.connect(node));
    for subscriber in &mut subscribers {
        subscriber.call("SUBSCRIBE news").await;
    }
    cluster.delay(proposer, &[reached, missed], 10);
    let client = send(&cluster, origin, SCRIPT).await;
    cluster.wait_until("its write is sent", |_| cluster.version_at(proposer, "k").is_some()).await;
    mute(&cluster, proposer, &[missed]);
    cluster.sleep_ms(100).await;
    cluster.crash(proposer);
    assert_eq!(reply(client).await, ClientReply::value(":1"));
    cluster.sleep_ms(100).await;
    cluster.call(origin, "PUBLISH news end").await;
    for subscriber in &mut subscribers {
        for payload in ["counted", "end"] {
            assert_eq!(subscriber.push().await.unwrap().lines().next_back(), Some(payload));
        }
    }
}

/// The origin still reaches the proposer, where the intent is in the way of the decision.
#[tokio::test(start_paused = true)]
pub(super) async fn a_transaction_whose_proposer_loses_its_quorum_goes_to_another() {
    const SCRIPT: &str = r#"EVAL "redis.call('INCR', KEYS[2]) return redis.call('INCR', KEYS[1])" 2 k {k}a"#;
    let (cluster, [proposer, second, third, origin]) = start(majorities(4, 3).ignoring_broken_links()).await;
    for replica in [second, third] {
        cluster.network.block_link(index(proposer), index(replica));
    }
    let client = send(&cluster, origin, SCRIPT).await;
    for replica in [second, third] {
        cluster.network.reset_link(index(proposer), index(replica));
    }
    assert_eq!(reply(client).await, ClientReply::value(":1"));
    assert_eq!(cluster.get(origin, "k").await, ClientReply::value("1"));
}
