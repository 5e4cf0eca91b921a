//! Transcripts of updates in one round.
//!
//! A line with `>` is input: an update at node 0, the answer of a peer, or the passing of time. The other lines are all that node 0 does.
//! `append` changes its first key and reads the others. `request_timeout` is 1000 ms.

use super::testing::play;

#[tokio::test(start_paused = true)]
async fn the_first_ack_decides_and_the_updates_that_have_waited_share_a_round() {
    play(
        "
        > append k
          to 1: write k=x
          to 2: write k=x
        > append k
        > append k
        > node 2 accepts
          reply 1
          to 1: write k=xxx
          to 2: write k=xxx
        > node 2 accepts
          reply 2
          reply 3
        ",
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn an_update_of_another_key_does_not_wait() {
    play(
        "
        > append k
          to 1: write k=x
          to 2: write k=x
        > append other
          to 1: write other=x
          to 2: write other=x
        ",
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_write_that_both_peers_refuse_has_its_key_assigned_and_takes_two_rounds() {
    play(
        "
        > append k
          to 1: write k=x
          to 2: write k=x
        > node 1 refuses
        > node 2 refuses
          to 1: assign
          to 2: assign
          take two rounds
        ",
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn after_a_write_that_one_peer_has_refused_the_next_takes_two_rounds() {
    play(
        "
        > append k
          to 1: write k=x
          to 2: write k=x
        > node 1 refuses
        > node 2 accepts
          reply 1
        > append k
          take two rounds
        ",
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_write_without_an_ack_is_reverted_before_it_is_repeated() {
    play(
        "
        > append k
          to 1: write k=x
          to 2: write k=x
        > node 1 fails
        > node 2 fails
          to 1: revert
          to 2: revert
        > node 1 confirms
        > node 2 confirms
          take two rounds
        ",
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_write_that_is_not_reverted_is_in_doubt() {
    play(
        "
        > append k
          to 1: write k=x
          to 2: write k=x
        > node 1 refuses
        > node 2 fails
          to 2: revert
        > node 2 fails
          reply unknown
        ",
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn an_update_that_changes_nothing_asks_the_second_peer_only_if_the_first_is_slow() {
    play(
        "
        > length k
          to 2: check k
        > 10 ms pass
          to 1: check k
        > node 1 accepts
          reply 0
        ",
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_transaction_has_its_other_keys_checked_and_is_resolved_before_its_reply() {
    play(
        "
        > append a b
          to 1: write a=x check b
          to 2: write a=x check b
        > node 1 accepts
          to 1: resolve
          to 2: resolve
          reply 1
        ",
    )
    .await;
}
