//! Why an operation has failed, in the words that its client gets.

/// Too few replicas. The message says what happened to a write: nothing written, reverted, or unknown.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum QuorumError {
    /// Known before the start; nothing was written anywhere.
    #[error("NOQUORUM {reachable} of {needed} replicas reachable; nothing was written")]
    TooFewForWrite {
        /// Reachable replicas that count toward the quorum.
        reachable: u16,
        /// The write quorum.
        needed: u16,
    },
    /// The write was reverted on every replica that it was sent to. It has never been read, and never will be.
    #[error("NOQUORUM {acks} of {needed} acks; reverted{}", because(.reason.as_deref()))]
    Reverted {
        /// Acks received before giving up.
        acks: u16,
        /// The write quorum.
        needed: u16,
        /// Why one of the others did not ack.
        reason: Option<String>,
    },
    /// The write may stay, and then reaches every replica, or vanish.
    #[error("INDETERMINATE {acks} of {needed} acks; the write may stay or vanish{}", because(.reason.as_deref()))]
    Indeterminate {
        /// Acks received before giving up.
        acks: u16,
        /// The write quorum.
        needed: u16,
        /// Why one of the others did not ack or did not confirm the revert.
        reason: Option<String>,
    },
    /// A read found a record that too few replicas have, and that could not be written back to more: if it were
    /// returned, a later read might go back in time. The record itself is unchanged.
    #[error("NOQUORUM the value is on {holders} of {needed} replicas and could not be written to more{}", because(.reason.as_deref()))]
    NotWrittenBack {
        /// Replicas known to hold it.
        holders: u16,
        /// The write quorum.
        needed: u16,
        /// Why one of the others does not.
        reason: Option<String>,
    },
    /// A transaction of the key was not decided in time, so the key cannot be read from enough replicas.
    #[error("NOQUORUM a transaction of the key is not decided; try again")]
    UndecidedTransaction,
    /// The node has waited in vain for the next epoch of the topology.
    #[error("NOQUORUM this node waits for the members to agree on a change of the cluster; nothing was written")]
    Paused,
    /// Too few replicas replied to a read.
    #[error("NOQUORUM {answers} of {needed} replicas answered{}", because(.reason.as_deref()))]
    TooFewForRead {
        /// Replicas that replied.
        answers: u16,
        /// The read quorum.
        needed: u16,
        /// Why one of the others did not.
        reason: Option<String>,
    },
}

/// A reason in brackets, or nothing.
fn because(reason: Option<&str>) -> String {
    reason.map(|reason| format!(" ({reason})")).unwrap_or_default()
}
