//! A connection within one process. A write never waits, and each read returns all that has been written so far.

use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;

/// The writes that may be unread. A further one fails.
pub(super) const WRITES_MAX: usize = 1 << 20;

/// One end of a connection.
#[derive(Debug)]
pub struct MemorySocket {
    /// `None` once this end has been shut down.
    outgoing: Option<mpsc::Sender<Bytes>>,
    incoming: mpsc::Receiver<Bytes>,
    /// What the last read had no room for.
    unread: Bytes,
}

impl MemorySocket {
    /// Both ends of a new connection.
    #[must_use]
    pub fn pair() -> (Self, Self) {
        let end = |outgoing, incoming| Self { outgoing: Some(outgoing), incoming, unread: Bytes::new() };
        let (to_first, at_first) = mpsc::channel(WRITES_MAX);
        let (to_second, at_second) = mpsc::channel(WRITES_MAX);
        (end(to_second, at_first), end(to_first, at_second))
    }

    /// Writes all of `bytes`, and returns their number.
    ///
    /// # Errors
    /// If this end was shut down, or the other one is gone or reads nothing.
    pub fn send(&self, bytes: &[u8]) -> io::Result<usize> {
        let outgoing = self.outgoing.as_ref().ok_or(ErrorKind::BrokenPipe)?;
        outgoing.try_send(Bytes::copy_from_slice(bytes)).map_err(|_| ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    /// Takes away the half that writes. The other end reads on until that is dropped.
    pub(super) fn take_writer(&mut self) -> Option<mpsc::Sender<Bytes>> {
        self.outgoing.take()
    }
}

impl AsyncRead for MemorySocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.unread.is_empty() {
            let Some(bytes) = ready!(self.incoming.poll_recv(context)) else { return Poll::Ready(Ok(())) };
            self.unread = bytes;
        }
        while !self.unread.is_empty() && buffer.remaining() > 0 {
            let count = self.unread.len().min(buffer.remaining());
            buffer.put_slice(&self.unread.split_to(count));
            if self.unread.is_empty() {
                self.unread = self.incoming.try_recv().unwrap_or_default();
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for MemorySocket {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Poll::Ready(self.send(bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.outgoing = None;
        Poll::Ready(Ok(()))
    }
}
