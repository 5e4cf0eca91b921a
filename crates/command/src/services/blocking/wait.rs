//! A blocking command at its client's node: tries it, waits to be woken, and tries again.

use std::future::{pending, ready};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use ringkv_base::codec::{Protocol, reply, strings_of};
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::Slot;
use ringkv_base::topology::Quorum;
use ringkv_cluster::coordinator::{Operation, OperationKind, Outcome, StrictReads, Update};
use tokio::time::{Instant, sleep, sleep_until};

use crate::admin::acl;
use crate::admin::client::pause::PauseScope;
use crate::admin::client::registry::Client;
use crate::data::key::qualify::requalify;
use crate::parse_update;
use crate::request::batch::quorum_errors::EncodedReply;
use crate::request::updates;
use crate::server::Server;
use crate::services::tags::holding;

use super::attempt::Attempt;
use super::clients::{Signals, Turn, Unblock, Wait};
use super::command::BlockingCommand;
use super::messages::pass;
use super::precedence::{Untried, await_own_queues, has_to_join, is_empty_here, look_first};
use super::queues::WaiterId;
use super::{divided, entries};

const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";

/// The pause after a client was woken and found nothing, so that a replica that is behind does not keep it busy.
const PAUSE: Duration = Duration::from_millis(1);

/// A client that counts as blocked, and has entries in wait queues, until this is dropped.
struct Registration<'a> {
    server: &'a Server,
    client: &'a Client,
    wait: Arc<Wait>,
}

impl<'a> Registration<'a> {
    fn new(
        server: &'a Server,
        client: &'a Client,
        began: u64,
        command: BlockingCommand,
        ends_at: Option<Instant>,
    ) -> Self {
        let (replica, blocked) = (&server.replica, &server.clients.blocked);
        let wait = Arc::new(Wait::new(WaiterId { began, node: replica.number, client: client.id }, command, ends_at));
        blocked.clients.lock().insert(client.id, Arc::clone(&wait));
        client.update_info(|info| info.is_blocked = true);
        Self { server, client, wait }
    }

    /// Whether the command can be tried as it is. If so, the rules for hash tags stay until it waits again.
    fn may_use_keys(&self) -> bool {
        let (command, topology) = (&self.wait.command, &self.server.replica.topology);
        holding::resume(self.server, &self.client.progress, command.spec, &command.words).is_ok()
            && !(topology.has_tags() && command.is_misplaced(&topology.tagging.rules))
    }

    fn join_queues(&self) {
        self.wait.signals.lock().is_idle = true;
        entries::add(self.server, &self.wait);
    }

    /// Joins the queues, and waits for the signal.
    async fn wait_for_signal(&self) {
        self.join_queues();
        self.wait.signal.notified().await;
        self.wait.entries.lock().are_renewed = false;
        if self.server.pause.scope().is_some_and(|scope| scope == PauseScope::All || self.wait.command.writes()) {
            self.server.pause.wait_until_over().await;
        }
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.server.clients.blocked.clients.lock().remove(&self.client.id);
        let Signals { keys: woken_for, turn, .. } = std::mem::take(&mut *self.wait.signals.lock());
        entries::remove(self.server, &self.wait, !woken_for.is_empty());
        pass(self.server, turn);
        self.client.update_info(|info| info.is_blocked = false);
    }
}

/// A client's turn in a wave. Unless it is taken, it is passed when this is dropped.
struct TurnGuard<'a> {
    server: &'a Server,
    turn: Option<Turn>,
}

impl Drop for TurnGuard<'_> {
    fn drop(&mut self) {
        pass(self.server, self.turn.take());
    }
}

/// Serves a blocking command and returns its reply; `None` if the client has left, which a future of `left` tells by
/// ending. `quorum` is that of the client's reads.
pub async fn serve_blocking<F: Future<Output = ()>>(
    server: &Server,
    client: &Client,
    quorum: Quorum,
    mut command: BlockingCommand,
    left: impl Fn() -> F,
) -> Option<EncodedReply> {
    // A deadline beyond the range of the clock is none.
    let deadline = command.timeout.and_then(|timeout| Instant::now().checked_add(timeout));
    // Its place in the queues does not depend on how long its attempts take.
    let last_began = &server.clients.blocked.last_began;
    last_began.fetch_max(server.replica.wall.now_micros(), Ordering::Relaxed);
    let began = last_began.fetch_add(1, Ordering::Relaxed);
    loop {
        let waiting = match begin(server, client, quorum, command, (began, deadline)).await {
            ControlFlow::Continue(waiting) => waiting,
            ControlFlow::Break(reply) => return Some(reply),
        };
        command = match wait(waiting, quorum, deadline, &left).await? {
            ControlFlow::Continue(interrupted) => interrupted,
            ControlFlow::Break(reply) => return Some(reply),
        };
        while let Err(hold) = holding::resume(server, &client.progress, command.spec, &command.words) {
            if let Some(error) = holding::refusal(server) {
                return Some(error.into());
            }
            tokio::select! {
                biased;
                () = left() => return None,
                () = holding::wait(server, Some(hold)) => {}
            }
        }
        // A restore may have ended the other waits while this one was in no queue.
        if server.runtime_config.restore_lock.is_held() {
            return Some(reply::encoded_error(UNBLOCKED).into());
        }
        requalify(&server.replica.topology.tagging.rules, command.spec, &mut command.words);
    }
}

/// Waits in the queues. Ends with the reply, or with the command if the rules for hash tags change. `None` if the client has left.
async fn wait<F: Future<Output = ()>>(
    (registration, mut untried): (Registration<'_>, Option<Untried>),
    quorum: Quorum,
    deadline: Option<Instant>,
    left: &impl Fn() -> F,
) -> Option<ControlFlow<EncodedReply, BlockingCommand>> {
    let Registration { server, client, .. } = registration;
    let Wait { command, signals, unblocked, .. } = &*registration.wait;
    let how = loop {
        let may_miss_turn = untried == Some(Untried::MayMissTurn);
        let has_had_turn = async {
            until(deadline).await;
            Box::pin(await_own_queues(server, command)).await;
        };
        client.progress.end_using_keys();
        tokio::select! {
            biased;
            () = left() => return None,
            () = until(deadline), if !may_miss_turn => break Unblock::Timeout,
            () = registration.wait_for_signal() => {}
            () = has_had_turn, if may_miss_turn => break Unblock::Timeout,
        }
        if let Some(how) = unblocked.lock().take() {
            break how;
        }
        if !registration.may_use_keys() {
            return Some(ControlFlow::Continue(command.clone()));
        }
        let Signals { keys: woken_for, turn, .. } = std::mem::take(&mut *signals.lock());
        let mut turn = TurnGuard { server, turn };
        let mut positions: Vec<_> =
            command.keys.clone().filter(|&position| woken_for.contains(&command.words[position])).collect();
        if turn.turn.is_some() {
            // Others wait for the pop of that key.
            positions.sort_by_key(|&position| command.words[position] != woken_for[0]);
        }
        for position in positions {
            untried = None;
            if is_ready(left()).await {
                return None;
            }
            if let Err(error) = acl::check_again(server, client, command.spec, &command.words) {
                return Some(ControlFlow::Break(reply::encoded_error(&error).into()));
            }
            let (position, outcome) = try_woken(server, quorum, command, position, &mut turn).await;
            let key = &command.words[position];
            let reply = match outcome {
                Attempt::Nothing => continue,
                Attempt::Found(reply) => reply,
                failure => return failure.into_reply().map(ControlFlow::Break),
            };
            if !is_ready(left()).await {
                return Some(ControlFlow::Break(reply.into()));
            }
            if let Some(words) = command.put_back(key, &reply)
                && !is_on(Mutation::CancelledPopIsKept)
                && let Attempt::Rejected(error)
                | Attempt::NotDone(EncodedReply { bytes: error, .. })
                | Attempt::Unknown(EncodedReply { bytes: error, .. }) = attempt(server, quorum, command, words).await
            {
                tracing::warn!(error = %error.escape_ascii(), "could not put back what a client that has left had popped");
            }
            return None;
        }
        sleep(PAUSE).await;
    };
    if how == Unblock::Timeout
        && untried == Some(Untried::WouldOvertake)
        && deadline.is_some_and(|at| at <= Instant::now())
    {
        // Its time may have been too short for its first turn, although there are elements for all.
        let mut command = command.clone();
        if !registration.may_use_keys() {
            return Some(ControlFlow::Continue(command));
        }
        drop(registration);
        return Some(ControlFlow::Break(
            try_first(server, quorum, &mut command).await.unwrap_or_else(|| nil(command.protocol)),
        ));
    }
    Some(ControlFlow::Break(match how {
        Unblock::Timeout => nil(command.protocol),
        Unblock::Error => reply::encoded_error(UNBLOCKED).into(),
    }))
}

/// Ends with the reply of a command that need not wait. Otherwise registers it, and tells why it was not tried, if so.
async fn begin<'a>(
    server: &'a Server,
    client: &'a Client,
    quorum: Quorum,
    mut command: BlockingCommand,
    (began, deadline): (u64, Option<Instant>),
) -> ControlFlow<EncodedReply, (Registration<'a>, Option<Untried>)> {
    // Its entries then share their messages with the read of its keys.
    let joined =
        has_to_join(server, &command).then(|| Registration::new(server, client, began, command.clone(), deadline));
    joined.iter().for_each(Registration::join_queues);
    let untried = look_first(server, quorum, &command, joined.is_some()).await;
    if untried.is_none()
        && let Some(reply) = try_first(server, quorum, &mut command).await
    {
        return ControlFlow::Break(reply);
    } else if !command.waits() {
        return ControlFlow::Break(nil(command.protocol));
    }
    let ends_at = deadline.filter(|_| untried != Some(Untried::MayMissTurn));
    ControlFlow::Continue((
        joined.unwrap_or_else(|| Registration::new(server, client, began, command, ends_at)),
        untried,
    ))
}

/// Tries a command that was woken for the key at `position`. Also returns the position of the key that the outcome is about.
async fn try_woken(
    server: &Server,
    quorum: Quorum,
    command: &BlockingCommand,
    position: usize,
    turn: &mut TurnGuard<'_>,
) -> (usize, Attempt) {
    // Nothing may be taken while an earlier key has an element.
    let first = if command.reads_streams() { position } else { command.keys.start };
    let together = update_of(server, command, first..position + 1);
    let outcome = match (together, turn.turn.take()) {
        (Some(update), Some((proposer, place))) if !is_on(Mutation::WaveIsUnordered) => {
            Some(server.updates.update_in_wave(update, proposer, place).await.into())
        }
        (together, unused) => {
            pass(server, unused);
            match together {
                Some(update) => Some(updates::run(server, update).await.into()),
                None if command.needs_one_moment() => Some(read_streams(server, quorum, command).await),
                None => None,
            }
        }
    };
    let has_other_keys = first < position || command.needs_one_moment();
    match outcome {
        Some(Attempt::Found(reply)) if first < position => {
            (command.key_of(&reply).unwrap_or(position), Attempt::Found(reply))
        }
        // A key of another type is no reason to stop waiting for the others.
        Some(Attempt::Rejected(_)) if has_other_keys => try_in_order(server, quorum, command, first, position).await,
        Some(Attempt::NotDone(_)) if first < position => try_in_order(server, quorum, command, first, position).await,
        Some(outcome) => (position, outcome),
        None => try_in_order(server, quorum, command, first, position).await,
    }
}

/// Tries the keys from `first` to the one at `position`, one after the other. A key without a quorum may have an element, so a
/// strict client gets that error.
async fn try_in_order(
    server: &Server,
    quorum: Quorum,
    command: &BlockingCommand,
    first: usize,
    position: usize,
) -> (usize, Attempt) {
    let mut from = first;
    for earlier in first..position {
        match try_last_of(server, quorum, command, from..earlier + 1).await {
            (_, Attempt::Nothing) => {}
            (_, Attempt::Rejected(_)) => from = earlier + 1,
            (_, Attempt::NotDone(_)) if !command.is_strict => {}
            outcome => return outcome,
        }
    }
    try_last_of(server, quorum, command, from..position + 1).await
}

/// Tries the last of these keys after the others were found empty. They may have got an element since, so a strict client
/// takes them into the same update. Also returns the position of the key that the outcome is about.
async fn try_last_of(
    server: &Server,
    quorum: Quorum,
    command: &BlockingCommand,
    keys: Range<usize>,
) -> (usize, Attempt) {
    let last = keys.end - 1;
    let together = (command.is_strict && keys.len() > 1).then(|| update_of(server, command, keys));
    let Some(update) = together.flatten() else {
        return (last, attempt(server, quorum, command, command.for_key(last)).await);
    };
    match updates::run(server, update).await.into() {
        Attempt::Found(reply) => (command.key_of(&reply).unwrap_or(last), Attempt::Found(reply)),
        outcome => (last, outcome),
    }
}

/// The command for these keys as one update, unless it only reads, needs all its streams, or they cannot be updated together.
fn update_of(server: &Server, command: &BlockingCommand, keys: Range<usize>) -> Option<Update> {
    parse_update(command.for_keys(keys), command.protocol).ok().filter(|update| {
        command.writes()
            && !command.needs_one_moment()
            && server.coordinator.check_transaction(&update.slots()).is_ok()
            && server.coordinator.is_within_transaction_limits(update.keys.len(), 0)
    })
}

/// The reply of a command that has found nothing.
fn nil(protocol: Protocol) -> EncodedReply {
    let mut out = Vec::new();
    reply::null_array(&mut out, protocol);
    Bytes::from(out).into()
}

/// The reply of a command that need not wait. A pop tries its first key alone, which is cheaper, unless that is empty here.
async fn try_first(server: &Server, quorum: Quorum, command: &mut BlockingCommand) -> Option<EncodedReply> {
    if command.reads_streams() {
        return match resolve_last_ids(server, quorum, command).await {
            Ok(()) => read_streams(server, quorum, command).await.into_reply(),
            Err(failure) => failure.into_reply(),
        };
    }
    let second = command.keys.start + 1;
    let skips_first = command.keys.len() > 1 && is_empty_here(server, &command.words[command.keys.start]);
    for key in command.keys.clone() {
        if key + usize::from(skips_first) == second
            && let Some(outcome) = pop_from_all(server, command).await
        {
            return outcome.into_reply();
        }
        let (_, outcome) = try_last_of(server, quorum, command, command.keys.start..key + 1).await;
        if let Some(reply) = outcome.into_reply() {
            return Some(reply);
        }
    }
    None
}

/// Replaces each `$` of an XREAD by the last ID of its stream. So what is new is judged from now on, and not again with each attempt.
async fn resolve_last_ids(server: &Server, quorum: Quorum, command: &mut BlockingCommand) -> Result<(), Attempt> {
    let streams = command.keys.len();
    let keys: Vec<usize> =
        command.keys.clone().filter(|key| !command.writes() && command.words[key + streams] == "$").collect();
    if keys.is_empty() || !command.waits() {
        return Ok(());
    }
    let last_entry = |&key: &usize| {
        let mut words = ["XREVRANGE", "", "+", "-", "COUNT", "1"].map(Bytes::from);
        words[1] = command.words[key].clone();
        words.into()
    };
    let attempts = divided::each_alone(server, quorum, command, keys.iter().map(last_entry).collect()).await;
    for (key, attempt) in keys.into_iter().zip(attempts) {
        let Attempt::Found(reply) = attempt else { return Err(attempt) };
        command.words[key + streams] = strings_of(&reply).first().map_or("0-0".into(), |id| Bytes::copy_from_slice(id));
    }
    Ok(())
}

/// Carries out XREAD or XREADGROUP without waiting. For one moment it takes an update, unless the streams stay unchanged.
async fn read_streams(server: &Server, quorum: Quorum, command: &BlockingCommand) -> Attempt {
    let read = Box::pin(async {
        match command.is_divided(&server.coordinator) {
            true => divided::read(server, quorum, command).await,
            false => attempt(server, quorum, command, command.words.clone()).await,
        }
    });
    if !command.needs_one_moment() {
        return read.await;
    } else if !command.writes() {
        let brief =
            |key: &Bytes| Operation { slot: Slot::of_key(key), key: key.clone(), kind: OperationKind::ReadBrief };
        let keys: Vec<_> = command.words[command.keys.clone()].iter().map(brief).collect();
        let mut reads = StrictReads::new(&server.coordinator, quorum, &keys);
        let before = reads.read(false, server.replica.wall.now()).await;
        let outcome = read.await;
        if reads.first_change(&before).await.is_none() {
            return outcome;
        }
    }
    match parse_update(command.words.clone(), command.protocol) {
        Ok(update) => updates::run(server, update).await.into(),
        Err(error) => Attempt::NotDone(reply::encoded_error(&error).into()),
    }
}

/// Pops from all keys in one update, so that nothing is taken while an earlier key has an element. `None` if the cluster cannot do
/// that now. Then the keys are tried one after the other.
async fn pop_from_all(server: &Server, command: &BlockingCommand) -> Option<Attempt> {
    let update = parse_update(command.words.clone(), command.protocol).ok()?;
    match updates::run(server, update).await.into() {
        Attempt::NotDone(_) => None,
        outcome => Some(outcome),
    }
}

/// Carries out `words` for a blocking command, without waiting.
async fn attempt(server: &Server, quorum: Quorum, command: &BlockingCommand, words: Vec<Bytes>) -> Attempt {
    let update = match parse_update(words, command.protocol) {
        Ok(update) => update,
        Err(error) => return Attempt::NotDone(reply::encoded_error(&error).into()),
    };
    if command.writes() {
        return updates::run(server, update).await.into();
    }
    match server.coordinator.read_all(quorum, &update.keys).await {
        Ok(records) => {
            let outcomes: Vec<Outcome> = records.into_iter().map(Outcome::Read).collect();
            server.updates.answer_queries(quorum, vec![(update, &outcomes)]).await.remove(0).into()
        }
        Err(error) => Attempt::NotDone(error.into()),
    }
}

async fn until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => pending().await,
    }
}

/// Whether a future ends without waiting.
async fn is_ready(future: impl Future<Output = ()>) -> bool {
    tokio::select! {
        biased;
        () = future => true,
        () = ready(()) => false,
    }
}
