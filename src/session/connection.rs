//! The socket of a session and its input buffer.
//!
//! An idle connection holds no buffer: it borrows one from its thread when bytes arrive, and returns it as soon as no
//! incomplete command is left in it.

use std::future::{Future, poll_fn};
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use ringkv_command::{ClientCharge, KillToken, RuntimeConfig};
use tokio::time::{Instant, timeout};

use super::buffers::{self, READ_BYTES_MAX};
use super::disconnect::ignore_disconnect;
use super::pending_output::PendingOutput;
use super::prefetch::disable_briefly;
use super::read_ahead::{InputLimits, ReadAhead};
use super::slow_reader::SlowReader;
use super::transport::Transport;

/// How long a connection that is being closed waits for the client to take its replies.
pub(super) const LINGER: Duration = Duration::from_secs(1);
/// Bytes per write. Each write costs a system call and wakes the receiver, so a value of 64 KB goes out in one.
const WRITE_BYTES_MAX: usize = 80 << 10;
/// After so many reads for a blocked client, other sessions run first.
const READS_PER_TURN: usize = 4;

/// The error for a client that does not take its replies.
pub(super) const REPLIES_NOT_READ: &str = "it did not take its replies in time";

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
    /// Where `input` ended when it was taken from the pool.
    acquired_end: usize,
    /// What has arrived behind `input` while the session could not serve it.
    read_ahead: ReadAhead,
    /// Set if the last check has found so much input that it counts toward the limits of the node.
    input_charge: Option<ClientCharge>,
    /// Whether a kill already wakes the session's task, wherever the task waits.
    kill_waker_registered: bool,
}

impl Connection {
    pub(super) fn new(transport: Transport) -> Self {
        Self {
            transport,
            input: BytesMut::new(),
            acquired_end: 0,
            read_ahead: ReadAhead::default(),
            input_charge: None,
            kill_waker_registered: false,
        }
    }

    /// Registers the socket with the runtime of this thread.
    pub(super) fn reregister(&mut self) {
        self.kill_waker_registered = false;
        if let Some(socket) = self.transport.socket_mut() {
            ringkv_base::util::threads::watch_here(socket);
        }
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
                self.acquired_end = buffers::end_of(&self.input);
            } else {
                buffers::make_room(&mut self.input);
            }
            let mut piece = (&mut self.input).limit(READ_BYTES_MAX);
            if self.read_ahead.len() > 0 {
                return Poll::Ready(Ok(Received::Bytes(self.read_ahead.read(&mut piece))));
            }
            match self.transport.poll_read(context, &mut piece) {
                Poll::Ready(Ok(0)) => Poll::Ready(Ok(Received::End)),
                Poll::Ready(Ok(count)) => Poll::Ready(Ok(Received::Bytes(count))),
                Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
                Poll::Pending => {
                    if self.input.is_empty() {
                        buffers::release_input(std::mem::take(&mut self.input), self.acquired_end);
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

    /// Fails if the client has sent more than may wait to be served.
    #[inline]
    pub(super) fn check_input(&mut self, limits: InputLimits<'_>) -> io::Result<()> {
        limits.check(self.input.len() + self.read_ahead.len(), &mut self.input_charge)
    }

    /// Whether the last check has found so much input that it counts.
    #[inline]
    pub(super) fn has_counted_input(&self) -> bool {
        self.input_charge.is_some()
    }

    /// How much has arrived of the next request; `None` if more has been read ahead.
    pub(super) fn incomplete_bytes(&self) -> Option<usize> {
        (self.read_ahead.len() == 0).then(|| self.input.len())
    }

    /// Frees the input of a connection that is about to be closed.
    pub(super) fn drop_input(&mut self) {
        self.input = buffers::acquire_input();
        self.input_charge = None;
    }

    /// Keeps what has arrived for [`Self::receive`]. Returns how many bytes that is: none if the client has closed its side.
    fn poll_read_ahead(&mut self, context: &mut Context<'_>, limits: InputLimits<'_>) -> Poll<io::Result<usize>> {
        let mut buffer = buffers::acquire_input();
        let acquired_end = buffers::end_of(&buffer);
        let read = self.transport.poll_read(context, &mut (&mut buffer).limit(READ_BYTES_MAX));
        if !buffer.is_empty() {
            self.read_ahead.push(&buffer);
        }
        buffers::release_input(buffer, acquired_end);
        self.check_input(limits)?;
        limits.check_room(self.read_ahead.len())?;
        read.map(|read| read.or_else(ignore_disconnect))
    }

    /// Reads ahead until the client has closed its side.
    pub(super) fn poll_closed(&mut self, context: &mut Context<'_>, limits: InputLimits<'_>) -> Poll<io::Result<()>> {
        for _ in 0..READS_PER_TURN {
            if ready!(self.poll_read_ahead(context, limits))? == 0 {
                return Poll::Ready(Ok(()));
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }

    /// Sends what the client takes at once, and returns how many bytes that was. An error shows up when the rest is
    /// sent.
    #[inline]
    pub(super) fn try_send(&self, out: &[u8]) -> usize {
        let piece = &out[..out.len().min(WRITE_BYTES_MAX)];
        match &self.transport {
            Transport::Plain(socket) if !piece.is_empty() => socket.try_write(piece).unwrap_or_default(),
            // Once bytes are encrypted, somebody has to wait until the socket has taken them.
            Transport::Plain(_) | Transport::Tls(_) | Transport::Memory(_) => 0,
        }
    }

    /// Sends all `pieces` in order. While the client does not take them, it waits as long as `limits` allow, if there
    /// are any, but only briefly once `killed`. With `input_limits` it reads ahead meanwhile.
    pub(super) async fn send(
        &mut self,
        pieces: &[&[u8]],
        limits: Option<&RuntimeConfig>,
        input_limits: Option<InputLimits<'_>>,
        killed: &KillToken,
    ) -> io::Result<()> {
        let pending = PendingOutput::new(pieces);
        if pending.len() == 0 {
            return Ok(());
        }
        tokio::select! {
            // If the client takes everything at once, the other branch is not polled.
            biased;
            sent = self.send_within(pending, limits, input_limits) => sent,
            () = linger_after(killed, input_limits) => Err(io::Error::new(ErrorKind::TimedOut, "killed without reading its replies")),
        }
    }

    async fn send_within(
        &mut self,
        mut pending: PendingOutput<'_>,
        limits: Option<&RuntimeConfig>,
        mut input_limits: Option<InputLimits<'_>>,
    ) -> io::Result<()> {
        let mut slow_reader: Option<SlowReader> = None;
        let progress = input_limits.map(|limits| &limits.client.progress);
        loop {
            let written = self.transport.try_write(&pending.slices(WRITE_BYTES_MAX));
            if let Some(progress) = progress.filter(|_| slow_reader.is_some() || written.is_err()) {
                progress.note_write(written.is_ok());
            }
            match written {
                Ok(0) if pending.len() > 0 => return Err(ErrorKind::WriteZero.into()),
                Ok(count) if count == pending.len() && !self.transport.has_unsent() => return Ok(()),
                Ok(count) => {
                    pending.advance(count);
                    if let Some(slow_reader) = &mut slow_reader {
                        slow_reader.progressed(Instant::now());
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    let now = Instant::now();
                    let slow_reader = slow_reader.get_or_insert_with(|| SlowReader::new(now));
                    let time_left = limits.map_or(Some(Duration::MAX), |limits| {
                        slow_reader.time_left(pending.len(), limits.output_limit(), limits.idle_timeout(), now)
                    });
                    let time_left =
                        time_left.ok_or_else(|| io::Error::new(ErrorKind::QuotaExceeded, REPLIES_NOT_READ))?;
                    let pause = slow_reader.pause_before_reading(self.read_ahead.len(), now);
                    let reads = input_limits.filter(|limits| pause.is_none() && !limits.client.kill_token.is_killed());
                    match self.wait_to_write(time_left.min(pause.unwrap_or(time_left)), reads).await? {
                        None => continue,
                        Some(0) => input_limits = None,
                        Some(_) => slow_reader.sent(Instant::now()),
                    }
                }
                Err(error) => return Err(error),
            }
            disable_briefly();
            tokio::task::yield_now().await;
        }
    }

    /// Waits until the socket takes more, for `time` at most. With `limits` it also ends after one read, and returns its size.
    async fn wait_to_write(&mut self, time: Duration, limits: Option<InputLimits<'_>>) -> io::Result<Option<usize>> {
        let event = poll_fn(|context| match (self.transport.poll_write_ready(context), limits) {
            (Poll::Pending, Some(limits)) => self.poll_read_ahead(context, limits).map_ok(Some),
            (writable, _) => writable.map_ok(|()| None),
        });
        timeout(time, event).await.unwrap_or(Ok(None))
    }

    /// Closes the connection so that the client gets the last reply. All that the client still sends within [`LINGER`]
    /// is read and dropped, since closing a socket with unread bytes would discard replies that the client has not read
    /// yet.
    pub(super) async fn close(&mut self) -> io::Result<()> {
        self.read_ahead = ReadAhead::default();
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

/// Ends [`LINGER`] after `killed`, or at once if the client was killed for its memory.
async fn linger_after(killed: &KillToken, limits: Option<InputLimits<'_>>) {
    killed.killed().await;
    if !limits.is_some_and(|limits| limits.client.account.is_evicted()) {
        tokio::time::sleep(LINGER).await;
    }
}
