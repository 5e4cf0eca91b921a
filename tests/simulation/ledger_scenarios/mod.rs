//! Fixed scenarios for the rules by which a request takes effect exactly once (docs/internals/exactly-once.md).
//!
//! The request in doubt is about the key `k`. Its client's node, the *origin*, is no replica of that. A scenario freezes the origin to
//! put the decision off, and freezes a replica to keep it out of a quorum.

mod copies;
mod decisions;
mod dropping;
mod plain_writes;
pub(crate) mod steps;
mod transactions;

use ringkv::mutation::Mutation;

/// The scenario that fails if this rule is broken.
pub(crate) fn scenario_of(mutation: Mutation) -> Option<fn()> {
    Some(match mutation {
        Mutation::DoubtIsNotDecided | Mutation::NoReceipts => decisions::an_update_whose_proposer_dies_counts_once,
        Mutation::LostAttemptCounts => decisions::an_attempt_that_another_update_has_missed_is_repeated,
        Mutation::DecisionOnlyReads => decisions::an_attempt_that_its_decision_has_missed_never_takes_effect,
        Mutation::VerdictIsIgnored => decisions::only_one_of_two_attempts_below_a_plain_write_counts,
        Mutation::RevertKeepsEntry => decisions::a_reverted_attempt_does_not_give_the_reply,
        Mutation::PrepareIgnoresFence | Mutation::OneRoundIgnoresFence => {
            decisions::a_request_that_arrives_after_its_decision_is_refused
        }
        Mutation::RareEntryIsNotSpread => copies::an_attempt_that_an_update_has_built_on_is_not_repeated,
        Mutation::WriteBackHasNoEntry => copies::an_attempt_that_a_read_has_copied_is_not_repeated,
        Mutation::FetchHasNoEntry => copies::an_attempt_that_anti_entropy_has_copied_is_not_repeated,
        Mutation::LedgerIsNotFetched => copies::a_restarted_replica_knows_of_an_update_that_was_overwritten,
        Mutation::BaseIsNotRechecked => plain_writes::an_update_does_not_put_a_write_before_one_that_had_ended,
        Mutation::DoubtfulWriteIsAcked => plain_writes::a_write_below_one_that_had_ended_is_repeated,
        Mutation::ReadLeavesNoMark => plain_writes::a_write_that_was_read_is_not_repeated,
        Mutation::UnchangedLeavesNoMark => plain_writes::a_write_that_an_update_has_only_seen_is_not_repeated,
        Mutation::PartsLeaveNoEntries => plain_writes::a_write_that_a_large_transaction_has_replaced_is_not_repeated,
        Mutation::ReadKeyIsNotInEntry => plain_writes::a_write_that_a_transaction_has_only_read_is_not_repeated,
        Mutation::ReservedBaseIsReverted => plain_writes::a_write_that_a_transaction_has_only_read_is_not_reverted,
        Mutation::MarkIgnoresFence => plain_writes::a_slow_read_does_not_return_a_write_that_is_being_repeated,
        Mutation::ForgottenHasNoEffect => dropping::an_update_whose_entry_was_dropped_is_not_repeated,
        Mutation::SendingNodeIsAbsent => dropping::an_entry_stays_for_a_node_that_still_sends_requests,
        Mutation::FloorIsNotPassedOn => dropping::an_entry_stays_for_a_node_that_only_others_reach,
        Mutation::FloorOfSuspectIsLeftOut => dropping::an_entry_stays_for_a_distant_node_that_only_others_reach,
        Mutation::ForwardIdsAreReused => decisions::an_update_is_no_duplicate_of_one_of_an_earlier_process,
        Mutation::DialledProcessKeepsIncarnation => decisions::a_process_that_is_dialled_first_gets_its_own_incarnation,
        Mutation::FloorsAreIgnored => dropping::an_entry_stays_while_its_client_waits,
        Mutation::TombstoneGoesBeforeLedger => dropping::an_update_whose_key_was_deleted_and_made_again_is_not_repeated,
        Mutation::SettlingHasNoVerdict => transactions::a_transaction_that_was_settled_as_lost_is_repeated,
        Mutation::ProposerWithoutQuorumRetries => {
            transactions::a_transaction_whose_proposer_loses_its_quorum_goes_to_another
        }
        Mutation::EntryStaysWithRecord => transactions::a_distributed_transaction_whose_result_is_lost_counts_once,
        Mutation::MessagesDieWithProposer | Mutation::MessagesAreDeliveredTwice | Mutation::ReplyOvertakesMessages => {
            transactions::each_subscriber_gets_the_message_of_a_dead_proposer_once
        }
        _ => return None,
    })
}
