//! Input that is read while its session cannot serve it, and the limits of all input that is not served yet.
//!
//! Many libraries send a whole pipeline before they read its first reply. If the node stopped reading while replies wait,
//! both sides would wait for ever. It keeps the requests and not their replies, so a client costs what it has sent.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::sync::Arc;

use bytes::{Buf, BufMut, BytesMut};
use ringkv_base::config::QUERY_BUFFER_BYTES_MIN;
use ringkv_command::Purpose;
use ringkv_command::{Client, ClientCharge, Server, SessionState, Statistics};

use super::admission::is_unauthenticated;
use super::buffers::READ_BYTES_MAX;

/// Bytes in the order of their arrival, in pieces that are freed one by one.
#[derive(Default)]
pub(super) struct ReadAhead {
    pieces: VecDeque<BytesMut>,
    bytes: usize,
}

impl ReadAhead {
    pub(super) fn len(&self) -> usize {
        self.bytes
    }

    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.bytes += bytes.len();
        match self.pieces.back_mut().filter(|last| last.len() + bytes.len() <= READ_BYTES_MAX) {
            Some(last) => last.extend_from_slice(bytes),
            None => self.pieces.push_back(bytes.into()),
        }
    }

    /// Moves the first bytes to the free room of `input`, as a read of the socket would. Returns how many.
    #[cold]
    pub(super) fn read(&mut self, input: &mut impl BufMut) -> usize {
        let Some(first) = self.pieces.front_mut() else { return 0 };
        let count = first.len().min(input.chunk_mut().len());
        input.put_slice(&first[..count]);
        first.advance(count);
        self.bytes -= count;
        self.pieces.pop_front_if(|first| first.is_empty());
        if self.pieces.is_empty() {
            self.pieces.shrink_to_fit();
        }
        count
    }
}

/// The limits of a client's *query buffer*: what it has sent and is not served yet, the commands after MULTI included.
#[derive(Clone, Copy)]
pub(super) struct InputLimits<'a> {
    pub(super) server: &'a Server,
    pub(super) client: &'a Arc<Client>,
    pub(super) state: &'a SessionState,
}

impl InputLimits<'_> {
    /// Checks a connection with so many `undecoded` bytes. `charge` counts its query buffer and the names that its state holds,
    /// and is set while these are large enough to count.
    #[inline]
    pub(super) fn check(self, undecoded: usize, charge: &mut Option<ClientCharge>) -> io::Result<()> {
        let waiting = undecoded + self.state.queued_bytes();
        let held = waiting + self.state.name_bytes();
        if held < ClientCharge::STEP_BYTES && charge.is_none() {
            Ok(())
        } else {
            self.check_large(waiting as u64, held, charge)
        }
    }

    /// Checks that the node has room for so many bytes that were read ahead. These cannot wait in the socket, so they get somewhat more.
    pub(super) fn check_room(self, bytes: usize) -> io::Result<()> {
        let memory = &self.server.replica.working_memory;
        if bytes as u64 > QUERY_BUFFER_BYTES_MIN
            && self.state.peer.is_none()
            && memory.buffered_bytes() / 5 * 4 > memory.room().capacity
        {
            return Err(io::Error::new(
                ErrorKind::QuotaExceeded,
                "its waiting requests do not fit into the working memory",
            ));
        }
        Ok(())
    }

    #[cold]
    fn check_large(self, waiting: u64, held: usize, charge: &mut Option<ClientCharge>) -> io::Result<()> {
        let Self { server: Server { runtime_config, statistics, .. }, client, state } = self;
        if held < ClientCharge::STEP_BYTES {
            *charge = None;
            self.server.clients.memory.input_turns.end(client.id);
        } else {
            let counted_by_node = state.subscription_bytes();
            let charge = charge.get_or_insert_with(|| client.account.charge(Purpose::Input, 0, 0));
            charge.resize(held - counted_by_node, counted_by_node);
        }
        if waiting <= QUERY_BUFFER_BYTES_MIN || state.peer.is_some() {
            return Ok(());
        }
        let (limit, name) = match is_unauthenticated(state) {
            true => (QUERY_BUFFER_BYTES_MIN, "the limit before AUTH"),
            false => (runtime_config.query_buffer_limit(), "client-query-buffer-limit"),
        };
        if waiting > limit {
            Statistics::add(&statistics.query_buffer_disconnections, 1);
            let reason = format!("its waiting requests exceed {name} ({limit} bytes)");
            return Err(io::Error::new(ErrorKind::QuotaExceeded, reason));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_keep_their_order_however_they_arrive_and_are_read() {
        let mut rng = fastrand::Rng::with_seed(1);
        let (mut ahead, mut sent, mut received) = (ReadAhead::default(), Vec::new(), Vec::new());
        for _ in 0..200 {
            let mut bytes = vec![0; rng.usize(1..=READ_BYTES_MAX)];
            rng.fill(&mut bytes);
            ahead.push(&bytes);
            sent.extend(bytes);
            assert!(ahead.read(&mut (&mut received).limit(rng.usize(1..=READ_BYTES_MAX))) > 0);
            assert_eq!(ahead.len(), sent.len() - received.len());
        }
        while ahead.read(&mut received) > 0 {}
        assert!(received == sent);
    }
}
