//! A client that speaks RESP to a real session of a simulated node.

use bytes::{Bytes, BytesMut};
use ringkv::codec::reply;
use ringkv::peer::MemorySocket;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::Instant;

use super::{ClientReply, TestCluster, text};

/// One connection. Replies are their RESP text without the last line end, and `None` once the connection is closed.
pub(crate) struct Client {
    socket: MemorySocket,
    input: BytesMut,
    /// The pushes of RESP3 that have arrived before a reply.
    pushes: Vec<String>,
    node: usize,
    connected_at: Instant,
    quorum_errors: Arc<Mutex<Vec<QuorumErrorReply>>>,
    /// Whether its requests may need every replica, as they do if it has chosen its own quorum.
    may_lack_quorum: AtomicBool,
}

/// A NOQUORUM or INDETERMINATE that a client with the cluster's quorums has got.
pub(crate) struct QuorumErrorReply {
    pub(crate) node: usize,
    pub(crate) connected_at: Instant,
    pub(crate) at: Instant,
    pub(crate) text: String,
}

impl Client {
    /// Sends commands in one piece. Their words are divided by spaces, except within double quotes.
    pub(crate) fn send(&self, commands: &[impl AsRef<str>]) {
        let mut out = Vec::new();
        for command in commands {
            let words = words_of(command.as_ref());
            self.may_lack_quorum.fetch_or(words.first() == Some(&"QUORUM"), Ordering::Relaxed);
            reply::array(&mut out, words.len());
            for word in words {
                reply::bulk(&mut out, word.as_bytes());
            }
        }
        self.send_bytes(&out);
    }

    /// Keeps its errors out of `quorum_errors`. The requests of an operator may need all nodes, and are repeated.
    pub(crate) fn expect_quorum_errors(&self) {
        self.may_lack_quorum.store(true, Ordering::Relaxed);
    }

    pub(crate) fn send_bytes(&self, bytes: &[u8]) {
        // If the session has ended, the replies are missing.
        drop(self.socket.send(bytes));
    }

    pub(crate) async fn reply(&mut self) -> Option<String> {
        loop {
            match self.frame().await? {
                push if push.starts_with('>') => self.pushes.push(push),
                reply => return Some(reply),
            }
        }
    }

    /// The next push, while no reply is due.
    pub(crate) async fn push(&mut self) -> Option<String> {
        if self.pushes.is_empty() { self.frame().await } else { Some(self.pushes.remove(0)) }
    }

    /// Drops the pushes that have arrived before the last reply.
    pub(crate) fn forget_pushes(&mut self) {
        self.pushes.clear();
    }

    pub(crate) async fn pipeline(&mut self, commands: &[impl AsRef<str>]) -> Vec<Option<String>> {
        self.send(commands);
        let mut replies = Vec::new();
        for _ in commands {
            replies.push(self.reply().await);
        }
        replies
    }

    /// Sends commands in one piece, and returns the reply to the last one.
    pub(crate) async fn last_reply(&mut self, commands: &[&str]) -> String {
        self.pipeline(commands).await.pop().flatten().expect("the session goes on")
    }

    pub(crate) async fn call(&mut self, command: &str) -> ClientReply {
        self.send(&[command]);
        ClientReply::of(self.reply().await)
    }

    /// The reply to EXEC after these commands.
    pub(crate) async fn transaction(&mut self, commands: impl IntoIterator<Item = String>) -> ClientReply {
        let commands: Vec<String> = ["MULTI".to_owned()].into_iter().chain(commands).chain(["EXEC".into()]).collect();
        ClientReply::of(self.pipeline(&commands).await.pop().flatten())
    }

    /// The connection itself, for replies that are too large to be kept.
    pub(crate) fn into_socket(self) -> MemorySocket {
        self.socket
    }

    /// Looks to the node as if the client had left, but what the node has sent by then can still be read.
    pub(crate) async fn leave(&mut self) {
        self.socket.shutdown().await.unwrap();
    }

    async fn frame(&mut self) -> Option<String> {
        self.binary_frame().await.map(|frame| text(&frame[..frame.len() - 2]))
    }

    /// The next reply or push, with all its bytes.
    pub(crate) async fn binary_frame(&mut self) -> Option<Bytes> {
        loop {
            if let Some(end) = frame_end(&self.input, 0) {
                let bytes = self.input.split_to(end).freeze();
                let frame = text(&bytes[..end - 2]);
                if (frame.contains("NOQUORUM") || frame.contains("INDETERMINATE"))
                    && !self.may_lack_quorum.load(Ordering::Relaxed)
                {
                    let error = QuorumErrorReply {
                        node: self.node,
                        connected_at: self.connected_at,
                        at: Instant::now(),
                        text: frame,
                    };
                    self.quorum_errors.lock().unwrap().push(error);
                }
                return Some(bytes);
            }
            if self.socket.read_buf(&mut self.input).await.unwrap() == 0 {
                return None;
            }
        }
    }
}

/// Where the frame that begins at `start` ends, if it is complete.
fn frame_end(bytes: &[u8], start: usize) -> Option<usize> {
    let body = start + memchr::memchr(b'\n', &bytes[start..])? + 1;
    let after_elements = |count| (0..count).try_fold(body, |at, _| frame_end(bytes, at));
    match (bytes[start], text(&bytes[start + 1..body - 2]).parse::<usize>()) {
        (b'$' | b'=', Ok(length)) => Some(body + length + 2).filter(|&end| end <= bytes.len()),
        (b'*' | b'~' | b'>', Ok(count)) => after_elements(count),
        (b'%', Ok(pairs)) => after_elements(2 * pairs),
        _ => Some(body),
    }
}

fn words_of(command: &str) -> Vec<&str> {
    let mut words = Vec::new();
    for (number, part) in command.split('"').enumerate() {
        match number % 2 {
            0 => words.extend(part.split(' ').filter(|word| !word.is_empty())),
            _ => words.push(part),
        }
    }
    words
}

impl TestCluster {
    /// A new client of `node`. If that is down, the connection is closed.
    pub(crate) fn connect(&self, node: usize) -> Client {
        let socket = self.find(node).map_or_else(|| MemorySocket::pair().0, |node| node.instance.connect());
        Client {
            socket,
            input: BytesMut::new(),
            pushes: Vec::new(),
            node,
            connected_at: Instant::now(),
            quorum_errors: Arc::clone(&self.quorum_errors),
            may_lack_quorum: AtomicBool::new(false),
        }
    }

    /// Sends a pipeline on a new connection.
    pub(crate) async fn call_all(&self, node: usize, commands: &[impl AsRef<str>]) -> Vec<ClientReply> {
        self.connect(node).pipeline(commands).await.into_iter().map(ClientReply::of).collect()
    }

    /// Sends a command on a new connection.
    pub(crate) async fn call(&self, node: usize, command: &str) -> ClientReply {
        self.connect(node).call(command).await
    }

    pub(crate) async fn get(&self, node: usize, key: &str) -> ClientReply {
        self.call(node, &format!("GET {key}")).await.of_read()
    }

    /// FLUSHALL.
    pub(crate) async fn flush(&self, node: usize) -> ClientReply {
        self.call(node, "FLUSHALL").await.of_write()
    }

    /// FLUSHDB.
    pub(crate) async fn flush_database(&self, node: usize, database: u8) -> ClientReply {
        let mut client = self.connect(node);
        match client.call(&format!("SELECT {database}")).await {
            ClientReply::Value(_) => client.call("FLUSHDB").await.of_write(),
            refusal => ClientReply::NotWritten(format!("{refusal:?}")),
        }
    }
}
