//! Keeps clients from the keys while `ringkv restore` applies a continuous backup, once or for a standby.
//!
//! A restore takes the *lock* of the cluster, and gets a *token*. Only connections with that token are served. A later restore takes
//! the lock from an earlier one, which can then change nothing. The token is kept as `backup_state.rs` describes.

use tokio::time::Instant;

use super::acl;
use super::backup_state::{share, standby_state};
use super::client::state::SessionState;
use super::config::cluster_settings::fetch_settings;
use super::restore_lock::RestoreLease;
use crate::codec::reply;
use crate::command::catalog::spec::{CommandId, CommandSpec, Flags, Group};
use crate::command::errors::CommandError;
use crate::command::request::context::{Context, Flow};
use crate::command::request::deferred::{DeferredContext, infallible};
use crate::command::server::Server;
use crate::command::services::blocking::Unblock;
use crate::coordinator::WrittenSlots;
use crate::peer::Release;
use crate::timeouts::RESTORE_LEASE;

pub(super) const TOKEN: &str = "restore.token";
/// The moment that the cluster has, in Unix milliseconds.
pub(super) const TIME: &str = "restore.time";
/// How far the restore has come. Only the tool reads this text.
const POSITION: &str = "restore.position";
/// The table has room for this beside all settings.
const POSITION_BYTES_MAX: usize = 16 << 10;

const LOCKED: &str = "LOADING this cluster is a standby or is being restored; `ringkv restore` makes it serve";
const REPLACED: &str = "ERR another restore has taken over this cluster";
const LEASE_OVER: &str = "TRYAGAIN the lease of this connection is over";

enum Action {
    Position,
    Lock,
    Use(u64),
    Note(String, Option<u64>),
}

/// Puts the token of the table in force.
pub(super) fn follow_table(server: &Server) {
    let config = &server.runtime_config;
    let token = config.of_cluster.value(TOKEN).and_then(|text| text.parse().ok()).unwrap_or(0);
    if config.restore_lock.replace(token) == 0 && token != 0 {
        // They would take elements from the keys that are restored.
        for client in server.clients.all() {
            server.clients.blocked.unblock(client.id, Unblock::Error);
        }
    }
}

/// Why a connection may not use keys, if it may not.
pub(in crate::command) fn refusal(server: &Server, state: &SessionState) -> Option<&'static str> {
    let lock = &server.runtime_config.restore_lock;
    match &state.restore_lease {
        None => lock.is_held().then_some(LOCKED),
        Some(lease) if lease.token != lock.token() => Some(REPLACED),
        Some(lease) => (Instant::now() >= lease.until).then_some(LEASE_OVER),
    }
}

/// Refuses a command that reads or changes what a restore writes.
pub(in crate::command) fn check(context: &Context<'_>, spec: &CommandSpec) -> Result<(), CommandError> {
    let Some(refusal) = refusal(context.server, context.state) else { return Ok(()) };
    let uses_data = spec.flags.intersects(Flags::WRITE | Flags::READONLY | Flags::COUNTED_KEYS)
        || spec.group == Group::Search
        || spec.id == CommandId::Sync;
    let is_refused = uses_data || context.state.restore_lease.is_some() && spec.id != CommandId::Capture;
    if is_refused && !spec.is_internal() && context.resume_at == 0 { Err(CommandError::text(refusal)) } else { Ok(()) }
}

/// Refuses a report about a restore if the sender has lost the lock, or could not have taken it.
pub(super) fn check_report(context: &mut Context<'_>) -> Result<(), CommandError> {
    match refusal(context.server, context.state) {
        None => Ok(()),
        Some(_) if context.state.restore_lease.is_none() => acl::require(context, CommandId::FlushAll),
        Some(refusal) => Err(CommandError::text(refusal)),
    }
}

/// CAPTURE RESTORE POSITION | LOCK | USE token | NOTE position \[milliseconds\].
pub(in crate::command) fn serve(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let action = parse(context).ok_or(CommandError::Syntax)?;
    // To its clients, a locked cluster is as good as empty.
    if !matches!(action, Action::Position) {
        acl::require(context, CommandId::FlushAll)?;
    }
    Ok(Flow::defer(move |DeferredContext { server, state, batch, .. }| {
        infallible(async move {
            match run(server, state, action).await {
                Ok(text) => reply::bulk(&mut batch.out, text.as_bytes()),
                Err(error) => reply::error(&mut batch.out, &error),
            }
        })
    }))
}

fn parse(context: &Context<'_>) -> Option<Action> {
    let words: Vec<&str> =
        context.request.args().skip(2).map(|word| str::from_utf8(word).ok()).collect::<Option<_>>()?;
    let note = |position: &str, time: Option<u64>| Some(Action::Note(position.to_owned(), time));
    match (words.first()?.to_ascii_uppercase().as_str(), &words[1..]) {
        ("POSITION", []) => Some(Action::Position),
        ("LOCK", []) => Some(Action::Lock),
        ("USE", [token]) => token.parse().ok().map(Action::Use),
        ("NOTE", [position]) => note(position, None),
        ("NOTE", [position, time]) => note(position, Some(time.parse().ok()?)),
        _ => None,
    }
}

async fn run(server: &Server, state: &mut SessionState, action: Action) -> Result<String, String> {
    let Server { replica, coordinator, runtime_config, .. } = server;
    let until = Instant::now() + RESTORE_LEASE;
    // This node may have been away when the lock was taken or released.
    if fetch_settings(server).await < replica.topology.quorum.write.into() {
        return Err("NOQUORUM too few nodes have said which restore has the cluster".to_owned());
    }
    let require_lock = |state: &SessionState| refusal(server, state).map_or(Ok(()), Err);
    let store =
        async |values| share(server, values).await.map_or(Ok(()), |error| Err(error.replacen("ERR", "TRYAGAIN", 1)));
    match action {
        Action::Position => return Ok(runtime_config.of_cluster.value(POSITION).unwrap_or_default()),
        Action::Lock => {
            if let Some(node) = coordinator.linked_nodes().find(|&node| !replica.peer_has(node, Release::V0_5)) {
                return Err(format!("ERR {} has an earlier release; upgrade it first", replica.topology.name(node)));
            }
            let token = fastrand::u64(1..).to_string();
            let mut values = vec![(TOKEN, Some(token.clone()))];
            // Clients may have written since the last restore.
            values.extend((!runtime_config.restore_lock.is_held()).then_some((POSITION, None)));
            values.extend(standby_state());
            return store(values).await.map(|()| token);
        }
        Action::Use(token) => {
            state.restore_lease = Some(Box::new(RestoreLease { token, until }));
            require_lock(state)?;
        }
        Action::Note(position, _) if position.len() > POSITION_BYTES_MAX => {
            return Err("ERR the cluster has too many users of its own to keep apart; add --only-data".to_owned());
        }
        Action::Note(position, time) => {
            make_durable(server).await?;
            require_lock(state)?;
            store(vec![(POSITION, Some(position)), (TIME, time.map(|time| time.to_string()))]).await?;
        }
    }
    Ok("OK".to_owned())
}

/// A position must not outlive the writes before it in a power cut.
async fn make_durable(Server { node, replica, coordinator, .. }: &Server) -> Result<(), &'static str> {
    if !node.persistence.disk().is_some_and(|disk| disk.config().appendonly) {
        return Ok(());
    }
    let needed = replica.topology.quorum.write - 1;
    let deadline = Instant::now() + RESTORE_LEASE / 2;
    let (is_local, others) =
        coordinator.wait_until_durable(&WrittenSlots::default(), (true, needed.into()), Some(deadline)).await;
    if is_local && others >= needed { Ok(()) } else { Err("TRYAGAIN too few replicas have synchronised their logs") }
}
