//! Serves a client's request that is an update: at once, or as a part of its batch.

use smallvec::SmallVec;

use crate::codec::Protocol;
use crate::command::catalog::spec::{CommandSpec, Flags};
use crate::command::collections::in_place;
use crate::command::context::{Context, Flow};
use crate::command::errors::CommandError;
use crate::coordinator::{UpdateCommand, UpdateRef};
use crate::handler::UpdateContext;
use crate::ring::Slot;
use crate::store::ascending_slots;
use crate::time::UnixMs;

use super::apply::apply_update;
use super::call::require_release;
use super::handler::Handler;

impl Context<'_> {
    /// The request as an update whose keys are the arguments at `positions`.
    pub(crate) fn to_update(&self, slot: Slot, positions: &[usize]) -> UpdateCommand {
        let request = self.request;
        UpdateCommand {
            slot,
            keys: positions.iter().map(|&position| request.bytes(position)).collect(),
            args: (0..request.len()).map(|index| request.bytes(index)).collect(),
            protocol: self.state.protocol,
            update_fn: apply_update,
            propose_locally: false,
        }
    }

    /// Carries out an update of one key at once, if this node is the only replica and has no events to
    /// publish. False: nothing has happened.
    #[inline]
    fn update_single_key(&mut self, spec: &CommandSpec, args: &[&[u8]]) -> bool {
        let (coordinator, slot) = (&self.server.coordinator, self.slot);
        if !coordinator.is_only_replica(slot) || self.batch.checks_writes || !self.batch.may_update(slot) {
            return false;
        }
        let in_place_bytes = if spec.in_place { in_place::collection_bytes_max(self.request.frame_len()) } else { 0 };
        let update =
            UpdateRef { slot, keys: &args[1..2], args, protocol: self.state.protocol, update_fn: apply_update };
        coordinator.update_key_local(&update, in_place_bytes, self.now, &mut self.batch.out)
    }

    /// Serves a command that reads and writes its keys atomically; `None` if `spec` is not such a command.
    pub(crate) fn update(&mut self, spec: &CommandSpec) -> Option<Result<Flow, CommandError>> {
        let handler = spec.handler?;
        if let Err(refusal) = require_release(&self.server.replica, spec) {
            return Some(Err(refusal));
        }
        let request = self.request;
        let args: SmallVec<[&[u8]; 8]> = request.args().collect();
        if spec.writes_one_key() && self.update_single_key(spec, &args) {
            return Some(Ok(Flow::Next));
        }
        let positions = spec.key_positions(&args);
        if positions.is_empty() {
            apply_update(
                &mut UpdateContext::new(&args, &[], &[], self.now, self.state.protocol, &mut self.batch.out),
                None,
            );
            return Some(Ok(Flow::Next));
        }
        let slot = if positions[0] == 1 { self.slot } else { Slot::of_key(request.arg(positions[0])) };
        if spec.flags.contains(Flags::READONLY) {
            return Some(Ok(self.query(spec, slot, &args, &positions)));
        }
        let runs_alone = spec.uses_unnamed_keys;
        let others = positions[1..].iter().map(|&position| Slot::of_key(request.arg(position)));
        let slots = ascending_slots(std::iter::once(slot).chain(others));
        if slots.len() > 1
            && let Err(refusal) = self.server.coordinator.check_transaction(&slots)
        {
            let keys: SmallVec<[&[u8]; 4]> = positions.iter().map(|&position| args[position]).collect();
            let error = argument_error(handler, &args, &keys);
            return Some(Err(error.unwrap_or(CommandError::Transaction(refusal))));
        }
        if !self.batch.may_update_all(&slots) || runs_alone && self.batch.has_pending() {
            return Some(Ok(Flow::Barrier));
        }
        let key_args: SmallVec<[&[u8]; 4]> = positions.iter().map(|&position| args[position]).collect();
        let (coordinator, protocol, now) = (&self.server.coordinator, self.state.protocol, self.now);
        let words = UpdateRef { slot, keys: &key_args, args: &args, protocol, update_fn: apply_update };
        if !coordinator.update_local(&words, now, &mut self.batch.out) {
            self.batch.push_update_with_reply(self.to_update(slot, &positions));
            if slots.len() > 1 || runs_alone || coordinator.is_only_replica(slot) {
                // Later updates of these keys may have other proposers or need none, so they have to wait for this one.
                return Some(Ok(Flow::Yield));
            }
        }
        Some(Ok(Flow::Next))
    }
}

/// An error in an update's words that does not depend on its keys' values.
fn argument_error(handler: Handler, args: &[&[u8]], keys: &[&[u8]]) -> Option<CommandError> {
    let (current, mut out) = (vec![None; keys.len()], Vec::new());
    handler(&mut UpdateContext::new(args, keys, &current, UnixMs(0), Protocol::default(), &mut out)).err()
}
