//! Blocking commands.

mod timeout;

pub use timeout::parse_timeout;
