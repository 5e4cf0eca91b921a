//! How the commands of a batch have met the memory limit of their node.

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Pressure {
    /// How many were refused.
    pub(crate) refusals: u16,
    /// Whether one has written while the eviction was far behind.
    pub(crate) outruns_eviction: bool,
}

impl Pressure {
    #[inline]
    pub(crate) fn any(self) -> bool {
        (self.refusals > 0) | self.outruns_eviction
    }

    /// Counts an error by its code.
    pub(crate) fn note_error(&mut self, text: &[u8]) {
        self.refusals = self.refusals.saturating_add(text.starts_with(b"OOM").into());
    }
}
