//! A large value while its chunks arrive.
//!
//! Decoding a collection takes a hundred times longer than copying it, so each chunk is decoded when it comes. Only the
//! request that uses a value tells whether it is a collection. So whatever begins like one is decoded for as long as it
//! goes on like one, and the bytes are kept in any case.

use std::fmt;

use bytes::Bytes;
use ringkv_base::codec::DecodeLimits;
use ringkv_base::value::{DecodeError, TreeDecoder, Value};

/// Why a chunk was refused. It is the peer's fault, or there is no memory for the value.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ChunkError {
    /// The value is larger than nodes may send each other.
    #[error("a value of {0} bytes is too large")]
    TooLarge(usize),
    /// The allocator has refused.
    #[error("there is no memory for a value of {0} bytes")]
    NoMemory(usize),
    /// The chunks are longer than the value.
    #[error("more than the {0} bytes of the value were sent")]
    TooMuch(usize),
}

/// A large value of a request, with what was computed from it beforehand.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ArrivedValue {
    /// All its bytes.
    pub bytes: Bytes,
    trees: Option<Result<Value, DecodeError>>,
    /// If it is a delta that was applied beforehand: what that has made of the base which its request names.
    pub applied: Option<Result<Value, DecodeError>>,
}

impl ArrivedValue {
    /// A delta with its result.
    #[must_use]
    pub fn of_delta(bytes: Bytes, applied: Result<Value, DecodeError>) -> Self {
        Self { bytes, trees: None, applied: Some(applied) }
    }

    /// The collection that the bytes stand for.
    ///
    /// # Errors
    /// If they are none.
    pub fn collection(&self) -> Result<Value, DecodeError> {
        self.trees.clone().unwrap_or_else(|| Value::decode_collection(self.bytes.clone()))
    }
}

/// The chunks so far.
#[derive(Clone)]
pub(super) struct IncomingValue {
    bytes: Vec<u8>,
    len: usize,
    decoder: Option<Result<Box<TreeDecoder>, DecodeError>>,
}

impl IncomingValue {
    /// Makes room for `len` bytes at once: a peer can be trusted with that, and what is never written to takes no
    /// memory. A growing buffer would be copied, many megabytes at a time.
    pub(super) fn new(len: usize) -> Result<Self, ChunkError> {
        if len > DecodeLimits::between_nodes().bulk_bytes_max {
            return Err(ChunkError::TooLarge(len));
        }
        let mut bytes = Vec::new();
        bytes.try_reserve_exact(len).map_err(|_| ChunkError::NoMemory(len))?;
        Ok(Self { bytes, len, decoder: None })
    }

    /// Adds the next chunk.
    pub(super) fn push(&mut self, chunk: &[u8]) -> Result<(), ChunkError> {
        if chunk.len() > self.len - self.bytes.len() {
            return Err(ChunkError::TooMuch(self.len));
        }
        if self.bytes.is_empty() {
            self.decoder = TreeDecoder::new(chunk).ok().map(|decoder| Ok(Box::new(decoder)));
        }
        self.bytes.extend_from_slice(chunk);
        if let Some(Ok(decoder)) = &mut self.decoder
            && let Err(error) = decoder.advance(&self.bytes)
        {
            self.decoder = Some(Err(error));
        }
        Ok(())
    }

    pub(super) fn is_complete(&self) -> bool {
        self.bytes.len() == self.len
    }

    pub(super) fn finish(self) -> ArrivedValue {
        ArrivedValue {
            trees: self.decoder.map(|decoder| decoder?.finish(&self.bytes)),
            bytes: self.bytes.into(),
            applied: None,
        }
    }
}

impl PartialEq for IncomingValue {
    /// Compares the bytes, from which all else follows.
    fn eq(&self, other: &Self) -> bool {
        (self.len, &self.bytes) == (other.len, &other.bytes)
    }
}

impl Eq for IncomingValue {}

impl fmt::Debug for IncomingValue {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "IncomingValue({} of {} bytes)", self.bytes.len(), self.len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_kept_whether_or_not_they_are_a_collection() {
        for (bytes, is_collection) in [
            (&b"\x82\x01\x02\x00\x01a\x00\x01b"[..], true),
            (b"\x82\x01\x02\x00\x01a", false),
            (b"\x82\x01\x01\x00\x01a and more", false),
            (b"\x02\x01\x00\x01a", true),
            (b"a string", false),
        ] {
            let mut incoming = IncomingValue::new(bytes.len()).unwrap();
            bytes.chunks(2).for_each(|chunk| incoming.push(chunk).unwrap());
            let arrived = incoming.finish();
            assert_eq!((&*arrived.bytes, arrived.collection().is_ok()), (bytes, is_collection));
        }
    }
}
