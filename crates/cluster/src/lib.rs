//! Cluster.

pub mod coordinator;
pub mod disk;
pub mod handler;
pub mod node;
pub mod replica;
