//! Carries out a transaction that is more than one update, because some of its commands need the client's node.

use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::codec::{Protocol, Requests, reply, split_array};
use ringkv_base::memory::job::NO_ROOM;
use ringkv_base::ring::Slot;
use ringkv_cluster::coordinator::{Action, Outcomes, Transaction, Update, WatchedKey};
use ringkv_cluster::handler::StreamedReplies;
use tokio::time::Instant;

use crate::admin::client::registry::Client;
use crate::admin::client::state::SessionState;
use crate::catalog::spec::CommandId;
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

use super::messages::MessageCommand;
use super::queue::{Part, QueuedCommands};
use super::update::describe;

/// Once the replies of a transaction take more, its commands outside of an update are refused while memory is short.
const LONG_REPLIES_BYTES: usize = 1 << 20;

/// A transaction that EXEC has ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Execution {
    watched: Vec<WatchedKey>,
    commands: usize,
    parts: Vec<Part>,
    has_messages: bool,
}

impl Execution {
    /// Prepares the scripts among the commands, and divides these into parts.
    pub(super) fn new(
        server: &Server,
        state: &SessionState,
        watched: Vec<WatchedKey>,
        mut queue: QueuedCommands,
        mut valid_sources: &[Bytes],
    ) -> Self {
        if queue.has_scripts {
            queue.prepare_scripts(|command, database, words| {
                scripting::prepare_queued(server, state, (command, database), words, &mut valid_sources)
            });
        }
        Self { watched, commands: queue.len(), has_messages: queue.has_messages, parts: queue.into_parts() }
    }

    /// The number of its commands.
    pub(super) fn commands(&self) -> usize {
        self.commands
    }

    /// Whether one update carries out all of it, and makes all its replies.
    pub(super) fn is_one_update(&self) -> bool {
        !self.has_messages && self.has_one_part()
    }

    /// The same, except for the replies to its messages.
    pub(super) fn has_one_part(&self) -> bool {
        matches!(&self.parts[..], [part] if part.others.is_empty())
    }

    /// The messages of its first part.
    pub(super) fn messages(&self) -> Vec<MessageCommand> {
        if self.has_messages { MessageCommand::all_of(&self.parts[0]) } else { Vec::new() }
    }

    /// The update that carries out the first part. It may put large replies into `streamed`.
    pub(super) fn into_update(mut self, protocol: Protocol, streamed: Option<Arc<StreamedReplies>>) -> Update {
        update_of(Transaction { watched: self.watched, streamed, ..self.parts.swap_remove(0).update }, protocol)
    }
}

fn update_of(transaction: Transaction, protocol: Protocol) -> Update {
    let (keys, traits) = describe(&transaction);
    Update::new(Action::Transaction(Arc::new(transaction)), keys, traits, protocol)
}

/// Carries out a transaction and appends its reply to the batch.
///
/// If the first update fails, nothing was done, and the error is the reply of EXEC. If a later one fails, the error
/// stands in the places of its commands.
pub(crate) async fn run(
    server: &Server,
    client: &Arc<Client>,
    state: &mut SessionState,
    execution: Execution,
    batch: &mut RequestBatch,
) {
    if execution.is_one_update() {
        let reply = run_update(server, execution.into_update(state.protocol, None), batch).await;
        return batch.out.extend_from_slice(&reply);
    }
    let Execution { mut watched, commands, parts, .. } = execution;
    let mut replies = vec![Bytes::new(); commands];
    // Each reply is copied once more at the end.
    let mut charge = server.replica.working_memory.charge_buffer(0);
    let mut refusal = None;
    for (number, part) in parts.into_iter().enumerate() {
        let watched = std::mem::take(&mut watched);
        let messages = MessageCommand::all_of(&part);
        let Part { places, update, others } = part;
        if !places.is_empty() || !watched.is_empty() {
            let update = update_of(Transaction { watched, ..update }, state.protocol);
            if !messages.is_empty() {
                wait_for_earlier_updates(server, Some(&update), batch).await;
            }
            let sent: Vec<_> = messages.iter().map(MessageCommand::as_message).collect();
            // Subscribers are counted first, because they may leave as soon as they have a message.
            let (counts, reply) =
                tokio::join!(count_subscribers(&server.coordinator, &sent), run_update(server, update, batch));
            charge.resize(charge.bytes() + reply.len());
            match split_array(&reply) {
                Some(elements) => {
                    places.iter().zip(elements).for_each(|(&place, element)| replies[place] = reply.slice_ref(element));
                    for (message, count) in messages.iter().zip(counts) {
                        let mut out = Vec::new();
                        reply::count(&mut out, count);
                        replies[message.place] = out.into();
                    }
                    for message in &messages {
                        message.record(server, client);
                    }
                }
                None if number == 0 => return batch.out.extend_from_slice(&reply),
                None => places.iter().for_each(|&place| replies[place] = reply.clone()),
            }
        }
        for (place, words) in others {
            if charge.bytes() > LONG_REPLIES_BYTES && server.node.memory.is_short() {
                replies[place] = refusal.get_or_insert_with(|| reply::encoded_error(&NO_ROOM)).clone();
                batch.timer.pressure.note_error(Some(table::spec_of(CommandId::Exec)), "OOM");
                continue;
            }
            replies[place] = serve_alone(server, client, state, &words, batch).await;
            charge.resize(charge.bytes() + 2 * replies[place].len());
        }
    }
    reply::array(&mut batch.out, replies.len());
    batch.out.reserve_exact(replies.iter().map(Bytes::len).sum());
    for reply in replies {
        batch.out.extend_from_slice(&reply);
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
    let (requests, began) = (Requests::of_one(words), Instant::now());
    let request = requests.first();
    if table::resolve(request.args()).is_ok_and(|spec| spec.id == CommandId::Monitor) {
        return reply::encoded_error(&CommandError::MonitorInTransaction);
    }
    let (mut batch, mut resume_at) = (RequestBatch::default(), 0);
    batch.conditions.is_within_exec = true;
    // A message waits for the updates before it.
    batch.recent_updates = std::mem::take(&mut session_batch.recent_updates);
    let deferred = loop {
        let (now, slot) = (server.replica.wall.now(), Slot::FIRST);
        state.begin_batch(|| true);
        match dispatch(server, client, state, Invocation { request: &request, slot, resume_at }, now, &mut batch) {
            Flow::Next | Flow::Yield => break None,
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
