//! Updates: commands whose outcome depends on the current values of their keys.
//!
//! Each has a handler, a plain function of the command's words and its keys' values; [`crate::coordinator`] makes
//! reading and writing them atomic. The handler checks the words, too, so that each command has one place and errors
//! come in Redis' order. If a handler returns an error, nothing changes.

mod handler;

use bytes::Bytes;
use smallvec::SmallVec;

use crate::codec::{Protocol, reply};
use crate::coordinator::{Change, OPEN_UPDATE, UpdateCommand, UpdateContext, UpdateRef};
use crate::peer::Feature;
use crate::ring::Slot;
use crate::store::ascending_slots;
use crate::time::UnixMs;
use crate::value::Value;

use super::catalog::spec::{CommandId, CommandSpec, Flags};
use super::catalog::table;
use super::collections::in_place;
use super::context::{Context, Flow};
use super::errors::CommandError;
use super::key::read_query;
use super::key::updates::{expire, keys, moves, restore};
use super::server::Server;
use super::string::updates::{bitfield, bits, counters, floats, set, strings};
use super::{notifications, scripting, transaction};

pub(super) use handler::{CurrentString, Handler, UpdateContextExt, check_length};

/// The largest collection, which leaves room for its encoding within the longest value between nodes.
const COLLECTION_BYTES_MAX: usize = 500_000_000;

/// The handler of this command, if it is an update.
pub(super) fn handler_of(spec: &CommandSpec) -> Option<Handler> {
    use CommandId as Id;
    Some(match spec.id {
        Id::Incr => counters::incr,
        Id::Decr => counters::decr,
        Id::IncrBy => counters::incr_by,
        Id::DecrBy => counters::decr_by,
        Id::Expire => expire::expire,
        Id::PExpire => expire::pexpire,
        Id::ExpireAt => expire::expire_at,
        Id::PExpireAt => expire::pexpire_at,
        Id::Persist => expire::persist,
        Id::Restore => restore::restore,
        Id::Set => set::set,
        Id::SetEx => set::set_ex,
        Id::PSetEx => set::pset_ex,
        Id::SetNx => set::set_nx,
        Id::GetSet => set::get_set,
        Id::GetDel => set::get_del,
        Id::GetEx => set::get_ex,
        Id::MSet => keys::set_all,
        Id::Del | Id::Unlink => keys::delete,
        Id::MSetNx => set::mset_nx,
        Id::Append => strings::append,
        Id::IncrByFloat => floats::incr_by_float,
        Id::SetRange => strings::set_range,
        Id::SetBit => bits::set_bit,
        Id::BitOp => bits::bit_op,
        Id::BitField | Id::BitFieldRo => bitfield::bit_field,
        Id::Rename => moves::rename,
        Id::RenameNx => moves::rename_nx,
        Id::Copy => moves::copy,
        Id::RHold => moves::rhold,
        Id::RPlace => moves::rplace,
        Id::RTake => moves::rtake,
        Id::RSettle => moves::rsettle,
        Id::Dump | Id::ObjectEncoding => read_query::apply,
        Id::RExec => transaction::apply,
        Id::REval => scripting::apply,
        id if read_query::reads_part(id) => read_query::apply,
        _ => return spec.handler,
    })
}

/// The `update_fn` of all updates: runs the command's handler.
pub(super) fn apply_update(context: &mut UpdateContext<'_>) {
    let reply_at = context.out.len();
    let result = table::resolve(context.args.iter().copied()).and_then(|spec| {
        let handler = handler_of(spec).ok_or_else(|| CommandError::unknown_command(context.args[0], []))?;
        call(spec, handler, context)
    });
    if let Err(error) = result.and_then(|()| check_sizes(context)) {
        context.out.truncate(reply_at);
        context.changes.clear();
        context.messages.clear();
        if context.interruption.is_none() {
            reply::error(context.out, &error.to_string());
        }
    }
}

/// Calls the handler of a command, and adds the keyspace notifications that are wanted.
#[inline]
pub(super) fn call(spec: &CommandSpec, handler: Handler, context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    handler(context)?;
    if let Some(classes) = context.scope.and_then(|scope| scope.replica.subscriptions.events.active()) {
        notifications::add_events(spec, classes, context);
    }
    Ok(())
}

/// An update that deletes a key, and replies with the number of deleted values: 1 or 0. PEXPIREAT with a time in the
/// past does that: nodes of every release know it, and neither its words nor its reply contain the value.
pub(super) fn deletion(slot: Slot, key: Bytes, protocol: Protocol) -> UpdateCommand {
    let args = vec![Bytes::from_static(b"PEXPIREAT"), key.clone(), Bytes::from_static(b"0")];
    UpdateCommand {
        slot,
        keys: SmallVec::from_iter([key]),
        args,
        protocol,
        update_fn: apply_update,
        propose_locally: true,
    }
}

/// Parses an update that another node has forwarded.
///
/// # Errors
/// The text of the error reply to the client.
pub fn parse_update(args: Vec<Bytes>, protocol: Protocol) -> Result<UpdateCommand, String> {
    let parsed = match args.first().is_some_and(|name| name == OPEN_UPDATE) {
        true => scripting::open::parse_update(args, protocol),
        false => parse_words(args, protocol),
    };
    // What needs no key needs no other node.
    let checked = parsed.and_then(|update| if update.keys.is_empty() { Err(CommandError::Syntax) } else { Ok(update) });
    checked.map_err(|error| error.to_string())
}

/// Parses a command, a transaction or a script.
pub(super) fn parse_words(args: Vec<Bytes>, protocol: Protocol) -> Result<UpdateCommand, CommandError> {
    let spec = table::resolve(args.iter().map(|word| &**word))?;
    if spec.id == CommandId::RExec {
        return transaction::parse_update(args, protocol);
    }
    if spec.id == CommandId::REval {
        return scripting::parse_update(args, protocol);
    }
    let keys: SmallVec<[Bytes; 1]> = spec.key_positions(&args).iter().map(|&position| args[position].clone()).collect();
    if handler_of(spec).is_none() || keys.is_empty() {
        return Err(CommandError::unknown_command(&args[0], []));
    }
    let slot = Slot::of_key(&keys[0]);
    Ok(UpdateCommand { slot, keys, args, protocol, update_fn: apply_update, propose_locally: false })
}

/// Carries out an update at once if it has no keys or this node is their only replica, and appends the reply to `out`.
/// False: nothing has happened.
pub(super) fn run_now(server: &Server, update: &UpdateCommand, now: UnixMs, out: &mut Vec<u8>) -> bool {
    if update.keys.is_empty() {
        return update.evaluate(&[], now, out).is_empty();
    }
    update.with_ref(|update| server.store.update_local(update, now, out))
}

/// Carries out an update, here if that is possible, and returns its reply.
pub(super) async fn run(server: &Server, update: UpdateCommand) -> Bytes {
    let mut out = Vec::new();
    if run_now(server, &update, server.store.replica.wall.now(), &mut out) {
        return out.into();
    }
    if let Err(refusal) = server.store.check_transaction(&update.slots()) {
        reply::error(&mut out, &refusal.to_string());
        return out.into();
    }
    server.store.update(vec![update]).await.pop().unwrap_or_default()
}

impl Context<'_> {
    /// Fails while a node of the cluster has no collections.
    pub(super) fn require_collections(&self) -> Result<(), CommandError> {
        self.server.store.replica.require(Feature::Collections).map_err(CommandError::text)
    }

    /// The request as an update whose keys are the arguments at `positions`.
    pub(super) fn to_update(&self, slot: Slot, positions: &[usize]) -> UpdateCommand {
        let request = self.request;
        UpdateCommand {
            slot,
            keys: positions.iter().map(|&position| request.bytes(position)).collect(),
            args: (0..request.len()).map(|index| request.bytes(index)).collect(),
            protocol: self.state.protocol,
            update_fn: apply_update,
            propose_locally: false,
        }
    }

    /// Carries out the most frequent updates of one key at once, if this node is the only replica and has no events to
    /// publish. False: nothing has happened.
    #[inline]
    fn update_simply(&mut self, spec: &CommandSpec, args: &[&[u8]]) -> bool {
        let (store, slot) = (&self.server.store, self.slot);
        if !store.is_only_replica(slot) || self.batch.checks_writes || !self.batch.may_update(slot) {
            return false;
        }
        let in_place_bytes = match spec.id {
            CommandId::Incr | CommandId::IncrBy | CommandId::Decr | CommandId::DecrBy => 0,
            // No command can then make the collection too large, which would have to be taken back.
            id if in_place::is_allowed(id) && self.require_collections().is_ok() => {
                (COLLECTION_BYTES_MAX / 2).saturating_sub(2 * self.request.frame_len())
            }
            _ => return false,
        };
        let update =
            UpdateRef { slot, keys: &args[1..2], args, protocol: self.state.protocol, update_fn: apply_update };
        store.update_key_local(&update, in_place_bytes, self.now, &mut self.batch.out)
    }

    /// Serves a command that reads and writes its keys atomically; `None` if `spec` is not such a command.
    pub(super) fn update(&mut self, spec: &CommandSpec) -> Option<Result<Flow, CommandError>> {
        let handler = handler_of(spec).filter(|_| !read_query::reads_part(spec.id) || self.may_travel(self.slot))?;
        let request = self.request;
        let args: SmallVec<[&[u8]; 8]> = request.args().collect();
        if self.update_simply(spec, &args) {
            return Some(Ok(Flow::Next));
        }
        let positions = spec.key_positions(&args);
        if positions.is_empty() {
            apply_update(&mut UpdateContext::new(&args, &[], &[], self.now, self.state.protocol, &mut self.batch.out));
            return Some(Ok(Flow::Next));
        }
        let slot = if positions[0] == 1 { self.slot } else { Slot::of_key(request.arg(positions[0])) };
        if spec.flags.contains(Flags::READONLY) {
            return Some(Ok(self.query(spec, slot, &args, &positions)));
        }
        if spec.handler.is_some()
            && let Err(refusal) = self.require_collections()
        {
            return Some(Err(refusal));
        }
        // These find out about further keys only when they run.
        let runs_alone = matches!(spec.id, CommandId::Sort | CommandId::Move);
        let others = positions[1..].iter().map(|&position| Slot::of_key(request.arg(position)));
        let slots = ascending_slots(std::iter::once(slot).chain(others));
        if slots.len() > 1
            && let Err(refusal) = self.server.store.check_transaction(&slots)
        {
            let keys: SmallVec<[&[u8]; 4]> = positions.iter().map(|&position| args[position]).collect();
            let error = argument_error(handler, &args, &keys);
            return Some(Err(error.unwrap_or(CommandError::Transaction(refusal))));
        }
        if !self.batch.may_update_all(&slots) || runs_alone && self.batch.has_pending() {
            return Some(Ok(Flow::Barrier));
        }
        let key_args: SmallVec<[&[u8]; 4]> = positions.iter().map(|&position| args[position]).collect();
        let (store, protocol, now) = (&self.server.store, self.state.protocol, self.now);
        let words = UpdateRef { slot, keys: &key_args, args: &args, protocol, update_fn: apply_update };
        if !store.update_local(&words, now, &mut self.batch.out) {
            self.batch.push_update_with_reply(self.to_update(slot, &positions));
            if slots.len() > 1 || runs_alone || store.is_only_replica(slot) {
                // Later updates of these keys may have other proposers or need none, so they have to wait for this one.
                return Some(Ok(Flow::Yield));
            }
        }
        Some(Ok(Flow::Next))
    }
}

/// Fails if an update leaves a collection that is too large to be sent to another replica.
fn check_sizes(context: &UpdateContext<'_>) -> Result<(), CommandError> {
    let is_too_large = |(_, change): &(usize, Change)| match change {
        Change::Put { value: value @ Value::Tree(_), .. } => value.as_ref().byte_len() > COLLECTION_BYTES_MAX,
        _ => false,
    };
    match context.changes.iter().any(is_too_large) {
        true => {
            Err(CommandError::text("ERR a collection can hold 500 MB at most: spread its elements over several keys"))
        }
        false => Ok(()),
    }
}

/// An error in an update's words that does not depend on its keys' values.
fn argument_error(handler: Handler, args: &[&[u8]], keys: &[&[u8]]) -> Option<CommandError> {
    let (current, mut out) = (vec![None; keys.len()], Vec::new());
    handler(&mut UpdateContext::new(args, keys, &current, UnixMs(0), Protocol::default(), &mut out)).err()
}
