//! What a node supports beyond protocol 5, so that nodes of several releases can serve one cluster.
//!
//! A [`Hello`](crate::peer::Hello) says `protocol 5` for ever, because a node of the first release refuses every other
//! number. Such a node ignores unknown fields, so later releases add two: `speaks`, the newest protocol that the node
//! knows, and `features`, the names of what else it supports. Only nodes that have sent these get them in the reply. A
//! node that sends neither knows protocol 5 and nothing else.
//!
//! # How a release extends the protocol between nodes
//!
//! 1. No message that an earlier release knows changes its bytes: `tests/golden/` holds them.
//! 2. Each new ability is a [`Feature`]. Its requests, and new replies to old requests, go only to a peer for which
//!    [`Replica::peer_supports`] is true. All others get what they always got.
//! 3. Data that an earlier release cannot *store*, such as a kind of value for which it has no record, must not reach
//!    it through hints, catch-up or repairs either. So such data is refused with an error that names the earlier nodes,
//!    until [`Replica::all_support`] is true: then every node of the cluster has said in its last handshake that it can
//!    store it. After the first such value a node without the feature must not be admitted any more, because it would
//!    serve its slots without that value. The check that refuses it by name belongs in
//!    [`check_compatible`](crate::peer::check_compatible).
//!
//! [`Replica::peer_supports`]: crate::replica::Replica::peer_supports
//! [`Replica::all_support`]: crate::replica::Replica::all_support

use std::fmt;

/// The protocol version in [`Hello`](crate::peer::Hello). It never changes, because nodes refuse every other one.
/// [`Capabilities`] say what a node supports beyond it.
pub const BASE_PROTOCOL: u32 = 5;

/// The newest protocol that this release knows.
pub const NEWEST_PROTOCOL: u32 = 6;

/// Separates the names of features.
const SEPARATOR: u8 = b',';

/// An ability that two nodes use together if both have said that they support it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Feature {
    /// Large values in chunks, sent before the requests that use them: see `peer/values`.
    ChunkedValues,
    /// The node accepts versions however far they are ahead of its clock. Without this feature it refuses those beyond
    /// `max_clock_drift_ms`.
    UnlimitedDrift,
    /// A prepare request says which values its reply may omit: see [`OmittedValues`](crate::peer::OmittedValues).
    OmittedValues,
    /// Updates of several keys that take effect all or not at all: see [`TransactionRequest`](crate::peer::TransactionRequest).
    /// Such a node also carries out the commands between MULTI and EXEC (`REXEC`).
    Transactions,
    /// Messages to subscribers of other nodes: `RPUBLISH` and `RSUBS`.
    Publish,
    /// Hashes, lists, sets, sorted sets and streams; deltas in place of values; clients that wait for elements.
    Collections,
    /// Keys of other databases than 0.
    Databases,
    /// Transactions whose keys have different replicas, and their commit records.
    DistributedTransactions,
    /// A node that is syncing shows what it holds, since it may have loaded it from its disk.
    Disk,
    /// Limits of memory, and eviction on all replicas alike.
    Eviction,
    /// Users and their rights, which nodes pass on to each other.
    Users,
    /// Nodes prove that they know the secret without sending it.
    SecretProof,
    /// Members and quorums that change: `RMEMBER`.
    Membership,
    /// Changes of zones, times and the secret, and the recovery from a dead majority.
    MemberSettings,
    /// Reads that return a version, or a part of a value, in place of the whole value.
    VersionReads,
    /// Acks that are deferred while a transaction is undecided, and questions about a write: `RTXN ASK`.
    WriteQuestions,
    /// The reply of a forwarded update comes with whether it may be tried again, and with the versions of its keys.
    UpdateResults,
    /// A transaction is settled for those of its keys that have a quorum: `RTXN RELEASE`.
    PartialSettling,
    /// Updates in one round: `RCAS`.
    OneRoundUpdates,
    /// A node settles transactions when another one asks it to: `RTXN SETTLE`.
    Settling,
    /// Flush markers of single databases.
    DatabaseFlushes,
    /// Several commands on one collection that are forwarded as one update: `RSERIES`.
    Series,
    /// Digests that count keys beside versions.
    KeyedDigests,
    /// Nodes ask each other before they drop tombstones, evict keys or publish that keys are gone: `RREMOVAL`.
    Removals,
    /// The node reads the cluster's id from its files, and shows it.
    ClusterId,
    /// PUBLISH and SPUBLISH among the commands of a transaction (`REXEC`).
    TransactionMessages,
}

impl Feature {
    /// All features of this release. Their order means nothing to other nodes.
    const ALL: &[Self] = &[
        Self::ChunkedValues,
        Self::UnlimitedDrift,
        Self::OmittedValues,
        Self::Transactions,
        Self::Publish,
        Self::Collections,
        Self::Databases,
        Self::DistributedTransactions,
        Self::Disk,
        Self::Eviction,
        Self::Users,
        Self::SecretProof,
        Self::Membership,
        Self::MemberSettings,
        Self::VersionReads,
        Self::WriteQuestions,
        Self::UpdateResults,
        Self::PartialSettling,
        Self::OneRoundUpdates,
        Self::Settling,
        Self::DatabaseFlushes,
        Self::Series,
        Self::KeyedDigests,
        Self::Removals,
        Self::ClusterId,
        Self::TransactionMessages,
    ];

    /// Its name in a [`Hello`](crate::peer::Hello): lower case and without commas.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::ChunkedValues => "values-in-parts",
            Self::UnlimitedDrift => "any-stamp",
            Self::OmittedValues => "known-record",
            Self::Transactions => "transactions",
            Self::Publish => "publish",
            Self::Collections => "collections",
            Self::Databases => "databases",
            Self::DistributedTransactions => "distributed-transactions",
            Self::Disk => "disk",
            Self::Eviction => "eviction",
            Self::Users => "users",
            Self::SecretProof => "secret-proof",
            Self::Membership => "membership",
            Self::MemberSettings => "member-settings",
            Self::VersionReads => "version-reads",
            Self::WriteQuestions => "write-questions",
            Self::UpdateResults => "update-results",
            Self::PartialSettling => "partial-settling",
            Self::OneRoundUpdates => "one-round-updates",
            Self::Settling => "settling",
            Self::DatabaseFlushes => "database-flushes",
            Self::Series => "series",
            Self::KeyedDigests => "keyed-digests",
            Self::Removals => "removals",
            Self::ClusterId => "cluster-id",
            Self::TransactionMessages => "transaction-messages",
        }
    }

    fn bit(self) -> u64 {
        let place = Self::ALL.iter().position(|feature| *feature == self);
        place.map_or(0, |place| 1 << place)
    }
}

const _: () = assert!(Feature::ALL.len() <= 64, "a set has a bit for each");

/// A set of features.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub struct Features(u64);

impl Features {
    /// No feature.
    pub const NONE: Self = Self(0);

    /// All features of this release.
    #[must_use]
    pub fn all() -> Self {
        Self(Feature::ALL.iter().fold(0, |bits, feature| bits | feature.bit()))
    }

    /// Whether `feature` is in the set.
    #[must_use]
    pub fn contains(self, feature: Feature) -> bool {
        self.0 & feature.bit() != 0
    }

    /// The features that are in both sets.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    /// The set without `feature`.
    #[must_use]
    pub fn without(self, feature: Feature) -> Self {
        Self(self.0 & !feature.bit())
    }

    /// The set as a number, which has a meaning in this process only.
    pub(crate) fn bits(self) -> u64 {
        self.0
    }

    /// The set that [`bits`](Self::bits) has returned as a number.
    pub(crate) fn from_bits(bits: u64) -> Self {
        Self(bits)
    }

    fn iter(self) -> impl Iterator<Item = Feature> {
        Feature::ALL.iter().copied().filter(move |feature| self.contains(*feature))
    }

    /// The features' names, as a [`Hello`](crate::peer::Hello) has them.
    pub(in crate::peer) fn to_text(self) -> String {
        self.iter().map(Feature::name).collect::<Vec<_>>().join(",")
    }

    /// Reads names; unknown ones are those of later releases and are ignored.
    pub(in crate::peer) fn parse(text: &[u8]) -> Self {
        let known = |name: &[u8]| Feature::ALL.iter().find(|feature| feature.name().as_bytes() == name);
        Self(text.split(|&byte| byte == SEPARATOR).filter_map(known).fold(0, |bits, feature| bits | feature.bit()))
    }
}

impl fmt::Debug for Features {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

/// What a node has said that it supports.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Capabilities {
    /// The newest protocol that it knows.
    pub newest_protocol: u32,
    /// The features that it supports, as far as this release knows them.
    pub features: Features,
}

impl Capabilities {
    /// The capabilities of a node that sends none: it knows protocol 5 alone.
    pub const PROTOCOL_5: Self = Self { newest_protocol: BASE_PROTOCOL, features: Features::NONE };

    /// The capabilities of this release.
    #[must_use]
    pub fn of_this_release() -> Self {
        Self { newest_protocol: NEWEST_PROTOCOL, features: Features::all() }
    }

    /// Whether a node with these capabilities knows more than protocol 5.
    pub(super) fn exceed_protocol_5(self) -> bool {
        self.newest_protocol > BASE_PROTOCOL
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn feature_names_survive_a_round_trip() {
        assert_eq!(Features::parse(Features::all().to_text().as_bytes()), Features::all());
        for feature in Feature::ALL {
            assert!(Features::all().contains(*feature) && !Features::NONE.contains(*feature), "{feature:?}");
            assert_eq!(Features::parse(feature.name().as_bytes()).bits(), feature.bit(), "{feature:?}");
            assert!(!feature.name().is_empty() && !feature.name().contains([',', ' ']), "{feature:?}");
        }
    }

    #[test]
    fn unknown_features_are_ignored() {
        let text = format!(",x-of-later,{},,\u{1},y-of-later", Features::all().to_text());
        assert_eq!(Features::parse(text.as_bytes()), Features::all());
        assert_eq!(Features::parse(b""), Features::NONE);
    }
}
