//! Blocked clients come first. Redis serves them with the push, so no later command can take their elements.
//!
//! Here a push is answered before they have popped. So while a key is known to have blocked clients, a new blocking command joins their
//! queue without trying first, and any other command that may take elements waits until they are served.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::Slot;
use ringkv_base::topology::Quorum;
use ringkv_base::value::ValueRef;
use ringkv_base::version::Version;
use ringkv_cluster::coordinator::{Action, Operation, OperationKind, Outcome, Outcomes, Traits, Update};
use ringkv_peer::WaitQueueRequest;
use ringkv_store::StoredRecord;
use smallvec::SmallVec;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use crate::catalog::table;
use crate::request::updates::argument_error;
use crate::server::Server;

use super::attempt::Attempt;
use super::command::BlockingCommand;
use super::divided::each_alone;
use super::entries::{queue_node, silent_nodes};
use super::messages::Outbox;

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

/// Waits until the blocked clients are served whose elements these updates of a batch might take, for `request_timeout` at most.
pub(crate) async fn let_blocked_clients_go_first(server: &Server, updates: &[Update], is_strict: bool) {
    let mut keys = keys_at_risk(updates, |key| server.clients.blocked.keys.contains(key));
    // With R = 1, this node's own copy is taken to be current.
    keys.retain(|key| is_strict || !is_empty_here(server, key));
    let stream_reads = updates.iter().filter_map(stream_read_of);
    keys.extend(stream_reads.flat_map(|read| streams_at_risk(server, &read, is_strict)));
    await_queues(server, keys, is_strict).await;
}

/// Waits until the queues that a blocked command has joined have nothing left for their clients.
pub(super) async fn await_own_queues(server: &Server, command: &BlockingCommand) {
    await_queues(server, command.words[command.keys.clone()].iter().cloned().collect(), command.is_strict).await;
}

/// XREAD or XREADGROUP, if an update is one of these.
fn stream_read_of(update: &Update) -> Option<BlockingCommand> {
    let words = || update.words().iter().map(|word| &**word);
    let spec = table::resolve(update.words().first().map(|_| words())?).ok()?;
    BlockingCommand::parse(spec, spec.blocking?, words(), update.protocol).filter(BlockingCommand::reads_streams)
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

/// Waits until the queues of these keys have served their clients. The node of a queue may not have got the last push yet.
/// So a strict connection also reads the keys, and asks again while that node lacks the version which a quorum has shown first.
async fn await_queues(server: &Server, keys: BTreeSet<Bytes>, is_strict: bool) {
    let deadline = Instant::now() + server.replica.config.request_timeout();
    let mut awaited: BTreeMap<Bytes, Option<Version>> = keys.into_iter().map(|key| (key, None)).collect();
    while !awaited.is_empty() && Instant::now() < deadline && !is_on(Mutation::CommandOvertakesWaiters) {
        let keys: Vec<Bytes> = awaited.keys().cloned().collect();
        let read = if is_strict && !is_on(Mutation::LaggingQueueIsBelieved) { &keys[..] } else { &[] };
        let (seen, records) =
            tokio::join!(ask_queues(server, &keys, deadline), read_briefly(server, server.coordinator.quorum(), read));
        let is_behind = |((key, seen), outcome): ((Bytes, Option<Version>), Outcome)| {
            let newest = outcome.into_read().ok()?.filter(|record| record.value.is_some())?.version;
            (seen? < newest && awaited[&key].is_none_or(|first| first == newest)).then_some((key, Some(newest)))
        };
        awaited = keys.into_iter().zip(seen).zip(records).filter_map(is_behind).collect();
    }
}

/// A question to a queue, whose answer is awaited until this is dropped.
struct Question<'a> {
    server: &'a Server,
    number: u64,
}

impl Drop for Question<'_> {
    fn drop(&mut self) {
        self.server.clients.blocked.followers.lock().remove(&self.number);
    }
}

/// Asks the queue of each key once. Returns the version with which it has answered.
async fn ask_queues(server: &Server, keys: &[Bytes], deadline: Instant) -> Vec<Option<Version>> {
    let blocked = &server.clients.blocked;
    let (silent, mut outbox) = (silent_nodes(server), Outbox::new(server));
    let ask = |key: &Bytes| {
        let node = queue_node(server, &silent, key).filter(|&node| server.coordinator.is_reached_by(node))?;
        let (number, (sender, answer)) = (blocked.last_began.fetch_add(1, Ordering::Relaxed), oneshot::channel());
        blocked.followers.lock().insert(number, sender);
        outbox.add(node, WaitQueueRequest::Await(number, key));
        Some((node, Question { server, number }, answer))
    };
    let questions: Vec<_> = keys.iter().map(ask).collect();
    drop(outbox);
    let mut versions = vec![None; keys.len()];
    for (version, question) in versions.iter_mut().zip(questions) {
        let Some((node, _question, answer)) = question else { continue };
        // If no answer comes, the updates only overtake the blocked clients.
        if let Ok(Some(Ok(seen))) = timeout_at(deadline, server.coordinator.silence().wait_for(node, answer)).await {
            *version = Some(seen);
        }
    }
    versions
}

/// Reads keys so that every acknowledged update is found, without their long values.
pub(super) async fn read_briefly(server: &Server, quorum: Quorum, keys: &[Bytes]) -> Outcomes {
    if keys.is_empty() {
        return Outcomes::new();
    }
    let read = |key: &Bytes| Operation { slot: Slot::of_key(key), key: key.clone(), kind: OperationKind::ReadBrief };
    let quorum = quorum.after_updates(server.coordinator.quorum());
    server.coordinator.start_with(quorum, keys.iter().map(read).collect(), server.replica.wall.now()).wait().await
}

/// The blocked keys that these updates use before one of them pushes there. Scripts do not count: the scripts of a job queue all
/// name the key on which its workers wait, and would hold each other up.
fn keys_at_risk(updates: &[Update], is_blocked: impl Fn(&[u8]) -> bool) -> BTreeSet<Bytes> {
    let (mut pushed, mut at_risk) = (BTreeSet::new(), BTreeSet::new());
    for update in updates.iter().filter(|update| !update.action.has_script()) {
        let keys = update.keys.iter().filter(|key| is_blocked(key));
        // A command such as LMOVE also takes elements.
        let only_pushes = update.has_one_key() || !matches!(update.action, Action::Command(_));
        match only_pushes && update.traits.contains(Traits::PUSH) {
            true => pushed.extend(keys),
            false => at_risk.extend(keys.filter(|key| !pushed.contains(key)).cloned()),
        }
    }
    at_risk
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
