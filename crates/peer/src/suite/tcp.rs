//! The TCP harness: `b` is a few tasks behind a port.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::BytesMut;
use parking_lot::Mutex;
use ringkv_base::codec::{DecodeLimits, RequestDecoder};
use ringkv_base::ring::NodeNumber;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::watch;
use tokio_util::codec::Decoder;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::node::{A, B, PARTIAL_REPLY, TestNode};
use super::{Harness, LONG_TIMEOUT, Parts, eventually, options};
use crate::testing::decode_requests;
use crate::{
    HELLO_COMMAND, HandshakeResponder, LinkOptions, LinkState, LocalNode, NodeCommunicator, PeerRequest,
    RespCommunicator,
};

pub(super) struct TcpHarness {
    parts: Parts,
    /// Bound but not listening: reserves the port while `b` does not run.
    _reservation: TcpSocket,
    address: SocketAddr,
    frozen: watch::Sender<bool>,
    /// How often `b` has read bytes that it does not process, because it is frozen.
    reads: Arc<AtomicUsize>,
    /// The running `b`.
    server: Mutex<Option<Server>>,
}

struct Server {
    tasks: TaskTracker,
    cancel: CancellationToken,
}

impl Harness for TcpHarness {
    const HAS_SIMULATED_TIME: bool = false;

    fn new(options: LinkOptions) -> Self {
        let reservation = bound(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)));
        let address = reservation.local_addr().unwrap();
        let local = TestNode::new("a", 1);
        let node: Arc<dyn LocalNode> = Arc::<TestNode>::clone(&local);
        let communicator = RespCommunicator::new(A, vec![(B, address.to_string())], &options, &node);
        let (tracker, cancel) = (TaskTracker::new(), CancellationToken::new());
        communicator.start(&tracker, &cancel);
        let parts = Parts { local, communicator: Arc::new(communicator), tracker, cancel };
        let (frozen, reads, server) = (watch::Sender::new(false), Arc::default(), Mutex::new(None));
        Self { parts, _reservation: reservation, address, frozen, reads, server }
    }

    fn parts(&self) -> &Parts {
        &self.parts
    }

    async fn start_peer(&self, node: &Arc<TestNode>) {
        let listener = bound(self.address).listen(16).unwrap();
        let server = Server { tasks: TaskTracker::new(), cancel: CancellationToken::new() };
        let (tasks, cancel) = (server.tasks.clone(), server.cancel.clone());
        let peer = Peer { node: Arc::clone(node), frozen: self.frozen.subscribe(), reads: Arc::clone(&self.reads) };
        server.tasks.spawn(async move { cancel.run_until_cancelled(accept(listener, peer, &tasks, &cancel)).await });
        *self.server.lock() = Some(server);
    }

    async fn kill_peer(&self) {
        let Some(server) = self.server.lock().take() else { return };
        server.cancel.cancel();
        server.tasks.close();
        server.tasks.wait().await;
    }

    fn set_peer_frozen(&self, frozen: bool) {
        self.frozen.send_replace(frozen);
        self.reads.store(0, Ordering::Relaxed);
    }

    async fn until_sent(&self) {
        eventually("it is read", || self.reads.load(Ordering::Relaxed) > 0).await;
    }
}

fn bound(address: SocketAddr) -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(address).unwrap();
    socket
}

/// What the connections of `b` share.
#[derive(Clone)]
struct Peer {
    node: Arc<TestNode>,
    frozen: watch::Receiver<bool>,
    reads: Arc<AtomicUsize>,
}

async fn accept(listener: TcpListener, peer: Peer, tasks: &TaskTracker, cancel: &CancellationToken) {
    loop {
        let (stream, _) = listener.accept().await.unwrap();
        let (peer, cancel) = (peer.clone(), cancel.clone());
        tasks.spawn(async move { cancel.run_until_cancelled(serve(stream, peer)).await });
    }
}

/// As [`serve`], for a node that is never frozen here.
pub(super) async fn serve_at_once(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    node: Arc<TestNode>,
) -> std::io::Result<()> {
    let (_sender, frozen) = watch::channel(false);
    serve(stream, Peer { node, frozen, reads: Arc::default() }).await
}

/// Serves one connection of `b` until it ends or breaks.
async fn serve(mut stream: impl AsyncRead + AsyncWrite + Unpin, mut peer: Peer) -> std::io::Result<()> {
    let mut decoder = RequestDecoder::new(DecodeLimits::default());
    // With room for everything: closing a socket with unread bytes could lose the reply.
    let mut buffer = BytesMut::with_capacity(64 << 10);
    let (mut responder, mut from) = (HandshakeResponder::default(), None);
    while stream.read_buf(&mut buffer).await? > 0 {
        if *peer.frozen.borrow() {
            peer.reads.fetch_add(1, Ordering::Relaxed);
        }
        peer.frozen.wait_for(|frozen| !frozen).await.unwrap();
        let mut out = Vec::new();
        while let Some(request) = decoder.decode(&mut buffer).unwrap() {
            let args: Vec<&[u8]> = request.first().args().collect();
            handle_request(&peer.node, &mut responder, &mut from, &args, &mut out);
            if args.last() == Some(&PARTIAL_REPLY) {
                return stream.write_all(&out).await;
            }
        }
        stream.write_all(&out).await?;
    }
    Ok(())
}

fn handle_request(
    node: &TestNode,
    responder: &mut HandshakeResponder,
    from: &mut Option<NodeNumber>,
    args: &[&[u8]],
    out: &mut Vec<u8>,
) {
    if args[0] == HELLO_COMMAND.as_bytes() {
        *from = responder.reply(node, None, args, out).ok().flatten();
        return;
    }
    let from = from.expect("the handshake comes first");
    node.handle(from, &PeerRequest::parse_args(args).unwrap(), out);
}

/// Replies to every connection with `bytes` in place of a `HelloReply`. Returns the error that the link reports.
async fn error_after(bytes: &'static [u8]) -> String {
    let harness = TcpHarness::new(options(LONG_TIMEOUT));
    let listener = bound(harness.address).listen(16).unwrap();
    let server = tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            // This reads all of it: closing a socket with unread bytes could lose the reply.
            let mut buffer = BytesMut::with_capacity(4096);
            stream.read_buf(&mut buffer).await.unwrap();
            stream.write_all(bytes).await.unwrap();
        }
    });
    let error = || harness.parts.communicator.status(B).unwrap().last_error;
    eventually("the answer is judged", || !error().is_empty() && !error().contains("refused (")).await;
    server.abort();
    assert_eq!(harness.parts.communicator.link_state(B), LinkState::Down);
    error()
}

#[tokio::test]
async fn invalid_replies_to_the_hello_are_reported() {
    for (bytes, words) in [
        (b"HTTP/1.1 400 Bad Request\r\n\r\n".as_slice(), "unexpected reply type 'H'"),
        (b"-ERR unknown command 'RHELLO'\r\n", "refused by the peer: ERR unknown command 'RHELLO'"),
        (b"+OK\r\n", "not a step of the proof"),
        (b"*1\r\n$1\r\nx\r\n", "not a step of the proof"),
        (b"", "closed by the peer"),
    ] {
        let error = error_after(bytes).await;
        assert!(error.contains(words), "{words}: {error}");
    }
}

#[tokio::test]
async fn an_unexpected_reply_ends_the_link() {
    let harness = TcpHarness::new(options(LONG_TIMEOUT));
    let listener = bound(harness.address).listen(16).unwrap();
    let peer = TestNode::new("b", 1);
    let server = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let (mut responder, mut from) = (HandshakeResponder::default(), None);
        while from.is_none() {
            let (mut buffer, mut out) = (BytesMut::with_capacity(4096), Vec::new());
            stream.read_buf(&mut buffer).await.unwrap();
            let requests = decode_requests(&buffer);
            handle_request(&peer, &mut responder, &mut from, &requests.first().args().collect::<Vec<_>>(), &mut out);
            if from.is_some() {
                out.extend_from_slice(b"+OK\r\n");
            }
            stream.write_all(&out).await.unwrap();
        }
        stream
    });
    let error = || harness.parts.communicator.status(B).unwrap().last_error;
    eventually("the link is ended", || error().contains("a reply that nobody asked for")).await;
    drop(server.await);
}
