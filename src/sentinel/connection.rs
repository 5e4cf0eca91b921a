//! One connection to the Sentinel port: TLS, requests, replies and events.
//!
//! There is one port for clients with and without TLS; the first byte tells them apart. Requests are few and small, so
//! each reply is sent before the next request is read, and a client that does not read only stalls itself.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use ringkv_base::codec::{DecodeLimits, RequestDecoder, reply};
use ringkv_base::config::SECRET_BYTES_MAX;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::codec::Decoder;

use super::guards::Guards;
use super::monitor::Monitor;
use super::session::Session;
use super::view::Endpoint;
use crate::session::ignore_disconnect;

/// The longest request: a password, or all channels of Redis Sentinel, with ample room.
const REQUEST_BYTES_MAX: usize = 8 << 10;
const _: () = assert!(2 * SECRET_BYTES_MAX <= REQUEST_BYTES_MAX);
const LIMITS: DecodeLimits = DecodeLimits {
    bulk_bytes_max: REQUEST_BYTES_MAX,
    arguments_max: 256,
    inline_bytes_max: REQUEST_BYTES_MAX,
    frame_bytes_max: REQUEST_BYTES_MAX,
};
/// The room that a read has at least.
const READ_BYTES: usize = 512;
/// The first byte of a TLS handshake, with which no request begins.
const TLS_HANDSHAKE: u8 = 0x16;
/// How long a client may take for its TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the input of a closed connection is still read: with unread bytes the client might lose the last reply.
const LINGER: Duration = Duration::from_secs(1);

/// Serves the client with the number `id` until it leaves.
pub(crate) async fn serve(monitor: Arc<Monitor>, socket: TcpStream, id: u64) -> io::Result<()> {
    let server = &monitor.server;
    let local = SocketAddr::new(socket.local_addr()?.ip(), server.port);
    let host = socket.peer_addr()?.ip().to_canonical();
    let session = |uses_tls| Session::new(&monitor, id, Endpoint { local, host, uses_tls });
    let mut first = [0];
    if let Some(tls) = &server.tls
        && socket.peek(&mut first).await? > 0
        && first == [TLS_HANDSHAKE]
    {
        return serve_stream(session(true), timeout(HANDSHAKE_TIMEOUT, tls.accept(socket)).await??).await;
    }
    serve_stream(session(false), socket).await
}

async fn serve_stream(mut session: Session<'_>, mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
    match Guards::of(&session.monitor.server).refusal(session.origin) {
        Some(refusal) => reply::error(&mut session.out, refusal),
        None => serve_requests(&mut session, &mut stream).await?,
    }
    stream.write_all(&session.out).await?;
    stream.shutdown().await?;
    timeout(LINGER, tokio::io::copy(&mut stream, &mut tokio::io::sink())).await?.map(drop)
}

/// Returns when the connection is to be closed. The last reply may still be in the session.
async fn serve_requests(
    session: &mut Session<'_>,
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
) -> io::Result<()> {
    let (mut decoder, mut input, mut views) =
        (RequestDecoder::new(LIMITS), BytesMut::new(), session.monitor.subscribe());
    loop {
        match decoder.decode(&mut input) {
            Ok(Some(requests)) => {
                let words: Vec<&[u8]> = requests.first().args().collect();
                if session.serve(words[0], &words[1..]).is_break() {
                    return Ok(());
                }
            }
            Ok(None) => {
                input.reserve(READ_BYTES);
                tokio::select! {
                    biased;
                    Ok(()) = views.changed() => session.announce(),
                    read = stream.read_buf(&mut input) => if read? == 0 { return Ok(()) },
                }
            }
            Err(error) => {
                reply::error(&mut session.out, &format!("ERR Protocol error: {error}"));
                return Ok(());
            }
        }
        stream.write_all(&std::mem::take(&mut session.out)).await.or_else(ignore_disconnect)?;
        stream.flush().await.or_else(ignore_disconnect)?;
    }
}
