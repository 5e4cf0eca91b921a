//! What the other crates of ringkv have in common: the ring, versions, values, RESP, the settings and general helpers.
//!
//! # Boundaries
//!
//! This crate knows what a key, a value, a member and a setting are, and how each is encoded. It must not know how a
//! node stores records, talks to its peers or serves a command. A change here rebuilds every other crate, so new code
//! belongs here only if several of them need it.
//!
//! # Invariants
//!
//! * The same members and settings give the same [`ring`] on every machine and in every release.
//! * Versions are totally ordered, and the [`clock`] of a node never gives out the same one twice.
//! * The [`codec`] allocates no memory for bytes that have not arrived.
//! * Only [`time`] reads the wall clock, so that a test can set it.
//! * A release build cannot break rules on purpose ([`mutation`]), unless it has the feature `mutations`.

pub mod activity;
pub mod binary;
pub mod clock;
pub mod codec;
pub mod config;
pub mod database;
pub mod flush;
pub mod hash_tags;
pub mod health;
pub mod ledger;
pub mod memory;
pub mod mutation;
pub mod pubsub;
pub mod rdb;
pub mod record;
pub mod redis_version;
pub mod ring;
pub mod scan_filter;
pub mod time;
pub mod timeouts;
pub mod tls;
pub mod topology;
pub mod util;
pub mod value;
pub mod version;
