//! One read on its way to its quorum, as a plain state machine: no I/O, no clock.
//!
//! With R = 1, the first record found is the result, and nil is returned only if no reachable replica has a record.
//! Replicas that may have missed a move are *unsure* of that, and it takes N - W + 1 of them.
//! Slow replicas are not waited for if the others include one of every write quorum.
//! With R > 1, the newest of R records is the result. Unless a write quorum is known to have it, it is written back
//! first (Attiya, Bar-Noy, Dolev, "Sharing Memory Robustly in Message-Passing Systems", 1995), so that no later read
//! can go back in time. A long string is written back only after a check that the others still lack its version: mostly
//! its write has reached them by then.

mod proposer_question;

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::NodeNumber;
use ringkv_base::topology::Quorum;
use ringkv_base::version::Version;
use ringkv_peer::ReadRecord;
use smallvec::SmallVec;

use crate::coordinator::{Outcome, QuorumError};

use proposer_question::Question;

/// How often a read starts over or asks again because a replica has a newer record than it has found. Then it fails, and is
/// repeated under a claim.
const RESTARTS_MAX: u8 = 3;
/// How often a read asks for the version of a long string before it writes that back.
const CHECKS_MAX: u8 = 3;

/// A replica's reply to a read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ReadReply {
    /// Its newest record.
    Found(ReadRecord),
    /// It has no record of the key.
    Missing,
    /// It has no value, but may have missed the move of the key. The version is that of its tombstone, or 0 without one.
    Unsure(Version),
    /// It has a record of a transaction that may not be decided, and withholds it.
    Undecided,
    /// The same, but the reply counts once another replica has shown this version or a newer one.
    Accepted(Version),
    /// It did not reply, or its reply does not count: the reason.
    Uncounted(String),
}

/// A replica's reply to a write-back.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum WriteBackReply {
    /// The record is, or was, its newest.
    Held,
    /// It has, or is about to have, a newer record, so the read has to start over.
    Newer,
    /// It has the record, which does not count before a transaction is decided.
    Undecided,
    /// It did not reply, or its reply does not count: the reason.
    Uncounted(String),
}

/// What the caller has to do next.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ReadAction {
    /// Wait for more replies.
    Wait,
    /// Ask these replicas (positions in the order given to [`ReadProgress::new`]).
    Ask(SmallVec<[usize; 5]>),
    /// Ask this replica for the record that it has decided as a proposer.
    AskProposer(usize),
    /// Write the record back to these replicas.
    WriteBack(ReadRecord, SmallVec<[usize; 5]>),
    /// Nothing more: the outcome is final.
    Done,
}

/// What is known of one replica.
#[derive(Clone, PartialEq, Eq, Debug)]
enum ReplicaState {
    /// Not asked yet; `false` if it is down or syncing.
    Idle {
        reachable: bool,
    },
    Awaited,
    Missing,
    Found(ReadRecord),
    Accepted(Version),
    Failed,
}

impl ReplicaState {
    fn may_reply(&self) -> bool {
        matches!(self, Self::Awaited | Self::Idle { reachable: true })
    }

    /// The version that it has shown, with or without its record.
    fn version(&self) -> Option<Version> {
        match self {
            Self::Found(ReadRecord { version, .. }) | Self::Accepted(version) => Some(*version),
            Self::Idle { .. } | Self::Awaited | Self::Missing | Self::Failed => None,
        }
    }
}

#[derive(PartialEq, Eq, Debug)]
enum Phase {
    Reading,
    /// The replicas that may lack a long string are asked for their versions. The numbers are those of a write-back.
    Checking {
        outstanding: u16,
        holders: u16,
    },
    /// So many replies outstanding, so many replicas known to have the record.
    WritingBack {
        outstanding: u16,
        holders: u16,
    },
    Done(Outcome),
}

/// The state of one read.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub(crate) struct ReadProgress {
    /// Whether the summary of a long string is enough for the result.
    pub(crate) is_brief: bool,
    /// With R = 1: the result is the newest of so many replies, or of all that come.
    pub(crate) replies_min: u16,
    /// Whether a replica has shown a record, or is sure that it has none.
    has_sure_reply: bool,
    quorum: Quorum,
    replicas: SmallVec<[ReplicaState; 5]>,
    /// The slow replicas.
    slow: Vec<usize>,
    /// The replicas that are behind on a large value.
    behind: Vec<usize>,
    /// On how many replicas an acknowledged write is at least.
    copies_min: u16,
    newest: Option<ReadRecord>,
    /// Replicas that had a newer record than was written back to them: asked first from then on.
    ask_first: SmallVec<[usize; 5]>,
    /// Whether such a replica was found in this round.
    found_newer: bool,
    /// The replica that is asked for a newer record than it has shown. Its first reply counts meanwhile.
    asked_again: Option<usize>,
    /// The replicas that may be asked as proposers, each with its position.
    proposers: SmallVec<[(usize, NodeNumber); 3]>,
    question: Question,
    phase: Phase,
    round: u8,
    restarts_left: u8,
    checks_left: u8,
    reason: Option<String>,
    /// Whether a replica withholds its record.
    is_undecided: bool,
    /// Whether the next action may ask one more replica although replies are awaited.
    is_speculating: bool,
    disagreement: Disagreement,
}

/// How replicas differ, as far as a read has found.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Disagreement {
    /// Replies with an older record than the newest one, or with none.
    pub(crate) stale: u64,
    /// Replicas behind them that have stored the newest record.
    pub(crate) repaired: u64,
}

impl ReadProgress {
    /// A read of a key. `reachable` is in the order in which to ask the replicas.
    pub(crate) fn new(quorum: Quorum, reachable: impl Iterator<Item = bool>) -> Self {
        let replicas = reachable.map(|reachable| ReplicaState::Idle { reachable }).collect();
        Self {
            is_brief: false,
            replies_min: 1,
            has_sure_reply: false,
            quorum,
            replicas,
            slow: Vec::new(),
            behind: Vec::new(),
            copies_min: 1,
            newest: None,
            ask_first: SmallVec::new(),
            found_newer: false,
            asked_again: None,
            proposers: SmallVec::new(),
            question: Question::Unasked,
            phase: Phase::Reading,
            round: 0,
            restarts_left: RESTARTS_MAX,
            checks_left: CHECKS_MAX,
            reason: None,
            is_undecided: false,
            is_speculating: false,
            disagreement: Disagreement::default(),
        }
    }

    /// How many replicas must reply, and how many must have the record that is returned.
    pub(crate) fn quorum(&self) -> Quorum {
        self.quorum
    }

    /// The current round. Its number tells replies to earlier rounds apart.
    pub(crate) fn round(&self) -> u8 {
        self.round
    }

    /// Whether the first record found is the result.
    pub(crate) fn reads_one(&self) -> bool {
        self.quorum.read == 1
    }

    /// Whether the replicas that are asked now may leave a long string out.
    pub(crate) fn asks_briefly(&self) -> bool {
        self.is_brief || matches!(self.phase, Phase::Checking { .. })
    }

    /// Whether it waits for a replica although it could go on without it.
    pub(crate) fn may_speculate(&self) -> bool {
        let may_ask = |replica: &ReplicaState| matches!(replica, ReplicaState::Idle { reachable: true });
        match self.phase {
            Phase::Reading if self.question == Question::Awaited => true,
            Phase::Reading => self.reads_one() && self.replicas.iter().any(may_ask),
            Phase::Checking { .. } => true,
            Phase::WritingBack { .. } | Phase::Done(_) => false,
        }
    }

    /// A reply takes long: with R = 1, the next action asks one more replica, and a check or the question to a
    /// proposer gives way to the write-back.
    pub(crate) fn speculate(&mut self) {
        if self.question == Question::Awaited {
            self.question = Question::Failed;
        }
        self.is_speculating = self.may_speculate();
    }

    /// How replicas differ, as far as it has found.
    pub(crate) fn disagreement(&self) -> Disagreement {
        self.disagreement
    }

    /// Notes which replicas are slow, and on how many replicas an acknowledged write is at least.
    pub(crate) fn set_slow(&mut self, slow: impl Iterator<Item = usize>, copies_min: u16) {
        self.slow.extend(slow);
        self.copies_min = copies_min;
    }

    /// Notes which replicas are behind. They refuse a write-back without having anything newer, so they are not asked first.
    pub(crate) fn set_behind(&mut self, behind: impl Iterator<Item = usize>) {
        self.behind.extend(behind);
    }

    /// The first replica that has shown this version, which one must have.
    pub(crate) fn holder_of(&self, version: Version) -> usize {
        let holds = |replica: &ReplicaState| matches!(replica, ReplicaState::Found(found) if found.version == version);
        self.replicas.iter().position(holds).expect("the version was read")
    }

    /// Notes that `replica` was asked before.
    pub(crate) fn asked(&mut self, replica: usize) {
        self.replicas[replica] = ReplicaState::Awaited;
    }

    /// Handles the reply of `replica` in this round.
    pub(crate) fn answered(&mut self, replica: usize, round: u8, reply: ReadReply) {
        if round != self.round {
            return;
        }
        self.has_sure_reply |= matches!(reply, ReadReply::Found(_) | ReadReply::Missing);
        if let Phase::Checking { outstanding, holders } = &mut self.phase {
            *outstanding -= 1;
            // Any other reply leaves the earlier one in place, so the read keeps its quorum.
            if let ReadReply::Found(found) = reply {
                let holds = self.newest.as_ref().is_some_and(|newest| newest.version == found.version);
                *holders += u16::from(holds || is_on(Mutation::CheckCountsAnyVersion));
                self.replicas[replica] = ReplicaState::Found(found);
            }
            return;
        }
        if self.phase != Phase::Reading {
            return;
        }
        self.asked_again.take_if(|asked| *asked == replica);
        self.replicas[replica] = match reply {
            ReadReply::Found(found) => ReplicaState::Found(found),
            ReadReply::Missing => ReplicaState::Missing,
            ReadReply::Unsure(version) if version == Version::default() => ReplicaState::Missing,
            ReadReply::Unsure(version) => ReplicaState::Found(ReadRecord { version, expires_at: None, value: None }),
            ReadReply::Accepted(version) => {
                self.is_undecided = true;
                ReplicaState::Accepted(version)
            }
            ReadReply::Undecided => {
                self.is_undecided = true;
                ReplicaState::Failed
            }
            ReadReply::Uncounted(reason) => {
                self.reason = Some(reason);
                ReplicaState::Failed
            }
        };
    }

    /// Handles the reply of `replica` to a write-back in this round.
    pub(crate) fn written_back(&mut self, replica: usize, round: u8, reply: WriteBackReply) {
        let Phase::WritingBack { outstanding, holders } = &mut self.phase else { return };
        if round != self.round {
            return;
        }
        *outstanding -= 1;
        match reply {
            WriteBackReply::Held => {
                *holders += 1;
                let had_answered = matches!(self.replicas[replica], ReplicaState::Missing | ReplicaState::Found(_));
                self.disagreement.repaired += u64::from(had_answered);
            }
            WriteBackReply::Newer => {
                self.found_newer = true;
                self.ask_first.retain(|at| *at != replica);
                self.ask_first.insert(0, replica);
            }
            WriteBackReply::Undecided => self.is_undecided = true,
            WriteBackReply::Uncounted(reason) => self.reason = Some(reason),
        }
    }

    /// What follows from the replies so far. Replicas named by `Ask` count as asked.
    pub(crate) fn next_action(&mut self) -> ReadAction {
        match self.phase {
            Phase::Reading if self.quorum.read == 1 => self.evaluate_first(),
            Phase::Reading => self.evaluate_question().unwrap_or_else(|| self.evaluate_quorum()),
            Phase::Checking { outstanding, holders } => self.evaluate_check(outstanding, holders),
            Phase::WritingBack { outstanding, holders } => self.evaluate_write_back(outstanding, holders),
            Phase::Done(_) => ReadAction::Done,
        }
    }

    /// R = 1: the first record found is the result, unless more replies are needed.
    fn evaluate_first(&mut self) -> ReadAction {
        let missing = self.count(|replica| matches!(replica, ReplicaState::Missing));
        let replies = self.reply_count();
        let needed = if self.has_sure_reply || replies == 0 { 1 } else { self.quorum.catch_up_quorum() };
        let lacking = self.replies_min.max(needed).saturating_sub(replies);
        let may_end = replies >= needed && !self.is_undecided;
        if let Some(newest) = self.newest_found() {
            if lacking == 0 || may_end && !self.replicas.iter().any(ReplicaState::may_reply) {
                let newest = newest.clone();
                return self.ask_for_string(&newest).unwrap_or_else(|| {
                    self.disagreement.stale += u64::from(missing);
                    self.done(Outcome::Read(Some(newest)))
                });
            }
        } else if missing + self.copies_min > self.quorum.replicas && !self.is_undecided && self.are_only_slow_left() {
            return self.done(Outcome::Read(None));
        }
        let is_speculating = std::mem::take(&mut self.is_speculating);
        let unasked = lacking.max(1).saturating_sub(self.awaited()).max(is_speculating.into());
        // One without a record proves nothing: now all others are asked at once.
        let again = self.ask_overtaken_holder();
        let mut asked = self.ask(if missing > 0 && unasked > 0 { usize::MAX } else { unasked.into() });
        asked.extend(again);
        match asked.is_empty() {
            false => ReadAction::Ask(asked),
            true if self.awaited() > 0 => ReadAction::Wait,
            true if may_end => self.done(Outcome::Read(None)),
            true => self.no_quorum(replies, needed),
        }
    }

    /// Asks the replica with the newest record once more, if another one has accepted a newer version and no reply is awaited.
    /// Where transactions overlap, only their proposer shows a record. It stores last, so it has that version only by now.
    fn ask_overtaken_holder(&mut self) -> Option<usize> {
        let newest = self.newest_found()?.version;
        let is_ahead = |replica: &ReplicaState| matches!(replica, ReplicaState::Accepted(version) if *version > newest);
        if self.awaited() > 0 || self.restarts_left == 0 || !self.replicas.iter().any(is_ahead) {
            return None;
        }
        self.restarts_left -= 1;
        self.asked_again = Some(self.holder_of(newest));
        self.asked_again
    }

    /// The newest record so far, with its string if any replica has sent that.
    fn newest_found(&self) -> Option<&ReadRecord> {
        let found = self.replicas.iter().filter_map(|replica| match replica {
            ReplicaState::Found(found) => Some(found),
            _ => None,
        });
        found.max_by_key(|found| (found.rank(), !found.lacks_string()))
    }

    /// Asks the replica that has shown this record again, if its string is needed and was left out.
    fn ask_for_string(&mut self, record: &ReadRecord) -> Option<ReadAction> {
        if self.is_brief || !record.lacks_string() {
            return None;
        }
        let holder = self
            .replicas
            .iter()
            .position(|replica| matches!(replica, ReplicaState::Found(found) if found == record))?;
        self.asked(holder);
        Some(ReadAction::Ask(SmallVec::from_slice(&[holder])))
    }

    /// Whether all replicas that may still reply are slow.
    fn are_only_slow_left(&self) -> bool {
        self.replicas.iter().enumerate().all(|(replica, state)| !state.may_reply() || self.slow.contains(&replica))
    }

    /// R > 1: the newest of R records is the result.
    fn evaluate_quorum(&mut self) -> ReadAction {
        let answers = self.reply_count();
        if answers < self.quorum.read {
            let asked = self.ask(usize::from((self.quorum.read - answers).saturating_sub(self.awaited())));
            return match asked.is_empty() {
                false => ReadAction::Ask(asked),
                true if self.question == Question::Awaited => ReadAction::Wait,
                true if answers + self.awaited() < self.quorum.read && !self.may_confirm_accepted() => {
                    self.no_quorum(answers, self.quorum.read)
                }
                true => ReadAction::Wait,
            };
        }
        // After a check more than R have replied, and the one that is awaited was asked for the string.
        if self.awaited() > 0 {
            return ReadAction::Wait;
        }
        let Some(newest) = self.newest_found().cloned() else {
            return self.done(Outcome::Read(None));
        };
        self.confirm(newest)
    }

    /// Returns the newest record if a write quorum has it. Otherwise writes it back first.
    fn confirm(&mut self, newest: ReadRecord) -> ReadAction {
        let holds = |replica: &ReplicaState| replica.version() == Some(newest.version);
        let holders = self.count(holds);
        let is_confirmed = holders >= self.quorum.write || is_on(Mutation::NoWriteBack);
        if !is_confirmed && self.question == Question::Awaited {
            return ReadAction::Wait;
        }
        let is_checked_first = self.checks_left > 0 && newest.has_long_string();
        // The write-back needs the string, even if the client does not.
        self.is_brief &= is_confirmed || is_checked_first;
        if let Some(action) = self.ask_for_string(&newest) {
            return action;
        }
        let stale = u64::from(self.reply_count() - holders);
        if is_confirmed {
            self.disagreement.stale += stale;
            return self.done(Outcome::Read(Some(newest)));
        }
        let lacking: SmallVec<[usize; 5]> = (0..self.replicas.len())
            .filter(|&at| !holds(&self.replicas[at]) && self.replicas[at] != ReplicaState::Idle { reachable: false })
            .collect();
        let outstanding = narrow(lacking.len());
        self.newest = Some(newest.clone());
        if is_checked_first {
            self.checks_left -= 1;
            self.phase = Phase::Checking { outstanding, holders };
            return ReadAction::Ask(lacking);
        }
        self.disagreement.stale += stale;
        self.phase = Phase::WritingBack { outstanding, holders };
        ReadAction::WriteBack(newest, lacking)
    }

    /// Returns the newest record once a write quorum has shown its version. Otherwise decides again by all replies.
    fn evaluate_check(&mut self, outstanding: u16, holders: u16) -> ReadAction {
        if holders >= self.quorum.write {
            let newest = self.newest.take();
            return self.done(Outcome::Read(newest));
        }
        if std::mem::take(&mut self.is_speculating) {
            self.checks_left = 0;
        } else if holders + outstanding >= self.quorum.write {
            return ReadAction::Wait;
        }
        self.round += 1;
        self.phase = Phase::Reading;
        self.evaluate_quorum()
    }

    fn evaluate_write_back(&mut self, outstanding: u16, holders: u16) -> ReadAction {
        if holders >= self.quorum.write {
            let newest = self.newest.take();
            return self.done(Outcome::Read(newest));
        }
        if holders + outstanding >= self.quorum.write {
            return ReadAction::Wait;
        }
        if self.found_newer && self.restarts_left > 0 {
            self.start_over();
            return self.next_action();
        }
        // A large collection is not written back: the replicas that lack it have asked its proposer for it.
        let is_large = self.newest.as_ref().and_then(|newest| newest.value.as_ref()?.summary()).is_some();
        if self.found_newer && is_large || self.is_undecided {
            return self.done(Outcome::Failed(QuorumError::UndecidedTransaction));
        }
        let reason = self.reason.take();
        self.done(Outcome::Failed(QuorumError::NotWrittenBack { holders, needed: self.quorum.write, reason }))
    }

    /// Starts a new round without the replicas that failed. Those with a newer record are asked first: without them the
    /// same old record would be found again.
    fn start_over(&mut self) {
        self.restarts_left -= 1;
        self.ask_first.retain(|replica| !self.behind.contains(replica));
        self.round += 1;
        self.phase = Phase::Reading;
        for replica in &mut self.replicas {
            let reachable = !matches!(replica, ReplicaState::Failed | ReplicaState::Idle { reachable: false });
            *replica = ReplicaState::Idle { reachable };
        }
        self.found_newer = false;
    }

    /// Marks up to `count` more reachable replicas as asked and returns them.
    fn ask(&mut self, count: usize) -> SmallVec<[usize; 5]> {
        let mut asked = SmallVec::new();
        for at in self.ask_first.iter().copied().chain(0..self.replicas.len()) {
            if asked.len() == count {
                break;
            }
            if matches!(self.replicas[at], ReplicaState::Idle { reachable: true }) {
                self.replicas[at] = ReplicaState::Awaited;
                asked.push(at);
            }
        }
        asked
    }

    /// How it ended. Until it is done, too few have replied.
    pub(crate) fn into_outcome(self) -> Outcome {
        match self.phase {
            Phase::Done(outcome) => outcome,
            _ => Outcome::Failed(QuorumError::TooFewForRead {
                answers: 0,
                needed: self.quorum.read,
                reason: self.reason,
            }),
        }
    }

    fn reply_count(&self) -> u16 {
        self.count(|replica| match replica {
            ReplicaState::Missing | ReplicaState::Found(_) => true,
            ReplicaState::Accepted(version) => self.newest_found().is_some_and(|newest| newest.version >= *version),
            _ => false,
        })
    }

    /// Whether a reply that is awaited may let others count.
    fn may_confirm_accepted(&self) -> bool {
        self.awaited() > 0 && self.count(|replica| matches!(replica, ReplicaState::Accepted(_))) > 0
    }

    fn awaited(&self) -> u16 {
        self.count(|replica| matches!(replica, ReplicaState::Awaited)) + u16::from(self.asked_again.is_some())
    }

    fn count(&self, is_counted: impl Fn(&ReplicaState) -> bool) -> u16 {
        self.replicas.iter().map(|replica| u16::from(is_counted(replica))).sum()
    }

    fn no_quorum(&mut self, answers: u16, needed: u16) -> ReadAction {
        if self.is_undecided {
            return self.done(Outcome::Failed(QuorumError::UndecidedTransaction));
        }
        let reason = self.reason.take();
        self.done(Outcome::Failed(QuorumError::TooFewForRead { answers, needed, reason }))
    }

    fn done(&mut self, outcome: Outcome) -> ReadAction {
        self.phase = Phase::Done(outcome);
        ReadAction::Done
    }
}

/// A number of replicas, of which there are at most as many as nodes.
fn narrow(count: usize) -> u16 {
    u16::try_from(count).unwrap_or(u16::MAX)
}

#[cfg(test)]
#[path = "read_tests.rs"]
mod tests;
