//! The policy for working memory: how requests reserve it, wait for it and give it back. `docs/internals/memory.md` has the rules.
//!
//! This module does not know how much memory a node has left. The node supplies that as a [`working::Room`].

pub mod allocator;
pub mod cache;
pub mod growth;
pub mod job;
pub mod working;
