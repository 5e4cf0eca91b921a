//! Large values that are in transit when the link is stalled or breaks.

use bytes::Bytes;
use ringkv_base::codec::LARGE_BULK_BYTES;
use ringkv_base::record::Record;
use ringkv_base::version::{Incarnation, Version};

use super::node::{B, OFFERED, PARTIAL_REPLY, TestNode, echo};
use super::tcp::TcpHarness;
use super::{Harness, LONG_TIMEOUT, options};
use crate::Payload;
use crate::transport::link::Link;
use crate::transport::pipeline::Pipeline;
use crate::{Exchange, LinkFault, LinkOptions, PeerMessage, PeerReply, PeerRequest};

/// A link with a connection that transports nothing.
fn stalled_link(queue_bytes_max: usize) -> Link {
    let options = LinkOptions { queue_bytes_max, ..options(LONG_TIMEOUT) };
    let link = Link::new(B, String::new(), options, TestNode::new("a", 1));
    *link.pipeline.lock() = Some(Pipeline::new(Incarnation::FIRST));
    link
}

/// Sends a record with a large value, as a read repair does.
fn copy(link: &Link, key: &[u8]) -> Exchange {
    let value = Bytes::from(vec![b'v'; LARGE_BULK_BYTES]);
    let copy =
        PeerRequest::Copy { record: Record::new(key, Some(Payload::string(b"")), None), version: Version::default() };
    let mut message = PeerMessage::new();
    message.push_with_args(&copy, &[value]);
    message.allow_reordering();
    link.exchange(message)
}

#[test]
fn copies_under_way_are_bounded_and_one_may_always_go() {
    let fault = |exchange: Exchange| exchange.detach().and_then(|response| response.fault);
    for (queue_bytes_max, taken) in
        [(1, 1), (LARGE_BULK_BYTES, 1), (LARGE_BULK_BYTES + 1, 2), (3 * LARGE_BULK_BYTES, 3)]
    {
        let link = stalled_link(queue_bytes_max);
        let faults: Vec<_> = (0..5_u8).map(|key| fault(copy(&link, &[key]))).collect();
        let expected: Vec<_> = (0..5).map(|at| (at >= taken).then_some(LinkFault::Overloaded)).collect();
        assert_eq!(faults, expected, "{queue_bytes_max}");
    }
}

#[tokio::test]
async fn a_value_that_was_offered_before_the_link_broke_is_no_tombstone() {
    let (harness, _peer) = TcpHarness::linked(LONG_TIMEOUT).await;

    let response = harness.request(&[echo(OFFERED), echo(PARTIAL_REPLY)]).await;

    assert!(matches!(response.replies[..], [PeerReply::Refused(_)]), "{response:?}");
    assert!(matches!(response.fault, Some(LinkFault::Lost(_))), "{response:?}");
    harness.until_up().await;
}
