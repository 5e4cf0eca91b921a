//! Merges the replies of a batch: those known during dispatch, those made from outcomes, and large values, which are
//! sent without a copy.

use std::iter::Peekable;
use std::vec;

use bytes::Bytes;
use ringkv_base::codec::{reply, split_array};
use ringkv_base::value::Value;
use ringkv_cluster::handler::StreamedReplies;
use ringkv_store::LARGE_BYTES;

use super::large_values::{LargeContent, LargeValue, PieceSource};
use super::quorum_errors::{EncodedReply, FirstQuorumError};

/// Merges the replies known during dispatch with those made from outcomes.
pub(crate) struct ReplyWriter {
    /// The replies so far.
    pub(crate) out: Vec<u8>,
    /// The large values between the bytes of `out`.
    pub(crate) large: Vec<LargeValue>,
    /// The first NOQUORUM or INDETERMINATE in `out`.
    pub(super) quorum_error: FirstQuorumError,
    ready: Vec<u8>,
    /// The same in `ready`.
    ready_error: Option<usize>,
    ready_large: Peekable<vec::IntoIter<LargeValue>>,
    copied: usize,
}

impl ReplyWriter {
    /// Starts with the replies known during dispatch; `room` is an estimate of the bytes that the others will add.
    pub(crate) fn new(
        mut known: Vec<u8>,
        known_large: Vec<LargeValue>,
        known_error: Option<usize>,
        room: usize,
    ) -> Self {
        // If no reply was known, their buffer is free for the new replies.
        let mut out = if known.is_empty() { std::mem::take(&mut known) } else { Vec::new() };
        out.reserve(known.len() + room);
        Self {
            out,
            large: Vec::new(),
            quorum_error: FirstQuorumError::default(),
            ready: known,
            ready_error: known_error,
            ready_large: known_large.into_iter().peekable(),
            copied: 0,
        }
    }

    /// Appends the known replies up to byte `end`.
    #[inline]
    pub(crate) fn copy_until(&mut self, end: usize) {
        // Both conditions are false for every reply of a pipeline in which no reply was known during dispatch.
        if end > self.copied || self.ready_large.len() > 0 {
            self.copy_ready(end);
        }
    }

    #[inline(never)]
    fn copy_ready(&mut self, end: usize) {
        while let Some(LargeValue { at, content }) = self.ready_large.next_if(|large| large.at <= end) {
            let at = self.out.len() + at - self.copied;
            self.large.push(LargeValue { at, content });
        }
        if let Some(at) = self.ready_error.take_if(|at| *at < end) {
            self.quorum_error.note(self.out.len() + at - self.copied);
        }
        self.out.extend_from_slice(&self.ready[self.copied..end]);
        self.copied = end;
    }

    /// Appends a whole reply.
    #[inline]
    pub(super) fn push_encoded(&mut self, reply: &EncodedReply) {
        if reply.is_quorum_error {
            self.quorum_error.note(self.out.len());
        }
        push_encoded(&mut self.out, &mut self.large, &reply.bytes);
    }

    /// Appends the end of a reply that is made while it is sent.
    pub(super) fn push_pieces(&mut self, end: PieceSource) {
        self.large.push(LargeValue::in_pieces(self.out.len(), end));
    }

    /// Appends the reply to EXEC, whose elements may be placeholders for some of the `streamed` replies.
    #[cold]
    pub(super) fn push_transaction(&mut self, reply: &EncodedReply, streamed: &StreamedReplies) {
        let Some(elements) = split_array(&reply.bytes) else { return self.push_encoded(reply) };
        reply::array(&mut self.out, elements.len());
        for element in elements {
            let Some(number) = StreamedReplies::number_in(element) else {
                push_encoded(&mut self.out, &mut self.large, &reply.bytes.slice_ref(element));
                continue;
            };
            let (beginning, end) = streamed.remove(number).expect("a run that ends keeps its streamed replies");
            self.out.extend_from_slice(&beginning);
            self.push_pieces(PieceSource::Streamed(end));
        }
    }

    /// Leaves out the known replies up to byte `end`.
    pub(crate) fn skip_until(&mut self, end: usize) {
        while self.ready_large.next_if(|large| large.at <= end).is_some() {}
        self.copied = end;
    }

    /// Appends the rest of the known replies and returns all replies.
    pub(super) fn finish(mut self) -> (Vec<u8>, Vec<LargeValue>, FirstQuorumError) {
        self.copy_until(self.ready.len());
        (self.out, self.large, self.quorum_error)
    }
}

/// Appends a bulk string whose value is sent without a copy.
pub(crate) fn push_large(out: &mut Vec<u8>, large: &mut Vec<LargeValue>, value: Value) {
    reply::bulk_header(out, value.as_ref().byte_len());
    large.push(LargeValue { at: out.len(), content: LargeContent::String(value) });
    reply::line_end(out);
}

/// Appends a whole reply. A large one is sent without a copy.
pub(super) fn push_encoded(out: &mut Vec<u8>, large: &mut Vec<LargeValue>, reply: &Bytes) {
    /// What is copied of either end: the statistics look at the beginning, and a large value is never the last.
    const COPIED: usize = 64;
    if reply.len() < LARGE_BYTES {
        return out.extend_from_slice(reply);
    }
    out.extend_from_slice(&reply[..COPIED]);
    let middle = reply.slice(COPIED..reply.len() - COPIED);
    large.push(LargeValue { at: out.len(), content: LargeContent::String(middle.into()) });
    out.extend_from_slice(&reply[reply.len() - COPIED..]);
}
