//! The reply to a [`Hello`](crate::Hello): what the connecting node must know before any data passes.
//!
//! A node that lost its memory must not use a version for two writes, so it is told the highest incarnation ever seen
//! of it. A node that was away must not bring back what was flushed, so it is told the newest flush markers.

use bytes::Bytes;
use ringkv_base::codec::{ReplyFrame, reply};
use ringkv_base::flush::FlushMarkers;
use ringkv_base::ring::NodeId;
use ringkv_base::time::UnixMs;
use ringkv_base::topology::ClusterId;
use ringkv_base::version::{Hlc, Incarnation};

use super::handshake::{REFUSAL_CODE, SEPARATE_CODE};
use super::hello::malformed;
use crate::messages::wire::{bulk_number, parse_incarnation, parse_number};
use crate::release::SPEAKS;
use crate::{HandshakeError, Horizons, Release, SyncState};

/// The first element of the reply.
const WELCOME: &[u8] = b"WELCOME";
/// The position of `features`, behind nine elements and `speaks`.
const FEATURES_PART: usize = 10;
/// The position of the changes of users.
const USERS_PART: usize = FEATURES_PART + 1;
const CLUSTER_ID_PART: usize = USERS_PART + 1;
const HORIZONS_PART: usize = CLUSTER_ID_PART + 1;
const TOPOLOGY_PART: usize = HORIZONS_PART + 1;

/// The reply to an accepted [`Hello`](crate::Hello): an array of bulk strings, `WELCOME` and the fields in order. The
/// release takes two elements, like `speaks` and `features`.
/// The changes of users may follow, then the cluster's id or 0, the horizons, and the topology. Further elements are ignored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HelloReply {
    /// The node that replies. The connecting node checks that it is the expected one.
    pub node: NodeId,
    /// The incarnation of the replying process.
    pub incarnation: Incarnation,
    /// The highest incarnation that this node ever saw of the connecting node; 0 if none. If an earlier process had it
    /// and the new one is not above it, its versions may have been used before.
    pub known_incarnation: Incarnation,
    /// The replying node's hybrid clock.
    pub clock: Hlc,
    /// The replying node's wall clock.
    pub wall_clock: UnixMs,
    /// How far the replying node has caught up.
    pub sync_state: SyncState,
    /// The flushes that the replying node knows of.
    pub flush_markers: FlushMarkers,
    /// The replying node's release.
    pub release: Release,
    /// The cluster's id, if the replying node knows it.
    pub cluster_id: Option<ClusterId>,
    /// The horizons that the connecting node must have acted on, and no others.
    pub horizons: Horizons,
    /// The replying node's [`ClusterState`](ringkv_base::topology::ClusterState) as JSON, if its epoch is later than that of the
    /// connecting node.
    pub topology: Option<Vec<u8>>,
}

impl HelloReply {
    /// Appends the reply to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.encode_with_users(&[], out);
    }

    /// The same with the changes of users as a further element, if there are any.
    pub(super) fn encode_with_users(&self, users: &[u8], out: &mut Vec<u8>) {
        let has_topology = self.topology.is_some();
        let has_horizons = !self.horizons.is_empty() || has_topology;
        let has_id = self.cluster_id.is_some() || has_horizons;
        let has_users = !users.is_empty() || has_id;
        let further = [has_users, has_id, has_horizons, has_topology].map(usize::from).iter().sum::<usize>();
        reply::array(out, USERS_PART + further);
        reply::bulk(out, WELCOME);
        reply::bulk(out, self.node.as_str().as_bytes());
        bulk_number(self.incarnation.get(), out);
        bulk_number(self.known_incarnation.get(), out);
        bulk_number(self.clock.0, out);
        bulk_number(self.wall_clock.0, out);
        reply::bulk(out, self.sync_state.word().as_bytes());
        reply::bulk(out, &self.flush_markers.started.to_text());
        reply::bulk(out, &self.flush_markers.committed.to_text());
        reply::bulk(out, SPEAKS);
        reply::bulk(out, self.release.features().as_bytes());
        if has_users {
            reply::bulk(out, users);
        }
        if has_id {
            bulk_number(self.cluster_id.map_or(0, ClusterId::get), out);
        }
        if has_horizons {
            reply::bulk(out, self.horizons.to_text().as_bytes());
        }
        if let Some(topology) = &self.topology {
            reply::bulk(out, topology);
        }
    }

    /// The changes of users in the frame of a reply; empty if there are none.
    pub(crate) fn users_in(frame: &ReplyFrame) -> Bytes {
        match frame {
            ReplyFrame::Array(parts) => parts.get(USERS_PART).cloned().unwrap_or_default(),
            _ => Bytes::new(),
        }
    }

    /// Reads the reply from its frame.
    ///
    /// # Errors
    ///
    /// [`HandshakeError::Refused`] with the peer's error text, or [`HandshakeError::Malformed`].
    pub(crate) fn from_frame(frame: ReplyFrame) -> Result<Self, HandshakeError> {
        match frame {
            ReplyFrame::Array(parts) => Self::from_parts(&parts).ok_or_else(|| malformed("not a welcome")),
            ReplyFrame::Error(words) => Err(refused(&words)),
            ReplyFrame::Simple(_) | ReplyFrame::Integer(_) | ReplyFrame::Bulk(_) | ReplyFrame::Null => {
                Err(malformed("not a welcome"))
            }
        }
    }

    fn from_parts(parts: &[Bytes]) -> Option<Self> {
        let [head, node, incarnation, known_incarnation, clock, wall_clock, sync_state, started, committed] =
            parts.first_chunk()?;
        if head != WELCOME {
            return None;
        }
        Some(Self {
            node: NodeId::from(std::str::from_utf8(node).ok()?),
            incarnation: parse_incarnation(incarnation)?,
            known_incarnation: parse_incarnation(known_incarnation)?,
            clock: Hlc(parse_number(clock)?),
            wall_clock: UnixMs(parse_number(wall_clock)?),
            sync_state: SyncState::parse(sync_state)?,
            flush_markers: FlushMarkers::parse(started, committed)?,
            cluster_id: parts.get(CLUSTER_ID_PART).and_then(|id| ClusterId::parse(id)),
            horizons: match parts.get(HORIZONS_PART).filter(|text| !text.is_empty()) {
                Some(text) => Horizons::parse(text)?,
                None => Horizons::default(),
            },
            topology: parts.get(TOPOLOGY_PART).map(|json| json.to_vec()),
            release: parts.get(FEATURES_PART).map_or(Release::Unsupported, |names| Release::from_features(names)),
        })
    }
}

/// Whether the peer has taken a step of the greeting for a malformed `Hello`. Only unsupported releases do that, and
/// they tell nothing else about themselves to a node that does not send the secret.
pub(crate) fn is_unknown_step(reply: &ReplyFrame) -> bool {
    matches!(reply, ReplyFrame::Error(words) if words.starts_with(b"NOPERM malformed introduction: no protocol"))
}

/// The peer's error text without the error code that every refusal has.
pub(crate) fn refused(words: &[u8]) -> HandshakeError {
    let words = String::from_utf8_lossy(words);
    if let Some(reason) = words.strip_prefix(SEPARATE_CODE) {
        return HandshakeError::RefusedAsSeparate(reason.trim_start().to_owned());
    }
    let reason = words.strip_prefix(REFUSAL_CODE).map_or(&*words, str::trim_start);
    HandshakeError::Refused(reason.to_owned())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use ringkv_base::version::Version;

    use super::*;
    use crate::testing::{decode_replies, versions};

    proptest! {
        #[test]
        fn a_hello_reply_survives_a_round_trip(
            node in ".*",
            numbers in any::<[u64; 4]>(),
            state_index in 0_usize..3,
            markers in [versions(), versions()],
            topology in any::<Option<Vec<u8>>>(),
        ) {
            let sent = HelloReply {
                node: NodeId::from(node.as_str()),
                incarnation: Incarnation::new(numbers[0]),
                known_incarnation: Incarnation::new(numbers[1]),
                clock: Hlc(numbers[2]),
                wall_clock: UnixMs(numbers[3]),
                sync_state: [SyncState::Empty, SyncState::Syncing, SyncState::InSync][state_index],
                flush_markers: FlushMarkers { started: markers[0].into(), committed: markers[1].into() },
                release: Release::CURRENT,
                cluster_id: ClusterId::new(numbers[0] % 3),
                horizons: (0..).map(ringkv_base::ring::NodeNumber).zip(numbers.map(Hlc)).take(state_index).collect(),
                topology,
            };
            let mut bytes = Vec::new();
            sent.encode(&mut bytes);
            let received: Vec<_> = decode_replies(&bytes).into_iter().map(HelloReply::from_frame).collect();
            prop_assert_eq!(received, vec![Ok(sent)]);
        }
    }

    #[test]
    fn elements_of_later_releases_are_ignored() {
        let marker = Version::default().to_string();
        let mut parts: Vec<Bytes> =
            ["WELCOME", "b", "7", "0", "5", "6", "caught-up", &marker, &marker, "9", "release-0.7", "y"]
                .map(|part| Bytes::copy_from_slice(part.as_bytes()))
                .to_vec();
        let hello_reply = HelloReply::from_frame(ReplyFrame::Array(parts.clone())).unwrap();
        assert_eq!(hello_reply.release, Release::CURRENT);
        parts.truncate(8);
        assert_eq!(HelloReply::from_frame(ReplyFrame::Array(parts)), Err(malformed("not a welcome")));
    }

    #[test]
    fn broken_hello_replies_are_malformed_and_refusals_keep_their_words() {
        let from = |text: &'static str| HelloReply::from_frame(ReplyFrame::Error(Bytes::from_static(text.as_bytes())));
        assert_eq!(from("NOPERM no"), Err(HandshakeError::Refused("no".into())));
        assert_eq!(from("SEPARATE no"), Err(HandshakeError::RefusedAsSeparate("no".into())));
        assert_eq!(from("ERR unknown command"), Err(HandshakeError::Refused("ERR unknown command".into())));
        for frame in [ReplyFrame::Null, ReplyFrame::Array(vec![]), ReplyFrame::Simple(Bytes::from_static(b"OK"))] {
            assert!(matches!(HelloReply::from_frame(frame), Err(HandshakeError::Malformed(_))));
        }
    }
}
