//! Scripts: EVAL and its kin, and SCRIPT.
//!
//! A script is an update: the engine (`crate::script`) runs it where its keys are updated, and its commands work on a
//! [`TransactionContext`](super::transaction::context::TransactionContext), like those of a transaction. So all of its
//! changes take effect at once, and only they are replicated. If it uses a key that it was not given, it runs again with
//! that key (`run.rs`).
//!
//! EVALSHA finds a script by its SHA1 in this node's cache. SCRIPT LOAD puts it into those of all nodes that can be
//! reached; a client whose script is not there gets NOSCRIPT, and sends the text.

mod run;

use bytes::Bytes;

use crate::codec::reply;
use crate::peer::{Feature, LinkState, PeerMessage, PeerReply};
use crate::script::{self, ScriptDigest};

use super::dispatch::{Context, DeferredCommand, Flow};
use super::errors::CommandError;
use super::integer::parse_i64;
use super::server::Server;
use super::spec::{CommandId, CommandSpec};
use super::transaction::check_nodes;
use super::updates;

pub(super) use run::{apply, parse_update};

/// Between nodes: a script for the receiver's cache, or none to empty it.
const CACHE_COMMAND: &[u8] = b"RSCRIPT";

/// What all nodes are to do with their caches.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum CacheChange {
    /// SCRIPT LOAD: keep this text.
    Add(Bytes),
    /// SCRIPT FLUSH.
    Clear,
}

impl Context<'_> {
    /// EVAL, EVALSHA, `EVAL_RO` and `EVALSHA_RO`.
    pub(super) fn eval(&mut self, spec: &CommandSpec) -> Result<Flow, CommandError> {
        let request = self.request;
        let key_count = parse_i64(request.arg(2)).ok_or(CommandError::NotAnInteger)?;
        let key_count = usize::try_from(key_count).map_err(|_| CommandError::NegativeKeyCount)?;
        if key_count > request.len() - 3 {
            return Err(CommandError::TooFewKeys);
        }
        let source = match spec.id {
            CommandId::Eval | CommandId::EvalRo => {
                self.server.scripts.insert(request.arg(1));
                request.bytes(1)
            }
            _ => {
                let known = ScriptDigest::parse(request.arg(1)).and_then(|digest| self.server.scripts.get(digest));
                known.ok_or(CommandError::NoScript)?
            }
        };
        let is_read_only = matches!(spec.id, CommandId::EvalRo | CommandId::EvalShaRo);
        let options =
            run::options(is_read_only, self.server.store.replica.is_any_node_full(), self.state.login.limits());
        let words = (3..request.len()).map(|argument| request.bytes(argument));
        let mut update = run::build_update(
            source,
            options,
            self.new_seed(),
            (self.state.database, key_count),
            words,
            self.state.protocol,
        );
        if update.keys.is_empty() && run::run_without_keys(&mut update, self.now, &mut self.batch.out) {
            return Ok(Flow::Next);
        }
        let slots = update.slots();
        if !self.batch.may_update_all(&slots) {
            return Ok(Flow::Barrier);
        }
        if updates::run_now(self.server, &update, self.now, &mut self.batch.out) {
            return Ok(Flow::Next);
        }
        check_nodes(self.server)?;
        if slots.len() > 1 {
            return Ok(Flow::defer(DeferredCommand::Update(Box::new(update))));
        }
        self.batch.push_update_with_reply(update);
        Ok(Flow::Next)
    }

    /// A seed for `math.random`, different for each request.
    fn new_seed(&self) -> u32 {
        let replica = &self.server.store.replica;
        let drawn = replica.clock.tick(self.now).0 ^ u64::from(replica.number.0) << 16;
        u32::try_from((drawn ^ drawn >> 32) & u64::from(u32::MAX)).expect("32 bits were kept")
    }

    /// SCRIPT LOAD.
    pub(super) fn script_load(&mut self) -> Result<Flow, CommandError> {
        let source = self.request.arg(2);
        script::check(source).map_err(CommandError::Script)?;
        self.server.scripts.insert(source);
        Ok(Flow::defer(DeferredCommand::ChangeScripts(CacheChange::Add(Bytes::copy_from_slice(source)))))
    }

    /// SCRIPT EXISTS: which of these scripts this node has.
    pub(super) fn script_exists(&mut self) -> Flow {
        let digests = self.request.args().skip(2);
        reply::array(&mut self.batch.out, digests.len());
        for digest in digests {
            let is_known = ScriptDigest::parse(digest).is_some_and(|digest| self.server.scripts.contains(digest));
            reply::integer(&mut self.batch.out, i64::from(is_known));
        }
        Flow::Next
    }

    /// SCRIPT FLUSH [ASYNC|SYNC].
    pub(super) fn script_flush(&mut self) -> Result<Flow, CommandError> {
        let is_mode = |word: &[u8]| word.eq_ignore_ascii_case(b"async") || word.eq_ignore_ascii_case(b"sync");
        if self.request.len() > 3 || self.request.args().nth(2).is_some_and(|word| !is_mode(word)) {
            return Err(CommandError::ScriptFlushMode);
        }
        self.server.scripts.clear();
        Ok(Flow::defer(DeferredCommand::ChangeScripts(CacheChange::Clear)))
    }

    /// SCRIPT KILL: a script ends by itself in a second at most, and holds up no other command but those of its node's
    /// thread, so there is none to kill.
    pub(super) const SCRIPT_KILL: Result<Flow, CommandError> = Err(CommandError::NoScriptRuns);
}

/// Tells all nodes that can be reached, and appends the reply.
pub(super) async fn change_caches(server: &Server, change: CacheChange, out: &mut Vec<u8>) {
    let replica = &server.store.replica;
    let others = replica.topology.numbers().filter(|&node| node != replica.number);
    let is_told = |&node: &_| {
        server.store.peers.link_state(node) == LinkState::Up && replica.peer_supports(node, Feature::Transactions)
    };
    let exchanges: Vec<_> = others
        .filter(is_told)
        .map(|node| {
            let mut message = PeerMessage::new();
            message.push_with(|out| {
                let source = if let CacheChange::Add(source) = &change { Some(source) } else { None };
                reply::array(out, 1 + usize::from(source.is_some()));
                reply::bulk(out, CACHE_COMMAND);
                if let Some(source) = source {
                    reply::bulk(out, source);
                }
            });
            (node, server.store.peers.exchange(node, message))
        })
        .collect();
    for (node, exchange) in exchanges {
        let replies = exchange.await.replies;
        if replies.first() != Some(&PeerReply::Ok) {
            tracing::debug!(peer = %replica.topology.name(node), "a node has not confirmed a change of its scripts");
        }
    }
    match change {
        CacheChange::Add(source) => reply::bulk(out, ScriptDigest::of(&source).to_string().as_bytes()),
        CacheChange::Clear => reply::ok(out),
    }
}

/// RSCRIPT: does what a peer was told by its client.
pub(super) fn serve_peer(context: &mut Context<'_>) {
    match context.request.args().nth(1) {
        Some(source) => drop(context.server.scripts.insert(source)),
        None => context.server.scripts.clear(),
    }
    reply::ok(&mut context.batch.out);
}

#[cfg(test)]
mod tests;
