//! The themes in which a quorum is always up, so that no client of a sound node may get an error (`single_failures.rs`).

use ringkv::config::AppendFsync;

use super::themes::MIX;
use super::{Mix, SKEW_MS_MAX, SpecialNode, Theme};
use crate::fault_injector::FaultInjector;

const WRITES: Theme = Theme {
    name: "writes and updates while one node fails",
    weight: 2,
    clusters: &[(3, (3, 2, 2)), (3, (3, 2, 2)), (5, (3, 2, 2)), (3, (3, 2, 1)), (5, (3, 2, 1)), (5, (5, 3, 3))],
    skews_ms: &[1, 1_000, SKEW_MS_MAX],
    keys: 1..3,
    clients: 3..7,
    requests: 15..30,
    request_intervals_ms: &[600, 2_000],
    mix: Mix { reads: 30, flushes: 0, hang_ups: 0, updates: 55, ..MIX },
    fault_intervals_ms: &[50],
    wakeup_percent: 0,
    delays_ms: &[2, 4],
    reorder_delays_ms: &[50],
    fault_groups: &[(100, &[FaultInjector::fail_one])],
    collects_tombstones: false,
    special_node: SpecialNode::None,
    disks: None,
};

const OTHERS: Theme = Theme { weight: 1, ..WRITES };

pub(super) static SINGLE_FAILURE_THEMES: [Theme; 7] = [
    WRITES,
    Theme { name: "transactions while one node fails", mix: Mix { transfers: 70, ..WRITES.mix }, ..OTHERS },
    Theme { name: "shared keys while one node fails", ..WRITES },
    Theme { name: "shared keys in groups while one node fails", clients: 6..10, requests: 10..20, ..OTHERS },
    Theme { name: "shared keys with logs while one node fails", disks: Some(AppendFsync::Always), ..OTHERS },
    Theme {
        name: "sessions while one node fails",
        clusters: &[(3, (3, 2, 2)), (5, (3, 2, 2))],
        skews_ms: &[1],
        requests: 8..14,
        ..OTHERS
    },
    Theme {
        name: "members that change while one node fails",
        clusters: &[(3, (3, 2, 2)), (4, (3, 2, 2))],
        requests: 30..50,
        request_intervals_ms: &[200, 600],
        fault_intervals_ms: &[400],
        fault_groups: &[(100, &[FaultInjector::fail_one, FaultInjector::join, FaultInjector::leave])],
        ..OTHERS
    },
];
