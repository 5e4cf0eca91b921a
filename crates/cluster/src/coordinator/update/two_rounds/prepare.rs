//! The first round of an update, as a plain state machine: what the replicas have, and whether enough of them have
//! promised.
//!
//! All replicas are asked, so that all may accept the write that follows. So many replies are awaited that every
//! acknowledged write is among them, and that the other replicas are too few to refuse for good a write that was read.
//! Without force, a replica withholds its newest record if that may still be reverted; if too few others are left,
//! force is needed (`store/updates/promise.rs`).

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::topology::Quorum;
use ringkv_base::version::{Hlc, Version};
use ringkv_peer::ReadRecord;
use smallvec::SmallVec;

use crate::coordinator::{Completion, Outcome, QuorumError};

/// A value of this length is not sent to a node that has it or its base. A shorter one is sent sooner than compared.
pub(in crate::coordinator::update) const LONG_BYTES: usize = 1 << 10;

/// The options of a prepare.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct PrepareOptions {
    pub(crate) flags: PrepareFlags,
    /// A version whose record is needed although it is not the newest. All replies are awaited until one has it.
    pub(crate) wanted: Option<Version>,
    /// The time of the oldest id among the requests that the ledgers find by this key.
    pub(crate) oldest_id: Option<Hlc>,
}

/// Those that every key has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub(crate) struct PrepareFlags {
    /// Whether replicas also return a record that may still be reverted.
    pub(crate) force: bool,
    /// Whether the value matters, and not just whether there is one.
    pub(crate) needs_value: bool,
    /// Whether replicas send large collections whole, because the proposer lacks the newest one.
    pub(crate) needs_tree: bool,
    /// Whether replicas leave out any long value, because the proposer has one in its value cache.
    pub(crate) is_cached: bool,
    /// Whether further replies are awaited while too few show the newest long value.
    pub(crate) awaits_holders: bool,
    /// Whether a replica has asked for the value, so that its reply is awaited even if the value is short.
    pub(crate) is_repair: bool,
}

impl PrepareFlags {
    /// Those of a first attempt.
    pub(crate) const TENTATIVE: Self = Self {
        force: false,
        needs_value: true,
        needs_tree: false,
        is_cached: false,
        awaits_holders: false,
        is_repair: false,
    };
}

/// A replica's reply to a prepare.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum PrepareReply {
    /// It has promised, and has this newest record, or none.
    Granted(Option<ReadRecord>),
    /// It has promised, and its newest record is the one that the prepare named.
    GrantedKnown,
    /// It has promised, but withholds its newest record, which has this version and may still be reverted.
    Unstable(Version),
    /// It has promised this larger ballot before.
    Conflict(Version),
    /// The oldest id is not above this fence.
    Fenced(Hlc),
    /// It has promised nothing, or its reply is not known.
    Uncounted,
}

/// What an update has read of one key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct PreparedKey {
    /// The ballot that was promised.
    pub(crate) ballot: Version,
    /// The newest record. A proposal may take it out, so that keys can share the rest (`proposal/key.rs`).
    pub(crate) newest: Option<ReadRecord>,
    /// What is known of each replica, by its position in the preference list.
    pub(crate) replicas: SmallVec<[Shown; 5]>,
    /// The record of [`PrepareOptions::wanted`], if a replica has shown it.
    pub(crate) wanted: Option<Box<ReadRecord>>,
}

/// What the reply of one replica has shown. Without a reply, all of it is false.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Shown {
    pub(crate) has_promised: bool,
    /// Whether it has the newest record.
    pub(crate) is_holder: bool,
    /// Whether it does not have the value of that record.
    pub(crate) lacks_value: bool,
}

impl PreparedKey {
    /// How many replicas are known to have the newest record.
    pub(crate) fn holder_count(&self) -> usize {
        self.replicas.iter().filter(|shown| shown.is_holder).count()
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum ReplicaState {
    Unsent,
    Awaited,
    /// It has promised, and its newest record has this version.
    Granted(Version),
    Unstable(Version),
    Failed,
}

/// The state of one prepare.
#[derive(Debug)]
pub(crate) struct PrepareProgress {
    needed: u16,
    write: u16,
    options: PrepareOptions,
    ballot: Version,
    replicas: SmallVec<[ReplicaState; 5]>,
    newest: Option<ReadRecord>,
    wanted: Option<Box<ReadRecord>>,
    /// The version of the record that the prepare names.
    known: Option<Version>,
    conflicting_ballot: Version,
    fence: Option<Hlc>,
    /// The replicas whose newest record has no value.
    without_value: SmallVec<[usize; 2]>,
    /// Replicas whose reply is awaited for a long value or a repair, even if the others are enough.
    required_replies: SmallVec<[usize; 2]>,
}

impl PrepareProgress {
    /// A prepare that was not sent yet.
    pub(crate) fn new(quorum: Quorum, options: PrepareOptions) -> Self {
        Self {
            needed: quorum.update_quorum(),
            write: quorum.write,
            options,
            ballot: Version::default(),
            replicas: SmallVec::from_elem(ReplicaState::Unsent, usize::from(quorum.replicas)),
            newest: None,
            wanted: None,
            known: None,
            conflicting_ballot: Version::default(),
            fence: None,
            without_value: SmallVec::new(),
            required_replies: SmallVec::new(),
        }
    }

    pub(crate) fn options(&self) -> PrepareOptions {
        self.options
    }

    /// Makes sure that `replica` is not sent a delta that it cannot apply.
    pub(crate) fn require_reply(&mut self, replica: usize) {
        if !self.required_replies.contains(&replica) {
            self.required_replies.push(replica);
        }
    }

    fn has_long_value(&self) -> bool {
        let value = self.newest.as_ref().and_then(|found| found.value.as_ref());
        value.is_some_and(|value| value.byte_len() >= LONG_BYTES || self.options.flags.is_cached)
    }

    /// Whether a reply is missing that is worth waiting for, although enough have come.
    fn awaits_more(&self) -> bool {
        let is_awaited = |&replica: &usize| self.replicas[replica] == ReplicaState::Awaited;
        let newest = self.newest.as_ref().map(|found| ReplicaState::Granted(found.version));
        let holders = || self.replicas.iter().filter(|state| Some(*state) == newest.as_ref()).count();
        let needs_any =
            self.options.flags.awaits_holders && self.has_long_value() && holders() < usize::from(self.needed)
                || self.options.wanted.is_some() && self.wanted.is_none();
        needs_any && self.replicas.contains(&ReplicaState::Awaited)
            || (self.has_long_value() || self.options.flags.is_repair) && self.required_replies.iter().any(is_awaited)
    }

    /// Sets the ballot: the version that the update is going to write.
    pub(crate) fn stamp(&mut self, ballot: Version) {
        self.ballot = ballot;
    }

    /// Notes that the prepare is being sent to `replica`.
    pub(crate) fn sent(&mut self, replica: usize) {
        self.replicas[replica] = ReplicaState::Awaited;
    }

    /// The version of the newest record so far, if its value is long. The prepare names it to the other replicas, so
    /// that they do not send the same value.
    pub(crate) fn select_known(&mut self) -> Option<Version> {
        self.known = self.newest.as_ref().filter(|_| self.has_long_value()).map(|found| found.version);
        self.known
    }

    /// Handles the reply of `replica`.
    pub(crate) fn answered(&mut self, replica: usize, reply: PrepareReply) {
        self.replicas[replica] = match reply {
            PrepareReply::Granted(found) => {
                let version = found.as_ref().map(|found| found.version).unwrap_or_default();
                if found.as_ref().is_none_or(|found| found.value.is_none()) {
                    self.without_value.push(replica);
                }
                if Some(version) == self.options.wanted
                    && self.wanted.as_ref().is_none_or(|known| known.value.is_none())
                {
                    self.wanted = found.clone().map(Box::new);
                }
                if found.as_ref().map(ReadRecord::rank) > self.newest.as_ref().map(ReadRecord::rank) {
                    self.newest = found;
                }
                ReplicaState::Granted(version)
            }
            PrepareReply::GrantedKnown => self.known.map_or(ReplicaState::Failed, ReplicaState::Granted),
            PrepareReply::Unstable(version) => ReplicaState::Unstable(version),
            PrepareReply::Conflict(ballot) => {
                self.conflicting_ballot = self.conflicting_ballot.max(ballot);
                ReplicaState::Failed
            }
            PrepareReply::Fenced(fence) => {
                self.fence = self.fence.max(Some(fence));
                ReplicaState::Failed
            }
            PrepareReply::Uncounted => ReplicaState::Failed,
        };
    }

    /// What follows from the replies so far, once the prepare was sent; `None`: wait for more.
    pub(in crate::coordinator) fn completion(&mut self) -> Option<Completion> {
        if let Some(fence) = self.fence {
            return Some(Completion::Fenced(fence));
        }
        let count =
            |wanted: fn(&ReplicaState) -> bool| self.replicas.iter().map(|state| u16::from(wanted(state))).sum::<u16>();
        let replies = count(|state| matches!(state, ReplicaState::Granted(_)));
        if replies >= self.needed {
            if self.awaits_more() {
                return None;
            }
            let newest = self.newest.take();
            let base = newest.as_ref().map(|found| found.version).unwrap_or_default();
            let has_value = newest.as_ref().is_some_and(|found| found.value.is_some());
            let shown = |(replica, state): (usize, &ReplicaState)| match *state {
                ReplicaState::Granted(version) => Shown {
                    has_promised: true,
                    is_holder: version == base,
                    lacks_value: version != base || has_value && self.without_value.contains(&replica),
                },
                _ => Shown::default(),
            };
            let replicas = self.replicas.iter().enumerate().map(shown).collect();
            let wanted = self.wanted.take();
            return Some(Completion::Prepared(PreparedKey { ballot: self.ballot, newest, replicas, wanted }));
        }
        let withheld =
            if self.options.flags.force { 0 } else { count(|state| matches!(state, ReplicaState::Unstable(_))) };
        // The withheld record is on a write quorum: force does it no harm, and the others may be slow.
        let may_force = withheld > 0 && replies + withheld >= self.needed && self.contested().is_none();
        let reachable = replies + count(|state| *state == ReplicaState::Awaited);
        if !may_force && reachable >= self.needed {
            return None;
        }
        // No retry here can succeed, whatever else is in the way. Another proposer may reach a quorum.
        let sent = count(|state| *state != ReplicaState::Unsent);
        let would_retry = withheld > 0 || self.conflicting_ballot > Version::default();
        if would_retry && sent < self.needed && !is_on(Mutation::ProposerWithoutQuorumRetries) {
            return Some(Outcome::Failed(QuorumError::TooFewForWrite { reachable: sent, needed: self.needed }).into());
        }
        Some(match self.conflicting_ballot > Version::default() {
            true => Completion::Conflict(self.conflicting_ballot),
            false if withheld > 0 => Completion::Unstable { contested: self.contested() },
            false => Outcome::Failed(QuorumError::TooFewForWrite { reachable, needed: self.needed }).into(),
        })
    }

    /// The newest version, if it is not known to be on a write quorum.
    fn contested(&self) -> Option<Version> {
        let versions = || {
            self.replicas.iter().filter_map(|state| match state {
                ReplicaState::Granted(version) | ReplicaState::Unstable(version) => Some(*version),
                ReplicaState::Unsent | ReplicaState::Awaited | ReplicaState::Failed => None,
            })
        };
        let newest = versions().max()?;
        let holders = versions().filter(|&version| version == newest).count();
        (holders < usize::from(self.write)).then_some(newest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TENTATIVE: PrepareOptions = PrepareOptions { flags: PrepareFlags::TENTATIVE, wanted: None, oldest_id: None };
    use ringkv_base::ring::NodeNumber;
    use ringkv_base::version::{Hlc, Incarnation};

    fn version(hlc: u64) -> Version {
        Version::new(Hlc(hlc), NodeNumber(0), Incarnation::FIRST)
    }

    fn granted(hlc: u64) -> PrepareReply {
        PrepareReply::Granted(Some(ReadRecord { version: version(hlc), expires_at: None, value: None }))
    }

    fn base(prepared: &PreparedKey) -> Version {
        prepared.newest.as_ref().map(|found| found.version).unwrap_or_default()
    }

    fn holders(prepared: &PreparedKey) -> Vec<bool> {
        prepared.replicas.iter().map(|shown| shown.is_holder).collect()
    }

    fn prepare_of_three(write: u16) -> PrepareProgress {
        let mut progress = PrepareProgress::new(Quorum { replicas: 3, write, read: 1 }, TENTATIVE);
        progress.stamp(version(100));
        (0..3).for_each(|replica| progress.sent(replica));
        progress
    }

    #[test]
    fn a_quorum_of_replies_gives_the_newest_record_and_its_holders() {
        let mut progress = prepare_of_three(2);
        progress.answered(2, granted(5));
        assert_eq!(progress.completion(), None);
        progress.answered(0, granted(7));
        let Some(Completion::Prepared(prepared)) = progress.completion() else { panic!("two of three answered") };
        assert_eq!((base(&prepared), prepared.holder_count()), (version(7), 1));
        assert_eq!(holders(&prepared), [true, false, false]);
    }

    #[test]
    fn a_long_value_is_named_and_replicas_that_have_it_are_holders() {
        let found = |hlc, bytes| {
            let value = Some(vec![b'v'; bytes].into());
            PrepareReply::Granted(Some(ReadRecord { version: version(hlc), expires_at: None, value }))
        };
        let mut progress = prepare_of_three(2);
        progress.answered(0, found(7, LONG_BYTES));
        assert_eq!(progress.select_known(), Some(version(7)));
        progress.answered(2, PrepareReply::GrantedKnown);
        let Some(Completion::Prepared(prepared)) = progress.completion() else { panic!("two of three answered") };
        assert_eq!((base(&prepared), holders(&prepared)), (version(7), vec![true, false, true]));

        let mut progress = prepare_of_three(2);
        progress.answered(0, found(7, LONG_BYTES - 1));
        assert_eq!(progress.select_known(), None);
        progress.answered(2, PrepareReply::GrantedKnown);
        assert_eq!(progress.completion(), None, "what was not named is no answer");
    }

    #[test]
    fn without_a_record_all_replicas_that_replied_are_holders() {
        let mut progress = prepare_of_three(2);
        progress.answered(1, PrepareReply::Granted(None));
        progress.answered(2, PrepareReply::Granted(None));
        let Some(Completion::Prepared(prepared)) = progress.completion() else { panic!("two of three answered") };
        assert_eq!((base(&prepared), prepared.holder_count()), (Version::default(), 2));
    }

    #[test]
    fn with_a_write_quorum_of_all_every_replica_must_promise() {
        let mut progress = prepare_of_three(3);
        progress.answered(0, granted(5));
        progress.answered(1, granted(5));
        assert_eq!(progress.completion(), None, "the third could refuse for good a write that was seen");
    }

    #[test]
    fn a_larger_ballot_wins_once_no_quorum_is_left() {
        let mut progress = prepare_of_three(2);
        progress.answered(0, PrepareReply::Conflict(version(200)));
        assert_eq!(progress.completion(), None);
        progress.answered(1, PrepareReply::Uncounted);
        assert_eq!(progress.completion(), Some(Completion::Conflict(version(200))));
    }

    #[test]
    fn an_unstable_reply_ends_the_prepare_only_if_the_others_are_too_few() {
        let mut progress = prepare_of_three(2);
        progress.answered(0, PrepareReply::Unstable(version(9)));
        progress.answered(1, granted(5));
        assert_eq!(progress.completion(), None, "the third may answer");
        progress.answered(2, granted(5));
        let Some(Completion::Prepared(prepared)) = progress.completion() else { panic!("two of three answered") };
        assert_eq!(holders(&prepared), [false, true, true]);

        for (other, contested) in [(9, None), (8, Some(version(9)))] {
            let mut progress = prepare_of_three(2);
            progress.answered(0, PrepareReply::Unstable(version(9)));
            progress.answered(1, PrepareReply::Unstable(version(other)));
            assert_eq!(progress.completion(), Some(Completion::Unstable { contested }), "two have 9, or do not");
        }
    }

    #[test]
    fn a_prepare_ends_once_an_unstable_record_is_known_to_be_on_a_quorum() {
        let mut progress = prepare_of_three(2);
        progress.answered(0, PrepareReply::Unstable(version(9)));
        assert_eq!(progress.completion(), None);
        progress.answered(1, granted(9));
        assert_eq!(progress.completion(), Some(Completion::Unstable { contested: None }));
    }

    #[test]
    fn too_few_replies_end_the_prepare() {
        let mut progress = PrepareProgress::new(Quorum { replicas: 3, write: 2, read: 1 }, TENTATIVE);
        progress.sent(0);
        progress.answered(0, PrepareReply::Uncounted);
        assert_eq!(
            progress.completion(),
            Some(Outcome::Failed(QuorumError::TooFewForWrite { reachable: 0, needed: 2 }).into())
        );
    }

    #[test]
    fn a_replica_that_may_still_reply_is_reachable() {
        let mut progress = PrepareProgress::new(Quorum { replicas: 3, write: 3, read: 1 }, TENTATIVE);
        (0..2).for_each(|replica| progress.sent(replica));
        progress.answered(0, granted(5));
        assert_eq!(
            progress.completion(),
            Some(Outcome::Failed(QuorumError::TooFewForWrite { reachable: 2, needed: 3 }).into())
        );
    }
}
