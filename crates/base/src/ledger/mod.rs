//! The *ledger*: what replicas remember of recent writes, so that a request in doubt can be decided without the node that has failed.
//!
//! Whoever relies on a write leaves proof of it on a quorum. An update leaves an *entry* with each write, and a read leaves a
//! *mark*. Entries say what was attempted, not what has succeeded, so they can be copied in any order. `history.rs` finds out which
//! attempts have taken effect. docs/internals/exactly-once.md has the rules.
//!
//! This module has the types and the plain functions. `store/updates/ledger.rs` keeps the entries, and `coordinator/ledger` asks for them.

mod entry;
mod excerpt;
mod history;

pub use entry::{Entry, KeyUse, Receipt, Verdict};
pub use excerpt::{Doubt, LedgerQuery};
pub use excerpt::{Excerpt, Standing};
pub use history::{Fate, History};
