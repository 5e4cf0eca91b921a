//! The themes in which a cluster has to behave as one Redis (`model/`). A request of their clients is a whole trial.

use super::themes::{
    CRASHES, CUTS, DELAYS, FREEZES, LATE_MESSAGES, LINK_FAULTS, MESSAGE_LOSS, MIX, ONE_WAY_CUTS, RESTARTS,
};
use super::{QuorumSizes, SKEW_MS_MAX, SpecialNode, Theme};
use crate::fault_injector::{FaultAction, FaultInjector};
use crate::model::Workload;

const UNEVEN_LINKS: &[FaultAction] = &[FaultInjector::set_delays, FaultInjector::congest_links];
pub(super) const READ_ONE: &[(u16, QuorumSizes)] = &[(3, (3, 2, 1)), (5, (3, 2, 1)), (5, (3, 2, 1))];
const READ_TWO: &[(u16, QuorumSizes)] = &[(3, (3, 2, 2)), (5, (3, 2, 2))];

/// Where the cluster has R = 1 and the workload needs R = 2, each connection chooses that.
pub(super) const HEALTHY: Theme = Theme {
    name: "model of all commands in a healthy cluster",
    weight: 2,
    clusters: &[(3, (3, 2, 2)), (5, (3, 2, 2)), (3, (3, 2, 1)), (5, (3, 2, 1))],
    skews_ms: &[1, 100],
    keys: 1..2,
    clients: 2..4,
    requests: 5..9,
    request_intervals_ms: &[10, 100],
    mix: MIX,
    fault_intervals_ms: &[50, 200],
    wakeup_percent: 40,
    delays_ms: &[2, 4, 10],
    reorder_delays_ms: &[50],
    fault_groups: &[(100, UNEVEN_LINKS)],
    collects_tombstones: false,
    special_node: SpecialNode::None,
    disks: None,
};

const FAULTS: Theme = Theme {
    name: "model of all commands under faults",
    skews_ms: &[1, 1_000, SKEW_MS_MAX],
    request_intervals_ms: &[100, 600],
    fault_intervals_ms: &[100, 400, 1_000],
    fault_groups: &[
        (100, UNEVEN_LINKS),
        (50, &[FaultInjector::congest_links_badly]),
        (30, DELAYS),
        (60, CUTS),
        (50, CRASHES),
        (40, RESTARTS),
        (40, FREEZES),
        (30, ONE_WAY_CUTS),
        (30, LINK_FAULTS),
        (30, &[FaultInjector::reset_links]),
    ],
    ..HEALTHY
};

const SINGLE_FAILURES: Theme = Theme {
    name: "model of all commands under single failures",
    weight: 1,
    clusters: READ_TWO,
    request_intervals_ms: &[2_000],
    fault_intervals_ms: &[50],
    wakeup_percent: 0,
    delays_ms: &[2, 4],
    fault_groups: &[(100, &[FaultInjector::fail_one])],
    ..FAULTS
};

/// One replica is often far behind the others.
const LAGGING: Theme = Theme {
    clients: 4..7,
    fault_intervals_ms: &[100, 400],
    fault_groups: &[(100, &[FaultInjector::congest_links_badly]), (30, UNEVEN_LINKS)],
    ..HEALTHY
};

/// It tests the model itself.
const SINGLE_NODE: Theme =
    Theme { name: "model of a single node as a healthy cluster", weight: 1, clusters: &[(1, (1, 1, 1))], ..HEALTHY };

pub(super) static MODEL_THEMES: [(Workload, Theme); 20] = [
    (Workload::AllCommands, HEALTHY),
    (Workload::AllCommands, FAULTS),
    (Workload::AllCommands, SINGLE_FAILURES),
    (Workload::AllCommands, SINGLE_NODE),
    (Workload::SimpleCommands, Theme { name: "model of simple commands in a healthy cluster", weight: 1, ..HEALTHY }),
    (Workload::SimpleCommands, Theme { name: "model of simple commands under faults", weight: 1, ..FAULTS }),
    (Workload::Writes, Theme { name: "model of writes in a healthy cluster", clusters: READ_ONE, ..HEALTHY }),
    (Workload::Writes, Theme { name: "model of writes under faults", clusters: READ_ONE, ..FAULTS }),
    (Workload::NodeReads, Theme { name: "model of node reads in a healthy cluster", clusters: READ_ONE, ..LAGGING }),
    // A node without a copy keeps this promise while two replicas answer.
    (
        Workload::NodeReads,
        Theme { name: "model of node reads under faults", clients: 4..7, clusters: &[(3, (3, 2, 1))], ..FAULTS },
    ),
    (
        Workload::NodeReads,
        Theme {
            name: "model of node reads under single failures",
            clients: 4..7,
            clusters: READ_ONE,
            ..SINGLE_FAILURES
        },
    ),
    (Workload::Notifications, Theme { name: "model of notifications in a healthy cluster", clients: 5..8, ..LAGGING }),
    (Workload::Notifications, Theme { name: "model of notifications under faults", clients: 5..8, ..FAULTS }),
    (Workload::Caches, Theme { name: "model of caches in a healthy cluster", weight: 1, ..LAGGING }),
    (Workload::Caches, Theme { name: "model of caches under faults", weight: 1, ..FAULTS }),
    (
        Workload::BlockedClients,
        Theme { name: "model of blocked clients in a healthy cluster", skews_ms: &[1], requests: 2..4, ..HEALTHY },
    ),
    (Workload::Searches, Theme { name: "model of searches in a healthy cluster", weight: 1, ..LAGGING }),
    (Workload::Searches, Theme { name: "model of searches under faults", ..FAULTS }),
    (
        Workload::Searches,
        Theme {
            name: "model of searches amid reverts and jumps of clocks",
            weight: 1,
            clusters: &[(3, (3, 3, 1)), (4, (3, 3, 1)), (3, (3, 2, 2)), (4, (2, 2, 1))],
            fault_groups: &[
                (100, CUTS),
                (60, LATE_MESSAGES),
                (60, MESSAGE_LOSS),
                (40, UNEVEN_LINKS),
                (70, &[FaultInjector::jump_one_clock]),
            ],
            ..FAULTS
        },
    ),
    (Workload::Searches, Theme { name: "model of searches under single failures", ..SINGLE_FAILURES }),
];
