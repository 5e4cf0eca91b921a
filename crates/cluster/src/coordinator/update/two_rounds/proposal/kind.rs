//! What a proposal is for, how an attempt writes its keys, and how far the attempt has come.

use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::version::Version;

use super::context::{Effect, KeysToSettle};
use crate::coordinator::update::cluster_view::SMALL_KEYS_MAX;
use crate::coordinator::update::transaction::TransactionKeys;

/// What a proposal is for.
pub(super) enum Purpose {
    /// It carries out updates.
    Update,
    /// It settles transactions that their proposers have left.
    Settle(Box<Settlement>),
}

/// What only a proposal that settles transactions has.
pub(super) struct Settlement {
    pub(super) keys: KeysToSettle,
    /// The commit records that stay for the keys that are left out, each with the writes of these keys.
    pub(super) remainders: Vec<(Bytes, Bytes)>,
    /// The end of the last attempt's intent, which is put off until the next attempt has ended. Otherwise updates would get
    /// later promises in between, at the replicas that have no other intent, and could make every attempt fail.
    pub(super) pending_end: Option<Effect>,
}

/// How an attempt writes its keys. Each attempt chooses anew, since keys may have been added and members may have changed.
pub(super) enum Kind {
    /// There is only one key, which needs no intent.
    SingleKey,
    /// A transaction whose keys have the same replicas, each of which accepts all writes or none.
    SameReplicas(Arc<TransactionKeys>),
    /// A transaction whose keys have different replicas, so that a commit record decides it.
    Distributed(Arc<TransactionKeys>),
    /// A transaction with too many keys for one message. It travels in parts, and a commit record decides it.
    Large(Arc<TransactionKeys>),
}

/// How far the current attempt has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Phase {
    /// No attempt is under way.
    Idle,
    /// The replicas are asked for their promises and their records.
    Preparing,
    /// The ledgers are reviewed, before one of the next two phases.
    Reviewing { rewrites_base: bool },
    /// The results of the updates are written.
    Writing,
    /// A long value that too few replicas have shown is written again. The updates follow in the next attempt.
    RewritingBase,
    /// The keys of a distributed transaction are written, and its commit record is still to be deleted.
    CleaningUp,
}

/// Which thread the attempts need.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pace {
    /// They may run on a thread that serves clients.
    Quick,
    /// They need another one. So many `rereads` have ended because the replicas showed other values than were predicted.
    Slow { rereads: u8 },
}

impl Purpose {
    /// Takes the end of an intent that has been put off.
    pub(super) fn take_pending_end(&mut self) -> Option<Effect> {
        match self {
            Self::Settle(settlement) => settlement.pending_end.take(),
            Self::Update => None,
        }
    }

    /// The keys that are not settled because they have no quorum, in order.
    pub(super) fn left_out(&self) -> &[Bytes] {
        match self {
            Self::Settle(settlement) => &settlement.keys.left_out,
            Self::Update => &[],
        }
    }
}

impl Pace {
    /// Whether its thread may work on so many keys. A large transaction needs one that serves no clients.
    pub(super) fn allows_keys(self, count: usize) -> bool {
        self != Self::Quick || count <= SMALL_KEYS_MAX
    }
}

impl Kind {
    pub(super) fn transaction(&self) -> Option<&Arc<TransactionKeys>> {
        match self {
            Self::SingleKey => None,
            Self::SameReplicas(keys) | Self::Distributed(keys) | Self::Large(keys) => Some(keys),
        }
    }

    /// The ballot of a transaction, once it is drawn.
    pub(super) fn ballot(&self) -> Option<Version> {
        self.transaction()?.ballot.get().copied()
    }

    pub(super) fn uses_commit_record(&self) -> bool {
        matches!(self, Self::Distributed(_) | Self::Large(_))
    }
}
