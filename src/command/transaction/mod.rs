//! Transactions: MULTI, EXEC, DISCARD, WATCH and UNWATCH.
//!
//! Between MULTI and EXEC a connection's commands are only queued (`queue.rs`). EXEC makes one update of them, whose
//! words carry the commands and the versions of the watched keys (`words.rs`), and the coordinator makes that atomic as
//! it does INCR. Where the update is computed, a [`TransactionContext`] carries out the commands one after the other
//! (`context.rs`). Commands that need the client's node are served beside the update (`run.rs`).

pub(super) mod context;
mod queue;
mod replies;
mod run;
pub(super) mod specs;
mod watch;
mod words;

use bytes::Bytes;
use smallvec::SmallVec;

use crate::codec::reply;
use crate::database::Database;
use crate::peer::Feature;
use crate::ring::Slot;

use super::admin::persistence::limits::OUT_OF_MEMORY;
use super::catalog::spec::{CommandId, CommandSpec, Flags};
use super::catalog::table;
use super::client::connection::requires_auth_for;
use super::client::monitor;
use super::client::state::SessionState;
use super::context::{Context, Flow};
use super::deferred::DeferredContext;
use super::errors::CommandError;
use super::key::databases;
use super::server::Server;
use super::{acl, pubsub, updates};

use queue::QueuedCommands;

use run::{Execution, ScriptedExecution, run, run_scripted};
pub(super) use watch::Watch;
use watch::watch;
pub(super) use words::{apply, parse_update};

/// After so many commands at once, other clients are served.
const COMMANDS_PER_BATCH_MAX: usize = 1024;

/// A transaction between MULTI and EXEC.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Transaction {
    queue: QueuedCommands,
    slots: KeySlots,
    /// The database that the commands so far leave selected.
    database: Database,
    /// Whether a command was refused, so that EXEC does nothing.
    has_failed: bool,
}

/// Which slots the keys of a transaction have.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum KeySlots {
    #[default]
    None,
    One(Slot),
    Several,
}

impl KeySlots {
    fn with(self, slot: Slot) -> Self {
        match self {
            Self::None => Self::One(slot),
            Self::One(known) if known == slot => self,
            Self::One(_) | Self::Several => Self::Several,
        }
    }
}

impl Transaction {
    /// The database of the next command, if its names become keys now. The others are dispatched again by EXEC.
    pub(super) fn database_of(&self, spec: &CommandSpec) -> Option<Database> {
        queue::is_in_update(spec).then_some(self.database)
    }

    /// Notes that a command was refused. The others are not needed any more.
    #[cold]
    pub(super) fn fail(&mut self) {
        *self = Self { has_failed: true, ..Self::default() };
    }

    /// The words of each queued command.
    pub(super) fn commands(&self) -> impl Iterator<Item = Vec<&[u8]>> {
        self.queue.iter()
    }

    /// Fails unless each queued command still `is_allowed`.
    pub(super) fn fail_unless(&mut self, is_allowed: impl Fn(&[&[u8]]) -> bool) {
        if !self.queue.iter().all(|args| is_allowed(&args)) {
            self.fail();
        }
    }

    /// Copies what is queued out of the buffers in which it has arrived, before the client is waited for.
    #[cold]
    pub(super) fn detach(&mut self) {
        self.queue.detach();
    }
}

/// What happens to a command before it is served, if the connection has not authenticated or has sent MULTI.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Admission {
    /// It is served now.
    Serve,
    /// It was queued, and the reply is `QUEUED`.
    Queued,
}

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
    /// Queues the command if the connection has sent MULTI.
    ///
    /// # Errors
    /// The connection has to authenticate first, or the command is not allowed to its user, in a transaction or to a
    /// subscriber.
    pub(super) fn admit(&mut self, spec: &'static CommandSpec) -> Result<Admission, CommandError> {
        use CommandId as Id;
        if requires_auth_for(self.state, spec) {
            return Err(match spec.id {
                CommandId::Exec => CommandError::ExecWithoutAuthentication,
                _ => CommandError::AuthenticationRequired,
            });
        }
        acl::check(self, spec)?;
        pubsub::check_allowed(self.state, spec)?;
        if self.batch.checks_writes {
            super::admin::persistence::check_write(self, spec)?;
        }
        let Some(transaction) = &mut self.state.transaction else { return Ok(Admission::Serve) };
        if matches!(spec.id, Id::Multi | Id::Exec | Id::Discard | Id::Watch | Id::Quit | Id::Reset) {
            return Ok(Admission::Serve);
        }
        if spec.is_internal() {
            return Err(CommandError::HandshakeRequired(spec.name));
        }
        // Without the reply to one of them, a client could not tell the replies of a transaction apart.
        if spec.flags.contains(Flags::NO_MULTI) || spec.id == Id::ClientReply {
            return Err(CommandError::NotInTransaction);
        }
        if !transaction.has_failed {
            transaction.queue.push(spec, self.request, transaction.database)?;
            // If SELECT is going to fail, the database stays.
            if spec.id == Id::Select
                && let Ok(database) = databases::parse_database(self.request.arg(1))
                    .and_then(|database| databases::admit(self.server, database))
            {
                transaction.database = database;
            }
            let args: SmallVec<[&[u8]; 8]> = self.request.args().collect();
            for argument in spec.key_positions(&args).into_iter().filter(|_| queue::is_in_update(spec)) {
                transaction.slots = transaction.slots.with(Slot::of_key(self.request.arg(argument)));
            }
        }
        // The others are counted and shown when EXEC serves them.
        if queue::is_in_update(spec) {
            self.batch.timer.begin(spec);
            if self.server.metrics.monitors.any() {
                monitor::broadcast(self.server, self.client, spec, self.request);
            }
        }
        self.batch.timer.exclude_up_to(self.request.frame_len());
        self.state.last_command = Some(spec.id);
        reply::simple(&mut self.batch.out, "QUEUED");
        Ok(Admission::Queued)
    }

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
            Box::pin(async move { watch(&server.store, state, keys).await.map(|()| reply::ok(&mut batch.out)) })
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
        let (transaction, watched) = (self.state.transaction.take().unwrap_or_default(), self.state.unwatch());
        if self.batch.checks_writes && transaction.queue.iter().any(|args| lacks_memory(self.server, &args)) {
            return Err(CommandError::text(format!("EXECABORT Transaction discarded because of: {OUT_OF_MEMORY}")));
        }
        if transaction.queue.has_scripts {
            let execution = ScriptedExecution { watched, queue: transaction.queue };
            return Ok(Flow::defer(move |DeferredContext { server, client, state, batch, .. }| {
                Box::pin(async move {
                    run_scripted(server, client, state, execution, batch).await;
                    Ok(())
                })
            }));
        }
        let execution = Execution::new(watched, transaction.queue);
        let store = &self.server.store;
        let is_alone = store.replica.topology.is_single_node();
        if slots == KeySlots::Several && !is_alone || !execution.is_one_update() {
            return Ok(Flow::defer(move |DeferredContext { server, client, state, batch, .. }| {
                Box::pin(async move {
                    let slots = execution.slots();
                    run(server, client, state, execution, batch).await;
                    batch.note_updates(&server.store, &slots);
                    Ok(())
                })
            }));
        }
        let commands = execution.commands();
        let update = execution.into_update(self.state.protocol);
        if !updates::run_now(self.server, &update, self.now, &mut self.batch.out) {
            check_nodes(self.server)?;
            let is_slow = self.server.store.is_only_replica(update.slot);
            self.batch.push_update_with_reply(update);
            if is_slow {
                // Later updates are carried out during dispatch, so they have to wait for this one.
                return Ok(Flow::Yield);
            }
        }
        Ok(if commands > COMMANDS_PER_BATCH_MAX { Flow::Yield } else { Flow::Next })
    }
}

/// Whether a queued command may add data to a key whose replicas have become full since.
fn lacks_memory(server: &Server, args: &[&[u8]]) -> bool {
    let is_full = |position: usize| server.store.replica.is_slot_full(Slot::of_key(args[position]));
    table::resolve(args.iter().copied())
        .is_ok_and(|spec| spec.flags.contains(Flags::DENYOOM) && spec.key_positions(args).into_iter().any(is_full))
}

/// Fails if a node of the cluster does not know transactions, because it has an earlier release.
pub(super) fn check_nodes(server: &Server) -> Result<(), CommandError> {
    match server.store.replica.nodes_without(Feature::Transactions).next() {
        Some(peer) => Err(CommandError::EarlierNode(server.store.replica.topology.name(peer).to_owned())),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests;
