//! The two releases that can serve one cluster together, what the older one lacks, and where the code for it is.
//!
//! A node talks to its own release and to the one before. It refuses every earlier one in the handshake
//! (`replica/peers/releases.rs`), so no other code has to know of them.
//!
//! A [`Hello`](super::Hello) says `protocol 5` for ever, because nodes refuse every other number. Two further fields say
//! what a node supports: `speaks`, the newest protocol that it knows, and `features`, a list of names. The names tell
//! the [`Release`] of a node, and all other code asks for that. Commits between two releases are not supported.
//!
//! # What 0.5.0 lacks
//!
//! Each use of [`Release::V0_6`] is a place where a node of 0.5.0 is treated differently.
//!
//! It passes no questions on, and does not count the receivers of a message that it passes on (`coordinator/cluster/all_nodes.rs`).
//! WAIT can compare its slots only by their digests (`coordinator/cluster/holders.rs`).
//! It finds the node of a cursor only in a long id (`command/services/search/cursor_ids.rs`).
//!
//! It moves a value to its new key in one step, which a power cut can split. So no change of rules begins beside it
//! (`node/membership/tags/requests.rs`), and one that has begun ends in its way (`command/services/tags/steps.rs`).
//!
//! It takes no [`Reference`](super::Reference) in place of a large value (`coordinator/update/two_rounds/proposal/references.rs`), and
//! does not know the option APPEND of RESTORE, so `INFO server` tells the tools whether all nodes do (`cli/transfer/upload.rs`).
//!
//! Its searchers cannot list the documents of an aggregation, or load some of them, so a cursor keeps all rows (`command/services/search/paging.rs`).
//! It cannot read the definition of an index that has a FILTER (`command/services/search/commands.rs`).
//!
//! Its links do not ask for the replies to notices, so it gets each at once (`command/request/batch/acks.rs`).
//!
//! It does not save its data when a restore asks for that, so its log is synced by a request (`command/admin/standby.rs`).
//! It does not know when its keys were read, so OBJECT IDLETIME is refused for these (`command/data/key/objects.rs`).
//! It cannot be asked for its setting of keyspace events (`command/services/notifications/setting.rs`).
//!
//! # What 0.5.0 may still send
//!
//! A node of 0.5.0 keeps to the forms of 0.4.0 while it remembers a member of that release, even one that is down. So this release reads two
//! forms that it never makes: the keys of a claim as a Bloom filter (`peer/messages/server/claimed_keys.rs`), and a watched key
//! of which only its absence is known (`coordinator/update/request/watched.rs`).
//!
//! # How a release extends the protocol between nodes
//!
//! 1. No message that an earlier release knows changes its bytes: `tests/golden/` holds them.
//! 2. The release gets a variant of [`Release`] and at least one name in `FEATURES`. New requests, and
//!    new replies to old requests, go only to a peer for which [`Replica::peer_has`] is true.
//! 3. Data that an earlier release cannot *store* must not reach it through hints, catch-up or repairs either. So
//!    such data have to be refused until [`Replica::all_have`] is true. After the first such value
//!    the handshake has to refuse a node of an earlier release, because it would serve its slots without that value.
//! 4. [`Release::PREVIOUS`] moves on, and the code that serves only the release before it is deleted.
//!
//! [`Replica::peer_has`]: ringkv_cluster::replica::Replica::peer_has
//! [`Replica::all_have`]: ringkv_cluster::replica::Replica::all_have

/// The protocol version in [`Hello`](super::Hello). It never changes, because nodes refuse every other one.
/// [`Capabilities`] say what a node supports beyond it.
pub const BASE_PROTOCOL: u32 = 5;

/// The newest protocol that this release knows.
pub(crate) const NEWEST_PROTOCOL: u32 = 6;

/// The names in the field `features`, by the first supported release that has them. A node of 0.5.0 takes a peer that leaves
/// out one of its names for an earlier release.
const FEATURES: &[(Release, &str)] = &[
    (
        Release::V0_5,
        "values-in-parts,any-stamp,known-record,transactions,publish,collections,databases,distributed-transactions,\
         disk,eviction,users,secret-proof,membership,member-settings,version-reads,write-questions,update-results,\
         partial-settling,one-round-updates,settling,database-flushes,series,keyed-digests,removals,cluster-id,\
         transaction-messages,field-expiry,release-0.3,release-0.4,release-0.5",
    ),
    (Release::V0_6, "release-0.6"),
];

/// A release of ringkv. Each one can do all that the earlier ones can.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Release {
    /// Any release before 0.5.0. Its nodes are refused.
    Unsupported = 1,
    /// 0.5.0, commit ab645f18.
    V0_5,
    /// This one, 0.6.0.
    V0_6,
}

impl Release {
    /// The release of this program.
    pub const CURRENT: Self = Self::V0_6;

    /// The only earlier release that this one talks to.
    pub const PREVIOUS: Self = Self::V0_5;

    /// Its major and minor version, as INFO shows them.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Unsupported => "unsupported",
            Self::V0_5 => "0.5",
            Self::V0_6 => "0.6",
        }
    }

    /// The value of the field `features` that a node of this release sends.
    pub(super) fn features(self) -> String {
        self.feature_names().collect::<Vec<_>>().join(",")
    }

    /// The latest release all of whose features are in `text`. Unknown names are those of later releases.
    pub(super) fn from_features(text: &[u8]) -> Self {
        let is_listed = |name: &str| text.split(|&byte| byte == b',').any(|listed| listed == name.as_bytes());
        let is_complete = |release: &Self| release.feature_names().all(is_listed);
        [Self::V0_6, Self::V0_5].into_iter().find(is_complete).unwrap_or(Self::Unsupported)
    }

    fn feature_names(self) -> impl Iterator<Item = &'static str> {
        FEATURES.iter().filter(move |(since, _)| *since <= self).flat_map(|(_, names)| names.split(','))
    }
}

/// What a node has said that it supports.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Capabilities {
    /// The newest protocol that it knows.
    pub newest_protocol: u32,
    /// Its release, or [`Release::CURRENT`] if it has a later one.
    pub release: Release,
}

impl Capabilities {
    /// The capabilities of a node that sends none.
    pub(super) const UNSTATED: Self = Self { newest_protocol: BASE_PROTOCOL, release: Release::Unsupported };

    /// The capabilities of a node of `release`.
    #[must_use]
    pub const fn of(release: Release) -> Self {
        Self { newest_protocol: NEWEST_PROTOCOL, release }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What a node of 0.4.0 sends.
    const OF_0_4: &str = "values-in-parts,any-stamp,known-record,transactions,publish,collections,databases,\
        distributed-transactions,disk,eviction,users,secret-proof,membership,member-settings,version-reads,\
        write-questions,update-results,partial-settling,one-round-updates,settling,database-flushes,series,\
        keyed-digests,removals,cluster-id,transaction-messages,field-expiry,release-0.3,release-0.4";

    #[test]
    fn each_release_is_known_by_its_features() {
        assert_eq!(Release::V0_5.features(), format!("{OF_0_4},release-0.5"));
        assert_eq!(Release::from_features(OF_0_4.as_bytes()), Release::Unsupported);
        for release in [Release::V0_5, Release::V0_6] {
            assert_eq!(Release::from_features(release.features().as_bytes()), release);
        }
    }

    #[test]
    fn a_later_release_counts_as_this_one() {
        let text = format!(",x-of-later,{},,\u{1},y-of-later", Release::CURRENT.features());
        assert_eq!(Release::from_features(text.as_bytes()), Release::CURRENT);
    }

    #[test]
    fn a_release_needs_the_features_of_the_earlier_ones_too() {
        assert_eq!(Release::from_features(format!("{OF_0_4},release-0.6").as_bytes()), Release::Unsupported);
    }
}
