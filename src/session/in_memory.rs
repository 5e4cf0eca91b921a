//! The sessions of clients and peers that run in the node's own process, as those of a simulation do.

use std::sync::Arc;

use ringkv_base::ring::NodeNumber;
use ringkv_command::{KillToken, Server};
use ringkv_peer::{MemorySocket, PeerRequest};

use super::{Admission, Session, Transport};

/// What CLIENT LIST shows for both ends.
const ADDRESS: &str = "in-memory:0";

/// As [`serve`](super::serve), for a client that is killed with `stop`.
pub fn serve_in_memory(
    server: Arc<Server>,
    socket: MemorySocket,
    stop: &KillToken,
) -> impl Future<Output = ()> + use<> {
    session_of(server, socket, stop).serve()
}

/// Serves one request as if it had come from the peer `from`, and returns the reply without waiting for the disk. With it,
/// a test acts between two steps of the protocol.
#[must_use]
pub fn inject_request(server: Arc<Server>, from: NodeNumber, request: &PeerRequest<'_>) -> Vec<u8> {
    let mut encoded = Vec::new();
    request.encode(&mut encoded);
    let mut session = session_of(server, MemorySocket::pair().0, &KillToken::default());
    session.state.peer = Some(from);
    session.requests.refill(&mut encoded.as_slice().into(), &session.server.replica.store);
    session.dispatch_batch(session.server.replica.wall.now());
    std::mem::take(&mut session.batch.out)
}

fn session_of(server: Arc<Server>, socket: MemorySocket, stop: &KillToken) -> Session {
    let now = server.replica.wall.now();
    let client = server.clients.connect(ADDRESS.to_owned(), ADDRESS.to_owned(), now, usize::MAX, stop);
    let client = client.expect("there is no limit");
    Session::new(server, client, Transport::Memory(Box::new(socket)), Admission::Open)
}
