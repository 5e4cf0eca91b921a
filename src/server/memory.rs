//! Memory of the whole process: small pages, which go back to the system once they are free.
//!
//! A transparent huge page is cleared by the first thread that touches it, all 2 MB at once, and on some machines the
//! host has to find it first. Measured while millions of keys were written: one request in a hundred waited 10 ms for
//! that, and 0.1 ms without huge pages. So this process turns them off, as Redis does. That costs up to an eighth more
//! processor time with deep pipelines on millions of keys.
//!
//! The allocator (jemalloc) keeps freed memory for a while in case it is needed again. By default it checks whether
//! that time is over only when memory is allocated or freed. On a node that served a few huge values and then no
//! requests, that would be never. So on Linux `Cargo.toml` turns on a background thread for it, which sleeps while there is
//! nothing to give back. `src/main/allocator.rs` sets the time to a second, so that a value that is overwritten again and
//! again reuses the pages of the one before.

/// Turns off transparent huge pages for this process. If that fails, the rules of the system apply.
pub(super) fn disable_huge_pages() {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::warn!(%error, "cannot turn off transparent huge pages, which may delay single requests by some milliseconds");
    }
}
