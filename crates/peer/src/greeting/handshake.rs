//! Whether two nodes may communicate: do both belong to the same cluster?
//!
//! Nodes must agree on the ring to the last token, or a key's replicas would differ from node to node and writes would
//! be lost silently. A fingerprint alone would detect this, but not help to correct it, so both nodes also send their
//! settings, and both logs name the first one that differs. The cluster secret is compared before all that, in constant
//! time: a node without it learns that the secret differs, and nothing else about this cluster.

use ringkv_base::codec::reply;
use ringkv_base::health::verdict::UNSUPPORTED_RELEASE;
use ringkv_base::ring::NodeId;
use ringkv_base::topology::ClusterId;
use subtle::ConstantTimeEq;

use crate::Hello;
use crate::messages::wire::excerpt;

/// The error code of a refusal on the wire, before the text of the [`HandshakeError`].
pub(super) const REFUSAL_CODE: &str = "NOPERM";

/// The error code in its place for [`HandshakeError::SeparateHere`].
pub(super) const SEPARATE_CODE: &str = "SEPARATE";

/// What is wrong with a separate node, and what to do.
const SEPARATE: &str = "has taken writes as a cluster of its own, which would overwrite the data of the others. Stop its clients, \
    save those writes with `ringkv backup` if they are needed, and start it with an empty directory while the others run";

/// In an error, the value of a setting that one node does not have.
const ABSENT: &str = "(none)";

/// Why two nodes refuse to communicate. The cause lies in their configuration; no data has passed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum HandshakeError {
    /// The nodes belong to different clusters.
    #[error("cluster differs: '{ours}' here, '{theirs}' there")]
    Cluster {
        /// Ours.
        ours: String,
        /// The other node's.
        theirs: String,
    },
    /// The nodes belong to different clusters with the same configuration.
    #[error(
        "cluster_id differs: {ours} here, {theirs} there; one of the two has the data of another cluster with the same name. \
         Find out which, stop it, and start it with its own directory or an empty one"
    )]
    ClusterId {
        /// Ours.
        ours: ClusterId,
        /// The other node's.
        theirs: ClusterId,
    },
    /// This node has taken writes that know nothing of the data of the other one's cluster.
    #[error("node '{0}' {SEPARATE}")]
    SeparateHere(NodeId),
    /// The other node has taken writes that know nothing of this cluster's data.
    #[error("node '{0}' {SEPARATE}")]
    SeparateThere(NodeId),
    /// The two nodes have not acted on the same horizons. This passes.
    #[error("tombstones were dropped while a node was absent, and this node or '{0}' has yet to act on that")]
    Horizons(NodeId),
    /// The other node runs a release that this one does not talk to.
    #[error("node '{0}' {UNSUPPORTED_RELEASE}")]
    UnsupportedRelease(NodeId),
    /// The secrets differ, or one side has none.
    #[error("the cluster secret differs")]
    Secret,
    /// The other node knows the secret, but its proof is meant for a node or a cluster of another name.
    #[error("the name of the node or of the cluster differs from that expected at this address")]
    WrongTarget,
    /// An address in a node's configuration leads to itself, or two processes run under one name.
    #[error("node '{0}' met itself: an address that leads to the wrong node, or two processes with one name")]
    SelfConnection(NodeId),
    /// The other node is not in the configuration.
    #[error("node '{0}' is not in this node's configuration")]
    UnknownNode(NodeId),
    /// The other node was a member once.
    #[error(
        "node '{0}' was removed from the cluster; stop it, and use `ringkv join` with an empty directory to add it again"
    )]
    Removed(NodeId),
    /// The node that replied is not the one that the configuration expects at this address.
    #[error("'{expected}' was expected at this address, '{found}' answered")]
    WrongNode {
        /// The node that was dialled.
        expected: NodeId,
        /// The node that replied.
        found: NodeId,
    },
    /// A setting that all nodes must share differs.
    #[error("setting '{name}' differs: '{ours}' here, '{theirs}' there")]
    Setting {
        /// The setting's name.
        name: String,
        /// Our value.
        ours: String,
        /// The other node's value.
        theirs: String,
    },
    /// A newer incarnation of the same node was seen before: this process is an old one, or its clock was set back.
    #[error("start number {theirs} of '{node}' is too old: {remembered} was seen before")]
    StaleIncarnation {
        /// The other node.
        node: NodeId,
        /// The incarnation that it sent.
        theirs: u64,
        /// The highest incarnation seen of it.
        remembered: u64,
    },
    /// An incarnation that no clock can have given, and that the node could hardly exceed at its next start.
    #[error("the start number of '{0}' lies years ahead; set its clock right")]
    FutureIncarnation(NodeId),
    /// The command is not a [`Hello`], or the reply is not a [`HelloReply`](crate::HelloReply).
    #[error("malformed introduction: {0}")]
    Malformed(String),
    /// A node's statement of its address is not believed.
    #[error("the announcement of an address is refused: {0}")]
    Announcement(&'static str),
    /// The other node refused this one; this is its error text.
    #[error("refused by the peer: {0}")]
    Refused(String),
    /// The same for [`Self::SeparateHere`]: the other node holds nothing of this cluster.
    #[error("refused by the peer: {0}")]
    RefusedAsSeparate(String),
}

/// Appends the refusal of a handshake to `out`.
pub(crate) fn refuse(error: &HandshakeError, out: &mut Vec<u8>) {
    let code = if matches!(error, HandshakeError::SeparateHere(_)) { SEPARATE_CODE } else { REFUSAL_CODE };
    reply::error(out, &format!("{code} {error}"));
}

/// Whether the nodes that send `ours` and `theirs` may communicate, as far as these two messages can tell.
///
/// # Errors
///
/// The first difference, in this order: secret, cluster, name, settings one by one, fingerprint.
pub fn check_compatible(ours: &Hello, theirs: &Hello) -> Result<(), HandshakeError> {
    // First, because a node without the secret must not learn from the refusal which cluster this is, nor what it runs.
    if !same_secret(ours.secret.as_deref(), theirs.secret.as_deref()) {
        return Err(HandshakeError::Secret);
    }
    if ours.cluster != theirs.cluster {
        // The other node's text is shortened and escaped, because it goes to the log.
        let (ours, theirs) = (ours.cluster.clone(), excerpt(theirs.cluster.as_bytes()));
        return Err(HandshakeError::Cluster { ours, theirs });
    }
    if ours.node == theirs.node {
        return Err(HandshakeError::SelfConnection(ours.node.clone()));
    }
    check_settings(ours, theirs)
}

fn same_secret(ours: Option<&[u8]>, theirs: Option<&[u8]>) -> bool {
    match (ours, theirs) {
        (Some(ours), Some(theirs)) => ours.ct_eq(theirs).into(),
        (None, None) => true,
        (Some(_), None) | (None, Some(_)) => false,
    }
}

fn check_settings(ours: &Hello, theirs: &Hello) -> Result<(), HandshakeError> {
    let names = ours.settings.iter().chain(&theirs.settings).map(|(name, _)| name);
    for name in names {
        let (our_value, their_value) = (ours.setting(name), theirs.setting(name));
        if our_value != their_value {
            return Err(setting_differs(name, our_value.unwrap_or(ABSENT), their_value.unwrap_or(ABSENT)));
        }
    }
    if ours.fingerprint != theirs.fingerprint {
        let (ours, theirs) = (format!("{:x}", ours.fingerprint), format!("{:x}", theirs.fingerprint));
        return Err(setting_differs("ring fingerprint", &ours, &theirs));
    }
    Ok(())
}

fn setting_differs(name: &str, ours: &str, theirs: &str) -> HandshakeError {
    HandshakeError::Setting { name: name.to_owned(), ours: ours.to_owned(), theirs: theirs.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::hello;

    fn ours() -> Hello {
        hello("a")
    }

    fn refusal(change: impl FnOnce(&mut Hello)) -> String {
        let mut theirs = hello("b");
        change(&mut theirs);
        check_compatible(&ours(), &theirs).unwrap_err().to_string()
    }

    #[test]
    fn nodes_with_the_same_settings_in_any_order_are_compatible() {
        let mut theirs = hello("b");
        theirs.settings.reverse();
        assert_eq!(check_compatible(&ours(), &theirs), Ok(()));
    }

    #[test]
    fn each_difference_is_named() {
        assert_eq!(refusal(|their| their.cluster = "live".into()), "cluster differs: 'test' here, 'live' there");
        assert_eq!(refusal(|their| their.secret = None), "the cluster secret differs");
        assert_eq!(refusal(|their| their.secret = Some(b"swordfisH".to_vec())), "the cluster secret differs");
        assert!(refusal(|their| their.node = NodeId::from("a")).starts_with("node 'a' met itself"));
        let replicas = refusal(|their| {
            their.settings[0].1 = "5".into();
            their.fingerprint = 1;
        });
        assert_eq!(replicas, "setting 'replicas' differs: '3' here, '5' there");
        let missing = refusal(|their| their.settings.truncate(1));
        assert_eq!(missing, "setting 'virtual_nodes' differs: '256' here, '(none)' there");
        let extra = refusal(|their| their.settings.push(("x".into(), "1".into())));
        assert_eq!(extra, "setting 'x' differs: '(none)' here, '1' there");
        let fingerprint = refusal(|their| their.fingerprint = 1);
        assert_eq!(fingerprint, "setting 'ring fingerprint' differs: 'f1' here, '1' there");
    }

    #[test]
    fn text_of_the_other_node_is_quoted_short_and_on_one_line() {
        let refused = refusal(|their| their.cluster = "\n".repeat(1000));
        assert!(refused.len() < 200 && !refused.contains('\n'), "{refused}");
    }

    #[test]
    fn a_secret_that_only_the_other_side_has_is_refused() {
        let without_secret = Hello { secret: None, ..ours() };
        assert_eq!(check_compatible(&without_secret, &hello("b")), Err(HandshakeError::Secret));
    }

    #[test]
    fn without_the_secret_a_refusal_reveals_nothing_of_this_cluster() {
        for secret in [None, Some(b"guessed".to_vec())] {
            let (cluster, settings) = ("another".to_owned(), Vec::new());
            let theirs = Hello { cluster, settings, secret, ..hello("a") };
            assert_eq!(check_compatible(&ours(), &theirs), Err(HandshakeError::Secret));
        }
    }
}
