//! Counts the work of a search, so that its owner can end it. A *step* is about a nanosecond.

use super::error::{Result, SearchError};

/// The owner is asked after so many steps.
const STEPS_PER_CHECK: usize = 1 << 19;
/// The steps for giving a row its place.
pub(super) const SORTING_STEPS: usize = 500;
/// The steps for opening a document.
pub(super) const OPENING_STEPS: usize = 500;

/// The work of one search.
pub struct Work<'a> {
    steps: usize,
    may_go_on: &'a dyn Fn() -> bool,
}

impl<'a> Work<'a> {
    /// `may_go_on` is called about every half millisecond of work, and before a part that takes longer.
    pub fn new(may_go_on: &'a dyn Fn() -> bool) -> Self {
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

    /// As [`Self::spend_each`], for a scan that further work follows. If there is no room for as much again, the owner is asked at once.
    /// An owner that begins long work again elsewhere would otherwise pay for the scan twice.
    pub(super) fn spend_on_scan(&mut self, items: u64, steps: usize) -> Result<()> {
        let scan = usize::try_from(items).unwrap_or(usize::MAX).saturating_mul(steps);
        let has_room = self.steps.saturating_add(scan.saturating_mul(2)) < STEPS_PER_CHECK;
        self.spend(if has_room { scan } else { STEPS_PER_CHECK })
    }

    /// As [`Self::spend`], for so many items of `steps` each.
    #[inline]
    pub(super) fn spend_each(&mut self, items: u64, steps: usize) -> Result<()> {
        self.spend(usize::try_from(items).unwrap_or(usize::MAX).saturating_mul(steps))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scan_that_only_just_fits_is_interrupted_before_it_begins() {
        let begins = |items: usize| Work::new(&|| false).spend_on_scan(items as u64, 1).is_ok();
        assert!(begins(STEPS_PER_CHECK / 3) && !begins(STEPS_PER_CHECK - 1));
    }
}
