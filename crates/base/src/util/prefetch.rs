//! Prefetching: loads a cache line before it is needed.
//!
//! Requests for uncached keys would wait for memory once per cache line, one after the other. With prefetching, the
//! lines of all requests in a batch load at the same time: reading 16 keys of 100,000 took 40 % less processor time.
//! Rust has no safe function for the instruction that does this.
//!
//! Sound, because a prefetch is a hint: it reads nothing that the program could see, and an address that is not mapped
//! is ignored by the processor. `scripts/miri.sh` runs the tests of this file and of some users under Miri.

#![allow(unsafe_code, reason = "there is no safe prefetch; see the text above")]

/// Prefetches the cache line at `address`, which need not be valid. Does nothing on processors other than `x86_64`.
#[inline(always)]
#[allow(clippy::inline_always, reason = "it is one instruction")]
pub fn prefetch(address: *const u8) {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: every x86_64 processor has the instruction, and it faults at no address.
    unsafe {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        _mm_prefetch::<_MM_HINT_T0>(address.cast());
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = address;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_address_is_allowed() {
        let value = 7_u64;
        prefetch(std::ptr::from_ref(&value).cast());
        prefetch(std::ptr::null());
        prefetch(std::ptr::without_provenance(usize::MAX));
        assert_eq!(value, 7);
    }
}
