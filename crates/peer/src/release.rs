//! The two releases that can serve one cluster together, and all that this one does for the sake of the older one.
//!
//! A node talks to its own release and to the one before. It refuses every earlier one in the handshake
//! (`replica/peers/releases.rs`), so no other code has to know of them.
//!
//! A node states its release in the field `features` of the handshake, which lists a name such as `release-0.7` for
//! each release that it can act as. Commits between two releases are not supported.
//!
//! # What 0.6.0 lacks
//!
//! Each place that treats a node of 0.6.0 differently asks for [`Release::V0_7`], and is listed here.
//!
//! * It does not know [`PeerReply::Unsure`](crate::PeerReply::Unsure), and so is told that a key has no value even if
//!   the replica may have missed its move (`replica/requests/reads.rs`).
//! * Its scripts list their node's own keys after a barrier, so a call names the node of its client
//!   (`coordinator/update/request/mod.rs`, `command/services/transaction/run.rs`).
//! * As a proposer it passes over HELLO in a transaction, whose later commands then reply in the former protocol.
//! * As a proposer it takes no library with a call, so a change between two FCALLs of a transaction holds for both
//!   (`command/services/transaction/arrangement.rs`).
//! * It gives no early answer to a check, so checks for it have no id (`coordinator/reads/checks.rs`).
//! * It looks at each key of a check once, and does not know `RCHECK SINCE`, so several keys take a second check
//!   (`coordinator/reads/strict.rs`, `coordinator/reads/one_pass.rs`).
//! * It does not know [`PeerRequest::ReadDecided`](crate::PeerRequest::ReadDecided), so no read asks it as a proposer
//!   (`coordinator/batch/counted_reads.rs`).
//! * It takes no pattern or type with `RSCAN`, so replicas list all keys of a page (`coordinator/cluster/scan.rs`).
//! * It knows no numbers of messages, so none has one, is held or is deposited while it is left
//!   (`coordinator/cluster/publish/numbering.rs`, `coordinator/cluster/publish/deposits.rs`).
//! * It passes on the unsaved entries of the settings, but does not apply them. So CONFIG SET and CLIENT PAUSE do not reach it,
//!   except for the classes of events, which it is sent by `RNOTIFY` (`command/admin/config/config_set.rs`).
//! * It knows neither `RTURN` nor `RUSERS GET`, so it counts as granting each turn, and is only offered a table in place
//!   of being asked for it (`coordinator/cluster/table_change.rs`, `node/shared_table/mod.rs`).
//! * It does not know `RROOM NONE`, and so learns that a node is full only when it asks (`node/pace/probe.rs`).
//! * Its scripts cannot yield to blocked clients, so none is asked to (`command/services/blocking/yielding.rs`).
//! * It takes the hidden key of an upload for one of database 0, so no part of an upload is accepted
//!   (`command/data/key/upload.rs`). The tools then use a key that clients can see (`cli/transfer/temporary_key.rs`).
//! * It has neither INCREX nor XNACK, and cannot wake XREADGROUP with CLAIM, so these are refused
//!   (`command/request/admission.rs`, `command/services/blocking/mod.rs`).
//! * It cannot read the definition of an index with TEMPORARY, NOOFFSETS or the like, so none is created
//!   (`command/services/search/commands.rs`).
//! * Its search indexes neither tell nor are told which writes belong to transactions
//!   (`command/services/search/logs.rs`).
//! * It knows neither `RREMOVAL PUBLISHED` and `EXPIRE` nor [`Witness::Unnoticed`](crate::Witness::Unnoticed), so no
//!   reply waits for the event of a removal (`coordinator/due_events.rs`, `coordinator/cluster/publish/removals.rs`,
//!   `node/removals/witness.rs`). Nor is it sent keys in the trace of a script
//!   (`command/services/transaction/context/further_keys.rs`).
//!
//! # What 0.6.0 needs
//!
//! It refuses a handshake that lacks [`PROTOCOL`], [`SPEAKS`] or one of the [`FEATURES_OF_0_6`].
//!
//! It also sends some forms that this release reads, but never makes:
//!
//! * `RSUMS` without `KEYED`, for the flush markers of the reply (`peer/messages/request.rs`).
//! * `RSEARCH` with a step of a turn (`command/services/search/messages.rs`).
//! * `RRELAY` with a message for subscribers (`peer/messages/server/mod.rs`).
//! * Ids of captures that begin with `untagged-` (`command/services/capture/naming.rs`).
//! * `RHOLD`, `RPLACE`, `RTAKE` and `RSETTLE`, the steps of a RENAME (`command/data/key/rename/previous_release.rs`).
//! * [`Reason::TooLarge`](crate::Reason::TooLarge) in the result of an update (`peer/messages/update_result.rs`).
//!
//! # How a release extends the protocol between nodes
//!
//! 1. No message that the previous release sends changes its bytes: `tests/golden/` holds them.
//! 2. The release gets a variant of [`Release`] and a name in `features`. New requests, and new replies to old
//!    requests, go only to a peer for which [`Replica::peer_has`] is true.
//! 3. Data that an earlier release cannot *store* must not reach it through hints, catch-up or repairs either. So
//!    such data have to be refused until [`Replica::all_have`] is true. After the first such value
//!    the handshake has to refuse a node of an earlier release, because it would serve its slots without that value.
//! 4. [`Release::PREVIOUS`] moves on, and the code that serves only the release before it is deleted.
//!
//! [`Replica::peer_has`]: ringkv_cluster::replica::Replica::peer_has
//! [`Replica::all_have`]: ringkv_cluster::replica::Replica::all_have

/// The value of the handshake's field `protocol`. Only nodes of 0.6.0 read it.
pub(crate) const PROTOCOL: &[u8] = b"5";

/// The value of the handshake's field `speaks`. Only nodes of 0.6.0 read it.
pub(crate) const SPEAKS: &[u8] = b"6";

/// The value of the field `features` that a node of 0.6.0 sends. It refuses a peer that omits one of these names.
const FEATURES_OF_0_6: &str = "values-in-parts,any-stamp,known-record,transactions,publish,collections,databases,\
    distributed-transactions,disk,eviction,users,secret-proof,membership,member-settings,version-reads,\
    write-questions,update-results,partial-settling,one-round-updates,settling,database-flushes,series,\
    keyed-digests,removals,cluster-id,transaction-messages,field-expiry,release-0.3,release-0.4,release-0.5,\
    release-0.6";

/// A release of ringkv. Each one can do all that the earlier ones can.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Release {
    /// Any release before 0.6.0. Its nodes are refused.
    Unsupported,
    /// 0.6.0, commit 0f53ef3a.
    V0_6,
    /// This one, 0.7.0.
    V0_7,
}

impl Release {
    /// The release of this program.
    pub const CURRENT: Self = Self::V0_7;

    /// The only earlier release that this one talks to.
    pub const PREVIOUS: Self = Self::V0_6;

    /// Its major and minor version, as INFO shows them.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Unsupported => "unsupported",
            Self::V0_6 => "0.6",
            Self::V0_7 => "0.7",
        }
    }

    /// The value of the field `features` that a node of this release sends.
    pub(super) fn features(self) -> String {
        match self {
            Self::Unsupported => String::new(),
            Self::V0_6 => FEATURES_OF_0_6.to_owned(),
            Self::V0_7 => format!("{FEATURES_OF_0_6},release-0.7"),
        }
    }

    /// The latest supported release that `features` names. All other names are ignored.
    pub(super) fn from_features(features: &[u8]) -> Self {
        let is_named = |release: &Self| {
            let mut names = features.split(|&byte| byte == b',');
            names.any(|name| name.strip_prefix(b"release-") == Some(release.name().as_bytes()))
        };
        [Self::CURRENT, Self::PREVIOUS].into_iter().find(is_named).unwrap_or(Self::Unsupported)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_release_is_known_by_its_features() {
        for release in [Release::Unsupported, Release::PREVIOUS, Release::CURRENT] {
            assert_eq!(Release::from_features(release.features().as_bytes()), release);
        }
        let of_0_5 = FEATURES_OF_0_6.strip_suffix(",release-0.6").unwrap();
        assert_eq!(Release::from_features(of_0_5.as_bytes()), Release::Unsupported);
    }

    #[test]
    fn this_release_sends_all_names_that_the_previous_one_requires() {
        assert!(Release::CURRENT.features().starts_with(&format!("{},", Release::PREVIOUS.features())));
    }

    #[test]
    fn a_later_release_counts_as_this_one_if_it_names_it() {
        assert_eq!(Release::from_features(b",release-0.7,,\x01,release-0.8"), Release::CURRENT);
        assert_eq!(Release::from_features(b"release-0.70,release-0.71"), Release::Unsupported);
    }
}
