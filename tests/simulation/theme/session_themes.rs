//! The themes about what a session does: pipelines, blocking pops, pushes, streams, backups and the tables that all nodes share (`sessions/`).

use ringkv::config::AppendFsync;

use super::themes::{CRASHES, CUTS, DELAYS, FREEZES, LINK_FAULTS, MESSAGE_LOSS, MIX, ONE_WAY_CUTS, RESTARTS};
use super::{SKEW_MS_MAX, SpecialNode, Theme};
use crate::fault_injector::FaultInjector;

const HEALTHY: Theme = Theme {
    name: "sessions in a healthy cluster",
    weight: 2,
    clusters: &[(3, (3, 2, 1)), (3, (3, 2, 1)), (5, (3, 2, 1)), (3, (3, 2, 2)), (5, (3, 2, 2)), (1, (1, 1, 1))],
    skews_ms: &[1],
    keys: 1..2,
    clients: 5..9,
    requests: 8..14,
    request_intervals_ms: &[2, 40],
    mix: MIX,
    fault_intervals_ms: &[50, 200],
    wakeup_percent: 40,
    delays_ms: &[1, 4, 8],
    reorder_delays_ms: &[50],
    fault_groups: &[(100, &[FaultInjector::set_delays])],
    collects_tombstones: false,
    special_node: SpecialNode::None,
    disks: None,
};

/// With R = 1, a connection need not read its own writes during faults.
const FAULTS: Theme = Theme {
    name: "sessions while nodes die and are cut off",
    weight: 1,
    clusters: &[(3, (3, 2, 2)), (5, (3, 2, 2))],
    request_intervals_ms: &[60, 400],
    fault_intervals_ms: &[200, 1_000],
    fault_groups: &[(70, DELAYS), (60, CUTS), (50, CRASHES), (40, RESTARTS), (30, FREEZES), (30, LINK_FAULTS)],
    ..HEALTHY
};

const DISKS: Theme = Theme {
    name: "sessions with saved tables",
    clusters: &[(3, (3, 2, 2))],
    fault_groups: &[
        (100, &[FaultInjector::cut_power_of_one]),
        (50, &[FaultInjector::lose_directory]),
        (70, CUTS),
        (40, MESSAGE_LOSS),
    ],
    disks: Some(AppendFsync::Always),
    ..FAULTS
};

/// Consumer groups and backups promise the same with any R and any clocks.
const BACKUPS: Theme = Theme {
    name: "sessions with streams and backups under faults",
    weight: 2,
    clusters: &[(3, (3, 2, 1)), (3, (3, 2, 2)), (5, (3, 2, 1)), (5, (3, 2, 2))],
    skews_ms: &[1, 1_000, SKEW_MS_MAX],
    request_intervals_ms: &[20, 200],
    fault_intervals_ms: &[100, 400],
    delays_ms: &[1, 4],
    fault_groups: &[
        (70, &[FaultInjector::set_delays, FaultInjector::congest_links]),
        (60, CUTS),
        (40, ONE_WAY_CUTS),
        (40, CRASHES),
        (40, RESTARTS),
        (30, FREEZES),
        (30, LINK_FAULTS),
    ],
    ..FAULTS
};

pub(super) static SESSION_THEMES: [Theme; 7] = [
    HEALTHY,
    FAULTS,
    DISKS,
    BACKUPS,
    Theme { name: "sessions with streams and backups in a healthy cluster", weight: 1, ..HEALTHY },
    Theme { name: "sessions with streams and backups that lose power", ..DISKS },
    Theme {
        name: "sessions with streams and backups while nodes join and leave",
        weight: 1,
        fault_groups: &[
            (100, &[FaultInjector::join, FaultInjector::leave, FaultInjector::set_delays]),
            (40, &[FaultInjector::restart]),
        ],
        ..BACKUPS
    },
];
