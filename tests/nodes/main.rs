//! The tests of real nodes that need no steady load. They are one binary, so that the harness is compiled and linked once.
//!
//! `cargo test --test nodes server::` runs those of `tests/nodes/server/mod.rs`.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

#[allow(dead_code, unused_imports, reason = "each test binary uses its own share")]
#[path = "../harness/mod.rs"]
mod harness;
#[allow(dead_code, reason = "each test binary uses its own share")]
#[path = "../support/rng.rs"]
mod rng;

mod admission;
mod benchmark_examples;
mod chart;
mod clients;
mod cluster_settings;
mod conformance;
mod defaults;
mod due_events;
mod examples;
mod functions;
mod hash_tags;
mod http;
#[cfg(target_os = "linux")]
mod init;
mod message_order;
mod monitoring;
mod peers;
mod persistence;
mod pods;
mod process_environment;
mod quorum_errors;
mod scan_and_wait;
mod script_depth;
mod script_kill;
mod security;
mod server;
mod signals;
mod status;
mod top;
mod transfer;
