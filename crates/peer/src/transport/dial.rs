//! Makes the connection of a link: TCP, TLS if it is configured, the proof of the secret, and the handshake.

use std::io;
use std::time::Duration;

use ringkv_base::codec::ReplyFrame;
use ringkv_base::tls::{ChannelBinding, channel_binding};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_util::either::Either;

use super::clock_probe::{ClockRequest, ClockSample};
use super::link_status::LinkStatusCell;
use super::moving_stream::Stream;
use crate::greeting::dialback::{DialbackAnswer, DialbackQuestion, KEY_FIELD};
use crate::greeting::secret_proof::Challenge;
use crate::messages::reply_reader::{ReadError, ReplyReader};
use crate::{HandshakeError, Hello, HelloReply, LinkOptions};

/// Why an attempt to connect failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectError {
    #[error("cannot connect: {0}")]
    Unreachable(io::Error),
    #[error("the TLS handshake failed: {0}")]
    Tls(io::Error),
    #[error("no welcome within {0:?}")]
    TimedOut(Duration),
    #[error("the connection broke before the welcome: {0}")]
    Broken(#[from] io::Error),
    #[error("{0}")]
    Handshake(#[from] HandshakeError),
    #[error("closed by the peer instead of an answer to the handshake")]
    Closed,
    #[error("instead of an answer to the handshake, {0}")]
    InvalidReply(#[from] ReadError),
}

impl ConnectError {
    /// Whether the peer's machine has said that nothing listens there.
    pub(super) fn is_refused(&self) -> bool {
        matches!(self, Self::Unreachable(error) if error.kind() == io::ErrorKind::ConnectionRefused)
    }
}

/// A connection to a peer, and what has arrived on it.
pub(super) struct Connection {
    pub(super) stream: Stream,
    pub(super) reader: ReplyReader,
    binding: Option<ChannelBinding>,
}

/// Connects to the peer of `link`. Each phase ends within `request_timeout`.
pub(super) async fn dial(
    link: &LinkStatusCell,
    options: &LinkOptions,
) -> Result<(Connection, HelloReply, ClockSample), ConnectError> {
    let (connection, frame, request) = greet(link, options).await?;
    let (hello_reply, clock) = accept_welcome(link, options, frame, request)?;
    Ok((connection, hello_reply, clock))
}

/// Proves the secret on a new connection, and sends the [`Hello`]. Returns the reply, and when it was asked for.
async fn greet(
    link: &LinkStatusCell,
    options: &LinkOptions,
) -> Result<(Connection, ReplyFrame, ClockRequest), ConnectError> {
    let timeout = options.timeout(link);
    let mut pending = link.node().pending_secret();
    let mut connection = loop {
        let mut connection = within(timeout, Connection::to_peer(link, options)).await?;
        match within(timeout, connection.prove_secret(link, pending.as_deref())).await {
            Err(ConnectError::Handshake(_)) if pending.is_some() => pending = None,
            proven => break proven.map(|()| connection)?,
        }
    };
    let mut hello = Vec::new();
    Hello { secret: None, ..link.node().hello() }.encode_with(&[[KEY_FIELD, &link.renew_dialback_key()]], &mut hello);
    let request = ClockRequest::start();
    let frame = within(timeout, connection.ask(&hello)).await?;
    Ok((connection, frame, request))
}

/// Passes the reply to the [`Hello`] to this node.
fn accept_welcome(
    link: &LinkStatusCell,
    options: &LinkOptions,
    frame: ReplyFrame,
    request: ClockRequest,
) -> Result<(HelloReply, ClockSample), ConnectError> {
    let changes = HelloReply::users_in(&frame);
    let hello_reply =
        HelloReply::from_frame(frame).inspect_err(|error| link.node().handshake_failed(link.peer(), error))?;
    let clock = request.finish(hello_reply.wall_clock, &options.clock);
    link.node().finish_handshake(link.peer(), &hello_reply)?;
    if let Some(users) = &options.users {
        users.merge(&changes).map_err(HandshakeError::Malformed)?;
    }
    Ok((hello_reply, clock))
}

/// Puts a question to the peer of `link`, on a connection of its own.
pub(super) async fn dial_back(
    link: &LinkStatusCell,
    options: &LinkOptions,
    question: &DialbackQuestion,
) -> Result<DialbackAnswer, ConnectError> {
    let reply = Connection::to_peer(link, options).await?.ask(&question.encode()).await?;
    Ok(DialbackAnswer::from_frame(&reply)?)
}

/// Sends one request to whoever listens at `address`, on a connection of its own.
///
/// # Errors
/// Why there is no reply within `timeout`.
pub async fn ask_at(
    address: &str,
    options: &LinkOptions,
    timeout: Duration,
    request: &[u8],
) -> Result<ReplyFrame, String> {
    let reply = async { Connection::open(address, options).await?.ask(request).await };
    within(timeout, reply).await.map_err(|error| error.to_string())
}

async fn within<T>(timeout: Duration, phase: impl Future<Output = Result<T, ConnectError>>) -> Result<T, ConnectError> {
    tokio::time::timeout(timeout, phase).await.map_err(|_| ConnectError::TimedOut(timeout))?
}

impl Connection {
    async fn to_peer(link: &LinkStatusCell, options: &LinkOptions) -> Result<Self, ConnectError> {
        let Some(endpoint) = &options.endpoint else { return Self::open(&link.address(), options).await };
        let socket = endpoint.connect(link.peer()).await.map_err(ConnectError::Unreachable)?;
        Ok(Self::new(Either::Right(Either::Right(Box::new(socket))), options))
    }

    async fn open(address: &str, options: &LinkOptions) -> Result<Self, ConnectError> {
        let socket = TcpStream::connect(address).await.map_err(ConnectError::Unreachable)?;
        socket.set_nodelay(true)?;
        let Some(connector) = options.tls.as_ref().and_then(|tls| tls.connector()) else {
            return Ok(Self::new(Either::Left(socket), options));
        };
        let stream = Box::pin(connector.connect(address, socket)).await.map_err(ConnectError::Tls)?;
        let binding = Some(channel_binding(stream.get_ref().1)?);
        Ok(Self { binding, ..Self::new(Either::Right(Either::Left(Box::new(stream))), options) })
    }

    fn new(stream: Stream, options: &LinkOptions) -> Self {
        Self { stream, reader: ReplyReader::new(options.limits), binding: None }
    }

    /// Exchanges the proofs of `pending`, or else of the secret in force if there is one.
    async fn prove_secret(&mut self, link: &LinkStatusCell, pending: Option<&[u8]>) -> Result<(), ConnectError> {
        let Hello { secret: Some(secret), cluster, .. } = link.node().hello() else { return Ok(()) };
        let (challenge, peer) = (Challenge::new(self.binding), link.node().name_of(link.peer()));
        let reply = self.ask(&challenge.request()).await?;
        let proof = challenge
            .prove(&reply, pending.unwrap_or(&secret), &cluster, &peer)
            .inspect_err(|error| link.node().handshake_failed(link.peer(), error))?;
        Ok(proof.verify(&self.ask(&proof.request()).await?)?)
    }

    async fn ask(&mut self, request: &[u8]) -> Result<ReplyFrame, ConnectError> {
        self.stream.write_all(request).await?;
        self.stream.flush().await?;
        loop {
            if let Some(frame) = self.reader.next_frame()? {
                return Ok(frame);
            }
            if self.stream.read_buf(self.reader.buffer()).await? == 0 {
                return Err(ConnectError::Closed);
            }
        }
    }
}
