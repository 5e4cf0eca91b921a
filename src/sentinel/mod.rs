//! The Sentinel port: tells clients that speak the protocol of Redis Sentinel which node to use.
//!
//! Many applications know one address or Sentinel, and no cluster mode. To them each node is a Sentinel that watches one
//! master without replicas. The *master* is a ready node, the same at all Sentinel ports, since some clients ask
//! several. It is advice only: every node takes writes, so two nodes that name different masters for a moment do no harm,
//! and no election is needed.
//!
//! | file | what it does |
//! |---|---|
//! | `names` | the names of masters: the configured one, those of hash tags, and `spread` |
//! | `former_clients` | decides which clients a former master closes |
//! | `choice` | decides which node is the master |
//! | `report` | what the nodes tell each other for that |
//! | `monitor` | exchanges the reports, and makes a `view` of them |
//! | `view` | what clients are told, and the events between two views |
//! | `guards` | decides who is served |
//! | `connection`, `session`, `subscriptions`, `replies` | serve a client |
//!
//! The port has commands of its own, and no way to the keys.

mod choice;
mod connection;
mod former_clients;
mod guards;
mod monitor;
mod names;
mod replies;
mod report;
mod session;
mod subscriptions;
mod view;

pub(crate) use connection::serve;
pub(crate) use monitor::Monitor;
