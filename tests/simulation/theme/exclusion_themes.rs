//! The themes in which no tombstone waits for an absent node, so that each longer absence ends with a new copy.

use ringkv::config::AppendFsync;

use super::themes::{CRASHES, FREEZES, ISOLATIONS, LATE_MESSAGES, MIX, ONE_WAY_CUTS};
use super::{Mix, SKEW_MS_MAX, SpecialNode, Theme};
use crate::fault_injector::FaultInjector;

const IN_MEMORY: Theme = Theme {
    name: "tombstones beyond their limit",
    weight: 1,
    clusters: &[(3, (3, 2, 2)), (3, (3, 2, 2)), (3, (3, 2, 1)), (5, (3, 2, 2)), (5, (5, 3, 3))],
    skews_ms: &[1, 1_000, SKEW_MS_MAX],
    keys: 8..16,
    clients: 3..6,
    requests: 20..30,
    request_intervals_ms: &[600, 1_200],
    mix: Mix { flushes: 0, deletes: 50, updates: 30, ..MIX },
    fault_intervals_ms: &[2_000, 4_000],
    wakeup_percent: 70,
    delays_ms: &[1],
    reorder_delays_ms: &[30],
    fault_groups: &[(100, ISOLATIONS), (50, FREEZES), (50, CRASHES), (20, ONE_WAY_CUTS), (15, LATE_MESSAGES)],
    collects_tombstones: false,
    special_node: SpecialNode::None,
    disks: None,
};

pub(super) static EXCLUSION_THEMES: [Theme; 4] = [
    IN_MEMORY,
    Theme { name: "disks and tombstones beyond their limit", disks: Some(AppendFsync::Always), ..IN_MEMORY },
    Theme {
        name: "transactions and tombstones beyond their limit",
        mix: Mix { transfers: 50, ..IN_MEMORY.mix },
        ..IN_MEMORY
    },
    Theme {
        name: "members and tombstones beyond their limit",
        clusters: &[(3, (3, 2, 2)), (4, (3, 2, 2))],
        fault_intervals_ms: &[2_000],
        fault_groups: &[(100, ISOLATIONS), (100, &[FaultInjector::join, FaultInjector::leave]), (50, CRASHES)],
        ..IN_MEMORY
    },
];
