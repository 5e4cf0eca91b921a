//! The tests that keep clusters of real nodes under load. They take all processors, so they run apart from the others.
//!
//! `cargo test --test under_load faults::` runs those of `tests/under_load/faults/mod.rs`.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

#[allow(dead_code, unused_imports, unused_macros, reason = "each test binary uses its own share")]
#[path = "../harness/mod.rs"]
mod harness;

mod counting;
mod faults;
mod life;
mod processes;
