//! Holds back a command that could overtake blocked clients, by taking their elements or by seeing them.
//!
//! The batch ends before such a command. The session then waits until the clients are served (`questions.rs`), also
//! for the requests behind it, and dispatches the command again. Only its run shows what a script does, so a script is
//! not held back, but yields (`yielding.rs`).

use std::collections::BTreeSet;

use bytes::Bytes;
use ringkv_base::codec::{Protocol, Request};
use ringkv_base::mutation::{Mutation, is_on};
use smallvec::SmallVec;

use crate::admin::client::state::SessionState;
use crate::catalog::spec::{CommandId, CommandSpec, Flags, Group};
use crate::catalog::table;
use crate::integer::parse_i64;
use crate::request::context::{Context, Flow, Obstacle};
use crate::server::Server;

use super::clients::BlockedClients;
use super::command::BlockingCommand;
use super::precedence::has_nobody_to_serve;
use super::questions::await_queues;
use super::served_keys::ServedKeys;

/// Waits until the blocked clients are served whom any of these requests could overtake.
pub async fn await_blocked_clients(
    server: &Server,
    state: &SessionState,
    requests: impl Iterator<Item = Request<'_>>,
) -> ServedKeys {
    let mut keys = BTreeSet::new();
    for request in requests {
        let Ok(spec) = table::resolve(request.args()) else { continue };
        match state.qualify(server, spec, &request) {
            Some(qualified) => keys.append(&mut keys_at_risk(server, state, spec, &qualified.first())),
            None => keys.append(&mut keys_at_risk(server, state, spec, &request)),
        }
        // The state describes only the transaction that is open now.
        if spec.id == CommandId::Exec {
            break;
        }
    }
    await_queues(server, keys.clone(), state.is_strict()).await;
    ServedKeys { has_waited: true, keys }
}

/// Whether [`hold_back`] has to look at a command. Most reads cannot meet a list, a sorted set or a stream.
#[inline]
pub(crate) fn may_meet_blocked_key(spec: &CommandSpec) -> bool {
    spec.flags.intersects(Flags::WRITE.union(Flags::COUNTED_KEYS))
        || spec.id == CommandId::Exec
        || matches!(spec.group, Group::Generic | Group::List | Group::SortedSet)
}

/// Ends the batch before a command that has to wait for blocked clients. `None` if the command is to be served.
pub(crate) fn hold_back(context: &mut Context<'_>, spec: &'static CommandSpec) -> Option<Flow> {
    let Context { server, request, resume_at, .. } = *context;
    let follows_changes = context.batch.has_changes();
    let follows_commands = !context.batch.is_empty();
    if resume_at > 0 || follows_commands && is_on(Mutation::PipelineOvertakesWaiters) {
        return None;
    }
    // This node's own copy is current on a single node, and a connection with R = 1 takes it to be.
    let trusts_own_copy = !follows_changes && !context.state.is_strict();
    let served = &mut context.batch.served_keys;
    let is_clear = |key: &Bytes| served.keys.contains(key) || trusts_own_copy && has_nobody_to_serve(server, key);
    let has_waited = served.has_waited && !follows_commands;
    if !has_waited && !keys_at_risk(server, context.state, spec, request).iter().all(is_clear) {
        return Some(Flow::Hold(Obstacle::BlockedClients));
    }
    let may_push = spec.flags.intersects(Flags::DENYOOM.union(Flags::COUNTED_KEYS))
        || matches!(spec.id, CommandId::Exec | CommandId::Rename | CommandId::RenameNx | CommandId::Move);
    if may_push && spec.names_one_key() {
        served.keys.remove(request.arg(1));
    } else if may_push {
        served.keys.clear();
    }
    None
}

/// The keys with blocked clients whom a request could overtake. It has keys in place of names.
fn keys_at_risk(
    server: &Server,
    state: &SessionState,
    spec: &'static CommandSpec,
    request: &Request<'_>,
) -> BTreeSet<Bytes> {
    let blocked = &server.clients.blocked;
    match &state.transaction {
        Some(transaction) if spec.id == CommandId::Exec => {
            let of_command = |args: Vec<&[u8]>| {
                let spec = table::resolve(args.iter().copied()).ok()?;
                Some(blocked.keys_at_risk(spec, &args))
            };
            transaction.commands().filter_map(of_command).flatten().collect()
        }
        // A command that may wait has its own rules, since it may be one of those clients.
        _ if spec.blocking.is_some() && spec.group != Group::Stream => BTreeSet::new(),
        _ => {
            let args: SmallVec<[&[u8]; 8]> = request.args().collect();
            if stream_read(spec, &args).is_some_and(|read| read.waits()) {
                return BTreeSet::new();
            }
            blocked.keys_at_risk(spec, &args)
        }
    }
}

/// The request as a read of streams, if it is XREAD or XREADGROUP.
fn stream_read(spec: &'static CommandSpec, args: &[&[u8]]) -> Option<BlockingCommand> {
    if spec.group != Group::Stream {
        return None;
    }
    BlockingCommand::parse(spec, spec.blocking?, args.iter().copied(), Protocol::default())
}

impl BlockedClients {
    /// The keys with blocked clients whom a command with these arguments could overtake if it does not wait.
    pub(crate) fn keys_at_risk(&self, spec: &'static CommandSpec, args: &[&[u8]]) -> BTreeSet<Bytes> {
        if matches!(spec.id, CommandId::FlushAll | CommandId::FlushDb) {
            return self.keys.all();
        }
        if spec.id == CommandId::XReadGroup
            && let Some(read) = stream_read(spec, args)
        {
            return read.blocked_keys(&self.keys).into_iter().map(|key| read.words[key].clone()).collect();
        }
        if !may_overtake(spec, args) {
            return BTreeSet::new();
        }
        let keys = spec.key_positions(args).into_iter().map(|position| args[position]);
        keys.filter(|key| self.keys.contains(key)).map(Bytes::copy_from_slice).collect()
    }
}

/// Whether a command could remove, replace or show what a blocked client of one of its keys is about to get.
fn may_overtake(spec: &CommandSpec, args: &[&[u8]]) -> bool {
    use CommandId as Id;
    match spec.group {
        // A stream keeps its entries when they are read.
        Group::Stream => {
            matches!(spec.id, Id::XDel | Id::XDelEx | Id::XTrim) && !is_on(Mutation::RemovalOvertakesReaders)
        }
        // Producers do not wait for idle workers, also if they renew the expiry of the queue.
        Group::List | Group::SortedSet => !(spec.pushes() && spec.writes_one_key()),
        Group::Generic if matches!(spec.id, Id::Expire | Id::PExpire) => {
            parse_i64(args[2]).is_none_or(|time| time <= 0)
        }
        Group::Generic => true,
        _ => spec.flags.contains(Flags::WRITE),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_that_removes_or_shows_elements_may_overtake_but_no_push() {
        let may_overtake = |line: &str| {
            let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            may_overtake(table::resolve(args.iter().copied()).unwrap(), &args)
        };
        for line in
            ["LPOP k", "LLEN k", "LMOVE k j LEFT LEFT", "ZREM k a", "XDEL k 1", "DEL k", "SET k v", "EXPIRE k 0"]
        {
            assert!(may_overtake(line), "{line}");
        }
        for line in ["RPUSH k a", "ZADD k 1 a", "XADD k * f v", "XACK k g 1", "XLEN k", "EXPIRE k 60", "GET k"] {
            assert!(!may_overtake(line), "{line}");
        }
    }
}
