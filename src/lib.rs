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

mod binary;
pub mod cli;
pub mod clock;
pub mod codec;
pub mod command;
pub mod config;
pub mod coordinator;
pub mod database;
mod deprecated;
pub mod disk;
pub mod flush;
pub mod handler;
mod health;
pub mod http;
pub mod ledger;
pub mod mutation;
pub mod node;
pub mod peer;
pub mod pubsub;
pub mod rdb;
pub mod record;
pub mod replica;
pub mod ring;
pub mod script;
mod sentinel;
pub mod server;
pub mod session;
pub mod store;
pub mod time;
mod timeouts;
pub mod tls;
pub mod topology;
mod util;
pub mod value;
pub mod version;

pub use util::{fsync, glob, task, vec_map};
