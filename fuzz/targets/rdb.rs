//! The target of `src/rdb.rs`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| ringkv_fuzz::rdb::check(input));
