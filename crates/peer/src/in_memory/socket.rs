//! A connection within one process. A write never waits, and each read returns all that has been written so far.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;

/// The writes that may be unread. A further one fails.
const WRITES_MAX: usize = 1 << 20;

/// One end of a connection.
#[derive(Debug)]
pub struct MemorySocket {
    /// `None` once this end has been shut down.
    outgoing: Option<mpsc::Sender<BytesMut>>,
    incoming: mpsc::Receiver<BytesMut>,
    /// What the last read had no room for.
    unread: BytesMut,
}

impl MemorySocket {
    /// Both ends of a new connection.
    #[must_use]
    pub fn pair() -> (Self, Self) {
        let end = |outgoing, incoming| Self { outgoing: Some(outgoing), incoming, unread: BytesMut::new() };
        let (to_first, at_first) = mpsc::channel(WRITES_MAX);
        let (to_second, at_second) = mpsc::channel(WRITES_MAX);
        (end(to_second, at_first), end(to_first, at_second))
    }

    /// Writes all of `bytes`, and returns their number.
    ///
    /// # Errors
    /// If this end was shut down, or the other one is gone or reads nothing.
    pub fn send(&self, bytes: &[u8]) -> io::Result<usize> {
        send(self.outgoing.as_ref(), &[IoSlice::new(bytes)])
    }

    /// A second handle for writing. The other end reads on until that is dropped, too.
    pub(crate) fn writer(&self) -> impl io::Write + Send + use<> {
        Writer(self.outgoing.clone())
    }

    pub(super) fn shut_down(&mut self) {
        self.outgoing = None;
    }

    /// Reads the bytes of one write; `None` once the other end is closed. It must not be mixed with other reads.
    pub(super) async fn next_write(&mut self) -> Option<BytesMut> {
        self.incoming.recv().await
    }
}

fn send(outgoing: Option<&mpsc::Sender<BytesMut>>, parts: &[IoSlice<'_>]) -> io::Result<usize> {
    let count = parts.iter().map(|part| part.len()).sum();
    let mut bytes = BytesMut::with_capacity(count);
    for part in parts {
        bytes.extend_from_slice(part);
    }
    outgoing.ok_or(ErrorKind::BrokenPipe)?.try_send(bytes).map_err(|_| ErrorKind::BrokenPipe)?;
    Ok(count)
}

struct Writer(Option<mpsc::Sender<BytesMut>>);

impl io::Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        send(self.0.as_ref(), parts)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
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
            buffer.put_slice(&self.unread[..count]);
            self.unread.advance(count);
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

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Poll::Ready(send(self.outgoing.as_ref(), parts))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.shut_down();
        Poll::Ready(Ok(()))
    }
}
