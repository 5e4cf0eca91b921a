//! One read, reply by reply.

use bytes::Bytes;
use ringkv_base::ring::NodeNumber;
use ringkv_base::value::Kind;
use ringkv_base::version::{Hlc, Incarnation, Version};
use ringkv_peer::{ReadValue, Summary};

use super::*;

fn found(hlc: u64, value: Option<&'static str>) -> ReadRecord {
    let version = Version::new(Hlc(hlc), NodeNumber(0), Incarnation::FIRST);
    ReadRecord {
        version,
        expires_at: None,
        value: value.map(|value| Bytes::from_static(value.as_bytes())).map(Into::into),
    }
}

fn down() -> ReadReply {
    ReadReply::Uncounted("down".into())
}

fn ask(replicas: &[usize]) -> ReadAction {
    ReadAction::Ask(replicas.into())
}

fn read_of_three(write: u16, read: u16, reachable: [bool; 3]) -> ReadProgress {
    ReadProgress::new(Quorum { replicas: 3, write, read }, reachable.into_iter())
}

#[test]
fn the_first_record_completes_a_read_of_one() {
    let mut progress = read_of_three(2, 1, [true; 3]);
    assert_eq!(progress.next_action(), ask(&[0]));
    assert_eq!(progress.next_action(), ReadAction::Wait);
    progress.answered(0, 0, ReadReply::Found(found(1, Some("x"))));
    assert_eq!(progress.next_action(), ReadAction::Done);
    assert_eq!(progress.into_outcome(), Outcome::Read(Some(found(1, Some("x")))));
}

#[test]
fn nil_is_returned_only_when_every_reachable_replica_has_none() {
    let mut progress = read_of_three(2, 1, [true, false, true]);
    assert_eq!(progress.next_action(), ask(&[0]));
    progress.answered(0, 0, ReadReply::Missing);
    assert_eq!(progress.next_action(), ask(&[2]));
    progress.answered(2, 0, ReadReply::Missing);
    assert_eq!(progress.next_action(), ReadAction::Done);
    assert_eq!(progress.into_outcome(), Outcome::Read(None));
}

#[test]
fn a_replica_that_fails_is_replaced_by_the_next() {
    let mut progress = read_of_three(2, 1, [true; 3]);
    assert_eq!(progress.next_action(), ask(&[0]));
    progress.answered(0, 0, down());
    assert_eq!(progress.next_action(), ask(&[1]));
    progress.answered(1, 0, ReadReply::Found(found(4, None)));
    assert_eq!(progress.next_action(), ReadAction::Done, "a tombstone is an answer");
    assert_eq!(progress.into_outcome(), Outcome::Read(Some(found(4, None))));
}

#[test]
fn no_reachable_replica_is_no_quorum_and_never_nil() {
    let mut progress = read_of_three(2, 1, [false; 3]);
    assert_eq!(progress.next_action(), ReadAction::Done);
    assert_eq!(
        progress.into_outcome(),
        Outcome::Failed(QuorumError::TooFewForRead { answers: 0, needed: 1, reason: None })
    );
}

#[test]
fn newest_of_a_read_quorum_that_a_write_quorum_holds_needs_no_write_back() {
    let mut progress = read_of_three(2, 2, [true; 3]);
    assert_eq!(progress.next_action(), ask(&[0, 1]));
    progress.answered(0, 0, ReadReply::Found(found(5, Some("x"))));
    assert_eq!(progress.next_action(), ReadAction::Wait);
    progress.answered(1, 0, ReadReply::Found(found(5, Some("x"))));
    assert_eq!(progress.next_action(), ReadAction::Done);
}

#[test]
fn newest_is_written_back_to_a_write_quorum_before_it_is_returned() {
    let mut progress = read_of_three(2, 2, [true; 3]);
    assert_eq!(progress.next_action(), ask(&[0, 1]));
    progress.answered(0, 0, ReadReply::Missing);
    progress.answered(1, 0, ReadReply::Found(found(5, Some("x"))));
    assert_eq!(progress.next_action(), ReadAction::WriteBack(found(5, Some("x")), SmallVec::from_slice(&[0, 2])));
    progress.written_back(0, 0, WriteBackReply::Uncounted("syncing".into()));
    assert_eq!(progress.next_action(), ReadAction::Wait);
    progress.written_back(2, 0, WriteBackReply::Held);
    assert_eq!(progress.next_action(), ReadAction::Done);
    assert_eq!(progress.into_outcome(), Outcome::Read(Some(found(5, Some("x")))));
}

#[test]
fn a_replica_with_a_newer_record_starts_another_round() {
    let mut progress = read_of_three(3, 2, [true; 3]);
    assert_eq!(progress.next_action(), ask(&[0, 1]));
    progress.answered(0, 0, ReadReply::Found(found(5, Some("x"))));
    progress.answered(1, 0, ReadReply::Found(found(5, Some("x"))));
    assert_eq!(progress.next_action(), ReadAction::WriteBack(found(5, Some("x")), SmallVec::from_slice(&[2])));
    progress.written_back(2, 0, WriteBackReply::Newer);
    assert_eq!(progress.next_action(), ask(&[2, 0]), "the one with something newer first");
    assert_eq!(progress.round(), 1);
    progress.answered(0, 0, ReadReply::Missing);
    assert_eq!(progress.next_action(), ReadAction::Wait, "an answer of the round before does not count");
}

#[test]
fn a_record_that_cannot_be_written_back_is_not_returned() {
    let mut progress = read_of_three(3, 2, [true, true, false]);
    assert_eq!(progress.next_action(), ask(&[0, 1]));
    (0..2).for_each(|replica| progress.answered(replica, 0, ReadReply::Found(found(5, Some("x")))));
    assert_eq!(progress.next_action(), ReadAction::WriteBack(found(5, Some("x")), SmallVec::new()));
    assert_eq!(progress.next_action(), ReadAction::Done);
    assert_eq!(
        progress.into_outcome(),
        Outcome::Failed(QuorumError::NotWrittenBack { holders: 2, needed: 3, reason: None })
    );
}

#[test]
fn too_few_replies_are_no_quorum() {
    let mut progress = read_of_three(2, 2, [true, true, false]);
    assert_eq!(progress.next_action(), ask(&[0, 1]));
    progress.answered(0, 0, ReadReply::Found(found(5, Some("x"))));
    progress.answered(1, 0, down());
    assert_eq!(progress.next_action(), ReadAction::Done);
    assert_eq!(
        progress.into_outcome(),
        Outcome::Failed(QuorumError::TooFewForRead { answers: 1, needed: 2, reason: Some("down".into()) })
    );
}

/// One replica is stale, one has no record, and one is unreachable.
#[test]
fn stale_and_repaired_replicas_are_counted() {
    let mut progress =
        ReadProgress::new(Quorum { replicas: 4, write: 3, read: 3 }, [true, true, true, false].into_iter());
    assert_eq!(progress.next_action(), ask(&[0, 1, 2]));
    progress.answered(0, 0, ReadReply::Found(found(4, Some("old"))));
    progress.answered(1, 0, ReadReply::Missing);
    progress.answered(2, 0, ReadReply::Found(found(5, Some("new"))));
    assert_eq!(progress.next_action(), ReadAction::WriteBack(found(5, Some("new")), SmallVec::from_slice(&[0, 1])));
    assert_eq!(progress.disagreement(), Disagreement { stale: 2, repaired: 0 });
    progress.written_back(1, 0, WriteBackReply::Uncounted("down".into()));
    progress.written_back(0, 0, WriteBackReply::Held);
    assert_eq!(progress.disagreement(), Disagreement { stale: 2, repaired: 1 });
}

#[test]
fn a_replica_without_the_record_that_another_has_is_stale_for_a_read_of_one_too() {
    let mut progress = read_of_three(2, 1, [true; 3]);
    assert_eq!(progress.next_action(), ask(&[0]));
    progress.answered(0, 0, ReadReply::Missing);
    assert_eq!(progress.next_action(), ask(&[1, 2]));
    progress.answered(1, 0, ReadReply::Found(found(1, None)));
    assert_eq!(progress.next_action(), ReadAction::Done);
    assert_eq!(progress.disagreement(), Disagreement { stale: 1, repaired: 0 });
}

#[test]
fn a_speculating_read_of_one_asks_one_more_and_takes_the_first_reply() {
    let mut progress = read_of_three(2, 1, [true; 3]);
    assert_eq!(progress.next_action(), ask(&[0]));
    assert!(progress.may_speculate());
    progress.speculate();
    assert_eq!(progress.next_action(), ask(&[1]));
    assert_eq!(progress.next_action(), ReadAction::Wait);
    progress.answered(1, 0, down());
    assert_eq!(progress.next_action(), ReadAction::Wait, "0 may answer yet");
    progress.speculate();
    assert_eq!(progress.next_action(), ask(&[2]));
    progress.speculate();
    assert_eq!(progress.next_action(), ReadAction::Wait, "nobody is left");
    progress.answered(2, 0, ReadReply::Found(found(1, Some("x"))));
    assert_eq!(progress.next_action(), ReadAction::Done);
    assert!(!progress.may_speculate());
}

#[test]
fn a_quorum_read_never_speculates() {
    let mut progress = read_of_three(2, 2, [true; 3]);
    assert_eq!(progress.next_action(), ask(&[0, 1]));
    progress.speculate();
    assert_eq!(progress.next_action(), ReadAction::Wait);
}

fn long(hlc: u64) -> ReadRecord {
    ReadRecord { value: Some(vec![b'v'; 5000].into()), ..found(hlc, None) }
}

fn summary(hlc: u64) -> ReadRecord {
    ReadRecord { value: Some(ReadValue::Summary(Summary { kind: Kind::String, bytes: 5000 })), ..found(hlc, None) }
}

/// A read of two replicas, of which the second was asked briefly and has version 2.
fn with_a_summary(first: u64, is_brief: bool) -> ReadProgress {
    let mut progress = ReadProgress { is_brief, ..read_of_three(2, 2, [true; 3]) };
    assert_eq!(progress.next_action(), ask(&[0, 1]));
    progress.answered(0, 0, ReadReply::Found(found(first, Some("x"))));
    progress.answered(1, 0, ReadReply::Found(summary(2)));
    progress
}

#[test]
fn a_summary_confirms_the_string_of_another_replica() {
    let mut progress = with_a_summary(2, false);
    assert_eq!(progress.next_action(), ReadAction::Done);
    assert_eq!(progress.into_outcome(), Outcome::Read(Some(found(2, Some("x")))));
}

#[test]
fn a_newer_string_is_fetched_for_a_client_that_needs_it() {
    let mut progress = with_a_summary(1, false);
    assert_eq!((progress.next_action(), progress.asks_briefly()), (ask(&[1]), false));
    assert_eq!(progress.next_action(), ReadAction::Wait);
    progress.answered(1, 0, ReadReply::Found(long(2)));
    assert_eq!((progress.next_action(), progress.asks_briefly()), (ask(&[0, 2]), true));
    progress.answered(0, 0, ReadReply::Found(summary(2)));
    assert_eq!(progress.next_action(), ReadAction::Done);
    assert_eq!(progress.into_outcome(), Outcome::Read(Some(long(2))));
}

#[test]
fn a_long_string_does_not_move_if_a_write_quorum_shows_its_version() {
    let mut progress = with_a_summary(1, true);
    assert_eq!((progress.next_action(), progress.asks_briefly()), (ask(&[0, 2]), true));
    progress.answered(0, 0, ReadReply::Found(summary(1)));
    assert_eq!(progress.next_action(), ReadAction::Wait);
    progress.answered(2, 0, ReadReply::Found(summary(2)));
    assert_eq!(progress.next_action(), ReadAction::Done);
    assert_eq!(progress.into_outcome(), Outcome::Read(Some(summary(2))));
}

#[test]
fn a_long_string_that_the_others_go_on_lacking_is_fetched_and_written_back() {
    let mut progress = with_a_summary(1, true);
    for round in 0..CHECKS_MAX {
        assert_eq!(progress.next_action(), ask(&[0, 2]));
        progress.answered(0, round, down());
        progress.answered(2, round, ReadReply::Found(summary(1)));
    }
    assert_eq!((progress.next_action(), progress.asks_briefly()), (ask(&[1]), false));
    assert_eq!(progress.next_action(), ReadAction::Wait, "although two others have replied");
    progress.answered(1, CHECKS_MAX, ReadReply::Found(long(2)));
    assert_eq!(progress.next_action(), ReadAction::WriteBack(long(2), [0, 2].as_slice().into()));
}

#[test]
fn a_check_that_finds_a_newer_version_goes_on_with_that() {
    let mut progress = with_a_summary(1, true);
    assert_eq!(progress.next_action(), ask(&[0, 2]));
    for replica in [0, 2] {
        progress.answered(replica, 0, ReadReply::Found(summary(3)));
    }
    assert_eq!(progress.next_action(), ReadAction::Done);
    assert_eq!(progress.into_outcome(), Outcome::Read(Some(summary(3))));
}

#[test]
fn a_slow_check_gives_way_to_the_write_back_and_its_late_replies_are_ignored() {
    let mut progress = with_a_summary(1, true);
    assert_eq!(progress.next_action(), ask(&[0, 2]));
    assert!(progress.may_speculate());
    progress.speculate();
    assert_eq!(progress.next_action(), ask(&[1]));
    progress.answered(2, 0, ReadReply::Found(summary(3)));
    progress.answered(1, 1, ReadReply::Found(long(2)));
    assert_eq!(progress.next_action(), ReadAction::WriteBack(long(2), [0, 2].as_slice().into()));
}

#[test]
fn a_key_is_missing_without_a_slow_replica_only_if_the_others_meet_every_write_quorum() {
    for (slow, copies_min, second, expected) in [
        (2, 2, ReadReply::Missing, ReadAction::Done),
        (1, 2, ReadReply::Missing, ReadAction::Wait),
        (2, 1, ReadReply::Missing, ReadAction::Wait),
        (2, 2, ReadReply::Uncounted("down".to_owned()), ReadAction::Wait),
        (2, 3, ReadReply::Undecided, ReadAction::Wait),
    ] {
        let mut read = ReadProgress::new(Quorum { replicas: 3, write: 2, read: 1 }, [true; 3].into_iter());
        read.set_slow([slow].into_iter(), copies_min);
        read.answered(0, 0, ReadReply::Missing);
        read.answered(1, 0, second);
        read.asked(2);
        assert_eq!(read.next_action(), expected, "replica {slow} is slow, {copies_min} copies");
    }
}

#[test]
fn a_replica_is_asked_again_for_the_version_that_another_one_has_accepted() {
    let accepted = |hlc| ReadReply::Accepted(found(hlc, None).version);
    let begin = || {
        let mut progress = read_of_three(2, 1, [true; 3]);
        progress.replies_min = 2;
        assert_eq!(progress.next_action(), ask(&[0, 1]));
        progress.answered(0, 0, ReadReply::Found(found(1, Some("old"))));
        progress.answered(1, 0, accepted(2));
        assert_eq!(progress.next_action(), ask(&[2, 0]));
        progress
    };
    let mut progress = begin();
    progress.answered(2, 0, accepted(4));
    assert_eq!(progress.next_action(), ReadAction::Wait);
    progress.answered(0, 0, ReadReply::Found(found(3, Some("new"))));
    assert_eq!(progress.next_action(), ReadAction::Done);
    assert_eq!(progress.into_outcome(), Outcome::Read(Some(found(3, Some("new")))));

    let mut without_second_reply = begin();
    without_second_reply.answered(2, 0, ReadReply::Found(found(1, Some("old"))));
    assert_eq!(without_second_reply.next_action(), ReadAction::Done);

    let mut stuck = begin();
    stuck.answered(2, 0, down());
    for expected in [ask(&[0]), ask(&[0]), ReadAction::Done] {
        stuck.answered(0, 0, ReadReply::Found(found(1, Some("old"))));
        assert_eq!(stuck.next_action(), expected);
    }
    assert_eq!(stuck.into_outcome(), Outcome::Failed(QuorumError::UndecidedTransaction));
}
