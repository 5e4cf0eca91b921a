//! The themes in which nodes have disks.

use ringkv::config::AppendFsync;

use super::themes::{ISOLATIONS, LATE_MESSAGES, MESSAGE_LOSS, MIX, RESTARTS};
use super::{Mix, SKEW_MS_MAX, SpecialNode, Theme};
use crate::fault_injector::{FaultAction, FaultInjector};

const POWER_CUTS: &[FaultAction] = &[FaultInjector::cut_power_of_one];
const OUTAGES: &[FaultAction] = &[FaultInjector::restart_all];
const SNAPSHOTS: &[FaultAction] = &[FaultInjector::begin_snapshots];
const BAD_DISK: &[FaultAction] = &[FaultInjector::disturb_disk];

const ALWAYS: Theme = Theme {
    name: "disks that always sync, and power cuts of all",
    weight: 1,
    clusters: &[(1, (1, 1, 1)), (3, (3, 2, 2)), (3, (3, 2, 2)), (3, (3, 3, 1)), (4, (3, 2, 2))],
    skews_ms: &[1, 1_000, SKEW_MS_MAX],
    // Enough keys that a lost write is read before it is overwritten.
    keys: 8..16,
    clients: 4..7,
    requests: 15..30,
    request_intervals_ms: &[200, 600],
    mix: Mix { flushes: 1, updates: 30, ..MIX },
    fault_intervals_ms: &[1_500, 3_000],
    wakeup_percent: 100,
    delays_ms: &[1],
    reorder_delays_ms: &[30],
    fault_groups: &[(100, OUTAGES), (50, POWER_CUTS), (80, SNAPSHOTS), (50, ISOLATIONS), (30, BAD_DISK)],
    collects_tombstones: false,
    special_node: SpecialNode::None,
    disks: Some(AppendFsync::Always),
};

const STAND_IN: Theme = Theme {
    name: "disks that stand in for a replica that is away",
    clusters: &[(3, (3, 2, 2)), (3, (3, 2, 2)), (4, (3, 2, 2))],
    keys: 4..8,
    // The faults wake the clients, so that few requests meet a cluster without a quorum.
    request_intervals_ms: &[3_000],
    mix: Mix { flushes: 1, updates: 70, ..MIX },
    fault_intervals_ms: &[300],
    wakeup_percent: 0,
    fault_groups: &[(100, &[FaultInjector::lose_two_in_turn])],
    ..ALWAYS
};

pub(super) static DISK_THEMES: [Theme; 8] = [
    ALWAYS,
    STAND_IN,
    Theme {
        name: "disks that stand in, and transfers",
        clusters: &[(3, (3, 2, 2)), (3, (3, 2, 2)), (5, (3, 2, 2))],
        mix: Mix { flushes: 0, updates: 70, transfers: 80, ..MIX },
        ..STAND_IN
    },
    Theme {
        name: "disks and transfers across power cuts",
        clusters: &[(1, (1, 1, 1)), (3, (3, 2, 2)), (3, (3, 2, 2)), (3, (3, 2, 1)), (5, (3, 2, 2))],
        mix: Mix { flushes: 0, updates: 70, transfers: 80, ..MIX },
        ..ALWAYS
    },
    Theme {
        name: "disks that lose their last second",
        clusters: &[(3, (3, 2, 2)), (3, (3, 3, 1)), (3, (3, 3, 1)), (4, (3, 2, 2))],
        fault_groups: &[
            (100, OUTAGES),
            (40, POWER_CUTS),
            (30, RESTARTS),
            (40, SNAPSHOTS),
            (50, ISOLATIONS),
            (20, MESSAGE_LOSS),
        ],
        disks: Some(AppendFsync::EverySec),
        ..ALWAYS
    },
    Theme {
        name: "disks that hold reverted writes",
        clusters: &[(3, (3, 3, 1))],
        skews_ms: &[1],
        mix: Mix { flushes: 0, ..MIX },
        fault_groups: &[(100, POWER_CUTS), (30, LATE_MESSAGES)],
        special_node: SpecialNode::Refusing,
        disks: Some(AppendFsync::EverySec),
        ..ALWAYS
    },
    Theme {
        name: "disks that are replaced by old copies",
        clusters: &[(3, (3, 2, 2))],
        skews_ms: &[1, 100],
        keys: 8..16,
        clients: 2..4,
        requests: 15..20,
        request_intervals_ms: &[4_000],
        mix: Mix { reads: 15, flushes: 0, deletes: 50, ..MIX },
        fault_intervals_ms: &[9_000],
        wakeup_percent: 30,
        fault_groups: &[(100, &[FaultInjector::restore_old_directory])],
        collects_tombstones: true,
        disks: Some(AppendFsync::EverySec),
        ..ALWAYS
    },
    Theme {
        name: "eviction while replicas are behind",
        clusters: &[(3, (1, 1, 1)), (3, (3, 2, 2)), (3, (3, 2, 2)), (3, (3, 2, 1)), (4, (3, 2, 2))],
        keys: 4..10,
        fault_intervals_ms: &[500, 1_500],
        fault_groups: &[
            (100, &[FaultInjector::limit_memory, FaultInjector::limit_memory]),
            (60, &[FaultInjector::rotate_outage]),
            (50, ISOLATIONS),
            (40, MESSAGE_LOSS),
            (30, LATE_MESSAGES),
            (30, POWER_CUTS),
            (20, SNAPSHOTS),
        ],
        ..ALWAYS
    },
];
