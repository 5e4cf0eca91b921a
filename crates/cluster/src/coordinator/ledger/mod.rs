//! A coordinator's use of the replicas' ledgers (`ringkv_base::ledger`), and its answers to the requests for its own.

pub(super) mod delivered;
pub(super) mod floors;
pub(super) mod marks;
pub(super) mod peer_floors;
pub(super) mod publications;
pub(super) mod questions;
pub(super) mod review;
pub(super) mod serve;
