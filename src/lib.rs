//! ringkv: a Redis-protocol server made of equal nodes on a consistent-hash ring.
//!
//! This crate puts a node together from the crates in `crates/`, and serves its ports: RESP, HTTP and Sentinel. It knows
//! sockets, threads and signals. It must not know what a data command does or how a quorum is counted. The product and
//! the simulation build their nodes with the same constructor, and a panic in one connection never ends the node.
//!
//! # What other programs can use
//!
//! ringkv is a program. Other Rust programs can use the items that the examples in this documentation show:
//!
//! * [`ring`]: [`HashRing`](ring::HashRing), [`Slot`](ring::Slot), [`ScanPosition`](ring::ScanPosition), [`crc16`](ring::crc16()) and
//!   the names and numbers of nodes;
//! * [`version`]: [`Version`](version::Version) and its parts;
//! * [`codec`]: [`RequestDecoder`](codec::RequestDecoder) with its limits, requests and errors;
//! * [`glob::matches`], [`config::parse_bytes`], [`command::integer::parse_i64`] and [`command::catalog::table::lookup`].
//!
//! The changelog says when one of them changes. **All other items are internal.** So are the crates `ringkv-*`. They
//! are public for the binary, the tests and the benchmarks, and any release may change or remove them.
//! This documentation leaves out this crate's internal modules, unless it is built with `RUSTDOCFLAGS='--cfg internal_docs'`.

#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod http;
mod sentinel;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod server;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod session;

#[doc(inline)]
pub use ringkv_base::{codec, config, ring, util::glob, version};

/// The table of commands, and the integers in their arguments.
pub mod command {
    #[doc(hidden)]
    pub use ringkv_command::*;
    #[doc(inline)]
    pub use ringkv_command::{catalog, integer};
}

#[doc(hidden)]
pub use {
    ringkv_base::util::{fsync, task, vec_map},
    ringkv_base::{
        clock, database, flush, hash_tags, ledger, mutation, pubsub, rdb, record, time, tls, topology, value,
    },
    ringkv_cli as cli,
    ringkv_cluster::{coordinator, disk, handler, node, replica},
    ringkv_lua as script, ringkv_peer as peer, ringkv_store as store,
};
