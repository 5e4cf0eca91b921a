//! Counts the work of a search, so that its owner can end it. A *step* is about a nanosecond.

use super::error::{Result, SearchError};

/// The owner is asked after so many steps.
const STEPS_PER_CHECK: usize = 1 << 19;

/// The work of one search.
pub(crate) struct Work<'a> {
    steps: usize,
    may_go_on: &'a dyn Fn() -> bool,
}

impl<'a> Work<'a> {
    /// `may_go_on` is called about every half millisecond of work, and before a part that takes longer.
    pub(crate) fn new(may_go_on: &'a dyn Fn() -> bool) -> Self {
        Self { steps: 0, may_go_on }
    }

    /// Counts steps that are about to be taken.
    #[inline]
    pub(super) fn spend(&mut self, steps: usize) -> Result<()> {
        self.steps = self.steps.saturating_add(steps);
        if self.steps < STEPS_PER_CHECK {
            return Ok(());
        }
        self.steps = 0;
        if (self.may_go_on)() { Ok(()) } else { Err(SearchError::Interrupted) }
    }

    /// The same for so many items of `steps` each.
    #[inline]
    pub(super) fn spend_each(&mut self, items: u64, steps: usize) -> Result<()> {
        self.spend(usize::try_from(items).unwrap_or(usize::MAX).saturating_mul(steps))
    }
}
