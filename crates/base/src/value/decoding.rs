//! Collections from their bytes: at once, or while these arrive. Bytes that were once written must be read for ever.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::flat::Flat;
use super::rules::{TreeRules, is_valid_flat, tree_counts};
use super::tree::TreeBuilder;
use super::wire::{self, Reader, TREE, TRUNCATED, ensure};
use super::{DecodeError, TreeValue, Value};

const INVALID_ENTRIES: &str = "the entries do not fit the type of the collection";

impl Value {
    /// Reads what [`super::ValueRef::encode`] wrote of a collection, into the same representation.
    ///
    /// # Errors
    /// If the bytes are malformed, or the entries break a rule of their kind.
    pub fn decode_collection(bytes: Bytes) -> Result<Self, DecodeError> {
        if Reader(&bytes).byte()? & TREE != 0 {
            return TreeDecoder::new(&bytes)?.finish(&bytes);
        }
        ensure(is_valid_flat(&Flat::parse(&bytes)?), INVALID_ENTRIES)?;
        Ok(Self::Flat(bytes))
    }
}

/// Decodes and checks a collection of trees while its bytes arrive. Each call gets all bytes so far, and takes time in
/// proportion to the new ones.
#[derive(Clone)]
pub struct TreeDecoder {
    value: TreeValue,
    rules: TreeRules,
    /// How many bytes are decoded.
    offset: usize,
    /// The index of the tree that is being built, and how many entries it lacks once that is known.
    tree: usize,
    lacking: Option<usize>,
    builder: TreeBuilder,
    /// Where the last key of that tree is among the bytes.
    last_key: Option<Range<usize>>,
}

impl TreeDecoder {
    /// A decoder for the collection that begins with `bytes`.
    ///
    /// # Errors
    /// If their first two are not those of a collection of trees.
    pub fn new(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader(bytes);
        let kind = wire::kind_of(reader.byte()? ^ TREE).ok_or(DecodeError("the type of the collection is unknown"))?;
        let trees = reader.number()?;
        ensure(tree_counts(kind).contains(&trees), "the number of trees does not fit the type of the collection")?;
        Ok(Self {
            value: TreeValue::new(kind, trees),
            rules: TreeRules::new(kind),
            offset: bytes.len() - reader.0.len(),
            tree: 0,
            lacking: None,
            builder: TreeBuilder::default(),
            last_key: None,
        })
    }

    /// Decodes the entries that are complete in `bytes`.
    ///
    /// # Errors
    /// If no collection begins with these bytes.
    pub fn advance(&mut self, bytes: &[u8]) -> Result<(), DecodeError> {
        self.decode(bytes).or_else(|error| if error == TRUNCATED { Ok(()) } else { Err(error) })
    }

    /// Removes from the front of `bytes` what is not needed any more. Later calls get what is left, and what follows it.
    pub fn discard_decoded(&mut self, bytes: &mut Vec<u8>) {
        let discarded = self.last_key.as_ref().map_or(self.offset, |key| key.start);
        bytes.drain(..discarded);
        self.offset -= discarded;
        self.last_key = self.last_key.take().map(|key| 0..key.len());
    }

    /// Decodes the rest.
    ///
    /// # Errors
    /// As [`Value::decode_collection`].
    pub fn finish(mut self, bytes: &[u8]) -> Result<Value, DecodeError> {
        self.decode(bytes).map(|()| Value::Tree(Arc::new(self.value)))
    }

    fn decode(&mut self, bytes: &[u8]) -> Result<(), DecodeError> {
        let mut reader = Reader(bytes);
        reader.take(self.offset)?;
        while self.tree < self.value.trees.len() {
            self.lacking = match self.lacking {
                None => Some(reader.number()?),
                Some(0) => {
                    self.value.trees[self.tree] = std::mem::take(&mut self.builder).finish();
                    ensure(self.rules.allow_end(self.tree, &self.value), INVALID_ENTRIES)?;
                    (self.tree, self.last_key) = (self.tree + 1, None);
                    None
                }
                Some(lacking) => {
                    let (key, key_end) = (reader.bytes()?, bytes.len() - reader.0.len());
                    let entry = (key, reader.bytes()?);
                    let last_key = self.last_key.replace(key_end - key.len()..key_end).map(|at| &bytes[at]);
                    ensure(self.rules.allow_entry((self.tree, &self.value), last_key, entry), INVALID_ENTRIES)?;
                    self.builder.push(entry);
                    Some(lacking - 1)
                }
            };
            self.offset = bytes.len() - reader.0.len();
        }
        reader.finish()
    }
}
