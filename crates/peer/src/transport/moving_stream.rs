//! The connection of a link, whose task may move to another thread. The socket is then watched by the runtime of that thread.

use std::io::{self, IoSlice};
use std::os::fd::AsFd;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::thread::{self, ThreadId};

use ringkv_base::tls::ClientStream;
use ringkv_base::util::threads::watch_here;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_util::either::Either;

use crate::MemorySocket;

/// TCP, TLS, or the connection of a simulation.
pub(super) type Stream = Either<TcpStream, Either<Box<ClientStream>, Box<MemorySocket>>>;

/// A handle of the socket for senders. It does not block.
pub(super) type SenderSocket = Box<dyn io::Write + Send>;

thread_local! {
    static THIS_THREAD: ThreadId = thread::current().id();
}

pub(super) struct MovingStream {
    stream: Stream,
    /// The thread that has used it last. The first one may not be the one that has connected.
    thread: Option<ThreadId>,
}

impl MovingStream {
    pub(super) fn new(stream: Stream) -> Self {
        Self { stream, thread: None }
    }

    /// `None` in a simulation.
    pub(super) fn socket(&mut self) -> Option<&mut TcpStream> {
        match &mut self.stream {
            Either::Left(socket) => Some(socket),
            Either::Right(Either::Left(stream)) => Some(stream.get_mut().0),
            Either::Right(Either::Right(_)) => None,
        }
    }

    /// A second handle of the socket, for any thread. `None` if the connection is encrypted, or the process has no file left to open.
    pub(super) fn plain_socket(&self) -> Option<SenderSocket> {
        match &self.stream {
            Either::Left(socket) => {
                Some(Box::new(std::net::TcpStream::from(socket.as_fd().try_clone_to_owned().ok()?)))
            }
            Either::Right(Either::Left(_)) => None,
            Either::Right(Either::Right(socket)) => Some(Box::new(socket.writer())),
        }
    }

    /// One task reads and writes, and polls both after a move. So no waker stays behind with the former runtime.
    fn here(&mut self) -> Pin<&mut Stream> {
        let here = Some(THIS_THREAD.with(|id| *id));
        if std::mem::replace(&mut self.thread, here) != here
            && let Some(socket) = self.socket()
        {
            watch_here(socket);
        }
        Pin::new(&mut self.stream)
    }
}

impl AsyncRead for MovingStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.here().poll_read(context, buffer)
    }
}

impl AsyncWrite for MovingStream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.here().poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.here().poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.here().poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.here().poll_shutdown(context)
    }
}
