//! What a decision needs is kept, and a request stays in doubt if it is not.

use std::time::Duration;

use tokio::time::timeout;

use super::steps::{
    TIMEOUT_MS, attempt, crash, drop_entries, increment_across, majorities, mute, resume, start, unlink,
};
use crate::support::cluster::transfers::update_of;
use crate::support::cluster::{ClientReply, Setup, index};

/// The replicas ask for the floors several times before the origin gives up on the proposer.
#[tokio::test(start_paused = true)]
pub(super) async fn an_entry_stays_while_its_client_waits() {
    let (cluster, [proposer, _, _, origin]) = start(majorities(4, 3)).await;
    mute(&cluster, proposer, &[origin]);
    assert_eq!(cluster.call(origin, "INCR k").await, ClientReply::value(":1"));
}

/// The third replica passes the origin's floor on, although its own ledger is empty.
#[tokio::test(start_paused = true)]
pub(super) async fn an_entry_stays_for_a_node_that_only_others_reach() {
    let (cluster, [proposer, holder, _, origin]) = start(majorities(4, 3).with_two_rounds()).await;
    let broken_link = async {
        unlink(&cluster, holder, origin).await;
        cluster.sleep_ms(6 * TIMEOUT_MS).await;
        cluster.network.heal_all();
        cluster.until_linked().await;
    };
    assert_eq!(increment_across(&cluster, [origin, proposer, holder], broken_link).await, ":1");
}

/// The proposer finds the origin suspect before each of its answers. The origin's request is not polled, and so stays open.
#[tokio::test(start_paused = true)]
pub(super) async fn an_entry_stays_for_a_distant_node_that_only_others_reach() {
    let (cluster, [proposer, holder, origin]) = start(majorities(3, 3)).await;
    let has_entries = || cluster.node(holder).replica().store.ledger.bytes() > 0;
    cluster.delay(proposer, &[origin], TIMEOUT_MS / 2);
    unlink(&cluster, holder, origin).await;
    let mut request = Box::pin(cluster.update_at_once(origin, vec![update_of(&["INCR", "open"])]));
    timeout(Duration::from_millis(1), &mut request).await.unwrap_err();
    cluster.sleep_ms(TIMEOUT_MS).await;
    assert_eq!(cluster.call(proposer, "INCR k").await, ClientReply::value(":1"));
    cluster.sleep_ms(8 * TIMEOUT_MS).await;
    assert!(has_entries());

    assert_eq!(request.await, [":1"]);
    cluster.sleep_ms(2 * TIMEOUT_MS).await;
    assert!(!has_entries());
}

/// No question for the origin's floor is answered, as with links that are down whenever it is asked.
#[tokio::test(start_paused = true)]
pub(super) async fn an_entry_stays_for_a_node_that_still_sends_requests() {
    let (cluster, [proposer, holder, third, origin]) = start(majorities(4, 3)).await;
    let has_entries = || cluster.node(holder).replica().store.ledger.bytes() > 0;
    for replica in [proposer, holder, third] {
        cluster.network.block_link(index(replica), index(origin));
    }
    assert_eq!(cluster.call(proposer, "INCR k").await, ClientReply::value(":1"));
    cluster.sleep_ms(8 * TIMEOUT_MS).await;
    assert!(has_entries());

    cluster.network.heal_all();
    cluster.until_linked().await;
    cluster.sleep_ms(TIMEOUT_MS).await;
    assert!(!has_entries());
}

#[tokio::test(start_paused = true)]
async fn entries_are_dropped_while_a_link_or_a_node_is_down() {
    let (cluster, [proposer, holder, _, origin]) = start(majorities(4, 3)).await;
    let has_entries = || cluster.node(holder).replica().store.ledger.bytes() > 0;
    unlink(&cluster, holder, origin).await;
    assert_eq!(cluster.call(origin, "INCR k").await, ClientReply::value(":1"));
    assert!(has_entries());
    cluster.sleep_ms(TIMEOUT_MS).await;
    assert!(!has_entries());

    crash(&cluster, origin).await;
    assert_eq!(cluster.call(proposer, "INCR k").await, ClientReply::value(":2"));
    cluster.sleep_ms(5 * TIMEOUT_MS).await;
    assert!(!has_entries());
}

#[tokio::test(start_paused = true)]
pub(super) async fn an_update_whose_entry_was_dropped_is_not_repeated() {
    let (cluster, [proposer, second, third, origin]) = start(majorities(4, 3).with_two_rounds()).await;
    let client = attempt(&cluster, [origin, proposer], "INCR k", &[second, third]).await;
    crash(&cluster, proposer).await;
    drop_entries(&cluster, &[second, third]);
    let counted = resume(&cluster, origin, client).await;
    assert_eq!(cluster.get(origin, "k").await, ClientReply::value("1"));
    assert!(matches!(counted, ClientReply::Indeterminate(_)), "{counted:?}");
}

/// In between, there is time to drop the tombstone.
#[tokio::test(start_paused = true)]
pub(super) async fn an_update_whose_key_was_deleted_and_made_again_is_not_repeated() {
    let setup = Setup { anti_entropy: Some(Duration::from_secs(1)), ..majorities(4, 3).with_two_rounds() };
    let (cluster, [proposer, holder, _, origin]) = start(setup).await;
    let deletion = async {
        assert_eq!(cluster.call(holder, "GETDEL k").await, ClientReply::value("1"));
        cluster.start(proposer);
        cluster.until_in_sync().await;
        cluster.sleep_ms(2 * TIMEOUT_MS).await;
        assert_eq!(cluster.call(holder, "INCR k").await, ClientReply::value(":1"));
    };
    assert_eq!(increment_across(&cluster, [origin, proposer, holder], deletion).await, ":1");
}
