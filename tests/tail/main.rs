//! How long ordinary clients wait beside demanding ones.
//!
//! Node and clients share one thread, so nothing depends on how busy the machine is. The tests count how much of the demanding
//! client's work the node does between a request of another client and its reply.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ringkv::cli::ServeOptions;
use ringkv::config::{ClusterConfig, ServerConfig};
use ringkv::ring::NodeNumber;
use ringkv::server::RunningNode;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_mins(1);
/// What the light client sends, one request at a time, and the expected replies. For the second of two requests with a key in a
/// row, the session waits for a memory prefetch.
const LIGHT_REQUESTS: [(&[u8], &[u8]); 5] = [
    (b"SET light v\r\n", b"+OK\r\n"),
    (b"SET light w\r\n", b"+OK\r\n"),
    (b"GET light\r\n", b"$1\r\nw\r\n"),
    (b"GET light\r\n", b"$1\r\nw\r\n"),
    (b"PING\r\n", b"+PONG\r\n"),
];
/// How many bytes the demanding client handles before it lets other tasks run.
const CHUNK_BYTES: usize = 64 << 10;

async fn start() -> RunningNode {
    let mut cluster = ClusterConfig::single_node();
    "127.0.0.1:0".clone_into(&mut cluster.nodes[0].addr);
    let server = ServerConfig { worker_threads: 1, ..ServerConfig::default() };
    RunningNode::start(ServeOptions {
        cluster,
        node: NodeNumber(0),
        server,
        config_file: None,
        joined: None,
        seeds: Vec::new(),
    })
    .await
    .unwrap()
}

async fn connect(node: &RunningNode) -> TcpStream {
    let stream = TcpStream::connect(node.address).await.unwrap();
    stream.set_nodelay(true).unwrap();
    stream
}

/// A demanding client that sends `input` and reads `replies` bytes of replies.
async fn start_demanding_client(node: &RunningNode, input: Vec<u8>, replies: usize) -> JoinHandle<()> {
    let (mut from, mut to) = connect(node).await.into_split();
    tokio::spawn(async move {
        let sending = tokio::spawn(async move {
            for piece in input.chunks(CHUNK_BYTES) {
                to.write_all(piece).await.unwrap();
                tokio::task::yield_now().await;
            }
            to
        });
        let (mut taken, mut piece) = (0, vec![0; CHUNK_BYTES]);
        while taken < replies {
            taken += from.read(&mut piece).await.unwrap();
            tokio::task::yield_now().await;
        }
        drop(sending.await.unwrap());
    })
}

/// Sends requests until the demanding client is done. Returns how many, and by how much `counter` rose at most during one of
/// them.
async fn ask_beside(node: &RunningNode, demanding_client: JoinHandle<()>, counter: &AtomicU64) -> (u64, u64) {
    let (mut stream, mut asked, mut most) = (connect(node).await, 0, 0);
    for (request, expected) in LIGHT_REQUESTS.into_iter().cycle() {
        if demanding_client.is_finished() {
            break;
        }
        let before = counter.load(Ordering::Relaxed);
        stream.write_all(request).await.unwrap();
        let mut reply = vec![0; expected.len()];
        stream.read_exact(&mut reply).await.unwrap();
        assert_eq!(reply, expected);
        asked += 1;
        most = most.max(counter.load(Ordering::Relaxed) - before);
    }
    demanding_client.await.unwrap();
    (asked, most)
}

#[tokio::test]
async fn a_deep_pipeline_does_not_hold_up_other_clients() {
    const REQUESTS: usize = 200_000;
    let node = start().await;
    let deep =
        start_demanding_client(&node, b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n".repeat(REQUESTS), REQUESTS * b"$-1\r\n".len())
            .await;

    let (asked, most) = timeout(TIMEOUT, ask_beside(&node, deep, &node.server.statistics.commands)).await.unwrap();

    assert!(asked >= 20, "{asked}");
    assert!(most <= 8192, "{most} requests of a neighbour came before one of somebody else, who asked {asked} times");
    node.stop().await;
}

#[tokio::test]
async fn large_values_do_not_hold_up_other_clients() {
    const VALUE_BYTES: usize = 10_000_000;
    let mut input = Vec::new();
    for _ in 0..4 {
        input.extend_from_slice(format!("*3\r\n$3\r\nSET\r\n$1\r\nl\r\n${VALUE_BYTES}\r\n").as_bytes());
        input.resize(input.len() + VALUE_BYTES, b'v');
        input.extend_from_slice(b"\r\n*2\r\n$3\r\nGET\r\n$1\r\nl\r\n");
    }
    let replies = 4 * (b"+OK\r\n".len() + format!("${VALUE_BYTES}\r\n").len() + VALUE_BYTES + 2);
    let node = start().await;
    let large = start_demanding_client(&node, input, replies).await;

    let (asked, most) = timeout(TIMEOUT, ask_beside(&node, large, &node.server.statistics.input_bytes)).await.unwrap();

    assert!(asked >= 40, "{asked}");
    assert!(most <= 2 << 20, "{most} bytes of a neighbour came before one request, who asked {asked} times");
    node.stop().await;
}
