//! Compares this node's clock with those of its peers, and acts on the result. `clocks.rs` has the rules.

use std::sync::atomic::Ordering;

use ringkv_base::ring::NodeNumber;
use ringkv_base::time::{LastClockStep, UnixMs};

use super::clock_drift_warning;
use super::clocks::{ClockState, ClockStatus};
use crate::replica::Replica;

impl Replica {
    /// What the machine's clock shows, even if it is wrong.
    pub fn machine_time(&self) -> UnixMs {
        self.clocks.system_now()
    }

    /// When the clock that this node uses was last set.
    pub fn last_clock_step(&self) -> &LastClockStep {
        self.clocks.last_step()
    }

    /// The state of the clocks, for `INFO` and the log.
    #[must_use]
    pub fn clock_status(&self) -> ClockStatus {
        let now = self.wall.now();
        let measurements = self.clocks.measurements.lock();
        let hybrid_ahead_ms = self.clock.last().wall().0.saturating_sub(now.0);
        let state = if self.clocks.agreed.is_off() {
            ClockState::Off
        } else if self.clocks.are_disputed(&measurements) {
            ClockState::Disputed
        } else {
            ClockState::Right
        };
        ClockStatus { state, off_by_ms: measurements.off_by_ms, hybrid_ahead_ms }
    }

    /// Uses the machine's clock while it is within `max_clock_drift_ms` of the agreed time. Tests need that to show that the order of
    /// writes depends on no clock.
    pub fn tolerate_clock_drift(&self) {
        self.clocks.tolerate_any_drift();
    }

    pub(crate) fn are_clocks_disputed(&self) -> bool {
        self.clocks.are_disputed(&self.clocks.measurements.lock())
    }

    pub(crate) fn record_clock_offset(&self, peer: NodeNumber, offset_ms: i64) {
        self.clocks.record_offset(peer, offset_ms);
        self.compare_clocks();
        self.check_peer_drift(peer, offset_ms);
    }

    /// Forgets the clocks of peers that were not measured lately. Call regularly.
    pub(crate) fn compare_clocks(&self) {
        self.clocks.compare(self.topology.members().len());
        self.log_clock_state();
    }

    /// Logs once when a peer's clock drifts near the limit, and once when it is right again.
    fn check_peer_drift(&self, peer: NodeNumber, offset_ms: i64) {
        let peer_info = &self.peers[peer.as_usize()];
        peer_info.clock_offset_ms.store(offset_ms, Ordering::Release);
        // The machine's clock minus the one that this node uses.
        let ours_ms = if self.clocks.agreed.is_off() { self.clocks.measurements.lock().off_by_ms } else { 0 };
        let off_by_ms = offset_ms.saturating_add(ours_ms);
        let limit_ms = self.config.max_clock_drift_ms;
        let was_active = peer_info.clock_warned.load(Ordering::Acquire);
        let is_active = clock_drift_warning::is_active(was_active, off_by_ms, limit_ms);
        peer_info.clock_warned.store(is_active, Ordering::Release);
        let peer = self.topology.name(peer);
        match (was_active, is_active) {
            (false, true) => tracing::warn!(
                %peer, off_by_ms, limit_ms,
                "the peer's clock is off by more than half of max_clock_drift_ms; correct it"
            ),
            (true, false) => tracing::warn!(%peer, off_by_ms, limit_ms, "the peer's clock is right again"),
            (false, false) | (true, true) => {}
        }
    }

    /// Logs when the state of the clocks changes.
    fn log_clock_state(&self) {
        let ClockStatus { state, off_by_ms, .. } = self.clock_status();
        let (last_logged, has_peer_clock) = {
            let mut measurements = self.clocks.measurements.lock();
            (std::mem::replace(&mut measurements.last_logged, state), measurements.has_peer_clock())
        };
        if last_logged == state {
            return;
        }
        let (node, limit_ms) = (self.topology.name(self.number), self.config.max_clock_drift_ms);
        let machine_clock = self.clocks.system_now().0;
        let others_clock = machine_clock.saturating_add_signed(off_by_ms.saturating_neg());
        match state {
            ClockState::Right if !has_peer_clock => {
                tracing::warn!(%node, machine_clock, "no other clock is known, so this node goes by its machine's clock");
            }
            ClockState::Right => tracing::warn!(%node, machine_clock, off_by_ms, "the clocks are right again"),
            ClockState::Off => tracing::warn!(
                %node, machine_clock, others_clock, off_by_ms,
                "this machine's clock is off, so this node goes by those of most nodes; \
                 set it right, for example by 'chronyc makestep'"
            ),
            ClockState::Disputed => tracing::warn!(
                %node, machine_clock, limit_ms,
                "the nodes' clocks are further apart than max_clock_drift_ms and no majority agrees, so each node goes by its own \
                 and keys with an expiry end at different times; set the clocks right"
            ),
        }
    }
}
