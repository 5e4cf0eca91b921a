//! Whole values as bytes, for other nodes and for the disk: at once, or chunk by chunk.

use std::sync::Arc;

use bytes::Bytes;

use super::wire::{self, TREE};
use super::{Kind, Tree, TreeValue, Value, ValueRef};

impl ValueRef<'_> {
    /// Appends the bytes of the value. Those of a collection tell its kind; that a value is a string must be told
    /// beside them.
    pub fn encode(self, out: &mut Vec<u8>) {
        match self {
            Self::String(bytes) | Self::Flat(bytes) => out.extend_from_slice(bytes),
            Self::Tree(value) => {
                out.reserve(self.encoded_len());
                Position::default().encode(value, out, usize::MAX);
            }
            Self::Packed(packed) => packed.unpack().as_ref().encode(out),
        }
    }

    /// How many bytes [`Self::encode`] appends for a value that is not packed, in constant time.
    fn encoded_len(self) -> usize {
        let value = match self {
            Self::Tree(value) if !self.is_paged() => value,
            _ => return self.byte_len(),
        };
        let of_tree = |tree: &Tree| wire::number_len(tree.len()) + tree.encoded_len();
        1 + wire::number_len(value.trees.len()) + value.trees.iter().map(of_tree).sum::<usize>()
    }
}

/// The next entry to encode.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Position {
    tree: usize,
    entry: usize,
}

impl Position {
    /// Appends what follows, up to the first entry with which `out` has `enough` bytes.
    fn encode(&mut self, value: &TreeValue, out: &mut Vec<u8>, enough: usize) {
        // Of a string there are only the bytes of its pages.
        let is_collection = value.kind != Kind::String;
        if is_collection && *self == Self::default() {
            out.push(TREE | wire::tag_of(value.kind));
            wire::put_number(out, value.trees.len());
        }
        while let Some(tree) = value.trees.get(self.tree) {
            if is_collection && self.entry == 0 {
                wire::put_number(out, tree.len());
            }
            for entry in tree.range(self.entry..tree.len()) {
                match is_collection {
                    true => wire::put_entry(out, entry),
                    false => out.extend_from_slice(entry.1),
                }
                self.entry += 1;
                if out.len() >= enough {
                    return;
                }
            }
            *self = Self { tree: self.tree + 1, entry: 0 };
        }
    }
}

/// The bytes of [`ValueRef::encode`] in chunks, each of which is made when it is asked for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Encoder {
    /// Bytes that are made and not taken yet.
    ready: Bytes,
    trees: Option<(Arc<TreeValue>, Position)>,
    remaining: usize,
}

impl Encoder {
    /// Begins to encode a value, in constant time.
    #[must_use]
    pub fn new(value: Value) -> Self {
        let remaining = value.as_ref().encoded_len();
        match value {
            Value::String(ready) | Value::Flat(ready) => Self { ready, trees: None, remaining },
            Value::Tree(value) => Self { ready: Bytes::new(), trees: Some((value, Position::default())), remaining },
            Value::Packed(_) => Self::new(value.as_ref().to_value()),
        }
    }

    /// How many bytes have not been taken.
    #[must_use]
    pub fn remaining(&self) -> usize {
        self.remaining
    }

    /// The next `len` bytes, if there are as many.
    pub fn take(&mut self, len: usize) -> Option<Bytes> {
        self.remaining = self.remaining.checked_sub(len)?;
        if let Some((value, position)) = &mut self.trees
            && self.ready.len() < len
        {
            // The last entry ends behind the chunk.
            let mut bytes = Vec::with_capacity(len + len / 8);
            bytes.extend_from_slice(&self.ready);
            position.encode(value, &mut bytes, len);
            self.ready = bytes.into();
        }
        Some(self.ready.split_to(len))
    }
}
