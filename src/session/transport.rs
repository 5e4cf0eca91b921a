//! The socket of a session: plain, with TLS, or in memory. A plain socket pays one branch for each read and write.

use std::io::{self, ErrorKind, IoSlice, Write};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::BufMut;
use ringkv_base::tls::ServerStream;
use ringkv_peer::MemorySocket;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_util::io::poll_read_buf;

/// What the resident memory of a node grows by for each idle client, and in addition if that uses TLS.
const SESSION_BYTES: usize = 8 << 10;
const TLS_BYTES: usize = 11 << 10;

/// The socket of a session.
pub(super) enum Transport {
    Plain(TcpStream),
    Tls(Box<ServerStream>),
    Memory(Box<MemorySocket>),
}

impl Transport {
    /// About the memory of an idle connection, with its session.
    pub(super) fn idle_bytes(&self) -> usize {
        match self {
            Self::Plain(_) => SESSION_BYTES,
            Self::Tls(_) => SESSION_BYTES + TLS_BYTES,
            // Simulated nodes have limits that are far too small for real connections.
            Self::Memory(_) => 0,
        }
    }

    /// The socket of the system, if there is one.
    pub(super) fn socket_mut(&mut self) -> Option<&mut TcpStream> {
        match self {
            Self::Plain(socket) => Some(socket),
            Self::Tls(stream) => Some(stream.get_mut().0),
            Self::Memory(_) => None,
        }
    }

    /// Waits until [`Self::try_write`] may take more.
    pub(super) fn poll_write_ready(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket_mut().map_or(Poll::Ready(Ok(())), |socket| socket.poll_write_ready(context))
    }

    /// Appends what has arrived to `input`.
    #[inline]
    pub(super) fn poll_read(&mut self, context: &mut Context<'_>, input: &mut impl BufMut) -> Poll<io::Result<usize>> {
        match self {
            Self::Plain(socket) => poll_read_buf(Pin::new(socket), context, input),
            Self::Tls(stream) => poll_decrypt(stream, context, input),
            Self::Memory(socket) => poll_read_memory(socket, context, input),
        }
    }

    /// Takes as much of `slices` as possible without waiting. While [`Self::has_unsent`], it must be called again, if
    /// need be without any slices.
    pub(super) fn try_write(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match self {
            Self::Plain(socket) => socket.try_write_vectored(slices),
            Self::Memory(socket) => slices.iter().map(|slice| socket.send(slice)).sum(),
            Self::Tls(stream) => {
                try_flush(stream)?;
                let count = stream.get_mut().1.writer().write_vectored(slices)?;
                match try_flush(stream) {
                    Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
                    _ => Ok(count),
                }
            }
        }
    }

    /// Whether encrypted bytes wait for the socket: 64 KiB at most.
    pub(super) fn has_unsent(&self) -> bool {
        matches!(self, Self::Tls(stream) if stream.get_ref().1.wants_write())
    }

    /// Tells the client that nothing more is sent. With TLS this waits until the socket takes that message.
    pub(super) async fn shutdown(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(socket) => socket.shutdown().await,
            Self::Tls(stream) => stream.shutdown().await,
            Self::Memory(socket) => socket.shutdown().await,
        }
    }
}

#[inline(never)]
fn poll_decrypt(
    stream: &mut ServerStream,
    context: &mut Context<'_>,
    input: &mut impl BufMut,
) -> Poll<io::Result<usize>> {
    match poll_read_buf(Pin::new(stream), context, input) {
        // Most clients close without notice. A command that is cut short is never executed, so that does no harm.
        Poll::Ready(Err(error)) if error.kind() == ErrorKind::UnexpectedEof => Poll::Ready(Ok(0)),
        read => read,
    }
}

#[cold]
fn poll_read_memory(
    socket: &mut MemorySocket,
    context: &mut Context<'_>,
    input: &mut impl BufMut,
) -> Poll<io::Result<usize>> {
    poll_read_buf(Pin::new(socket), context, input)
}

fn try_flush(stream: &mut ServerStream) -> io::Result<()> {
    let (socket, connection) = stream.get_mut();
    while connection.wants_write() {
        if connection.write_tls(&mut NonBlocking(socket))? == 0 {
            return Err(ErrorKind::WriteZero.into());
        }
    }
    Ok(())
}

/// A writer that fails instead of waiting.
struct NonBlocking<'a>(&'a TcpStream);

impl Write for NonBlocking<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
