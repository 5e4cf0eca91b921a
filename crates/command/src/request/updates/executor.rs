//! What the update engine calls: the keys and the run of a command, a transaction or a script.

use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};
use std::sync::Weak;

use bytes::Bytes;
use fnv::FnvHasher;
use ringkv_base::codec::{Protocol, reply};
use ringkv_base::database::Database;
use ringkv_base::memory::growth::MINOR_GROWTH_BYTES;
use ringkv_base::memory::job::{self, Halt, NO_ROOM};
use ringkv_base::memory::working::SMALL_BYTES;
use ringkv_base::ring::Slot;
use ringkv_base::value::limits::COLLECTION_BYTES_MAX;
use ringkv_base::value::{Value, sharing};
use ringkv_cluster::coordinator::{Action, Executor, Keys, RunScope, ScriptCall, ScriptMode, StepRef, Traits, Update};
use ringkv_cluster::handler::{Change, Interruption, UpdateContext};

use crate::catalog::spec::Flags;
use crate::catalog::table;
use crate::data::key::read_query;
use crate::errors::{CommandError, OUT_OF_MEMORY};
use crate::request::reserve;
use crate::services::transaction::context::{NodeCommands, TransactionContext};
use crate::services::{scripting, transaction};

use super::call::call;
use super::traits::traits_of;

/// The commands of the table, for the update engine.
#[derive(Default)]
pub struct Commands {
    /// What serves a script's commands about its node. It owns the engine.
    node: Option<Weak<dyn NodeCommands>>,
}

impl Commands {
    /// The commands of this node.
    pub(crate) fn of(node: Weak<dyn NodeCommands>) -> Self {
        Self { node: Some(node) }
    }

    /// Gives the further keys of a handler their hash tags.
    #[cold]
    fn place(&self, keys: &mut [Bytes]) {
        let Some(node) = self.node.as_ref().and_then(Weak::upgrade) else { return };
        for key in keys {
            node.hash_tags().place(key);
        }
    }
}

impl Executor for Commands {
    fn describe(&self, action: &Action) -> Result<(Keys, Traits), String> {
        let words = match action {
            Action::Command(words) => words,
            Action::Query(query) => &query.words,
            Action::Script(call) => return Ok((call.keys().into(), Traits::empty())),
            Action::Transaction(transaction) => return Ok(transaction::describe(transaction)),
            Action::Series(_) | Action::Repair | Action::Settle | Action::Decide(_) => {
                return Err(CommandError::Syntax.to_string());
            }
        };
        let spec = table::resolve(words.iter().map(|word| &**word)).map_err(|error| error.to_string())?;
        let keys: Keys = spec.key_positions(words).iter().map(|&position| words[position].clone()).collect();
        if spec.handler.is_none() && spec.read.is_none() || keys.is_empty() {
            return Err(CommandError::unknown_command(&words[0], []).to_string());
        }
        let traits = traits_of(spec, words);
        Ok((keys, traits))
    }

    fn run(&self, action: Option<&Action>, update: &mut UpdateContext<'_>, scope: Option<RunScope<'_>>) {
        let reply_at = update.out.len();
        if !update.is_interruptible {
            job::begin_run();
        }
        let killable = match (&scope, action) {
            (Some(scope), Some(action)) if scope.may_block && action.has_script() => {
                Some(scope.replica.limits.begin_run())
            }
            _ => None,
        };
        let begin = || {
            let mut context = TransactionContext::new(update, scope, self.node.as_ref());
            if let Some(run) = &killable {
                context.set_kill_switch(run.switch());
            }
            context
        };
        let result = match action {
            Some(Action::Script(call)) => scripting::apply(call, begin(), update),
            Some(Action::Transaction(steps)) => transaction::apply(steps, begin(), update),
            _ => table::resolve(update.args.iter().copied()).and_then(|spec| match (spec.handler, spec.read) {
                (Some(handler), _) => call(spec, handler, update).inspect(|()| {
                    if !update.more_keys.is_empty() {
                        self.place(&mut update.more_keys);
                    }
                }),
                (None, Some(parse)) => read_query::apply(parse(update.args, update.now)?, update),
                (None, None) => Err(CommandError::unknown_command(update.args[0], [])),
            }),
        };
        if let Err(error) = result.and_then(|()| check_changes(action, update, scope.as_ref())) {
            update.out.truncate(reply_at);
            update.changes.clear();
            update.messages.clear();
            update.pending_growth = None;
            if update.interruption.is_none() {
                reply::error(update.out, &error.to_string());
            }
        }
        if update.interruption.is_some() {
            drop_reply(reply_at, update);
        }
        if !update.is_interruptible
            && let Some(halt) = job::end_run()
        {
            end_halted_run(halt, reply_at, update);
        }
        if killable.is_some_and(|run| !run.finish()) {
            update.interruption = Some(Interruption::Killed);
        }
    }
}

/// Frees the reply of a run that was dropped. Its buffer may be kept while the request waits.
#[cold]
fn drop_reply(reply_at: usize, update: &mut UpdateContext<'_>) {
    if let Some(streamed) = &mut update.streamed {
        **streamed = None;
    }
    update.out.truncate(reply_at);
    update.out.shrink_to(2 * reply_at + SMALL_BYTES);
}

/// Drops what a run has left whose job was postponed or refused.
#[cold]
fn end_halted_run(halt: Halt, reply_at: usize, update: &mut UpdateContext<'_>) {
    drop_reply(reply_at, update);
    update.changes.clear();
    update.messages.clear();
    update.pending_growth = None;
    update.interruption = (halt == Halt::Postponed).then_some(Interruption::TooSlow);
    if halt == Halt::Refused {
        reply::error(update.out, NO_ROOM);
    }
}

/// Parses an update from the words in which it is forwarded, such as those of a single command.
///
/// # Errors
/// The text of the error reply to the client.
pub fn parse_update(words: Vec<Bytes>, protocol: Protocol) -> Result<Update, String> {
    Update::parse(words, protocol, &Commands::default())
}

/// An update that deletes a key, and replies with the number of deleted values: 1 or 0. PEXPIREAT with a time in the
/// past does that: neither its words nor its reply contain the value.
pub(crate) fn deletion(slot: Slot, key: Bytes, protocol: Protocol) -> Update {
    let action = Action::Command(vec![Bytes::from_static(b"PEXPIREAT"), key.clone(), Bytes::from_static(b"0")]);
    Update { slot, keys: [key].into(), action, traits: Traits::PROPOSE_LOCALLY | Traits::IGNORES_VALUES, protocol }
}

/// Fails if an update leaves a collection that is too large to be sent to another replica, or anything that some node of
/// the cluster cannot store.
#[inline]
fn check_changes(
    action: Option<&Action>,
    update: &mut UpdateContext<'_>,
    scope: Option<&RunScope<'_>>,
) -> Result<(), CommandError> {
    if update.shared_bytes > 0 {
        reserve_for_shared_values(update, scope)?;
    }
    for (position, change) in &update.changes {
        if let Change::Put { value: value @ Value::Tree(_), .. } = change
            && value.as_ref().as_string().is_none()
            && value.as_ref().byte_len() > COLLECTION_BYTES_MAX
        {
            return Err(CommandError::text(
                "ERR a collection can hold 500 MB at most: spread its elements over several keys",
            ));
        }
        if let Some(scope) = scope {
            scope.replica.use_database(Database::of(key_at(*position, update, scope)));
        }
    }
    if let Some(scope) = scope.filter(|scope| scope.replica.topology.has_tags()) {
        check_placement(update, scope)?;
    }
    match scope {
        Some(scope) if update.growth > MINOR_GROWTH_BYTES => check_growth(action, update, scope),
        _ => Ok(()),
    }
}

/// Fails unless this node and the other replicas have room for what an update adds. A single command has checked this node itself.
#[cold]
fn check_growth(
    action: Option<&Action>,
    update: &mut UpdateContext<'_>,
    scope: &RunScope<'_>,
) -> Result<(), CommandError> {
    if update.interruption.is_some() {
        return Ok(());
    }
    if let Some(program) = action.filter(|action| action.is_program()) {
        let room = scope.replica.working_memory.room();
        if room.is_full && room.growth == 0 && needs_free_memory(program) {
            return Err(CommandError::text(OUT_OF_MEMORY));
        }
        reserve::pending_growth(update, room, update.growth, update.growth)?;
    }
    if update.growth <= SMALL_BYTES {
        return Ok(());
    }
    // Another replica may have become full since the batch began.
    let is_full = |(position, _): &(usize, Change)| {
        scope.node.memory.is_slot_full(Slot::of_key(key_at(*position, update, scope)))
    };
    if scope.node.memory.is_any_node_full()
        && update.changes.iter().any(is_full)
        && action.is_none_or(|action| !action.is_program() || needs_free_memory(action))
    {
        return Err(CommandError::text(OUT_OF_MEMORY));
    }
    check_room_of_replicas(update, scope)
}

/// Whether a script or a transaction was let in only because no node was full when its batch began.
fn needs_free_memory(program: &Action) -> bool {
    let is_unrestricted = |call: &ScriptCall| call.mode != ScriptMode::MemoryFull;
    match program {
        Action::Script(call) => is_unrestricted(call),
        Action::Transaction(transaction) => transaction.steps().any(|step| match step {
            StepRef::Command(words) => {
                table::resolve(words.map(|word| word.bytes)).is_ok_and(|spec| spec.flags.contains(Flags::DENYOOM))
            }
            StepRef::Script(call) => is_unrestricted(call),
        }),
        Action::Command(_)
        | Action::Query(_)
        | Action::Series(_)
        | Action::Repair
        | Action::Settle
        | Action::Decide(_) => false,
    }
}

/// Reserves the memory for sending the large values that an update has given further keys, except those that the replicas take from
/// their own copies.
#[cold]
fn reserve_for_shared_values(update: &mut UpdateContext<'_>, scope: Option<&RunScope<'_>>) -> Result<(), CommandError> {
    let referred = scope.map_or(0, |scope| referred_bytes(update, scope));
    reserve::copies(update, update.shared_bytes.saturating_sub(referred))
}

/// The size of the new values that are those of other keys of the update, if the replicas can be told so.
fn referred_bytes(update: &UpdateContext<'_>, scope: &RunScope<'_>) -> usize {
    let given = scope.given.len().max(update.keys.len());
    let slots = (0..given + update.more_keys.len()).map(|position| Slot::of_key(key_at(position, update, scope)));
    let before = |position| match scope.given_key(position) {
        Some(key) if key.cold_record(update.now).is_some_and(|record| record.unloaded().is_some()) => None,
        Some(key) => key.current(update.now),
        None => update.current[position],
    };
    let is_referred = |value: &&Value| {
        scope.may_send_reference(slots.clone(), value.as_ref().byte_len())
            && (0..given).filter_map(before).any(|before| sharing::are_same(before.value, value.as_ref()))
    };
    let values = update.changes.iter().filter_map(|(_, change)| match change {
        Change::Put { value, .. } => Some(value),
        Change::Edit(_) | Change::Expire(_) | Change::Delete => None,
    });
    values.filter(is_referred).map(|value| value.as_ref().byte_len()).sum()
}

#[inline]
fn key_at<'a>(position: usize, update: &'a UpdateContext<'_>, scope: &RunScope<'a>) -> &'a [u8] {
    scope.given_key(position).map_or_else(|| update.key(position - scope.given.len()), |key| key.name())
}

/// Fails if an update would leave a value where no client finds it. Its own client has given it up before the rules changed.
#[inline(never)]
fn check_placement(update: &UpdateContext<'_>, scope: &RunScope<'_>) -> Result<(), CommandError> {
    let tagging = &scope.replica.topology.tagging;
    let written = update.changes.iter().filter(|(_, change)| matches!(change, Change::Put { .. } | Change::Edit(_)));
    let written = written.map(|(position, _)| key_at(*position, update, scope));
    let mut misplaced = written.clone().filter(|key| tagging.rules.is_misplaced(key)).peekable();
    if tagging.changes == 0 || misplaced.peek().is_none() {
        return Ok(());
    }
    // A script that comes to a moving name writes both of its keys.
    let placed = written.filter(|key| !tagging.rules.is_misplaced(key));
    let allowed: BTreeSet<Bytes> = placed.filter_map(|key| tagging.former_key(key)).collect();
    if misplaced.all(|key| allowed.contains(key)) {
        return Ok(());
    }
    Err(CommandError::text("TRYAGAIN the rules for hash tags have changed"))
}

/// Fails if another node has no room for its share of what an update adds.
#[cold]
fn check_room_of_replicas(update: &UpdateContext<'_>, scope: &RunScope<'_>) -> Result<(), CommandError> {
    let topology = &*scope.replica.topology;
    if topology.is_fully_replicated() {
        return Ok(());
    }
    let mut written = vec![0; topology.number_limit()];
    let mut digest = FnvHasher::default();
    for (position, change) in &update.changes {
        let Change::Put { value, .. } = change else { continue };
        let (key, bytes) = (key_at(*position, update, scope), value.as_ref().memory_len());
        (key, bytes).hash(&mut digest);
        for node in topology.replicas(Slot::of_key(key)).iter() {
            written[node.as_usize()] += bytes;
        }
    }
    let shares: Vec<_> = topology.numbers().map(|node| (node, written[node.as_usize()].min(update.growth))).collect();
    // Eviction makes room for one result after the other, but only if the results can be evicted in their turn.
    let memory = &scope.node.memory;
    let lacks_expiry = update.changes.iter().any(|(_, change)| matches!(change, Change::Put { expires_at: None, .. }));
    let adds_up = !memory.evicts() || lacks_expiry && !memory.policy().covers_all_keys();
    if !memory.peer_rooms.admit(digest.finish(), &shares, adds_up) {
        return Err(CommandError::text(NO_ROOM));
    }
    Ok(())
}
