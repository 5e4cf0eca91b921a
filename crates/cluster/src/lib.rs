//! Makes the stores of several nodes one store: quorums, updates, repair, membership and persistence.
//!
//! The [`coordinator`] carries out a request on the replicas of its keys. The [`replica`] is this node's copy, which
//! [`disk`] saves. The [`node`] serves the requests of peers, and runs the background work.
//!
//! # Boundaries
//!
//! This crate knows the store, the links and the topology. It must not know the command table, Lua, search indexes or
//! the connections of clients. It runs the command of an update through [`Executor`](coordinator::Executor), which the
//! crate of the commands implements. It is given its clock, directory and links, so a simulation can replace them.
//!
//! # Invariants
//!
//! `ARCHITECTURE.md` links each of these to its explanation.
//!
//! * An acknowledged write is on W replicas that count, and a reverted write is never read.
//! * The versions of a key leave a node in the order in which they were stamped.
//! * No update is lost or takes effect twice. An update of several keys takes effect whole or not at all.
//! * No operation spans the moment at which new members or quorums come into force.

pub mod coordinator;
pub mod disk;
pub mod handler;
pub mod node;
pub mod replica;
