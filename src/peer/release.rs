//! The releases that can serve one cluster together, what the older ones lack, and where the code for them is.
//!
//! A [`Hello`](super::Hello) says `protocol 5` for ever, because a node of the first release refuses every other
//! number. Such a node ignores unknown fields, so later releases add two: `speaks`, the newest protocol that the node
//! knows, and `features`, a list of names. Only nodes that have sent these get them in the reply. The names tell the
//! [`Release`] of a node, and all other code asks for that. Commits between two releases are not supported.
//!
//! # What the first release lacks
//!
//! | it lacks | so, beside such a node | where |
//! |---|---|---|
//! | collections, databases, changes of members | they are refused; once they are used, the node is | `replica/peers/releases.rs` |
//! | transactions and scripts | they are refused; MSETNX and BITOP write key by key | `coordinator/update/proposal/transaction.rs`, `command/updates` |
//! | users | changes of users are refused | `command/acl` |
//! | updates in one round, and series | each update takes two rounds | `coordinator/update/one_round` |
//! | a tolerance for wrong clocks | all nodes refuse versions beyond `max_clock_drift_ms` | `clock.rs`, `replica/peers/clock_comparison.rs` |
//! | the proof of the secret, and the dialback | it is sent the secret, and is believed | `peer/transport/dial.rs`, `command/acl/peers.rs` |
//! | values in chunks, brief reads, omitted values | values travel whole, inside the messages | `peer/transport/link.rs`, `coordinator/batch` |
//! | short SCAN cursors | all nodes return long ones | `command/key/cursor.rs` |
//! | digests that count keys | digests count versions alone | `replica/repair/digests.rs` |
//! | a disk, and the cluster's id | it counts as a node without a log, and no id is drawn | `node/persistence/mod.rs`, `node/history/cluster_id.rs` |
//! | eviction | it gets a flush in place of a horizon | `coordinator/eviction` |
//! | PUBLISH | it is sent no messages | `coordinator/publish` |
//!
//! # What the second release lacks, and the first too
//!
//! | it lacks | so, beside such a node | where |
//! |---|---|---|
//! | typed results of forwarded updates | the text of the reply says whether to try again | `coordinator/update/result.rs` |
//! | the announcement of a stop | it forwards updates to a stopping node until the link closes | `coordinator/update/stopping.rs` |
//! | the rewrite after a write of unknown outcome | as a proposer it does not write a key that is unchanged | `coordinator/update/forward.rs` |
//! | deferred acks, and questions about a write | a plain write does not wait for a transaction | `coordinator/writes/inquiry.rs`, `replica/update/transactions.rs` |
//! | the settling of a part of a transaction | a transaction is settled whole | `coordinator/update/settling.rs` |
//! | questions about removals | tombstones go by digests alone, and no witness confirms an expiry | `node/repair/early_drop.rs`, `coordinator/cluster/publish/removals.rs` |
//! | announcements of addresses | it neither tells of a move nor learns of one | `node/addresses/announce.rs` |
//! | the renewal of many waits in one message | each wait is sent again whole | `command/blocking/entries.rs` |
//! | commands and options whose specification `needs` the third release | they are refused | `command/updates/call.rs` |
//! | expiry of hash fields | it is refused; once it is used, the node is | `command/updates/executor.rs`, `replica/peers/releases.rs` |
//! | functions | they are refused, and it is sent no libraries | `command/scripting/functions` |
//! | deltas of a string in several steps | one edit reaches from the first change to the last | `coordinator/update/key_write.rs` |
//! | deltas in commit records | a distributed transaction sends its values whole, up to 8 MiB | `coordinator/update/proposal/recording.rs` |
//! | transactions in parts | a transaction has at most the keys that fit into one message | `coordinator/update/transaction.rs` |
//! | announcements of proposed keys | it sends their single updates to a replica | `coordinator/update/proposal/cached.rs` |
//! | reports of changed keys | CLIENT TRACKING is refused unless all nodes keep all keys | `command/client/remote_tracking.rs` |
//! | Sentinel mode and ROLE | it is never named as the master | `sentinel/monitor.rs` |
//! | one list of clients | CLIENT LIST and KILL leave its clients out | `command/client/view.rs` |
//! | PUBLISH inside a transaction | the messages are sent after its writes | `command/transaction` |
//! | the ways of a degraded cluster | writes stay plain, and single keys unlocked, while a member is down | `command/key/degraded_writes.rs` |
//!
//! # What the third release lacks, and the earlier ones too
//!
//! | it lacks | so, beside such a node | where |
//! |---|---|---|
//! | reports of its subscribers | PUBLISH in a script does not count them | `command/scripting/subscribers.rs` |
//! | the client's node in the call of a script | listings wait for no write, and commands of scripts are not shown or counted | `command/scripting/mod.rs`, `command/scripting/barrier.rs` |
//! | reports of the keys that an update has used | scripts track their declared keys, and NOLOOP covers only plain writes | `command/client/tracked_commands.rs` |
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
//!
//! [`Replica::peer_has`]: crate::replica::Replica::peer_has
//! [`Replica::require`]: crate::replica::Replica::require

/// The protocol version in [`Hello`](super::Hello). It never changes, because nodes refuse every other one.
/// [`Capabilities`] say what a node supports beyond it.
pub const BASE_PROTOCOL: u32 = 5;

/// The newest protocol that this release knows.
pub const NEWEST_PROTOCOL: u32 = 6;

/// The names in the field `features`, each with the release that has brought it. Nodes of the second release look for
/// theirs one by one, so none may be left out.
const FEATURES: &[(&str, Release)] = &[
    ("values-in-parts", Release::Second),
    ("any-stamp", Release::Second),
    ("known-record", Release::Second),
    ("transactions", Release::Second),
    ("publish", Release::Second),
    ("collections", Release::Second),
    ("databases", Release::Second),
    ("distributed-transactions", Release::Second),
    ("disk", Release::Second),
    ("eviction", Release::Second),
    ("users", Release::Second),
    ("secret-proof", Release::Second),
    ("membership", Release::Second),
    ("member-settings", Release::Second),
    ("version-reads", Release::Second),
    ("write-questions", Release::Third),
    ("update-results", Release::Third),
    ("partial-settling", Release::Third),
    ("one-round-updates", Release::Second),
    ("settling", Release::Second),
    ("database-flushes", Release::Second),
    ("series", Release::Second),
    ("keyed-digests", Release::Second),
    ("removals", Release::Third),
    ("cluster-id", Release::Second),
    ("transaction-messages", Release::Third),
    ("field-expiry", Release::Third),
    ("release-0.3", Release::Fourth),
];

/// A release of ringkv. Each one can do all that the earlier ones can.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Release {
    /// Commit 58a3128: strings, in memory.
    First = 1,
    /// Commit 6f0afff: all data types, transactions, disks, users and changes of members.
    Second,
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
        [Self::Fourth, Self::Third, Self::Second].into_iter().find(is_complete).unwrap_or(Self::First)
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
    /// The capabilities of a node that sends none: it knows protocol 5 alone.
    pub const PROTOCOL_5: Self = Self::of(Release::First);

    /// The capabilities of a node of `release`.
    #[must_use]
    pub const fn of(release: Release) -> Self {
        match release {
            Release::First => Self { newest_protocol: BASE_PROTOCOL, release },
            Release::Second | Release::Third | Release::Fourth => Self { newest_protocol: NEWEST_PROTOCOL, release },
        }
    }

    /// Whether a node with these capabilities knows more than protocol 5.
    pub(super) fn exceed_protocol_5(self) -> bool {
        self.newest_protocol > BASE_PROTOCOL
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What a node of commit 6f0afff sends.
    const OF_SECOND: &str = "values-in-parts,any-stamp,known-record,transactions,publish,collections,databases,\
        distributed-transactions,disk,eviction,users,secret-proof,membership,member-settings,version-reads,\
        one-round-updates,settling,database-flushes,series,keyed-digests,cluster-id";

    #[test]
    fn each_release_is_known_by_its_features() {
        assert_eq!(Release::Second.features(), OF_SECOND);
        for release in [Release::First, Release::Second, Release::Third, Release::Fourth] {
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
        assert_eq!(Release::from_features(format!("{OF_SECOND},removals").as_bytes()), Release::Second);
        assert_eq!(Release::from_features(b"values-in-parts,any-stamp"), Release::First);
    }
}
