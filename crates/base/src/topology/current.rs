//! The topology that a node works with, and the permits that keep an operation within one placement.
//!
//! Every operation that involves other replicas holds a [`Permit`]. Placement and quorums are replaced only while the
//! node is paused and no permit is left, so no state machine of the coordinator ever sees them change.

use std::mem::ManuallyDrop;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::RwLock;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::{ClientQuorum, Quorum, Topology, Versioned};
use crate::mutation::{Mutation, is_on};
use crate::ring::{NodeNumber, Slot};

/// The bit beside the count of permits that says that no more are given.
const PAUSED: u64 = 1 << 63;
/// The same for the pause in which a snapshot begins. The placement stays, so reads of own copies go on.
const HELD: u64 = 1 << 62;
/// The count has two halves of so many bits, for the permits of even and of odd generations.
const GENERATION_BITS: u64 = 31;
/// After so many generations, all permits of the first one have been returned.
const DRAIN_STEPS: u64 = 3;

/// Derefs to the latest [`Topology`]. What each GET and SET asks has a flag of its own.
#[derive(Debug)]
pub struct CurrentTopology {
    versions: Versioned<Topology>,
    is_fully_replicated: AtomicBool,
    /// The same, and the node is not paused.
    reads_all_locally: AtomicBool,
    is_unreplicated: AtomicBool,
    has_tags: AtomicBool,
    permits: PermitCount,
    /// The generation of the permits that are given now.
    generation: AtomicU64,
    /// Notified when a pause ends, and when the last permit of a paused node is returned.
    changed: Notify,
    /// Until then operations may come with the quorums of an earlier topology.
    has_new_quorum_until: RwLock<Option<Instant>>,
    replaced_at: RwLock<Option<Instant>>,
}

/// In a cache line of its own, because all threads write to it.
#[derive(Debug, Default)]
#[repr(align(64))]
struct PermitCount(AtomicU64);

/// Keeps placement and quorums as they are. Its holder must not wait for another one.
#[derive(Debug)]
pub struct Permit<'a>(&'a CurrentTopology, u64);

/// A [`Permit`] that its holder has to release.
#[derive(Debug)]
#[must_use]
pub struct DetachedPermit(u64);

impl CurrentTopology {
    /// Begins with the topology of cluster.toml.
    #[must_use]
    pub fn new(initial: Topology) -> Self {
        Self {
            is_fully_replicated: initial.is_fully_replicated().into(),
            reads_all_locally: initial.is_fully_replicated().into(),
            is_unreplicated: (initial.quorum.replicas == 1).into(),
            has_tags: initial.tagging.is_used().into(),
            versions: Versioned::new(initial),
            permits: PermitCount::default(),
            generation: AtomicU64::new(0),
            changed: Notify::new(),
            has_new_quorum_until: RwLock::default(),
            replaced_at: RwLock::default(),
        }
    }

    /// The topology of epoch 0.
    pub fn initial(&self) -> &Topology {
        self.versions.first()
    }

    /// How long ago this process has last put another topology in force.
    pub fn time_since_change(&self) -> Option<Duration> {
        self.replaced_at.read().map(|at| at.elapsed())
    }

    /// Whether a change has ever begun.
    #[inline]
    pub fn has_changed(&self) -> bool {
        self.versions.has_changed()
    }

    /// Whether this node keeps every key, and so does every other one that keeps any.
    #[inline]
    pub fn is_fully_replicated(&self) -> bool {
        self.is_fully_replicated.load(Ordering::Acquire)
    }

    /// Whether each key has one replica and no change has ever begun. Only then may a node write without a permit.
    #[inline]
    pub fn is_unreplicated(&self) -> bool {
        self.is_unreplicated.load(Ordering::Acquire)
    }

    /// Whether it has or has had rules for hash tags, or is about to get some.
    #[inline]
    pub fn has_tags(&self) -> bool {
        self.has_tags.load(Ordering::Acquire)
    }

    /// Notes that it is about to get some.
    pub fn expect_tags(&self) {
        self.has_tags.store(true, Ordering::SeqCst);
    }

    /// Whether this node has always been the only one.
    #[inline]
    pub fn is_single_node(&self) -> bool {
        self.is_unreplicated() && self.is_fully_replicated()
    }

    /// Whether this node, `here`, keeps `slot` and may read it without a permit.
    #[inline]
    pub fn may_read_locally(&self, here: NodeNumber, slot: Slot) -> bool {
        self.reads_all_locally.load(Ordering::Acquire)
            || match self.has_changed() {
                false => self.initial().replicas(slot).contains(here),
                true => self.keeps_while_running(here, slot),
            }
    }

    #[cold]
    fn keeps_while_running(&self, here: NodeNumber, slot: Slot) -> bool {
        !self.is_paused() && self.replicas(slot).contains(here)
    }

    /// A permit, unless the node is paused.
    #[inline]
    pub fn try_permit(&self) -> Option<Permit<'_>> {
        let unit = unit_of(self.generation.load(Ordering::Relaxed));
        let is_paused = self.permits.0.fetch_add(unit, Ordering::SeqCst) >= HELD;
        let permit = Permit(self, unit);
        (!is_paused).then_some(permit)
    }

    /// Waits for a permit; `None` if the node stays paused for `limit`.
    pub async fn permit(&self, limit: Duration) -> Option<Permit<'_>> {
        let deadline = Instant::now() + limit;
        loop {
            let changed = self.changed.notified();
            if !self.gives_permits() {
                timeout_at(deadline, changed).await.ok()?;
            } else if let Some(permit) = self.try_permit() {
                return Some(permit);
            }
        }
    }

    /// A generation that `advance_generation` reaches only after all permits that exist now were returned. This
    /// lets a caller wait for the operations in flight without pausing the node.
    pub fn generation_after_present_permits(&self) -> u64 {
        // Each step finds one half of the count empty. The next step may have looked at its half already.
        self.generation.load(Ordering::SeqCst) + DRAIN_STEPS
    }

    /// Begins the next generation if no permit of the previous one is left. Returns the generation.
    pub(crate) fn advance_generation(&self) -> u64 {
        let step = |generation: u64| {
            let previous = self.permits.0.load(Ordering::SeqCst) / unit_of(generation + 1) % (1 << GENERATION_BITS);
            (previous == 0).then_some(generation + 1)
        };
        self.generation
            .fetch_update(Ordering::SeqCst, Ordering::SeqCst, step)
            .map_or_else(|same| same, |before| before + 1)
    }

    /// Advances toward `generation` as far as the permits allow. Returns whether it is reached.
    pub fn reaches_generation(&self, generation: u64) -> bool {
        (0..DRAIN_STEPS).any(|_| self.advance_generation() >= generation)
    }

    /// Gives no permits until [`Self::release_permits`], whether the node is paused for a switch or not.
    pub fn hold_permits(&self) {
        self.permits.0.fetch_or(HELD, Ordering::SeqCst);
    }

    /// Undoes `hold_permits` and wakes the operations that wait for a permit.
    pub fn release_permits(&self) {
        self.permits.0.fetch_and(!HELD, Ordering::SeqCst);
        self.changed.notify_waiters();
    }

    /// Whether operations may begin.
    pub fn gives_permits(&self) -> bool {
        self.permits.0.load(Ordering::SeqCst) < HELD
    }

    /// Whether any operation is in flight.
    pub fn has_permits(&self) -> bool {
        self.permits.0.load(Ordering::SeqCst) & !(PAUSED | HELD) != 0
    }

    /// Whether the node is paused for a switch.
    pub fn is_paused(&self) -> bool {
        self.permits.0.load(Ordering::SeqCst) >= PAUSED
    }

    /// Whether the node is paused and all its operations have ended.
    pub fn is_drained(&self) -> bool {
        self.permits.0.load(Ordering::SeqCst) == PAUSED
    }

    /// Waits for [`Self::is_drained`].
    pub async fn until_drained(&self) {
        loop {
            let changed = self.changed.notified();
            if self.is_drained() {
                return;
            }
            changed.await;
        }
    }

    /// Begins or ends a pause. Calls of this and of [`Self::replace`] must not overlap.
    pub fn set_paused(&self, is_paused: bool) {
        self.reads_all_locally.store(!is_paused && self.is_fully_replicated(), Ordering::SeqCst);
        if is_paused {
            self.permits.0.fetch_or(PAUSED, Ordering::SeqCst);
        } else if self.permits.0.fetch_and(!PAUSED, Ordering::SeqCst) >= PAUSED {
            self.changed.notify_waiters();
        }
    }

    /// Lets no more writes begin without a permit, so that a pause holds them, too.
    pub fn require_permits(&self) {
        self.is_unreplicated.store(false, Ordering::SeqCst);
    }

    /// Puts `next` in force on the node `here`. If its placement or quorums differ, the node must be drained. Commands that have begun
    /// earlier end within `command_time`.
    pub fn replace(&self, next: Topology, here: NodeNumber, command_time: Duration) {
        if next.quorum != self.quorum {
            *self.has_new_quorum_until.write() = Some(Instant::now() + command_time);
        }
        self.require_permits();
        let keeps_all = next.ring.node_count() == next.quorum.replicas && next.replicas(Slot::FIRST).contains(here);
        self.is_fully_replicated.store(keeps_all, Ordering::SeqCst);
        self.has_tags.fetch_or(next.tagging.is_used(), Ordering::SeqCst);
        self.versions.replace(next);
        *self.replaced_at.write() = Some(Instant::now());
        self.set_paused(self.is_paused());
    }

    #[cold]
    fn fit_changed(&self, chosen: Quorum) -> Quorum {
        let Quorum { replicas, write, read } = self.quorum;
        let may_be_outdated =
            chosen != self.quorum && self.has_new_quorum_until.read().is_some_and(|until| Instant::now() < until);
        let fit = |chosen: u16, configured| chosen.clamp(if may_be_outdated { configured } else { 1 }, replicas);
        Quorum { replicas, write: fit(chosen.write, write), read: fit(chosen.read, read) }
    }
}

/// What a permit of a generation adds to the count.
#[inline]
fn unit_of(generation: u64) -> u64 {
    1 << (generation % 2 * GENERATION_BITS)
}

impl Deref for CurrentTopology {
    type Target = Topology;

    #[inline]
    fn deref(&self) -> &Topology {
        &self.versions
    }
}

impl Permit<'_> {
    /// The quorum for an operation whose session has `chosen` one, perhaps under an earlier topology. Right after a
    /// change of quorums, a smaller one cannot be told from the former default, so it is raised.
    #[inline]
    #[must_use]
    pub fn fit(&self, chosen: Quorum) -> Quorum {
        if self.0.has_changed() { self.0.fit_changed(chosen) } else { chosen }
    }

    /// The same for a batch that may write. If it came with the cluster's W, it gets the present one, since only such
    /// writes take effect exactly once. Its R is not lowered, because its commands were ordered under it.
    #[inline]
    #[must_use]
    pub fn fit_batch(&self, quorum: ClientQuorum) -> Quorum {
        let mut chosen = quorum.chosen;
        if self.0.has_changed() && !is_on(Mutation::WriteKeepsFormerQuorum) {
            chosen.write = quorum.after_change_to(self.0.quorum).write;
        }
        self.fit(chosen)
    }
}

impl Permit<'_> {
    /// Keeps the permit without a borrow of the topology.
    pub fn detach(self) -> DetachedPermit {
        DetachedPermit(ManuallyDrop::new(self).1)
    }
}

impl DetachedPermit {
    /// Returns the permit to the topology that has given it.
    #[inline]
    pub fn release(self, topology: &CurrentTopology) {
        drop(Permit(topology, self.0));
    }
}

impl Drop for Permit<'_> {
    #[inline]
    fn drop(&mut self) {
        if self.0.permits.0.fetch_sub(self.1, Ordering::SeqCst) == PAUSED + self.1 {
            self.0.changed.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ClusterConfig;

    #[test]
    fn a_generation_waits_for_earlier_permits_while_later_ones_overlap() {
        let topology = CurrentTopology::new(Topology::from_config(&ClusterConfig::single_node()));
        let (earlier, mut later) = (topology.try_permit(), Vec::new());
        let awaited = topology.generation_after_present_permits();
        let mut advance = || {
            later = vec![topology.try_permit()];
            topology.advance_generation()
        };
        assert!((0..10).all(|_| advance() < awaited));
        drop(earlier);
        assert!((0..10).any(|_| advance() >= awaited));
    }
}
