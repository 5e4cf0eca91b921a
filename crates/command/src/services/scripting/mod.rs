//! Scripts: EVAL and its variants, and SCRIPT. FCALL runs a function (`functions/`) in the same way.
//!
//! A script is an update: the engine (`ringkv_lua`) runs it where its keys are updated, and its commands work on a
//! [`TransactionContext`](super::transaction::context::TransactionContext), like those of a transaction. So all of its
//! changes take effect at once, and only they are replicated. Unless its text shows that it keeps to its
//! declared keys (`declared.rs`), it is an open update.
//!
//! EVALSHA finds a script by its SHA1 in this node's cache, or else in that of another node. SCRIPT LOAD puts it into
//! those of all nodes that can be reached.

mod declared;
pub(crate) mod functions;
mod load;
pub(super) mod peers;
mod run;
pub(crate) mod specs;
pub(crate) mod subscribers;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::codec::{Protocol, reply};
use ringkv_base::database::Database;
use ringkv_base::util::task;
use ringkv_cluster::coordinator::{
    Action, AllNodes, CalledLibrary, NoAnswer, ScriptCall, ScriptCode, ScriptMode, ScriptOrigin, Traits, Update,
};
use ringkv_cluster::replica::FanOut;
use ringkv_lua::{Library, ScriptDigest};
use ringkv_peer::{PeerMessage, PeerReply, PeerRequest, ScriptRequest, ServerRequest};
use smallvec::SmallVec;

use crate::admin::client::state::SessionState;
use crate::catalog::spec::{CommandId, CommandSpec};
use crate::data::key::databases::has_flush_mode;
use crate::errors::CommandError;
use crate::integer::parse_i64;
use crate::request::batch::RequestBatch;
use crate::request::context::{Context, Flow};
use crate::request::deferred::{DeferredContext, infallible};
use crate::request::updates;
use crate::server::Server;
use crate::services::blocking::yielding::do_scripts_yield;

use functions::FUNCTION_NOT_FOUND;

/// The replies to so many digests fit into one exchange, also if the scripts are long.
const DIGESTS_AT_ONCE: usize = 256;

pub(crate) use load::valid_sources;
pub(crate) use run::{apply, execute, is_flush_mode};

/// A change of the script caches of all nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum CacheChange {
    /// SCRIPT LOAD: keep this text.
    Add(Bytes),
    /// SCRIPT FLUSH.
    Clear,
}

/// Changes the caches of all nodes before the reply.
fn defer_change(change: CacheChange) -> Flow {
    Flow::defer(move |DeferredContext { server, batch, .. }| infallible(change_caches(server, change, &mut batch.out)))
}

impl Context<'_> {
    /// EVAL, EVALSHA and FCALL, and their variants that only read. What this node lacks is asked of the others first.
    pub(crate) fn eval(&mut self, spec: &CommandSpec) -> Result<Flow, CommandError> {
        let (server, request, command) = (self.server, self.request, (spec.id, self.state.database));
        let header = [1, 2].map(|argument| request.bytes(argument));
        let words = || (3..request.len()).map(|argument| request.bytes(argument)).collect();
        let is_function = matches!(spec.id, CommandId::FCall | CommandId::FCallRo);
        let has_peers = !server.replica.topology.is_single_node();
        match prepare(server, self.state, command, &header, words()) {
            Err(CommandError::NoScript) if has_peers => {}
            Ok(ScriptCall { code: ScriptCode::Function { library, .. }, .. })
                if has_peers && (library == CalledLibrary::Unknown || server.libraries.is_catching_up()) => {}
            // Monitors are shown its commands after the call, and before the client's next command.
            Ok(call) if call.origin.is_some_and(|origin| origin.is_monitored) => {
                return Ok(Flow::defer(move |DeferredContext { server, state, batch, .. }| {
                    infallible(run_alone(server, call, state.protocol, batch))
                }));
            }
            prepared => return Ok(self.submit(update_of(server, prepared?, self.state.protocol))),
        }
        let words = words();
        Ok(Flow::defer(move |DeferredContext { server, state, batch, .. }| {
            infallible(async move {
                match is_function {
                    true => functions::replication::catch_up(server).await,
                    false => fetch(server, ScriptDigest::parse(&header[0]).into_iter().collect()).await,
                }
                match prepare(server, state, command, &header, words) {
                    Ok(call) => run_alone(server, call, state.protocol, batch).await,
                    Err(error) => reply::error(&mut batch.out, &error.to_string()),
                }
            })
        }))
    }

    /// SCRIPT LOAD. A long text is compiled on a thread that serves no clients.
    pub(crate) fn script_load(&mut self) -> Result<Flow, CommandError> {
        let source = self.request.bytes(2);
        if let Some(checked) = load::check_quickly(self.server, &source) {
            checked?;
            self.server.scripts.insert(&source);
            return Ok(defer_change(CacheChange::Add(source)));
        }
        Ok(Flow::defer(move |DeferredContext { server, batch, .. }| {
            infallible(async move {
                match load::check_slowly(server, source.clone()).await {
                    Ok(()) => {
                        server.scripts.insert(&source);
                        change_caches(server, CacheChange::Add(source), &mut batch.out).await;
                    }
                    Err(error) => reply::error(&mut batch.out, &error.to_string()),
                }
            })
        }))
    }

    /// SCRIPT EXISTS.
    pub(crate) fn script_exists(&mut self) -> Flow {
        let Self { server, request, .. } = *self;
        let digests: Vec<Bytes> = (2..request.len()).map(|argument| request.bytes(argument)).collect();
        if AllNodes(&server.coordinator).others().next().is_some()
            && !unknown_digests(server, request.args().skip(2)).is_empty()
        {
            return Flow::defer(move |DeferredContext { server, batch, .. }| {
                infallible(find(server, digests, &mut batch.out))
            });
        }
        write_known(server, &digests, &mut self.batch.out);
        Flow::Next
    }

    /// SCRIPT SHOW. A script that this node lacks is asked of the others.
    pub(crate) fn script_show(&self) -> Flow {
        let unknown = unknown_digests(self.server, self.request.args().skip(2));
        let digest = ScriptDigest::parse(self.request.arg(2));
        Flow::defer(move |DeferredContext { server, batch, .. }| {
            infallible(async move {
                if let Err(error) = fetch_from_all(server, unknown).await {
                    return reply::error(&mut batch.out, &error.to_string());
                }
                match digest.and_then(|digest| server.scripts.get(digest)) {
                    Some(source) => reply::bulk(&mut batch.out, &source),
                    None => reply::error(&mut batch.out, "NOSCRIPT No matching script."),
                }
            })
        })
    }

    /// SCRIPT FLUSH [ASYNC|SYNC].
    pub(crate) fn script_flush(&mut self) -> Result<Flow, CommandError> {
        if !has_flush_mode(self.request, 2) {
            return Err(CommandError::ScriptFlushMode);
        }
        self.server.scripts.clear();
        Ok(defer_change(CacheChange::Clear))
    }

    /// SCRIPT KILL: ends the slow scripts of all nodes. Nothing of them is done, so those that have written can be ended, too.
    pub(crate) fn script_kill(&mut self) -> Result<Flow, CommandError> {
        let has_killed = self.server.replica.limits.kill_runs() > 0;
        if AllNodes(&self.server.coordinator).others().next().is_none() {
            return has_killed.then(|| self.ok()).ok_or(CommandError::NoScriptRuns);
        }
        Ok(Flow::defer(move |DeferredContext { server, batch, .. }| {
            infallible(async move {
                match ask_all(server, ScriptRequest::Kill).await {
                    Ok(replies)
                        if has_killed || replies.iter().any(|reply| matches!(reply, PeerReply::Integer(1..))) =>
                    {
                        reply::ok(&mut batch.out);
                    }
                    Ok(_) => reply::error(&mut batch.out, &CommandError::NoScriptRuns.to_string()),
                    Err(error) => reply::error(&mut batch.out, &error.to_string()),
                }
            })
        }))
    }
}

/// Runs a script outside of a batch, and appends its reply.
async fn run_alone(server: &Server, call: ScriptCall, protocol: Protocol, batch: &mut RequestBatch) {
    let result = updates::run_tracked(server, update_of(server, call, protocol), batch.own_writes.as_deref_mut()).await;
    batch.record_results(&server.coordinator, SmallVec::new(), std::slice::from_ref(&result));
    batch.push_encoded(&result.into());
}

/// The update that runs a script.
fn update_of(server: &Server, call: ScriptCall, protocol: Protocol) -> Update {
    let source = if let ScriptCode::Text(source) = &call.code { Some(&**source) } else { None };
    // On a single node nothing is gained by knowing its keys.
    let is_open = server.replica.topology.is_single_node()
        || call.key_count == 0
        || !source.is_some_and(declared::uses_only_declared_keys);
    let keys = call.keys().into();
    let traits = if is_open { Traits::OPEN } else { Traits::empty() };
    Update::new(Action::Script(Arc::new(call)), keys, traits, protocol)
}

/// The call that EVAL, FCALL or a variant asks for with a script, its SHA1 or the name of a function, a number of keys,
/// and the `words` after these.
fn prepare(
    server: &Server,
    state: &SessionState,
    (command, database): (CommandId, Database),
    [script, key_count]: &[Bytes; 2],
    words: Vec<Bytes>,
) -> Result<ScriptCall, CommandError> {
    use CommandId as Id;
    let ((code, key_count), digest) = if matches!(command, Id::FCall | Id::FCallRo) {
        (find_function(server, script, parse_key_count(key_count, words.len()))?, None)
    } else {
        let key_count = parse_key_count(key_count, words.len())?;
        let (source, digest) = find_script(server, command, script)?;
        ((ScriptCode::Text(source), key_count), Some(digest))
    };
    let is_read_only = matches!(command, Id::EvalRo | Id::EvalShaRo | Id::FCallRo);
    let mode = match (is_read_only, server.node.memory.is_any_node_full()) {
        (true, _) => ScriptMode::ReadOnly,
        (false, true) => ScriptMode::MemoryFull,
        (false, false) => ScriptMode::ReadWrite,
    };
    let permissions = state.login.limits().map(|limits| limits.encode().into());
    let origin = Some(ScriptOrigin {
        node: server.replica.number,
        is_monitored: server.metrics.monitors.any(),
        yields: do_scripts_yield(server),
    });
    Ok(ScriptCall { code, digest, mode, permissions, seed: fastrand::u32(..), database, key_count, words, origin })
}

/// The call of a script that only passes on this command of a transaction, and its reply. The command's permissions
/// were checked when it was queued, and it adds no data, so it may run while memory is full.
pub(crate) fn call_of_command(database: Database, words: &[Bytes], origin: Option<ScriptOrigin>) -> ScriptCall {
    ScriptCall {
        code: ScriptCode::Text(Bytes::from_static(b"return redis.pcall(unpack(ARGV))")),
        digest: None,
        mode: ScriptMode::MemoryFull,
        permissions: None,
        seed: fastrand::u32(..),
        database,
        key_count: 0,
        words: words.to_vec(),
        origin,
    }
}

fn parse_key_count(word: &[u8], words: usize) -> Result<usize, CommandError> {
    let key_count = parse_i64(word).ok_or(CommandError::NotAnInteger)?;
    let key_count = usize::try_from(key_count).map_err(|_| CommandError::NegativeKeyCount)?;
    if key_count > words { Err(CommandError::TooFewKeys) } else { Ok(key_count) }
}

/// The text that EVAL or a variant gives or names, and its digest.
fn find_script(server: &Server, command: CommandId, script: &Bytes) -> Result<(Bytes, ScriptDigest), CommandError> {
    let (source, digest) = if matches!(command, CommandId::Eval | CommandId::EvalRo) {
        ringkv_lua::flags(script).map_err(CommandError::Script)?;
        (script.clone(), server.scripts.insert_evaluated(script))
    } else {
        let digest = ScriptDigest::parse(script).ok_or(CommandError::NoScript)?;
        (server.scripts.get(digest).ok_or(CommandError::NoScript)?, digest)
    };
    let is_read_only = matches!(command, CommandId::EvalRo | CommandId::EvalShaRo);
    if is_read_only && source.starts_with(b"#!") && !ringkv_lua::flags(&source).map_err(CommandError::Script)?.no_writes
    {
        return Err(CommandError::text(run::WRITES_IN_READ_ONLY_CALL));
    }
    Ok((source, digest))
}

/// The function that FCALL names, and its number of keys. One that this node lacks is reported by its run, since a peer or
/// an earlier command of its transaction may still bring it.
fn find_function(
    server: &Server,
    name: &Bytes,
    key_count: Result<usize, CommandError>,
) -> Result<(ScriptCode, usize), CommandError> {
    let library = server.libraries.find(name).map(|found| found.origin);
    if library.is_none() && (key_count.is_err() || Library::valid_name(name).is_none()) {
        return Err(CommandError::text(FUNCTION_NOT_FOUND));
    }
    let key_count = key_count.map_err(|error| match error {
        CommandError::NotAnInteger => CommandError::text("ERR Bad number of keys provided"),
        other => other,
    })?;
    let library = library.map_or(CalledLibrary::Unknown, |(name, version)| CalledLibrary::Named(name, version));
    Ok((ScriptCode::Function { name: name.clone(), library }, key_count))
}

/// As [`prepare`], for any command of a transaction. A script that it loads is known to the commands behind it, if its
/// text is the next of the [`valid_sources`].
pub(crate) fn prepare_queued(
    server: &Server,
    state: &SessionState,
    (command, database): (CommandId, Database),
    words: &[Bytes],
    valid_sources: &mut &[Bytes],
) -> Result<Option<ScriptCall>, CommandError> {
    use CommandId as Id;
    match command {
        Id::Eval | Id::EvalRo | Id::EvalSha | Id::EvalShaRo | Id::FCall | Id::FCallRo => {
            let header = [words[1].clone(), words[2].clone()];
            return prepare(server, state, (command, database), &header, words[3..].to_vec()).map(Some);
        }
        Id::ScriptLoad if valid_sources.first() == Some(&words[2]) => {
            *valid_sources = &valid_sources[1..];
            server.scripts.insert(&words[2]);
        }
        _ => {}
    }
    Ok(None)
}

/// The digests among these words whose scripts this node lacks.
pub(crate) fn unknown_digests<'a>(server: &Server, words: impl Iterator<Item = &'a [u8]>) -> BTreeSet<ScriptDigest> {
    words.filter_map(ScriptDigest::parse).filter(|&digest| !server.scripts.contains(digest)).collect()
}

/// Copies scripts from the first nodes that have them.
pub(crate) async fn fetch(server: &Server, digests: BTreeSet<ScriptDigest>) {
    let coordinator = &*server.coordinator;
    for digests in Vec::from_iter(digests).chunks(DIGESTS_AT_ONCE) {
        let mut message = PeerMessage::new();
        for digest in digests {
            message
                .push(&PeerRequest::Server(ServerRequest::Script(ScriptRequest::Get(digest.to_string().as_bytes()))));
        }
        let mut asked = FanOut::to_all(&*coordinator.peers, peers::alive(coordinator), &message.repeatable());
        while !digests.iter().all(|&digest| server.scripts.contains(digest))
            && let Some((_, response)) = asked.next(coordinator.until_suspect()).await
        {
            for reply in response.replies {
                if let PeerReply::Text(source) = reply {
                    server.scripts.insert(&source);
                }
            }
        }
    }
}

/// Copies scripts from the nodes that have them. Unlike [`fetch`], whose client then sends the text, it leaves no node out.
async fn fetch_from_all(server: &Server, digests: BTreeSet<ScriptDigest>) -> Result<(), NoAnswer> {
    let digests: Vec<String> = digests.iter().map(ScriptDigest::to_string).collect();
    for digests in digests.chunks(DIGESTS_AT_ONCE) {
        let questions =
            digests.iter().map(|digest| task::boxed(ask_all(server, ScriptRequest::Get(digest.as_bytes()))));
        for replies in task::join_all(questions.collect()).await {
            if let Some(source) = first_text(replies?) {
                server.scripts.insert(&source);
            }
        }
    }
    Ok(())
}

/// Serves SCRIPT EXISTS with the help of the other nodes.
pub(crate) async fn find(server: &Server, digests: Vec<Bytes>, out: &mut Vec<u8>) {
    match fetch_from_all(server, unknown_digests(server, digests.iter().map(|word| &**word))).await {
        Ok(()) => write_known(server, &digests, out),
        Err(error) => reply::error(out, &error.to_string()),
    }
}

fn write_known(server: &Server, digests: &[Bytes], out: &mut Vec<u8>) {
    reply::array(out, digests.len());
    for digest in digests {
        reply::integer(out, ScriptDigest::parse(digest).is_some_and(|digest| server.scripts.contains(digest)).into());
    }
}

/// The replies of all other nodes that are not down.
async fn ask_all(server: &Server, request: ScriptRequest<'_>) -> Result<Vec<PeerReply>, NoAnswer> {
    let replies = AllNodes(&server.coordinator).ask(&PeerRequest::Server(ServerRequest::Script(request))).await?;
    Ok(replies.into_iter().map(|(_, reply)| reply).collect())
}

fn first_text(replies: Vec<PeerReply>) -> Option<Bytes> {
    replies.into_iter().find_map(|reply| if let PeerReply::Text(text) = reply { Some(text) } else { None })
}

/// The description of a function that this node is running, or else one that another node is.
async fn running_function(server: &Server, protocol: Protocol) -> Result<Option<Bytes>, NoAnswer> {
    match server.libraries.running.describe(protocol) {
        Some(own) => Ok(Some(own)),
        None => ask_all(server, ScriptRequest::Running(protocol)).await.map(first_text),
    }
}

/// Tells the other nodes, and appends the reply. A node that misses a script fetches it when it is called, so SCRIPT LOAD need not
/// wait for a suspect one.
pub(crate) async fn change_caches(server: &Server, change: CacheChange, out: &mut Vec<u8>) {
    let coordinator = &server.coordinator;
    match change {
        CacheChange::Add(source) => {
            let message = PeerMessage::from(ServerRequest::Script(ScriptRequest::Add(&source))).repeatable();
            let asked = FanOut::to_all(&*coordinator.peers, coordinator.linked_nodes(), &message);
            asked.replies(coordinator.until_suspect()).await;
            reply::bulk(out, ScriptDigest::of(&source).to_string().as_bytes());
        }
        CacheChange::Clear => match ask_all(server, ScriptRequest::Clear).await {
            Ok(_) => reply::ok(out),
            Err(error) => reply::error(out, &error.to_string()),
        },
    }
}

/// RSCRIPT: returns a script to a peer, or does what its client has told it.
pub(crate) fn serve_peer(context: &mut Context<'_>, request: ScriptRequest<'_>) -> Flow {
    let server = context.server;
    let text = |text: Option<Bytes>| text.map_or(PeerReply::Missing, PeerReply::Text);
    let reply = match request {
        ScriptRequest::Add(source) => {
            server.scripts.insert(source);
            PeerReply::Ok
        }
        ScriptRequest::Clear => {
            server.scripts.clear();
            PeerReply::Ok
        }
        ScriptRequest::Get(digest) => text(ScriptDigest::parse(digest).and_then(|digest| server.scripts.get(digest))),
        ScriptRequest::Kill => PeerReply::Integer(server.replica.limits.kill_runs() as u64),
        ScriptRequest::Running(protocol) => text(server.libraries.running.describe(protocol)),
    };
    reply.encode(&mut context.batch.out);
    Flow::Next
}

#[cfg(test)]
mod tests;
