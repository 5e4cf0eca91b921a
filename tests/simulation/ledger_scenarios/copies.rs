//! An entry reaches the other replicas before the last node dies that has got it from its proposer.

use std::time::Duration;

use ringkv::mutation::{self, Mutation};

use super::steps::{attempt, crash, increment_across, majorities, mute, reply, resume, send, start};
use crate::support::cluster::members::join;
use crate::support::cluster::{ClientReply, Setup, index};

#[tokio::test(start_paused = true)]
pub(super) async fn an_attempt_that_an_update_has_built_on_is_not_repeated() {
    let (cluster, [proposer, holder, _, _, _, origin]) = start(majorities(6, 5)).await;
    let client = attempt(&cluster, [origin, proposer], "INCR k", &[holder]).await;
    crash(&cluster, proposer).await;
    // A tentative prepare is not shown an uncommitted record that nobody has read.
    assert_eq!(cluster.value_at(holder, "k").as_deref(), Some("1"));
    assert_eq!(cluster.call(holder, "INCR k").await, ClientReply::value(":2"));
    crash(&cluster, holder).await;
    assert_eq!(resume(&cluster, origin, client).await, ClientReply::value(":1"));
}

#[tokio::test(start_paused = true)]
pub(super) async fn an_attempt_that_a_read_has_copied_is_not_repeated() {
    let (cluster, [proposer, _, _, _, holder, origin]) = start(majorities(6, 5)).await;
    let client = attempt(&cluster, [origin, proposer], "INCR k", &[holder]).await;
    crash(&cluster, proposer).await;
    assert_eq!(cluster.get(holder, "k").await, ClientReply::value("1"));
    crash(&cluster, holder).await;
    assert_eq!(resume(&cluster, origin, client).await, ClientReply::value(":1"));
}

#[tokio::test(start_paused = true)]
pub(super) async fn an_attempt_that_anti_entropy_has_copied_is_not_repeated() {
    let setup = Setup { anti_entropy: Some(Duration::from_secs(1)), ..majorities(6, 5) };
    let (cluster, [proposer, next, _, _, holder, origin]) = start(setup).await;
    let copying = async {
        cluster.wait_until("it is copied", |_| cluster.version_at(next, "k").is_some()).await;
        crash(&cluster, holder).await;
    };
    assert_eq!(increment_across(&cluster, [origin, proposer, holder], copying).await, ":1");
}

/// The proposer gets a SET while it catches up, so it has no record to fetch.
#[tokio::test(start_paused = true)]
pub(super) async fn a_restarted_replica_knows_of_an_update_that_was_overwritten() {
    let (cluster, [proposer, holder, third, origin]) = start(majorities(4, 3).with_two_rounds()).await;
    let restart = async {
        cluster.start(proposer);
        cluster.until_linked().await;
        assert!(cluster.set(third, "k", "10").await.is_done());
        cluster.until_in_sync().await;
        crash(&cluster, holder).await;
    };
    assert_eq!(increment_across(&cluster, [origin, proposer, holder], restart).await, ":1");
    assert_eq!(cluster.get(third, "k").await, ClientReply::value("10"));
}

#[tokio::test(start_paused = true)]
async fn an_update_is_decided_after_its_proposer_was_replaced() {
    let (cluster, [proposer, holder, third, origin]) = start(majorities(4, 3).with_two_rounds()).await;
    let change = async {
        cluster.request(third, &join(4, Some(proposer))).await.unwrap();
        cluster.until_stable().await;
        cluster.until_in_sync().await;
        crash(&cluster, holder).await;
    };
    assert_eq!(increment_across(&cluster, [origin, proposer, holder], Box::pin(change)).await, ":1");
    assert_eq!(cluster.get(third, "k").await, ClientReply::value("1"));
}

/// Two increments in one round, of which the second builds on the first. Then the first one's proposer tries to revert it.
async fn count_after_a_late_revert() -> ClientReply {
    let (cluster, [first, second, third]) = start(majorities(3, 3)).await;
    mute(&cluster, second, &[first]);
    mute(&cluster, third, &[first]);
    let client = send(&cluster, first, "INCR k").await;
    assert_eq!(cluster.call(second, "INCR k").await, ClientReply::value(":2"));
    cluster.delay(second, &[first], 0);
    cluster.network.reset_link(index(first), index(second));
    cluster.network.reset_link(index(second), index(first));
    cluster.sleep_ms(1).await;
    cluster.until_linked().await;
    cluster.crash(third);
    reply(client).await
}

#[tokio::test(start_paused = true)]
async fn an_attempt_that_an_update_in_one_round_has_built_on_is_not_reverted() {
    assert_eq!(count_after_a_late_revert().await, ClientReply::value(":1"));
    mutation::set(Some(Mutation::ReservedBaseIsReverted));
    let repeated = count_after_a_late_revert().await;
    mutation::set(None);
    assert_eq!(repeated, ClientReply::value(":3"), "the scenario depends on its rule");
}
