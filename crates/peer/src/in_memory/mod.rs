//! Nodes within one process: a cluster for a test, in paused time, on connections that fail on demand.
//!
//! The nodes have the links and the sessions of the product. Only their sockets are replaced, by a `wire` for each connection.
//!
//! All randomness comes from one seed, and every wait is in tokio's time, so a run on a current-thread runtime can be
//! repeated exactly.

mod framing;
mod network;
mod scheduler;
mod socket;
mod wire;

pub use network::{Endpoint, FaultRates, InMemoryNetwork};
pub use scheduler::{Arrival, Channel};
pub use socket::MemorySocket;
