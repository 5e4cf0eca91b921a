//! The pauses in which a node promises nothing to updates, because a flush marker is about to arrive.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use ringkv_base::config::ClusterConfig;
use ringkv_base::ring::NodeNumber;
use ringkv_base::time::{LastClockStep, UnixMs};

/// Flushes that can be in progress at a time. Further ones are refused.
const PAUSES_MAX: usize = 1024;

/// How long promises are paused if the flush marker does not arrive, in `request_timeout`s: one for the coordinator to
/// hear from all nodes, and one for the marker.
const PAUSE_TIMEOUTS: u32 = 2;

/// A pause for each FLUSHALL that has read this node's clock, until its flush marker arrives. Meanwhile nothing is
/// promised to updates, so that no slot has to refuse the marker.
pub(in crate::replica) struct PromisePauses {
    pauses: Mutex<Vec<PromisePause>>,
    /// After so many milliseconds the coordinator must be dead.
    timeout_ms: AtomicU64,
    last_step: LastClockStep,
    /// The length of `pauses`, to be read without the lock.
    pub(in crate::replica) count: AtomicUsize,
}

struct PromisePause {
    /// The coordinator.
    from: NodeNumber,
    began: UnixMs,
}

impl PromisePauses {
    pub(in crate::replica) fn new(config: &ClusterConfig, last_step: LastClockStep) -> Self {
        let pauses = Self { pauses: Mutex::default(), timeout_ms: 0.into(), last_step, count: 0.into() };
        pauses.set_timeout(config);
        pauses
    }

    pub(in crate::replica) fn set_timeout(&self, config: &ClusterConfig) {
        self.timeout_ms.store(u64::from(PAUSE_TIMEOUTS) * config.request_timeout_ms, Ordering::Relaxed);
    }

    /// Begins a pause. False if there are too many already.
    pub(in crate::replica) fn begin(&self, from: NodeNumber, now: UnixMs) -> bool {
        self.expire(now);
        let mut pauses = self.pauses.lock();
        let has_room = pauses.len() < PAUSES_MAX;
        if has_room {
            pauses.push(PromisePause { from, began: now });
        }
        self.count.store(pauses.len(), Ordering::SeqCst);
        has_room
    }

    /// Drops pauses that are over. Otherwise they would be active again once the clock is set back.
    pub(in crate::replica) fn expire(&self, now: UnixMs) {
        if self.count.load(Ordering::SeqCst) > 0 {
            let mut pauses = self.pauses.lock();
            pauses.retain(|pause| self.is_active(pause, now));
            self.count.store(pauses.len(), Ordering::SeqCst);
        }
    }

    /// Ends the oldest pause of this coordinator, since its flush marker has arrived.
    pub(in crate::replica) fn end(&self, from: NodeNumber) {
        let mut pauses = self.pauses.lock();
        if let Some(at) = pauses.iter().position(|pause| pause.from == from) {
            pauses.remove(at);
        }
        self.count.store(pauses.len(), Ordering::SeqCst);
    }

    #[inline]
    pub(in crate::replica) fn is_any_active(&self, now: UnixMs) -> bool {
        self.count.load(Ordering::SeqCst) > 0 && self.pauses.lock().iter().any(|pause| self.is_active(pause, now))
    }

    fn is_active(&self, pause: &PromisePause, now: UnixMs) -> bool {
        self.last_step.age_ms(pause.began, now) < self.timeout_ms.load(Ordering::Relaxed)
    }
}
