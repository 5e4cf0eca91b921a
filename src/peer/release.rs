//! The two releases that can serve one cluster together, what the older one lacks, and where the code for it is.
//!
//! A node talks to its own release and to the one before. It refuses every earlier one in the handshake
//! (`replica/peers/releases.rs`), so no other code has to know of them.
//!
//! A [`Hello`](super::Hello) says `protocol 5` for ever, because nodes refuse every other number. Two further fields say
//! what a node supports: `speaks`, the newest protocol that it knows, and `features`, a list of names. The names tell
//! the [`Release`] of a node, and all other code asks for that. Commits between two releases are not supported.
//!
//! # What the third release lacks
//!
//! | it lacks | so, beside such a node | where |
//! |---|---|---|
//! | the databases above 15 | they are refused; once they are used, the node is | `replica/requests/databases.rs` |
//! | the overview of its slots | a catch-up asks it for the list of each slot | `node/repair/fetch/mod.rs` |
//! | horizons | tombstones wait for an absent node without a bound, and go only where every replica stores them | `node/handshake.rs`, `node/repair/exclusion/absence.rs`, `node/removals/tombstones.rs` |
//! | reports of its subscribers | PUBLISH in a script does not count them | `command/scripting/subscribers.rs` |
//! | the client's node in the call of a script | listings wait for no write, and commands of scripts are not shown or counted | `command/scripting/mod.rs`, `command/scripting/barrier.rs` |
//! | reports of the keys that an update has used | scripts track their declared keys, and NOLOOP covers only plain writes | `command/client/tracked_commands.rs` |
//! | reports of slowness | it is never slow, and goes on waiting for a slow node | `node/pace/probe.rs` |
//! | the settings of the cluster | it keeps its own until it is upgraded | `node/shared_table/mod.rs` |
//! | the ledger | it gets no ids and entries, and no request in doubt is decided; its questions about writes get "unknown" | `replica/peers/releases.rs`, `coordinator/ledger/questions.rs` |
//! | captures | CAPTURE is refused, so a backup is not of one moment, and no export follows the cluster | `command/capture/commands.rs` |
//! | the request for a frequency | OBJECT FREQ at other nodes leaves out its reads | `command/key/objects.rs` |
//! | groups of several keys in one round, and assignments | such groups take two rounds, and proposers are fixed | `coordinator/update/one_round/computation.rs`, `coordinator/update/assigner.rs` |
//! | checks of versions, and reads that count an undecided write | it sends its values, and such a write is waited for | `coordinator/reads/checks.rs`, `replica/requests/reads.rs` |
//! | a ledger for MSET and DEL | they write key by key | `command/key/several_writes.rs` |
//! | the backlog | a replica that is behind gets a large value whole, within an update or a fetch | `replica/peers/releases.rs`, `node/repair/large_values/mod.rs` |
//! | the states of changed keys | it is sent only their names | `command/client/remote_tracking.rs` |
//! | ids of clients that name their node | CLIENT UNBLOCK and REDIRECT do not reach its clients from other nodes | `command/client/view.rs` |
//!
//! # How a release extends the protocol between nodes
//!
//! 1. No message that an earlier release knows changes its bytes: `tests/golden/` holds them.
//! 2. The release gets a variant of [`Release`], at least one name in `FEATURES`, and a table above. New requests, and
//!    new replies to old requests, go only to a peer for which [`Replica::peer_has`] is true.
//! 3. Data that an earlier release cannot *store* must not reach it through hints, catch-up or repairs either. So
//!    [`Replica::require`] refuses such data with an error that names the earlier nodes. After the first such value
//!    the handshake has to refuse a node of an earlier release, because it would serve its slots without that value.
//! 4. [`Release::PREVIOUS`] moves on, and the code in the table of the release before is deleted.
//!
//! [`Replica::peer_has`]: crate::replica::Replica::peer_has
//! [`Replica::require`]: crate::replica::Replica::require

/// The protocol version in [`Hello`](super::Hello). It never changes, because nodes refuse every other one.
/// [`Capabilities`] say what a node supports beyond it.
pub const BASE_PROTOCOL: u32 = 5;

/// The newest protocol that this release knows.
pub const NEWEST_PROTOCOL: u32 = 6;

/// The names in the field `features`, each with the first supported release that has it. A node of 0.2.0 takes a peer
/// that leaves out one of its names for an earlier release.
const FEATURES: &[(&str, Release)] = &[
    ("values-in-parts", Release::Third),
    ("any-stamp", Release::Third),
    ("known-record", Release::Third),
    ("transactions", Release::Third),
    ("publish", Release::Third),
    ("collections", Release::Third),
    ("databases", Release::Third),
    ("distributed-transactions", Release::Third),
    ("disk", Release::Third),
    ("eviction", Release::Third),
    ("users", Release::Third),
    ("secret-proof", Release::Third),
    ("membership", Release::Third),
    ("member-settings", Release::Third),
    ("version-reads", Release::Third),
    ("write-questions", Release::Third),
    ("update-results", Release::Third),
    ("partial-settling", Release::Third),
    ("one-round-updates", Release::Third),
    ("settling", Release::Third),
    ("database-flushes", Release::Third),
    ("series", Release::Third),
    ("keyed-digests", Release::Third),
    ("removals", Release::Third),
    ("cluster-id", Release::Third),
    ("transaction-messages", Release::Third),
    ("field-expiry", Release::Third),
    ("release-0.3", Release::Fourth),
];

/// A release of ringkv. Each one can do all that the earlier ones can.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Release {
    /// Any release before 0.2.0. Its nodes are refused.
    Unsupported = 1,
    /// 0.2.0, commit 45f40c1e: functions, expiry of hash fields, Sentinel mode.
    Third,
    /// This one.
    Fourth,
}

impl Release {
    /// The release of this program.
    pub const CURRENT: Self = Self::Fourth;

    /// The only earlier release that this one talks to.
    pub const PREVIOUS: Self = Self::Third;

    /// The value of the field `features` that a node of this release sends.
    pub(super) fn features(self) -> String {
        self.feature_names().collect::<Vec<_>>().join(",")
    }

    /// The latest release all of whose features are in `text`. Unknown names are those of later releases.
    pub(super) fn from_features(text: &[u8]) -> Self {
        let is_listed = |name: &str| text.split(|&byte| byte == b',').any(|listed| listed == name.as_bytes());
        let is_complete = |release: &Self| release.feature_names().all(is_listed);
        [Self::Fourth, Self::Third].into_iter().find(is_complete).unwrap_or(Self::Unsupported)
    }

    fn feature_names(self) -> impl Iterator<Item = &'static str> {
        FEATURES.iter().filter(move |(_, since)| *since <= self).map(|(name, _)| *name)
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

    /// What a node of commit 6f0afff sends.
    const OF_SECOND: &str = "values-in-parts,any-stamp,known-record,transactions,publish,collections,databases,\
        distributed-transactions,disk,eviction,users,secret-proof,membership,member-settings,version-reads,\
        one-round-updates,settling,database-flushes,series,keyed-digests,cluster-id";

    /// What a node of 0.2.0 sends.
    const OF_THIRD: &str = "values-in-parts,any-stamp,known-record,transactions,publish,collections,databases,\
        distributed-transactions,disk,eviction,users,secret-proof,membership,member-settings,version-reads,\
        write-questions,update-results,partial-settling,one-round-updates,settling,database-flushes,series,\
        keyed-digests,removals,cluster-id,transaction-messages,field-expiry";

    #[test]
    fn each_release_is_known_by_its_features() {
        assert_eq!(Release::Third.features(), OF_THIRD);
        assert_eq!(Release::from_features(OF_SECOND.as_bytes()), Release::Unsupported);
        for release in [Release::Third, Release::Fourth] {
            assert_eq!(Release::from_features(release.features().as_bytes()), release);
        }
    }

    #[test]
    fn a_later_release_counts_as_this_one() {
        let text = format!(",x-of-later,{},,\u{1},y-of-later", Release::CURRENT.features());
        assert_eq!(Release::from_features(text.as_bytes()), Release::CURRENT);
    }

    #[test]
    fn a_node_with_a_part_of_a_release_counts_as_the_one_before() {
        assert_eq!(Release::from_features(format!("{OF_SECOND},removals").as_bytes()), Release::Unsupported);
    }
}
