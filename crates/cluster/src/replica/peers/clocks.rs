//! The clocks of the cluster as this node sees them: what time it is, and whose clock is wrong.
//!
//! The order of writes does not depend on wall clocks: the hybrid clock may be ahead of the time for years. Expiries
//! do, since they are points in time. So a wrong clock is no reason to refuse writes: the node uses the time of most
//! nodes instead ([`AgreedClock`]). The operator is told to set the clock right, in the log once and in `INFO` as long
//! as it lasts.
//!
//! A measured clock counts for a minute. A node that has measured none for that long uses its machine's clock again,
//! which may have been set right since. A minute is more than a process or a machine takes to restart: a node must not
//! fall back to its wrong clock because the others restart, one by one or at once. If the machine's clock cannot be
//! right at all, the node keeps the time that was last agreed on.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use ringkv_base::ring::NodeNumber;
use ringkv_base::time::{AgreedClock, LastClockStep, UnixMs, WallClock, majority_time};
use ringkv_base::util::vec_map::VecMap;
use tokio::time::Instant;

/// The year 2020, before ringkv existed. A clock that shows less started in 1970 with its machine and was never set.
const EARLIEST: UnixMs = UnixMs(1_577_836_800_000);
/// The year 2262: Linux accepts no later time.
const LATEST: UnixMs = UnixMs(9_223_372_036_854);

/// How far a machine's clock may be from the agreed time. A lock can have two holders for so long. Synchronised clocks stay
/// well within it, so that they are used as they are.
const TOLERANCE_MS: u64 = 250;

/// This long after its start a node has measured the clocks of all reachable nodes.
const STARTUP_GRACE: Duration = Duration::from_secs(5);

/// How long a measured clock counts. Links measure once a second.
const MEASUREMENT_TTL: Duration = Duration::from_mins(1);

/// The state of the clocks, for the operator.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ClockState {
    /// Nothing is wrong.
    #[default]
    Right,
    /// This machine's clock is wrong, so this node uses the time of most nodes.
    Off,
    /// The clocks are further apart than `max_clock_drift_ms`, and no majority agrees: each node uses its own.
    Disputed,
}

impl ClockState {
    /// The value in `INFO`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Right => "ok",
            Self::Off => "off",
            Self::Disputed => "disputed",
        }
    }
}

/// What this node reports about the clocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ClockStatus {
    /// What is wrong with the clocks, if anything.
    pub state: ClockState,
    /// This machine's clock minus that of most nodes, in milliseconds; 0 if no majority agrees.
    pub off_by_ms: i64,
    /// How far this node's hybrid clock is ahead of the wall clock, in milliseconds.
    pub hybrid_ahead_ms: u64,
}

/// What this node knows about its own clock and those of its peers.
pub(in crate::replica) struct Clocks {
    pub(in crate::replica) agreed: Arc<AgreedClock>,
    pub(in crate::replica) measurements: Mutex<Measurements>,
    /// Clocks agree if they are no further apart, in milliseconds.
    drift_ms: AtomicU64,
    /// [`TOLERANCE_MS`], except in tests.
    tolerance_ms: AtomicU64,
}

/// The measured clocks, each as what it showed when this process began, so that they can be compared.
#[derive(Default)]
pub(in crate::replica) struct Measurements {
    /// By node, with the time of the measurement. Clocks that were not measured lately or cannot be right are left out.
    pub(in crate::replica) peers: VecMap<NodeNumber, (UnixMs, Instant)>,
    /// The time that most clocks last agreed on.
    agreed_time: Option<UnixMs>,
    /// The machine's clock minus the agreed time, in milliseconds.
    pub(super) off_by_ms: i64,
    /// The state that was logged last.
    pub(super) last_logged: ClockState,
}

impl Clocks {
    pub(in crate::replica) fn new(machine: WallClock, drift_ms: u64) -> Self {
        Self {
            agreed: Arc::new(AgreedClock::new(machine, drift_ms.min(TOLERANCE_MS))),
            measurements: Mutex::default(),
            drift_ms: drift_ms.into(),
            tolerance_ms: TOLERANCE_MS.into(),
        }
    }

    pub(in crate::replica) fn set_drift_ms(&self, drift_ms: u64) {
        self.drift_ms.store(drift_ms, Ordering::Relaxed);
        self.agreed.set_limit_ms(drift_ms.min(self.tolerance_ms.load(Ordering::Relaxed)));
    }

    /// Lets the machine's clock be as far off as clocks may be apart.
    pub(super) fn tolerate_any_drift(&self) {
        self.tolerance_ms.store(u64::MAX, Ordering::Relaxed);
        self.set_drift_ms(self.drift_ms.load(Ordering::Relaxed));
    }

    /// The clock that this node uses.
    pub(in crate::replica) fn wall(&self) -> WallClock {
        WallClock::Agreed(Arc::clone(&self.agreed))
    }

    /// The machine's clock, right or wrong. Peers that measure this node's clock get this one.
    pub(in crate::replica) fn system_now(&self) -> UnixMs {
        self.agreed.system_now()
    }

    /// A monotonic clock, for measuring ages.
    pub(in crate::replica) fn monotonic_now(&self) -> UnixMs {
        self.agreed.monotonic_now()
    }

    pub(in crate::replica) fn last_step(&self) -> &LastClockStep {
        self.agreed.last_step()
    }

    /// Records that a peer's clock is ahead of the machine's by `offset_ms`.
    pub(super) fn record_offset(&self, peer: NodeNumber, offset_ms: i64) {
        let theirs = UnixMs(self.system_now().0.saturating_add_signed(offset_ms));
        match self.plausible_at_origin(theirs) {
            Some(clock) => self.measurements.lock().peers.insert(peer, (clock, Instant::now())),
            None => self.measurements.lock().peers.remove(&peer),
        };
    }

    /// Updates the agreed time from the clocks that were measured lately, in a cluster of so many `members`.
    pub(in crate::replica) fn compare(&self, members: usize) {
        let mut measurements = self.measurements.lock();
        measurements.peers.retain(|_, (_, measured_at)| measured_at.elapsed() < MEASUREMENT_TTL);
        let (peers, ours) =
            (measurements.peers.values().map(|(clock, _)| *clock), self.plausible_at_origin(self.system_now()));
        let clocks: Vec<UnixMs> = peers.chain(ours).collect();
        let drift_ms = self.drift_ms.load(Ordering::Relaxed);
        measurements.agreed_time = match (measurements.has_peer_clock(), ours) {
            (true, _) => majority_time(&clocks, members, measurements.agreed_time, drift_ms),
            (false, Some(_)) => None,
            (false, None) => measurements.agreed_time,
        };
        measurements.off_by_ms = self.agreed.set_agreed(measurements.agreed_time);
    }

    /// What a clock that shows `clock` now showed when this process began; `None` if it cannot be right.
    fn plausible_at_origin(&self, clock: UnixMs) -> Option<UnixMs> {
        (EARLIEST..=LATEST).contains(&clock).then(|| self.agreed.at_origin(clock))
    }

    /// Whether the clocks are too far apart to agree on a time. False right after the start, when too few are measured.
    pub(super) fn are_disputed(&self, measurements: &Measurements) -> bool {
        measurements.agreed_time.is_none() && measurements.has_peer_clock() && self.agreed.age() >= STARTUP_GRACE
    }
}

impl Measurements {
    /// Whether the clock of any peer counts.
    pub(super) fn has_peer_clock(&self) -> bool {
        !self.peers.is_empty()
    }
}
