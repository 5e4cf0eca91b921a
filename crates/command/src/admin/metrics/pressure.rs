//! How the commands of a batch have met the memory limit of their node, and its first error. A session looks at both in one step.

use crate::catalog::spec::CommandSpec;

/// How the memory limit has affected the commands of a batch, and the batch's first error.
#[derive(Debug, Default)]
pub struct Pressure {
    /// How many were refused.
    pub refusals: u16,
    /// Whether one has written while the eviction was far behind.
    pub outruns_eviction: bool,
    /// The code of the first error, and its command if that is known.
    pub first_error: Option<Box<(String, Option<&'static CommandSpec>)>>,
}

impl Pressure {
    /// Whether a command has failed, or has written while eviction was far behind.
    #[inline]
    #[must_use]
    pub fn any(&self) -> bool {
        self.first_error.is_some() | self.outruns_eviction
    }

    /// Counts an error by its code.
    pub fn note_error(&mut self, spec: Option<&'static CommandSpec>, code: &str) {
        if spec.is_some_and(CommandSpec::is_internal) {
            return;
        }
        self.first_error.get_or_insert_with(|| Box::new((code.to_owned(), spec)));
        self.refusals = self.refusals.saturating_add((code == "OOM").into());
    }
}
