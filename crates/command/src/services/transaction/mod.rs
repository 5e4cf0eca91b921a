//! Transactions: MULTI, EXEC, DISCARD, WATCH and UNWATCH.
//!
//! Between MULTI and EXEC a connection's commands are only queued (`queue.rs`). EXEC makes one update of them, with
//! the versions of the watched keys (`update.rs`), and the engine makes that atomic as
//! it does INCR. Where the update is computed, a `TransactionContext` carries out the commands one after the other
//! (`context.rs`). Commands that need the client's node are served before or after the update (`arrangement.rs`,
//! `run.rs`).

mod arrangement;
pub(crate) mod context;
mod messages;
mod queue;
mod run;
pub(crate) mod specs;
pub(crate) mod state;
mod update;
pub(crate) mod watch;

use bytes::Bytes;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::Slot;
use ringkv_cluster::node::history::KEPT_OUT;
use tokio::time::Instant;

use crate::admin::standby;

use super::scripting;
use crate::admin::client::state::SessionState;
use crate::catalog::spec::Flags;
use crate::catalog::table;
use crate::errors::{CommandError, OUT_OF_MEMORY};
use crate::request::batch::joined::JoinedCommand;
use crate::request::context::{Context, Flow};
use crate::request::deferred::{DeferredContext, infallible};
use crate::server::Server;

use run::{Execution, run};
use state::Transaction;

pub(crate) use queue::{is_in_update, is_message};
pub(crate) use update::{apply, describe};
pub(crate) use watch::Watch;

/// A transaction with more commands ends its batch, so that other clients are served next.
const COMMANDS_PER_BATCH_MAX: usize = 1024;

impl SessionState {
    /// Whether the next command of its transaction is refused for lack of working memory.
    #[must_use]
    pub fn is_queue_out_of_room(&self) -> bool {
        self.transaction.as_ref().is_some_and(|transaction| transaction.is_out_of_room)
    }

    /// Notes whether the queue of its transaction, if it has one, fits into the working memory.
    pub fn set_queue_fits(&mut self, fits: bool) {
        if let Some(transaction) = &mut self.transaction {
            transaction.is_out_of_room = !fits;
        }
    }

    /// Notes that a command was refused with `error`. EXEC itself ends the transaction then, and replies with the error
    /// that is returned.
    pub(crate) fn fail_transaction(&mut self, error: &CommandError) -> Option<CommandError> {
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
    pub(crate) fn multi(&mut self) -> Result<Flow, CommandError> {
        if self.state.transaction.is_some() {
            return Err(CommandError::NestedMulti);
        }
        let tag_changes = self.server.replica.topology.tagging.changes;
        self.state.transaction =
            Some(Box::new(Transaction { database: self.state.database, tag_changes, ..Transaction::default() }));
        Ok(self.ok())
    }

    /// DISCARD.
    pub(crate) fn discard(&mut self) -> Result<Flow, CommandError> {
        self.state.transaction.take().ok_or(CommandError::DiscardWithoutMulti)?;
        self.state.unwatch();
        Ok(self.ok())
    }

    /// UNWATCH.
    pub(crate) fn unwatch(&mut self) -> Flow {
        self.state.unwatch();
        self.ok()
    }

    /// WATCH key [key ...].
    pub(crate) fn watch(&mut self) -> Result<Flow, CommandError> {
        if self.state.transaction.is_some() {
            return Err(CommandError::WatchInTransaction);
        }
        watch::check_room(self.state, self.request.len() - 1)?;
        // They are kept for long, and their buffer is not.
        let keys = self.request.args().skip(1).map(Bytes::copy_from_slice).collect();
        self.batch.join(self.request, JoinedCommand::Watch(keys), self.state.protocol);
        Ok(Flow::Next)
    }

    /// EXEC. Mostly the transaction becomes one update of the batch. If it needs more than that, it runs on its own.
    pub(crate) fn exec(&mut self) -> Result<Flow, CommandError> {
        let server = self.server;
        let Some(transaction) = &self.state.transaction else { return Err(CommandError::ExecWithoutMulti) };
        if transaction.has_failed {
            self.state.transaction = None;
            self.state.unwatch();
            return Err(CommandError::TransactionDiscarded);
        }
        if self.may_have_to_wait() {
            return Ok(Flow::Barrier);
        }

        // The transaction ends here, whatever its outcome. The rules for hash tags and the node's state may have
        // changed since its commands were queued.
        let mut transaction = *self.state.transaction.take().unwrap_or_default();
        let mut watched = self.state.unwatch();
        let tagging = &server.replica.topology.tagging;
        if tagging.changes > 0 {
            watch::fail_misplaced(&mut watched, &tagging.rules);
        }
        if tagging.changes != transaction.tag_changes && !is_on(Mutation::QueueKeepsFormerKeys) {
            transaction.queue.requalify(&tagging.rules);
        }
        if self.batch.conditions.checks_each_command
            && let Some(refusal) = standby::refusal(server, self.state)
                .or_else(|| server.node.history.is_kept_out().then_some(KEPT_OUT))
                .or_else(|| transaction.queue.iter().find_map(|args| refusal_of(server, &args)))
        {
            return Err(CommandError::text(format!("EXECABORT Transaction discarded because of: {refusal}")));
        }
        // Without keys there are no writes whose order the messages have to keep.
        if transaction.may_use_keys() {
            transaction.queue.move_messages_into_update();
        }
        self.state.transaction_key.clone_from(&transaction.first_key);
        self.batch.timer.prefer_exec();

        // Scripts that this node lacks have to be fetched first, and those that the transaction loads compiled.
        let has_scripts = transaction.queue.has_scripts;
        if has_scripts {
            let unknown = scripting::unknown_digests(server, transaction.queue.digests());
            let sources = transaction.queue.loaded_sources();
            if !unknown.is_empty() || !sources.is_empty() {
                return Ok(Flow::defer(move |DeferredContext { server, client, state, batch, .. }| {
                    infallible(async move {
                        scripting::fetch(server, unknown).await;
                        let sources = scripting::valid_sources(server, sources).await;
                        let execution = Execution::new(server, state, watched, transaction, &sources);
                        run(server, client, state, execution, batch).await;
                    })
                }));
            }
        }

        // The proposer counts only its own subscribers, so the reply to each PUBLISH has to be corrected. The batch does
        // that, except without replication or while a monitor is connected. Then the transaction runs on its own.
        let execution = Execution::new(server, self.state, watched, transaction, &[]);
        let messages = execution.messages();
        let batch_counts_subscribers = || !server.replica.topology.is_unreplicated() && !server.metrics.monitors.any();
        if !execution.is_only_update() || !messages.is_empty() && !batch_counts_subscribers() {
            return Ok(Flow::defer(move |DeferredContext { server, client, state, batch, .. }| {
                infallible(run(server, client, state, execution, batch))
            }));
        }

        // The update joins the batch, or runs at once. A script could return what looks like the placeholder of a
        // streamed reply, so a transaction with scripts streams none.
        let is_long = execution.commands() > COMMANDS_PER_BATCH_MAX;
        let began = Instant::now();
        let updates_before = self.batch.updates().len();
        let streamed = (!has_scripts).then(|| self.batch.streamed_replies());
        let flow = self.submit(execution.into_update(self.state.protocol, streamed));
        if self.batch.updates().len() > updates_before {
            for message in messages {
                message.add_to(self.batch);
            }
        }
        let ends_turn = self.batch.timer.ends_turn(began.elapsed());
        Ok(if ends_turn || is_long { Flow::EndBatch } else { flow })
    }
}

/// The error for a queued write if the memory or the disks of its replicas have become full since.
fn refusal_of(server: &Server, args: &[&[u8]]) -> Option<&'static str> {
    let spec = table::resolve(args.iter().copied()).ok()?;
    let slots = || spec.key_positions(args).into_iter().map(|position| Slot::of_key(args[position]));
    if spec.flags.contains(Flags::DENYOOM) && slots().any(|slot| server.node.memory.is_slot_full(slot)) {
        return Some(OUT_OF_MEMORY);
    }
    spec.flags.contains(Flags::WRITE).then(|| server.node.persistence.check_logs_for_update(slots()))?.err()
}

#[cfg(test)]
mod tests;
