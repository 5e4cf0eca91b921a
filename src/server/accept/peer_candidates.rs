//! Connections that are not served as clients, but may be peers.
//!
//! A node without its peers reaches no quorum. So peers are admitted even if the maximum number of clients is reached,
//! or clients of other machines are refused. A peer introduces itself at once, so the first bytes tell it from a
//! client. A connection that sends something else, or nothing for a second, is rejected. Few can wait at a time: the
//! one that has been silent longest makes room for the next, so that no number of idle clients keeps a peer out.

use std::collections::VecDeque;
use std::future::{pending, poll_fn};
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use ringkv_base::tls::{Tls, is_node_hello};
use ringkv_peer::HELLO_COMMAND;
use tokio::io::ReadBuf;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};

/// How long a connection may send nothing.
const HELLO_TIMEOUT: Duration = Duration::from_secs(1);
/// How many connections can wait, besides one for each peer.
const CAPACITY_MIN: usize = 8;
/// Bytes that hold the beginning of a request, or the whole first message of a node that uses TLS.
const HEAD_BYTES_MAX: usize = 1024;

/// A new connection, and what it is told unless it is a peer.
pub(super) struct NewConnection {
    pub(super) socket: TcpStream,
    pub(super) remote_addr: SocketAddr,
    pub(super) local_addr: SocketAddr,
    /// The node's certificates, if it is a connection to the TLS port.
    pub(super) tls: Option<Arc<Tls>>,
    pub(super) refusal: &'static [u8],
}

/// Connections that have not sent anything yet.
#[derive(Default)]
pub(super) struct PeerCandidates {
    /// In the order in which they arrived, each with its deadline.
    waiting: VecDeque<(NewConnection, Instant)>,
}

impl PeerCandidates {
    /// Adds a connection. If that is one too many for a node with so many `peers`, returns the one that has waited
    /// longest, to be rejected.
    pub(super) fn add(&mut self, connection: NewConnection, peers: usize) -> Option<NewConnection> {
        self.waiting.push_back((connection, Instant::now() + HELLO_TIMEOUT));
        if self.waiting.len() > CAPACITY_MIN + peers {
            self.waiting.pop_front().map(|(oldest, _)| oldest)
        } else {
            None
        }
    }

    /// The next connection that has sent something or waited too long, and whether it seems to be a peer. No connection
    /// is lost if the future is dropped.
    pub(super) async fn next(&mut self) -> (NewConnection, bool) {
        let Some(&(_, deadline)) = self.waiting.front() else { return pending().await };
        let first_bytes = timeout_at(deadline, poll_fn(|context| self.poll_first_bytes(context))).await;
        let (index, is_peer) = first_bytes.unwrap_or((0, false));
        match self.waiting.remove(index) {
            Some((connection, _)) => (connection, is_peer),
            None => pending().await,
        }
    }

    /// The position of a connection that has sent something or ended, and whether it seems to be a peer.
    fn poll_first_bytes(&self, context: &mut Context<'_>) -> Poll<(usize, bool)> {
        for (index, (connection, _)) in self.waiting.iter().enumerate() {
            let mut head = [0; HEAD_BYTES_MAX];
            let mut head = ReadBuf::new(&mut head);
            if let Poll::Ready(peeked) = connection.socket.poll_peek(context, &mut head) {
                let is_peer = if connection.tls.is_some() { is_node_hello } else { is_hello_prefix };
                return Poll::Ready((index, peeked.is_ok() && is_peer(head.filled())));
            }
        }
        Poll::Pending
    }
}

/// Whether a request that begins with `head` is an `RHELLO`, as far as can be seen. Its session reads the rest.
fn is_hello_prefix(head: &[u8]) -> bool {
    let Some(after_star) = head.strip_prefix(b"*") else { return false };
    let digits = after_star.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let word = format!("\r\n${}\r\n{HELLO_COMMAND}\r\n", HELLO_COMMAND.len());
    let len = word.len().min(after_star.len() - digits);
    after_star[digits..][..len].eq_ignore_ascii_case(&word.as_bytes()[..len])
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;

    const REFUSAL: &[u8] = b"-ERR no\r\n";

    #[test]
    fn a_hello_is_known_by_its_beginning() {
        for head in ["*21\r\n$6\r\nRHELLO\r\n$8\r\nprot", "*3\r\n$6\r\nrhello\r\n", "*21\r\n$6\r\nRHE", "*2", "*"] {
            assert!(is_hello_prefix(head.as_bytes()), "{head:?}");
        }
        for head in [
            "",
            "PING\r\n",
            "RHELLO\r\n",
            "*1\r\n$4\r\nPING\r\n",
            "*3\r\n$6\r\nRHELLA\r\n",
            "*3\r\n$5\r\nHELLO\r\n",
            "*x",
        ] {
            assert!(!is_hello_prefix(head.as_bytes()), "{head:?}");
        }
    }

    /// Both ends of a new connection.
    async fn connect(listener: &TcpListener) -> (TcpStream, NewConnection) {
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (socket, theirs) = listener.accept().await.unwrap();
        let ours = socket.local_addr().unwrap();
        (client, NewConnection { socket, remote_addr: theirs, local_addr: ours, tls: None, refusal: REFUSAL })
    }

    #[tokio::test]
    async fn a_peer_gets_in_past_any_number_of_silent_clients() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut candidates = PeerCandidates::default();
        let mut silent = Vec::new();
        for _ in 0..10 {
            let (client, connection) = connect(&listener).await;
            silent.push(client);
            assert!(candidates.add(connection, 2).is_none(), "there is room for ten");
        }
        let (mut peer, connection) = connect(&listener).await;
        let rejected = candidates.add(connection, 2).expect("one has to go");
        assert_eq!(rejected.remote_addr, silent[0].local_addr().unwrap(), "the oldest");

        peer.write_all(b"*3\r\n$6\r\nRHELLO\r\n").await.unwrap();
        let (found, is_peer) = candidates.next().await;
        assert_eq!((found.remote_addr, is_peer), (peer.local_addr().unwrap(), true));

        silent[5].write_all(b"PING\r\n").await.unwrap();
        let (found, is_peer) = candidates.next().await;
        assert_eq!((found.remote_addr, is_peer), (silent[5].local_addr().unwrap(), false));
    }

    #[tokio::test]
    async fn a_connection_that_sends_nothing_or_ends_is_no_peer() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut candidates = PeerCandidates::default();
        let (silent, connection) = connect(&listener).await;
        candidates.add(connection, 0);
        let (leaving, connection) = connect(&listener).await;
        candidates.add(connection, 0);
        let left = leaving.local_addr().unwrap();
        drop(leaving);
        let (found, is_peer) = candidates.next().await;
        assert_eq!((found.remote_addr, is_peer), (left, false));

        tokio::time::pause();
        let began = Instant::now();
        let (found, is_peer) = candidates.next().await;
        assert_eq!((found.remote_addr, is_peer), (silent.local_addr().unwrap(), false));
        assert!(began.elapsed() <= HELLO_TIMEOUT * 2);
    }
}
