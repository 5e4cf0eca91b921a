//! Decides when a tombstone can be dropped.
//!
//! A tombstone must stay as long as an older value of its key may turn up: at a replica that was unreachable, in a
//! hint, or in a late message. The usual grace period brings deleted keys back whenever a replica was unreachable for
//! longer. So age alone drops nothing here; it takes a proof, and there are two. `drop_proof.rs` has the quick one,
//! for which all members must be well or excluded. This one needs only the digests of a slot's replicas. Let `d` be a
//! tombstone of this node, and `x` an older value of the same key.
//!
//! 1. *No message brings `x`.* A coordinator gives up a hint with `x` after `hint_ttl_ms`, and no message is in flight
//!    for longer than [`in_flight_ms`]. So the proof begins when `d` has been here for that long ([`GcPolicy`]). After
//!    that, only replicas can have `x`. (If a sender was frozen with `x` in its buffers, a replica that has dropped `d`
//!    still refuses `x`: the slot remembers the newest tombstone that it dropped. A sender that is a replica itself
//!    fails step 2.) Timestamps do not count here, since clocks may be off by years. If a node stamps `x` while `d` is
//!    here already, because its hybrid clock has not seen `d`, the replicas that have `d` refuse `x`, so it is never
//!    acknowledged.
//! 2. *No replica shows `x`.* Each other replica of the slot must show a digest equal to this node's. The digest does
//!    not count `d`, so the other replica does not show `x`. It must not be syncing (then it counts for nothing), and
//!    neither side may be unstable (if an uncommitted tombstone is reverted, `x` shows again). A replica that was
//!    unreachable and has `x` shows another digest until it has fetched `d`. An unreachable replica shows none, so
//!    nothing is dropped in the meantime.
//! 3. *`x` does not move between replicas either.* Replicas are not compared at one moment. One might fetch `x` from
//!    another after its own comparison and before that of the other, and all would have agreed. But a replica loses `x`
//!    only to something newer, which it keeps until it completes such a proof itself. So `x` can escape the comparisons
//!    only by moving on to a replica that never had it, and there are N-1 of those. After N-1 rounds of agreement none
//!    is left, if each round begins when everything that was in flight in the one before has arrived. A peer that
//!    restarts loses `x` without anything newer; so a restart of a peer, and every break of a link, starts the count
//!    again.
//! 4. *No disk brings `x`.* Digests show memory. So each peer that has a log has to sync it after it has agreed, and this
//!    node remembers how far that was: a peer that starts with less drops what it has loaded (`node/persistence`).
//!
//! What is dropped stays dropped. A replica that still has `d`, or an older tombstone, when others have dropped theirs
//! does no harm, and drops it in its own time. Tombstones do not spread again: anti-entropy fetches one only if it
//! replaces something, and a replica that has dropped a tombstone acknowledges a copy of it without keeping it. A node
//! that catches up fetches all tombstones, since the next replica that it asks may still have `x`; their grace period
//! starts again there.

use std::ops::Range;
use std::time::Duration;

use ringkv_base::config::ClusterConfig;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{SLOT_COUNT, Slot};
use ringkv_base::time::UnixMs;
use ringkv_store::{GcPolicy, GcResult};

/// In units of `request_timeout_ms`: a large value may take ten (see `crates/peer/src/lib.rs`), and the reply to it one more.
const IN_FLIGHT_TIMEOUTS: u64 = 12;
/// A slot is scanned at most so many times per grace period.
const CHECKS_PER_GRACE: u64 = 8;
/// In place of a moment of agreement, for a slot that this node shares with no peer.
const NOT_SHARED: u64 = u64::MAX;

/// How long a message may be in flight, in milliseconds.
pub(in crate::node) fn in_flight_ms(config: &ClusterConfig) -> u64 {
    IN_FLIGHT_TIMEOUTS * config.request_timeout_ms
}

/// How long a tombstone is kept in any case, in milliseconds: as long as a write may wait for its replies, then be kept
/// as a hint, and then be in flight. The drift is a margin.
pub(in crate::node) fn grace_ms(config: &ClusterConfig) -> u64 {
    config.hint_ttl_ms + 2 * in_flight_ms(config) + config.max_clock_drift_ms
}

/// The proofs for all slots: which peer agreed when. Moments are milliseconds of a monotonic clock; 0 is before all of
/// them.
pub(super) struct TombstoneGc {
    /// For each peer the slots shared with it, and when each was last found equal.
    peers: Vec<PeerSlots>,
    /// By slot.
    progress: Vec<GcProgress>,
    rounds_needed: u32,
    in_flight_ms: u64,
    grace_ms: u64,
}

struct PeerSlots {
    slots: Box<[Slot]>,
    agreed_at: Box<[u64]>,
}

/// How far the proof for a slot's tombstones has come.
#[derive(Clone, Copy, Default)]
struct GcProgress {
    /// The proof is about tombstones whose grace period was over at this time.
    began: UnixMs,
    /// Rounds in which all other replicas agreed.
    rounds: u32,
    /// Agreement counts for the next round from this moment on.
    counts_from: u64,
    /// No tombstone's grace period ends before this time.
    check_at: UnixMs,
}

impl TombstoneGc {
    /// No proofs yet; `shared` has the slots shared with each peer.
    pub(in crate::node) fn new<'a>(shared: impl Iterator<Item = &'a [Slot]>, config: &ClusterConfig) -> Self {
        let shared = shared.map(|slots| PeerSlots { slots: slots.into(), agreed_at: vec![0; slots.len()].into() });
        let other_replicas = u32::from(config.replication_factor).saturating_sub(1);
        Self {
            peers: shared.collect(),
            progress: vec![GcProgress::default(); SLOT_COUNT.into()],
            rounds_needed: if is_on(Mutation::ProofOfOneRound) { 1 } else { other_replicas.max(1) },
            in_flight_ms: in_flight_ms(config),
            grace_ms: grace_ms(config),
        }
    }

    /// Records that the peer, asked at `moment`, agreed on the shared slots in this range.
    pub(super) fn record_agreement(&mut self, peer: usize, range: Range<usize>, moment: u64) {
        self.peers[peer].agreed_at[range].fill(moment);
    }

    /// Restarts the proofs of a peer's slots: it is unreachable, or was so lately, or is another process.
    pub(super) fn reset_peer(&mut self, peer: usize, (moment, now): (u64, UnixMs)) {
        for slot in &self.peers[peer].slots {
            self.progress[slot.as_usize()].restart(moment, now);
        }
    }

    /// Restarts all proofs: the wall clock was set, so the times that were noted by it mean nothing now.
    pub(super) fn reset_all(&mut self, (moment, now): (u64, UnixMs)) {
        self.progress.fill(GcProgress { began: now, counts_from: moment, ..GcProgress::default() });
    }

    /// Counts the agreements so far. Returns the slots with a complete proof in which a grace period may be over.
    pub(super) fn advance(&mut self, (moment, now): (u64, UnixMs)) -> Vec<Slot> {
        let mut proven = Vec::new();
        for (slot, agreed_at) in Slot::all().zip(self.agreed_by_all()) {
            if agreed_at == NOT_SHARED {
                continue;
            }
            let progress = &mut self.progress[slot.as_usize()];
            if progress.rounds < self.rounds_needed && agreed_at >= progress.counts_from && agreed_at > 0 {
                progress.rounds += 1;
                progress.counts_from = moment + self.in_flight_ms;
            }
            if progress.rounds >= self.rounds_needed || is_on(Mutation::TombstonesByAge) {
                if progress.began >= progress.check_at {
                    proven.push(slot);
                } else {
                    progress.restart(moment, now);
                }
            }
        }
        proven
    }

    /// Which tombstones may be dropped in a slot from [`Self::advance`].
    pub(super) fn gc_policy(&self, slot: Slot) -> GcPolicy {
        GcPolicy { grace_ms: self.grace_ms, gc_before: self.progress[slot.as_usize()].began }
    }

    /// Records what was dropped in `slot`, and starts its next proof.
    pub(super) fn record_dropped(&mut self, slot: Slot, dropped: GcResult, (moment, now): (u64, UnixMs)) {
        let (grace_ms, progress) = (self.grace_ms, &mut self.progress[slot.as_usize()]);
        let after = |ms| now.after(Duration::from_millis(ms));
        progress.check_at = match dropped {
            GcResult { is_busy: true, .. } => now,
            GcResult { next: Some(next), .. } => next.max(after(grace_ms / CHECKS_PER_GRACE)),
            // Tombstones that arrive from now on are kept for that long.
            GcResult { next: None, .. } => after(grace_ms),
        };
        progress.restart(moment, now);
    }

    /// For each slot a moment since which every other replica has agreed, or [`NOT_SHARED`].
    fn agreed_by_all(&self) -> Vec<u64> {
        let mut by_slot = vec![NOT_SHARED; SLOT_COUNT.into()];
        for PeerSlots { slots, agreed_at } in &self.peers {
            for (slot, agreed_at) in slots.iter().zip(agreed_at) {
                let earliest = &mut by_slot[slot.as_usize()];
                *earliest = (*earliest).min(*agreed_at);
            }
        }
        by_slot
    }
}

impl GcProgress {
    fn restart(&mut self, moment: u64, now: UnixMs) {
        *self = Self { began: now, rounds: 0, counts_from: moment, check_at: self.check_at };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RT_MS: u64 = 100;
    const IN_FLIGHT: u64 = IN_FLIGHT_TIMEOUTS * RT_MS;
    const GRACE_MS: u64 = 10_000 + 2 * IN_FLIGHT + 5_000;

    /// The proofs of a node with two peers and N = 3. It shares one slot with both, and one more with each.
    fn gc_with_two_peers() -> TombstoneGc {
        let config = ClusterConfig {
            replication_factor: 3,
            request_timeout_ms: RT_MS,
            hint_ttl_ms: 10_000,
            max_clock_drift_ms: 5_000,
            ..ClusterConfig::single_node()
        };
        let shared = [[slot(1), slot(5)], [slot(5), slot(7)]];
        TombstoneGc::new(shared.iter().map(<[Slot; 2]>::as_slice), &config)
    }

    fn slot(number: u16) -> Slot {
        Slot::new(number).unwrap()
    }

    fn at(moment: u64) -> (u64, UnixMs) {
        (moment, UnixMs(1_000_000 + moment))
    }

    fn agree(gc: &mut TombstoneGc, moment: u64) {
        (0..2).for_each(|peer| gc.record_agreement(peer, 0..2, moment));
    }

    #[test]
    fn a_proof_takes_as_many_rounds_as_there_are_other_replicas_with_time_in_between() {
        let mut gc = gc_with_two_peers();
        agree(&mut gc, 10);
        assert_eq!(gc.advance(at(20)), []);
        agree(&mut gc, 20 + IN_FLIGHT - 1);
        assert_eq!(gc.advance(at(2000)), [], "a copy may have been on its way");
        agree(&mut gc, 20 + IN_FLIGHT);
        assert_eq!(gc.advance(at(3000)), [slot(1), slot(5), slot(7)]);
    }

    #[test]
    fn all_other_replicas_have_to_agree() {
        let mut gc = gc_with_two_peers();
        for moment in [10, 10_000, 20_000] {
            gc.record_agreement(0, 0..2, moment);
            gc.record_agreement(1, 1..2, moment);
            let proven = gc.advance(at(moment));
            let expected = if moment == 10 { vec![] } else { vec![slot(1), slot(7)] };
            assert_eq!(proven, expected, "slot 5 has two others");
        }
    }

    #[test]
    fn a_broken_link_restarts_the_proofs_of_that_peers_slots() {
        let mut gc = gc_with_two_peers();
        agree(&mut gc, 10);
        gc.advance(at(10));
        gc.reset_peer(0, at(5000));
        agree(&mut gc, 6000);
        assert_eq!(gc.advance(at(6000)), [slot(7)]);
        agree(&mut gc, 9000);
        assert_eq!(gc.advance(at(9000)), [slot(1), slot(5), slot(7)]);
        assert_eq!(gc.gc_policy(slot(1)).gc_before, at(5000).1, "later tombstones are not what was proven");
    }

    #[test]
    fn a_slot_is_scanned_when_a_grace_period_may_have_ended() {
        let mut gc = gc_with_two_peers();
        let prove = |gc: &mut TombstoneGc, from: u64| {
            let proven = [from, from + IN_FLIGHT].map(|moment| {
                agree(gc, moment);
                gc.advance(at(moment))
            });
            proven[1].contains(&slot(5))
        };
        assert!(prove(&mut gc, 10));
        gc.record_dropped(slot(5), GcResult::default(), at(2000));
        assert!(!prove(&mut gc, 3000), "nothing can have come and lived its life");
        assert!(!prove(&mut gc, 2000 + GRACE_MS - 1));
        assert!(prove(&mut gc, 2 * GRACE_MS));
        let next = Some(UnixMs(at(2 * GRACE_MS).1.0 + 1));
        gc.record_dropped(slot(5), GcResult { next, ..GcResult::default() }, at(2 * GRACE_MS));
        assert!(!prove(&mut gc, 2 * GRACE_MS + 5), "several are dropped at a time");
        gc.record_dropped(slot(5), GcResult { is_busy: true, ..GcResult::default() }, at(3 * GRACE_MS));
        assert!(prove(&mut gc, 3 * GRACE_MS));
    }

    #[test]
    fn a_clock_step_restarts_the_proofs_and_the_schedule() {
        let mut gc = gc_with_two_peers();
        agree(&mut gc, 10);
        gc.advance(at(10));
        gc.record_dropped(slot(5), GcResult::default(), at(20));
        let set_back = (30, UnixMs(at(30).1.0 - 600_000));
        gc.reset_all(set_back);
        agree(&mut gc, 40);
        assert_eq!(gc.advance((40, set_back.1)), []);
        agree(&mut gc, 40 + IN_FLIGHT);
        assert!(gc.advance((50 + IN_FLIGHT, set_back.1)).contains(&slot(5)));
        assert_eq!(gc.gc_policy(slot(5)).gc_before, set_back.1);
    }
}
