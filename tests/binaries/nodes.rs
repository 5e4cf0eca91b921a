//! The tests of real nodes that need no steady load. They are one binary, so that the harness is compiled and linked once.
//!
//! `cargo test --test nodes server::` runs those of `tests/server.rs`.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

#[allow(dead_code, unused_imports, reason = "each test binary uses its own share")]
#[path = "../harness/mod.rs"]
mod harness;
#[allow(unused_imports, reason = "each test binary uses its own share")]
#[path = "../support/mod.rs"]
mod support;

#[path = "../admission.rs"]
mod admission;
#[path = "../clients.rs"]
mod clients;
#[path = "../cluster_settings.rs"]
mod cluster_settings;
#[path = "../conformance.rs"]
mod conformance;
#[path = "../examples.rs"]
mod examples;
#[path = "../functions.rs"]
mod functions;
#[path = "../http.rs"]
mod http;
#[path = "../message_order.rs"]
mod message_order;
#[path = "../monitoring.rs"]
mod monitoring;
#[path = "../peers.rs"]
mod peers;
#[path = "../persistence.rs"]
mod persistence;
#[path = "../pods.rs"]
mod pods;
#[path = "../process_environment.rs"]
mod process_environment;
#[path = "../quorum_errors.rs"]
mod quorum_errors;
#[path = "../scan_and_wait.rs"]
mod scan_and_wait;
#[path = "../script_depth.rs"]
mod script_depth;
#[path = "../script_kill.rs"]
mod script_kill;
#[path = "../scripts.rs"]
mod scripts;
#[path = "../security.rs"]
mod security;
#[path = "../server.rs"]
mod server;
#[path = "../signals.rs"]
mod signals;
#[path = "../status.rs"]
mod status;
#[path = "../top.rs"]
mod top;
#[path = "../transfer.rs"]
mod transfer;
