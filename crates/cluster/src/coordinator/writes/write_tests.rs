//! One write, reply by reply.

use ringkv_base::ring::NodeNumber;
use ringkv_base::version::Hlc;

use super::*;

const INCARNATION: Incarnation = Incarnation::FIRST;

fn version(hlc: u64) -> Version {
    Version::new(Hlc(hlc), NodeNumber(0), INCARNATION)
}

fn acked() -> WriteReply {
    WriteReply::Acked(ReplacedRecord::default())
}

fn lost() -> WriteReply {
    WriteReply::Lost("timed out".into())
}

/// A write to three replicas with W = `write`, stamped 10 and sent to the first `sent` of them.
fn write_of_three(write: u16, sent: usize) -> WriteProgress {
    let quorum = Quorum { replicas: 3, write, read: 1 };
    let mut progress = WriteProgress::new(quorum, quorum);
    progress.stamp(version(10));
    (0..sent).for_each(|replica| progress.sent(replica, INCARNATION));
    progress
}

/// The version in the way may be too far ahead for this node's clock.
#[test]
fn a_write_that_is_given_up_after_a_promise_is_not_stamped_again() {
    let revert = |progress: &mut WriteProgress| {
        for replica in 0..2 {
            progress.revert_sent();
            progress.revert_answered(replica, INCARNATION, Ok(()));
        }
        progress.next_action()
    };
    let mut progress = write_of_three(2, 2);
    progress.answered(0, 1, acked());
    progress.answered(1, 1, WriteReply::Conflict(version(99)));
    assert_eq!(progress.next_action(), WriteAction::Revert);
    assert_eq!(revert(&mut progress), WriteAction::Restamp(version(99)));

    assert_eq!(progress.give_up("drift".to_owned()), WriteAction::Revert);

    assert_eq!(revert(&mut progress), WriteAction::Done);
    assert!(matches!(
        progress.completion(),
        Completion::Outcome(Outcome::Failed(QuorumError::Reverted { acks: 1, .. }))
    ));
}

#[test]
fn is_done_at_the_quorums_ack_and_not_before() {
    let mut progress = write_of_three(2, 3);
    assert_eq!(progress.next_action(), WriteAction::Wait);
    progress.answered(1, 1, acked());
    assert_eq!(progress.next_action(), WriteAction::Wait);
    progress.answered(0, 1, acked());
    assert_eq!(progress.next_action(), WriteAction::Done);
    assert_eq!(progress.completion(), Completion::Outcome(Outcome::Written(ReplacedRecord::default())));
}

#[test]
fn newest_record_before_the_write_is_reported() {
    let mut progress = write_of_three(2, 3);
    progress.answered(0, 1, WriteReply::Acked(ReplacedRecord { version: version(3), live: true }));
    progress.answered(1, 1, WriteReply::Acked(ReplacedRecord { version: version(4), live: false }));
    assert_eq!(progress.next_action(), WriteAction::Done);
    assert_eq!(
        progress.completion(),
        Completion::Outcome(Outcome::Written(ReplacedRecord { version: version(4), live: false }))
    );
}

#[test]
fn a_majority_write_with_one_stale_reply_only_waits() {
    let mut progress = write_of_three(2, 3);
    progress.answered(0, 1, WriteReply::Stale(version(20)));
    assert_eq!(progress.next_action(), WriteAction::Wait, "retrying now could let one write take effect twice");
    progress.answered(1, 1, acked());
    progress.answered(2, 1, acked());
    assert_eq!(progress.next_action(), WriteAction::Done);
}

#[test]
fn a_stale_quorum_stamps_again_above_the_largest_and_ignores_late_replies() {
    let mut progress = write_of_three(2, 3);
    progress.answered(0, 1, WriteReply::Stale(version(20)));
    progress.answered(1, 1, WriteReply::Stale(version(30)));
    assert_eq!(progress.next_action(), WriteAction::Restamp(version(30)));

    progress.stamp(version(31));
    (0..3).for_each(|replica| progress.sent(replica, INCARNATION));
    progress.answered(2, 1, acked());
    assert_eq!(progress.next_action(), WriteAction::Wait, "that ack was for the first stamp");
    progress.answered(0, 2, acked());
    progress.answered(1, 2, acked());
    assert_eq!(progress.next_action(), WriteAction::Done);
}

#[test]
fn gives_up_after_a_few_stamps_and_names_them_all_in_the_revert() {
    let mut progress = write_of_three(3, 3);
    for (attempt, stamp) in (1..=STAMPS_MAX).zip(0..) {
        assert_eq!(progress.attempt(), attempt);
        progress.answered(0, progress.attempt(), WriteReply::Stale(version(1000)));
        if progress.attempt() < STAMPS_MAX {
            assert_eq!(progress.next_action(), WriteAction::Restamp(version(1000)));
            progress.stamp(version(1001 + stamp));
            (0..3).for_each(|replica| progress.sent(replica, INCARNATION));
        }
    }
    assert_eq!(progress.next_action(), WriteAction::Revert);
    assert_eq!(progress.stamps().len(), STAMPS_MAX);
}

#[test]
fn says_reverted_only_when_every_replica_it_was_sent_to_has_confirmed() {
    for confirmations in 0..=2_usize {
        let mut progress = write_of_three(3, 2);
        progress.answered(0, 1, acked());
        assert_eq!(progress.next_action(), WriteAction::Revert, "the third replica was known to be down");
        assert!(progress.may_hold(0) && progress.may_hold(1) && !progress.may_hold(2));
        (0..2).for_each(|_| progress.revert_sent());
        for replica in 0..2 {
            assert_eq!(progress.next_action(), WriteAction::Wait);
            let reply = if replica < confirmations { Ok(()) } else { Err("kept".into()) };
            progress.revert_answered(replica, INCARNATION, reply);
        }
        assert_eq!(progress.next_action(), WriteAction::Done);
        let reverted = matches!(
            progress.completion(),
            Completion::Outcome(Outcome::Failed(QuorumError::Reverted { acks: 1, .. }))
        );
        assert_eq!(reverted, confirmations == 2, "{confirmations} confirmations");
    }
}

#[test]
fn a_restarted_replica_cannot_confirm_for_its_earlier_incarnation() {
    let mut progress = write_of_three(2, 3);
    progress.answered(1, 1, lost());
    progress.answered(2, 1, lost());
    assert_eq!(progress.next_action(), WriteAction::Revert);
    for (replica, incarnation) in [(0, INCARNATION), (1, INCARNATION), (2, INCARNATION.next())] {
        progress.revert_sent();
        progress.revert_answered(replica, incarnation, Ok(()));
    }
    assert_eq!(progress.next_action(), WriteAction::Done);
    assert!(matches!(
        progress.completion(),
        Completion::Outcome(Outcome::Failed(QuorumError::Indeterminate { acks: 0, .. }))
    ));
}

#[test]
fn a_replica_that_cannot_be_asked_makes_the_outcome_indeterminate() {
    let mut progress = write_of_three(2, 2);
    progress.answered(1, 1, lost());
    assert_eq!(progress.next_action(), WriteAction::Revert);
    progress.revert_sent();
    progress.revert_unsent("node-2 is down".into());
    progress.revert_answered(0, INCARNATION, Ok(()));
    assert_eq!(progress.next_action(), WriteAction::Done);
    assert!(matches!(progress.completion(), Completion::Outcome(Outcome::Failed(QuorumError::Indeterminate { .. }))));
}

#[test]
fn a_write_that_was_never_sent_is_reverted_by_itself() {
    let mut progress = write_of_three(1, 0);
    assert_eq!(progress.next_action(), WriteAction::Revert);
    assert_eq!(progress.next_action(), WriteAction::Done);
    assert_eq!(
        progress.completion(),
        Completion::Outcome(Outcome::Failed(QuorumError::Reverted { acks: 0, needed: 1, reason: None }))
    );
}

#[test]
fn a_write_that_a_promise_refuses_is_stamped_again_after_its_revert() {
    let mut progress = write_of_three(2, 3);
    progress.answered(0, 1, acked());
    progress.answered(1, 1, WriteReply::Conflict(version(20)));
    assert_eq!(progress.next_action(), WriteAction::Wait);
    progress.answered(2, 1, WriteReply::Conflict(version(30)));
    assert_eq!(progress.next_action(), WriteAction::Revert);
    (0..3).for_each(|_| progress.revert_sent());
    (0..3).for_each(|replica| progress.revert_answered(replica, INCARNATION, Ok(())));
    assert_eq!(progress.next_action(), WriteAction::Restamp(version(30)));
}

#[test]
fn a_write_that_was_read_before_a_promise_refused_it_is_not_stamped_again() {
    let mut progress = write_of_three(2, 3);
    progress.answered(0, 1, acked());
    progress.answered(1, 1, WriteReply::Conflict(version(20)));
    progress.answered(2, 1, WriteReply::Conflict(version(20)));
    assert_eq!(progress.next_action(), WriteAction::Revert);
    (0..3).for_each(|_| progress.revert_sent());
    progress.revert_answered(0, INCARNATION, Err("a replica could not take the write back any more".to_owned()));
    (1..3).for_each(|replica| progress.revert_answered(replica, INCARNATION, Ok(())));
    assert_eq!(progress.next_action(), WriteAction::Done);
    assert!(matches!(progress.completion(), Completion::Outcome(Outcome::Failed(QuorumError::Indeterminate { .. }))));
}

#[test]
fn an_updates_write_is_reverted_instead_of_stamped_again() {
    let mut progress = WriteProgress::of_update(Quorum { replicas: 3, write: 2, read: 1 });
    progress.stamp(version(10));
    (0..3).for_each(|replica| progress.sent(replica, INCARNATION));
    progress.answered(0, 1, acked());
    progress.answered(1, 1, WriteReply::Stale(version(20)));
    progress.answered(2, 1, WriteReply::Conflict(version(19)));
    assert_eq!(progress.next_action(), WriteAction::Revert);
    assert_eq!(
        [0, 1, 2].map(|replica| progress.may_hold(replica)),
        [true, false, false],
        "those have refused for good"
    );
    progress.revert_sent();
    progress.revert_answered(0, INCARNATION, Ok(()));
    assert_eq!(progress.next_action(), WriteAction::Done);
    assert_eq!(progress.completion(), Completion::Conflict(version(20)));
}

/// The replica can no longer confirm that the write was never there, but its reply says that it has refused it.
#[test]
fn a_late_refusal_of_an_updates_write_is_as_good_as_a_revert() {
    let mut progress = WriteProgress::of_update(Quorum { replicas: 3, write: 2, read: 1 });
    progress.stamp(version(10));
    (0..3).for_each(|replica| progress.sent(replica, INCARNATION));
    (0..2).for_each(|replica| progress.answered(replica, 1, WriteReply::Stale(version(20))));
    assert_eq!(progress.next_action(), WriteAction::Revert);
    progress.revert_sent();
    progress.answered(2, 1, WriteReply::Stale(version(20)));
    progress.revert_answered(2, INCARNATION, Err("a replica could not take the write back any more".to_owned()));
    assert_eq!(progress.next_action(), WriteAction::Done);
    assert_eq!(progress.completion(), Completion::Conflict(version(20)));
}

/// With a configured W of two, a read may have returned the write from the two replicas that stored it.
#[test]
fn a_write_of_all_replicas_is_not_stamped_again_while_the_cluster_could_read_it() {
    let configured = Quorum { replicas: 3, write: 2, read: 2 };
    let mut progress = WriteProgress::new(Quorum { write: 3, ..configured }, configured);
    progress.stamp(version(10));
    (0..3).for_each(|replica| progress.sent(replica, INCARNATION));
    progress.answered(0, 1, acked());
    progress.answered(1, 1, acked());
    progress.answered(2, 1, WriteReply::Stale(version(20)));
    assert_eq!(progress.next_action(), WriteAction::Revert);
}

#[test]
fn only_a_stale_quorum_lets_replicas_store_a_write_below_newer_ones() {
    let mut progress = write_of_three(2, 3);
    assert!(!progress.may_insert_below());
    progress.answered(0, 1, WriteReply::Stale(version(20)));
    assert_eq!(progress.next_action(), WriteAction::Wait);
    assert!(!progress.may_insert_below(), "what is newer there may have had its quorum before");
    progress.answered(1, 1, WriteReply::Stale(version(30)));
    assert_eq!(progress.next_action(), WriteAction::Restamp(version(30)));
    assert!(progress.may_insert_below());
}

#[test]
fn a_syncing_replicas_record_does_not_let_a_write_be_inserted_below() {
    let mut progress = write_of_three(2, 3);
    progress.answered(0, 1, WriteReply::Stale(version(20)));
    progress.answered(1, 1, WriteReply::StaleSyncing(version(30)));
    assert_eq!(progress.next_action(), WriteAction::Wait, "the third may know better");
    progress.answered(2, 1, WriteReply::Lost("late".to_owned()));
    assert_eq!(progress.next_action(), WriteAction::Restamp(version(30)), "they refuse it all the same");
    assert!(!progress.may_insert_below());
}

/// The third replica is dead, so it is unknown whether the newer version of the second one was acknowledged before.
#[test]
fn a_write_that_a_newer_one_kept_from_its_quorum_is_stamped_again_after_its_revert() {
    let mut progress = write_of_three(2, 2);
    progress.answered(0, 1, acked());
    progress.answered(1, 1, WriteReply::Stale(version(20)));
    assert_eq!(progress.next_action(), WriteAction::Revert);
    (0..2).for_each(|_| progress.revert_sent());
    (0..2).for_each(|replica| progress.revert_answered(replica, INCARNATION, Ok(())));
    assert_eq!(progress.next_action(), WriteAction::Restamp(version(20)));
    assert!(!progress.may_insert_below(), "what is newer may have had its quorum before");
}

/// The client reads from that replica next.
#[test]
fn a_write_with_its_quorum_waits_for_a_required_reply() {
    let mut progress = write_of_three(2, 3);
    progress.require_reply(2);
    (0..2).for_each(|replica| progress.answered(replica, 1, acked()));
    assert_eq!(progress.next_action(), WriteAction::Wait);
    progress.answered(2, 1, lost());
    assert_eq!(progress.next_action(), WriteAction::Done);
    assert!(matches!(progress.completion(), Completion::Outcome(Outcome::Written(_))));
}
