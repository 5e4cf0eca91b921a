//! A client inside the node: an ordinary session at the other end of a socket pair, for one HTTP request.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use bytes::BytesMut;
use ringkv_base::codec::{DecodeLimits, ProtocolError, ReplyDecoder, ReplyFrame, reply};
use ringkv_base::util::task;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;
use tokio_util::codec::Decoder;

use super::response::HttpError;
use super::{BODY_BYTES_MAX, Endpoints, READ_TIMEOUT, Service};
use crate::session;

/// The client's end of a session, which ends when this is dropped.
pub(super) struct LocalClient {
    stream: UnixStream,
    _permit: OwnedSemaphorePermit,
}

impl LocalClient {
    /// Starts a session that has the addresses of the HTTP connection.
    pub(super) async fn connect(service: &Service, endpoints: Endpoints) -> Result<Self, HttpError> {
        let busy = || HttpError::unavailable("too many HTTP requests are being served; try again");
        let permit = timeout(READ_TIMEOUT, Arc::clone(&service.sessions).acquire_owned()).await;
        let permit = permit.ok().and_then(Result::ok).ok_or_else(busy)?;
        let (stream, socket) = socket_pair().map_err(HttpError::internal)?;
        let (server, Endpoints { remote, local, .. }) = (&service.server, endpoints);
        let now = server.replica.wall.now();
        // The permits are the limit, so a node that has reached `maxclients` can still be monitored.
        let client = server.clients.connect(remote.to_string(), local.to_string(), now, usize::MAX, &service.stop);
        service.tasks.spawn(task::boxed(session::serve_local(Arc::clone(server), client.ok_or_else(busy)?, socket)));
        Ok(Self { stream, _permit: permit })
    }

    /// Runs a command. An error reply is returned as an error.
    pub(super) async fn call(&mut self, words: &[impl AsRef<[u8]>]) -> Result<ReplyFrame, HttpError> {
        let lost = |error: io::Error| {
            HttpError::unavailable(format_args!("the node closed the session before it replied: {error}"))
        };
        let mut request = Vec::new();
        reply::array(&mut request, words.len());
        for word in words {
            reply::bulk(&mut request, word.as_ref());
        }
        self.stream.write_all(&request).await.map_err(lost)?;
        let mut decoder = ReplyDecoder::new(DecodeLimits { bulk_bytes_max: BODY_BYTES_MAX, ..DecodeLimits::default() });
        let mut input = BytesMut::new();
        while self.stream.read_buf(&mut input).await.map_err(lost)? > 0 {
            match decoder.decode(&mut input) {
                Ok(None) => {}
                Ok(Some(ReplyFrame::Error(text))) => return Err(HttpError::from_reply(&text)),
                Ok(Some(frame)) => return Ok(frame),
                Err(ProtocolError::BulkLength) => {
                    let message =
                        format!("the value has more than {BODY_BYTES_MAX} bytes; read it with a Redis client");
                    return Err(HttpError::internal(message));
                }
                Err(error) => return Err(HttpError::internal(error)),
            }
        }
        Err(lost(io::ErrorKind::UnexpectedEof.into()))
    }

    /// The text of INFO with these sections.
    pub(super) async fn info(&mut self, sections: &[&str]) -> Result<String, HttpError> {
        match self.call(&[&["INFO"], sections].concat()).await? {
            ReplyFrame::Bulk(text) => Ok(String::from_utf8_lossy(&text).into_owned()),
            _ => Err(HttpError::internal("INFO did not reply with text")),
        }
    }
}

/// Two connected sockets. A session only reads, writes and shuts down its socket, which is the same for all stream
/// sockets. So its end is handed over as a `TcpStream`, and the path of every GET needs no case for it.
fn socket_pair() -> io::Result<(UnixStream, TcpStream)> {
    let (ours, theirs) = UnixStream::pair()?;
    Ok((ours, TcpStream::from_std(OwnedFd::from(theirs.into_std()?).into())?))
}
