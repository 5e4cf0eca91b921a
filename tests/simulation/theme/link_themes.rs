//! The themes in which all nodes run, and links are broken or reset (`link_faults.rs`). Their clients are those of `model/`.

use super::Theme;
use super::model_themes::{HEALTHY, READ_ONE};
use crate::fault_injector::{FaultAction, FaultInjector};
use crate::model::Workload;

const BROKEN: Theme = Theme {
    weight: 1,
    skews_ms: &[1],
    requests: 3..6,
    delays_ms: &[2, 4],
    fault_groups: &[(100, &[FaultInjector::set_delays])],
    ..HEALTHY
};

const RESETS: Theme =
    Theme { fault_intervals_ms: &[20, 100], fault_groups: &[(100, &[FaultInjector::reset_links])], ..BROKEN };

const ONE_LINK: Option<FaultAction> = Some(FaultInjector::break_one_link);
const ONE_NODE: Option<FaultAction> = Some(FaultInjector::break_links_to_one_node);

/// Each with the fault that lasts from before the first request until the end.
pub(super) static LINK_THEMES: [(Workload, Option<FaultAction>, Theme); 11] = [
    (Workload::Workers, ONE_LINK, Theme { name: "faulty links: workers at a broken link", weight: 2, ..BROKEN }),
    (
        Workload::BlockedClients,
        ONE_LINK,
        Theme { name: "faulty links: the order of waiting at a broken link", requests: 2..4, ..BROKEN },
    ),
    (Workload::AllCommands, ONE_LINK, Theme { name: "faulty links: all commands at a broken link", ..BROKEN }),
    (Workload::Searches, ONE_LINK, Theme { name: "faulty links: searches at a broken link", ..BROKEN }),
    (Workload::Workers, ONE_NODE, Theme { name: "faulty links: workers at a node that none can dial", ..BROKEN }),
    (
        Workload::AllCommands,
        ONE_NODE,
        Theme { name: "faulty links: all commands at a node that none can dial", ..BROKEN },
    ),
    (Workload::Workers, None, Theme { name: "faulty links: workers amid resets", weight: 2, ..RESETS }),
    (Workload::AllCommands, None, Theme { name: "faulty links: all commands amid resets", weight: 2, ..RESETS }),
    (Workload::Writes, None, Theme { name: "faulty links: writes amid resets", clusters: READ_ONE, ..RESETS }),
    (Workload::Caches, None, Theme { name: "faulty links: caches amid resets", ..RESETS }),
    (Workload::Searches, None, Theme { name: "faulty links: searches amid resets", ..RESETS }),
];
