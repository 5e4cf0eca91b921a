//! The memory of the parts of one search, from their arrival at the client's node until all are there.

use parking_lot::Mutex;
use ringkv_base::memory::working::{Charge, Need, SMALL_BYTES, WorkingMemory};

/// A part counts so many times, since it becomes a reply.
const COPIES: usize = 2;
/// Parts that may be dropped are kept within this fraction of the room. The rest is for the searches that they wait for.
const ROOM_DIVISOR: usize = 2;

pub(super) struct HeldParts {
    may_drop: bool,
    /// What all parts so far need, and what is counted for those that were kept.
    state: Mutex<(usize, Charge)>,
}

impl HeldParts {
    pub(super) fn new(memory: &WorkingMemory, may_drop: bool) -> Self {
        Self { may_drop, state: Mutex::new((0, memory.charge_buffer(0))) }
    }

    /// Counts a part of so many bytes. Returns whether it is kept.
    pub(super) fn add(&self, bytes: usize) -> bool {
        if bytes <= SMALL_BYTES {
            return true;
        }
        let (needed, charge) = &mut *self.state.lock();
        let room = charge.memory().room();
        let fits =
            *needed == charge.bytes() && charge.memory().taken(room) + COPIES * bytes <= room.capacity / ROOM_DIVISOR;
        *needed += COPIES * bytes;
        if fits || !self.may_drop {
            charge.resize(*needed);
        }
        *needed == charge.bytes()
    }

    /// What all parts would have needed, if any was dropped.
    pub(super) fn into_lack(self) -> Option<Need> {
        let (bytes, charge) = self.state.into_inner();
        (bytes > charge.bytes()).then_some(Need { bytes, growth: 0 })
    }
}
