//! When the log is synced, when a snapshot begins, and how long the logs may get until it ends.

use std::time::Duration;

use ringkv_base::config::AppendFsync;

use super::state::Shared;
use super::{DiskStatus, Health};

/// Logs are replaced by a snapshot when they have this percentage of the size of the last one, but not below a size.
const LOG_PERCENT: u64 = 60;
const LOG_BYTES_MIN: u64 = 64 << 20;
/// The same for the size from which they may grow only as that snapshot does, which is [`PACE`] times as fast. So they
/// end at nine tenths of it, and the last tenth is for the part that is being replaced.
const PACED_LOG_PERCENT: u64 = 65;
const PACED_LOG_BYTES_MIN: u64 = 128 << 20;
pub(super) const PACE: u64 = 4;
/// They are also replaced when there are this many. Each start begins one.
const LOGS_MAX: usize = 32;
const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(30);

/// How long after one sync the next one begins, unless a reply waits for it.
pub(super) fn sync_interval(appendfsync: AppendFsync) -> Duration {
    match appendfsync {
        AppendFsync::Always => Duration::ZERO,
        AppendFsync::EverySec => Duration::from_secs(1),
        AppendFsync::No => Duration::from_secs(10),
    }
}

/// How long to wait after a snapshot has failed, if the wait before it was `last`.
pub(super) fn retry_delay(last: Duration) -> Duration {
    (2 * last).clamp(RETRY_FIRST, RETRY_MAX)
}

/// What has happened since the last snapshot.
#[derive(Clone, Copy, Default)]
pub(super) struct SinceSnapshot {
    pub(super) time: Duration,
    pub(super) changes: u64,
    pub(super) logs: usize,
    /// How much longer than its size the log takes to load, because of deltas, in bytes.
    pub(super) delta_cost: u64,
    /// The size of the spill file, which only a snapshot frees.
    pub(super) spill_bytes: u64,
}

/// Whether a snapshot begins without a request.
pub(super) fn is_snapshot_due(shared: &Shared, since: SinceSnapshot) -> bool {
    let Shared { config, status, .. } = shared;
    let long_bytes = (status.snapshot_bytes / 100 * LOG_PERCENT).max(LOG_BYTES_MIN);
    let is_long = status.log_bytes + since.delta_cost >= long_bytes;
    let has_wanted_log = if config.appendonly { status.is_logging } else { shared.has_log };
    shared.wants_log() && (!has_wanted_log || is_long || since.logs >= LOGS_MAX)
        || since.spill_bytes >= long_bytes
        || matches!(status.health, Health::Failed(_))
        || config
            .save_rules()
            .0
            .iter()
            .any(|rule| since.changes >= rule.changes.max(1) && since.time.as_secs() >= rule.seconds)
}

/// By how much the logs may grow while the next snapshot has `written_bytes`. They have no bound while snapshots fail.
pub(super) fn log_room(status: &DiskStatus, written_bytes: u64) -> u64 {
    if !status.is_logging || status.snapshot_error.is_some() {
        return u64::MAX;
    }
    let paced_from = (status.snapshot_bytes / 100 * PACED_LOG_PERCENT).max(PACED_LOG_BYTES_MIN);
    (paced_from + written_bytes / PACE).saturating_sub(status.log_bytes)
}
