//! The target of `src/script.rs`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| ringkv_fuzz::script::check(input));
