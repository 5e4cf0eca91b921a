//! The target of `src/json.rs`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| ringkv_fuzz::json::check(input));
