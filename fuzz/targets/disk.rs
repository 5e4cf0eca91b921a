//! The target of `src/disk.rs`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| ringkv_fuzz::disk::check(input));
