//! Connection admission and request size limits.

use ringkv_base::codec::DecodeLimits;
use ringkv_base::config::{NAME_BYTES_MAX, NODES_MAX, SECRET_BYTES_MAX};
use ringkv_command::{Server, SessionState};

use super::buffers::READ_BYTES_MAX;

/// Bytes of one request before authentication: the longest `RHELLO`, which has the ids of all nodes, with ample room
/// for its other words and the flush markers of all databases. Redis allows about twice as much.
const PREAUTH_REQUEST_BYTES_MAX: usize = NODES_MAX * (NAME_BYTES_MAX + 1) + (24 << 10);
const _: () = assert!(2 * SECRET_BYTES_MAX <= 16 << 10, "the secret is the longest of the other words");
/// Memory that such a connection can take: buffers grow by doubling.
const _: () = assert!(2 * PREAUTH_REQUEST_BYTES_MAX + READ_BYTES_MAX <= 256 << 10, "a quarter of a megabyte at most");
/// Arguments of one request before authentication: more than any `RHELLO` has.
const PREAUTH_ARGUMENTS_MAX: usize = 512;

/// The reply to a client when the maximum number of clients is reached.
pub const MAX_CLIENTS_REPLY: &[u8] = b"-ERR max number of clients reached\r\n";

/// The reply to a client when the other connections have taken their share of the memory.
pub const NO_MEMORY_REPLY: &[u8] =
    b"-OOM the node has no memory for further clients: close some, use other nodes for them, or raise 'maxmemory'.\r\n";

/// The reply to a client of another machine while the node is in protected mode.
pub const PROTECTED_MODE_REPLY: &[u8] = b"-DENIED Redis is running in protected mode because protected mode is enabled and no password is \
set for the default user. In this mode connections are only accepted from the loopback interface. If you want to connect \
from external computers to this node of ringkv you may adopt one of the following solutions: 1) Just disable protected \
mode sending the command 'CONFIG SET protected-mode no' from the loopback interface by connecting from the same host the \
node is running on, however MAKE SURE it is not publicly accessible from internet if you do so. 2) Alternatively you can \
just disable the protected mode by writing 'protected_mode = false' below [server] in cluster.toml, and then restarting \
the node. 3) If you started the node manually just for testing, restart it with the '--protected-mode no' option. 4) Set \
up an authentication password, 'requirepass' below [server] in cluster.toml or '--requirepass'. NOTE: You only need to do \
one of the above things in order for the node to start accepting connections from the outside.\r\n";

/// The connections that are admitted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Admission {
    /// Clients and peers.
    Open,
    /// Only peers, which have to send their `RHELLO` first and soon. Other connections get this reply.
    PeersOnly(&'static [u8]),
}

/// Whether the connection has to authenticate, and has neither logged in nor introduced itself as a peer.
pub(super) fn is_unauthenticated(state: &SessionState) -> bool {
    state.peer.is_none() && !state.authenticated
}

/// The limits for requests of a client or a peer. One node may accept larger values from its clients than another, and
/// a peer's link must not break because of that. Before authentication a connection only has to send a password or an
/// `RHELLO`, and must not fill the memory with more.
pub(super) fn decode_limits(server: &Server, state: &SessionState) -> DecodeLimits {
    match state.peer {
        Some(_) => DecodeLimits::between_nodes(),
        None if is_unauthenticated(state) => preauth_limits(),
        None => DecodeLimits { bulk_bytes_max: server.runtime_config.max_value_bytes(), ..DecodeLimits::default() },
    }
}

/// The limits before authentication.
fn preauth_limits() -> DecodeLimits {
    DecodeLimits {
        bulk_bytes_max: PREAUTH_REQUEST_BYTES_MAX,
        arguments_max: PREAUTH_ARGUMENTS_MAX,
        frame_bytes_max: PREAUTH_REQUEST_BYTES_MAX,
        ..DecodeLimits::default()
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use ringkv_base::codec::RequestDecoder;
    use ringkv_base::config::{ClusterConfig, HINT_TTL_MS, MAX_CLOCK_DRIFT_MS, NodeConfig, REQUEST_TIMEOUT_MS, Secret};
    use ringkv_base::ring::{NodeId, NodeNumber};
    use ringkv_base::time::WallClock;
    use ringkv_cluster::node::Node;
    use ringkv_cluster::replica::Replica;
    use ringkv_peer::LocalNode;
    use tokio_util::codec::Decoder;

    use super::*;

    /// The `RHELLO` of the first node in the largest cluster, with all names and numbers as long as they may be.
    fn longest_hello() -> BytesMut {
        let node = |number| NodeConfig {
            id: NodeId::from(format!("{number:0>NAME_BYTES_MAX$}").as_str()),
            addr: format!("10.0.0.1:{}", 10_000 + number),
            announce: None,
        };
        let cluster = ClusterConfig {
            name: "n".repeat(NAME_BYTES_MAX),
            nodes: (0..NODES_MAX).map(node).collect(),
            request_timeout_ms: REQUEST_TIMEOUT_MS.max,
            hint_ttl_ms: HINT_TTL_MS.max,
            max_clock_drift_ms: MAX_CLOCK_DRIFT_MS.max,
            secret: Some(Secret::new("s".repeat(SECRET_BYTES_MAX))),
            virtual_nodes: 1,
            ..ClusterConfig::single_node()
        };
        let mut bytes = Vec::new();
        Node::new(Replica::new(cluster, NodeNumber(0), WallClock::System)).hello().encode(&mut bytes);
        BytesMut::from(bytes.as_slice())
    }

    #[test]
    fn every_hello_fits_the_limits_before_authentication() {
        let mut bytes = longest_hello();
        assert!(bytes.len() > 64 << 10, "{}", bytes.len());
        let requests = RequestDecoder::new(preauth_limits()).decode(&mut bytes);
        assert_eq!(requests.expect("within the limits").expect("complete").first().arg(0), b"RHELLO");
    }
}
