//! ringkv: a Redis-protocol server made of equal nodes on a consistent-hash ring.
//!
//! A request passes the layers in this order, and a file imports only from its own layer and those further right:
//!
//! ```text
//! server → http → session → command → script → coordinator → node → replica → disk → store, peer → topology → codec, value, ring
//! ```

pub mod cli;
pub mod clock;
pub mod codec;
pub mod command;
pub mod config;
pub mod coordinator;
pub mod database;
pub mod disk;
pub mod flush;
mod fsync;
pub mod glob;
pub mod handler;
mod health;
pub mod http;
pub mod mutation;
pub mod node;
pub mod peer;
mod prefetch;
pub mod pubsub;
pub mod rdb;
pub mod record;
pub mod replica;
pub mod ring;
pub mod script;
pub mod server;
pub mod session;
pub mod store;
pub mod time;
pub mod tls;
pub mod topology;
pub mod value;
pub mod version;
