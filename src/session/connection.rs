//! The socket of a session and its input buffer.
//!
//! An idle connection holds no buffer: it borrows one from its thread when bytes arrive, and returns it as soon as no
//! incomplete command is left in it.

use std::future::{Future, poll_fn};
use std::io::{self, ErrorKind};
use std::os::fd::AsFd;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use tokio::io::{Interest, Ready};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use crate::command::{KillToken, RuntimeConfig};

use super::buffers::{self, READ_BYTES_MAX};
use super::pending_output::PendingOutput;
use super::prefetch::disable_briefly;
use super::slow_reader::SlowReader;
use super::transport::Transport;

/// How long a connection that is being closed waits for the client to take its replies.
pub(super) const LINGER: Duration = Duration::from_secs(1);
/// Bytes per write. Each write costs a system call and wakes the receiver, so a value of 64 KB goes out in one.
const WRITE_BYTES_MAX: usize = 80 << 10;

/// The error for a client that does not take its replies.
const REPLIES_NOT_READ: &str = "it did not take its replies in time";

/// The result of waiting for input.
pub(super) enum Received {
    /// So many bytes were added to the input.
    Bytes(usize),
    /// The client has closed its side, perhaps in the middle of a command.
    End,
    /// The session was killed.
    Killed,
}

/// A socket with the bytes that were received and not yet decoded.
pub(super) struct Connection {
    transport: Transport,
    input: BytesMut,
    /// Whether a kill already wakes the session's task, wherever the task waits.
    kill_waker_registered: bool,
}

impl Connection {
    pub(super) fn new(transport: Transport) -> Self {
        Self { transport, input: BytesMut::new(), kill_waker_registered: false }
    }

    /// Registers the socket with the runtime of this thread. If that fails, the runtime of the previous thread keeps
    /// watching the socket, which costs a wake of this thread each time.
    pub(super) fn reregister(&mut self) {
        let here =
            || TcpStream::from_std(std::net::TcpStream::from(self.transport.socket().as_fd().try_clone_to_owned()?));
        match here() {
            Ok(socket) => *self.transport.socket_mut() = socket,
            Err(error) => tracing::debug!(%error, "a connection stays with the runtime that it comes from"),
        }
        self.kill_waker_registered = false;
    }

    /// Bytes that were received and not yet decoded.
    pub(super) fn input(&mut self) -> &mut BytesMut {
        &mut self.input
    }

    /// Waits for more bytes, or until `killed`. `kill_signal` is the same event as a future of the session's task. It
    /// is polled only once: the task stays registered, so later waits look at the flag alone.
    pub(super) async fn receive(
        &mut self,
        mut kill_signal: Pin<&mut impl Future<Output = ()>>,
        killed: &KillToken,
    ) -> io::Result<Received> {
        poll_fn(|context| {
            if self.input.capacity() == 0 {
                self.input = buffers::acquire_input();
            } else {
                buffers::make_room(&mut self.input);
            }
            let mut piece = (&mut self.input).limit(READ_BYTES_MAX);
            match self.transport.poll_read(context, &mut piece) {
                Poll::Ready(Ok(0)) => Poll::Ready(Ok(Received::End)),
                Poll::Ready(Ok(count)) => Poll::Ready(Ok(Received::Bytes(count))),
                Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
                Poll::Pending => {
                    if self.input.is_empty() {
                        buffers::release_input(std::mem::take(&mut self.input));
                    }
                    let is_killed = match std::mem::replace(&mut self.kill_waker_registered, true) {
                        true => killed.is_killed(),
                        false => kill_signal.as_mut().poll(context).is_ready(),
                    };
                    if is_killed { Poll::Ready(Ok(Received::Killed)) } else { Poll::Pending }
                }
            }
        })
        .await
    }

    /// Returns once the client has closed its side. What it has sent before stays unread.
    pub(super) async fn client_closed(&self) {
        while !self.transport.socket().ready(Interest::READABLE).await.is_ok_and(Ready::is_read_closed) {
            // There are unread bytes, which would be reported again at once.
            tokio::time::sleep(LINGER).await;
        }
    }

    /// Sends what the client takes at once, and returns how many bytes that was. An error shows up when the rest is
    /// sent.
    #[inline]
    pub(super) fn try_send(&self, out: &[u8]) -> usize {
        let piece = &out[..out.len().min(WRITE_BYTES_MAX)];
        match &self.transport {
            Transport::Plain(socket) if !piece.is_empty() => socket.try_write(piece).unwrap_or_default(),
            // Once bytes are encrypted, somebody has to wait until the socket has taken them.
            Transport::Plain(_) | Transport::Tls(_) => 0,
        }
    }

    /// Sends all `pieces` in order. While the client does not take them, it waits as long as `limits` allow, if there
    /// are any, but only briefly once `killed`.
    pub(super) async fn send(
        &mut self,
        pieces: &[&[u8]],
        limits: Option<&RuntimeConfig>,
        killed: &KillToken,
    ) -> io::Result<()> {
        let pending = PendingOutput::new(pieces);
        if pending.len() == 0 {
            return Ok(());
        }
        tokio::select! {
            // If the client takes everything at once, the other branch is not polled.
            biased;
            sent = self.send_within(pending, limits) => sent,
            () = linger_after(killed) => Err(io::Error::new(ErrorKind::TimedOut, "killed without reading its replies")),
        }
    }

    async fn send_within(&mut self, mut pending: PendingOutput<'_>, limits: Option<&RuntimeConfig>) -> io::Result<()> {
        let mut slow_reader: Option<SlowReader> = None;
        loop {
            match self.transport.try_write(&pending.slices(WRITE_BYTES_MAX)) {
                Ok(0) if pending.len() > 0 => return Err(ErrorKind::WriteZero.into()),
                Ok(count) if count == pending.len() && !self.transport.has_unsent() => return Ok(()),
                Ok(count) => {
                    pending.advance(count);
                    if let Some(slow_reader) = &mut slow_reader {
                        slow_reader.progressed(Instant::now());
                    }
                    disable_briefly();
                    tokio::task::yield_now().await;
                    continue;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
            let Some(limits) = limits else {
                self.transport.socket().writable().await?;
                continue;
            };
            let now = Instant::now();
            let slow_reader = slow_reader.get_or_insert_with(|| SlowReader::new(now));
            let time_left = slow_reader.time_left(pending.len(), limits.output_limit(), limits.idle_timeout(), now);
            let time_left = time_left.ok_or_else(|| io::Error::new(ErrorKind::QuotaExceeded, REPLIES_NOT_READ))?;
            if let Ok(ready) = timeout(time_left, self.transport.socket().writable()).await {
                ready?;
            }
        }
    }

    /// Closes the connection so that the client gets the last reply. All that the client still sends within [`LINGER`]
    /// is read and dropped, since closing a socket with unread bytes would discard replies that the client has not read
    /// yet.
    pub(super) async fn close(&mut self) -> io::Result<()> {
        timeout(LINGER, self.transport.shutdown()).await??;
        let drain = async {
            loop {
                self.input.clear();
                match poll_fn(|context| self.transport.poll_read(context, &mut self.input)).await {
                    Ok(0) | Err(_) => return,
                    Ok(_) => {}
                }
            }
        };
        // After the timeout, what is still in flight is lost.
        let _ = tokio::time::timeout(LINGER, drain).await;
        Ok(())
    }
}

/// Ends [`LINGER`] after `killed`.
async fn linger_after(killed: &KillToken) {
    killed.killed().await;
    tokio::time::sleep(LINGER).await;
}
