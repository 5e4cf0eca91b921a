//! RENAME, RENAMENX and COPY, between keys of any slots.
//!
//! What is atomic and what is not:
//!
//! * Where a transaction can have both keys, they are one update. All of it happens or nothing.
//! * Beyond the limits of distributed transactions, the coordinator runs several, each of one key: it reads the source,
//!   writes the destination, deletes the source if that still holds what was read, and gives the destination its true
//!   expiry. If the source has changed it starts over, a few times at most.
//! * In between, other clients may see the value under both names, never under neither, and the new name with an expiry
//!   that is too late. Their commands may run between the steps: RENAMENX, and COPY without REPLACE, never overwrite
//!   what another client has written, and of several RENAMEs of one key one succeeds, the others find no such key. If
//!   the source is deleted in the meantime, or keeps changing, the new name is deleted again, unless another RENAME may
//!   have written the same there; what RENAME has overwritten is lost.
//! * A step that fails ends the command with its error, and a coordinator that dies ends it without a reply. The value
//!   is then under the old name or under both, or, if deleting the source is what failed, under one of them at least.
//!   It is never lost: the source is deleted after the destination is on its write quorum, and the destination is
//!   deleted only if it holds what the same command has written. RENAME may be repeated; RENAMENX may then find its own
//!   destination in the way. A destination left behind keeps an expiry that is up to four seconds too late, or in the
//!   far future in place of none.

pub(crate) mod in_steps;
mod sequence;
mod steps;

use ringkv_base::database::Database;
use ringkv_base::ring::Slot;

use crate::catalog::spec::{CommandId, CommandSpec};
use crate::errors::CommandError;
use crate::request::context::{Context, Flow};
use crate::request::deferred::DeferredContext;

use super::qualify::parse_qualified_copy;

use sequence::{Move, MoveKind};

impl Context<'_> {
    /// RENAME, RENAMENX, COPY: one update where that is possible, otherwise several.
    pub(crate) fn move_key(&mut self, spec: &'static CommandSpec) -> Result<Flow, CommandError> {
        let request = self.request;
        let kind = match spec.id {
            CommandId::Rename => MoveKind::Rename,
            CommandId::RenameNx => MoveKind::RenameNx,
            _ => {
                let replace = parse_qualified_copy(request.arg(2), request.args().skip(3))?;
                super::databases::admit(self.server, Database::of(request.arg(2)))?;
                MoveKind::Copy { replace }
            }
        };
        let (source, destination) = (request.arg(1), request.arg(2));
        let (coordinator, slots) = (&self.server.coordinator, [self.slot, Slot::of_key(destination)]);
        let writes_one = source == destination || matches!(kind, MoveKind::Copy { .. });
        let is_one_step = slots[0] == slots[1] && writes_one || coordinator.have_same_replicas(slots);
        let is_distributed = slots[0] != slots[1] && coordinator.check_transaction(&slots).is_ok();
        // If it turns out too large, its batch goes on in steps.
        if (is_one_step || is_distributed)
            && let Some(served) = self.update(spec)
        {
            return served;
        }
        let task = Move { kind, source: request.bytes(1), destination: request.bytes(2) };
        Ok(Flow::defer(move |DeferredContext { server, batch, .. }| {
            Box::pin(async move {
                batch.push_encoded(&in_steps::run(&server.updates, task).await.into());
                batch.record_updates(&server.coordinator, &slots);
                Ok(())
            })
        }))
    }
}

#[cfg(test)]
mod tests;
