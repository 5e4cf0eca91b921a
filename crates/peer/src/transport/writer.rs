//! Writes the queued messages of a link.
//!
//! The link's task waits while further messages join, and writes them all at once. A sender that has already gathered its requests
//! writes them itself, which saves waking that task. It leaves to the task what the socket does not take, and all of TLS.

use std::convert::Infallible;
use std::io::{IoSlice, Write};

use bytes::Buf;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::time::sleep;

use super::link::{IO_BYTES_MAX, Link};
use super::moving_stream::SenderSocket;
use super::pipeline::{Pipeline, Wake};
use super::redial::ConnectionEnd;
use super::write_buffer::WriteBuffer;
use crate::messages::message::WAIT_FOR_NEXT_MAX;
use crate::{PeerRequest, Watermark};

/// How many times the task yields to other tasks while they still add messages.
const COALESCE_ROUNDS_MAX: usize = 3;
/// A sender writes so many segments at most: a watermark, and the messages behind it.
const SENDER_SEGMENTS_MAX: usize = 4;

/// The right to write to a connection. Only its holder takes bytes from the queue, so they keep their order across threads.
#[derive(Default)]
pub(super) struct Writer {
    /// Bytes that were taken from the queue, and are not written yet.
    buffer: WriteBuffer,
    /// The watermark that was last written, and the encoded request with it.
    watermark: Option<Watermark>,
    watermark_bytes: Vec<u8>,
    /// `None` if the connection is encrypted.
    socket: Option<SenderSocket>,
}

/// Takes the writer away from the senders when its connection ends.
struct OpenWriter<'a>(&'a Link);

impl Drop for OpenWriter<'_> {
    fn drop(&mut self) {
        self.0.idle_writer.lock().take();
    }
}

impl Writer {
    /// Takes all that is queued, behind the watermark if that has changed or is due.
    fn take_queued(&mut self, link: &Link) {
        let watermark = link.status_cell().node().watermark();
        link.with_pipeline(|pipeline| {
            let is_new = pipeline.queued_messages() > 0 && self.watermark != Some(watermark);
            let has_watermark = is_new || pipeline.watermark_due();
            if has_watermark && self.watermark.replace(watermark) != Some(watermark) {
                self.watermark_bytes.clear();
                PeerRequest::Watermark(watermark).encode(&mut self.watermark_bytes);
            }
            pipeline.take_queued(has_watermark.then_some(&self.watermark_bytes), &mut self.buffer);
        });
    }

    /// Writes what the socket takes at once. False if something is left to the link's task.
    fn try_write(&mut self, link: &Link) -> bool {
        if self.buffer.has_remaining() || self.socket.is_none() {
            return false;
        }
        self.take_queued(link);
        let Some(socket) = self.socket.as_mut().filter(|_| self.buffer.remaining() <= IO_BYTES_MAX) else {
            return false;
        };
        let mut segments = [IoSlice::new(&[]); SENDER_SEGMENTS_MAX];
        let count = self.buffer.chunks_vectored(&mut segments);
        // The task meets the same error when it writes, or the reader finds the connection closed.
        let Ok(written) = socket.write_vectored(&segments[..count]) else { return false };
        self.buffer.advance(written);
        link.with_pipeline(|pipeline| pipeline.wrote(written));
        !self.buffer.has_remaining()
    }

    /// Writes all of the buffer. Before each further piece, the tasks of the clients get their turn.
    async fn write_out(&mut self, link: &Link, socket: &mut (impl AsyncWrite + Unpin)) -> Result<(), String> {
        while self.buffer.has_remaining() {
            let written = match self.buffer.remaining() {
                ..=IO_BYTES_MAX => socket.write_buf(&mut self.buffer).await,
                _ => socket.write_buf(&mut (&mut self.buffer).take(IO_BYTES_MAX)).await,
            };
            match written.map_err(|error| error.to_string())? {
                0 => return Err("the socket takes no more".to_owned()),
                count => link.with_pipeline(|pipeline| pipeline.wrote(count)),
            }
            if self.buffer.has_remaining() {
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }
}

/// The part of the link's task: writes whenever it is woken, until the connection ends. `for_senders` is the same socket.
pub(super) async fn run(
    link: &Link,
    mut socket: impl AsyncWrite + Unpin,
    for_senders: Option<SenderSocket>,
) -> ConnectionEnd {
    let _open = OpenWriter(link);
    let mut writer = Writer { socket: for_senders, ..Writer::default() };
    loop {
        *link.idle_writer.lock() = Some(writer);
        link.writer_wakeup.notified().await;
        coalesce(link).await;
        writer = link.idle_writer.lock().take().expect("a sender only borrows the writer");
        let written = async {
            writer.write_out(link, &mut socket).await?;
            writer.take_queued(link);
            writer.write_out(link, &mut socket).await?;
            socket.flush().await.map_err(|error| error.to_string())
        };
        if let Err(reason) = written.await {
            return ConnectionEnd::Reset(reason);
        }
    }
}

/// Lets the sessions that are ready add their messages, and those that become ready meanwhile, as long as some do:
/// a write costs both nodes much more than a message in it. A single message waits for one yield only.
async fn coalesce(link: &Link) {
    let joinable_messages = || link.pipeline.lock().as_ref().and_then(Pipeline::joinable_messages);
    let mut queued = joinable_messages();
    for _ in 0..COALESCE_ROUNDS_MAX {
        if queued.is_none() {
            return;
        }
        tokio::task::yield_now().await;
        let before = std::mem::replace(&mut queued, joinable_messages());
        if queued == before || !link.can_piggyback() {
            return;
        }
    }
}

/// Sends what is queued without waiting for more: on this thread, unless the link's task has been woken for it.
pub(super) fn send_now(link: &Link) {
    if !link.pipeline.lock().as_mut().is_some_and(Pipeline::send_now) {
        return;
    }
    let is_written = link.idle_writer.lock().as_mut().is_some_and(|writer| writer.try_write(link));
    if !is_written {
        link.wake(Wake::Writer);
    }
}

/// Sends the messages that have waited for another one in vain.
pub(super) async fn send_overdue(link: &Link) -> Infallible {
    loop {
        link.timer_wakeup.notified().await;
        sleep(WAIT_FOR_NEXT_MAX).await;
        link.with_pipeline(Pipeline::end_wait_for_next);
        send_now(link);
    }
}
