//! The target of `src/search.rs`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| ringkv_fuzz::search::check(input));
