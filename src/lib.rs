//! ringkv: a Redis-protocol server made of equal nodes on a consistent-hash ring.
//!
//! A request passes the layers in this order, and a file imports only from its own layer and those further right:
//!
//! ```text
//! server → http → session → command → script → coordinator → node → replica → disk → store, peer → topology → codec, value, ring
//! ```
//!
//! # What is stable
//!
//! ringkv is a program. The items that the examples in this documentation use keep working from release to release:
//!
//! * [`ring`]: [`HashRing`](ring::HashRing), [`Slot`](ring::Slot), [`ScanPosition`](ring::ScanPosition), [`crc16`](ring::crc16()) and
//!   the names and numbers of nodes;
//! * [`version`]: [`Version`](version::Version) and its parts;
//! * [`codec`]: [`RequestDecoder`](codec::RequestDecoder) with its limits, requests and errors;
//! * [`glob::matches`], [`config::parse_bytes`], [`command::integer::parse_i64`] and [`command::catalog::table::lookup`].
//!
//! If one of them moves, its old path stays and is deprecated. **All other items are internal.** They are public for this package's
//! binary, tests and benchmarks, and any release may change or remove them.
//! This documentation leaves their modules out, unless it is built with `RUSTDOCFLAGS='--cfg internal_docs'`.

pub mod codec;
pub mod command;
pub mod config;
pub mod ring;
pub mod version;
pub use util::glob;

mod activity;
mod binary;
mod health;
mod search;
mod sentinel;
mod timeouts;
mod util;

#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod cli;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod clock;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod coordinator;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod database;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod disk;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod flush;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod handler;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod hash_tags;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod http;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod ledger;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod log;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod mutation;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod node;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod peer;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod pubsub;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod rdb;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod record;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod replica;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod script;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod server;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod session;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod store;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod time;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod tls;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod topology;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod value;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub use util::{fsync, task, vec_map};
