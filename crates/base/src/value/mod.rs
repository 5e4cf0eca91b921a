//! What a key holds: a string, a small collection in flat bytes, or a large value in persistent trees.
//!
//! A shared value never changes. [`Hash`](struct@Hash), [`List`], [`Set`] and [`SortedSet`] borrow one, copy what
//! they write to, and return a new one. `docs/internals/values.md` describes the representations and their bytes.

mod affix;
mod allocation;
mod decoding;
pub mod delta;
mod encoding;
mod field_expiries;
pub mod fingerprint;
mod flat;
mod hash;
mod integers;
pub mod json;
mod kind;
pub mod limits;
mod list;
mod members;
mod packed;
mod parts;
pub mod pieces;
mod rules;
mod set;
pub mod sharing;
mod sorted_set;
mod storage;
pub mod stream;
mod string;
pub(crate) mod tree;
pub mod wire;

use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;

use self::allocation::ARC_BYTES;
pub use self::allocation::allocated;
use self::flat::Flat;
pub use self::kind::{DecodeError, Kind, WrongType};
pub(crate) use self::packed::Packed;
pub use self::string::{PAGED_BYTES_MIN, StringEditor, StringRef};
pub use self::tree::freeing_at_once;
pub use self::{decoding::TreeDecoder, encoding::Encoder};
pub use hash::Hash;
pub use list::List;
pub use set::Set;
pub use sorted_set::SortedSet;
pub use stream::Stream;
pub(crate) use tree::Tree;

/// A large collection, or the pages of a string. Only its kind gives the trees a meaning; encoding, equality and deltas treat the
/// trees of all collections alike.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TreeValue {
    kind: Kind,
    trees: SmallVec<[Tree; 2]>,
}

impl TreeValue {
    /// A collection of `count` empty trees.
    fn new(kind: Kind, count: usize) -> Self {
        Self { kind, trees: (0..count).map(|_| Tree::new()).collect() }
    }

    /// The memory of its trees, and its own behind an [`Arc`].
    fn memory_len(&self) -> usize {
        let spilled = if self.trees.spilled() { self.trees.capacity() * size_of::<Tree>() } else { 0 };
        let nodes: usize = self.trees.iter().map(Tree::memory_len).sum();
        allocated(ARC_BYTES + size_of::<Self>()) + allocated(spilled) + nodes
    }
}

/// An owned value. A clone shares its memory. Values are equal if they have the same content, and collections only if
/// they have the same representation, too.
#[derive(Clone, Debug)]
pub enum Value {
    /// A string in one block.
    String(Bytes),
    /// A small collection. Bytes from outside the process must come through [`Value::decode_collection`].
    Flat(Bytes),
    /// A large collection, a stream, or a string in pages.
    Tree(Arc<TreeValue>),
    /// A set of integers that was changed while it was packed.
    Packed(Bytes),
}

impl Value {
    /// Borrows the value.
    #[must_use]
    #[inline]
    pub fn as_ref(&self) -> ValueRef<'_> {
        match self {
            Self::String(bytes) => ValueRef::String(bytes),
            Self::Flat(bytes) => ValueRef::Flat(bytes),
            Self::Tree(value) => ValueRef::Tree(value),
            Self::Packed(bytes) => ValueRef::Packed(Packed(bytes)),
        }
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        self.as_ref() == other.as_ref()
    }
}

impl Eq for Value {}

impl From<Bytes> for Value {
    fn from(string: Bytes) -> Self {
        Self::String(string)
    }
}

impl From<Vec<u8>> for Value {
    fn from(string: Vec<u8>) -> Self {
        Self::String(string.into())
    }
}

impl From<String> for Value {
    fn from(string: String) -> Self {
        Self::String(string.into())
    }
}

/// What is known of a value without its content.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ValueInfo {
    /// Its type.
    pub kind: Kind,
    /// Its [`ValueRef::byte_len`].
    pub bytes: usize,
    /// Whether it lies in trees.
    pub is_tree: bool,
}

/// A borrowed [`Value`].
#[derive(Clone, Copy, Debug)]
pub enum ValueRef<'a> {
    /// A string in one block.
    String(&'a [u8]),
    /// A small collection.
    Flat(&'a [u8]),
    /// A large collection, a stream, or a string in pages.
    Tree(&'a Arc<TreeValue>),
    /// A small collection of either form, as a record keeps it.
    Packed(Packed<'a>),
}

impl PartialEq for ValueRef<'_> {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Flat(one), Self::Flat(other)) => one == other,
            (Self::Tree(one), Self::Tree(other)) => one == other,
            (Self::Packed(packed), value) | (value, Self::Packed(packed)) => packed.unpack().as_ref() == *value,
            _ => self.as_string().is_some_and(|string| Some(string) == other.as_string()),
        }
    }
}

impl Eq for ValueRef<'_> {}

impl<'a> ValueRef<'a> {
    /// An owned value: bytes are copied or unpacked, trees are shared.
    #[must_use]
    pub fn to_value(self) -> Value {
        match self {
            Self::String(bytes) => Value::String(Bytes::copy_from_slice(bytes)),
            Self::Flat(bytes) => Value::Flat(Bytes::copy_from_slice(bytes)),
            Self::Tree(value) => Value::Tree(Arc::clone(value)),
            Self::Packed(packed) => packed.unpack(),
        }
    }

    /// The type of the value.
    #[must_use]
    pub fn kind(self) -> Kind {
        match self {
            Self::String(_) => Kind::String,
            Self::Flat(bytes) => Flat::open(bytes).kind(),
            Self::Tree(value) => value.kind,
            Self::Packed(packed) => packed.kind(),
        }
    }

    /// Its type, size and form.
    #[must_use]
    #[inline]
    pub fn info(self) -> ValueInfo {
        ValueInfo { kind: self.kind(), bytes: self.byte_len(), is_tree: matches!(self, Self::Tree(_)) }
    }

    /// The value, if it is a string.
    #[must_use]
    #[inline]
    pub fn as_string(self) -> Option<StringRef<'a>> {
        match self {
            Self::String(bytes) => Some(StringRef::Block(bytes)),
            Self::Tree(value) if value.kind == Kind::String => Some(StringRef::Pages(&value.trees[0])),
            Self::Flat(_) | Self::Tree(_) | Self::Packed(_) => None,
        }
    }

    /// Whether it is a string that is divided into pages.
    #[must_use]
    pub fn is_paged(self) -> bool {
        matches!(self.as_string(), Some(StringRef::Pages(_)))
    }

    /// The reply of `OBJECT ENCODING` for a collection; `None` for a string.
    #[must_use]
    pub fn encoding(self) -> Option<&'static str> {
        let is_compact = match self {
            Self::Flat(bytes) => Flat::open(bytes).is_compact(),
            Self::Packed(packed) => packed.kind() == Kind::Set,
            Self::String(_) | Self::Tree(_) => false,
        };
        Some(match (self.kind(), is_compact) {
            (Kind::String, _) => return None,
            (Kind::Hash | Kind::SortedSet, true) => "listpack",
            (Kind::Set, true) => "intset",
            (Kind::Set | Kind::List, _) if self.is_small() => "listpack",
            (Kind::Hash | Kind::Set, false) => "hashtable",
            (Kind::SortedSet, false) => "skiplist",
            (Kind::List, _) => "quicklist",
            (Kind::Stream, _) => "stream",
            (Kind::Json, _) => "raw",
        })
    }

    /// Whether Redis would keep this list or set in one block, with its default limits.
    fn is_small(self) -> bool {
        const LIST_BYTES_MAX: usize = 8 << 10;
        match self {
            _ if self.kind() == Kind::List => self.byte_len() <= LIST_BYTES_MAX,
            Self::Flat(bytes) => {
                let set = Flat::open(bytes);
                set.len() <= limits::SET_ENTRIES.get()
                    && set.iter().all(|(member, _)| member.len() <= limits::SET_STRING.get())
            }
            Self::String(_) | Self::Packed(_) | Self::Tree(_) => false,
        }
    }

    /// The length of its block of bytes, or all that its trees have allocated, in constant time.
    #[must_use]
    pub fn memory_len(self) -> usize {
        match self {
            Self::String(bytes) | Self::Flat(bytes) => bytes.len(),
            Self::Tree(value) => value.memory_len(),
            Self::Packed(packed) => packed.memory_len(),
        }
    }

    /// The length of a string or of a small collection, or the mean size of the entries of a large one, in constant time.
    #[must_use]
    pub fn element_len(self) -> usize {
        match self {
            Self::Tree(value) if value.kind != Kind::String => self.byte_len() / value.trees[0].len().max(1),
            _ => self.byte_len(),
        }
    }

    /// The length of a string, or about the size of an encoded collection, in constant time. Equal values have equal sizes.
    #[must_use]
    #[inline]
    pub fn byte_len(self) -> usize {
        match self {
            Self::String(bytes) | Self::Flat(bytes) => bytes.len(),
            Self::Tree(value) if value.kind == Kind::String => StringRef::Pages(&value.trees[0]).len(),
            Self::Tree(value) => value.trees.iter().map(Tree::byte_len).sum(),
            Self::Packed(packed) => packed.byte_len(),
        }
    }
}

#[cfg(test)]
mod tests;
