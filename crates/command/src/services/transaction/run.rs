//! Carries out a transaction that needs the client's node beside its update (`arrangement.rs`).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringkv_base::codec::{Protocol, Requests, reply, split_array};
use ringkv_base::memory::job::NO_ROOM;
use ringkv_base::memory::working::Charge;
use ringkv_base::ring::Slot;
use ringkv_cluster::coordinator::{Action, Outcomes, ScriptCall, ScriptOrigin, Transaction, Update, WatchedKey};
use ringkv_cluster::handler::StreamedReplies;
use ringkv_peer::Release;
use tokio::time::Instant;

use crate::admin::audit;
use crate::admin::client::connection::protocol_after_hello;
use crate::admin::client::monitor;
use crate::admin::client::registry::Client;
use crate::admin::client::state::SessionState;
use crate::admin::metrics::error_code;
use crate::catalog::spec::{CommandId, CommandSpec};
use crate::catalog::table;
use crate::data::key::wait;
use crate::errors::CommandError;
use crate::request::batch::RequestBatch;
use crate::request::batch::quorum_errors::EncodedReply;
use crate::request::context::Flow;
use crate::request::deferred::DeferredContext;
use crate::request::dispatch::{Invocation, dispatch};
use crate::request::joined::serve_joined;
use crate::request::updates;
use crate::server::Server;
use crate::services::pubsub::in_order::{count_subscribers, wait_for_earlier_updates};
use crate::services::scripting;
use crate::services::scripting::functions::LibraryCarrier;

use super::arrangement::{Arrangement, NodeTask};
use super::messages::MessageCommand;
use super::queue::{Command, Role};
use super::state;
use super::update::describe;

/// Once the replies of a transaction take more, the node refuses to serve its further commands while memory is short.
const LONG_REPLIES_BYTES: usize = 1 << 20;

/// A transaction that EXEC has ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Execution {
    /// The keys that must not have changed since WATCH.
    watched: Vec<WatchedKey>,
    /// The number of its commands, and so of its replies.
    commands: usize,
    arrangement: Arrangement,
    /// Whether a step of the update publishes.
    has_messages: bool,
}

impl Execution {
    /// Prepares the scripts of a transaction, and arranges its commands. `valid_sources` are the texts of its
    /// SCRIPT LOADs that compile.
    pub(super) fn new(
        server: &Server,
        state: &SessionState,
        watched: Vec<WatchedKey>,
        transaction: state::Transaction,
        mut valid_sources: &[Bytes],
    ) -> Self {
        let uses_keys = transaction.may_use_keys() || !watched.is_empty();
        let queue = transaction.queue;
        let commands = queue.len();
        let has_messages = queue.has_messages;
        let arrangement = if queue.has_only_steps() {
            Arrangement::of_steps(queue.into_steps())
        } else {
            let commands = queue.into_commands(|command, database, words| {
                if command == CommandId::Hello {
                    return protocol_after_hello(server, words).map(Role::Hello);
                }
                match scripting::prepare_queued(server, state, (command, database), words, &mut valid_sources) {
                    Ok(call) => call.map(Box::new).map(Role::Script),
                    Err(error) => Some(Role::Failed(error)),
                }
            });
            // A proposer of the previous release lists all acknowledged writes only for a call that names its node.
            let origin = (!server.replica.all_have(Release::V0_7)).then_some(ScriptOrigin {
                node: server.replica.number,
                is_monitored: false,
                yields: false,
            });
            Arrangement::of(commands, uses_keys, &server.replica.topology.tagging.rules, origin)
        };
        Self { watched, commands, arrangement, has_messages }
    }

    /// The number of its commands.
    pub(super) fn commands(&self) -> usize {
        self.commands
    }

    /// Whether the update carries out all commands. The replies to its messages may still need a correction.
    pub(super) fn is_only_update(&self) -> bool {
        self.arrangement.is_only_update()
    }

    /// The steps of the update that publish.
    pub(super) fn messages(&self) -> Vec<MessageCommand> {
        if self.has_messages { MessageCommand::all_of(&self.arrangement) } else { Vec::new() }
    }

    /// The update of the transaction. It may put large replies into `streamed`.
    pub(super) fn into_update(self, protocol: Protocol, streamed: Option<Arc<StreamedReplies>>) -> Update {
        update_of(Transaction { watched: self.watched, streamed, ..self.arrangement.update }, protocol)
    }
}

fn update_of(transaction: Transaction, protocol: Protocol) -> Update {
    let (keys, traits) = describe(&transaction);
    Update::new(Action::Transaction(Arc::new(transaction)), keys, traits, protocol)
}

/// Carries out a transaction and appends its reply to the batch. If its update fails, or finds that a watched key has
/// changed, that is the reply of EXEC, and no later command is served.
pub(crate) async fn run(
    server: &Server,
    client: &Arc<Client>,
    state: &mut SessionState,
    execution: Execution,
    batch: &mut RequestBatch,
) {
    let protocol = state.protocol;
    let messages = execution.messages();
    if execution.is_only_update() && messages.is_empty() {
        let reply = run_update(server, execution.into_update(protocol, None), batch).await;
        return batch.out.extend_from_slice(&reply);
    }
    let Execution { watched, commands, arrangement, .. } = execution;
    let Arrangement { before, mut update, places, moved, after } = arrangement;
    let mut replies =
        Replies { all: vec![Bytes::new(); commands], charge: server.replica.working_memory.charge_buffer(0) };

    // The tasks ahead of the update may have effects, so the watched keys are checked before them, too.
    if !before.is_empty() && !watched.is_empty() {
        let check = update_of(Transaction { watched: watched.clone(), ..Transaction::default() }, protocol);
        let reply = run_update(server, check, batch).await;
        if split_array(&reply).is_none() {
            return batch.out.extend_from_slice(&reply);
        }
    }
    run_tasks(server, client, state, before, &mut update.scripts, &mut replies, batch).await;

    // The update runs. The subscribers of its messages are counted first, because they may leave once they have one.
    if !places.is_empty() || !watched.is_empty() {
        let update = update_of(Transaction { watched, ..update }, protocol);
        if !messages.is_empty() {
            wait_for_earlier_updates(server, Some(&update), batch).await;
        }
        let sent: Vec<_> = messages.iter().map(MessageCommand::as_message).collect();
        let (counts, reply) =
            tokio::join!(count_subscribers(&server.coordinator, &sent), run_update(server, update, batch));
        let Some(elements) = split_array(&reply) else { return batch.out.extend_from_slice(&reply) };
        for (&place, element) in places.iter().zip(elements) {
            // The step of a HELLO that was served already must not replace its reply.
            if replies.all[place].is_empty() {
                replies.set(place, reply.slice_ref(element));
            }
        }
        for (message, count) in messages.iter().zip(counts) {
            let mut out = Vec::new();
            reply::count(&mut out, count);
            replies.set(message.place, out.into());
        }
    }
    for message in &messages {
        record(server, client, message.spec, &message.words);
    }
    for command in &moved {
        record(server, client, command.spec, &command.words);
    }

    // The other tasks follow, and the replies are put together.
    run_tasks(server, client, state, after, &mut [], &mut replies, batch).await;
    reply::array(&mut batch.out, commands);
    batch.out.reserve_exact(replies.all.iter().map(Bytes::len).sum());
    for reply in &replies.all {
        batch.out.extend_from_slice(reply);
    }
}

/// The replies to the commands of a transaction.
struct Replies {
    /// The reply at each place. It is empty until its command has been carried out.
    all: Vec<Bytes>,
    /// Counts each reply twice, since it is copied once more at the end.
    charge: Charge,
}

impl Replies {
    fn set(&mut self, place: usize, reply: Bytes) {
        self.charge.resize(self.charge.bytes() + 2 * reply.len());
        self.all[place] = reply;
    }
}

/// Carries out tasks in their order. They may change the `scripts` of an update that has not run yet.
async fn run_tasks(
    server: &Server,
    client: &Arc<Client>,
    state: &mut SessionState,
    tasks: Vec<NodeTask>,
    scripts: &mut [ScriptCall],
    replies: &mut Replies,
    batch: &mut RequestBatch,
) {
    let mut refusal = None;
    let mut carrier = LibraryCarrier::default();
    for task in tasks {
        match task {
            NodeTask::Serve(Command { place, spec, role: Role::Failed(error), .. }) => {
                let reply = reply::encoded_error(&error);
                server.metrics.add_failure(spec.id, error_code(&reply));
                replies.set(place, reply);
            }
            NodeTask::Serve(command)
                if replies.charge.bytes() > LONG_REPLIES_BYTES && server.node.memory.is_short() =>
            {
                replies.all[command.place] = refusal.get_or_insert_with(|| reply::encoded_error(&NO_ROOM)).clone();
                batch.timer.pressure.note_error(Some(table::spec_of(CommandId::Exec)), "OOM");
            }
            // It may be served ahead of a SELECT that precedes it.
            NodeTask::Serve(command) if command.spec.id == CommandId::ObjectIdleTime => {
                let selected = std::mem::replace(&mut state.database, command.database);
                replies.set(command.place, serve_alone(server, client, state, &command.words, batch).await);
                state.database = selected;
            }
            NodeTask::Serve(command) => {
                replies.set(command.place, serve_alone(server, client, state, &command.words, batch).await);
            }
            NodeTask::AttachLibrary { script } => carrier.attach(server, &mut scripts[script]).await,
            NodeTask::DropIndexes { place } => {
                if let Err(error) = server.indexes.drop_all().await {
                    replies.set(place, error.bytes);
                }
            }
        }
    }
}

/// Counts a step that was not counted when it was queued, and shows it in the log and to monitors.
fn record(server: &Server, client: &Client, spec: &'static CommandSpec, words: &[Bytes]) {
    server.metrics.add_deferred(spec.id, Duration::ZERO, b"");
    if audit::is_logged(spec.id) {
        audit::log_command(client, spec, &Requests::of_one(words).first());
    }
    if server.metrics.monitors.any() {
        monitor::broadcast(server, client, spec, &Requests::of_one(words).first());
    }
}

/// Carries out an update and returns its reply.
async fn run_update(server: &Server, update: Update, batch: &mut RequestBatch) -> Bytes {
    let slots = (!update.keys.is_empty()).then(|| update.slots());
    let result = updates::run_tracked(server, update, batch.own_writes.as_deref_mut()).await;
    batch.record_results(&server.coordinator, slots.unwrap_or_default(), std::slice::from_ref(&result));
    let reply = EncodedReply::from(result);
    if reply.is_quorum_error {
        batch.note_quorum_error();
    }
    reply.bytes
}

/// Serves a command as if it had been sent alone, and returns its reply. WAIT and MONITOR differ, because nothing may
/// keep a transaction waiting.
async fn serve_alone(
    server: &Server,
    client: &Arc<Client>,
    state: &mut SessionState,
    words: &[Bytes],
    session_batch: &mut RequestBatch,
) -> Bytes {
    let requests = Requests::of_one(words);
    let began = Instant::now();
    let request = requests.first();
    if table::resolve(request.args()).is_ok_and(|spec| spec.id == CommandId::Monitor) {
        return reply::encoded_error(&CommandError::MonitorInTransaction);
    }
    let mut batch = RequestBatch::default();
    let mut resume_at = 0;
    batch.conditions.is_within_exec = true;
    // A message waits for the updates before it.
    batch.recent_updates = std::mem::take(&mut session_batch.recent_updates);
    let deferred = loop {
        let invocation = Invocation { request: &request, slot: Slot::FIRST, resume_at };
        state.begin_batch(|| true);
        match dispatch(server, client, state, invocation, server.replica.wall.now(), &mut batch) {
            Flow::Next | Flow::EndBatch => break None,
            Flow::Resume(argument) => resume_at = argument,
            Flow::Defer(command) => break Some(command),
            Flow::Wait(request) => {
                std::mem::swap(&mut batch.written_slots, &mut session_batch.written_slots);
                wait::wait(server, request.at_once(), &mut batch).await;
                std::mem::swap(&mut batch.written_slots, &mut session_batch.written_slots);
                break None;
            }
            Flow::Close => {
                client.kill_token.kill();
                break None;
            }
            Flow::Hold(_) => unreachable!("this batch has looked up no obstacle"),
            Flow::Sync => unreachable!("SYNC is never queued"),
            Flow::Tentative | Flow::Block(_) => unreachable!("commands on keys are part of the update"),
            Flow::Barrier => unreachable!("no command is before this one in its batch"),
        }
    };
    if batch.has_pending() {
        let replies = updates::run_batch(server, batch.take_stages(state.quorum).updates, batch.conditions.order).await;
        batch.count_receivers(&server.coordinator).await;
        serve_joined(server, client, state, &mut batch).await;
        batch.finish(Outcomes::new(), replies);
    }
    if let Some(command) = deferred {
        let (spec, quorum) = (batch.timer.current(), state.quorum);
        command.run(DeferredContext { server, client, state, quorum, batch: &mut batch }).await;
        server.metrics.add_deferred(spec.id, began.elapsed(), &batch.out);
    }
    if batch.take_quorum_error().is_some() {
        session_batch.note_quorum_error();
    }
    session_batch.recent_updates = batch.recent_updates;
    batch.timer.finish(began.elapsed(), &server.metrics);
    batch.out.shrink_to_fit();
    batch.out.into()
}
