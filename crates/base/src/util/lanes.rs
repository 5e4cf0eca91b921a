//! How many threads slow work may use. Each kind has a *lane* of its own, so that none queues behind another.
//!
//! One owner gets half of a lane at most, counting what it has in the queue. So owners take turns, however much one of them has sent.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use super::phases;

/// The threads of each [`Lane`]. An update keeps its thread while it waits for other replicas.
const THREADS: [usize; 6] = [16, 8, 8, 8, 16, 16];

static LANES: [Semaphore; 6] = [
    Semaphore::const_new(THREADS[0]),
    Semaphore::const_new(THREADS[1]),
    Semaphore::const_new(THREADS[2]),
    Semaphore::const_new(THREADS[3]),
    Semaphore::const_new(THREADS[4]),
    Semaphore::const_new(THREADS[5]),
];
/// The shares of the owners that have work at present.
static SHARES: Mutex<BTreeMap<(Lane, Owner), Weak<Share>>> = Mutex::new(BTreeMap::new());

/// A kind of slow work.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Lane {
    /// Updates that are too slow for a thread that serves clients.
    Updates,
    /// Updates that have turned out to be long.
    LongUpdates,
    /// Queries, searches, and other work for which only its client waits.
    Reads,
    /// Reads that have turned out to be long.
    LongReads,
    /// The upkeep of indexes, and the messages of searches between nodes.
    Indexes,
    /// The loads of cold values, which wait for the device and hardly use a processor.
    Disk,
}

impl Lane {
    /// The lane in which its work goes on once it has turned out to be long.
    pub(crate) fn for_long_work(self) -> Self {
        match self {
            Self::Updates | Self::LongUpdates => Self::LongUpdates,
            Self::Reads | Self::LongReads => Self::LongReads,
            Self::Indexes | Self::Disk => self,
        }
    }
}

/// For whom work is done, as far as that is known.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Owner {
    /// The client with this id.
    Client(u64),
    /// The batch of a client whose results are collected at this address.
    Batch(usize),
    /// Any client of the node with this number.
    Peer(u16),
    /// The work cannot be attributed to a client or a node.
    Unknown,
}

impl Owner {
    /// The client whose session calls this, if one does.
    pub fn current() -> Self {
        phases::with_timer(|timer| timer.client).flatten().map_or(Self::Unknown, Self::Client)
    }
}

/// What one owner may have of a lane.
struct Share {
    key: (Lane, Owner),
    threads: Arc<Semaphore>,
}

impl Share {
    fn of(lane: Lane, owner: Owner) -> Arc<Self> {
        let mut shares = SHARES.lock();
        let known = shares.entry((lane, owner)).or_default();
        known.upgrade().unwrap_or_else(|| {
            let threads = Arc::new(Semaphore::new(THREADS[lane as usize] / 2));
            let share = Arc::new(Self { key: (lane, owner), threads });
            *known = Arc::downgrade(&share);
            share
        })
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut shares = SHARES.lock();
        if shares.get(&self.key).is_some_and(|share| share.strong_count() == 0) {
            shares.remove(&self.key);
        }
    }
}

/// The right to use one thread, until it is dropped.
pub struct Permit {
    _of_lane: SemaphorePermit<'static>,
    _of_share: OwnedSemaphorePermit,
    _share: Arc<Share>,
}

impl Permit {
    pub(super) async fn acquire(lane: Lane, owner: Owner) -> Self {
        let share = Share::of(lane, owner);
        let of_share = Arc::clone(&share.threads).acquire_owned().await.expect("it is never closed");
        let of_lane = LANES[lane as usize].acquire().await.expect("it is never closed");
        Self { _of_lane: of_lane, _of_share: of_share, _share: share }
    }

    pub(crate) fn try_acquire(lane: Lane, owner: Owner) -> Option<Self> {
        let share = Share::of(lane, owner);
        let of_share = Arc::clone(&share.threads).try_acquire_owned().ok()?;
        Some(Self { _of_lane: LANES[lane as usize].try_acquire().ok()?, _of_share: of_share, _share: share })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_owner_leaves_half_of_a_lane_to_the_others() {
        let (lane, greedy) = (Lane::LongReads, Owner::Peer(u16::MAX));
        let mut permits = Vec::new();
        for _ in 0..THREADS[lane as usize] / 2 {
            permits.push(Permit::acquire(lane, greedy).await);
        }
        assert!(Permit::try_acquire(lane, greedy).is_none());
        permits.push(Permit::acquire(lane, Owner::Peer(0)).await);
        drop(permits);
        assert!(!SHARES.lock().contains_key(&(lane, greedy)));
    }
}
