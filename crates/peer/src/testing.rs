//! Helpers that the tests of this module share.

use bytes::BytesMut;
use proptest::prelude::*;
use ringkv_base::codec::{DecodeLimits, ReplyDecoder, ReplyFrame, RequestDecoder, Requests};
use ringkv_base::flush::FlushMarkers;
use ringkv_base::ring::{NodeId, NodeNumber};
use ringkv_base::version::{Hlc, Incarnation, Version};
use tokio_util::codec::Decoder;

use super::{Hello, Release, SyncState};

/// Any version, with many small clock readings and incarnations.
pub(super) fn versions() -> impl Strategy<Value = Version> {
    let hlc = prop_oneof![any::<u64>(), 0_u64..20];
    let incarnation = prop_oneof![any::<u64>(), 0_u64..20];
    (hlc, any::<u16>(), incarnation)
        .prop_map(|(hlc, node, incarnation)| Version::new(Hlc(hlc), NodeNumber(node), Incarnation::new(incarnation)))
}

/// The requests in `bytes`, all of which must be complete.
pub(super) fn decode_requests(bytes: &[u8]) -> Requests {
    let (mut buffer, mut requests) = (BytesMut::from(bytes), Requests::default());
    RequestDecoder::new(DecodeLimits::default()).decode_up_to(usize::MAX, &mut buffer, &mut requests).unwrap();
    assert!(buffer.is_empty(), "{} bytes are left", buffer.len());
    requests
}

/// The replies in `bytes`, all of which must be complete.
pub(super) fn decode_replies(bytes: &[u8]) -> Vec<ReplyFrame> {
    let (mut buffer, mut decoder) = (BytesMut::from(bytes), ReplyDecoder::new(DecodeLimits::default()));
    let replies = std::iter::from_fn(|| decoder.decode(&mut buffer).unwrap()).collect();
    assert!(buffer.is_empty(), "{} bytes are left", buffer.len());
    replies
}

/// The [`Hello`] of `node` in the cluster that all tests use.
pub(super) fn hello(node: &str) -> Hello {
    Hello {
        cluster_id: None,
        horizons: super::Horizons::default(),
        history: super::History::default(),
        topology: None,
        cluster: "test".into(),
        node: NodeId::from(node),
        release: Release::CURRENT,
        fingerprint: 0xf1,
        settings: vec![("replicas".into(), "3".into()), ("virtual_nodes".into(), "256".into())],
        incarnation: Incarnation::new(1),
        sync_state: SyncState::InSync,
        flush_markers: FlushMarkers::default(),
        secret: Some(b"swordfish".to_vec()),
    }
}
