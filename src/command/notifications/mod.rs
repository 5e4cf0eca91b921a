//! Keyspace notifications.
//!
//! They are messages of the update that makes the change, so one node publishes them, once, and only if
//! the update succeeds. A plain write does not know what it replaces, and has no order among the updates of its key.
//! While its events are wanted, it is therefore carried out as an update.

mod setting;
pub(super) mod specs;

use std::sync::Arc;

use crate::codec::{count_of, reply};
use crate::coordinator::{Traits, Update, UpdateEngine};
use crate::ring::Slot;

use super::catalog::spec::{CommandId, CommandSpec};
use super::context::{Context, Flow};
use super::deferred::DeferredContext;
use super::errors::CommandError;
use super::updates;

pub(crate) use setting::start_notifications;
pub(super) use setting::{serve_peer, set_classes};

/// How many keys of MSET or DEL are updated at a time.
const KEYS_AT_ONCE: usize = 1024;

impl Context<'_> {
    /// Whether this is a plain write that has events to publish.
    pub(super) fn is_notified_write(&self, spec: &CommandSpec) -> bool {
        let Some(classes) = self.server.node.subscriptions.events.active() else { return false };
        let letters = match spec.id {
            CommandId::Set if self.request.len() > 3 => "$ng",
            CommandId::Set | CommandId::MSet => "$n",
            CommandId::SetEx | CommandId::PSetEx => "$ng",
            CommandId::Del | CommandId::Unlink => "g",
            _ => "",
        };
        self.resume_at == 0 && letters.chars().any(|letter| classes.contains(letter))
    }

    /// Serves such a write by an update of each key, in words that nodes of every release know.
    pub(super) fn write_by_updates(&mut self, spec: &CommandSpec) -> Result<Flow, CommandError> {
        let (request, protocol) = (self.request, self.state.protocol);
        let set = |key| self.update_of_pair(key);
        // One proposer for all updates of a key keeps their events in order.
        let delete = |key| Update {
            traits: Traits::empty(),
            ..updates::deletion(Slot::of_key(request.arg(key)), request.bytes(key), protocol)
        };
        let is_single_node = self.server.replica.topology.is_single_node();
        let each: Vec<Update> = match spec.id {
            CommandId::MSet if request.len().is_multiple_of(2) => return Err(CommandError::WrongArity("mset")),
            CommandId::MSet if !is_single_node => (1..request.len()).step_by(2).map(set).collect(),
            CommandId::Del | CommandId::Unlink if !is_single_node => (1..request.len()).map(delete).collect(),
            _ => return self.update(spec).expect("plain writes have handlers"),
        };
        let counts_keys = spec.id != CommandId::MSet;
        Ok(Flow::defer(move |DeferredContext { server, batch, .. }| {
            Box::pin(async move {
                update_each(&server.updates, &each, counts_keys, &mut batch.out).await;
                let slots: Vec<_> = each.iter().map(|update| update.slot).collect();
                batch.record_updates(&server.coordinator, &slots);
                Ok(())
            })
        }))
    }
}

/// Carries out the updates of MSET or DEL. Replies with the first error, or else with `OK` or, if the command `counts_keys`, the
/// number of deleted keys.
async fn update_each(engine: &Arc<UpdateEngine>, updates: &[Update], counts_keys: bool, out: &mut Vec<u8>) {
    let mut deleted = 0;
    for updates in updates.chunks(KEYS_AT_ONCE) {
        for result in engine.update(updates.to_vec()).await {
            if !result.is_done() {
                return out.extend_from_slice(&updates::reply_of(result));
            }
            deleted += count_of(result.bytes()).unwrap_or(0);
        }
    }
    if counts_keys { reply::count(out, deleted) } else { reply::ok(out) }
}
