//! Tests of a whole node in one process: what it keeps of clients, however their sessions end.

use ringkv_base::config::{ClusterConfig, ServerConfig};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::session::{self, Admission};

/// One node on a free port.
pub(super) async fn start() -> RunningNode {
    let mut cluster = ClusterConfig::single_node();
    "127.0.0.1:0".clone_into(&mut cluster.nodes[0].addr);
    let server = ServerConfig::default();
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

#[tokio::test]
async fn a_session_that_panics_leaves_nothing_of_its_client() {
    let node = start().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut theirs = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (ours, _) = listener.accept().await.unwrap();
    let server = Arc::clone(&node.server);
    let client =
        server.clients.connect(String::new(), String::new(), server.started_at, 1, &node.instance.stop_sessions);
    let client = client.unwrap();

    let session = session::serve(Arc::clone(&server), Arc::clone(&client), ours, Admission::Open);
    let (bug, has_come) = tokio::sync::oneshot::channel::<()>();
    let session = tokio::spawn(async move {
        tokio::select! {
            () = session => {}
            _ = has_come => panic!("a bug"),
        }
    });
    theirs.write_all(b"MONITOR\r\n").await.unwrap();
    theirs.read_exact(&mut [0; 5]).await.unwrap();
    assert!(client.info().is_monitor && server.clients.count() == 1);

    drop(bug);
    assert!(session.await.unwrap_err().is_panic());
    assert_eq!((client.info().is_monitor, server.clients.count()), (false, 0));
    node.stop().await;
}

#[tokio::test]
async fn connections_count_and_are_refused_beyond_their_share_of_the_memory() {
    let node = start().await;
    let memory = &node.server.node.memory;
    let ping = async || {
        let mut client = TcpStream::connect(("127.0.0.1", node.server.port)).await.unwrap();
        client.write_all(b"PING\r\n").await.unwrap();
        let mut reply = [0; 4];
        client.read_exact(&mut reply).await.unwrap();
        (client, reply)
    };
    memory.set_allowance_min(0);
    memory.set_limit(160 << 10);
    let used_before = memory.usage().total;
    let mut clients = Vec::new();
    for _ in 0..10 {
        let (client, reply) = ping().await;
        assert_eq!(&reply, b"+PON");
        clients.push(client);
    }
    assert_eq!(memory.usage().total - used_before, 80 << 10);
    assert_eq!(&ping().await.1, b"-OOM");
    drop(clients);
    while memory.usage().total > used_before {
        tokio::task::yield_now().await;
    }
    assert_eq!(&ping().await.1, b"+PON");
    node.stop().await;
}
