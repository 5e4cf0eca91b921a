//! Whether some keys would fit into a node, before a change gives it these keys or these limits.

use ringkv_base::config::ServerConfig;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_store::Footprint;

use super::Memory;

/// The two settings that say how much a node can keep.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// 0 is no limit.
    pub maxmemory: u64,
    /// How many bytes of values may move to the disk.
    pub cold_bytes_max: u64,
}

impl Limits {
    /// Those of a node with these settings.
    #[must_use]
    pub fn of(settings: &ServerConfig) -> Self {
        Self { maxmemory: settings.maxmemory, cold_bytes_max: settings.cold_bytes_max }
    }

    /// How many bytes the node can keep in memory and on its disk together, or 0 if there is no limit.
    #[must_use]
    pub fn sum(self) -> u64 {
        if self.maxmemory == 0 { 0 } else { self.maxmemory.saturating_add(self.cold_bytes_max) }
    }

    /// The memory that these keys need at least, with the share of the process.
    pub(crate) fn needed(self, keys: Footprint) -> u64 {
        let [maxmemory, cold_bytes_max] =
            [self.maxmemory, self.cold_bytes_max].map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
        keys.counted(cold_bytes_max).saturating_add(Memory::process_share(maxmemory)) as u64
    }

    /// The same while clients write. Then the ledger may take its share, too.
    pub(crate) fn needed_in_use(self, keys: Footprint) -> u64 {
        let ledger = Memory::ledger_share(Memory::key_share(self.maxmemory)) as u64;
        self.needed(keys).saturating_add(if is_on(Mutation::ForecastOmitsLedger) { 0 } else { ledger })
    }

    /// By how many bytes these keys would exceed `maxmemory`; 0 if they fit.
    #[must_use]
    pub fn excess(self, keys: Footprint) -> usize {
        let excess = if self.maxmemory == 0 { 0 } else { self.needed(keys).saturating_sub(self.maxmemory) };
        usize::try_from(excess).unwrap_or(usize::MAX)
    }
}
