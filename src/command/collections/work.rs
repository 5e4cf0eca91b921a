//! Keeps commands that go through many elements from the threads that serve clients.
//!
//! A handler announces such work before it does it. If that would take more than about a millisecond, its run is
//! interrupted and repeated on another thread. Values never change, so that thread needs no lock.

use crate::command::errors::CommandError;
use crate::coordinator::{Interruption, UpdateContext};

/// What a handler is about to do.
#[derive(Clone, Copy)]
pub(crate) enum Work {
    /// To look up, insert, remove or sort so many elements.
    Elements(usize),
    /// To compare so many neighbouring elements with one string.
    Comparisons(usize),
    /// To encode or decode so many bytes.
    Bytes(usize),
}

/// The most comparisons that are quick.
pub(super) const QUICK_COMPARISONS: usize = 100_000;
const QUICK_ELEMENTS: usize = 5000;
const QUICK_BYTES: usize = 512 << 10;

impl Work {
    /// Fails if the run has to be repeated on another thread. No client gets this error.
    #[inline]
    pub(crate) fn announce(self, context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
        let is_quick = match self {
            Self::Elements(count) => count <= QUICK_ELEMENTS,
            Self::Comparisons(count) => count <= QUICK_COMPARISONS,
            Self::Bytes(count) => count <= QUICK_BYTES,
        };
        if is_quick || !context.must_be_quick() {
            return Ok(());
        }
        context.interruption = Some(Interruption::TooSlow);
        Err(CommandError::text("ERR the command needs a thread of its own"))
    }
}
