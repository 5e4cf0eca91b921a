//! The bound on the work of one command on documents.
//!
//! The work of a path is not known beforehand, so it is counted while it is done. A *step* is about a nanosecond.

use super::JsonError;

/// What every command may take, and what it may take for each byte of its documents and arguments.
const BASE_STEPS: u64 = 1 << 28;
const STEPS_PER_BYTE: u64 = 64;
const STEPS_MAX: u64 = 1 << 35;

/// The steps that a command has taken, and those that it may take.
#[derive(Debug)]
pub struct Budget {
    used: u64,
    allowed: u64,
    limit: u64,
}

impl Default for Budget {
    fn default() -> Self {
        Self::up_to(STEPS_MAX)
    }
}

impl Budget {
    /// A budget that never has more steps than these, however large the documents are.
    #[must_use]
    pub fn up_to(limit: u64) -> Self {
        Self { used: 0, allowed: BASE_STEPS.min(limit), limit }
    }

    /// Adds the steps that a document or an argument of this size is allowed.
    pub fn allow_for(&mut self, bytes: usize) {
        self.allowed = (self.allowed + STEPS_PER_BYTE * bytes as u64).min(self.limit);
    }

    /// Counts steps.
    ///
    /// # Errors
    /// If they exceed the budget.
    #[inline]
    pub fn spend(&mut self, steps: usize) -> Result<(), JsonError> {
        self.used = self.used.saturating_add(steps as u64);
        if self.is_used_up() { Err(JsonError::TooMuchWork) } else { Ok(()) }
    }

    /// Whether [`Self::spend`] has failed.
    #[must_use]
    pub fn is_used_up(&self) -> bool {
        self.used > self.allowed
    }
}
