//! Updates in one round, at about the cost of a write.
//!
//! With W = 2 and at most three replicas, any replica may compute an update of one key from its own copy, and send the
//! result with the version of that copy. The first other replica that shows the same version decides it
//! (`store/updates/conditional.rs`). An update that changes nothing only has the version checked.
//!
//! An update that is refused has had no effect, and *falls back* to two rounds at the key's preferred proposer. So do
//! those of several keys, slow ones, those that publish messages, and those that would send a large value.
//!
//! A large value is changed by its preferred proposer alone. Other nodes forward its updates, which then take one round there.

mod computed;
mod round;
mod schedule;
mod submission;
mod votes;

use std::sync::Arc;

use tokio::time::Instant;

use super::queued_update::{KeyClaims, QueuedUpdate, ReplyTo};
use super::request::RequestId;
use super::{Action, Traits, Update};
use crate::coordinator::UpdateEngine;
use crate::coordinator::update::key_write::fits_in_hint;
use crate::coordinator::writes::write_coalescer::gather;
use crate::ring::NodeNumber;
use crate::time::UnixMs;
use crate::version::Version;

use schedule::Admitted;
use submission::{Caller, SessionResults, Submitted};

pub(super) use schedule::Schedule;
pub(super) use submission::Resolution;

impl UpdateEngine {
    /// Tries updates in one round, as far as they may be, after those of their keys that are under way.
    pub(super) async fn try_one_round(self: &Arc<Self>, commands: Vec<Update>) -> Vec<Resolution> {
        let (results, resolved) = SessionResults::new(commands.len());
        let replica = &*self.replica;
        let has_ids = replica.decides_doubts();
        let now = replica.wall.now();
        self.submit_updates(commands.into_iter().enumerate().map(move |(position, command)| Submitted {
            is_eligible: self.is_eligible_for_one_round(&command),
            id:
                has_ids.then(|| {
                    RequestId::new(Version::new(replica.clock.tick(now), replica.number, replica.incarnation()))
                }),
            caller: Caller::Session(Arc::clone(&results), position),
            command,
        }));
        resolved.await.unwrap_or_default()
    }

    /// Carries out updates that peers have forwarded, each with its id, its sender and its number there.
    pub(super) fn update_for_peers(self: &Arc<Self>, forwarded: Vec<(Update, Option<RequestId>, NodeNumber, u64)>) {
        if !self.allows_one_round() {
            let queued =
                |(command, id, from, number)| QueuedUpdate::new(command, ReplyTo::Peer(from, number)).with_id(id);
            return self.enqueue_updates(forwarded.into_iter().map(queued).collect());
        }
        let now = self.replica.wall.now();
        let submitted = |(command, id, from, number): (Update, _, _, _)| {
            // A replica has to get the write before it passes the reply on. Two rounds see to that; of a large value, it
            // notices itself that it has refused the write.
            let is_eligible = self.is_eligible_for_one_round(&command)
                && (!self.replica.topology.replicas(command.slot).contains(from)
                    || self.changes_large_value(&command, now));
            Submitted { is_eligible, caller: Caller::Peer(from, number), command, id }
        };
        // The store is not looked at under the lock of the schedule.
        self.submit_updates(forwarded.into_iter().map(submitted).collect::<Vec<_>>().into_iter());
    }

    fn changes_large_value(&self, command: &Update, now: UnixMs) -> bool {
        let record = self.replica.store.peek(command.slot, &command.keys[0], now);
        command.action != Action::Repair
            && record.is_some_and(|record| record.value().is_some_and(|value| !fits_in_hint(value)))
    }

    /// Whether the cluster's quorums allow updates in one round.
    pub(super) fn allows_one_round(&self) -> bool {
        let quorum = self.coordinator.quorum();
        quorum.write == 2 && quorum.replicas <= 3 && self.replica.has_one_round_updates()
    }

    /// Whether an update may be tried in one round, as far as that is known without running it.
    fn is_eligible_for_one_round(&self, command: &Update) -> bool {
        command.has_one_key()
            && !command.traits.contains(Traits::REWRITE)
            && self.coordinator.is_replica(command.slot)
            && command.argument_bytes() <= 2 * computed::PAYLOAD_BYTES_MAX
    }

    fn submit_updates(self: &Arc<Self>, updates: impl Iterator<Item = Submitted>) {
        self.reschedule(|schedule, now| schedule.admit(updates, now));
    }

    /// Changes the schedule, and starts what follows.
    fn reschedule(self: &Arc<Self>, change: impl FnOnce(&mut Schedule, Instant) -> Admitted) {
        let mut schedule = self.one_round.lock();
        let Admitted { fallbacks, full_rounds, has_begun_round } = change(&mut schedule, Instant::now());
        // Under the lock, so that the updates of a key keep their order.
        self.fall_back(fallbacks);
        drop(schedule);
        for keys in full_rounds {
            tokio::spawn(round::run(Arc::clone(self), keys));
        }
        if has_begun_round {
            let engine = Arc::clone(self);
            tokio::spawn(async move {
                gather(|| engine.one_round.lock().gathered()).await;
                let keys = engine.one_round.lock().take_round();
                round::run(engine, keys).await;
            });
        }
    }

    fn fall_back(&self, updates: Vec<(Submitted, KeyClaims)>) {
        let mut queued = Vec::new();
        for (Submitted { command, id, caller, .. }, claims) in updates {
            match caller {
                Caller::Session(results, position) => {
                    results.set(position, Resolution::TwoRounds(Box::new(command), claims));
                }
                Caller::Peer(from, number) => {
                    queued.push(QueuedUpdate::new(command, ReplyTo::Peer(from, number)).with_id(id).holding(claims));
                }
            }
        }
        self.enqueue_updates(queued);
    }
}
