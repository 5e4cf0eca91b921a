//! What tells apart two clusters with the same configuration.

use std::fmt;
use std::num::NonZeroU64;

use crate::time::UnixMs;
use crate::version::Hlc;

/// A reading of the first member's clock from when the cluster was new. It never changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClusterId(NonZeroU64);

impl ClusterId {
    /// The id with this number; 0 stands for none.
    #[must_use]
    pub fn new(number: u64) -> Option<Self> {
        NonZeroU64::new(number).map(Self)
    }

    /// Reads the text form, which is the number.
    #[must_use]
    pub fn parse(text: &[u8]) -> Option<Self> {
        str::from_utf8(text).ok()?.parse().ok().map(Self)
    }

    /// When it was drawn.
    #[must_use]
    pub fn drawn_at(self) -> UnixMs {
        Hlc(self.get()).wall()
    }

    /// The number.
    #[must_use]
    pub fn get(self) -> u64 {
        self.0.get()
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}
