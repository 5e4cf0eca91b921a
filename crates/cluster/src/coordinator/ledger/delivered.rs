//! Keeps a node from delivering the messages of an attempt twice (`publications.rs`).

use std::collections::VecDeque;

use foldhash::HashSet;
use parking_lot::Mutex;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::version::Version;

/// How many ballots a node remembers.
const BALLOTS_MAX: usize = 1 << 16;

/// The ballots whose messages this node has delivered lately, as a set and in their order.
#[derive(Default)]
pub(in crate::coordinator) struct Delivered(Mutex<(HashSet<Version>, VecDeque<Version>)>);

impl Delivered {
    /// False if the ballot is known already.
    pub(super) fn insert(&self, ballot: Version) -> bool {
        let (known, order) = &mut *self.0.lock();
        if !known.insert(ballot) {
            return is_on(Mutation::MessagesAreDeliveredTwice);
        }
        if order.len() == BALLOTS_MAX
            && let Some(oldest) = order.pop_front()
        {
            known.remove(&oldest);
        }
        order.push_back(ballot);
        true
    }
}
