//! The rule of fairness: a request that has lost to others *claims* its keys, and later requests wait for it.
//!
//! Without it, whoever is quicker would win each time: a SET against an MSET of thousands of keys, any write against a slow
//! script, the near node against the far one. A claim is known to all nodes. While it stands, they begin no plain write and no
//! attempt of an update of its keys, unless that request is older. The *age* of a request is the time at which it first waited or
//! claimed, or began to fail if it is starved. So no later request holds it up.
//!
//! A claim is no lock, and no rule of consistency depends on it. A write that it misses only costs another attempt.
//! `docs/internals/claims.md` has the reasons.

mod claim;
mod table;
mod waiting;

pub use claim::serve;
pub(super) use claim::{Claim, RenewedClaim};
pub(crate) use waiting::Claims;

/// A quick request may lose so often before it claims its keys. Mostly it finds a gap between its rivals by then.
pub(super) const QUICK_LOSSES_MAX: u32 = 3;
