//! Peers that hang: they are stopped, so their kernel accepts bytes, but there are no replies.
//!
//! Over TCP these tests judge the order of states and faults. `transport/pipeline_tests.rs` bounds its times.

use tokio::time::Instant;

use super::node::{B, TestNode, echo, echoes, write};
use super::{Harness, SHORT_TIMEOUT, eventually, message, options};
use crate::{Health, LinkFault, LinkState};

/// Only the link itself sends requests here. Each stage of the timeout is long enough to be seen.
pub(super) async fn a_hung_peer_is_suspect_before_it_is_down<H: Harness>() {
    let timeout = 2 * SHORT_TIMEOUT;
    let (harness, _peer) = H::linked(timeout).await;
    let status = || harness.communicator().status(B).unwrap();
    assert_eq!((harness.communicator().health(B), status().health), (Health::Alive, Health::Alive));
    harness.set_peer_frozen(true);
    let begun = Instant::now();

    eventually("it is suspect", || harness.communicator().health(B) == Health::Suspect).await;
    assert_eq!((status().health, status().state), (Health::Suspect, LinkState::Up));
    assert!(status().oldest_request_age >= Some(timeout / 4), "{:?}", status());
    harness.until_down().await;

    assert!(!H::HAS_SIMULATED_TIME || begun.elapsed() <= 2 * timeout, "{:?}", begun.elapsed());
    assert_eq!((harness.communicator().health(B), status().health), (Health::Down, Health::Down));
    assert!(status().last_reply_age >= Some(timeout / 2), "{:?}", status());
    harness.set_peer_frozen(false);
    eventually("it is alive", || harness.communicator().health(B) == Health::Alive).await;
    assert_eq!(status().oldest_request_age, None);
}

pub(super) async fn a_hung_peer_costs_one_timeout_in_all<H: Harness>() {
    let (harness, _peer) = H::linked(SHORT_TIMEOUT).await;
    harness.set_peer_frozen(true);
    let begun = Instant::now();
    let exchanges: Vec<_> = (0..10).map(|_| harness.communicator().exchange(B, message(&[echo(b"k")]))).collect();

    for exchange in exchanges {
        let fault = exchange.await.fault;
        assert_eq!(fault, Some(LinkFault::TimedOut));
    }
    assert!(!H::HAS_SIMULATED_TIME || begun.elapsed() <= SHORT_TIMEOUT, "{:?}", begun.elapsed());
    assert_eq!(harness.request(&[echo(b"k")]).await.fault, Some(LinkFault::Down));
    assert_eq!(harness.communicator().link_state(B), LinkState::Down);
}

pub(super) async fn a_hung_peer_is_noticed_without_requests<H: Harness>() {
    let (harness, _peer) = H::linked(SHORT_TIMEOUT).await;
    harness.set_peer_frozen(true);
    let begun = Instant::now();
    harness.until_down().await;
    assert!(!H::HAS_SIMULATED_TIME || begun.elapsed() <= 2 * SHORT_TIMEOUT, "{:?}", begun.elapsed());
}

pub(super) async fn a_peer_that_never_replies_to_the_hello_stays_down<H: Harness>() {
    let harness = H::new(options(SHORT_TIMEOUT));
    harness.start_peer(&TestNode::new("b", 1)).await;
    harness.set_peer_frozen(true);
    let silent = || harness.communicator().status(B).is_some_and(|status| status.last_error.contains("no welcome"));
    eventually("the handshake is not answered", silent).await;
    assert_eq!(harness.request(&[echo(b"k")]).await.fault, Some(LinkFault::Down));
}

pub(super) async fn a_peer_that_goes_on_is_linked_again<H: Harness>() {
    let (harness, peer) = H::linked(SHORT_TIMEOUT).await;
    harness.set_peer_frozen(true);
    let late = harness.request(&[write(b"late", b"v")]).await;
    assert_eq!(late.fault, Some(LinkFault::TimedOut));

    harness.set_peer_frozen(false);
    harness.until_up().await;
    let response = harness.request(&[echo(b"k")]).await;

    // The reply to the late write was not taken for the reply to this request.
    assert_eq!((response.replies, response.fault), (echoes(&[b"k".to_vec()]), None));
    eventually("the late write arrives", || peer.written() == ["late"]).await;
}
