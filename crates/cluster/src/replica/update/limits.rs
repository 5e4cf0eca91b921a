//! The limits of the transactions and scripts that this node carries out, and the scripts that SCRIPT KILL can end.

use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use ringkv_base::codec::LARGE_BULK_BYTES;
use ringkv_base::config::{
    SCRIPT_MEMORY_BYTES_DEFAULT, SCRIPT_TIME_LIMIT_MS, SCRIPT_TIME_LIMIT_MS_DEFAULT, TRANSACTION_BYTES_DEFAULT,
};
use ringkv_base::database::Database;

/// In Redis the setting only says when other clients are told BUSY. So a small value must not end scripts that early.
const SCRIPT_MS_MIN: u64 = 1000;

/// The limits, as the settings have them now.
#[derive(Debug)]
pub struct UpdateLimits {
    /// `transaction_keys_max`; 0 for as many as can be carried out.
    pub keys_max: AtomicUsize,
    /// `transaction_bytes_max`.
    pub bytes_max: AtomicUsize,
    /// Unless it is 0, a transaction of more keys is large and has parts of so many. With it, simulations need only a few keys.
    pub part_keys: AtomicUsize,
    /// From this size on, a replica that is behind fetches a value by itself. Only simulations change it, at all nodes alike.
    pub large_value_bytes: AtomicUsize,
    /// `script_time_limit_ms`.
    pub script_ms: AtomicU64,
    /// `script_memory_bytes_max`.
    pub script_bytes: AtomicUsize,
    /// `databases`.
    pub databases: AtomicU16,
    /// The switches of the runs that are under way on threads which serve no clients.
    running: Mutex<Vec<Weak<AtomicBool>>>,
    kills: AtomicU64,
}

impl Default for UpdateLimits {
    fn default() -> Self {
        Self {
            keys_max: AtomicUsize::new(0),
            bytes_max: TRANSACTION_BYTES_DEFAULT.into(),
            part_keys: AtomicUsize::new(0),
            large_value_bytes: LARGE_BULK_BYTES.into(),
            script_ms: SCRIPT_TIME_LIMIT_MS_DEFAULT.into(),
            script_bytes: SCRIPT_MEMORY_BYTES_DEFAULT.into(),
            databases: Database::BASIC_COUNT.into(),
            running: Mutex::default(),
            kills: AtomicU64::new(0),
        }
    }
}

impl UpdateLimits {
    /// How many databases clients may select.
    pub fn databases(&self) -> u16 {
        self.databases.load(Ordering::Relaxed)
    }

    /// How long the scripts of one update may run.
    #[must_use]
    pub fn script_time(&self) -> Duration {
        Duration::from_millis(match self.script_ms.load(Ordering::Relaxed) {
            0 => SCRIPT_TIME_LIMIT_MS.max,
            millis => millis.max(SCRIPT_MS_MIN),
        })
    }

    /// Notes that a run begins which SCRIPT KILL can end.
    pub fn begin_run(&self) -> KillableRun {
        let (switch, mut running) = (Arc::default(), self.running.lock());
        running.retain(|run| run.strong_count() > 0);
        running.push(Arc::downgrade(&switch));
        KillableRun(switch)
    }

    /// Ends all runs that are under way, and returns how many these were.
    pub fn kill_runs(&self) -> usize {
        self.kills.fetch_add(1, Ordering::Relaxed);
        let running = std::mem::take(&mut *self.running.lock());
        running.iter().filter_map(Weak::upgrade).filter(|switch| !switch.swap(true, Ordering::Relaxed)).count()
    }

    /// How often SCRIPT KILL has reached this node, from its own clients or from those of others.
    pub(crate) fn kills(&self) -> u64 {
        self.kills.load(Ordering::Relaxed)
    }
}

/// A run that SCRIPT KILL can end. Both the kill and the end of the run set its switch, and the first one counts. So a kill that
/// has replied OK never comes too late.
pub struct KillableRun(Arc<AtomicBool>);

impl KillableRun {
    /// The switch by which its scripts learn that they are to stop.
    pub fn switch(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.0)
    }

    /// Ends the run. False if it was killed, so that its result must not be used.
    pub fn finish(self) -> bool {
        !self.0.swap(true, Ordering::Relaxed)
    }
}
