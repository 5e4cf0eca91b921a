//! Blocked clients come first. Redis serves them with the push, so no later command can take their elements.
//!
//! Here a push is answered before they have popped. So while a key is known to have blocked clients, a new blocking
//! command joins their queue without trying first. Any other command that could overtake them asks their queue, which
//! answers once they are served (`questions.rs`).

use std::collections::BTreeSet;

use bytes::Bytes;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::Slot;
use ringkv_base::topology::Quorum;
use ringkv_base::value::ValueRef;
use ringkv_store::StoredRecord;
use smallvec::SmallVec;

use crate::request::updates::argument_error;
use crate::server::Server;

use super::attempt::Attempt;
use super::command::BlockingCommand;
use super::divided::each_alone;
use super::questions::{await_queues, read_briefly};

/// Why a command is not tried before it waits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Untried {
    /// A quorum has shown that none of its keys exists, or it waits long enough to get its turn.
    Needless,
    /// It might take an element for which other clients have waited longer.
    WouldOvertake,
    /// It is a consumer whose time may end before its first turn. A last attempt would count as a sign of life, so its queue is asked.
    MayMissTurn,
}

/// Whether a command is a pop that finds clients blocked on all its keys. So it goes through their queues, unless it gets an error.
pub(super) fn has_to_join(server: &Server, command: &BlockingCommand) -> bool {
    !command.reads_streams()
        && command.blocked_keys(&server.clients.blocked.keys).len() == command.keys.len()
        && !is_refused(server, command)
        && !is_on(Mutation::NewcomerOvertakesWaiters)
}

/// Whether a command waits without an attempt. Nothing is taken from its keys, and they are read only if clients are blocked there.
pub(super) async fn look_first(
    server: &Server,
    quorum: Quorum,
    command: &BlockingCommand,
    has_joined: bool,
) -> Option<Untried> {
    let blocked = &server.clients.blocked.keys;
    if has_joined {
        return look_at_keys(server, quorum, command, |_| true).await;
    }
    let blocked_keys = command.blocked_keys(blocked);
    if blocked_keys.is_empty() || is_on(Mutation::NewcomerOvertakesWaiters) {
        return None;
    } else if command.reads_streams() && command.waits() && blocked_keys.len() == command.keys.len() {
        return add_consumer(server, quorum, command).await;
    } else if command.reads_streams() {
        // Its other streams may have a backlog, for which it must not go through a queue.
        await_queues(server, streams_at_risk(server, command, command.is_strict), command.is_strict).await;
        return None;
    } else if is_refused(server, command) {
        return None;
    }
    look_at_keys(server, quorum, command, |key| blocked.contains(key)).await
}

/// Reads the keys of a pop. It waits if they are empty, or if the first element is in a key that is served through its queue.
async fn look_at_keys(
    server: &Server,
    quorum: Quorum,
    command: &BlockingCommand,
    has_queue: impl Fn(&[u8]) -> bool,
) -> Option<Untried> {
    let keys = &command.words[command.keys.clone()];
    let kind = command.awaited()?.popped_kind()?;
    for (key, outcome) in keys.iter().zip(read_briefly(server, quorum, keys).await) {
        if let Some(value) = outcome.into_read().ok()?.and_then(|record| record.value) {
            return (value.kind() == kind && has_queue(key)).then_some(Untried::WouldOvertake);
        }
    }
    Some(Untried::Needless)
}

/// Does all that XREADGROUP does when it finds nothing. If that fails, the command is tried as usual, and gets its error.
async fn add_consumer(server: &Server, quorum: Quorum, command: &BlockingCommand) -> Option<Untried> {
    let attempts =
        each_alone(server, quorum, command, command.keys.clone().map(|key| command.dry_read(key)).collect()).await;
    let is_short = command.timeout.is_some_and(|timeout| timeout < server.replica.config.request_timeout());
    let untried = if is_short { Untried::MayMissTurn } else { Untried::Needless };
    attempts.iter().all(|attempt| matches!(attempt, Attempt::Found(_))).then_some(untried)
}

/// Whether a pop gets an error whatever its keys hold.
fn is_refused(server: &Server, command: &BlockingCommand) -> bool {
    let args: SmallVec<[&[u8]; 8]> = command.words.iter().map(|word| &**word).collect();
    let keys: SmallVec<[&[u8]; 4]> = command.spec.key_positions(&args).iter().map(|&position| args[position]).collect();
    command.spec.handler.is_none_or(|handler| argument_error(handler, &args, &keys).is_some())
        || server.coordinator.check_transaction(&command.slots()).is_err()
}

/// Waits until the queues that a blocked command has joined have nothing left for their clients.
pub(super) async fn await_own_queues(server: &Server, command: &BlockingCommand) {
    await_queues(server, command.words[command.keys.clone()].iter().cloned().collect(), command.is_strict).await;
}

/// The streams in which XREADGROUP might take the entries of blocked consumers.
fn streams_at_risk(server: &Server, command: &BlockingCommand, is_strict: bool) -> BTreeSet<Bytes> {
    let has_none = |key: &Bytes| {
        let awaited = command.awaited();
        holds_here(server, key, |value| awaited.is_some_and(|awaited| awaited.elements_in(value) == 0))
    };
    let keys = command.blocked_keys(&server.clients.blocked.keys).into_iter().map(|key| command.words[key].clone());
    keys.filter(|key| is_strict || !has_none(key)).collect()
}

/// Whether this node's own copy of a key shows that no blocked client has anything to get.
pub(super) fn has_nobody_to_serve(server: &Server, key: &[u8]) -> bool {
    // A single node keeps all wait queues, and so knows what their clients wait for.
    let is_single = server.replica.topology.is_single_node();
    holds_here(server, key, |value| {
        if is_single { !server.clients.blocked.queues.lock().has_clients_to_serve(key, value) } else { value.is_none() }
    })
}

/// Whether this node keeps a key, and has no value for it.
pub(super) fn is_empty_here(server: &Server, key: &[u8]) -> bool {
    holds_here(server, key, |value| value.is_none())
}

/// Whether this node keeps a key, and its value there passes a test.
fn holds_here(server: &Server, key: &[u8], test: impl FnOnce(Option<ValueRef<'_>>) -> bool) -> bool {
    let (replica, slot) = (&server.replica, Slot::of_key(key));
    replica.topology.replicas(slot).contains(replica.number)
        && test(replica.store.peek(slot, key, replica.wall.now()).as_ref().and_then(StoredRecord::value))
}
