//! The bound on the work of one command on documents.
//!
//! The work of a path is not known beforehand, so it is counted while it is done. A *step* is about a nanosecond.

use super::JsonError;
use crate::memory::job::{self, Use};

/// What every command may take, and what it may take for each byte of its documents and arguments.
const BASE_STEPS: u64 = 1 << 28;
const STEPS_PER_BYTE: u64 = 64;
const STEPS_MAX: u64 = 1 << 35;
/// A job is told of its work after so many steps, and of its memory after so many bytes.
const STEPS_PER_CHECK: u64 = 1 << 22;
const BYTES_PER_CHECK: usize = 256 << 10;

/// The steps that a command has taken, and those that it may take.
#[derive(Debug)]
pub struct Budget {
    used: u64,
    allowed: u64,
    limit: u64,
    /// The steps at which it looks at `allowed` again, and asks its job if it has one.
    check_at: u64,
    bytes: usize,
    /// The bytes that its job has reserved; `None` without a job.
    reserved: Option<usize>,
    /// The part of `bytes` that is text for a reply.
    text_bytes: usize,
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
        Self {
            used: 0,
            allowed: BASE_STEPS.min(limit),
            limit,
            check_at: STEPS_PER_CHECK.min(limit),
            bytes: 0,
            text_bytes: 0,
            reserved: None,
        }
    }

    /// A full budget that also ends with the turn or the memory of the current job.
    #[must_use]
    pub fn of_job() -> Self {
        Self { reserved: Some(BYTES_PER_CHECK), ..Self::default() }
    }

    /// Counts memory that is about to be taken until the command ends.
    #[inline]
    pub(super) fn reserve(&mut self, bytes: usize) -> Result<(), JsonError> {
        let Some(reserved) = &mut self.reserved else { return Ok(()) };
        self.bytes += bytes;
        if self.bytes <= *reserved {
            return Ok(());
        }
        *reserved = self.bytes + BYTES_PER_CHECK;
        job::reserve(Use::Document, *reserved)
            .and_then(|()| job::reserve(Use::Reply, self.text_bytes))
            .map_err(|_| JsonError::TooMuchWork)
    }

    /// The same for text, which exists twice when its buffer grows, and when it is copied into the reply.
    #[inline]
    pub(super) fn reserve_text(&mut self, bytes: usize) -> Result<(), JsonError> {
        self.text_bytes += bytes;
        self.reserve(bytes)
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
        if self.used > self.check_at { self.check() } else { Ok(()) }
    }

    #[cold]
    fn check(&mut self) -> Result<(), JsonError> {
        if self.is_used_up() || self.reserved.is_some() && job::check_turn().is_err() {
            return Err(JsonError::TooMuchWork);
        }
        self.check_at = self.allowed.min(self.used + STEPS_PER_CHECK);
        Ok(())
    }

    /// Whether [`Self::spend`] has failed.
    #[must_use]
    pub fn is_used_up(&self) -> bool {
        self.used > self.allowed
    }
}
