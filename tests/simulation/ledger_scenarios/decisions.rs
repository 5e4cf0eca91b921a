//! A decision finds out whether an update has taken effect, and shuts it out if it has not.

use ringkv::peer::{OmittedValues, PeerRequest, UpdateRequest};
use tokio::time::Instant;

use super::steps::{TIMEOUT_MS, attempt, crash, drop_entries, majorities, mute, reply, resume, send, start, without};
use crate::support::cluster::{ClientReply, index};

#[tokio::test(start_paused = true)]
pub(super) async fn an_update_is_no_duplicate_of_one_of_an_earlier_process() {
    count_in_two_processes(false).await;
}

#[tokio::test(start_paused = true)]
pub(super) async fn a_process_that_is_dialled_first_gets_its_own_incarnation() {
    count_in_two_processes(true).await;
}

/// The clock is set back, so that both processes of the origin start at the same reading.
async fn count_in_two_processes(is_dialled_first: bool) {
    let (cluster, [replicas @ .., origin]) = start::<4>(majorities(4, 3)).await;
    crash(&cluster, origin).await;
    let first_start = Instant::now();
    for count in [":1", ":2"] {
        cluster.set_skew_ms(origin, -i64::try_from(first_start.elapsed().as_millis()).unwrap());
        if is_dialled_first {
            for node in replicas {
                cluster.network.block_link(index(origin), index(node));
            }
        }
        cluster.start(origin);
        if is_dialled_first {
            cluster.wait_until("it is dialled", |_| replicas.iter().all(|&node| cluster.is_linked(node, origin))).await;
            cluster.network.heal_all();
        }
        cluster.until_in_sync().await;
        let sent_at = Instant::now();
        assert_eq!(cluster.call(origin, "INCR k").await, ClientReply::value(count));
        assert!(sent_at.elapsed().as_millis() < TIMEOUT_MS.into(), "it had to be decided and sent again");
        // A result that is not acknowledged would count as lost, and have the next update decided at once.
        cluster.sleep_ms(TIMEOUT_MS / 2).await;
        crash(&cluster, origin).await;
    }
}

/// Its write in one round has reached both other replicas, one of them, or none.
#[tokio::test(start_paused = true)]
pub(super) async fn an_update_whose_proposer_dies_counts_once() {
    for missed in 0..=2 {
        let (cluster, [proposer, second, third, origin]) = start(majorities(4, 3)).await;
        mute(&cluster, proposer, &[origin, second, third][..=missed]);
        let client = send(&cluster, origin, "INCR k").await;
        cluster.crash(proposer);
        assert_eq!(reply(client).await, ClientReply::value(":1"));
        assert_eq!(cluster.get(origin, "k").await, ClientReply::value("1"));
    }
}

/// The origin is cut off just before the result comes, so that the result is lost and its links are down.
/// The cut resets each connection. One that swallowed them would keep the links down until their attempts time out.
#[tokio::test(start_paused = true)]
async fn an_update_is_decided_when_the_quorum_of_its_origin_returns() {
    for command in ["INCR k", r#"EVAL "return redis.call('INCR', KEYS[1])" 1 k"#] {
        let (cluster, [replicas @ .., origin]) = start::<4>(majorities(4, 3)).await;
        let [proposer, others @ ..] = replicas;
        // The proposer acknowledges the request before it has the result.
        cluster.delay(proposer, &others, TIMEOUT_MS / 5);
        let client = send(&cluster, origin, command).await;
        cluster.sleep_ms(TIMEOUT_MS / 5 - 20).await;
        cluster.delay(proposer, &others, 0);
        // No handshake ends between two resets.
        cluster.delay(origin, &replicas, 5);
        for _ in 0..TIMEOUT_MS / 10 {
            for replica in replicas {
                cluster.network.reset_link(index(origin), index(replica));
                cluster.network.reset_link(index(replica), index(origin));
            }
            cluster.sleep_ms(1).await;
        }
        assert!(replicas.iter().all(|&replica| !cluster.is_linked(origin, replica)));

        let healed_at = Instant::now();
        assert_eq!(reply(client).await, ClientReply::value(":1"), "{command}");
        assert!(healed_at.elapsed().as_millis() < (TIMEOUT_MS / 2).into(), "{command}");
        cluster.until_linked().await;
        assert_eq!(cluster.get(origin, "k").await, ClientReply::value("1"));
    }
}

#[tokio::test(start_paused = true)]
pub(super) async fn an_attempt_that_another_update_has_missed_is_repeated() {
    let (cluster, [proposer, next, _, other, holder, origin]) = start(majorities(6, 5)).await;
    let client = attempt(&cluster, [origin, proposer], "INCR k", &[holder]).await;
    crash(&cluster, proposer).await;
    assert_eq!(without(&cluster, holder, cluster.call(next, "INCR k")).await, ClientReply::value(":1"));
    assert_eq!(without(&cluster, other, resume(&cluster, origin, client)).await, ClientReply::value(":2"));
}

/// The key is read where the attempt is, while the result of the decision is on its way.
#[tokio::test(start_paused = true)]
pub(super) async fn an_attempt_that_its_decision_has_missed_never_takes_effect() {
    let (cluster, [proposer, next, _, _, holder, origin]) = start(majorities(6, 5)).await;
    let client = attempt(&cluster, [origin, proposer], "INCR k", &[holder]).await;
    crash(&cluster, proposer).await;
    cluster.delay(next, &[origin], 500);
    cluster.network.thaw(index(origin));
    without(&cluster, holder, cluster.sleep_ms(200)).await;
    cluster.delay(next, &[origin], 0);
    let read = cluster.get(holder, "k").await;
    assert_eq!([read, reply(client).await], [ClientReply::nil(), ClientReply::value(":1")]);
}

/// Both have counted to 1. The first decision finds only the older one, and the second finds both.
#[tokio::test(start_paused = true)]
pub(super) async fn only_one_of_two_attempts_below_a_plain_write_counts() {
    /// After this time, the promises to a dead proposer no longer refuse the first prepare of another.
    const RECENT_MS: u64 = 100;
    let (cluster, [proposer, next, writer, _, _, holder, next_holder, origin, next_origin]) =
        start(majorities(9, 7)).await;
    let older = attempt(&cluster, [origin, proposer], "INCR k", &[holder]).await;
    crash(&cluster, proposer).await;
    cluster.sleep_ms(RECENT_MS).await;
    let newer = without(&cluster, holder, attempt(&cluster, [next_origin, next], "INCR k", &[next_holder])).await;
    crash(&cluster, next).await;
    cluster.sleep_ms(RECENT_MS).await;
    assert!(cluster.set(writer, "k", "10").await.is_done());
    assert_eq!(without(&cluster, next_holder, resume(&cluster, origin, older)).await, ClientReply::value(":1"));
    assert_eq!(without(&cluster, holder, resume(&cluster, next_origin, newer)).await, ClientReply::value(":11"));
}

/// A larger ballot and a SET come between the rounds. The proposer reverts its write and tries again, and that result is lost.
#[tokio::test(start_paused = true)]
pub(super) async fn a_reverted_attempt_does_not_give_the_reply() {
    let (cluster, [proposer, second, third, origin]) = start(majorities(4, 3).with_two_rounds()).await;
    cluster.delay(proposer, &[second, third], 10);
    mute(&cluster, proposer, &[origin]);
    let client = send(&cluster, origin, "INCR k").await;
    cluster.sleep_ms(10).await;
    let ballot = cluster.next_version(second);
    for node in [second, third] {
        let prepare =
            UpdateRequest::Prepare { key: b"k", ballot, force: true, omitted: OmittedValues::Trees, oldest_id: None };
        cluster.deliver(origin, node, PeerRequest::Update(prepare));
    }
    assert!(cluster.set(second, "k", "10").await.is_done());
    // So the proposer is in the quorum of the decision.
    cluster.delay(third, &[second], 50);
    assert_eq!(reply(client).await, ClientReply::value(":11"));
    assert_eq!(cluster.get(second, "k").await, ClientReply::value("11"));
}

/// By then it was repeated elsewhere, a SET has made all copies equal, and its receipt was dropped.
#[tokio::test(start_paused = true)]
pub(super) async fn a_request_that_arrives_after_its_decision_is_refused() {
    const DELAY_MS: u64 = 2_500;
    let (cluster, [proposer, second, third, origin]) = start(majorities(4, 3)).await;
    let arrives_at = cluster.elapsed_ms() + DELAY_MS;
    cluster.delay(origin, &[proposer], DELAY_MS);
    assert_eq!(cluster.call(origin, "INCR k").await, ClientReply::value(":1"));
    assert!(cluster.set(second, "k", "10").await.is_done());
    drop_entries(&cluster, &[proposer, second, third]);
    assert!(cluster.elapsed_ms() < arrives_at, "the client has waited for the slow proposer");
    cluster.sleep_ms(DELAY_MS).await;
    assert_eq!(cluster.get(second, "k").await, ClientReply::value("10"));
}
