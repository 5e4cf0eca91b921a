//! Transactions: MULTI, EXEC, DISCARD, WATCH and UNWATCH.
//!
//! Between MULTI and EXEC a connection's commands are only queued (`queue.rs`). EXEC makes one update of them, whose
//! words carry the commands and the versions of the watched keys (`words.rs`), and the coordinator makes that atomic as
//! it does INCR. Where the update is computed, a `TransactionContext` carries out the commands one after the other
//! (`context.rs`). Commands that need the client's node are served beside the update (`run.rs`).

pub(super) mod context;
mod messages;
mod queue;
mod replies;
mod run;
pub(super) mod specs;
pub(super) mod state;
mod watch;
mod words;

use std::time::Instant;

use bytes::Bytes;

use crate::codec::reply;
use crate::peer::Release;
use crate::ring::Slot;

use super::admin::persistence::limits::OUT_OF_MEMORY;
use super::catalog::spec::Flags;
use super::catalog::table;
use super::client::state::SessionState;
use super::context::{Context, Flow};
use super::deferred::{DeferredContext, infallible};
use super::errors::CommandError;
use super::server::Server;
use super::updates::{self, require_transactions};

use run::{Execution, ScriptedExecution, run, run_scripted};
use state::{KeySlots, Transaction};
use watch::watch;

pub(super) use queue::{is_in_update, is_message};
pub(super) use watch::Watch;
pub(super) use words::{apply, parse_update};

/// After so many commands at once, other clients are served.
const COMMANDS_PER_BATCH_MAX: usize = 1024;

impl SessionState {
    /// Notes that a command was refused with `error`. EXEC itself ends the transaction then, and replies with the error
    /// that is returned.
    pub(super) fn fail_transaction(&mut self, error: &CommandError) -> Option<CommandError> {
        if *error == CommandError::WrongArity("exec") {
            self.transaction = None;
            self.unwatch();
            return Some(CommandError::ExecWithArguments);
        }
        if let Some(transaction) = &mut self.transaction {
            transaction.fail();
        }
        None
    }
}

impl Context<'_> {
    /// MULTI.
    pub(super) fn multi(&mut self) -> Result<Flow, CommandError> {
        if self.state.transaction.is_some() {
            return Err(CommandError::NestedMulti);
        }
        self.state.transaction =
            Some(Box::new(Transaction { database: self.state.database, ..Transaction::default() }));
        Ok(self.ok())
    }

    /// DISCARD.
    pub(super) fn discard(&mut self) -> Result<Flow, CommandError> {
        self.state.transaction.take().ok_or(CommandError::DiscardWithoutMulti)?;
        self.state.unwatch();
        Ok(self.ok())
    }

    /// UNWATCH.
    pub(super) fn unwatch(&mut self) -> Flow {
        self.state.unwatch();
        self.ok()
    }

    /// WATCH key [key ...].
    pub(super) fn watch(&mut self) -> Result<Flow, CommandError> {
        if self.state.transaction.is_some() {
            return Err(CommandError::WatchInTransaction);
        }
        watch::check_room(self.state, self.request.len() - 1)?;
        // They are kept for long, and their buffer is not.
        let keys = self.request.args().skip(1).map(Bytes::copy_from_slice).collect();
        Ok(Flow::defer(move |DeferredContext { server, state, batch, .. }| {
            Box::pin(async move { watch(&server.coordinator, state, keys).await.map(|()| reply::ok(&mut batch.out)) })
        }))
    }

    /// EXEC: an update of this batch if its keys share a slot or are all kept by this node alone. Otherwise it runs on
    /// its own.
    pub(super) fn exec(&mut self) -> Result<Flow, CommandError> {
        let Some(transaction) = &self.state.transaction else { return Err(CommandError::ExecWithoutMulti) };
        if transaction.has_failed {
            self.state.transaction = None;
            self.state.unwatch();
            return Err(CommandError::TransactionDiscarded);
        }
        let watched = self.state.watch.iter().flat_map(|watch| &watch.keys);
        let slots = watched.fold(transaction.slots, |slots, watched| slots.with(Slot::of_key(&watched.key)));
        if let KeySlots::One(slot) = slots
            && !self.batch.may_update(slot)
        {
            return Ok(Flow::Barrier);
        }
        let (mut transaction, watched) = (self.state.transaction.take().unwrap_or_default(), self.state.unwatch());
        if self.batch.checks_writes && transaction.queue.iter().any(|args| lacks_memory(self.server, &args)) {
            return Err(CommandError::text(format!("EXECABORT Transaction discarded because of: {OUT_OF_MEMORY}")));
        }
        // Without keys there are no writes whose order the messages have to keep.
        if transaction.slots != KeySlots::None || transaction.queue.has_scripts {
            let replica = &self.server.replica;
            let are_known = || replica.nodes_before(Release::Third).next().is_none();
            transaction.queue.move_messages_into_update(are_known);
        }
        if transaction.queue.has_scripts {
            let execution = ScriptedExecution { watched, queue: transaction.queue };
            return Ok(Flow::defer(move |DeferredContext { server, client, state, batch, .. }| {
                infallible(run_scripted(server, client, state, execution, batch))
            }));
        }
        let execution = Execution::new(watched, transaction.queue);
        let coordinator = &self.server.coordinator;
        let is_alone = coordinator.replica.topology.is_single_node();
        if slots == KeySlots::Several && !is_alone || !execution.is_one_update() {
            return Ok(Flow::defer(move |DeferredContext { server, client, state, batch, .. }| {
                Box::pin(async move {
                    let slots = execution.slots();
                    run(server, client, state, execution, batch).await;
                    batch.record_updates(&server.coordinator, &slots);
                    Ok(())
                })
            }));
        }
        let (commands, began) = (execution.commands(), Instant::now());
        let update = execution.into_update(self.state.protocol);
        if !updates::run_now(self.server, &update, self.now, &mut self.batch.out) {
            require_transactions(self.server)?;
            let is_slow = self.server.coordinator.is_only_replica(update.slot);
            self.batch.push_update_with_reply(update);
            if is_slow {
                // Later updates are carried out during dispatch, so they have to wait for this one.
                return Ok(Flow::Yield);
            }
        }
        let ends_turn = self.batch.timer.ends_turn(began.elapsed());
        Ok(if ends_turn || commands > COMMANDS_PER_BATCH_MAX { Flow::Yield } else { Flow::Next })
    }
}

/// Whether a queued command may add data to a key whose replicas have become full since.
fn lacks_memory(server: &Server, args: &[&[u8]]) -> bool {
    let is_full = |position: usize| server.node.memory.is_slot_full(Slot::of_key(args[position]));
    table::resolve(args.iter().copied())
        .is_ok_and(|spec| spec.flags.contains(Flags::DENYOOM) && spec.key_positions(args).into_iter().any(is_full))
}

#[cfg(test)]
mod tests;
