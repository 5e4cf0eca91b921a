//! The end of a link at the peer: passes the messages that arrive to the peer's session, and divides its replies into messages.

use bytes::Bytes;
use ringkv_base::util::task;
use tokio::io::AsyncReadExt;
use tokio::sync::mpsc;

use super::socket::{MemorySocket, WRITES_MAX};
use crate::PeerReply;
use crate::transport::dial::Connection;
use crate::transport::redial::ConnectionEnd;

/// Identifies an exchange of one link, across all its connections.
pub(super) type ExchangeId = u64;

/// The replies to one message.
#[derive(Clone, Debug)]
pub(super) struct Replies {
    /// Without the reply to the watermark.
    pub(super) replies: Vec<PeerReply>,
    /// Why some are missing, if they are.
    pub(super) end: Option<ConnectionEnd>,
}

/// The way to the session of one connection. That ends when the connection and all its requests in transit have dropped this.
#[derive(Clone, Debug)]
pub(super) struct RemoteEnd {
    requests: mpsc::Sender<Bytes>,
    /// The messages that the session was given, each with the number of its requests.
    unanswered: mpsc::Sender<(ExchangeId, usize)>,
}

impl RemoteEnd {
    /// Takes over a connection after its handshake. `answered` is called with the replies to each message.
    pub(super) fn new(
        mut connection: Connection<MemorySocket>,
        answered: impl Fn(ExchangeId, Replies) + Send + 'static,
    ) -> Self {
        let requests = connection.stream.take_writer().expect("a handshake leaves its connection open");
        let (unanswered, mut messages) = mpsc::channel(WRITES_MAX);
        tokio::spawn(task::boxed(async move {
            while let Some((id, count)) = messages.recv().await {
                let mut replies = Vec::with_capacity(count);
                let end = read_replies(&mut connection, count, &mut replies).await.err();
                answered(id, Replies { replies, end });
            }
        }));
        Self { requests, unanswered }
    }

    /// Gives the session a watermark and `count` requests.
    pub(super) fn deliver(&self, id: ExchangeId, bytes: Bytes, count: usize) {
        if self.unanswered.try_send((id, count)).is_ok() {
            // If the session has ended, the reader of its replies reports that.
            drop(self.requests.try_send(bytes));
        }
    }
}

/// Skips the reply to a watermark, and adds the next `count` to `replies`.
async fn read_replies(
    connection: &mut Connection<MemorySocket>,
    count: usize,
    replies: &mut Vec<PeerReply>,
) -> Result<(), ConnectionEnd> {
    read_reply(connection).await?;
    for _ in 0..count {
        replies.push(read_reply(connection).await?);
    }
    Ok(())
}

async fn read_reply(
    Connection { stream, reader, .. }: &mut Connection<MemorySocket>,
) -> Result<PeerReply, ConnectionEnd> {
    loop {
        if let Some(reply) = reader.next().map_err(|error| ConnectionEnd::invalid(error.to_string()))? {
            return Ok(reply);
        }
        match stream.read_buf(reader.buffer()).await.map_err(|error| ConnectionEnd::Reset(error.to_string()))? {
            0 if reader.has_partial_reply() => {
                return Err(ConnectionEnd::Reset("closed by the peer within a reply".to_owned()));
            }
            0 => return Err(ConnectionEnd::Reset("closed by the peer".to_owned())),
            _ => {}
        }
    }
}
