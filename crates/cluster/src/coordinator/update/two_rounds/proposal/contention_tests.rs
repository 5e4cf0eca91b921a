//! Transcripts of proposals that compete for their keys. `tests.rs` explains the lines. The rival is node 1.

use ringkv_base::ledger::Doubt;
use ringkv_base::ring::NodeNumber;
use ringkv_base::version::{Hlc, Version};

use super::testing::TestNode;
use crate::coordinator::Action;

#[test]
fn an_update_moves_to_the_assigned_proposer_after_its_second_loss() {
    let mut node = TestNode::one_of(3);
    node.assigned = Some(NodeNumber(2));
    node.play(
        "
        > incr k
          ballot 11: no transaction
          prepare k
        > k refused for 20
          assign k
          retry after a pause
          ballot 21: no transaction
          prepare k
        > k refused for 30
          reply not done: InUseAt(NodeNumber(2))
        ",
    );
}

#[test]
fn the_assigned_proposer_claims_as_the_last_resort() {
    let mut node = TestNode::one_of(3);
    node.assigned = Some(NodeNumber(0));
    node.play(
        "
        > incr k
          ballot 11: no transaction
          prepare k
        > k refused for 20
          assign k
          retry after a pause
          ballot 21: no transaction
          prepare k
        > k refused for 30
          assign k
          retry after a pause
          ballot 31: no transaction
          prepare k
        > k refused for 40
          assign k
          retry after a pause
          ballot 41: no transaction
          prepare k
        > k refused for 50
          assign k
          retry after a pause
          ballot 51: no transaction
          prepare k
        > k refused for 60
          assign k
          retry after a pause
          ballot 61: no transaction
          prepare k
        > k refused for 70
          assign k
          retry after a pause
          ballot 71: no transaction
          prepare k
        > k refused for 80
          assign k
          retry after a pause
          claim with age 81
          ballot 82: no transaction
          prepare k!
        ",
    );
}

#[test]
fn an_update_stays_and_claims_sooner_if_its_rival_cannot_be_reached() {
    let mut node = TestNode::one_of(3);
    node.assigned = Some(NodeNumber(2));
    node.down = Some(NodeNumber(1));
    node.play(
        "
        > incr k
          ballot 11: no transaction
          prepare k
        > k refused for 20
          retry after a pause
          ballot 21: no transaction
          prepare k
        > k refused for 30
          retry after a pause
          ballot 31: no transaction
          prepare k
        > k refused for 40
          retry after a pause
          ballot 41: no transaction
          prepare k
        > k refused for 50
          retry after a pause
          claim with age 51
          ballot 52: no transaction
          prepare k!
        ",
    );
}

#[test]
fn an_update_waits_for_as_long_as_an_older_claim_stands() {
    let mut node = TestNode::one_of(3);
    node.claim = Some(5);
    node.play(
        "
        > incr k
          wait
        > 9000 ms pass
        > the claim stands
          wait
        > the claim ends
          ballot 14: no transaction
          prepare k
        ",
    );
}

#[test]
fn it_does_not_wait_if_a_decision_is_queued_behind_it() {
    let mut node = TestNode::one_of(3);
    node.claim = Some(5);
    node.has_queued_decision = true;
    node.play(
        "
        > incr k
          ballot 12: no transaction
          prepare k
        ",
    );
}

/// Its next loss may send it to a proposer that its node cannot reach, and so back here.
#[test]
fn an_update_that_has_lost_with_a_claim_pauses_although_it_claims_further_keys() {
    let mut node = TestNode::one_of(3);
    node.mark = |update| update.starved_since = Some(Hlc(3));
    node.play(
        "
        > incr k
          claim with age 3
          ballot 11: no transaction
          prepare k!
        > it has taken further keys
        > k refused for 20
          assign k
          retry after a pause
          claim with age 3
          keep the pause
          ballot 21: no transaction
          prepare k!
        ",
    );
}

#[test]
fn a_starved_update_claims_at_once_and_passes_later_claims() {
    let mut node = TestNode::one_of(3);
    node.claim = Some(5);
    node.mark = |update| update.starved_since = Some(Hlc(3));
    node.play(
        "
        > incr k
          claim with age 3
          ballot 13: no transaction
          prepare k!
        ",
    );
}

#[test]
fn a_starved_update_holds_up_a_decision_for_two_timeouts_at_most() {
    let mut node = TestNode::one_of(3);
    node.claim = Some(2);
    node.has_queued_decision = true;
    node.mark = |update| update.starved_since = Some(Hlc(3));
    node.play(
        "
        > incr k
          claim with age 3
          wait
        > 2000 ms pass
        > the claim stands
          ballot 14: no transaction
          prepare k!
        ",
    );
}

#[test]
fn a_decision_that_meets_a_claim_claims_with_the_age_of_its_request() {
    let mut node = TestNode::one_of(3);
    node.claim = Some(2);
    node.mark = |update| {
        update.command.action = Action::Decide(Doubt { id: Version::of_writer(Hlc(4), 1), is_plain_write: false });
    };
    node.play(
        "
        > get k
          claim with age 4
          ballot 13: no transaction
          prepare k!
        ",
    );
}

#[test]
fn an_update_moves_to_a_rival_that_does_not_follow_the_assignment() {
    let mut node = TestNode::one_of(3);
    node.assigned = Some(NodeNumber(0));
    node.play(
        "
        > incr k
          ballot 11: no transaction
          prepare k
        > k refused for 20
          assign k
          retry after a pause
          ballot 21: no transaction
          prepare k
        > k refused for 30
          assign k
          retry after a pause
          ballot 31: no transaction
          prepare k
        > k refused for 40
          assign k
          retry after a pause
          ballot 41: no transaction
          prepare k
        > 250 ms pass
        > k refused for 50
          reply not done: InUseAt(NodeNumber(1))
        ",
    );
}
