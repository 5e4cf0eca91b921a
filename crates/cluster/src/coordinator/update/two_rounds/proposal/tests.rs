//! Transcripts of proposals.
//!
//! A line with `>` is input: first the group of updates, then the results of prepares and writes, and the passing of time.
//! The other lines are all that the proposal does. `5@3` is the value 5 with the version 3, `k!` is a prepare with force, and
//! `record` is the commit record. `request_timeout` is 1000 ms. Among four nodes, `a` and `b` have different replicas.
//! The ids of the updates are 1, 2 and so on.

use ringkv_base::ring::NodeNumber;

use super::testing::TestNode;
use crate::coordinator::Traits;

#[test]
fn updates_of_one_key_share_one_write() {
    TestNode::one_of(3).play(
        "
        > incr k, incr k
          ballot 11: no transaction
          prepare k
        > k is 5@3
          write k=7
        > written
          reply [6]
          reply [7]
        ",
    );
}

#[test]
fn an_unchanged_value_that_a_quorum_shows_is_not_written() {
    TestNode::one_of(3).play(
        "
        > get k
          ballot 11: no transaction
          prepare k
        > k is 5@3
          reply [5]
        ",
    );
}

#[test]
fn a_value_that_one_replica_shows_is_written_before_a_reply_relies_on_it() {
    TestNode::one_of(3).play(
        "
        > get k
          ballot 11: no transaction
          prepare k
        > k is 5@3 on one replica
        review k
        > the review succeeds
          write k=5
        > written
          reply [5]
        ",
    );
}

#[test]
fn after_a_conflict_the_update_is_computed_again_under_a_larger_ballot() {
    TestNode::one_of(3).play(
        "
        > incr k
          ballot 11: no transaction
          prepare k
        > k refused for 20
          assign k
          retry after a pause
          ballot 21: no transaction
          prepare k
        > k is 5@20
          write k=6
        > refused for 30
          assign k
          retry after a pause
          ballot 31: no transaction
          prepare k
        > k is 8@30
          write k=9
        > written
          reply [9]
        ",
    );
}

#[test]
fn a_ballot_that_a_plain_write_has_overtaken_is_followed_by_one_above_that_write() {
    TestNode::one_of(3).play(
        "
        > incr k
          ballot 11: no transaction
          prepare k
        > k is 5@20
          retry after a pause
          claim with age 21
          ballot 22: no transaction
          prepare k!
        ",
    );
}

#[test]
fn conflicts_end_the_update_at_its_time_limit() {
    TestNode::one_of(3).play(
        "
        > incr k
          ballot 11: no transaction
          prepare k
        > 999 ms pass
        > k refused for 20
          assign k
          retry after a pause
          ballot 21: no transaction
          prepare k
        > 1 ms pass
        > k refused for 30
          reply not done: Contended
        ",
    );
}

#[test]
fn a_withheld_record_is_asked_for_with_force_even_after_the_time_limit() {
    TestNode::one_of(3).play(
        "
        > incr k
          ballot 11: no transaction
          prepare k
        > 1500 ms pass
        > k is withheld
          retry at once
          ballot 12: no transaction
          prepare k!
        > k is 5@3
          write k=6
        > written
          reply [6]
        ",
    );
}

#[test]
fn a_write_of_unknown_outcome_is_not_repeated() {
    TestNode::one_of(3).play(
        "
        > incr k
          ballot 11: no transaction
          prepare k
        > k is absent
          write k=1
        > outcome unknown
          reply unknown
        ",
    );
}

#[test]
fn a_transaction_on_the_same_replicas_is_one_write() {
    TestNode::one_of(3).play(
        "
        > incr a b
          ballot 11: transaction at nodes 0 1 2
          prepare a b
        > a is 5@3, b refused for 20
          resolve 11
          assign a b
          retry after a pause
          ballot 21: transaction at nodes 0 1 2
          prepare a b
        > a is 5@3, b is 1@20
          write together a=6 b=2
        > written
          resolve 21
          reply [6 2]
        ",
    );
}

#[test]
fn a_transaction_of_unknown_outcome_keeps_its_intent_and_is_settled() {
    TestNode::one_of(3).play(
        "
        > incr a b
          ballot 11: transaction at nodes 0 1 2
          prepare a b
        > a is 5@3, b is absent
          write together a=6 b=1
        > outcome unknown
          ask to settle a b
          reply unknown
        ",
    );
}

#[test]
fn a_distributed_transaction_puts_its_writes_into_a_commit_record() {
    TestNode::one_of(4).play(
        "
        > incr a b
        # The name of the commit record has taken the version 11.
          ballot 12: distributed transaction at nodes 0 1 2 3
          prepare a b record
        > a is 5@3, b is absent, record is absent
          write in steps a=6 b=1 record=[a=6 b=1]
        > written
          resolve 12
          reply [6 1]
        ",
    );
}

#[test]
fn a_distributed_transaction_that_changes_one_key_writes_no_commit_record() {
    TestNode::one_of(4).play(
        "
        > get a b, incr a
          ballot 12: distributed transaction at nodes 0 1 2 3
          prepare a b record
        > a is 5@3, b is 1@4, record is absent
          write together a=6
        > written
          resolve 12
          reply [5 1]
          reply [6]
        ",
    );
}

#[test]
fn a_distributed_group_is_divided_if_one_key_has_no_quorum() {
    TestNode::one_of(4).play(
        "
        > incr a b, incr a
          ballot 12: distributed transaction at nodes 0 1 2 3
          prepare a b record
        > a is 5@3, b has no quorum, record is absent
          resolve 12
          put back 2 updates
        ",
    );
}

#[test]
fn settling_applies_a_commit_record_to_the_keys_that_are_older() {
    TestNode::one_of(4).play(
        "
        > settle a b record
          ballot 11: distributed transaction at nodes 0 1 2 3
          prepare a! b! record!
        > a is 5@3, b is 40@9, record is [a=6 b=1]@7
        review a b record
        > the review succeeds
          write in steps a=6 b=40 record=[a=6 b=1]
        > written
          resolve 11 and what it has settled
          reply []
        ",
    );
}

#[test]
fn settling_writes_a_tombstone_for_a_missing_commit_record() {
    TestNode::one_of(4).play(
        "
        > settle a b record
          ballot 11: distributed transaction at nodes 0 1 2 3
          prepare a! b! record!
        > a is 5@3, b is absent, record is absent
        review a b record
        > the review succeeds
        write in steps a=5 b=nil record=nil
        > written
          resolve 11 and what it has settled
          reply []
        ",
    );
}

#[test]
fn a_large_transaction_is_prepared_in_parts_at_the_nodes_that_can_be_reached() {
    let mut node = TestNode::one_of(3);
    node.limits.part_keys = 2.into();
    node.down = Some(NodeNumber(2));
    node.play(
        "
        > incr a b c
          ballot 12: large transaction at nodes 0 1
          prepare a record, after 0 of 4 keys
        > a is 5@3, record is absent
          prepare b c, after 2 of 4 keys
        > b is absent, c is 1@4
        # The receipt is at a, which is therefore in the entry of the record.
          review entry
        > the review succeeds
          write in steps a=6 record=[a=6 b=1 c=2]
        > written
          write part b=1 c=2
        > written
          resolve 12
          reply [6 1 2]
        ",
    );
}

#[test]
fn a_large_transaction_whose_record_is_refused_is_computed_anew() {
    let mut node = TestNode::one_of(3);
    node.limits.part_keys = 2.into();
    node.traits = Traits::OPEN;
    node.play(
        "
        > incr a b c
          ballot 12: large transaction at nodes 0 1 2
          prepare a record, after 0 of 4 keys
        > a is absent, record is absent
          prepare b c, after 2 of 4 keys
        > b is absent, c is absent
          review entry
        > the review succeeds
          write in steps a=1 record=[a=1 b=1 c=1]
        > refused for 9
          resolve 12
          retry after a pause
          claim with age 13
          ballot 15: large transaction at nodes 0 1 2
          prepare a! record!, after 0 of 4 keys
        > a is absent, record is absent
          prepare b! c!, after 2 of 4 keys
        > b is 7@9, c is absent
          review entry
        > the review succeeds
          write in steps a=1 record=[a=1 b=8 c=1]
        > written
          write part b=8 c=1
        > outcome unknown
          ask to settle a record
          reply unknown
        ",
    );
}

#[test]
fn a_part_that_is_not_confirmed_ends_the_attempt() {
    let mut node = TestNode::one_of(3);
    node.limits.part_keys = 2.into();
    node.play(
        "
        > incr a b c d
          ballot 12: large transaction at nodes 0 1 2
          prepare a record, after 0 of 5 keys
        > a is 5@3, record is absent
          prepare b c, after 2 of 5 keys
        # The time limit does not end its first attempts.
        > 5000 ms pass
        > b is absent, c is 1@4; not confirmed
          resolve 12
          retry after a pause
          claim with age 13
          ballot 15: large transaction at nodes 0 1 2
          prepare a! record!, after 0 of 5 keys
        ",
    );
}

#[test]
fn a_reply_relies_on_an_open_plain_write_only_once_that_is_marked() {
    let mut node = TestNode::one_of(3);
    node.open_write = Some(3);
    node.play(
        "
        > get k
        ballot 11: no transaction
        prepare k
        > k is 5@3
        review mark:k
        > the review fails
        assign k
        retry after a pause
        ballot 12: no transaction
        prepare k
        > k is 5@3
        review mark:k
        > the review succeeds
        reply [5]
        ",
    );
}

#[test]
fn fenced_updates_leave_their_group() {
    TestNode::one_of(3).play(
        "
        > incr k, incr k, incr k
        ballot 11: no transaction
        prepare k
        > k is fenced at 1
        reply not done: Fenced(Hlc(1))
        put back 2 updates
        ",
    );
}
