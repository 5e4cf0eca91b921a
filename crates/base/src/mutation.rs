//! Rules that can be broken on purpose, to prove that the simulation notices.
//!
//! A simulation that finds nothing may be blind. So each rule that it guards has a switch here, checked with [`is_on`]
//! exactly where the rule is applied. In a release, `is_on` is constantly false and compiles to nothing. With debug
//! assertions or the feature `mutations`, a thread turns on one mutation at a time for everything that runs on it, which
//! suffices because each simulated cluster runs on one thread. `scripts/mutations.sh` shows that each one is caught.

use std::cell::Cell;

/// Defines [`Mutation`] together with the list of its variants, so that the list cannot miss one.
macro_rules! mutations {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A rule left out, or replaced by a more obvious but wrong one.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Mutation {
            $($(#[$doc])* $name,)*
        }

        impl Mutation {
            /// Every mutation.
            pub const ALL: &[Self] = &[$(Self::$name),*];
        }
    };
}

mutations! {
    /// A replica acknowledges every write, even one older than the record that it shows.
    NoStaleRule,
    /// A coordinator stamps a write again at the first STALE instead of after N-W+1.
    RetryAtFirstStale,
    /// A coordinator counts STALE as an acknowledgement.
    StaleIsAck,
    /// A syncing node answers reads from the little that it holds.
    SyncingServesReads,
    /// A link is down as soon as its connection is reset.
    ResetLinkIsDown,
    /// No message that a reset has left without its replies is sent again.
    ResetRepeatsNothing,
    /// Wait queues, proposers and messages take no notice of links that are down between running nodes.
    BrokenLinksAreIgnored,
    /// Blocked clients rely on their wait queue although it cannot wake them.
    KeysAreNotPolled,
    /// A syncing node counts toward W.
    SyncingAcks,
    /// A node that restarted empty confirms reverts for its earlier incarnation. The rule that only the incarnation
    /// that got the write may confirm covers the rule that a syncing node confirms nothing, so both are left out.
    SyncingConfirmsRevert,
    /// A syncing node counts for FLUSHALL.
    SyncingCountsForFlush,
    /// A write is reverted although it has been read.
    RevertAfterRead,
    /// An uncommitted record keeps no undo record.
    NoUndoRecord,
    /// A client is told `reverted` after N-W+1 confirmations instead of after all.
    RevertedTooEarly,
    /// A write that arrives after its revert takes effect.
    AbortMarkerIsIgnored,
    /// Versions of two incarnations of a node may be equal.
    NoIncarnation,
    /// A read returns the newest record and does not write it back when only a few replicas have it.
    NoWriteBack,
    /// A read that checks the version of a long string counts replicas that show another one.
    CheckCountsAnyVersion,
    /// A node stamps writes by its own clock and ignores the versions that it has seen.
    ClockIgnoresPeers,
    /// FLUSHALL is stamped by the clock of the coordinator alone.
    FlushByOwnClock,
    /// A node applies a flush marker despite larger ballots that it has promised.
    FlushIgnoresPromises,
    /// Tombstones are dropped by age alone, even while a replica is away.
    TombstonesByAge,
    /// Hints are sent however old they are.
    HintsOutliveTombstones,
    /// Tombstones are dropped when each other replica has agreed once.
    ProofOfOneRound,
    /// Tombstones are dropped early whatever the other replicas hold.
    EarlyDropUnconfirmed,
    /// Tombstones are dropped early although hints of older values may still be sent.
    EarlyDropIgnoresHints,
    /// Tombstones are dropped early while operations and fetches from before are in flight.
    EarlyDropWithoutDrain,
    /// A replica stores what an update has read although it has dropped a tombstone that is newer than the update.
    LateBaseIsStored,
    /// A replica that has no record of a key is not asked again after the drain.
    DroppedIsNotCheckedAgain,
    /// A node that has raised its incarnation goes on serving the connections that know it by the earlier one.
    LinkOutlivesIncarnation,
    /// A node without which tombstones are dropped is still served on its old connections.
    AbsentNodeIsServed,
    /// A node is excluded although a present replica lacks a write that it has acknowledged.
    AbsenceIsNotCovered,
    /// A node that learns of its horizon keeps its records.
    ExcludedNodeKeepsRecords,
    /// A node that has started empty keeps what it has fetched from an excluded one.
    CopiesOfExcludedNodeStay,
    /// A node forgets the horizons when it restarts.
    HorizonIsNotLogged,
    /// A replica accepts writes older than a ballot that it has promised.
    PromiseIsIgnored,
    /// A replica accepts older writes once a promise is no longer in force, although the update may still take effect.
    PromiseIsForgotten,
    /// The proposer of an update in one round promises itself nothing.
    KeyIsNotReserved,
    /// A replica accepts an update in one round whatever version it shows.
    AnyBaseIsAccepted,
    /// It accepts such an update whatever it has promised.
    OneRoundIgnoresPromises,
    /// The proposer stores such an update before another replica has accepted it.
    ProposerStoresFirst,
    /// Such an update starts again although a replica may have its write.
    RetryWithoutRevert,
    /// A replica accepts a transaction in one round whatever the keys hold that it only reads.
    ReadKeyIsNotCompared,
    /// Such a key then still takes plain writes that are older than the transaction.
    ReadKeyIsNotPromised,
    /// The proposer of an update in one round still reverts a base that it has reserved.
    ReservedBaseIsReverted,
    /// The ledger does not learn that such a transaction has relied on an open write.
    ReadKeyIsNotInEntry,
    /// A replica stores the writes of a transaction in one round without its intent.
    OneRoundLeavesNoIntent,
    /// The proposer of such a transaction only reserves its keys.
    ProposerNotesNoIntent,
    /// The proposer reserves a key for a child although it has stored a write above the parent.
    ChildIgnoresNewerWrite,
    /// A child of unknown outcome leaves no minimum ballot.
    ChildLeavesNoMinBallot,
    /// The entry of a child of one key has only its own base and receipts.
    ChildOmitsReceipts,
    /// An intent that its proposer has given up is in the way of none of its later groups in one round.
    AbandonedIntentAdmitsChildren,
    /// A transaction that only reads is answered although its keys have changed at its proposer meanwhile.
    ReadsAreNotRechecked,
    /// A distributed transaction is answered before its keys are written.
    ReplyOvertakesKeys,
    /// A proposer publishes while the messages of the one before it are on their way.
    NewProposerOvertakesMessages,
    /// A replica accepts the update of a proposer that has restarted since.
    EarlierIncarnationIsHeard,
    /// An update that changes nothing is answered from the proposer's copy alone.
    UnchangedIsNotChecked,
    /// A replica promises a key to an update while a transaction of that key is not decided.
    IntentIsIgnored,
    /// A proposer resolves an intent although it does not know what has become of its writes.
    IntentIsForgotten,
    /// A transaction is settled by reading its keys, without writing them again.
    SettlingOnlyReads,
    /// A transaction that settles another one copies its writes key by key.
    SettlingCopiesBases,
    /// A replica applies a delta to whatever version it has.
    DeltaOnAnyBase,
    /// A replica takes the value of a reference from whatever version the other key has.
    ReferenceToAnyVersion,
    /// A replica that is behind applies the deltas of a backlog although earlier ones are missing.
    BacklogSkipsGap,
    /// A replica takes the tombstone of an expired value for that value, since it has the same version.
    ExpiredBaseCounts,
    /// A distributed transaction is settled without its commit record.
    CommitRecordIsIgnored,
    /// It is settled by a commit record, or the lack of one, that a later quorum may not show.
    DecisionIsNotWritten,
    /// A commit record has a delta of a base that too few replicas have.
    RecordedBaseHasNoQuorum,
    /// It has a delta of a base that may expire before the transaction is settled.
    RecordedBaseMayExpire,
    /// Such a delta is applied to the newest value, whatever its version.
    RecordedDeltaOnAnyBase,
    /// A proposer takes a value from its value cache, whatever its version.
    CacheIgnoresVersion,
    /// A large transaction counts the promises of a replica that has not noted all its keys.
    PartIsNotConfirmed,
    /// A part of a large transaction has a message of its own, which its prepares may overtake.
    PartTravelsAlone,
    /// A node forgets the keys of a large transaction that it has learned from a failed attempt to settle it.
    LearnedKeysAreForgotten,
    /// An attempt to settle that fails is not repeated with the keys that have joined it meanwhile.
    JoinedKeysAreForgotten,
    /// Two settling transactions of one node both go on after they have come to share a key.
    OverlappingSettlingGoesOn,
    /// A node whose attempts to settle are interrupted begins the next one at once.
    SettlingHasNoBackoff,
    /// A request gives up on each suspect proposer, however long it has been failing.
    DistantProposerIsGivenUp,
    /// Each replica proposes the refreshes that it needs.
    ReplicaProposesItsRefresh,
    /// Refreshes and decisions do not wait for the claim of a starved request.
    StarvedClaimIsPassed,
    /// A read does not renew its claim during an attempt.
    ClaimOfReadExpires,
    /// An update that its node has long been repeating counts as new at each proposer.
    StarvedUpdateDoesNotClaim,
    /// A node agrees to settle a transaction for one that it cannot tell of the end.
    SettlesForUnlinkedNode,
    /// A node that is asked to settle a transaction asks another one in its turn.
    SettlingIsPassedOn,
    /// Keys are settled again for a request that was sent while they were being settled.
    LateRequestIsSettled,
    /// A node settles an intent that has ended since the node took it for abandoned.
    EndedIntentIsSettled,
    /// The intent of an attempt to settle that has failed ends before the next attempt begins.
    KeysAreFreeBetweenAttempts,
    /// A node begins to settle keys while another one is settling them.
    SettlingIsInterrupted,
    /// Whoever settles a large transaction also writes the keys of a small one one by one.
    SmallIsSettledInParts,
    /// A replica gives away one key of a transaction that is not decided.
    UndecidedIsCopied,
    /// A replica accepts those writes of a transaction that it may accept, without the others.
    PartOfTransactionIsAccepted,
    /// A replica acknowledges a plain write while an older transaction of its key is not decided.
    AckIsNotDeferred,
    /// It shows such a write to the reads of other nodes, and counts its copy toward their quorums.
    DeferredWriteIsRead,
    /// A transaction goes on although a key that it only reads is newer than its ballot.
    ReadKeyMayBeNewer,
    /// A write that cannot be reverted is written again although an update has made it its base.
    AdoptedWriteIsRepeated,
    /// The client is told that the outcome is unknown although a quorum could decide it.
    DoubtIsNotDecided,
    /// An entry of the ledger does not name its requests.
    NoReceipts,
    /// An attempt counts as having taken effect although a later base has stepped over it.
    LostAttemptCounts,
    /// A decision does not follow the earlier ones.
    VerdictIsIgnored,
    /// Settling does not note which transactions have taken effect.
    SettlingHasNoVerdict,
    /// A request is decided without a write that shuts its attempts out.
    DecisionOnlyReads,
    /// An attempt relies on an entry that too few replicas have.
    RareEntryIsNotSpread,
    /// The entry of a distributed transaction is not sent to the replicas of its keys.
    EntryStaysWithRecord,
    /// A large transaction leaves only the entry of its commit record.
    PartsLeaveNoEntries,
    /// A read copies the write of an update without its entry.
    WriteBackHasNoEntry,
    /// Anti-entropy copies the write of an update without its entry.
    FetchHasNoEntry,
    /// A node that catches up or gets new slots does not copy the ledgers.
    LedgerIsNotFetched,
    /// The entry of a write stays when that is reverted.
    RevertKeepsEntry,
    /// An update that was decided gets promises.
    PrepareIgnoresFence,
    /// An update that was decided is accepted in one round.
    OneRoundIgnoresFence,
    /// An update builds on a plain write that has begun after a newer one had ended.
    BaseIsNotRechecked,
    /// A plain write in doubt is acknowledged although nothing relies on it.
    DoubtfulWriteIsAcked,
    /// A read of a quorum returns an open plain write without marking it.
    ReadLeavesNoMark,
    /// An update that changes nothing relies on an open plain write without marking it.
    UnchangedLeavesNoMark,
    /// A plain write is marked although it is being decided.
    MarkIgnoresFence,
    /// A request whose entries may have been dropped counts as having had no effect.
    ForgottenHasNoEffect,
    /// Entries are dropped although the request of another node may need them.
    FloorsAreIgnored,
    /// Entries are not kept for a node that only other nodes can reach.
    FloorIsNotPassedOn,
    /// A node does not wait for the floor of a suspect peer, and so cannot pass it on.
    FloorOfSuspectIsLeftOut,
    /// Entries are not kept for a node that sends requests, but whose floor has not arrived lately.
    SendingNodeIsAbsent,
    /// A node that has to raise its incarnation goes on with ids of forwarded updates that an earlier process has used.
    ForwardIdsAreReused,
    /// A process that its peers dial first keeps an incarnation that an earlier process has had.
    DialledProcessKeepsIncarnation,
    /// A proposer that reaches no quorum keeps an update that meets a conflict at its own replica.
    ProposerWithoutQuorumRetries,
    /// A client of a node that catches up is shown records that depend on an undecided transaction.
    SyncingNodeReadsUndecided,
    /// A request that has lost to others does not claim its keys.
    KeysAreNotClaimed,
    /// The same for a read that meets one undecided transaction after the other.
    ReadDoesNotClaim,
    /// A claim does not reach a node to which its own has no link.
    ClaimIsNotPassedOn,
    /// An update waits for a claim although a decision is queued behind it.
    DecisionWaitsBehindClaim,
    /// A request gives up although the work that it waits for goes on.
    DeadlineIgnoresProgress,
    /// The rules for hash tags change while requests still use keys of the former ones.
    RulesChangeUnderRequests,
    /// A node learns of a later epoch only when a peer dials it, and lets its clients in before that.
    WelcomeOmitsEpoch,
    /// Requests do not wait for keys that move to another hash tag.
    MovingKeysAreServed,
    /// A script does not look under the former key of a name that it computes.
    ScriptMissesFormerKey,
    /// A transaction keeps the keys with which it was queued under former rules.
    QueueKeepsFormerKeys,
    /// So does a blocked client.
    WaiterKeepsFormerKeys,
    /// A SCAN goes on where it was although keys have moved.
    ScanIgnoresNewRules,
    /// A replica takes for granted that the first one moves their keys.
    OnlyFirstReplicaMoves,
    /// The former key of a value that moves is deleted before the new one is on the disks.
    FormerKeyGoesBeforeSync,
    /// A node says that it has moved its keys while its disk still has the former ones.
    MovesEndBeforeSync,
    /// An epoch that could not be saved is not tried again, and keys move all the same.
    UnsavedEpochIsForgotten,
    /// A script that comes to a moving name deletes the former key at once.
    ScriptDeletesFormerKey,
    /// Replicas take over the moves of a node that is slow, but gets on.
    SlowMoverIsOvertaken,
    /// Work on other keys extends the deadline of a request that may be stuck.
    AnyProgressExtendsDeadline,
    /// Long replies stay in their entries, so that a full ledger drops the entries of others for them.
    RepliesPushOutEntries,
    /// A claim also stops the requests for other keys.
    ClaimHasOtherKeys,
    /// Clients that are woken together pop in any order.
    WaveIsUnordered,
    /// A write of a strict connection takes effect before a message that stands before it in its pipeline.
    WriteOvertakesMessage,
    /// The commands behind a blocking one that has found nothing are carried out with it.
    SeriesGoesOnBehindWaiter,
    /// A command that may take elements does not wait until the blocked clients are served.
    CommandOvertakesWaiters,
    /// A strict connection believes a wait queue whose node has not got the last push.
    LaggingQueueIsBelieved,
    /// A blocking pop is tried at once although other clients are blocked on its key.
    NewcomerOvertakesWaiters,
    /// Nodes that are down count toward one limit for the whole cluster, whichever keys they keep.
    AllDeadNodesCount,
    /// A tombstone is dropped while the ledger has entries of its time.
    TombstoneGoesBeforeLedger,
    /// The messages of a request that is decided are not published.
    MessagesDieWithProposer,
    /// A node delivers messages that are published again.
    MessagesAreDeliveredTwice,
    /// A node delivers a message that its link has sent again after a reset.
    RepeatedMessageIsDelivered,
    /// A node goes on delivering messages although some before them are missing.
    GapIsPassedOver,
    /// A node does not tell its peers the number of its last message, so they notice a loss only with the next one.
    LastNumberIsNotSent,
    /// A link that is down for a moment drops the messages for subscribers.
    ShortCutDropsMessages,
    /// The number of a message that has not arrived is left with no third node.
    NumberIsNotDeposited,
    /// The ledgers do not keep the keyspace events of single commands.
    EventsDieWithProposer,
    /// An update that publishes and changes no key leaves no receipt.
    PublisherLeavesNoReceipt,
    /// A node forgets old deletions of libraries and indexes although a member lacks them.
    DeletionIsForgottenEarly,
    /// A node that is cut off keeps its subscribers and tracking clients.
    CutOffNodeKeepsSubscribers,
    /// A transaction is answered before its messages have arrived.
    ReplyOvertakesMessages,
    /// A replica calls a write stale although an update to which it has made a promise may have built on it.
    AdoptedWriteIsStale,
    /// A group is written as it was computed on its proposer's own copies, whatever the replicas have shown.
    PredictionIsNotConfirmed,
    /// WATCH does not notice the change of an earlier member of its group.
    WatchMissesEarlierMember,
    /// A watched key that was missing and is missing again counts as unchanged.
    WatchIgnoresTombstone,
    /// The tombstone of a key is dropped although a client watches that key.
    WatchedTombstoneIsDropped,
    /// A node reads its own copy although that lacks an update whose reply it has passed on.
    LaggingCopyIsRead,
    /// A strict connection is told of a change as soon as one replica has stored it.
    InvalidationOvertakesWrite,
    /// The updates of a pipeline keep their order only for each key.
    UpdatesGoSideBySide,
    /// The reads and plain writes of a pipeline keep their order only for each key.
    OperationsGoSideBySide,
    /// Keys that were read one by one count as of one moment.
    KeysAreReadOnce,
    /// Keys count as of one moment although the own copies have changed while another replica checked them.
    OwnCopiesAreReadOnce,
    /// Keys that were read in one pass count as of one moment although a peer has found one of them young.
    YoungKeysCount,
    /// The end of an intent does not make its keys young.
    ResolvedKeysAreOld,
    /// A replica confirms any version that a read has found at another one.
    VersionIsNotChecked,
    /// A proposer tells a read that any record which it has stamped is decided.
    ProposerVouchesForAnyWrite,
    /// A read returns what a proposer has decided, although all other replicas have shown a newer version.
    ProposerIsReadAlone,
    /// A read counts the write of a distributed transaction before its other keys are written.
    DistributedWriteIsRead,
    /// A node without a copy reads one replica, which may lack a write that this node has acknowledged.
    UnconfirmedReplicaIsRead,
    /// MSET and DEL write each of their keys on its own.
    WriteGoesKeyByKey,
    /// A proposer counts as gone while the link to it is down, although its requests arrive.
    UnlinkedProposerIsGone,
    /// A node that starts or stops drops an intent that another node still has.
    ListedIntentIsDropped,
    /// It drops an intent because syncing nodes lack it.
    SyncingNodeEndsIntent,
    /// A replica shows the old value of a key whose transaction may have been settled for other keys.
    OverdueKeyIsRead,
    /// A commit record keeps the writes of keys that were released.
    ReleasedWritesStayRecorded,
    /// What was popped for a client that has left meanwhile is not put back.
    CancelledPopIsKept,
    /// A wait queue wakes the client that has come last.
    LastWaiterIsWoken,
    /// The clients behind a woken one go on waiting for it after it has been served.
    TurnOutlastsWaiter,
    /// A query does not wait for the writes and updates before it in its pipeline.
    QueryOvertakesUpdate,
    /// A script lists the keys of the store although earlier updates of its round have changed them.
    ListingMissesItsRound,
    /// A write that becomes an update for its events has the cluster's quorum, and not its connection's.
    EventsIgnoreOwnQuorum,
    /// A node that has loaded its directory counts without catching up.
    DiskCountsAtOnce,
    /// A log passes for intact although replies have not waited for its syncs.
    UnsyncedLogIsIntact,
    /// The ceiling in an intact log stays below the promises.
    CeilingIsNotRaised,
    /// The writes of a transaction leave their proposer before its intent is synced.
    WriteOvertakesOwnIntent,
    /// Without `appendfsync always`, a transaction in two rounds takes its next step before the last one is synced.
    StepOfTransactionIsNotSynced,
    /// Without `appendfsync always`, one key of a transaction reaches another node before the transaction is synced.
    KeyLeavesUnsyncedTransaction,
    /// Replicas whose files are all damaged merge them and count.
    DamagedCopiesAreMerged,
    /// A node that is syncing does not show what it has loaded.
    SyncingHoldNothing,
    /// With `appendfsync always`, replies do not wait for the disk.
    ReplyBeforeSync,
    /// The session of a peer sends its replies at once, where it should hold them for a sync.
    HeldReplyIsSent,
    /// Messages, invalidations and the lines of MONITOR go to clients without a wait for the disk.
    PushBeforeSync,
    /// Messages and invalidations go to other nodes without a wait for the disk.
    MessageLeavesBeforeSync,
    /// The session of a peer serves nothing while its replies wait for a sync.
    LinkWaitsForEachSync,
    /// A revert is confirmed before it is on disk.
    RevertNotSynced,
    /// FLUSHALL is answered before its marker is on disk.
    FlushMarkerNotSynced,
    /// A node stamps writes before its incarnation is on disk.
    IncarnationNotSynced,
    /// A write that is refused as stale goes to the log.
    RefusedWritesAreLogged,
    /// Tombstones are dropped when the other replicas agree in memory.
    ProofIgnoresDisk,
    /// A node logs its position although it is syncing.
    SyncingLogsPosition,
    /// A node with damaged files tells its peers that their directories are outdated.
    DamagedCopyOutdatesPeers,
    /// A directory is used although a peer remembers a later one.
    OldDirectoryIsBelieved,
    /// The snapshot of a node without a log is outdated by any peer that has heard of it since, even one that lacks its keys.
    LaggingPeerOutdatesSnapshot,
    /// Older files are removed when a snapshot begins.
    LogRemovedTooEarly,
    /// The topology is switched before the last writes are copied.
    SwitchBeforeLastWrites,
    /// It is switched before the copies are on the disks.
    SwitchBeforeSync,
    /// A member that has accepted a proposal for the next epoch waits for its proposer for ever.
    AcceptedChangeLiesDormant,
    /// The last writes are copied while operations are in flight.
    SwitchWithoutDraining,
    /// The last writes are copied only if they are known to be committed.
    UncommittedStaysBehind,
    /// Replicas that stay copy nothing, even if writes are on too few of the next replicas then.
    OnlyNewReplicasCopy,
    /// A replica serves processes that may have another placement.
    NoFence,
    /// A process that has missed a switch counts for its new slots at once.
    MissedSwitchCounts,
    /// A node keeps the records of slots that it has given away.
    LeftoversStay,
    /// A plain write that has waited for a switch keeps the former W, as if its client had chosen that.
    WriteKeepsFormerQuorum,
    /// A node that has taken writes as a cluster of its own is let in.
    SeparateNodeIsMerged,
    /// A node evicts keys from its own copy alone.
    EvictionOfOneNode,
    /// A key is evicted by a plain delete, whatever version it has by then.
    EvictionAsTombstone,
    /// A key whose value is on disk is taken for missing.
    StubIsMissing,
    /// A stub takes the place of whatever record its key has by the end of the move.
    MoveOverwritesNewer,
    /// A stub points at bytes that were not synced.
    StubBeforeSync,
    /// A value is believed as the disk returns it.
    ChecksumIsIgnored,
    /// A node whose disk takes no more values evicts its cold keys like any others, although they free almost no memory.
    FullDiskEvictsColdKeys,
    /// A node whose disk has failed stores further values although its memory is full.
    FullNodeTakesValues,
    /// A snapshot for a backup keeps a replaced cold value in memory if that was loaded.
    SnapshotKeepsLoadedValue,
    /// A change of the members or the rules takes it that all keys can move to the disk.
    AllKeysCanMoveToDisk,
    /// Such a change takes it that the keys may fill the whole limit, and leaves no room for the ledger.
    ForecastOmitsLedger,
    /// The sweep of cold values clears the mark of a read by which LRU keeps a key.
    SweepForgetsReads,
    /// A node that starts serves clients before it knows whether a restore has locked the cluster, and its peers answer it.
    StartIgnoresLock,
    /// A node confirms the step of a restore only with its data on its disk, even if that has to wait for its catch-up.
    LockAwaitsCatchUp,
    /// A restore leaves out the rules for hash tags.
    RestoreDropsRules,
    /// An index follows only its own node's store.
    PeersAreNotAsked,
    /// A changed key is indexed as the own store has it, without a strict read.
    OwnCopyIsIndexed,
    /// A key is closed for a source that has shown another version than was read.
    KeyIsReadOnce,
    /// A key that was read as absent is closed, whichever version its source has shown.
    AbsencesAreEqual,
    /// A search relies on a refresh that has begun before it.
    RunningRefreshIsJoined,
    /// A refresh counts the answer to a question from before it.
    EarlierAnswerCounts,
    /// A source counts although it has more keys to tell of.
    FirstBatchCounts,
    /// A source that begins a log tells only of later changes.
    NewSourceListsNothing,
    /// The indexed keys that a new source does not list are not opened.
    UnlistedKeyStays,
    /// A node that has not caught up is a source.
    SyncingSourceCounts,
    /// A refresh ends with enough answers, whichever slots these sources keep.
    AnyPeerCovers,
    /// An index goes on with the shards and sources of an earlier epoch.
    IndexIgnoresSwitch,
    /// A searcher returns the documents of all its shards.
    ShardsAreNotFiltered,
    /// The shards of a searcher that has failed go to nobody.
    FailedSearcherIsLeftOut,
    /// A refresh does not read the documents that are due.
    ExpiredDocumentStays,
    /// A node grants several turns to change a shared table at once.
    TurnsOverlap,
    /// A node edits a shared table without the changes that the witnesses of its turn have.
    TurnLearnsNothing,
    /// A turn may take an earlier time than the one before it.
    TurnTakesEarlierTime,
    /// A node that restarts forgets the times that it has promised to turns.
    RestartForgetsTurns,
    /// A change is acknowledged although its turn may have lapsed.
    LapsedTurnSucceeds,
    /// W witnesses are enough for a turn, even if they are no majority of the members.
    MinorityChangesTable,
    /// A continuous backup reads only the keys that were reported before its moment.
    NoNamesAfterMark,
    /// It forgets the names that were reported after the moment, once it has read their keys.
    LateNamesAreForgotten,
    /// It does not read a key again on which the replicas have differed.
    UnstableKeyIsForgotten,
    /// It forgets the names of a round whose file was not stored.
    FailedRoundForgetsNames,
    /// A node that has not shown some keys still counts in its chain.
    SilentNodeCounts,
    /// So does a node that has lost its notes.
    ReturnedNodeCounts,
    /// A script lists and counts the keys of its node's own store, even if that lacks acknowledged writes.
    ScriptListsOwnCopies,
    /// A node that has declined a value goes on as if its copies were complete.
    DecliningNodeStaysInSync,
    /// A copy of a value is admitted as if it took no memory, because it shares that of its source.
    CopiesTakeNoRoom,
    /// A listing or a flush between MULTI and EXEC divides the commands around it into two atomic steps.
    TransactionIsDivided,
    /// RENAME copies its value in one step, and deletes the source in another.
    RenameGoesInSteps,
    /// An MSET or DEL beyond the limits of a transaction goes key by key, and is not refused.
    LongWriteIsDivided,
    /// The commands behind a push in its pipeline do not wait until the blocked clients are served.
    PipelineOvertakesWaiters,
    /// A script takes elements for which clients are blocked.
    ScriptOvertakesWaiters,
    /// XDEL, XTRIM and DEL remove a stream's new entry before its blocked readers have it.
    RemovalOvertakesReaders,
    /// A search sees the changes of an index as soon as they are read, so it may see a part of a transaction.
    SearchSeesPartOfTransaction,
    /// SYNC reads each key as it is then, and not as it was at one moment.
    DownloadIsNoSnapshot,
    /// A read does not wait for the disk, although the latest change of its key is not synced.
    ReadShowsUnsyncedKey,
    /// An update in one round is answered after the first ack, although only that replica has synced it.
    OneAckStandsForTwoDisks,
    /// A read waits for all changes before it, also for those of other keys.
    ReadWaitsForOtherKeys,
}

/// Whether this build can break rules. Otherwise the compiler removes every check, but the lints still see the code.
const ARE_BUILT: bool = cfg!(debug_assertions) || cfg!(feature = "mutations");

thread_local! {
    static PRESENT: Cell<Option<Mutation>> = const { Cell::new(None) };
}

/// Breaks this rule, and no other, on the current thread.
///
/// # Panics
/// If a rule is to be broken in a build that cannot do so.
pub fn set(mutation: Option<Mutation>) {
    assert!(ARE_BUILT || mutation.is_none(), "to break a rule, build with --features mutations");
    PRESENT.set(mutation);
}

/// The rule that is broken on the current thread, if any.
#[must_use]
pub fn get() -> Option<Mutation> {
    PRESENT.get()
}

/// Whether this rule is broken on the current thread.
#[inline]
#[must_use]
pub fn is_on(mutation: Mutation) -> bool {
    ARE_BUILT && PRESENT.get() == Some(mutation)
}
