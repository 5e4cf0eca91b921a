//! The themes in which plain requests and transactions use the same keys (`shared_keys.rs`).

use ringkv::config::AppendFsync;

use super::themes::{
    CRASHES, CUTS, DELAYS, FREEZES, LATE_MESSAGES, LINK_FAULTS, MESSAGE_LOSS, MIX, ONE_WAY_CUTS, RESTARTS,
};
use super::{SKEW_MS_MAX, SpecialNode, Theme};
use crate::fault_injector::FaultInjector;

const RACES: Theme = Theme {
    name: "shared keys on slow links",
    weight: 2,
    clusters: &[(3, (3, 2, 2)), (5, (3, 2, 2)), (3, (3, 2, 1)), (5, (3, 2, 1)), (5, (5, 3, 3))],
    skews_ms: &[1, 1_000, SKEW_MS_MAX],
    keys: 1..2,
    clients: 3..7,
    requests: 20..40,
    request_intervals_ms: &[10, 60, 200],
    mix: MIX,
    fault_intervals_ms: &[50, 200],
    wakeup_percent: 40,
    delays_ms: &[3, 10, 25],
    reorder_delays_ms: &[50],
    fault_groups: &[(100, DELAYS), (30, LATE_MESSAGES), (20, LINK_FAULTS)],
    collects_tombstones: false,
    special_node: SpecialNode::None,
    disks: None,
};

const FAULTS: Theme = Theme {
    name: "shared keys while nodes die and are cut off",
    request_intervals_ms: &[60, 200, 600],
    fault_intervals_ms: &[100, 400, 1_500],
    delays_ms: &[1, 10],
    fault_groups: &[
        (70, DELAYS),
        (60, CUTS),
        (50, CRASHES),
        (40, RESTARTS),
        (40, FREEZES),
        (30, ONE_WAY_CUTS),
        (30, MESSAGE_LOSS),
    ],
    ..RACES
};

const GROUPS: Theme = Theme {
    name: "shared keys in groups",
    weight: 1,
    clusters: &[(3, (3, 2, 2)), (3, (3, 2, 1)), (5, (3, 2, 1))],
    clients: 6..10,
    requests: 10..20,
    request_intervals_ms: &[10, 60],
    delays_ms: &[2, 4, 10],
    ..RACES
};

pub(super) static SHARED_KEY_THEMES: [Theme; 7] = [
    GROUPS,
    Theme {
        name: "shared keys in groups whose proposers die",
        request_intervals_ms: &[60, 200],
        fault_intervals_ms: FAULTS.fault_intervals_ms,
        fault_groups: FAULTS.fault_groups,
        ..GROUPS
    },
    RACES,
    Theme {
        name: "shared keys and a slow proposer",
        clusters: &[(3, (3, 2, 2)), (5, (3, 2, 2))],
        request_intervals_ms: &[30, 80],
        fault_groups: &[(100, &[FaultInjector::slow_down_transactions])],
        ..RACES
    },
    FAULTS,
    Theme { name: "shared keys on disks", weight: 1, disks: Some(AppendFsync::Always), ..FAULTS },
    Theme {
        name: "shared keys in a healthy cluster",
        skews_ms: &[1, 100],
        request_intervals_ms: &[2, 10, 40],
        delays_ms: &[2, 4],
        fault_groups: &[(100, &[FaultInjector::set_delays])],
        ..RACES
    },
];
