//! The first message on every link, in which the connecting node describes itself.
//!
//! Besides the names of the node and its cluster it has all settings that nodes must share, so that an error can name
//! the first one that differs. [`check_compatible`](crate::check_compatible) decides whether both nodes belong to the
//! same cluster.

use std::fmt;

use ringkv_base::codec::reply;
use ringkv_base::flush::{FlushMarkers, MarkerSet};
use ringkv_base::ring::NodeId;
use ringkv_base::topology::ClusterId;
use ringkv_base::version::Incarnation;

use crate::messages::wire::{bulk_number, excerpt, parse_incarnation};
use crate::release::{PROTOCOL, SPEAKS};
use crate::{HandshakeError, History, Horizons, Release, SyncState};

/// The command name of [`Hello`].
pub const HELLO_COMMAND: &str = "RHELLO";

/// The prefix of a setting's name among the arguments.
const SETTING_PREFIX: &str = "setting.";

/// The most fields that a [`Hello`] may have, several times as many as any version sends. There is a limit because
/// every setting is searched for among all fields.
const FIELDS_MAX: usize = 256;

/// The first message of a connecting node: `RHELLO protocol 5 cluster name node id start n fingerprint hex state
/// blank|syncing|caught-up flushed version decided version speaks 6 features name,.. [secret s] [topology json] [cluster_id n]
/// history n,n,n [horizons n:n,..] [setting.name value ..]`. Unknown fields are ignored.
#[derive(Clone, PartialEq, Eq)]
pub struct Hello {
    /// The cluster's name.
    pub cluster: String,
    /// The cluster's id, if the sender knows it.
    pub cluster_id: Option<ClusterId>,
    /// Where the sender's data come from.
    pub history: History,
    /// The horizons that the sender has acted on.
    pub horizons: Horizons,
    /// The sender.
    pub node: NodeId,
    /// The sender's release, as its `features` state it.
    pub release: Release,
    /// A hash of everything that the ring depends on.
    pub fingerprint: u64,
    /// What the fingerprint covers, and every other setting that all nodes must share, as names and values.
    pub settings: Vec<(String, String)>,
    /// The sender's incarnation.
    pub incarnation: Incarnation,
    /// How far the sender has caught up.
    pub sync_state: SyncState,
    /// The flushes that the sender knows of.
    pub flush_markers: FlushMarkers,
    /// The cluster's secret, if one is configured.
    pub secret: Option<Vec<u8>>,
    /// The sender's [`ClusterState`](ringkv_base::topology::ClusterState) as JSON, unless its epoch is 0. Fingerprint and settings
    /// stay those of epoch 0.
    pub topology: Option<Vec<u8>>,
}

impl Hello {
    /// Appends the message as a command to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.encode_with(&[], out);
    }

    /// As [`Self::encode`], with further fields that are about the connection.
    pub(crate) fn encode_with(&self, further: &[[&[u8]; 2]], out: &mut Vec<u8>) {
        let fields = 11
            + usize::from(self.secret.is_some())
            + usize::from(self.topology.is_some())
            + usize::from(self.cluster_id.is_some())
            + usize::from(!self.horizons.is_empty())
            + self.settings.len()
            + further.len();
        reply::array(out, 1 + 2 * fields);
        reply::bulk(out, HELLO_COMMAND.as_bytes());
        reply::bulk(out, b"protocol");
        reply::bulk(out, PROTOCOL);
        reply::bulk(out, b"cluster");
        reply::bulk(out, self.cluster.as_bytes());
        reply::bulk(out, b"node");
        reply::bulk(out, self.node.as_str().as_bytes());
        reply::bulk(out, b"start");
        bulk_number(self.incarnation.get(), out);
        reply::bulk(out, b"fingerprint");
        reply::bulk(out, format!("{:x}", self.fingerprint).as_bytes());
        reply::bulk(out, b"state");
        reply::bulk(out, self.sync_state.word().as_bytes());
        reply::bulk(out, b"flushed");
        reply::bulk(out, &self.flush_markers.started.to_text());
        reply::bulk(out, b"decided");
        reply::bulk(out, &self.flush_markers.committed.to_text());

        reply::bulk(out, b"speaks");
        reply::bulk(out, SPEAKS);
        reply::bulk(out, b"features");
        reply::bulk(out, self.release.features().as_bytes());

        if let Some(secret) = &self.secret {
            reply::bulk(out, b"secret");
            reply::bulk(out, secret);
        }
        if let Some(topology) = &self.topology {
            reply::bulk(out, b"topology");
            reply::bulk(out, topology);
        }
        if let Some(id) = self.cluster_id {
            reply::bulk(out, b"cluster_id");
            bulk_number(id.get(), out);
        }
        reply::bulk(out, b"history");
        reply::bulk(out, self.history.to_text().as_bytes());
        if !self.horizons.is_empty() {
            reply::bulk(out, b"horizons");
            reply::bulk(out, self.horizons.to_text().as_bytes());
        }
        for word in further.as_flattened() {
            reply::bulk(out, word);
        }
        for (name, value) in &self.settings {
            reply::bulk(out, format!("{SETTING_PREFIX}{name}").as_bytes());
            reply::bulk(out, value.as_bytes());
        }
    }

    /// Reads a command that is already split into its arguments, the name first.
    ///
    /// # Errors
    ///
    /// [`HandshakeError::Malformed`] if a field is missing or malformed.
    pub fn parse_args(args: &[&[u8]]) -> Result<Self, HandshakeError> {
        let (pairs, []) = args.get(1..).unwrap_or_default().as_chunks::<2>() else {
            return Err(malformed("a word without a value"));
        };
        if pairs.len() > FIELDS_MAX {
            return Err(malformed("too many fields"));
        }
        let field = |name: &str| pairs.iter().find(|[word, _]| word.eq_ignore_ascii_case(name.as_bytes()));
        let needed = |name: &str| field(name).map(|[_, value]| *value).ok_or_else(|| malformed(&format!("no {name}")));
        Ok(Self {
            release: field("features").map_or(Release::Unsupported, |[_, names]| Release::from_features(names)),
            cluster: text(needed("cluster")?)?,
            cluster_id: field("cluster_id")
                .map(|[_, id]| ClusterId::parse(id).ok_or_else(|| malformed("cluster_id")))
                .transpose()?,
            history: match field("history") {
                Some([_, text]) => History::parse(text).ok_or_else(|| malformed("history"))?,
                // An unsupported node may omit it, and is to be refused for its release.
                None => History::default(),
            },
            horizons: match field("horizons") {
                Some([_, text]) => Horizons::parse(text).ok_or_else(|| malformed("horizons"))?,
                None => Horizons::default(),
            },
            node: NodeId::from(text(needed("node")?)?.as_str()),
            incarnation: parse_incarnation(needed("start")?).ok_or_else(|| malformed("start"))?,
            fingerprint: parse_fingerprint(needed("fingerprint")?)?,
            sync_state: SyncState::parse(needed("state")?).ok_or_else(|| malformed("state"))?,
            flush_markers: FlushMarkers {
                started: MarkerSet::parse(needed("flushed")?).ok_or_else(|| malformed("flushed"))?,
                committed: MarkerSet::parse(needed("decided")?).ok_or_else(|| malformed("decided"))?,
            },
            secret: field("secret").map(|[_, secret]| secret.to_vec()),
            topology: field("topology").map(|[_, json]| json.to_vec()),
            settings: parse_settings(pairs)?,
        })
    }

    /// The value of a setting, if the node has sent it.
    pub(super) fn setting(&self, name: &str) -> Option<&str> {
        self.settings.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }
}

impl fmt::Debug for Hello {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hello")
            .field("cluster", &self.cluster)
            .field("cluster_id", &self.cluster_id)
            .field("history", &self.history)
            .field("horizons", &self.horizons)
            .field("node", &self.node)
            .field("release", &self.release)
            .field("fingerprint", &format_args!("{:x}", self.fingerprint))
            .field("settings", &self.settings)
            .field("incarnation", &self.incarnation)
            .field("sync_state", &self.sync_state)
            .field("flush_markers", &self.flush_markers)
            .field("topology", &self.topology.as_deref().map(String::from_utf8_lossy))
            .field("secret", &self.secret.as_ref().map(|_| "(hidden)"))
            .finish()
    }
}

fn parse_settings(pairs: &[[&[u8]; 2]]) -> Result<Vec<(String, String)>, HandshakeError> {
    let setting = |[word, value]: &[&[u8]; 2]| {
        let name = word.strip_prefix(SETTING_PREFIX.as_bytes())?;
        Some(text(name).and_then(|name| Ok((name, text(value)?))))
    };
    pairs.iter().filter_map(setting).collect()
}

fn parse_fingerprint(value: &[u8]) -> Result<u64, HandshakeError> {
    u64::from_str_radix(&text(value)?, 16).map_err(|_| malformed("fingerprint"))
}

fn text(value: &[u8]) -> Result<String, HandshakeError> {
    match std::str::from_utf8(value) {
        Ok(text) => Ok(text.to_owned()),
        Err(_) => Err(malformed(&format!("'{}' is not UTF-8", excerpt(value)))),
    }
}

pub(crate) fn malformed(what: &str) -> HandshakeError {
    HandshakeError::Malformed(what.to_owned())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use ringkv_base::ring::NodeNumber;
    use ringkv_base::version::Version;

    use super::*;
    use crate::testing::{decode_requests, hello};

    fn parse(bytes: &[u8]) -> Result<Hello, HandshakeError> {
        let requests = decode_requests(bytes);
        let args: Vec<&[u8]> = requests.first().args().collect();
        Hello::parse_args(&args)
    }

    proptest! {
        #[test]
        fn a_hello_survives_a_round_trip(
            cluster in ".*",
            node in ".*",
            fingerprint in any::<u64>(),
            settings in prop::collection::vec((".*", ".*"), 0..5),
            incarnation in any::<u64>(),
            secret in any::<Option<Vec<u8>>>(),
        ) {
            let (node, incarnation) = (NodeId::from(node.as_str()), Incarnation::new(incarnation));
            let marker = |hlc| Version::new(ringkv_base::version::Hlc(hlc), NodeNumber(1), incarnation);
            let flush_markers = FlushMarkers { started: marker(3).into(), committed: marker(2).into() };
            let release = Release::CURRENT;
            let sync_state = SyncState::Syncing;
            let sent = Hello {
                topology: Some(b"{}".to_vec()),
                cluster_id: ClusterId::new(fingerprint % 3),
                horizons: Horizons::default(),
                history: History { counted: incarnation, ..History::default() },
                cluster, node, release, fingerprint, settings, incarnation, sync_state, flush_markers, secret,
            };
            let mut bytes = Vec::new();
            sent.encode(&mut bytes);
            prop_assert_eq!(parse(&bytes), Ok(sent));
        }
    }

    #[test]
    fn a_hello_of_absurdly_many_fields_is_malformed() {
        let args = vec![b"setting.replicas".as_slice(); 2 * FIELDS_MAX + 3];
        assert_eq!(Hello::parse_args(&args), Err(malformed("too many fields")));
    }

    #[test]
    fn debug_output_hides_the_secret() {
        let text = format!("{:?}", hello("a"));
        assert!(!text.contains("swordfish") && text.contains("hidden"), "{text}");
    }

    #[test]
    fn broken_hellos_are_malformed() {
        for line in [
            "RHELLO",
            "RHELLO protocol",
            "RHELLO protocol 1 cluster c node n start 1 fingerprint g",
            "RHELLO protocol 1 cluster c node n start -1 fingerprint f",
            "RHELLO protocol 1 cluster c start 1 fingerprint f",
        ] {
            let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let parsed = Hello::parse_args(&args);
            assert!(matches!(parsed, Err(HandshakeError::Malformed(_))), "{line}: {parsed:?}");
        }
        assert!(Hello::parse_args(&[]).is_err());
    }
}
