//! What updates need of a store: promises, intents, and changes under the locks of their slots.

pub(super) mod accept;
pub(super) mod conditional;
pub(super) mod edit;
pub(super) mod fences;
pub(super) mod further_slots;
mod held_base;
mod intent_keys;
mod intent_lists;
pub(super) mod intents;
pub(super) mod large_intents;
pub(super) mod ledger;
mod long_replies;
mod min_ballots;
mod peek;
pub(super) mod promise;
mod promise_table;
mod reservations;
pub(super) mod value_cache;

/// A table whose keys no client chooses. Its order is the same in each process, so a seed of the simulation repeats.
type FixedMap<K, V> = std::collections::HashMap<K, V, foldhash::fast::FixedState>;
