//! Fetches the chunks of a snapshot. It has no time limit, and goes on where it was after a link has failed.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use ringkv_base::ring::NodeNumber;
use ringkv_base::value::{DecodeError, TreeDecoder, Value};
use ringkv_peer::{
    BacklogRequest, CHUNK_BYTES, Exchange, NodeCommunicator, PeerMessage, PeerReply, PeerRequest, SnapshotHeader,
    chunk_window,
};
use tokio::time::{Instant, sleep};

use crate::replica::LargeRecord;

/// The pause after a chunk got no reply, as a fraction of `request_timeout`.
const PAUSE_DIVISOR: u32 = 8;
/// After so many such pauses in a row, the source is given up.
const PAUSES_MAX: u32 = 4 * PAUSE_DIVISOR;

/// Why a large value has not arrived. Nothing was stored.
#[derive(Debug, thiserror::Error)]
pub(super) enum TransferError {
    #[error("the other replica does not reply")]
    Silent,
    #[error("the other replica does not have what was asked for")]
    Unavailable,
    #[error("the value changes faster than it can be copied")]
    Overtaken,
    #[error("there is no memory for the value")]
    NoMemory,
    #[error("the reply is malformed")]
    MalformedReply,
    #[error(transparent)]
    MalformedValue(#[from] DecodeError),
}

/// What has arrived of a snapshot.
pub(super) struct Download {
    pub(super) source: NodeNumber,
    pub(super) active_at: Instant,
    header: SnapshotHeader,
    /// The number of the chunks.
    received: usize,
    /// Their bytes, as far as they are not decoded.
    bytes: Vec<u8>,
    trees: Option<TreeDecoder>,
}

impl Download {
    /// Has `source` make a snapshot.
    pub(super) async fn begin(
        peers: &dyn NodeCommunicator,
        source: NodeNumber,
        key: &[u8],
    ) -> Result<Self, TransferError> {
        let reply = receive(send(peers, source, BacklogRequest::Snapshot(key))).await?;
        let header = SnapshotHeader::decode(&reply).ok_or(TransferError::MalformedReply)?;
        let mut bytes = Vec::new();
        if header.is_string {
            bytes.try_reserve_exact(header.bytes).map_err(|_| TransferError::NoMemory)?;
        }
        Ok(Self { source, active_at: Instant::now(), header, received: 0, bytes, trees: None })
    }

    /// The size of all chunks.
    pub(super) fn value_bytes(&self) -> usize {
        self.header.bytes
    }

    /// Fetches the remaining chunks. If the future is dropped, the next call goes on.
    pub(super) async fn complete(
        &mut self,
        peers: &dyn NodeCommunicator,
        key: &[u8],
        request_timeout: Duration,
    ) -> Result<(), TransferError> {
        let mut pauses = 0;
        loop {
            let before = self.received;
            let result = self.fetch_chunks(peers, key).await;
            pauses = if self.received > before { 1 } else { pauses + 1 };
            match result {
                Err(TransferError::Silent) if pauses <= PAUSES_MAX => sleep(request_timeout / PAUSE_DIVISOR).await,
                result => return result,
            }
        }
    }

    async fn fetch_chunks(&mut self, peers: &dyn NodeCommunicator, key: &[u8]) -> Result<(), TransferError> {
        let count = self.header.bytes.div_ceil(CHUNK_BYTES);
        let mut window = chunk_window();
        let mut in_flight = VecDeque::new();
        loop {
            let received = self.received;
            for number in received + in_flight.len()..count.min(received + window.size()) {
                let request = BacklogRequest::Chunk { key, version: self.header.version, number, received };
                in_flight.push_back((Instant::now(), send(peers, self.source, request)));
            }
            let Some((sent_at, exchange)) = in_flight.pop_front() else { return Ok(()) };
            let chunk = receive(exchange).await?;
            self.active_at = Instant::now();
            window.note_reply(self.active_at - sent_at);
            self.push(&chunk)?;
            // The next chunks may be here already, and clients must not wait until all are decoded.
            tokio::task::yield_now().await;
        }
    }

    fn push(&mut self, chunk: &[u8]) -> Result<(), TransferError> {
        if chunk.len() != CHUNK_BYTES.min(self.header.bytes - self.received * CHUNK_BYTES) {
            return Err(TransferError::MalformedReply);
        }
        // A flat collection has a single chunk.
        if self.received == 0 && !self.header.is_string && chunk.len() < self.header.bytes {
            self.trees = Some(TreeDecoder::new(chunk)?);
        }
        self.received += 1;
        self.bytes.extend_from_slice(chunk);
        if let Some(decoder) = &mut self.trees {
            decoder.advance(&self.bytes)?;
            decoder.discard_decoded(&mut self.bytes);
        }
        Ok(())
    }

    /// The record, once all chunks are here.
    pub(super) fn finish(self) -> Result<LargeRecord, DecodeError> {
        let SnapshotHeader { version, expires_at, is_string, .. } = self.header;
        let value = match self.trees {
            Some(decoder) => decoder.finish(&self.bytes)?,
            None if is_string => self.bytes.into(),
            None => Value::decode_collection(self.bytes.into())?,
        };
        Ok(LargeRecord { version, expires_at, value })
    }
}

pub(super) fn send(peers: &dyn NodeCommunicator, to: NodeNumber, request: BacklogRequest<'_>) -> Exchange {
    let message = PeerMessage::from(PeerRequest::Backlog(request));
    peers.exchange(to, message)
}

pub(super) async fn receive(exchange: Exchange) -> Result<Bytes, TransferError> {
    match exchange.await.replies.pop() {
        Some(PeerReply::Text(bytes)) => Ok(bytes),
        Some(_) => Err(TransferError::Unavailable),
        None => Err(TransferError::Silent),
    }
}
