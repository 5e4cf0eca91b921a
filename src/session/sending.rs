//! Sends the replies of a batch, with the large values that belong between their bytes.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::pin::pin;
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use ringkv_base::config::QuorumErrors;
use ringkv_base::memory::working::STALL_TIME;
use ringkv_base::value::pieces::PIECE_BYTES;
use ringkv_command::{KillToken, LargeContent, LargeValue, Pieces, Purpose, ReplyMode, Server, Statistics, ValueHold};
use smallvec::SmallVec;
use tokio::time::{Instant, timeout_at};

use super::connection::REPLIES_NOT_READ;
use super::disconnect::ignore_disconnect;
use super::slow_reader::SlowReader;
use super::{Session, buffers};

/// How often a slow reader's values are compared with the store. Most replies are sent before the first time.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
const OLD_VALUES_TOO_LARGE: &str =
    "it reads so slowly that the old values in its replies do not fit into the working memory";

impl Session {
    /// Sends the replies of the batch, unless the client has switched them off. Mostly the socket takes them at once.
    #[inline]
    pub(super) async fn send_replies(&mut self, killed: &KillToken) -> io::Result<()> {
        let mut out = std::mem::take(&mut self.batch.out);
        let large = self.batch.take_large();
        let wants_replies = self.wants_replies();
        // CLIENT REPLY SKIP ends once its command is complete.
        if self.state.reply_mode == ReplyMode::Skipping && self.resume_at.is_none() {
            self.state.reply_mode = ReplyMode::On;
        }
        let mut sent = Ok(());
        if wants_replies && !self.held.is_empty() {
            sent = Box::pin(self.hold(&out, large, killed)).await;
        } else if wants_replies {
            let taken = if large.is_empty() { self.connection.try_send(&out) } else { 0 };
            Statistics::add(&self.server.statistics.output_bytes, taken);
            if taken < out.len() || !large.is_empty() {
                buffers::trim_output(&mut out);
                sent = Box::pin(self.send(&out, taken, large, killed)).await;
                // The requests of a client that has left are still served. A peer that closes its link gives them up.
                if self.state.peer.is_none() {
                    sent = sent.or_else(ignore_disconnect);
                }
            }
        }
        buffers::release_output(out);
        sent
    }

    /// Whether the client wants the replies of the batch that has ended (CLIENT REPLY).
    fn wants_replies(&self) -> bool {
        matches!(self.state.reply_mode, ReplyMode::On | ReplyMode::SkipNext)
    }

    /// Whether the connection is to be closed in place of a NOQUORUM or INDETERMINATE among the batch's replies. If
    /// so, only the replies before that error are left.
    #[inline]
    pub(super) fn closes_for_quorum_error(&mut self) -> bool {
        self.batch.take_quorum_error().is_some_and(|at| self.closes_at(at))
    }

    #[cold]
    fn closes_at(&mut self, error_at: usize) -> bool {
        let choice = self.state.quorum_errors.unwrap_or_else(|| self.server.runtime_config.quorum_errors());
        if choice == QuorumErrors::Reply || !self.wants_replies() {
            return false;
        }
        tracing::debug!(client = self.client.id, address = %self.client.address, "closing for lack of a quorum");
        self.batch.truncate(error_at);
        // The error may be an element of a long MGET, and a message must not take its place.
        ringkv_command::unsubscribe_from_all(&self.server, &self.client, &mut self.state);
        true
    }

    /// Sends `out` without its first `taken` bytes, with the `large` values at their places.
    pub(super) async fn send(
        &mut self,
        out: &[u8],
        taken: usize,
        large: Vec<LargeValue>,
        killed: &KillToken,
    ) -> io::Result<()> {
        let holds: VecDeque<_> = large.iter().map(|large| large.hold(&self.client)).collect();
        let _charge = self.client.account.charge(Purpose::Output, out.len(), 0);
        if large.iter().any(|large| large.pieces().is_some()) {
            return Box::pin(self.send_in_pieces(out, large, holds, killed)).await;
        }
        self.send_with_strings(out, taken, &large, killed).await
    }

    /// Sends `out` from byte `from` on, with the large `strings` at their places.
    async fn send_with_strings(
        &mut self,
        out: &[u8],
        mut from: usize,
        strings: &[LargeValue],
        killed: &KillToken,
    ) -> io::Result<()> {
        let mut slices = SmallVec::<[&[u8]; 3]>::new();
        for string in strings {
            slices.push(&out[from..string.at]);
            slices.extend(string.parts());
            from = string.at;
        }
        slices.push(&out[from..]);
        Statistics::add(&self.server.statistics.output_bytes, slices.iter().map(|slice| slice.len()).sum());
        self.send_within_limits(&slices, killed).await
    }

    /// Sends replies of which some are made piece by piece. Other clients are served between the pieces.
    async fn send_in_pieces(
        &mut self,
        out: &[u8],
        large: Vec<LargeValue>,
        holds: VecDeque<Vec<ValueHold>>,
        killed: &KillToken,
    ) -> io::Result<()> {
        let server = Arc::clone(&self.server);
        let unsent_bytes = large.iter().filter_map(LargeValue::pieces).map(Pieces::held_bytes).sum();
        let mut limits = StreamLimits::new(&server, unsent_bytes, holds);
        // It gathers short replies, so that they do not take a system call each.
        let mut buffer = Vec::with_capacity(2 * PIECE_BYTES);
        let mut from = 0;
        // Each value is freed as soon as it is sent.
        for mut value in large {
            let at = value.at;
            if value.pieces().is_none() || at - from > PIECE_BYTES {
                limits.enforce(self.send_with_strings(&buffer, 0, &[], killed)).await?;
                buffer.clear();
                limits.enforce(self.send_with_strings(&out[..at], from, slice::from_ref(&value), killed)).await?;
            } else {
                buffer.extend_from_slice(&out[from..at]);
            }
            from = at;
            while let LargeContent::Pieces(pieces) = &mut value.content
                && pieces.append(&server, &mut buffer).await?
            {
                if buffer.len() < PIECE_BYTES {
                    continue;
                }
                limits.enforce(self.send_with_strings(&buffer, 0, &[], killed)).await?;
                limits.unsent_bytes = limits.unsent_bytes.saturating_sub(buffer.len());
                buffer.clear();
                if killed.is_killed() && !self.may_go_on() {
                    return Err(io::Error::new(ErrorKind::ConnectionAborted, "killed before it has read its replies"));
                }
                tokio::task::yield_now().await;
            }
            limits.holds.pop_front();
        }
        self.send_with_strings(&buffer, 0, &[], killed).await?;
        self.send_with_strings(out, from, &[], killed).await
    }
}

/// The limits for a client that reads streamed replies. The socket knows of only one piece, so it cannot apply them.
struct StreamLimits<'a> {
    server: &'a Server,
    checked_at: Instant,
    /// About the size of the pieces that are not sent. They count toward `client-output-buffer-limit`.
    unsent_bytes: usize,
    reader: SlowReader,
    /// For each large value that is not sent yet, what it keeps.
    holds: VecDeque<Vec<ValueHold>>,
    /// Since when the old values among these have not fitted into the working memory.
    short_since: Option<Instant>,
}

impl<'a> StreamLimits<'a> {
    fn new(server: &'a Server, unsent_bytes: usize, holds: VecDeque<Vec<ValueHold>>) -> Self {
        let now = Instant::now();
        Self { server, checked_at: now, unsent_bytes, reader: SlowReader::new(now), holds, short_since: None }
    }

    /// Waits for `sending`, unless the client exceeds a limit.
    async fn enforce(&mut self, sending: impl Future<Output = io::Result<()>>) -> io::Result<()> {
        let mut sending = pin!(sending);
        loop {
            if self.checked_at.elapsed() >= CHECK_INTERVAL {
                self.check()?;
            }
            if let Ok(sent) = timeout_at(self.checked_at + CHECK_INTERVAL, &mut sending).await {
                return sent;
            }
        }
    }

    fn check(&mut self) -> io::Result<()> {
        let replica = &self.server.replica;
        let count = |hold: &ValueHold| hold.count_old_memory(&replica.store, replica.wall.now());
        let old_bytes: usize = self.holds.iter().flatten().map(count).sum();
        let now = Instant::now();
        self.checked_at = now;
        let is_short = old_bytes > PIECE_BYTES && self.server.node.memory.is_short();
        self.short_since = is_short.then(|| self.short_since.unwrap_or(now));
        if self.short_since.is_some_and(|since| now - since >= STALL_TIME) {
            return Err(io::Error::new(ErrorKind::QuotaExceeded, OLD_VALUES_TOO_LARGE));
        }
        let output_limit = self.server.runtime_config.output_limit();
        if self.reader.time_left(self.unsent_bytes, output_limit, None, now).is_none() {
            return Err(io::Error::new(ErrorKind::QuotaExceeded, REPLIES_NOT_READ));
        }
        Ok(())
    }
}
