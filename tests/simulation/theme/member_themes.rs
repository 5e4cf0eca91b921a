//! The themes in which members and quorums change.

use ringkv::config::AppendFsync;

use super::{Mix, SKEW_MS_MAX, SpecialNode, Theme};
use crate::fault_injector::{FaultAction, FaultInjector};

const MOVES: &[FaultAction] = &[FaultInjector::join, FaultInjector::leave, FaultInjector::leave];
const OTHER_CHANGES: &[FaultAction] =
    &[FaultInjector::replace, FaultInjector::set_quorum, FaultInjector::set_quorum, FaultInjector::cancel];
const CUTS: &[FaultAction] = &[
    FaultInjector::cut_one_way,
    FaultInjector::isolate,
    FaultInjector::heal,
    FaultInjector::heal,
    FaultInjector::heal,
];

const UNDER_FAULTS: Theme = Theme {
    name: "members that come and go under faults",
    weight: 1,
    clusters: &[(3, (3, 2, 2)), (4, (3, 2, 2)), (5, (3, 2, 2)), (3, (3, 3, 2)), (4, (4, 3, 2))],
    skews_ms: &[1, 1_000, SKEW_MS_MAX],
    keys: 6..12,
    clients: 3..6,
    requests: 80..140,
    request_intervals_ms: &[40, 80],
    mix: Mix {
        reads: 40,
        flushes: 1,
        pipelines: 10,
        short_lived: 0,
        deletes: 15,
        hang_ups: 3,
        updates: 30,
        transfers: 10,
    },
    fault_intervals_ms: &[150, 400],
    wakeup_percent: 20,
    delays_ms: &[1, 4],
    reorder_delays_ms: &[20],
    fault_groups: &[
        (100, MOVES),
        (80, OTHER_CHANGES),
        (50, &[FaultInjector::disturb_pause]),
        (40, CUTS),
        (40, &[FaultInjector::restart, FaultInjector::crash, FaultInjector::start, FaultInjector::start]),
        (20, &[FaultInjector::freeze, FaultInjector::thaw, FaultInjector::thaw]),
        (20, &[FaultInjector::set_link_faults]),
    ],
    collects_tombstones: false,
    special_node: SpecialNode::None,
    disks: None,
};

const SETTINGS: Theme = Theme {
    name: "members whose zones and times change",
    fault_groups: &[
        (100, &[FaultInjector::set_zones, FaultInjector::set_times, FaultInjector::set_move_rate]),
        (70, MOVES),
        (40, &[FaultInjector::lose_for_good, FaultInjector::cancel]),
        (50, &[FaultInjector::disturb_pause]),
        (40, CUTS),
        (40, &[FaultInjector::restart]),
        (20, &[FaultInjector::freeze, FaultInjector::thaw, FaultInjector::thaw]),
        (20, &[FaultInjector::set_link_faults]),
    ],
    ..UNDER_FAULTS
};

pub(super) static MEMBER_THEMES: [Theme; 5] = [
    UNDER_FAULTS,
    Theme { name: "members with directories", disks: Some(AppendFsync::Always), ..UNDER_FAULTS },
    // No other replica hides a write that was not copied.
    Theme {
        name: "members with few copies",
        clusters: &[(2, (1, 1, 1)), (3, (1, 1, 1)), (2, (2, 2, 1))],
        requests: 150..250,
        mix: Mix { transfers: 0, ..UNDER_FAULTS.mix },
        request_intervals_ms: &[4, 15],
        fault_intervals_ms: &[100],
        delays_ms: &[1, 4, 15],
        fault_groups: &[(100, MOVES), (50, &[FaultInjector::set_quorum]), (50, &[FaultInjector::set_delays])],
        ..UNDER_FAULTS
    },
    SETTINGS,
    // A node without a directory would restart with the former secret.
    Theme {
        name: "members whose secret changes",
        disks: Some(AppendFsync::Always),
        fault_groups: &[
            (100, &[FaultInjector::set_secret, FaultInjector::set_secret, FaultInjector::disturb_pause]),
            (50, &[FaultInjector::leave, FaultInjector::cancel, FaultInjector::set_times]),
            (60, CUTS),
            (60, &[FaultInjector::restart]),
        ],
        ..UNDER_FAULTS
    },
];
