//! A value that is replaced a few times in the life of a process, and read without a lock or a reference count.
//!
//! Readers get plain references, so earlier versions stay in memory until the whole is dropped.

use std::ops::Deref;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

/// Derefs to the latest version.
#[derive(Debug)]
pub struct Versioned<T> {
    /// The number of the latest version; 0 is the first.
    latest: AtomicU32,
    first: T,
    /// Segment `i` has the versions from 2^i up to 2^(i+1).
    later: Box<[OnceLock<Segment<T>>]>,
}

type Segment<T> = Box<[OnceLock<T>]>;

impl<T> Versioned<T> {
    /// A value that has never been replaced.
    pub fn new(first: T) -> Self {
        Self { latest: AtomicU32::new(0), first, later: (0..u32::BITS).map(|_| OnceLock::new()).collect() }
    }

    /// The version that it began with.
    #[inline]
    pub fn first(&self) -> &T {
        &self.first
    }

    /// Whether there is a later version than the first.
    #[inline]
    pub(crate) fn has_changed(&self) -> bool {
        self.latest.load(Ordering::Acquire) != 0
    }

    /// Makes `value` the latest version.
    ///
    /// # Panics
    ///
    /// If two threads do so at once.
    pub fn replace(&self, value: T) {
        let number = self.latest.load(Ordering::Acquire) + 1;
        assert!(self.cell(number).set(value).is_ok(), "one task replaces the value");
        self.latest.store(number, Ordering::Release);
    }

    fn cell(&self, number: u32) -> &OnceLock<T> {
        let (segment, length) = (number.ilog2() as usize, 1 << number.ilog2());
        &self.later[segment].get_or_init(|| (0..length).map(|_| OnceLock::new()).collect())[number as usize - length]
    }

    #[cold]
    fn later(&self, number: u32) -> &T {
        self.cell(number).get().expect("a version is stored before its number")
    }
}

impl<T> Deref for Versioned<T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        match self.latest.load(Ordering::Acquire) {
            0 => &self.first,
            number => self.later(number),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_to_earlier_versions_stay_valid() {
        let value = Versioned::new(0);
        let mut seen = vec![&*value];
        for next in 1..100 {
            value.replace(next);
            seen.push(&*value);
        }
        assert!(seen.into_iter().copied().eq(0..100));
    }
}
