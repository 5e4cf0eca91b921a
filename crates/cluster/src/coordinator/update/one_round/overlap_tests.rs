//! Transcripts of rounds that overlap. `tests.rs` explains their lines.

use super::testing::play_overlapping;

#[tokio::test(start_paused = true)]
async fn four_rounds_are_in_flight_at_most_and_the_other_updates_share_the_next() {
    play_overlapping(
        "
        > append k
          to 1: write k=x
          to 2: write k=x
        > append k
          to 1: write k=xx
          to 2: write k=xx
        > append k
          to 1: write k=xxx
          to 2: write k=xxx
        > append k
          to 1: write k=xxxx
          to 2: write k=xxxx
        > append k
        > append k
        > node 1 accepts
          reply 1
          to 1: write k=xxxxxx
          to 2: write k=xxxxxx
        ",
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_child_that_is_acknowledged_first_is_answered_after_its_parent() {
    play_overlapping(
        "
        > append k
          to 1: write k=x
          to 2: write k=x
        > append k
          to 1: write k=xx
          to 2: write k=xx
        > node 1 fails
        > node 1 accepts
        > node 2 accepts
          reply 1
          reply 2
        ",
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_refused_parent_and_its_child_take_two_rounds_together() {
    play_overlapping(
        "
        > append k
          to 1: write k=x
          to 2: write k=x
        > append k
          to 1: write k=xx
          to 2: write k=xx
        > node 1 refuses
        > node 2 refuses
          to 1: assign
          to 2: assign
        > append k
        > node 1 refuses
        > node 2 refuses
          take two rounds
        ",
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_child_of_a_parent_in_doubt_is_reverted_although_it_has_its_ack() {
    play_overlapping(
        "
        > append k
          to 1: write k=x
          to 2: write k=x
        > append k
          to 1: write k=xx
          to 2: write k=xx
        > node 1 refuses
        > node 1 refuses
        > node 2 fails
          to 2: revert
        > node 2 accepts
        > node 2 fails
          reply unknown
          to 2: revert
        > node 2 confirms
          take two rounds
        ",
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn an_update_that_changes_nothing_waits_for_the_round_before_it() {
    play_overlapping(
        "
        > append k
          to 1: write k=x
          to 2: write k=x
        > length k
        > node 1 accepts
          reply 1
          to 2: check k
        ",
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_transaction_is_a_child_only_if_it_uses_what_its_parent_writes() {
    play_overlapping(
        "
        > append a b
          to 1: write a=x check b
          to 2: write a=x check b
        > append b a
          to 1: check a write b=x
          to 2: check a write b=x
        > append a
        > node 1 accepts
          to 1: resolve
          to 2: resolve
          reply 1
        > node 1 accepts
          to 1: resolve
          to 2: resolve
          reply 1
          to 1: write a=xx
          to 2: write a=xx
        ",
    )
    .await;
}
