//! A node's share of the keys: what DBSIZE, SCAN and KEYS cover in the client view `cluster`.
//!
//! Cluster clients send these commands to every master and join the replies. So a node answers for the slots of which
//! CLUSTER SLOTS calls it the master. The keys still come from as many replicas as in any other scan.

use std::sync::Arc;

use ringkv_base::config::ClientView;
use ringkv_base::database::Database;
use ringkv_base::ring::{NodeNumber, ScanPosition, Slot};
use ringkv_base::scan_filter::ScanFilter;
use ringkv_cluster::coordinator::{DueEvents, QuorumError, ScanRange, ScannedKeys};
use ringkv_peer::LinkState;

use crate::server::Server;

/// DBSIZE for a client with this `view`.
pub(crate) async fn count_keys(server: &Server, view: ClientView, database: Database) -> Result<u64, QuorumError> {
    if view != ClientView::Cluster {
        return server.coordinator.count_keys(database).await;
    }
    // A node that is catching up cannot count its slots, so the next replica does.
    let replica = &server.replica;
    let is_in_sync =
        |node| if node == replica.number { replica.syncing.count() == 0 } else { !replica.is_peer_syncing(node) };
    let counting: Vec<_> = replica.topology.numbers().filter(|&node| is_up(server, node) && is_in_sync(node)).collect();
    let slots: Vec<Slot> = replica.counted_slots(&counting).collect();
    server.coordinator.count_keys_in(&slots, database).await
}

/// About `count` keys of `range` for a client with this `view`, and where to go on. Keys that the `filter` rules out
/// may be left out, and are a part of the `count`.
pub(crate) async fn scan(
    server: &Server,
    view: ClientView,
    mut range: ScanRange,
    filter: Option<&Arc<ScanFilter>>,
    count: usize,
) -> Result<ScannedKeys, QuorumError> {
    if view != ClientView::Cluster {
        return scan_behind_events(server, range, filter, count).await;
    }
    let is_own = |slot| {
        let replicas = server.replica.topology.replicas(slot);
        replicas.iter().find(|&&node| is_up(server, node)) == Some(&server.replica.number)
    };
    let mut scanned = ScannedKeys::default();
    while let Some(own) = first_own_part(range, is_own) {
        if scanned.passed() >= count {
            return Ok(ScannedKeys { next: Some(own.from), ..scanned });
        }
        let page = scan_behind_events(server, own, filter, count - scanned.passed()).await?;
        scanned.keys.extend(page.keys);
        scanned.left_out += page.left_out;
        match (page.next, Slot::new(own.until)) {
            (None, Some(slot)) => range = range.from(ScanPosition::new(slot, 0)),
            (next, _) => return Ok(ScannedKeys { next, ..scanned }),
        }
    }
    Ok(scanned)
}

/// Scans `range`, and waits for the events of the expired keys that the scan has passed over.
async fn scan_behind_events(
    server: &Server,
    range: ScanRange,
    filter: Option<&Arc<ScanFilter>>,
    count: usize,
) -> Result<ScannedKeys, QuorumError> {
    let mut scanned = server.coordinator.scan(range, filter, count).await?;
    if !scanned.gone.is_empty() {
        DueEvents::ask(&server.coordinator, std::mem::take(&mut scanned.gone)).publish(&server.updates).await;
    }
    Ok(scanned)
}

fn is_up(server: &Server, node: NodeNumber) -> bool {
    node == server.replica.number || server.coordinator.peers.link_state(node) == LinkState::Up
}

/// The first part of `range` whose slots are all this node's own.
fn first_own_part(range: ScanRange, is_own: impl Fn(Slot) -> bool) -> Option<ScanRange> {
    let mut slots = (range.from.slot().number()..range.until).filter_map(Slot::new);
    let first = slots.find(|&slot| is_own(slot))?;
    let until = slots.find(|&slot| !is_own(slot)).map_or(range.until, Slot::number);
    Some(ScanRange { until, ..range.from(ScanPosition::new(first, 0)) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_begins_at_the_cursor_or_the_next_own_slot_and_ends_before_a_foreign_one() {
        let range = |slot, hash, until| ScanRange {
            from: ScanPosition::new(Slot::new(slot).unwrap(), hash),
            until,
            database: None,
        };
        let is_own = |slot: Slot| matches!(slot.number(), 2..5 | 16_380..);
        for (whole, part) in [
            (ScanRange::ALL, Some(range(2, 0, 5))),
            (range(3, 7, 100), Some(range(3, 7, 5))),
            (range(3, 0, 4), Some(range(3, 0, 4))),
            (range(5, 7, 16_384), Some(range(16_380, 0, 16_384))),
            (range(5, 0, 100), None),
            (range(4, 0, 4), None),
        ] {
            assert_eq!(first_own_part(whole, is_own), part, "{whole:?}");
        }
    }
}
