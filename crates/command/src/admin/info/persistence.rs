//! `# Persistence`: the node's files, and whether it has caught up after its start.
//!
//! A node that catches up serves clients, yet reports `loading:1`, so that monitoring sees that its copies do not count
//! yet. A snapshot is what Redis calls both a save and a rewrite of the log, so it shows under both names.

use ringkv_base::time::UnixMs;
use ringkv_cluster::disk::{Disk, DiskStatus, Health};
use ringkv_peer::SlowCause;

use crate::admin::backup_state;

use super::{Report, sync_percent};

/// Less free space is low however little data the node has.
const FREE_BYTES_MIN: u64 = 256 << 20;

impl Report<'_> {
    pub(super) fn add_persistence(&mut self) {
        let (node, replica) = (&self.server.node, &self.server.replica);
        let (owned, syncing) = (super::slots_owned(replica).into(), replica.syncing.count());
        self.field("loading", u8::from(syncing > 0));
        self.field("async_loading", 0);
        self.add_disk(node.persistence.disk().map(|disk| &**disk));
        for (name, value) in backup_state::info_fields(self.server, self.now) {
            self.field(name, value);
        }
        if syncing > 0 {
            let (progress, percent) = (node.repairs.sync_progress(), sync_percent(owned, syncing));
            self.field("loading_start_time", progress.began.0 / 1000);
            self.field("loading_loaded_bytes", progress.bytes_fetched);
            self.field("loading_loaded_perc", format_args!("{percent}.00"));
            self.field("loading_eta_seconds", eta_seconds(progress.began, percent, self.now));
        }
    }

    fn add_disk(&mut self, disk: Option<&Disk>) {
        let status =
            disk.map_or_else(|| DiskStatus { saved_at: self.server.started_at, ..DiskStatus::default() }, Disk::status);
        let appendonly = disk.is_some_and(|disk| disk.config().appendonly);
        let word = |is_ok| if is_ok { "ok" } else { "err" };
        self.field("rdb_changes_since_last_save", disk.map_or(0, Disk::appended) - status.saved_sequence);
        self.field("rdb_bgsave_in_progress", u8::from(status.is_saving()));
        self.field("rdb_last_save_time", status.saved_at.0 / 1000);
        self.field("rdb_last_bgsave_status", word(status.snapshot_error.is_none()));
        self.field("rdb_saves", status.snapshots_begun);
        self.field("aof_enabled", u8::from(appendonly));
        self.field("aof_rewrite_in_progress", u8::from(appendonly && (status.is_saving() || !status.is_logging)));
        self.field("aof_last_bgrewrite_status", word(!appendonly || status.snapshot_error.is_none()));
        self.field("aof_last_write_status", word(!appendonly || status.health == Health::Well));
        if appendonly {
            self.field("aof_current_size", status.snapshot_bytes + status.log_bytes);
            self.field("aof_base_size", status.snapshot_bytes);
            self.field("aof_buffer_length", disk.map_or(0, Disk::backlog_bytes));
            // Redis counts here how often it has gone on without a sync. A node never does.
            self.field("aof_delayed_fsync", 0);
        }
        let replica = &self.server.replica;
        let state = match status.health {
            _ if disk.is_none() => "none",
            Health::Well if replica.slow_nodes.cause(replica.number) == Some(SlowCause::Disk) => "slow",
            Health::Well => "ok",
            Health::Slow => "slow",
            Health::Failed(_) => "failed",
        };
        self.field("disk_state", state);
        self.field("disk_unwell", u8::from(status.health != Health::Well));
        let damaged_places = |disk: &Disk| disk.loaded.damage.len().max(disk.has_open_damage().into());
        self.field("disk_damage_found", disk.map_or(0, damaged_places));
        if let Some(free) = *self.server.free_disk_bytes.lock() {
            self.field("disk_free_bytes", free);
            // The log grows to the size of a snapshot, and both stay until the next snapshot is written.
            self.field("disk_space_low", u8::from(free < 2 * status.snapshot_bytes + FREE_BYTES_MIN));
            let cold = replica.store.cold();
            if cold.bytes_max() > 0 {
                self.field("cold_disk_bytes", status.snapshot_bytes + status.log_bytes + cold.all_spill_bytes());
            }
        }
        if let Health::Failed(error) = status.health {
            self.field("disk_error", error);
        }
    }
}

/// Estimated seconds until the node has caught up, at the mean rate since it `began`. As in Redis, it is 1 if there is no
/// estimate yet. It is never less, because ioredis waits for that long before it asks again.
fn eta_seconds(began: UnixMs, percent: usize, now: UnixMs) -> u64 {
    let elapsed_ms = now.0.saturating_sub(began.0);
    let rest_ms = elapsed_ms.saturating_mul(100_usize.saturating_sub(percent) as u64).checked_div(percent as u64);
    rest_ms.unwrap_or(0).div_ceil(1000).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestBench;

    #[test]
    fn the_remaining_time_follows_from_the_rate_so_far() {
        let eta = |percent, elapsed_ms: u64| eta_seconds(UnixMs(5_000), percent, UnixMs(5_000 + elapsed_ms));
        assert_eq!([eta(0, 9_000), eta(50, 9_000), eta(99, 9_000), eta(25, 1), eta(25, 0)], [1, 9, 1, 1, 1]);
    }

    #[test]
    fn a_node_that_has_not_caught_up_is_loading() {
        let waiting = TestBench::three_nodes().ask("INFO persistence");
        for line in ["loading:1", "loading_loaded_perc:0.00", "loading_eta_seconds:1"] {
            assert!(waiting.contains(&format!("\r\n{line}\r\n")), "{line} in {waiting}");
        }
    }
}
