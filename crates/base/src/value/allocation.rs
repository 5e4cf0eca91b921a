//! How much memory an allocation takes.

/// The two reference counts of a [`std::sync::Arc`].
pub(super) const ARC_BYTES: usize = 2 * size_of::<usize>();

/// The size of the block that the allocator gives for `bytes`: one of four sizes between two powers of two.
#[inline]
#[must_use]
pub const fn allocated(bytes: usize) -> usize {
    let mask = (1 << ((bytes | 64).ilog2() - 2)) - 1;
    (bytes + mask) & !mask
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_rounded_to_the_classes_of_jemalloc() {
        let sizes = [0, 9, 16, 100, 128, 129, 1024, 1025, 4097];
        assert_eq!(sizes.map(allocated), [0, 16, 16, 112, 128, 160, 1024, 1280, 5120]);
    }
}
