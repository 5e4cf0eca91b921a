//! Bounds the tombstones that wait for an absent node.
//!
//! Beyond the bound, the early drop goes on without that node, which *excludes* it. It may then hold values whose
//! tombstones are gone. So before each drop, all other members raise its *horizon* above these tombstones, and it is refused
//! until it has discarded its records up to there.
//!
//! 1. Each member begins an *absence* of the node: it refuses its requests until the next handshake (`absence.rs`).
//! 2. Each member *covers* the absence: it fetches what the other replicas have. So no write depends on the node's copy.
//! 3. A horizon rises only while these absences last, and is logged before the tombstones go.
//! 4. Two nodes exchange data only if they have acted on the same horizons (`membership/exclusions.rs`).
//! 5. A node that learns of its own horizon discards its records, and catches up as a new incarnation (`discard.rs`).
//!
//! Nobody has to agree on a horizon. One that only some members have raised costs a needless copy, but no write: the
//! records up to it are covered, and later ones stay.

pub(in crate::node) mod absence;
pub(in crate::node) mod discard;
