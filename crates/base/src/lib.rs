//! Base.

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
pub mod log;
pub mod mutation;
pub mod pubsub;
pub mod rdb;
pub mod record;
pub mod ring;
pub mod time;
pub mod timeouts;
pub mod tls;
pub mod topology;
pub mod util;
pub mod value;
pub mod version;
