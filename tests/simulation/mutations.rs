//! Every rule that is broken on purpose must be noticed; where one is not, the simulation is blind.
//!
//! A broken rule shows in few themes, and each new theme takes seeds from the others. So the seeds of a mutation draw only from
//! the themes about its rule. Then the number of seeds until one fails does not depend on the other themes. All other tests draw
//! from all themes.

use ringkv::mutation::{self, Mutation};

use crate::runner::{Search, first_failure, print, run};
use crate::{env_number, fixed_scenarios, schedule_seeds, theme};

/// Seeds after which a mutation counts as not caught.
const SEEDS: u64 = 1_000;

const HARMS_TO_BYSTANDERS: [Mutation; 3] =
    [Mutation::ClaimHasOtherKeys, Mutation::RepliesPushOutEntries, Mutation::AnyProgressExtendsDeadline];

/// The themes that are about a rule, by words of their names.
#[expect(clippy::too_many_lines, reason = "it is a table with a row for each mutation")]
fn themes_of(mutation: Mutation) -> &'static [&'static str] {
    match mutation {
        Mutation::NoStaleRule | Mutation::FlushByOwnClock => &["clocks minutes apart"],
        Mutation::ClockIgnoresPeers => &["clocks that are set wrong and right again"],
        Mutation::RetryAtFirstStale | Mutation::StaleIsAck => &["writes that race"],
        Mutation::NoWriteBack | Mutation::CheckCountsAnyVersion => {
            &["one is away, then another", "links that work one way", "clocks minutes apart"]
        }
        Mutation::SyncingServesReads => &["restarts in quick succession"],
        Mutation::SyncingAcks | Mutation::SyncingCountsForFlush => &["one is away, then another"],
        Mutation::SyncingConfirmsRevert => &["nodes that forget what they have shown"],
        Mutation::RevertAfterRead
        | Mutation::NoUndoRecord
        | Mutation::RevertedTooEarly
        | Mutation::AbortMarkerIsIgnored => &["writes taken back, and late messages"],
        Mutation::DiskCountsAtOnce
        | Mutation::SyncingHoldNothing
        | Mutation::FlushMarkerNotSynced
        | Mutation::HeldReplyIsSent
        | Mutation::PushBeforeSync
        | Mutation::MessageLeavesBeforeSync
        | Mutation::LinkWaitsForEachSync => &["disks that lose their last second"],
        Mutation::ReplyBeforeSync
        | Mutation::ReadShowsUnsyncedKey
        | Mutation::ReadWaitsForOtherKeys
        | Mutation::OneAckStandsForTwoDisks
        | Mutation::LogRemovedTooEarly
        | Mutation::IncarnationNotSynced
        | Mutation::RefusedWritesAreLogged => &["disks that always sync"],
        Mutation::UnsyncedLogIsIntact | Mutation::CeilingIsNotRaised | Mutation::WriteOvertakesOwnIntent => {
            &["disks that stand in"]
        }
        Mutation::SwitchBeforeLastWrites | Mutation::SwitchWithoutDraining | Mutation::UncommittedStaysBehind => {
            &["members with few copies"]
        }
        Mutation::NoFence
        | Mutation::AcceptedChangeLiesDormant
        | Mutation::OnlyNewReplicasCopy
        | Mutation::MissedSwitchCounts
        | Mutation::LeftoversStay
        | Mutation::WriteKeepsFormerQuorum => &["members"],
        Mutation::StubIsMissing
        | Mutation::MoveOverwritesNewer
        | Mutation::StubBeforeSync
        | Mutation::ChecksumIsIgnored => &["disks"],
        // The search over all features has no themes.
        Mutation::FullDiskEvictsColdKeys
        | Mutation::FullNodeTakesValues
        | Mutation::SnapshotKeepsLoadedValue
        | Mutation::AllKeysCanMoveToDisk
        | Mutation::ForecastOmitsLedger
        | Mutation::SweepForgetsReads
        | Mutation::StartIgnoresLock
        | Mutation::LockAwaitsCatchUp
        | Mutation::UnsavedEpochIsForgotten
        | Mutation::ScriptListsOwnCopies
        | Mutation::DecliningNodeStaysInSync
        | Mutation::CopiesTakeNoRoom
        | Mutation::DamagedCopiesAreMerged
        | Mutation::StepOfTransactionIsNotSynced
        | Mutation::KeyLeavesUnsyncedTransaction
        | Mutation::RepeatedMessageIsDelivered
        | Mutation::GapIsPassedOver
        | Mutation::LastNumberIsNotSent
        | Mutation::ShortCutDropsMessages
        | Mutation::NumberIsNotDeposited
        | Mutation::EventsDieWithProposer
        | Mutation::PublisherLeavesNoReceipt
        | Mutation::DeletionIsForgottenEarly
        | Mutation::CutOffNodeKeepsSubscribers
        | Mutation::TurnsOverlap
        | Mutation::TurnLearnsNothing
        | Mutation::TurnTakesEarlierTime
        | Mutation::RestartForgetsTurns
        | Mutation::LapsedTurnSucceeds
        | Mutation::MinorityChangesTable
        | Mutation::RestoreDropsRules => &[],
        Mutation::SeparateNodeIsMerged => &["members with directories"],
        Mutation::EvictionOfOneNode | Mutation::EvictionAsTombstone => &["eviction while"],
        Mutation::RevertNotSynced => &["disks that hold reverted writes"],
        Mutation::OldDirectoryIsBelieved
        | Mutation::SyncingLogsPosition
        | Mutation::DamagedCopyOutdatesPeers
        | Mutation::ProofIgnoresDisk => &["disks that are replaced by old copies"],
        Mutation::ResetLinkIsDown | Mutation::ResetRepeatsNothing => &["amid resets"],
        Mutation::BrokenLinksAreIgnored => &["at a broken link"],
        Mutation::KeysAreNotPolled => &["at a node that none can dial"],
        Mutation::NoIncarnation => &["a coordinator that forgets"],
        Mutation::TombstonesByAge | Mutation::ProofOfOneRound => &["deletes while somebody is away"],
        Mutation::EarlyDropUnconfirmed | Mutation::EarlyDropWithoutDrain | Mutation::LateBaseIsStored => {
            &["a bit of everything"]
        }
        Mutation::DroppedIsNotCheckedAgain
        | Mutation::LinkOutlivesIncarnation
        | Mutation::AbsentNodeIsServed
        | Mutation::AbsenceIsNotCovered
        | Mutation::ExcludedNodeKeepsRecords
        | Mutation::CopiesOfExcludedNodeStay
        | Mutation::HorizonIsNotLogged => &["tombstones beyond their limit"],
        Mutation::HintsOutliveTombstones | Mutation::EarlyDropIgnoresHints => &["hints of what was deleted"],
        Mutation::FlushIgnoresPromises => &["updates and flushes that race"],
        Mutation::PromiseIsIgnored => &["updates and writes that race"],
        Mutation::CommitRecordIsIgnored
        | Mutation::DecisionIsNotWritten
        | Mutation::RecordedBaseHasNoQuorum
        | Mutation::RecordedBaseMayExpire
        | Mutation::RecordedDeltaOnAnyBase
        | Mutation::ReferenceToAnyVersion
        | Mutation::BacklogSkipsGap
        | Mutation::PartIsNotConfirmed
        | Mutation::PartTravelsAlone
        | Mutation::LearnedKeysAreForgotten
        | Mutation::JoinedKeysAreForgotten
        | Mutation::OverlappingSettlingGoesOn
        | Mutation::SettlingHasNoBackoff
        | Mutation::ReplicaProposesItsRefresh
        | Mutation::StarvedClaimIsPassed
        | Mutation::ClaimOfReadExpires
        | Mutation::StarvedUpdateDoesNotClaim
        | Mutation::DistantProposerIsGivenUp
        | Mutation::SettlesForUnlinkedNode
        | Mutation::SettlingIsPassedOn
        | Mutation::LateRequestIsSettled
        | Mutation::EndedIntentIsSettled
        | Mutation::KeysAreFreeBetweenAttempts
        | Mutation::SettlingIsInterrupted
        | Mutation::SmallIsSettledInParts
        | Mutation::CacheIgnoresVersion => &["transactions across replicas"],
        Mutation::KeyIsNotReserved
        | Mutation::AnyBaseIsAccepted
        | Mutation::OneRoundIgnoresPromises
        | Mutation::ProposerStoresFirst
        | Mutation::ChildIgnoresNewerWrite
        | Mutation::ChildLeavesNoMinBallot
        | Mutation::ChildOmitsReceipts
        | Mutation::AbandonedIntentAdmitsChildren
        | Mutation::RetryWithoutRevert
        | Mutation::EarlierIncarnationIsHeard
        | Mutation::UnchangedIsNotChecked => &["updates in one round"],
        Mutation::ReadKeyIsNotCompared
        | Mutation::ReadKeyIsNotPromised
        | Mutation::ReservedBaseIsReverted
        | Mutation::ReadKeyIsNotInEntry
        | Mutation::OneRoundLeavesNoIntent
        | Mutation::ProposerNotesNoIntent
        | Mutation::ReadsAreNotRechecked
        | Mutation::ReplyOvertakesKeys
        | Mutation::NewProposerOvertakesMessages => &["shared keys"],
        Mutation::AckIsNotDeferred
        | Mutation::DeferredWriteIsRead
        | Mutation::SyncingNodeReadsUndecided
        | Mutation::ReadKeyMayBeNewer
        | Mutation::AdoptedWriteIsRepeated
        | Mutation::AdoptedWriteIsStale
        | Mutation::LaggingCopyIsRead
        | Mutation::OverdueKeyIsRead
        | Mutation::ReleasedWritesStayRecorded => &[theme::SHARED_KEYS],
        Mutation::PredictionIsNotConfirmed | Mutation::WatchMissesEarlierMember => &[theme::GROUPS],
        Mutation::CancelledPopIsKept
        | Mutation::LastWaiterIsWoken
        | Mutation::TurnOutlastsWaiter
        | Mutation::QueryOvertakesUpdate
        | Mutation::ListingMissesItsRound
        | Mutation::EventsIgnoreOwnQuorum => &["sessions in a healthy cluster"],
        Mutation::DoubtIsNotDecided
        | Mutation::NoReceipts
        | Mutation::LostAttemptCounts
        | Mutation::VerdictIsIgnored
        | Mutation::SettlingHasNoVerdict
        | Mutation::DecisionOnlyReads
        | Mutation::RareEntryIsNotSpread
        | Mutation::EntryStaysWithRecord
        | Mutation::PartsLeaveNoEntries
        | Mutation::WriteBackHasNoEntry
        | Mutation::FetchHasNoEntry
        | Mutation::LedgerIsNotFetched
        | Mutation::RevertKeepsEntry
        | Mutation::PrepareIgnoresFence
        | Mutation::OneRoundIgnoresFence
        | Mutation::BaseIsNotRechecked
        | Mutation::DoubtfulWriteIsAcked
        | Mutation::ReadLeavesNoMark
        | Mutation::UnchangedLeavesNoMark
        | Mutation::MarkIgnoresFence
        | Mutation::ForgottenHasNoEffect
        | Mutation::FloorsAreIgnored
        | Mutation::FloorIsNotPassedOn
        | Mutation::FloorOfSuspectIsLeftOut
        | Mutation::SendingNodeIsAbsent
        | Mutation::ForwardIdsAreReused
        | Mutation::DialledProcessKeepsIncarnation
        | Mutation::ProposerWithoutQuorumRetries
        | Mutation::KeysAreNotClaimed
        | Mutation::ReadDoesNotClaim
        | Mutation::ClaimIsNotPassedOn
        | Mutation::DecisionWaitsBehindClaim
        | Mutation::DeadlineIgnoresProgress
        | Mutation::RulesChangeUnderRequests
        | Mutation::WelcomeOmitsEpoch
        | Mutation::MovingKeysAreServed
        | Mutation::ScriptMissesFormerKey
        | Mutation::QueueKeepsFormerKeys
        | Mutation::WaiterKeepsFormerKeys
        | Mutation::ScanIgnoresNewRules
        | Mutation::OnlyFirstReplicaMoves
        | Mutation::SlowMoverIsOvertaken
        | Mutation::FormerKeyGoesBeforeSync
        | Mutation::MovesEndBeforeSync
        | Mutation::ScriptDeletesFormerKey
        | Mutation::SwitchBeforeSync
        | Mutation::LaggingPeerOutdatesSnapshot
        | Mutation::AnyProgressExtendsDeadline
        | Mutation::RepliesPushOutEntries
        | Mutation::ClaimHasOtherKeys
        | Mutation::WaveIsUnordered
        | Mutation::WriteOvertakesMessage
        | Mutation::SeriesGoesOnBehindWaiter
        | Mutation::CommandOvertakesWaiters
        | Mutation::PipelineOvertakesWaiters
        | Mutation::ScriptOvertakesWaiters
        | Mutation::RemovalOvertakesReaders
        | Mutation::NewcomerOvertakesWaiters
        | Mutation::AllDeadNodesCount
        | Mutation::TombstoneGoesBeforeLedger
        | Mutation::MessagesDieWithProposer
        | Mutation::MessagesAreDeliveredTwice
        | Mutation::ReplyOvertakesMessages => &["while one node fails"],
        Mutation::LaggingQueueIsBelieved => &["model of blocked clients"],
        Mutation::NoNamesAfterMark
        | Mutation::LateNamesAreForgotten
        | Mutation::UnstableKeyIsForgotten
        | Mutation::FailedRoundForgetsNames
        | Mutation::SilentNodeCounts
        | Mutation::DownloadIsNoSnapshot
        | Mutation::ReturnedNodeCounts => &["sessions with streams and backups"],
        Mutation::WriteGoesKeyByKey
        | Mutation::LongWriteIsDivided
        | Mutation::RenameGoesInSteps
        | Mutation::TransactionIsDivided => &["model of writes"],
        Mutation::UnconfirmedReplicaIsRead => &["model of node reads"],
        Mutation::DistributedWriteIsRead
        | Mutation::VersionIsNotChecked
        | Mutation::ProposerVouchesForAnyWrite
        | Mutation::ProposerIsReadAlone
        | Mutation::OwnCopiesAreReadOnce
        | Mutation::KeysAreReadOnce
        | Mutation::YoungKeysCount
        | Mutation::ResolvedKeysAreOld
        | Mutation::WatchIgnoresTombstone
        | Mutation::WatchedTombstoneIsDropped
        | Mutation::OperationsGoSideBySide
        | Mutation::UpdatesGoSideBySide => &["model of all commands"],
        Mutation::InvalidationOvertakesWrite => &["model of notifications", "model of caches"],
        Mutation::UnlinkedProposerIsGone => &["model of caches"],
        Mutation::PeersAreNotAsked
        | Mutation::OwnCopyIsIndexed
        | Mutation::KeyIsReadOnce
        | Mutation::AbsencesAreEqual
        | Mutation::RunningRefreshIsJoined
        | Mutation::EarlierAnswerCounts
        | Mutation::FirstBatchCounts
        | Mutation::NewSourceListsNothing
        | Mutation::UnlistedKeyStays
        | Mutation::SyncingSourceCounts
        | Mutation::AnyPeerCovers
        | Mutation::IndexIgnoresSwitch
        | Mutation::ShardsAreNotFiltered
        | Mutation::FailedSearcherIsLeftOut
        | Mutation::SearchSeesPartOfTransaction
        | Mutation::ExpiredDocumentStays => &["model of searches"],
        Mutation::ListedIntentIsDropped | Mutation::SyncingNodeEndsIntent => &["disks and transfers across power cuts"],
        Mutation::PromiseIsForgotten => &["left where nobody can ask"],
        Mutation::DeltaOnAnyBase
        | Mutation::ExpiredBaseCounts
        | Mutation::IntentIsIgnored
        | Mutation::IntentIsForgotten
        | Mutation::SettlingOnlyReads
        | Mutation::SettlingCopiesBases
        | Mutation::UndecidedIsCopied
        | Mutation::PartOfTransactionIsAccepted => {
            &["transactions whose proposers hang and die", "transactions that race"]
        }
    }
}

/// The search that notices a mutation without a scenario.
fn search_of(mutation: Mutation) -> Search {
    if HARMS_TO_BYSTANDERS.contains(&mutation) {
        Search::HeavyNeighbours
    } else if mutation == Mutation::MovesEndBeforeSync {
        Search::PowerCuts
    } else if themes_of(mutation).is_empty() {
        Search::Combinations(None)
    } else {
        Search::Faults
    }
}

/// Breaks the rule that `RINGKV_MUTATION` names, if any, on this thread.
pub(crate) fn set_from_environment() {
    if let Some(mutation) = requested_mutation() {
        break_rule(mutation);
    }
}

fn break_rule(mutation: Mutation) {
    mutation::set(Some(mutation));
    theme::select_themes(themes_of(mutation));
}

fn requested_mutation() -> Option<Mutation> {
    let name = std::env::var("RINGKV_MUTATION").ok()?;
    let mutation = Mutation::ALL.iter().copied().find(|mutation| format!("{mutation:?}") == name);
    Some(mutation.expect("the name of a mutation"))
}

/// A change of the messages between nodes can leave a scenario passing for another reason than its rule.
#[test]
fn each_fixed_scenario_fails_under_its_mutation() {
    let survives = |&mutation: &Mutation| {
        // A scenario that fails may leave state on its thread.
        let scenario = std::thread::spawn(move || {
            break_rule(mutation);
            fixed_scenarios::run(mutation)
        });
        scenario.join().unwrap() == Some(Ok(()))
    };
    let survivors: Vec<_> = Mutation::ALL.iter().copied().filter(survives).collect();
    assert!(survivors.is_empty(), "their scenarios pass although these rules are broken: {survivors:?}");
}

/// These rules have no scenario, since a few random seeds notice them.
#[test]
fn seeds_catch_the_mutations_of_faulty_links_and_of_bystanders() {
    use Mutation::{BrokenLinksAreIgnored, KeysAreNotPolled, ResetLinkIsDown, ResetRepeatsNothing};
    assert_seeds_catch(&[BrokenLinksAreIgnored, KeysAreNotPolled, ResetLinkIsDown, ResetRepeatsNothing]);
    assert_seeds_catch(&HARMS_TO_BYSTANDERS);
}

fn assert_seeds_catch(mutations: &[Mutation]) {
    for &mutation in mutations {
        let failure = first_failure(search_of(mutation), 0, 100, || break_rule(mutation), |_| {});
        let failure = failure.unwrap_or_else(|| panic!("no seed notices {mutation:?}"));
        print(&format!("{mutation:?}: seed {}, {}", failure.seed, failure.failed_check()));
        theme::select_themes(themes_of(mutation));
        assert_eq!(run(search_of(mutation), failure.seed).verdict, Ok(()), "it fails without {mutation:?}, too");
    }
}

#[test]
#[ignore = "takes long: run scripts/mutations.sh"]
fn every_mutation_is_caught_and_nothing_else() {
    let seeds = env_number("RINGKV_SIM_SEEDS").unwrap_or(SEEDS);
    let mutations = requested_mutation().map_or(Mutation::ALL.to_vec(), |mutation| vec![mutation]);
    let mut survivors = Vec::new();
    for mutation in mutations {
        break_rule(mutation);
        if let Some(Err(failed_check)) = fixed_scenarios::run(mutation) {
            print(&format!("{:<24} fixed       {failed_check}", format!("{mutation:?}")));
            continue;
        }
        let Some(failure) = first_failure(search_of(mutation), 0, seeds, || break_rule(mutation), |_| {}) else {
            print(&format!("{:<24} not caught by {seeds} seeds", format!("{mutation:?}")));
            survivors.push(mutation);
            continue;
        };
        print(&format!("{:<24} seed {:>5}  {}", format!("{mutation:?}"), failure.seed, failure.failed_check()));
        // Without the mutation, the same seed must pass.
        let unbroken = || {
            mutation::set(None);
            theme::select_themes(themes_of(mutation));
        };
        unbroken();
        assert_eq!(
            run(search_of(mutation), failure.seed).verdict,
            Ok(()),
            "seed {} fails without any mutation",
            failure.seed
        );
    }
    theme::select_themes(&[]);
    assert!(survivors.is_empty(), "not caught: {survivors:?}");
}

/// Shows how much the search of schedules finds without any scenario. Most rules are about things that its trials do not use.
#[test]
#[ignore = "takes long: run scripts/schedules.sh --mutations"]
fn schedules_catch_mutations() {
    let (first, count) = schedule_seeds();
    let unbroken = first_failure(Search::Schedules, first, count, || {}, |_| {});
    assert_eq!(unbroken.map(|failure| failure.seed), None, "this seed fails without any mutation");
    let mutations = requested_mutation().map_or(Mutation::ALL.to_vec(), |mutation| vec![mutation]);
    let mut caught = 0;
    for &mutation in &mutations {
        let name = format!("{mutation:?}");
        match first_failure(Search::Schedules, first, count, || break_rule(mutation), |_| {}) {
            Some(failure) => {
                caught += 1;
                print(&format!("{name:<28} seed {:>5}  {}", failure.seed, failure.failed_check()));
            }
            None => print(&format!("{name:<28} not caught")),
        }
    }
    print(&format!("{count} seeds catch {caught} of {} mutations", mutations.len()));
    assert!(caught > 0, "the search has caught nothing");
}

/// Thousands of seeds of random faults miss this rule. If the search of schedules does, too, it has become blind.
#[test]
#[ignore = "takes long: run scripts/mutations.sh"]
fn schedules_find_a_reverted_base() {
    let failure = first_failure(Search::Schedules, 0, SEEDS, || break_rule(Mutation::ReservedBaseIsReverted), |_| {});
    let seed = failure.expect("no seed notices the mutation").seed;
    assert_eq!(run(Search::Schedules, seed).verdict, Ok(()), "seed {seed} fails without any mutation");
}
