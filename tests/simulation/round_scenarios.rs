//! Fixed scenarios for the rules by which transactions take few rounds (docs/internals/rounds.md).

use ringkv::mutation::Mutation;

use crate::ledger_scenarios::steps::{majorities, mute, reply, send, start, unlink};
use crate::support::cluster::transfers::{TRANSFER, read_and_write, total_of};
use crate::support::cluster::{ClientReply, index};

/// The scenario that fails if this rule is broken.
pub(crate) fn scenario_of(mutation: Mutation) -> Option<fn()> {
    Some(match mutation {
        Mutation::ReadKeyIsNotCompared => a_transaction_reads_a_write_that_its_proposer_has_missed,
        Mutation::ReadKeyIsNotPromised | Mutation::ProposerNotesNoIntent => {
            a_write_of_a_key_that_was_only_read_follows_the_transaction
        }
        Mutation::OneRoundLeavesNoIntent => a_read_does_not_copy_one_key_of_a_transaction,
        Mutation::ReadsAreNotRechecked => a_transaction_that_only_reads_shows_one_moment,
        Mutation::ReplyOvertakesKeys => a_distributed_transaction_is_read_after_its_reply,
        Mutation::NewProposerOvertakesMessages => messages_keep_their_order_when_the_proposer_changes,
        _ => return None,
    })
}

#[tokio::test(start_paused = true)]
async fn a_transaction_reads_a_write_that_its_proposer_has_missed() {
    let (cluster, [writer, _, proposer]) = start(majorities(3, 3)).await;
    cluster.delay(writer, &[proposer], 100);
    assert!(cluster.set(writer, "k", "1").await.is_done());
    assert_eq!(cluster.call(proposer, &read_and_write(2, "1", "k {k}b!")).await, ClientReply::value("1 -"));
}

/// One replica has accepted the transaction, and its ack is slow. The SET is older than the ballot, or else newer.
#[tokio::test(start_paused = true)]
async fn a_write_of_a_key_that_was_only_read_follows_the_transaction() {
    for is_older in [true, false] {
        let (cluster, [proposer, second, third, reader]) = start(majorities(4, 3)).await;
        unlink(&cluster, second, reader).await;
        cluster.delay(proposer, &[third], 200);
        cluster.delay(second, &[proposer], 200);
        cluster.set_skew_ms(proposer, if is_older { 1_000 } else { 0 });
        let transaction = send(&cluster, proposer, &read_and_write(2, "1", "k {k}b!")).await;
        assert!(cluster.set(if is_older { third } else { reader }, "k", "1").await.is_done());
        assert_eq!(cluster.get(reader, "{k}b").await, ClientReply::value("1"));
        assert_eq!(reply(transaction).await, ClientReply::value("- -"));
    }
}

/// Only one replica has the transfer when an account is read there. Then the other two go on without it.
#[tokio::test(start_paused = true)]
async fn a_read_does_not_copy_one_key_of_a_transaction() {
    let (cluster, [proposer, holder, third]) = start(majorities(3, 3)).await;
    unlink(&cluster, proposer, third).await;
    mute(&cluster, holder, &[proposer]);
    let _transfer = send(&cluster, proposer, &format!("{TRANSFER} k {{k}}to 5")).await;
    unlink(&cluster, proposer, holder).await;
    assert_eq!(cluster.get(third, "k").await, ClientReply::value("-5"));
    unlink(&cluster, holder, third).await;
    cluster.network.heal(index(proposer), index(third));
    cluster
        .wait_until("the link is up", |_| cluster.is_linked(proposer, third) && cluster.is_linked(third, proposer))
        .await;
    assert_eq!(cluster.call(third, &total_of("k {k}to")).await, ClientReply::value(":0"));
}

/// The proposer and the second replica each have `k` without `{k}b`, though a reader has seen them take effect in the other order.
#[tokio::test(start_paused = true)]
async fn a_transaction_that_only_reads_shows_one_moment() {
    let (cluster, [proposer, second, third, slow, quick, reader]) = start(majorities(6, 3)).await;
    unlink(&cluster, proposer, reader).await;
    cluster.delay(slow, &[second, third], 50);
    cluster.delay(proposer, &[second, third], 100);
    cluster.delay(quick, &[second], 300);
    let _set = send(&cluster, slow, "SET k 1").await;
    let transaction = send(&cluster, proposer, &read_and_write(2, "-", "k {k}b")).await;
    assert!(cluster.set(quick, "{k}b", "1").await.is_done());
    assert_eq!(cluster.get(reader, "k").await, ClientReply::nil());
    assert_eq!(reply(transaction).await, ClientReply::value("1 1"));
}

#[tokio::test(start_paused = true)]
async fn a_distributed_transaction_is_read_after_its_reply() {
    let cluster = majorities(6, 3).with(|config| config.virtual_nodes = 64).start().await;
    let [near, far] = [[0, 1, 2], [3, 4, 5]].map(|nodes| cluster.key_kept_by(&nodes));
    cluster.delay(0, &[3, 4, 5], 50);
    assert_eq!(cluster.call(0, &format!("{TRANSFER} {near} {far} 5")).await, ClientReply::value(":0"));
    assert_eq!(cluster.get(3, &far).await, ClientReply::value("5"));
}

#[tokio::test(start_paused = true)]
async fn messages_keep_their_order_when_the_proposer_changes() {
    const SCRIPT: &str = r#"EVAL "redis.call('PUBLISH', 'news', redis.call('INCR', KEYS[1]))" 1 k"#;
    let (cluster, [first, next, _, far]) = start(majorities(4, 3)).await;
    let mut subscriber = cluster.connect(far);
    subscriber.call("SUBSCRIBE news").await;
    // The first script that publishes at a node asks all others for their subscribers.
    for node in [next, first] {
        cluster.call(node, r#"EVAL "redis.call('PUBLISH', 'other', '')" 0"#).await;
    }
    cluster.delay(first, &[far], 100);
    let _one = send(&cluster, first, SCRIPT).await;
    cluster.assign("k", next);
    let _other = send(&cluster, next, SCRIPT).await;
    for payload in ["1", "2"] {
        assert_eq!(subscriber.push().await.unwrap().lines().next_back(), Some(payload));
    }
    assert_eq!(cluster.version_at(next, "k").unwrap().node(), index(next));
}
