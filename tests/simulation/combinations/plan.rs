//! The settings of a seed's cluster, and the amounts of its data.

use ringkv::config::{AppendFsync, LoadedConfig, Setting, Source};

use super::features::{Feature, Features};
use crate::support::cluster::Setup;
use crate::support::rng::SeededRng;

pub(super) const MAXMEMORY: usize = 1 << 20;
/// The allowance of working memory. A real node has 64 MiB.
pub(super) const ALLOWANCE_BYTES: usize = 2 << 20;
pub(super) const REQUEST_TIMEOUT_MS: u64 = 500;
/// A snapshot has a few parts.
const SNAPSHOT_PART_BYTES: u64 = 512 << 10;

/// The key of a setting, and its value.
pub(super) type Assignment = (&'static str, String);

/// Only the keys of the caches have one.
pub(super) fn has_expiry(key: &str) -> bool {
    key.starts_with("page:") || key.starts_with("icon:")
}

#[derive(Clone, Copy)]
pub(super) struct Plan {
    pub(super) seed: u64,
    pub(super) features: Features,
}

impl Plan {
    pub(super) fn has(self, feature: Feature) -> bool {
        self.features.has(feature)
    }

    pub(super) fn rng(self, feature: Feature) -> SeededRng {
        feature.rng(self.seed)
    }

    pub(super) fn nodes(self) -> u16 {
        match (self.has(Feature::SingleNode), self.has(Feature::FiveNodes)) {
            (true, _) => 1,
            (false, true) => 5,
            (false, false) => 3,
        }
    }

    pub(super) fn policy(self) -> &'static str {
        if self.has(Feature::EvictsAllKeys) {
            self.rng(Feature::EvictsAllKeys).pick(&["allkeys-lru", "allkeys-lru", "allkeys-lfu", "allkeys-random"])
        } else if self.has(Feature::EvictsVolatileKeys) {
            let policies = ["volatile-lru", "volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl"];
            self.rng(Feature::EvictsVolatileKeys).pick(&policies)
        } else {
            "noeviction"
        }
    }

    /// Whether the disks take all large values that the memory has no room for.
    pub(super) fn has_room_on_disk(self) -> bool {
        self.has(Feature::ColdValues) && !self.has(Feature::SmallColdLimit)
    }

    /// Whether the policy may evict this key.
    pub(super) fn may_evict(self, key: &str) -> bool {
        self.has(Feature::EvictsAllKeys) || self.has(Feature::EvictsVolatileKeys) && has_expiry(key)
    }

    /// The settings of its features.
    pub(super) fn settings(self) -> Vec<Assignment> {
        let cold_bytes_max = if self.has(Feature::SmallColdLimit) { "1mb" } else { "1gb" };
        let of_features = [
            (Feature::SingleNode, "replication_factor", "1"),
            (Feature::SingleNode, "write_quorum", "1"),
            (Feature::StrictReads, "read_quorum", "2"),
            (Feature::WritesToAll, "write_quorum", "3"),
            (Feature::SnapshotsOnly, "appendonly", "no"),
            (Feature::SnapshotsOnly, "save", "2 1"),
            (Feature::SyncAlways, "appendfsync", "always"),
            (Feature::SyncNever, "appendfsync", "no"),
            (Feature::MemoryLimit, "maxmemory", &MAXMEMORY.to_string()),
            (Feature::MemoryLimit, "maxmemory_policy", self.policy()),
            (Feature::ColdValues, "cold_bytes_max", cold_bytes_max),
            (Feature::Events, "notify_keyspace_events", "KEA"),
            (Feature::IdleTimes, "track_idle_time", "yes"),
            (Feature::NoHints, "hint_bytes_max", "0"),
            (Feature::NoRoomForTombstones, "tombstone_bytes_max", "0"),
            (Feature::NoValueCache, "value_cache_bytes_max", "0"),
            (Feature::ReadRepair, "read_repair_chance", "0.5"),
        ];
        let drawn = of_features.into_iter().filter(|&(feature, ..)| self.has(feature));
        drawn.map(|(_, key, value)| (key, value.to_owned())).collect()
    }

    /// Those that the nodes get once they run.
    pub(super) fn settings_at_run_time(self) -> Vec<Assignment> {
        let mut settings = self.settings();
        settings.retain(|(key, _)| self.has(Feature::SetAtRunTime) && Setting::of_key(key).unwrap().is_mutable());
        settings
    }

    pub(super) fn setup(self) -> Setup {
        let mut setup = Setup::new(self.nodes(), (3, 2, 1)).seed(self.seed);
        setup.config.request_timeout_ms = REQUEST_TIMEOUT_MS;
        if self.has(Feature::Rules) {
            let rules = self.rng(Feature::Rules).pick(&["jobs=job:", "pages=page:,a:", "jobs=job:,d: pages=page:"]);
            setup.config.hash_tags = rules.parse().unwrap();
        }
        let mut config = LoadedConfig { cluster: setup.config.clone(), ..LoadedConfig::default() };
        config.server.appendfsync = AppendFsync::EverySec;
        let later = self.settings_at_run_time();
        for (key, value) in self.settings().into_iter().filter(|setting| !later.contains(setting)) {
            Setting::of_key(key).unwrap().set(&mut config, value.as_bytes(), Source::Command).unwrap();
        }
        let LoadedConfig { cluster, server } = config;
        Setup {
            config: cluster,
            hint_bytes_max: server.hint_bytes_max,
            tombstone_bytes_max: server.tombstone_bytes_max,
            maxmemory: server.maxmemory,
            cold_bytes_max: server.cold_bytes_max,
            disks: if self.has(Feature::NoDirectory) { None } else { Some(server.appendfsync) },
            without_log: server.save.clone(),
            other_settings: server,
            allowance_bytes_min: Some(ALLOWANCE_BYTES),
            keeps_skews: false,
            snapshot_part_bytes: SNAPSHOT_PART_BYTES,
            ..setup
        }
    }
}
