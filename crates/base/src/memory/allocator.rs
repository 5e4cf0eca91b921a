//! Asks the allocator to return freed memory to the system now.
//!
//! It otherwise keeps that memory for a second (`server/memory.rs`). The steps of a large transaction follow each other sooner, so
//! what one step has freed would add to the peak of the next.

#![allow(unsafe_code, reason = "jemalloc has only a C function for this")]

use std::io;

/// Takes some milliseconds for each 100 MB, so it is for threads that serve no clients. It does nothing for a program that
/// uses another allocator than jemalloc.
///
/// # Errors
/// jemalloc rejects the purge command.
pub fn release_freed_memory() -> io::Result<()> {
    #[cfg(feature = "jemalloc")]
    purge_arenas()?;
    Ok(())
}

#[cfg(feature = "jemalloc")]
fn purge_arenas() -> io::Result<()> {
    use std::ptr::null_mut;

    /// The number stands for all arenas.
    const PURGE: &std::ffi::CStr = c"arena.4096.purge";
    // SAFETY: the name ends in a zero, and this command reads and writes no value, which the null pointers say.
    let error = unsafe { tikv_jemalloc_sys::mallctl(PURGE.as_ptr(), null_mut(), null_mut(), null_mut(), 0) };
    if error == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(error)) }
}

#[cfg(all(test, feature = "jemalloc"))]
mod tests {
    #[test]
    fn jemalloc_knows_the_command() {
        assert!(super::release_freed_memory().is_ok());
    }
}
