//! Divides a large value into parts while it is decoded, so that its reader needs the memory of only one part.
//!
//! [`ValueRef::with_part`](crate::value::ValueRef::with_part) joins them again. A document is never divided, nor is a compressed
//! string or a single element.

use super::RdbError;
use crate::value::Value;

/// The size of the first part. Smaller values are not divided.
pub const FIRST_PART_BYTES: usize = 4 << 20;
/// The limits of the later parts. Each element that a node adds to a large sorted set may copy a leaf of its trees.
const PART_BYTES: usize = 1 << 20;
const PART_ELEMENTS: usize = 4096;
/// What an element counts for beside its bytes.
const ELEMENT_BYTES: usize = 8;

/// The parts of a value that have come before the current one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct EarlierParts {
    /// How many there are.
    pub count: usize,
    /// The memory that they take in a node.
    pub memory: usize,
}

/// Gets each part but the last.
pub(super) type VisitPart<'a> = &'a mut dyn FnMut(Value, EarlierParts) -> Result<(), RdbError>;

/// Decides where the parts of one value end. The default never ends one.
#[derive(Default)]
pub(super) struct Parts<'a> {
    visit: Option<VisitPart<'a>>,
    pub(super) earlier: EarlierParts,
    /// The size of the current part.
    bytes: usize,
    elements: usize,
}

impl<'a> Parts<'a> {
    pub(super) fn new(visit: VisitPart<'a>) -> Self {
        Self { visit: Some(visit), ..Self::default() }
    }

    /// The most bytes of the current part.
    pub(super) fn bytes_max(&self) -> usize {
        match (&self.visit, self.earlier.count) {
            (None, _) => usize::MAX,
            (Some(_), 0) => FIRST_PART_BYTES,
            (Some(_), _) => PART_BYTES,
        }
    }

    /// Counts an element of so many bytes for the current part.
    pub(super) fn count(&mut self, bytes: usize) {
        self.bytes += bytes + ELEMENT_BYTES;
        self.elements += 1;
    }

    /// If the current part is full, takes it and passes it on. Call it before an element is added, so that the last part has one.
    pub(super) fn end_if_full(&mut self, take: impl FnOnce() -> Option<Value>) -> Result<(), RdbError> {
        let is_full = self.bytes >= self.bytes_max() || self.earlier.count > 0 && self.elements >= PART_ELEMENTS;
        if is_full
            && let Some(visit) = &mut self.visit
            && let Some(part) = take()
        {
            let memory = part.as_ref().memory_len();
            visit(part, self.earlier)?;
            self.earlier.count += 1;
            self.earlier.memory += memory;
            self.bytes = 0;
            self.elements = 0;
        }
        Ok(())
    }

    /// Precedes the addition of an element of so many bytes to the current part, which `take` replaces by an empty one.
    pub(super) fn add(&mut self, bytes: usize, take: impl FnOnce() -> Option<Value>) -> Result<(), RdbError> {
        self.end_if_full(take)?;
        self.count(bytes);
        Ok(())
    }
}

/// Lets `decode` give parts to a visitor with errors of its own. The outer error is that of the visitor.
pub(super) fn visiting<T, P, E>(
    mut visit: impl FnMut(P) -> Result<(), E>,
    decode: impl FnOnce(&mut dyn FnMut(P) -> Result<(), RdbError>) -> T,
) -> Result<T, E> {
    let mut failure = None;
    let decoded = decode(&mut |part| {
        visit(part).map_err(|error| {
            failure = Some(error);
            // It only ends the decoding, and nobody sees it.
            RdbError::Truncated
        })
    });
    failure.map_or(Ok(decoded), Err)
}
