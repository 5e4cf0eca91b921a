//! `# Convergence`: whether the replicas are equal, and which repairs made them so.
//!
//! Without these fields, the first to notice a lag would be a client that reads a stale value. So each peer has a line
//! on the slots that it shares with this node and on the hints kept for it. Unknown fields are left out.

use std::fmt::Write as _;

use ringkv_base::time::UnixMs;
use ringkv_cluster::node::PeerAgreement;
use ringkv_cluster::replica::{ClockStatus, HintStatus};

use super::Report;

impl Report<'_> {
    pub(super) fn add_convergence(&mut self) {
        let coordinator = &self.server.coordinator;
        let (node, replica) = (&coordinator.node, &coordinator.replica);
        let peers = replica.topology.numbers().filter(|&node| node != replica.number);
        for (position, peer) in peers.enumerate() {
            let id = replica.topology.name(peer);
            let known = peer_fields(node.repairs.agreement(peer), coordinator.hint_status(peer), self.now);
            // Clients keep all sections' fields in one map, and `# Ring` has a field `peer0` already.
            self.field(format_args!("peer{position}_convergence"), format_args!("id={id}{known}"));
        }
        self.add_repairs();
        let counts = self.counts();
        self.field("tombstones", counts.tombstones);
        self.field(
            "excluded_nodes",
            replica.topology.numbers().filter(|&peer| node.membership.is_excluded(peer)).count(),
        );
        self.field("voided_versions", counts.abort_markers);
        self.field("open_records", counts.uncommitted_records);
        self.field("open_records_closed_early", counts.committed_early);
        self.add_catch_up();
        self.add_indexes();
        self.add_clocks();
    }

    /// How far this node's search indexes are built.
    fn add_indexes(&mut self) {
        let (count, dropped, unbuilt) = self.server.indexes.progress();
        self.field("search_number_of_indexes", count);
        self.field("search_indexes_building", unbuilt.len());
        self.field("search_indexes_out_of_memory", dropped);
        self.field("search_percent_indexed", unbuilt.into_iter().min().unwrap_or(100));
    }

    /// The state of this node's clocks.
    fn add_clocks(&mut self) {
        let ClockStatus { state, off_by_ms, hybrid_ahead_ms } = self.server.replica.clock_status();
        self.field("clock_state", state.as_str());
        self.field("clock_off_by_ms", off_by_ms);
        self.field("hybrid_clock_ahead_ms", hybrid_ahead_ms);
    }

    fn add_repairs(&mut self) {
        let convergence = &self.server.replica.convergence;
        self.counter("repairs_by_hint", &convergence.repairs_by_hint);
        self.counter("repairs_by_read", &convergence.repairs_by_read);
        self.counter("repairs_by_anti_entropy", &convergence.repairs_by_anti_entropy);
        self.counter("stale_reads", &convergence.stale_reads);
        self.counter("reverted_writes", &convergence.reverted_writes);
        self.counter("one_round_updates", &convergence.one_round_updates);
        self.counter("one_round_fallbacks", &convergence.one_round_fallbacks);
        self.counter("decided_requests", &convergence.decided_requests);
        self.counter("undecided_requests", &convergence.undecided_requests);
        self.field("ledger_bytes", self.server.replica.store.ledger.bytes());
        self.counter("large_values_copied", &convergence.large_values_copied);
        self.counter("deltas_fetched", &convergence.deltas_fetched);
        self.field("backlog_bytes", self.server.replica.backlog.bytes());
        let cache = &self.server.replica.value_cache;
        let (keys, bytes) = cache.size();
        self.field("value_cache_keys", keys);
        self.field("value_cache_bytes", bytes);
        self.counter("value_cache_hits", &cache.hits);
        self.counter("value_cache_misses", &cache.misses);
        self.field("unreported_changes_bytes", self.server.replica.store.observers().watchers.pending_bytes());
    }

    fn add_catch_up(&mut self) {
        let (node, replica) = (&self.server.node, &self.server.replica);
        let (owned, syncing) = (super::slots_owned(replica), replica.syncing.count());
        self.field("slots_syncing", syncing);
        self.field("sync_percent", sync_percent(owned.into(), syncing));
        let progress = node.repairs.sync_progress();
        let took_ms = progress.ended.unwrap_or(self.now).0.saturating_sub(progress.began.0);
        self.field("sync_duration_ms", took_ms);
        self.field("sync_records", progress.records_fetched);
        self.field("sync_bytes", progress.bytes_fetched);
        self.field("sync_records_per_sec", per_second(progress.records_fetched, took_ms));
    }
}

/// The known fields of a peer, each preceded by a comma.
fn peer_fields(agreement: PeerAgreement, hints: HintStatus, now: UnixMs) -> String {
    let PeerAgreement { equal, differing, agreed_at, .. } = agreement;
    let mut text = format!(",slots_equal={equal},slots_differing={differing}");
    if let Some(agreed_at) = agreed_at {
        let _ = write!(text, ",agreed_age_ms={}", now.0.saturating_sub(agreed_at.0));
    }
    let HintStatus { count, bytes, oldest_age_ms, dropped } = hints;
    let _ = write!(text, ",hints={count},hint_bytes={bytes},hint_oldest_ms={oldest_age_ms},hints_dropped={dropped}");
    text
}

/// Percentage of the owned slots that are in sync, rounded down so that 100 means all.
pub(super) fn sync_percent(owned: usize, syncing: usize) -> usize {
    100 * owned.saturating_sub(syncing) / owned.max(1)
}

/// The rate of `count` in `ms` milliseconds.
fn per_second(count: u64, ms: u64) -> u64 {
    count.saturating_mul(1000) / ms.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestBench;

    #[test]
    fn unknown_fields_of_a_peer_are_left_out() {
        let (now, agreed_at) = (UnixMs(10_000), Some(UnixMs(9_400)));
        let agreement = PeerAgreement { equal: 16_380, differing: 4, compared_at: agreed_at, agreed_at };
        let hints = HintStatus { count: 12, bytes: 3456, oldest_age_ms: 780, dropped: 9 };
        let equal = ",slots_equal=16380,slots_differing=4";
        let hint_fields = ",hints=12,hint_bytes=3456,hint_oldest_ms=780,hints_dropped=9";
        assert_eq!(peer_fields(agreement, hints, now), format!("{equal},agreed_age_ms=600{hint_fields}"));
        let never = PeerAgreement { agreed_at: None, ..agreement };
        assert_eq!(peer_fields(never, hints, now), format!("{equal}{hint_fields}"));
    }

    #[test]
    fn a_node_in_sync_is_at_a_hundred_percent() {
        assert_eq!([sync_percent(300, 300), sync_percent(300, 1), sync_percent(300, 0)], [0, 99, 100]);
        assert_eq!(sync_percent(0, 0), 0);
    }

    #[test]
    fn every_counter_has_its_line() {
        let mut bench = TestBench::three_nodes();
        let text = bench.ask("INFO convergence");
        for line in [
            "# Convergence",
            "peer0_convergence:id=node-2,slots_equal=0,slots_differing=0,hints=0,hint_bytes=0,hint_oldest_ms=0,hints_dropped=0",
            "peer1_convergence:id=node-3,slots_equal=0,slots_differing=0,hints=0,hint_bytes=0,hint_oldest_ms=0,hints_dropped=0",
            "repairs_by_hint:0",
            "repairs_by_read:0",
            "repairs_by_anti_entropy:0",
            "stale_reads:0",
            "reverted_writes:0",
            "one_round_updates:0",
            "one_round_fallbacks:0",
            "decided_requests:0",
            "undecided_requests:0",
            "ledger_bytes:0",
            "large_values_copied:0",
            "deltas_fetched:0",
            "backlog_bytes:0",
            "value_cache_keys:0",
            "value_cache_bytes:0",
            "value_cache_hits:0",
            "value_cache_misses:0",
            "unreported_changes_bytes:0",
            "tombstones:0",
            "excluded_nodes:0",
            "voided_versions:0",
            "open_records:0",
            "open_records_closed_early:0",
            "clock_state:ok",
            "clock_off_by_ms:0",
            "hybrid_clock_ahead_ms:0",
            "slots_syncing:16384",
            "sync_percent:0",
            "sync_records:0",
            "sync_bytes:0",
            "sync_records_per_sec:0",
            "search_number_of_indexes:0",
            "search_indexes_building:0",
            "search_percent_indexed:100",
        ] {
            assert!(text.lines().any(|other| other == line), "no {line} in\n{text}");
        }
    }
}
