//! Updates in one round, at about the cost of a write.
//!
//! With W = 2 and at most three replicas, a replica computes a group of updates from its own copies, and sends the results with
//! the versions of these copies. The first other replica that shows the same versions decides it
//! (`store/updates/conditional.rs`). A group that changes nothing only has the versions checked.
//!
//! A group that is refused has had no effect. It keeps its keys and takes two rounds, as does one that cannot be tried at all.
//! Where acks take long, the rounds of a key overlap (`overlap.rs`).

mod computation;
mod deadlines;
mod departures;
mod group;
mod missed_keys;
mod open_rounds;
mod overlap;
#[cfg(test)]
mod overlap_tests;
mod peers;
mod round;
mod start;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod votes;

use std::convert::Infallible;
use std::sync::Arc;

use tokio_util::task::AbortOnDropHandle;

use super::UpdateEngine;

pub(super) use deadlines::RoundDeadlines;
pub(super) use departures::Departures;
pub(super) use missed_keys::MissedKeys;
pub(super) use overlap::{Overlaps, SentGroup};
pub(super) use start::{next_groups, schedule};

/// The two tasks that serve all rounds: one starts them, and one checks their deadlines.
pub(super) fn spawn_tasks(engine: &Arc<UpdateEngine>) -> [AbortOnDropHandle<Infallible>; 2] {
    let starter = tokio::spawn(start::start_scheduled(Arc::clone(engine)));
    let engine = Arc::clone(engine);
    [starter, tokio::spawn(async move { engine.round_deadlines.run().await })].map(AbortOnDropHandle::new)
}
