//! Keeps clients from the keys while `ringkv restore` applies a continuous backup, once or for a standby.
//!
//! A restore takes the *lock* of the cluster, and gets a *token*. Only connections with that token are served. A later restore takes
//! the lock from an earlier one, which can then change nothing. The token is kept as `backup_state.rs` describes, and
//! `lock_keeper.rs` has what each node does before it confirms a step.
//!
//! An import into an empty cluster takes the lock, too. All imports share one token, so that several can run side by side,
//! and a repeated one can go on. That token also stays valid while there is no lock.

use ringkv_base::codec::reply;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::NodeNumber;
use ringkv_base::timeouts::RESTORE_LEASE;
use tokio::time::{Instant, sleep};

use super::acl;
use super::backup_state::{Values, importing_state, restored_state, standby_state};
use super::client::state::SessionState;
use super::config::cluster_settings::{fetch_settings, sharing};
use super::lock_keeper::{POLL_INTERVAL, patience};
use super::restore_lock::{BEHIND_SINCE, RestoreLease, SYNC, TIME, TOKEN};
use crate::catalog::spec::{CommandId, CommandSpec, Flags};
use crate::errors::CommandError;
use crate::request::context::{Context, Flow};
use crate::request::deferred::{DeferredContext, infallible};
use crate::server::Server;

/// The token of all imports. The tool knows it, too.
const IMPORT_TOKEN: u64 = 1;
/// How far the restore has come. Only the tool reads this text.
const POSITION: &str = "restore.position";
/// The table has room for this beside all settings.
const POSITION_BYTES_MAX: usize = 16 << 10;
/// A step waits for the nodes for this fraction of a lease. A request has two steps at most.
const STEP_DIVISOR: u32 = 3;

const LOCKED: &str =
    "LOADING this cluster is a standby or is being restored; `ringkv takeover` or `restore` makes it serve";
const IMPORTING: &str = "LOADING an import is filling this cluster; if it has failed, repeat it, or send \
    CAPTURE REPORT RESTORED to go on without the missing keys";
const REPLACED: &str = "ERR another restore has taken over this cluster";
const LEASE_OVER: &str = "TRYAGAIN the lease of this connection is over";
const UNINFORMED: &str = "ERR a restore has locked the cluster, and the sender has not confirmed that";
const TOO_FEW: &str = "NOQUORUM too few replicas of some keys can be reached and are in sync";

enum Action {
    Position,
    Lock,
    LockForImport,
    Use(u64),
    Note(String, Option<u64>),
}

/// Which nodes have to confirm a step. Each step waits for all linked ones for a while.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Needed {
    /// All that are linked, and these have to be W replicas of every slot.
    AllLinked,
    /// W replicas of every slot.
    Quorums,
    /// None, since it is safe however few have it.
    Nobody,
}

/// Why a connection may not use keys, if it may not.
pub(crate) fn refusal(server: &Server, state: &SessionState) -> Option<&'static str> {
    let lock = &server.runtime_config.restore_lock;
    match &state.restore_lease {
        None if lock.token() == IMPORT_TOKEN => Some(IMPORTING),
        None => lock.is_held().then_some(LOCKED),
        Some(lease) if lease.token == IMPORT_TOKEN && !lock.is_held() => None,
        Some(lease) if lease.token != lock.token() => Some(REPLACED),
        Some(lease) => (Instant::now() >= lease.until).then_some(LEASE_OVER),
    }
}

/// Refuses a command that reads or changes what a restore writes.
pub(crate) fn check(context: &Context<'_>, spec: &CommandSpec) -> Result<(), CommandError> {
    let Some(refusal) = refusal(context.server, context.state) else { return Ok(()) };
    if spec.is_internal() {
        return check_peer(context, spec);
    }
    // The operator has to empty the cluster before some imports can be repeated.
    if refusal == IMPORTING && spec.id == CommandId::FlushAll {
        return Ok(());
    }
    let is_refused = spec.uses_data() || context.state.restore_lease.is_some() && spec.id != CommandId::Capture;
    if is_refused && context.resume_at == 0 { Err(CommandError::text(refusal)) } else { Ok(()) }
}

/// Keeps the keys from a peer that was down, cut off or hung when the lock began, until it has confirmed the lock. So it gets no
/// quorum for its clients, and cannot catch up. It may still revert its writes.
fn check_peer(context: &Context<'_>, spec: &CommandSpec) -> Result<(), CommandError> {
    let Server { replica, runtime_config, .. } = context.server;
    let uses_data = spec.flags.intersects(Flags::WRITE | Flags::READONLY) && spec.id != CommandId::RRevert
        || matches!(spec.id, CommandId::RCas | CommandId::RSteps);
    let is_uninformed = |peer| !runtime_config.restore_lock.admits(peer, replica.last_incarnation_of(peer));
    if uses_data && context.state.peer.is_some_and(is_uninformed) && !is_on(Mutation::StartIgnoresLock) {
        Err(CommandError::text(UNINFORMED))
    } else {
        Ok(())
    }
}

/// Refuses a report about a restore if the sender has lost the lock, or could not have taken it.
pub(super) fn check_report(context: &mut Context<'_>) -> Result<(), CommandError> {
    match refusal(context.server, context.state) {
        None => Ok(()),
        Some(_) if context.state.restore_lease.is_none() => acl::require(context, CommandId::FlushAll),
        Some(refusal) => Err(CommandError::text(refusal)),
    }
}

/// CAPTURE RESTORE POSITION | LOCK \[IMPORT\] | USE token | NOTE position \[milliseconds\].
pub(crate) fn serve(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let action = parse(context).ok_or(CommandError::Syntax)?;
    // To its clients, a locked cluster is as good as empty.
    if !matches!(action, Action::Position) {
        acl::require(context, CommandId::FlushAll)?;
    }
    Ok(Flow::defer(move |DeferredContext { server, client, state, batch, .. }| {
        infallible(async move {
            // Otherwise a lock would wait for the request that takes it.
            client.progress.end_using_keys();
            match run(server, state, action).await {
                Ok(text) => reply::bulk(&mut batch.out, text.as_bytes()),
                Err(error) => reply::error(&mut batch.out, &error),
            }
        })
    }))
}

/// CAPTURE REPORT RESTORED, while a restore is under way.
pub(super) fn serve_end() -> Flow {
    Flow::defer(|DeferredContext { server, client, state, batch, .. }| {
        infallible(async move {
            client.progress.end_using_keys();
            match end(server, state).await {
                Ok(()) => reply::ok(&mut batch.out),
                Err(error) => reply::error(&mut batch.out, &error),
            }
        })
    })
}

fn parse(context: &Context<'_>) -> Option<Action> {
    let words: Vec<&str> =
        context.request.args().skip(2).map(|word| str::from_utf8(word).ok()).collect::<Option<_>>()?;
    let note = |position: &str, time: Option<u64>| Some(Action::Note(position.to_owned(), time));
    match (words.first()?.to_ascii_uppercase().as_str(), &words[1..]) {
        ("POSITION", []) => Some(Action::Position),
        ("LOCK", []) => Some(Action::Lock),
        ("LOCK", [what]) if what.eq_ignore_ascii_case("IMPORT") => Some(Action::LockForImport),
        ("USE", [token]) => token.parse().ok().map(Action::Use),
        ("NOTE", [position]) => note(position, None),
        ("NOTE", [position, time]) => note(position, Some(time.parse().ok()?)),
        _ => None,
    }
}

async fn run(server: &Server, state: &mut SessionState, action: Action) -> Result<String, String> {
    let until = Instant::now() + RESTORE_LEASE;
    // This node may have been away when the lock was taken or released.
    if fetch_settings(server).await < server.replica.topology.quorum.write.into() {
        return Err("NOQUORUM too few nodes have said which restore has the cluster".to_owned());
    }
    match action {
        Action::Position => return Ok(server.runtime_config.of_cluster.value(POSITION).unwrap_or_default()),
        Action::Lock => return lock(server, fastrand::u64(IMPORT_TOKEN + 1..), standby_state()).await,
        Action::LockForImport => {
            refusal(server, state).map_or(Ok(()), Err)?;
            return lock(server, IMPORT_TOKEN, importing_state()).await;
        }
        Action::Use(token) => {
            state.restore_lease = Some(Box::new(RestoreLease { token, until }));
            refusal(server, state).map_or(Ok(()), Err)?;
        }
        Action::Note(position, time) => note(server, state, position, time).await?,
    }
    Ok("OK".to_owned())
}

/// Stores the token together with these `values`, and returns it.
async fn lock(server: &Server, token: u64, mut values: Values) -> Result<String, String> {
    if !are_quorums(server, |_| true) {
        return Err(TOO_FEW.to_owned());
    }
    let token = token.to_string();
    values.push((TOKEN, Some(token.clone())));
    if !server.runtime_config.restore_lock.is_held() {
        // Clients may have written since the last restore.
        values.push((POSITION, None));
        values.push((BEHIND_SINCE, Some(server.replica.wall.now().0.to_string())));
    }
    store(server, values, Needed::AllLinked).await.map(|()| token)
}

/// A position without a `time` claims no data.
async fn note(server: &Server, state: &SessionState, position: String, time: Option<u64>) -> Result<(), String> {
    if position.len() > POSITION_BYTES_MAX {
        return Err("ERR the cluster has too many users of its own to keep apart; add --only-data".to_owned());
    }
    let time = time.map(|time| time.to_string());
    let mut values = vec![(POSITION, Some(position)), (TIME, time.clone())];
    if time.is_some() {
        make_durable(server, Needed::Quorums).await?;
        values.push((BEHIND_SINCE, time));
    }
    refusal(server, state).map_or(Ok(()), Err)?;
    store(server, values, Needed::Quorums).await
}

async fn end(server: &Server, state: &SessionState) -> Result<(), String> {
    // An operator has to be able to unlock what is left of a cluster.
    let is_forced = state.restore_lease.is_none() && server.runtime_config.restore_lock.is_held();
    make_durable(server, if is_forced { Needed::Nobody } else { Needed::Quorums }).await?;
    if state.restore_lease.is_some() {
        refusal(server, state).map_or(Ok(()), Err)?;
    }
    store(server, restored_state(), Needed::Nobody).await
}

/// Has the nodes put all their data on their disks. It is a step of its own, because a position or an end that one disk has
/// reaches all nodes after a power cut.
async fn make_durable(server: &Server, needed: Needed) -> Result<(), String> {
    store(server, vec![(SYNC, Some(server.replica.next_id().hlc().0.to_string()))], needed).await
}

/// Changes the table, and offers it until the nodes have settled and saved it.
async fn store(server: &Server, values: Values, needed: Needed) -> Result<(), String> {
    let Server { replica, coordinator, runtime_config, .. } = server;
    let sharing = sharing(coordinator, &runtime_config.of_cluster);
    runtime_config.of_cluster.insert(values, replica.number, replica.wall.now().0);
    let began = Instant::now();
    loop {
        let published = sharing.publish(0).await;
        let is_enough = needed == Needed::Nobody || are_quorums(server, |node| sharing.is_saved_at(&published, node));
        match sharing.error_of(published) {
            None if is_enough => return Ok(()),
            None => return Err(TOO_FEW.to_owned()),
            Some(_) if began.elapsed() < RESTORE_LEASE / STEP_DIVISOR => {
                sleep(began.elapsed().min(patience(server)).max(POLL_INTERVAL)).await;
            }
            Some(_) if is_enough && needed != Needed::AllLinked => return Ok(()),
            Some(error) => return Err(error.replacen("ERR", "TRYAGAIN", 1)),
        }
    }
}

/// Whether the nodes that are in sync and `count` include W replicas of every slot.
fn are_quorums(server: &Server, counts: impl Fn(NodeNumber) -> bool) -> bool {
    let (topology, in_sync) = (&*server.replica.topology, server.coordinator.in_sync_nodes(&[]));
    topology.every_slot_keeps(topology.quorum.write, &|node| !(in_sync.contains(&node) && counts(node)))
}
