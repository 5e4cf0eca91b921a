//! The parts of replies that are not copied into the buffer of their batch.

use std::io;

use ringkv_base::value::Value;
use ringkv_base::value::pieces::PIECE_BYTES;
use ringkv_cluster::handler::{HeldValue, StreamedReply};

use super::postponed::PostponedQuery;
use crate::admin::client::held_values::ValueHold;
use crate::admin::client::registry::Client;
use crate::server::Server;
use crate::services::capture::RelayedValue;

/// A large part of the replies of a batch.
#[derive(Debug)]
pub struct LargeValue {
    /// Its position among the other bytes of the replies.
    pub at: usize,
    /// What is sent there.
    pub content: LargeContent,
}

/// Where the bytes of a [`LargeValue`] come from.
#[derive(Debug)]
pub enum LargeContent {
    /// A string, which is sent from where it is.
    String(Value),
    /// They are made piece by piece, no faster than the client reads.
    Pieces(Box<Pieces>),
}

impl LargeValue {
    pub(crate) fn in_pieces(at: usize, source: PieceSource) -> Self {
        Self { at, content: LargeContent::Pieces(Box::new(Pieces { source: Some(source) })) }
    }

    /// The bytes of a string, in the parts in which they are kept. Other content has none yet.
    pub fn parts(&self) -> impl Iterator<Item = &[u8]> {
        let string = match &self.content {
            LargeContent::String(value) => value.as_ref().as_string(),
            LargeContent::Pieces(_) => None,
        };
        string.into_iter().flat_map(|string| string.parts(0..string.len()))
    }

    /// Makes the values that it keeps count for this client, until the results are dropped.
    #[must_use]
    pub fn hold(&self, client: &Client) -> Vec<ValueHold> {
        let account = &client.account;
        if let Some(first) = self.parts().next() {
            return vec![ValueHold::of_string(account, first.as_ptr().addr(), self.parts().map(<[u8]>::len).sum())];
        }
        let Some(Pieces { source: Some(PieceSource::Streamed(reply)) }) = self.pieces() else { return Vec::new() };
        let hold_whole = |held: &HeldValue| ValueHold::of_streamed(account, held, held.value.as_ref().byte_len());
        match reply.values() {
            [only] => vec![ValueHold::of_streamed(account, only, reply.bytes())],
            several => several.iter().map(hold_whole).collect(),
        }
    }

    /// The pieces, unless it is a string.
    #[must_use]
    pub fn pieces(&self) -> Option<&Pieces> {
        if let LargeContent::Pieces(pieces) = &self.content { Some(pieces) } else { None }
    }
}

/// What makes the pieces of a reply.
#[derive(Debug)]
pub(crate) enum PieceSource {
    /// Values that this node holds.
    Streamed(StreamedReply),
    /// The node that has a value for a backup.
    Relayed(RelayedValue),
    /// A query that has yet to be answered.
    Postponed(PostponedQuery),
}

/// The pieces of a reply that are still to be sent.
#[derive(Debug)]
pub struct Pieces {
    /// `None` after the last piece, which frees the values.
    source: Option<PieceSource>,
}

impl Pieces {
    /// Appends the next piece. Returns false if there was none left.
    ///
    /// # Errors
    /// The node that has the value does not send it. The reply cannot be completed then.
    pub async fn append(&mut self, server: &Server, out: &mut Vec<u8>) -> io::Result<bool> {
        let is_complete = match &mut self.source {
            None => return Ok(false),
            Some(PieceSource::Streamed(reply)) => reply.append(out, out.len() + PIECE_BYTES),
            Some(PieceSource::Relayed(value)) => value.append(server, out).await?,
            Some(PieceSource::Postponed(query)) => query.append(server, out).await,
        };
        if is_complete {
            self.source = None;
        }
        Ok(true)
    }

    /// About the size of all pieces, if they are made from values that are held for them.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        if let Some(PieceSource::Streamed(reply)) = &self.source { reply.bytes() } else { 0 }
    }
}
