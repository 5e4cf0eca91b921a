//! Trouble ends when its cause ends: soon after the last fault and the last request, only periodic messages are left.

use std::sync::{Arc, Mutex};

use bytes::BytesMut;
use ringkv::codec::{DecodeLimits, RequestDecoder};
use ringkv::peer::{DigestScope, DiskRequest, PeerRequest, ServerRequest};
use tokio_util::codec::Decoder;

use crate::checker::Violation;
use crate::support::cluster::TestCluster;

/// For so long nothing else may be sent. Each node looks for unfinished work more often.
const QUIET_MS: u64 = 1100;
/// How many such spans may pass until then.
const SPANS_MAX: usize = 20;

pub(crate) fn is_periodic(request: &PeerRequest<'_>) -> bool {
    if let PeerRequest::Membership(json) = request {
        return serde_json::from_slice::<serde_json::Value>(json)
            .is_ok_and(|request| request["step"]["step"] == "report");
    }
    matches!(
        request,
        PeerRequest::Heartbeat
            | PeerRequest::Digest(DigestScope::All)
            | PeerRequest::Disk(DiskRequest::Report)
            | PeerRequest::Server(ServerRequest::Pace(_) | ServerRequest::Links | ServerRequest::Room)
    )
}

/// Waits until the nodes are quiet.
pub(crate) async fn check(cluster: &TestCluster) -> Result<(), Violation> {
    let sent = Arc::new(Mutex::new(BytesMut::new()));
    let watched = Arc::clone(&sent);
    cluster.network.watch(move |requests| watched.lock().unwrap().extend_from_slice(requests));
    let mut decoder = RequestDecoder::new(DecodeLimits::between_nodes());
    let mut others = Vec::new();
    for _ in 0..SPANS_MAX {
        cluster.sleep_ms(QUIET_MS).await;
        others.clear();
        while let Some(requests) = decoder.decode(&mut sent.lock().unwrap()).unwrap() {
            let request = requests.first();
            if !PeerRequest::parse(&request).is_ok_and(|request| is_periodic(&request)) {
                others.push(request.args().take(3).collect::<Vec<_>>().join(&b' ').escape_ascii().to_string());
            }
        }
        if others.is_empty() {
            return Ok(());
        }
    }
    Err(format!("messages do not cease:\n{}", others.join("\n")))
}
